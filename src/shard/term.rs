//! Terms and log positions.

use std::fmt;
use std::str::FromStr;

use super::ParseError;
use crate::base::NodeId;

/// One node's period as leader of a shard, as in Raft. Terms are ordered by number, then by node
/// ID, so two nodes never share a term. Text form: `7-<node>`.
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
    type Err = ParseError;
    fn from_str(text: &str) -> Result<Term, ParseError> {
        let (number, leader) = text.split_once('-').ok_or(ParseError)?;
        let number = number.parse().map_err(|_| ParseError)?;
        let leader = leader.parse().map_err(|_| ParseError)?;
        Ok(Term { number, leader })
    }
}

/// Reads a term, or `-` for none.
pub(super) fn parse_optional(text: &str) -> Result<Option<Term>, ParseError> {
    if text == "-" { Ok(None) } else { text.parse().map(Some) }
}

/// Formats an optional term in the form that [`parse_optional`] reads.
pub(super) fn format_optional(term: Option<Term>) -> String {
    term.map_or("-".to_owned(), |term| term.to_string())
}

/// A log position. Positions are compared by the last term in the log, then by offset, because
/// whatever a deposed leader appended was never acknowledged. Text form: `7-<node>@123`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogPosition {
    pub term: Option<Term>,
    pub offset: u64,
}

impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", format_optional(self.term), self.offset)
    }
}

impl FromStr for LogPosition {
    type Err = ParseError;
    fn from_str(text: &str) -> Result<LogPosition, ParseError> {
        let (term, offset) = text.split_once('@').ok_or(ParseError)?;
        Ok(LogPosition {
            term: parse_optional(term)?,
            offset: offset.parse().map_err(|_| ParseError)?,
        })
    }
}
