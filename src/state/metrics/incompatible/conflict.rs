//! The description of one request that conflicts with sharding.

use smallvec::SmallVec;

use crate::base::Slot;
use crate::spec::CmdError;

/// The most bytes that are kept of the name of a key, a user or a function.
const EXCERPT_BYTES_MAX: usize = 96;

/// The start of a name that a client has chosen.
pub type Excerpt = SmallVec<u8, EXCERPT_BYTES_MAX>;

pub(super) fn excerpt(name: &[u8]) -> Excerpt {
    Excerpt::from(&name[..name.len().min(EXCERPT_BYTES_MAX)])
}

/// The rule of a cluster with several shards that a request breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// Its keys are in several slots.
    SeveralSlots,
    /// A script uses a key outside the slot of its declared keys.
    UndeclaredKey,
    /// A transaction or script contains a command that needs all shards.
    AllShards,
    /// A pattern of SORT can name keys of another slot.
    SortPattern,
    /// A script has the flag `no-cluster`.
    NoCluster,
    /// SWAPDB, or SELECT of a database beyond `cluster-databases`.
    Database,
    /// A RENAME across slots could lose a key that may not be evicted.
    NotEvictable,
    /// A deleting script in steps would have to delete a protected key twice.
    NotStepwise,
    /// It uses a whole database together with a spread one.
    OtherPlacement,
}

impl Reason {
    const ALL: [Reason; 9] = [
        Reason::SeveralSlots,
        Reason::UndeclaredKey,
        Reason::AllShards,
        Reason::SortPattern,
        Reason::NoCluster,
        Reason::Database,
        Reason::NotEvictable,
        Reason::NotStepwise,
        Reason::OtherPlacement,
    ];

    /// Its name in the log and in the reply to CLUSTER INCOMPATIBLE.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Reason::SeveralSlots => "several-slots",
            Reason::UndeclaredKey => "undeclared-key",
            Reason::AllShards => "all-shards",
            Reason::SortPattern => "sort-pattern",
            Reason::NoCluster => "no-cluster",
            Reason::Database => "database",
            Reason::NotEvictable => "not-evictable",
            Reason::NotStepwise => "not-stepwise",
            Reason::OtherPlacement => "other-placement",
        }
    }

    #[must_use]
    pub fn from_name(name: &str) -> Option<Reason> {
        Reason::ALL.into_iter().find(|reason| reason.name() == name)
    }

    /// The code of the error that the client gets.
    #[must_use]
    pub fn error_code(self) -> &'static str {
        match self {
            Reason::SeveralSlots
            | Reason::UndeclaredKey
            | Reason::NotEvictable
            | Reason::NotStepwise
            | Reason::OtherPlacement => "CROSSSLOT",
            Reason::AllShards | Reason::SortPattern | Reason::NoCluster | Reason::Database => "ERR",
        }
    }
}

/// A summary of some keys, which shows whether they share a slot: the first key, and the first one
/// of another slot.
#[derive(Clone, Debug, Default)]
pub struct KeySpan {
    first: Option<(Slot, Excerpt)>,
    other: Option<(Slot, Excerpt)>,
}

impl KeySpan {
    pub fn of<'a>(keys: impl IntoIterator<Item = &'a [u8]>) -> KeySpan {
        let mut span = KeySpan::default();
        keys.into_iter().for_each(|key| span.add(key));
        span
    }

    pub fn add(&mut self, key: &[u8]) {
        if !self.spans_slots() {
            self.insert(Slot::of(key), key);
        }
    }

    /// Adds the keys of another summary.
    pub fn extend(&mut self, later: &KeySpan) {
        for (slot, key) in later.first.iter().chain(&later.other) {
            self.insert(*slot, key);
        }
    }

    fn insert(&mut self, slot: Slot, key: &[u8]) {
        match self.first_slot() {
            None => self.first = Some((slot, excerpt(key))),
            Some(first) if first == slot || self.spans_slots() => {}
            Some(_) => self.other = Some((slot, excerpt(key))),
        }
    }

    /// `None` if there is no key.
    #[must_use]
    pub fn first_slot(&self) -> Option<Slot> {
        self.first.as_ref().map(|(slot, _)| *slot)
    }

    #[must_use]
    pub fn spans_slots(&self) -> bool {
        self.other.is_some()
    }

    /// The starts of the names of at most two keys.
    pub fn examples(&self) -> impl Iterator<Item = &[u8]> {
        self.first.iter().chain(&self.other).map(|(_, key)| &key[..])
    }
}

