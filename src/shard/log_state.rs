//! The state of the log at an offset, as data files and full syncs store it.

use std::fmt;
use std::str::FromStr;

use super::slots::{SlotEntry, SlotState};
use super::{LogPosition, MembershipEntry, ParseError, RECORD_PREFIX};
use crate::base::{NodeId, ReplId};

/// The state that the log's entries have built up to some offset. Text form: one line for each part
/// that is present, with the part's name and its value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogState {
    /// The latest membership entry.
    pub entry: Option<MembershipEntry>,
    /// The slot state. It is valid only if `entry` names the same group as active.
    pub slots: Option<SlotState>,
}

impl LogState {
    /// Applies the next entry of the log, given as the argument of its PING. Like a replica, this
    /// skips an entry that it cannot parse.
    pub fn apply(&mut self, text: &str) {
        if let Some(record) = text.strip_prefix(RECORD_PREFIX) {
            match (record.parse(), &mut self.slots) {
                (Ok(SlotEntry::State(state)), _) => self.slots = Some(*state),
                (Ok(entry), Some(state)) => state.apply(&entry),
                _ => {}
            }
        } else if let Ok(entry) = text.parse() {
            self.entry = Some(entry);
        }
    }
}

impl fmt::Display for LogState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.entry.iter().try_for_each(|entry| writeln!(f, "entry {entry}"))?;
        self.slots.iter().try_for_each(|slots| writeln!(f, "slots {slots}"))
    }
}

impl FromStr for LogState {
    type Err = ParseError;
    fn from_str(text: &str) -> Result<LogState, ParseError> {
        let mut state = LogState::default();
        for line in text.lines() {
            match line.split_once(' ').ok_or(ParseError)? {
                ("entry", entry) => state.entry = Some(entry.parse()?),
                ("slots", slots) => state.slots = Some(slots.parse()?),
                _ => return Err(ParseError),
            }
        }
        Ok(state)
    }
}

/// The point of the log that a data file has reached. Text form:
/// `<replid>:<offset>:<term end>:<owner>`, with `-` for an absent part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    pub replid: ReplId,
    pub offset: u64,
    /// The offset at which the latest entry's term ended, if the log has continued outside any
    /// term.
    pub term_end: Option<u64>,
    /// The member that wrote the file, if it was intact.
    pub owner: Option<NodeId>,
}

impl Stamp {
    /// The offset that counts in elections.
    #[must_use]
    pub fn position_offset(&self) -> u64 {
        self.term_end.unwrap_or(self.offset)
    }
}

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let term_end = self.term_end.map_or("-".to_owned(), |offset| offset.to_string());
        let owner = self.owner.map_or("-".to_owned(), |owner| owner.to_string());
        write!(f, "{}:{}:{term_end}:{owner}", self.replid, self.offset)
    }
}

impl FromStr for Stamp {
    type Err = ParseError;
    fn from_str(text: &str) -> Result<Stamp, ParseError> {
        let parts: Vec<&str> = text.split(':').take(5).collect();
        let [replid, offset, term_end, owner] = parts[..] else { return Err(ParseError) };
        Ok(Stamp {
            replid: replid.parse().map_err(|_| ParseError)?,
            offset: parse_offset(offset)?,
            term_end: (term_end != "-").then(|| parse_offset(term_end)).transpose()?,
            owner: (owner != "-").then(|| owner.parse().map_err(|_| ParseError)).transpose()?,
        })
    }
}

/// Parses a replication offset. Offsets are signed on the wire, which also keeps them from
/// overflowing.
fn parse_offset(text: &str) -> Result<u64, ParseError> {
    text.parse::<i64>().ok().and_then(|offset| u64::try_from(offset).ok()).ok_or(ParseError)
}

/// All that a data file stores about the log. Text form: the stamp's line, then the state's lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredLog {
    pub stamp: Stamp,
    pub state: LogState,
}

impl StoredLog {
    /// The log position of the stored data.
    #[must_use]
    pub fn position(&self) -> LogPosition {
        let term = self.state.entry.as_ref().map(|entry| entry.term);
        LogPosition { term, offset: self.stamp.position_offset() }
    }

    /// Parses the text form as a file has it.
    ///
    /// # Errors
    /// If it is damaged, or has a part that only a later version knows.
    pub fn from_bytes(bytes: &[u8]) -> Result<StoredLog, ParseError> {
        let text = std::str::from_utf8(bytes).map_err(|_| ParseError)?;
        let (stamp, state) = text.split_once('\n').ok_or(ParseError)?;
        Ok(StoredLog { stamp: stamp.parse()?, state: state.parse()? })
    }
}

impl fmt::Display for StoredLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n{}", self.stamp, self.state)
    }
}

/// The kind of file from which a node has loaded its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataFile {
    Snapshot,
    /// The append-only file. `synced` is an offset that the file is known to have reached, from a
    /// record outside the file. It shows whether the file has been shortened since.
    Aof {
        synced: Option<u64>,
    },
}
