//! The placement: which databases are *whole* on the home shard, and which one is moving.
//!
//! The nodes agree on each version, see `database_moves`. A node uses only chosen versions, so the
//! one with the higher number is always the later one.

mod message;
mod obstacle;
mod view;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use self::message::{Ballot, Facts, Message, Promise, Vote};
pub use self::obstacle::{Failure, Obstacle};
pub use self::view::{Gathering, PlacementView};
use crate::base::{DatabaseSet, NodeId};

/// The most bytes that a database may have to be gathered without a command.
pub const GATHERED_BYTES_MAX: u64 = 32 << 20;

/// The longest name in a [`Cause`].
const NAME_MAX: usize = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Placement {
    /// 0 in a cluster that has never placed a database.
    pub version: u64,
    /// A database without a record is spread.
    pub databases: BTreeMap<u8, Record>,
    pub open: Option<Move>,
}

/// The placement of one database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    pub is_whole: bool,
    pub declaration: Option<Declaration>,
    /// The request that has last changed the two fields above.
    pub cause: Cause,
    /// The number of its committed moves.
    pub moves: u32,
    /// Why its latest move was aborted.
    pub failure: Option<Failure>,
    /// The aborts in a row that another attempt may meet again.
    pub failures: u32,
}

/// The reason why a database keeps its placement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Declaration {
    Operator,
    /// A gathering has found it too large. A large cache is small after each flush, so this lasts.
    TooLarge,
}

/// A move of one database, from its opening to its commit or abort.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    pub db: u8,
    /// The database becomes whole. Otherwise it becomes spread.
    pub gathers: bool,
    pub is_declared: bool,
    pub cause: Cause,
    /// The owner of slot 0, which proposes the commit.
    pub home: NodeId,
    pub primaries: BTreeSet<NodeId>,
    /// A digest of the slots' owners.
    pub slot_map: u64,
    /// The nodes that agree on the outcome.
    pub acceptors: BTreeSet<NodeId>,
}

/// The user and the command that have asked for a placement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cause {
    pub user: Name,
    pub command: Name,
}

/// A short text of printable ASCII without spaces, which is safe in `nodes.conf` and in INFO.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String")]
pub struct Name(String);

/// What a request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    Whole,
    Spread,
    /// No declaration.
    Auto,
    /// Whole, if the conditions of an automatic gathering hold.
    Gathered,
}

/// A request for a placement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wish {
    pub db: u8,
    pub goal: Goal,
    pub cause: Cause,
}

impl Name {
    /// Cuts the text, and replaces each unsafe byte with `?`.
    #[must_use]
    pub fn of(text: &[u8]) -> Name {
        let is_safe = |byte: u8| byte.is_ascii_graphic() && !b",=".contains(&byte);
        let safe = |&byte: &u8| if is_safe(byte) { char::from(byte) } else { '?' };
        Name(text.iter().take(NAME_MAX).map(safe).collect())
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Record {
    /// Its placement as INFO and the log name it.
    #[must_use]
    pub fn name(&self) -> &'static str {
        if self.is_whole { "whole" } else { "spread" }
    }

    /// Its declaration as INFO and the log name it.
    #[must_use]
    pub fn declared(&self) -> &'static str {
        match self.declaration {
            None => "no",
            Some(Declaration::Operator) => "operator",
            Some(Declaration::TooLarge) => "too-large",
        }
    }
}

impl From<String> for Name {
    fn from(text: String) -> Name {
        Name::of(text.as_bytes())
    }
}

impl Placement {
    /// The databases that the home shard serves. One that is being spread is among them.
    #[must_use]
    pub fn whole(&self) -> DatabaseSet {
        self.numbers(|record| record.is_whole)
    }

    /// The databases of which a finished move may have left keys on a node that does not own them.
    #[must_use]
    pub fn moved(&self) -> DatabaseSet {
        self.numbers(|record| record.moves > 0 || record.failure.is_some())
    }

    fn numbers(&self, is_wanted: impl Fn(&Record) -> bool) -> DatabaseSet {
        self.databases.iter().filter(|(_, record)| is_wanted(record)).map(|(db, _)| *db).collect()
    }

    #[must_use]
    pub fn is_whole(&self, db: u8) -> bool {
        self.databases.get(&db).is_some_and(|record| record.is_whole)
    }

    #[must_use]
    pub fn moving(&self) -> Option<u8> {
        self.open.as_ref().map(|open| open.db)
    }

    /// The number of a database's committed moves.
    #[must_use]
    pub fn moves_of(&self, db: u8) -> u32 {
        self.databases.get(&db).map_or(0, |record| record.moves)
    }

