//! Confirmation of a leader's term, as in Raft's ReadIndex.
//!
//! A leader records the end of its log. When the commit offset exceeds that end in the same term,
//! a write quorum has acknowledged bytes that were appended later. The log up to the recorded end
//! is then durable, and no higher term had been won when the end was recorded.

use super::{FailoverAuthority, Member};
use crate::shard::{Log, Term};

/// A leader's term, and the end of its log at the moment that needs confirmation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Confirmation {
    pub term: Term,
    pub end: u64,
}

/// The state of a [`Confirmation`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfirmationState {
    Pending,
    Confirmed,
    /// The node no longer leads that term.
    Failed,
}

impl Member {
    /// Starts a confirmation at the log offset `end`. The host must append something afterwards,
    /// such as a barrier. `None` if this node does not lead.
    #[must_use]
    pub fn begin_confirmation(&self, end: u64) -> Option<Confirmation> {
        self.leader_term().map(|term| Confirmation { term, end })
    }

    /// Like [`Member::begin_confirmation`], with a repetition of the membership entry as the
    /// barrier. It suits rare steps of a state machine, because it needs nothing from the host.
    pub fn confirm_term(&mut self, log: &mut dyn Log) -> Option<Confirmation> {
        let confirmation = self.begin_confirmation(log.end())?;
        self.append_entry(log);
        Some(confirmation)
    }

    #[must_use]
    pub fn confirmation_state(&self, confirmation: Confirmation) -> ConfirmationState {
        if self.leader_term() != Some(confirmation.term) {
            ConfirmationState::Failed
        } else if self.commit_offset() > Some(confirmation.end) {
            ConfirmationState::Confirmed
        } else {
            ConfirmationState::Pending
        }
    }

    /// Whether a confirmation makes a read linearizable: this node leads, and no other node can be
    /// promoted without shard votes.
    #[must_use]
    pub fn can_confirm_reads(&self) -> bool {
        self.leader_term().is_some()
            && self.hard_state.requires_quorum
            && self.environment.authority == FailoverAuthority::RequiresVotes
            && self.environment.non_members.is_empty()
            && self.entry.as_ref().is_some_and(|entry| !entry.lists.current.members.is_empty())
    }
}
