//! The state that a member has only while it campaigns.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::{Millis, NodeId};
use crate::shard::{JointMembership, LogPosition, Term};

/// The votes that a candidate needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Quorum {
    /// None, because the guarantee was off before or the operator has accepted data loss.
    None,
    /// Those of n - W members of each list.
    Election,
    /// Those of all members, because the term starts a generation.
    All,
}

/// The state of one campaign.
#[derive(Clone, Debug, Hash)]
pub(super) struct Candidacy {
    pub term: Term,
    /// The member lists for the term's first membership entry. `None` if this node does not know
    /// the members; it then campaigns only to find a more up-to-date node.
    pub lists: Option<JointMembership>,
    /// The votes needed to win. `lists` can be `None` only with [`Quorum::Election`].
    pub quorum: Quorum,
    /// The generation of this node's vote before the campaign.
    pub previous_generation: u64,
    pub is_forced: bool,
    /// The candidate had reached the log positions of an election quorum when it started.
    pub has_caught_up: bool,
    pub votes: BTreeSet<NodeId>,
    pub rejections: BTreeMap<NodeId, Rejection>,
    /// The nodes that have replied that they have seen no entry of the guarantee, or that it has
    /// ended.
    pub unbound: BTreeSet<NodeId>,
    pub started_at: Millis,
    /// When the cluster last asked this node to campaign.
    pub requested_at: Millis,
    pub asked_at: Option<Millis>,
    /// When to campaign again, after a member has reported a vote in a higher term.
    pub retry_at: Option<Millis>,
}

/// The state of a member that has rejected the vote request.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct Rejection {
    pub voted_term: Option<Term>,
    pub position: LogPosition,
    pub is_intact: bool,
}

impl Candidacy {
    /// Whether the candidate has all the votes that it needs. The candidate need not be a member: a
    /// node that was just removed from the list may have the most up-to-date log, and then no other
    /// node could get its vote.
    pub fn has_quorum(&self) -> bool {
        self.lists.as_ref().is_some_and(|lists| match self.quorum {
            Quorum::None => true,
            Quorum::Election => lists.is_off() || lists.has_quorum(&self.votes),
            Quorum::All => lists.members().is_subset(&self.votes),
        })
    }

    /// All timestamps.
    pub fn times(&mut self) -> impl Iterator<Item = &mut Millis> {
        let optional = self.asked_at.iter_mut().chain(&mut self.retry_at);
        optional.chain([&mut self.started_at, &mut self.requested_at])
    }

    /// Whether only a later generation could get the vote of the member that sent `rejection`.
    pub fn is_fenced_by(&self, rejection: &Rejection) -> bool {
        let generation = rejection.voted_term.map_or(0, |term| term.generation);
        generation > self.term.generation
            || self.quorum == Quorum::All && generation == self.term.generation
    }
}