    /// Whether no database has moved between the two versions.
    #[must_use]
    pub fn has_same_moves(&self, other: &Placement) -> bool {
        (0..=u8::MAX).all(|db| self.moves_of(db) == other.moves_of(db))
    }

    /// Whether a node that knows no placements would serve a database wrongly.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        self.open.is_some() || self.databases.values().any(|record| record.is_whole)
    }

    /// Whether a wish needs no further version, at least until the open move has ended.
    #[must_use]
    pub fn grants(&self, wish: &Wish) -> bool {
        let record = self.databases.get(&wish.db).cloned().unwrap_or_default();
        let is_declared = record.declaration == Some(Declaration::Operator);
        match (wish.goal, self.open.as_ref().filter(|open| open.db == wish.db)) {
            (Goal::Whole, Some(open)) => open.is_declared && open.gathers,
            (Goal::Spread, Some(open)) => !open.gathers,
            (Goal::Auto | Goal::Gathered, Some(_)) => false,
            (Goal::Whole, None) => is_declared && record.is_whole,
            (Goal::Spread, None) => is_declared && !record.is_whole,
            (Goal::Auto, None) => record.declaration.is_none(),
            (Goal::Gathered, None) => record.is_whole,
        }
    }

    /// The next version, in which a database has another declaration.
    #[must_use]
    pub fn declaring(&self, wish: &Wish, declaration: Option<Declaration>) -> Placement {
        let mut next = self.next();
        let record = next.databases.entry(wish.db).or_default();
        record.declaration = declaration;
        // A database that stays whole is still whole because of the earlier request.
        if declaration.is_some() || !record.is_whole {
            record.cause = wish.cause.clone();
        }
        next
    }

    /// The next version, which has an open move.
    #[must_use]
    pub fn opening(&self, open: Move) -> Placement {
        Placement { open: Some(open), ..self.next() }
    }

    /// The next version, in which the open move is committed or aborted.
    #[must_use]
    pub fn ending(&self, outcome: Result<(), Failure>) -> Placement {
        let mut next = self.next();
        let Some(open) = &self.open else { return next };
        let record = next.databases.entry(open.db).or_default();
        record.failure = outcome.err();
        match outcome {
            Ok(()) => {
                record.is_whole = open.gathers;
                record.declaration = open.is_declared.then_some(Declaration::Operator);
                record.cause = open.cause.clone();
                record.moves = record.moves.saturating_add(1);
                record.failures = 0;
            }
            Err(failure) => {
                record.failures = record.failures.saturating_add(failure.may_recur().into());
            }
        }
        next
    }

    fn next(&self) -> Placement {
        let version = self.version.saturating_add(1);
        Placement { version, databases: self.databases.clone(), open: None }
    }

    /// The form in `nodes.conf` and in snapshots: JSON without spaces.
    #[must_use]
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("its keys are numbers")
    }

    #[must_use]
    pub fn from_json(text: &[u8]) -> Option<Placement> {
        serde_json::from_slice(text).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gathering(cause: Cause) -> Placement {
        let (primaries, acceptors) = Default::default();
        let home = NodeId::default();
        let (gathers, is_declared) = (true, false);
        let open =
            Move { db: 3, gathers, is_declared, cause, home, primaries, slot_map: 0, acceptors };
        Placement::default().opening(open)
    }

    #[test]
    fn only_a_commit_changes_a_database_and_both_outcomes_leave_keys() {
        let open = gathering(Cause::default());
        assert!(open.is_in_use() && !open.is_whole(3) && open.moved().is_empty());
        let (committed, aborted) = (open.ending(Ok(())), open.ending(Err(Failure::Copy)));
        assert!(committed.is_whole(3) && committed.moved().contains(3));
        assert!(!aborted.is_in_use() && aborted.moved().contains(3));
        assert_eq!([committed.moves_of(3), aborted.moves_of(3)], [1, 0]);
    }

    #[test]
    fn text_has_no_space_whatever_a_user_or_a_peer_sends() {
        let user = Name::of(&[b"a b,\r\n\xff=\"", &[b'x'; 100][..]].concat());
        assert_eq!((&user.as_str()[..9], user.as_str().len()), ("a?b?????\"", NAME_MAX));
        let placement = gathering(Cause { user, command: Name::of(b"eval") });
        let text = placement.to_json();
        assert_eq!(Placement::from_json(text.as_bytes()), Some(placement));
        let hostile = Placement::from_json(text.replace("eval", "ev al\\n").as_bytes()).unwrap();
        assert!(!hostile.to_json().contains(char::is_whitespace));
    }
}
