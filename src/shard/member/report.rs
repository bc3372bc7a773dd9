//! A member's status for INFO, the server log and sentinels.

use super::{Arbiters, Consent, Member, State};
use crate::base::NodeId;
use crate::shard::{Answer, Term};

/// The status of a shard as one of its members sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The highest term that the member has led, replicated from, campaigned in or voted in.
    pub term: Option<Term>,
    /// The state of the durability guarantee: `kept`, `starting`, `acknowledged` or `waiting`.
    pub promise: &'static str,
    pub is_whole: bool,
    pub members: Vec<NodeId>,
    /// The number of replicas that must have a write (W).
    pub needed: usize,
    /// For a primary that may not lead: a text that says what it is waiting for.
    pub lacks: Option<String>,
    /// On a primary: the replicas that must catch up before the guarantee starts.
    pub awaited: Vec<NodeId>,
}

impl Member {
    /// The shard's status. `None` if the guarantee is neither on nor configured.
    #[must_use]
    pub fn report(&self) -> Option<Report> {
        if !self.notes.is_bound && self.facts.wanted == 0 {
            return None;
        }
        let lists = self.record.as_ref().map(|record| &record.lists);
        let list = lists.map(|lists| lists.first().clone()).unwrap_or_default();
        let lacks = self.lacks();
        let promise = match (&self.state, lacks.is_some()) {
            (_, true) => "waiting",
            _ if self.facts.arbiters == Arbiters::Ignore => "acknowledged",
            // One electable non-member is enough, even if the other replicas can be members.
            _ if !self.facts.strangers.is_empty() => "acknowledged",
            _ if !self.notes.is_bound => "starting",
            _ if lists.is_some_and(|lists| lists.now.members.is_empty()) => "starting",
            (State::Leader(_), _) if self.kept().is_none() => "starting",
            (State::Leader(_), _) if self.facts.arbiters == Arbiters::Learn => "starting",
            _ => "kept",
        };
        Some(Report {
            term: self.notes.word,
            promise,
            is_whole: self.is_whole,
            members: list.members.into_iter().collect(),
            needed: list.needed,
            lacks,
            awaited: self.awaited(),
        })
    }

    /// The status that is sent to a sentinel.
    #[must_use]
    pub fn answer(&self) -> Answer {
        Answer {
            me: self.me,
            is_primary: self.facts.owns,
            is_bound: self.notes.is_bound,
            may_lead: self.consent() == Consent::Given,
            is_whole: self.is_whole,
            word: self.notes.word,
            list: self.record.as_ref().map(|record| record.lists.now.clone()).unwrap_or_default(),
        }
    }

    /// What this node is waiting for, if it owns the slots but may not lead.
    fn lacks(&self) -> Option<String> {
        let needs_none =
            matches!(&self.state, State::Candidate(candidacy) if candidacy.needs_no_votes);
        let leads = matches!(self.state, State::Leader(_)) || self.is_elected() || needs_none;
        if !self.facts.owns || !self.notes.is_bound || leads {
            return None;
        }
        let State::Candidate(candidacy) = &self.state else {
            return Some("a more up-to-date member to take over".to_owned());
        };
        let why = |id: &NodeId| match candidacy.rejections.get(id) {
            None => "does not answer",
            Some(rejection) if !rejection.is_whole => "has lost data",
            Some(_) => "refuses",
        };
        let missing = self.missing_voters();
        let missing: Vec<String> = missing.iter().map(|id| format!("{id} {}", why(id))).collect();
        let own = if self.is_whole { "" } else { ", has lost data itself" };
        let (has, missing) = (candidacy.votes.len(), missing.join(", "));
        Some(format!("has {has} shard votes{own}; missing: {missing}"))
    }
}
