//! What a member tells people.

use super::{Arbiters, Consent, Member, Part};
use crate::base::NodeId;
use crate::shard::{Answer, Term};

/// How a shard stands, as one of its members sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The term that it leads, follows or stands for, or has given its word to.
    pub term: Option<Term>,
    /// `kept`, `starting`, `acknowledged` or `waiting`.
    pub promise: &'static str,
    pub is_whole: bool,
    pub members: Vec<NodeId>,
    /// How many replicas have to have a write.
    pub needed: usize,
    /// What a node that cannot lead waits for, in words.
    pub lacks: Option<String>,
    /// On a primary: the replicas that have to follow before the promise begins.
    pub awaited: Vec<NodeId>,
}

impl Member {
    /// `None` if nothing is promised here, and nothing is to be.
    #[must_use]
    pub fn report(&self) -> Option<Report> {
        if !self.notes.is_bound && self.facts.wanted == 0 {
            return None;
        }
        let lists = self.record.as_ref().map(|record| &record.lists);
        let list = lists.map(|lists| lists.first().clone()).unwrap_or_default();
        let lacks = self.lacks();
        let promise = match (&self.part, lacks.is_some()) {
            (_, true) => "waiting",
            _ if self.facts.arbiters == Arbiters::Ignore => "acknowledged",
            // Whether or not others can be members.
            _ if !self.facts.strangers.is_empty() => "acknowledged",
            _ if !self.notes.is_bound => "starting",
            _ if lists.is_some_and(|lists| lists.now.members.is_empty()) => "starting",
            (Part::Leads(_), _) if self.kept().is_none() => "starting",
            (Part::Leads(_), _) if self.facts.arbiters == Arbiters::Learn => "starting",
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

    /// What a sentinel is told.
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

    /// Whom a node waits for that has the slots and may not lead.
    fn lacks(&self) -> Option<String> {
        let needs_none = matches!(&self.part, Part::Stands(candidacy) if candidacy.is_free);
        let leads = matches!(self.part, Part::Leads(_)) || self.is_elected() || needs_none;
        if !self.facts.owns || !self.notes.is_bound || leads {
            return None;
        }
        let Part::Stands(candidacy) = &self.part else {
            return Some("another member to take over, which has more".to_owned());
        };
        let why = |id: &NodeId| match candidacy.refusals.get(id) {
            None => "does not answer",
            Some(refusal) if !refusal.is_whole => "has lost data",
            Some(_) => "refuses",
        };
        let missing = self.missing_words();
        let missing: Vec<String> = missing.iter().map(|id| format!("{id} {}", why(id))).collect();
        let own = if self.is_whole { "" } else { ", has lost data itself" };
        let (has, missing) = (candidacy.words.len(), missing.join(", "));
        Some(format!("has {has} words{own}; missing: {missing}"))
    }
}
