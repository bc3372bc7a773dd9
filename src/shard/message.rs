//! Shard messages: the election messages between the members of a shard.

use std::fmt;
use std::str::FromStr;

use super::term::{format_optional, parse_optional};
use super::{ParseError, Rank, Term};

/// A message between members. It may be delayed, duplicated or lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Letter {
    /// Requests a vote for `term` (Raft's `RequestVote`). `is_called` is set if the sender owns the
    /// slots or was asked to take over. Without it, a member that has a live primary rejects the
    /// request.
    Stand { term: Term, rank: Rank, is_called: bool },
    /// Grants the vote. The sender's log is not more up to date than the candidate's, and the
    /// sender no longer acknowledges writes from terms below `term`.
    Word { term: Term },
    /// Rejects the request for `term`. `word` is the highest term in which the sender has voted.
    No { term: Term, word: Option<Term>, rank: Rank, is_whole: bool },
    /// Leadership transfer: the receiver's log is more up to date than the sender's, so the sender
    /// asks the receiver to campaign.
    TakeOver,
}

impl Letter {
    /// The highest term that the message names.
    pub(super) fn highest_term(&self) -> Option<Term> {
        match *self {
            Letter::Stand { term, rank, .. } => Some(term).max(rank.term),
            Letter::Word { term } => Some(term),
            Letter::No { term, word, rank, .. } => Some(term).max(word).max(rank.term),
            Letter::TakeOver => None,
        }
    }
}

impl fmt::Display for Letter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Letter::Stand { term, rank, is_called } => {
                write!(f, "stand {term} {rank} {}", u8::from(*is_called))
            }
            Letter::Word { term } => write!(f, "word {term}"),
            Letter::No { term, word, rank, is_whole } => {
                write!(f, "no {term} {} {rank} {}", format_optional(*word), u8::from(*is_whole))
            }
            Letter::TakeOver => f.write_str("take-over"),
        }
    }
}

impl FromStr for Letter {
    type Err = ParseError;
    fn from_str(text: &str) -> Result<Letter, ParseError> {
        let flag = |text: &str| match text {
            "0" => Ok(false),
            "1" => Ok(true),
            _ => Err(ParseError),
        };
        let tokens: Vec<&str> = text.split(' ').take(6).collect();
        Ok(match tokens[..] {
            ["stand", term, rank, called] => {
                Letter::Stand { term: term.parse()?, rank: rank.parse()?, is_called: flag(called)? }
            }
            ["word", term] => Letter::Word { term: term.parse()? },
            ["no", term, word, rank, whole] => Letter::No {
                term: term.parse()?,
                word: parse_optional(word)?,
                rank: rank.parse()?,
                is_whole: flag(whole)?,
            },
            ["take-over"] => Letter::TakeOver,
            _ => return Err(ParseError),
        })
    }
}