/// A request that several shards refuse.
#[derive(Clone, Debug)]
pub struct Conflict {
    pub reason: Reason,
    /// The full name of the client's command, which is `multi` for a transaction.
    pub command: &'static str,
    /// The command of a transaction or script that breaks the rule.
    pub call: Option<&'static str>,
    /// A script's digest in hexadecimal, or a function's name. Empty for other requests.
    pub script: Excerpt,
    pub keys: KeySpan,
    /// Whether a whole database would serve the request.
    pub is_served_whole: bool,
    /// The database that must be whole for that, unless it is the connection's.
    pub db: Option<u8>,
}

impl Conflict {
    #[must_use]
    pub fn new(reason: Reason, command: &'static str, keys: KeySpan) -> Conflict {
        Conflict {
            reason,
            command,
            call: None,
            script: Excerpt::new(),
            keys,
            is_served_whole: reason != Reason::Database,
            db: None,
        }
    }

    /// The same conflict, of the script with this digest or of the function with this name.
    #[must_use]
    pub fn of_script(self, name: &[u8]) -> Conflict {
        Conflict { script: excerpt(name), ..self }
    }
}

/// The conflict of a command that a running script has called. It counts only if the script does
/// not catch the error.
#[derive(Debug)]
pub struct CallConflict {
    pub conflict: Conflict,
    pub outcome: CallOutcome,
}

#[derive(Debug, PartialEq, Eq)]
pub enum CallOutcome {
    /// The command has got this error.
    Refused(CmdError),
    /// A single shard has run the command. Whether the script would catch its error is not known
    /// yet.
    Served,
    /// A single shard has run the command, whose error would have ended the script.
    Uncaught,
}

/// The commands of a running script that several shards refuse, whether or not it catches their
/// errors.
#[derive(Debug)]
pub struct MissedCalls {
    /// That of the first command.
    pub conflict: Conflict,
    /// `None` on a single shard, which has run the command.
    pub refusal: Option<CmdError>,
    pub kind: Missed,
    /// The digest of the latest command's reply, if that begins to list the undeleted keys.
    pub page: Option<u128>,
}

/// What the commands of [`MissedCalls`] would have done.
#[derive(Debug)]
pub enum Missed {
    /// They only delete keys. This is the latest one.
    Deletions(Box<[u8]>),
    Other,
}

impl MissedCalls {
    pub fn add(&mut self, kind: Missed) {
        let is_alike = std::mem::discriminant(&self.kind) == std::mem::discriminant(&kind);
        self.kind = if is_alike { kind } else { Missed::Other };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn span(keys: &str) -> KeySpan {
        KeySpan::of(keys.split_whitespace().map(str::as_bytes))
    }

    fn examples(span: &KeySpan) -> String {
        span.examples().map(String::from_utf8_lossy).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn examples_are_the_first_key_and_the_first_of_another_slot() {
        for (earlier, later, expected) in
            [("", "", ""), ("a {a}1", "{a}2", "a"), ("a", "{a}1 b c", "a b"), ("a b", "c", "a b")]
        {
            let mut joined = span(earlier);
            joined.extend(&span(later));
            assert_eq!(examples(&joined), expected);
            assert_eq!(examples(&span(&format!("{earlier} {later}"))), expected);
            assert_eq!(joined.spans_slots(), expected.contains(' '));
        }
    }

    #[test]
    fn long_key_is_cut_but_keeps_the_slot_of_its_whole_name() {
        let longest = "x".repeat(EXCERPT_BYTES_MAX);
        assert_eq!(examples(&span(&longest)), longest);
        let mut joined = span("a");
        joined.extend(&span(&format!("{longest}{{a}}")));
        assert!(!joined.spans_slots());
        assert_eq!(examples(&span(&format!("{longest}y"))), longest);
    }
}
