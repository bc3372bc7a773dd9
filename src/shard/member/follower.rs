//! The follower's side of the shard protocol: which primary a member replicates from, and when it
//! acknowledges.

use super::{HandshakeReply, Member, State};
use crate::base::NodeId;
use crate::shard::{MembershipEntry, Term};

/// The error for a primary whose term is stale (lower than the term that this node has voted in or
/// replicated from) or implausible.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this node has voted in a higher term, or the primary's term is implausible")]
pub struct StaleTerm;

/// The reason why a member does not replicate from a primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PrimaryRejected {
    /// See [`StaleTerm`].
    StaleTerm,
    /// The primary's guarantee is off, and it has never seen this member's term. So it has lost its
    /// hard state, and its data with it.
    LostState,
}

impl Member {
    /// The node ID and voted term that this replica sends to a primary in the handshake. `None` if
    /// the durability guarantee is neither on nor configured (`is_wanted`).
    #[must_use]
    pub fn handshake_identity(&self, is_wanted: bool) -> Option<(NodeId, Option<Term>)> {
        (is_wanted || self.hard_state.requires_quorum)
            .then_some((self.me, self.hard_state.voted_term))
    }

    /// Prepares to replicate from the primary that sent `reply`. The caller must then wait for
    /// [`Member::is_persisted`]. Set `is_identified` if the primary was found by its node ID, as in
    /// a cluster: a node that has lost its hard state has a new ID there.
    ///
    /// # Errors
    /// [`PrimaryRejected`]
    pub fn accept_primary(
        &mut self,
        reply: HandshakeReply,
        is_identified: bool,
    ) -> Result<(), PrimaryRejected> {
        match reply {
            HandshakeReply::Leads(term, goal) => self.follow(term, goal),
            HandshakeReply::GuaranteeOff(voted_term)
                if is_identified || self.trusts(voted_term) =>
            {
                self.follow_without_guarantee();
                Ok(())
            }
            HandshakeReply::GuaranteeOff(_) => Err(PrimaryRejected::LostState),
        }
    }

    /// Whether to replicate from a primary that has this voted term and whose guarantee is off.
    pub(super) fn trusts(&self, voted_term: Option<Term>) -> bool {
        !self.hard_state.requires_quorum
            || self.is_primary_named
            || voted_term >= self.hard_state.voted_term
    }

    pub(super) fn follow_without_guarantee(&mut self) {
        self.hard_state.requires_quorum = false;
        (self.entry, self.is_intact) = (None, false);
        (self.state, self.has_linked, self.is_primary_named) = (State::Idle, true, false);
    }

    fn follow(&mut self, term: Term, goal: u64) -> Result<(), PrimaryRejected> {
        if Some(term) < self.hard_state.voted_term || !self.is_plausible(term) {
            return Err(PrimaryRejected::StaleTerm);
        }
        self.hard_state.voted_term = Some(term);
        self.hard_state.requires_quorum = true;
        self.seen = self.seen.max(term.number);
        self.state = State::Follower { term, goal };
        (self.has_linked, self.keeps_leading, self.has_pending_transfer) = (true, false, false);
        self.is_primary_named = false;
        Ok(())
    }

    /// Whether the current hard state has been persisted.
    #[must_use]
    pub fn is_persisted(&self) -> bool {
        self.persisted == self.hard_state
    }

    /// Records that a full sync is about to replace this node's data.
    pub(super) fn on_full_sync(&mut self) {
        // The node may have started a campaign during the transfer. Its votes were granted for the
        // old data.
        if matches!(self.state, State::Candidate(_)) {
            self.state = State::Idle;
        }
        (self.entry, self.is_intact, self.term_end) = (None, false, None);
        self.led = None;
    }

    /// Applies a membership entry from the primary's stream.
    pub(super) fn apply_entry(&mut self, entry: MembershipEntry) {
        if !self.is_plausible(entry.term) {
            return;
        }
        self.seen = self.seen.max(entry.term.number);
        // A replica that catches up also receives entries of earlier terms that turned the
        // guarantee off.
        let is_past = matches!(self.state, State::Follower { term, .. } if entry.term < term);
        if entry.lists.is_off() && !is_past {
            self.hard_state.requires_quorum = false;
        }
        self.entry = Some(entry);
    }

    /// Whether this node may acknowledge its log, which ends at `end`. It may not while it shuts
    /// down.
    ///
    /// # Errors
    /// [`StaleTerm`] if this node must no longer replicate from that primary.
    pub fn acknowledges(&mut self, end: u64) -> Result<bool, StaleTerm> {
        self.recover(end);
        if self.may_acknowledge() { Ok(self.shutdown.is_none()) } else { Err(StaleTerm) }
    }

    fn may_acknowledge(&self) -> bool {
        let State::Follower { term, .. } = self.state else {
            // When the primary turns the guarantee on, the replica must reconnect to learn its
            // term.
            let is_off = |entry: &MembershipEntry| entry.lists.is_off();
            return !self.hard_state.requires_quorum && self.entry.as_ref().is_none_or(is_off);
        };
        // Entries of a later term are acknowledged only on a link that was opened in that term.
        let is_of_term = self.entry.as_ref().is_none_or(|entry| entry.term <= term);
        is_of_term && self.has_persisted(term)
    }

    /// Marks a recovering member as intact once it has reached the offset that its primary named in
    /// the handshake.
    pub(super) fn recover(&mut self, end: u64) {
        if let State::Follower { goal, .. } = self.state {
            self.is_intact |= end >= goal && self.entry.is_some();
        }
    }
}
