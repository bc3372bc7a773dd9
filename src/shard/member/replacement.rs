//! The replacement of lost members, which starts a new generation.
//!
//! A joint change needs the write quorum of the old list. If lost members make that impossible, the
//! primary campaigns in a higher generation and needs the vote of every remaining member. Every old
//! write quorum includes one of them, so the old generation never commits again. A lost member that
//! returns campaigns only in the generation of its own log, and cannot outbid them.

use std::collections::BTreeSet;

use super::candidate::Rejection;
use super::{Member, Output, State};
use crate::base::{Millis, NodeId};
use crate::shard::group::LOST_MAX;
use crate::shard::{JointMembership, LogPosition, Membership};

impl Member {
    /// Whether a member list of this node's log names `id`.
    #[must_use]
    pub fn lists(&self, id: NodeId) -> bool {
        self.entry.as_ref().is_some_and(|it| it.lists.all().any(|list| list.members.contains(&id)))
    }

    /// Records that a member will not return. A node that does not know the members yet keeps the
    /// declaration until it does.
    pub(super) fn declare_lost(&mut self, id: NodeId) {
        let may_be_member = self.entry.is_none() || self.lists(id);
        let lost = &mut self.hard_state.group.lost;
        let applies = self.version >= 2 && self.hard_state.requires_quorum && id != self.me;
        if applies && may_be_member && lost.len() < LOST_MAX && lost.insert(id) {
            tracing::info!(member = %id, "shard member declared lost");
            // Only a further acknowledgement shows that the member has returned.
            if let Some(link) = self.links.get_mut(&id) {
                link.goal = link.goal.max(link.acknowledged.saturating_add(1));
            }
        }
    }

    /// Drops the declarations of nodes that are no longer members. They may join again.
    pub(super) fn prune_lost(&mut self) {
        if let Some(entry) = self.entry.as_ref().filter(|_| !self.hard_state.group.lost.is_empty())
        {
            let members = entry.lists.members();
            self.hard_state.group.lost.retain(|id| members.contains(id));
        }
    }

    /// On a leader that has too few members left to replace the lost ones: withdraws the
    /// declarations of those that have returned.
    pub(super) fn readmit_returned(&mut self) {
        if self.needs_replacement() && self.remaining_members().is_none() {
            let has_returned = |id: &NodeId| {
                self.peer(*id).is_some_and(|peer| !peer.has_failed) && self.has_caught_up(id)
            };
            let lost = self.hard_state.group.lost.iter().copied();
            self.hard_state.group.lost = lost.filter(|id| !has_returned(id)).collect();
        }
    }

    /// Whether the members that are not lost are too few for a commit.
    pub(super) fn needs_replacement(&self) -> bool {
        let lost = &self.hard_state.group.lost;
        let lists = self.entry.as_ref().map(|entry| &entry.lists);
        !lost.is_empty()
            && lists.is_some_and(|it| it.starting().is_none() && !it.can_commit_without(lost))
    }

    /// This node and the members that are not lost, if they are an election quorum.
    pub(super) fn remaining_members(&self) -> Option<BTreeSet<NodeId>> {
        let lists = &self.entry.as_ref()?.lists;
        let mut remaining = &lists.members() - &self.hard_state.group.lost;
        remaining.insert(self.me);
        lists.has_quorum(&remaining).then_some(remaining)
    }

    /// The remaining members that are not known to be connected and intact.
    pub(super) fn unready_members(&self, remaining: &BTreeSet<NodeId>) -> Vec<NodeId> {
        let is_ready = |id: &NodeId| match &self.state {
            State::Leader(leadership) => {
                let is_intact = leadership.voted_ahead.get(id).copied();
                is_intact.unwrap_or_else(|| self.has_caught_up(id)) && !self.has_failed(*id)
            }
            State::Candidate(candidacy) => {
                let can_vote = |it: &Rejection| {
                    it.is_intact || it.voted_term.is_some_and(|term| term.leader == self.me)
                };
                candidacy.votes.contains(id) || candidacy.rejections.get(id).is_some_and(can_vote)
            }
            _ => false,
        };
        remaining.iter().filter(|id| **id != self.me && !is_ready(id)).copied().collect()
    }

    /// The generation of this node's log.
    pub(super) fn log_generation(&self) -> u64 {
        self.entry.as_ref().map_or(0, |entry| entry.term.generation)
    }

    /// Whether another node's log is of a later generation, so that this node can never lead again
    /// with the log that it has.
    pub(super) fn is_superseded(&self) -> bool {
        self.seen.log_generation > self.log_generation()
    }

    /// Whether a new generation is due: to replace members, or because an earlier attempt has left
    /// votes behind that no term of this generation can outbid.
    fn needs_generation(&self, mine: LogPosition) -> bool {
        match &self.state {
            State::Leader(leadership) => {
                self.needs_replacement() || !leadership.voted_ahead.is_empty()
            }
            State::Candidate(candidacy) => {
                let lost = &self.hard_state.group.lost;
                let has_lost_voter = candidacy.needs_all_votes
                    && candidacy.lists.as_ref().is_some_and(|it| !it.members().is_disjoint(lost));
                let is_outbid = self.hard_state.generation() > candidacy.term.generation
                    || candidacy.rejections.values().any(|it| candidacy.is_fenced_by(it));
                (has_lost_voter || is_outbid)
                    && candidacy.rejections.values().all(|it| it.position <= mine)
            }
            _ => false,
        }
    }

    /// Campaigns in a new generation, if one is due and every remaining member can vote. Returns
    /// whether it did.
    pub(super) fn start_generation(&mut self, now: Millis, end: u64, out: &mut Output) -> bool {
        let may_start = self.hard_state.group.active().is_some()
            && self.environment.is_primary
            && self.environment.reaches_majority
            && self.is_intact
            && !self.is_superseded();
        if !may_start || !self.needs_generation(self.position_for_votes(end)) {
            return false;
        }
        let remaining = self.remaining_members();
        let Some(members) = remaining.filter(|it| self.unready_members(it).is_empty()) else {
            return false;
        };
        let generation = self.seen.generation.max(self.hard_state.generation()).saturating_add(1);
        tracing::warn!(generation, members = members.len(), "starting a new shard generation");
        // Two replacements that share a member cannot both commit, since each needs all of its own.
        let current = Membership { needed: members.len() - 1, members };
        self.become_candidate(now, generation, Some(JointMembership { current, next: None }), out);
        if let State::Candidate(candidacy) = &mut self.state {
            candidacy.needs_all_votes = true;
        }
        self.campaign(now, end, out);
        true
    }
}
