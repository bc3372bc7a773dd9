//! What members of a shard tell each other.

use std::fmt;
use std::str::FromStr;

use super::term::{optional, shown};
use super::{Rank, Term, Unreadable};

/// One message. It may come late, twice or never.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Letter {
    /// The sender wants to lead `term`. `is_called`: it has the slots, or was asked to take over;
    /// otherwise who still has a primary keeps to it.
    Stand { term: Term, rank: Rank, is_called: bool },
    /// The sender acknowledges nothing below `term`, and has no more than who asked.
    Word { term: Term },
    /// It does not give its word for `term`. `word`: the highest that it has given.
    No { term: Term, word: Option<Term>, rank: Rank, is_whole: bool },
    /// The receiver has more than the sender, which wants it to lead.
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
                write!(f, "no {term} {} {rank} {}", shown(*word), u8::from(*is_whole))
            }
            Letter::TakeOver => f.write_str("take-over"),
        }
    }
}

impl FromStr for Letter {
    type Err = Unreadable;
    fn from_str(text: &str) -> Result<Letter, Unreadable> {
        let flag = |text: &str| match text {
            "0" => Ok(false),
            "1" => Ok(true),
            _ => Err(Unreadable),
        };
        let words: Vec<&str> = text.split(' ').take(6).collect();
        Ok(match words[..] {
            ["stand", term, rank, called] => {
                Letter::Stand { term: term.parse()?, rank: rank.parse()?, is_called: flag(called)? }
            }
            ["word", term] => Letter::Word { term: term.parse()? },
            ["no", term, word, rank, whole] => Letter::No {
                term: term.parse()?,
                word: optional(word)?,
                rank: rank.parse()?,
                is_whole: flag(whole)?,
            },
            ["take-over"] => Letter::TakeOver,
            _ => return Err(Unreadable),
        })
    }
}
