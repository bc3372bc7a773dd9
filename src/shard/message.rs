//! Shard messages: the election messages between the members of a shard.

use std::fmt;
use std::str::FromStr;

use super::term::{format_optional, parse_optional};
use super::{LogPosition, ParseError, Term};

/// A message between members. It may be delayed, duplicated or lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShardMessage {
    /// Requests a vote for `term` (Raft's `RequestVote`). `is_forced` is set if the sender owns the
    /// slots or was asked to take over. Without it, a member that has a live primary rejects the
    /// request.
    RequestVote { term: Term, position: LogPosition, is_forced: bool },
    /// Grants the vote. The sender's log is not more up to date than the candidate's, and the
    /// sender no longer acknowledges writes from terms below `term`.
    VoteGranted { term: Term },
    /// Rejects the request for `term`. `voted_term` is the sender's highest vote.
    VoteRejected { term: Term, voted_term: Option<Term>, position: LogPosition, is_intact: bool },
    /// Leadership transfer: the receiver's log is more up to date than the sender's, so the sender
    /// asks the receiver to campaign.
    TransferLeadership,
}

impl ShardMessage {
    /// The highest term that the message names.
    pub(super) fn highest_term(&self) -> Option<Term> {
        match *self {
            ShardMessage::RequestVote { term, position, .. } => Some(term).max(position.term),
            ShardMessage::VoteGranted { term } => Some(term),
            ShardMessage::VoteRejected { term, voted_term, position, .. } => {
                Some(term).max(voted_term).max(position.term)
            }
            ShardMessage::TransferLeadership => None,
        }
    }
}

impl fmt::Display for ShardMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ShardMessage::RequestVote { term, position, is_forced } => {
                write!(f, "stand {term} {position} {}", u8::from(*is_forced))
            }
            ShardMessage::VoteGranted { term } => write!(f, "word {term}"),
            ShardMessage::VoteRejected { term, voted_term, position, is_intact } => {
                write!(
                    f,
                    "no {term} {} {position} {}",
                    format_optional(*voted_term),
                    u8::from(*is_intact)
                )
            }
            ShardMessage::TransferLeadership => f.write_str("take-over"),
        }
    }
}

impl FromStr for ShardMessage {
    type Err = ParseError;
    fn from_str(text: &str) -> Result<ShardMessage, ParseError> {
        let flag = |text: &str| match text {
            "0" => Ok(false),
            "1" => Ok(true),
            _ => Err(ParseError),
        };
        let tokens: Vec<&str> = text.split(' ').take(6).collect();
        Ok(match tokens[..] {
            ["stand", term, position, forced] => ShardMessage::RequestVote {
                term: term.parse()?,
                position: position.parse()?,
                is_forced: flag(forced)?,
            },
            ["word", term] => ShardMessage::VoteGranted { term: term.parse()? },
            ["no", term, voted_term, position, intact] => ShardMessage::VoteRejected {
                term: term.parse()?,
                voted_term: parse_optional(voted_term)?,
                position: position.parse()?,
                is_intact: flag(intact)?,
            },
            ["take-over"] => ShardMessage::TransferLeadership,
            _ => return Err(ParseError),
        })
    }
}
