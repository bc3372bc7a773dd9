//! When a shard was led, and by whom.

use std::fmt;
use std::str::FromStr;

use super::Unreadable;
use crate::base::NodeId;

/// One node's time at the head of a shard. Ordered by number, then by node, so that no two nodes
/// have the same. Written `7-<node>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Term {
    pub number: u64,
    pub leader: NodeId,
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.number, self.leader)
    }
}

impl FromStr for Term {
    type Err = Unreadable;
    fn from_str(text: &str) -> Result<Term, Unreadable> {
        let (number, leader) = text.split_once('-').ok_or(Unreadable)?;
        let number = number.parse().map_err(|_| Unreadable)?;
        let leader = leader.parse().map_err(|_| Unreadable)?;
        Ok(Term { number, leader })
    }
}

/// Reads a term, or `-` for none.
pub(super) fn optional(text: &str) -> Result<Option<Term>, Unreadable> {
    if text == "-" { Ok(None) } else { text.parse().map(Some) }
}

/// A term, or none, as [`optional`] reads it.
pub(super) fn shown(term: Option<Term>) -> String {
    term.map_or("-".to_owned(), |term| term.to_string())
}

/// How far data are: by the last term in them before their length, since what an older term wrote
/// after it was left behind counts for nothing. Written `7-<node>@123`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank {
    pub term: Option<Term>,
    pub offset: u64,
}

impl fmt::Display for Rank {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", shown(self.term), self.offset)
    }
}

impl FromStr for Rank {
    type Err = Unreadable;
    fn from_str(text: &str) -> Result<Rank, Unreadable> {
        let (term, offset) = text.split_once('@').ok_or(Unreadable)?;
        Ok(Rank { term: optional(term)?, offset: offset.parse().map_err(|_| Unreadable)? })
    }
}
