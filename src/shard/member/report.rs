//! A member's status for INFO, the server log and sentinels.

use super::{FailoverAuthority, LeaderEligibility, Member, State};
use crate::base::NodeId;
use crate::shard::{MemberStatus, Term};

/// The status of a shard as one of its members sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The highest term that the member has led, replicated from, campaigned in or voted in.
    pub term: Option<Term>,
    /// The state of the durability guarantee: `kept`, `starting`, `acknowledged` or `waiting`.
    pub guarantee: &'static str,
    pub is_intact: bool,
    pub members: Vec<NodeId>,
    /// The number of replicas that must have a write (W).
    pub needed: usize,
    /// For a primary that may not lead: a text that says what it is waiting for.
    pub waiting_for: Option<String>,
    /// On a primary: the replicas that must catch up before the guarantee starts.
    pub pending_replicas: Vec<NodeId>,
}

impl Member {
    /// The shard's status. `None` if the guarantee is neither on nor configured.
    #[must_use]
    pub fn report(&self) -> Option<Report> {
        if !self.hard_state.requires_quorum && self.environment.wanted == 0 {
            return None;
        }
        let lists = self.entry.as_ref().map(|entry| &entry.lists);
        let list = lists.map(|lists| lists.first().clone()).unwrap_or_default();
        let waiting_for = self.waiting_for();
        let guarantee = match (&self.state, waiting_for.is_some()) {
            (_, true) => "waiting",
            _ if self.environment.authority == FailoverAuthority::IgnoresVotes => "acknowledged",
            // One electable non-member is enough, even if the other replicas can be members.
            _ if !self.environment.non_members.is_empty() => "acknowledged",
            _ if !self.hard_state.requires_quorum => "starting",
            _ if lists.is_some_and(|lists| lists.current.members.is_empty()) => "starting",
            (State::Leader(_), _) if self.commit_offset().is_none() => "starting",
            (State::Leader(_), _) if self.environment.authority == FailoverAuthority::Learning => {
                "starting"
            }
            _ => "kept",
        };
        Some(Report {
            term: self.hard_state.voted_term,
            guarantee,
            is_intact: self.is_intact,
            members: list.members.into_iter().collect(),
            needed: list.needed,
            waiting_for,
            pending_replicas: self.pending_replicas(),
        })
    }

    /// The status that is sent to a sentinel.
    pub(in crate::shard) fn status(&self) -> MemberStatus {
        MemberStatus {
            me: self.me,
            is_primary: self.environment.owns_slots,
            requires_quorum: self.hard_state.requires_quorum,
            may_lead: self.eligibility() == LeaderEligibility::Eligible,
            is_intact: self.is_intact,
            voted_term: self.hard_state.voted_term,
            list: self.entry.as_ref().map(|entry| entry.lists.current.clone()).unwrap_or_default(),
        }
    }

    /// What this node is waiting for, if it owns the slots but may not lead.
    pub(super) fn waiting_for(&self) -> Option<String> {
        let needs_none =
            matches!(&self.state, State::Candidate(candidacy) if candidacy.needs_no_votes);
        let leads = matches!(self.state, State::Leader(_)) || self.is_elected() || needs_none;
        if !self.environment.owns_slots || !self.hard_state.requires_quorum || leads {
            return None;
        }
        let State::Candidate(candidacy) = &self.state else {
            return Some("a more up-to-date member to take over".to_owned());
        };
        let why = |id: &NodeId| match candidacy.rejections.get(id) {
            None => "does not answer",
            Some(rejection) if !rejection.is_intact => "has lost data",
            Some(_) => "refuses",
        };
        let missing = self.missing_voters();
        let missing: Vec<String> = missing.iter().map(|id| format!("{id} {}", why(id))).collect();
        let own = if self.is_intact { "" } else { ", has lost data itself" };
        let (has, missing) = (candidacy.votes.len(), missing.join(", "));
        Some(format!("has {has} shard votes{own}; missing: {missing}"))
    }
}
