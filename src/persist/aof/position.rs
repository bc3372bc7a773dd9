//! The log position in an incremental AOF file, for a member of a shard with the durability
//! guarantee.
//!
//! ```text
//! ECHO redpoll-state/<stored log>          a checkpoint: the whole state, before the first write
//! ECHO redpoll-shard/<entry>               an entry of the log
//! #LOG:<replid>:<offset>:<term end>:<owner>   the stamp at the end of a write
//! #AT:<offset>                             the same, if only the offset has changed
//! ```
//!
//! Checkpoints and entries are commands because an annotation is limited to 1,024 bytes. The
//! replication stream carries entries in PING, but the file uses ECHO: a server that speaks version
//! 1 of the shard protocol would apply the entries in PINGs when it loads the file.

use super::Item;
use crate::base::number::parse_i64;
use crate::resp::encode_command;
use crate::shard::{LogState, Stamp, StoredLog};

/// The prefix that marks the argument of a PING or ECHO as an entry of the shard's log.
pub(super) const ENTRY_PREFIX: &[u8] = b"redpoll-";
/// The command that carries a checkpoint or an entry.
pub(super) const CARRIER: &[u8] = b"ECHO";
const CHECKPOINT: &str = "redpoll-state/";
const STAMP: &str = "#LOG:";
const OFFSET: &str = "#AT:";

/// Encodes a checkpoint of `stored`. A SELECT precedes it if the log has selected a database, `db`.
#[must_use]
pub fn checkpoint(stored: &StoredLog, db: Option<u8>) -> Vec<u8> {
    let mut bytes = db.map(super::select).unwrap_or_default();
    let text = format!("{CHECKPOINT}{stored}");
    bytes.extend_from_slice(&encode_command(&[CARRIER, text.as_bytes()]));
    bytes
}

/// Whether `stamp` must be written in full: there is no previous stamp, or the two differ in more
/// than their offsets.
#[must_use]
pub fn is_new(stamp: Stamp, previous: Option<Stamp>) -> bool {
    previous.is_none_or(|previous| Stamp { offset: stamp.offset, ..previous } != stamp)
}

/// Appends the annotation for `stamp`. `previous` is the file's latest stamp.
pub fn annotate(stamp: Stamp, previous: Option<Stamp>, out: &mut Vec<u8>) {
    if is_new(stamp, previous) {
        out.extend_from_slice(format!("{STAMP}{stamp}").as_bytes());
    } else {
        out.extend_from_slice(OFFSET.as_bytes());
        out.extend_from_slice(itoa::Buffer::new().format(stamp.offset).as_bytes());
    }
    out.extend_from_slice(b"\r\n");
}

/// The log position at the end of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    pub stored: StoredLog,
    /// The database that the log has selected there.
    pub db: u8,
    /// No write follows the stamp. Otherwise the data is ahead of the stamp by an unknown number of
    /// bytes, and no partial resync can continue from it.
    pub is_exact: bool,
}

/// Follows the items of one file, to find the position at its end.
#[derive(Debug, Default)]
pub struct Tracker {
    stamp: Option<Stamp>,
    state: LogState,
    db: u8,
    has_unstamped_write: bool,
    /// The entries of the open transaction, which count only once it is complete.
    queued: Option<Vec<String>>,
    /// Whether part of the position was unreadable. Only a later checkpoint clears this.
    is_damaged: bool,
}

impl Tracker {
    /// Takes the file's next item. Returns whether it is a command to run.
    pub fn take(&mut self, item: &Item<'_>) -> bool {
        let (bytes, args) = match item {
            Item::Annotation(line) => {
                self.annotation(line);
                return false;
            }
            Item::Command(bytes, args) => (bytes, args),
        };
        let arg = |index: usize| args.get(index).map_or(&[][..], |range| &bytes[range.clone()]);
        let is = |name: &[u8]| arg(0).eq_ignore_ascii_case(name);
        if is(CARRIER) && arg(1).starts_with(ENTRY_PREFIX) {
            self.entry(arg(1));
            return false;
        }
        if is(b"SELECT") {
            self.db = parse_i64(arg(1)).and_then(|db| u8::try_from(db).ok()).unwrap_or(0);
        } else if is(b"MULTI") {
            self.queued = Some(Vec::new());
        } else if is(b"EXEC") {
            self.queued.take().into_iter().flatten().for_each(|entry| self.state.apply(&entry));
        }
        self.has_unstamped_write = true;
        true
    }

    fn entry(&mut self, text: &[u8]) {
        if let Some(text) = text.strip_prefix(CHECKPOINT.as_bytes()) {
            let stored = StoredLog::from_bytes(text);
            self.is_damaged = stored.is_err();
            if let Ok(StoredLog { stamp, state }) = stored {
                self.stamp = Some(stamp);
                self.state = state;
                self.has_unstamped_write = false;
            }
            return;
        }
        self.has_unstamped_write = true;
        let text = String::from_utf8_lossy(text);
        match &mut self.queued {
            Some(queued) => queued.push(text.into_owned()),
            None => self.state.apply(&text),
        }
    }

    fn annotation(&mut self, line: &[u8]) {
        let text = |prefix: &str| {
            let text = line.strip_prefix(prefix.as_bytes())?;
            Some(std::str::from_utf8(text).unwrap_or_default().trim_end())
        };
        let stamp = if let Some(text) = text(STAMP) {
            text.parse().ok()
        } else if let Some(text) = text(OFFSET) {
            let offset = parse_i64(text.as_bytes()).and_then(|offset| u64::try_from(offset).ok());
            self.stamp.zip(offset).map(|(stamp, offset)| Stamp { offset, ..stamp })
        } else {
            return;
        };
        self.is_damaged |= stamp.is_none() || self.queued.is_some();
        self.stamp = stamp;
        self.has_unstamped_write = false;
    }

    /// The position at the end of the file, if the file has one.
    #[must_use]
    pub fn finish(self) -> Option<Position> {
        let stamp = self.stamp.filter(|_| !self.is_damaged && self.state.entry.is_some())?;
        let stored = StoredLog { stamp, state: self.state };
        Some(Position { stored, db: self.db, is_exact: !self.has_unstamped_write })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::persist::aof::{Scanner, Stream};

    fn entry(number: u64) -> String {
        let id = "a".repeat(40);
        format!("redpoll-shard/{number}-{id}/1:{id},{}", "b".repeat(40))
    }

    /// The file that a member writes for these batches of the log, and the end of each write.
    fn file(batches: &[&[&[&str]]]) -> (Vec<u8>, Vec<usize>) {
        let text = format!("{}:100:-:-\nentry {}\n", "c".repeat(40), entry(1));
        let stored = StoredLog::from_bytes(text.as_bytes()).expect("a stored log");
        assert_eq!(stored.to_string(), text);
        let mut file = checkpoint(&stored, Some(3));
        let mut stamp = stored.stamp;
        let mut ends = vec![file.len()];
        for batch in batches {
            let log: Vec<u8> = batch.iter().flat_map(|args| encode_command(args)).collect();
            Stream::default().take(&log, None, &mut file);
            let next = Stamp { offset: stamp.offset + 1, ..stamp };
            annotate(next, Some(std::mem::replace(&mut stamp, next)), &mut file);
            ends.push(file.len());
        }
        (file, ends)
    }

    /// The term number, offset, database and exactness at the end of a file.
    fn read(file: &[u8]) -> Option<(u64, u64, u8, bool)> {
        let mut scanner = Scanner::new(file, 0, file.len() as u64);
        let mut tracker = Tracker::default();
        while let Ok(Some(item)) = scanner.next_item() {
            tracker.take(&item);
        }
        let Position { stored, db, is_exact } = tracker.finish()?;
        Some((stored.position().term?.number, stored.stamp.offset, db, is_exact))
    }

    #[test]
    fn truncated_file_never_has_a_position_beyond_its_data() {
        let second = entry(2);
        let (file, ends) = file(&[
            &[&["SET", "a", "#AT:7"], &["PING"]],
            &[&["SELECT", "1"], &["MULTI"], &["PING", &second], &["DEL", "a"], &["EXEC"]],
        ]);
        assert_eq!(read(&file[..ends[0] - 1]), None);
        let exact = [(1, 100, 3, true), (1, 101, 3, true), (2, 102, 1, true)].map(Some);
        assert_eq!(ends.iter().map(|end| read(&file[..*end])).collect::<Vec<_>>(), exact);
        let annotation = "#AT:102\r\n".len();
        assert_eq!(read(&file[..ends[1] - 1]), Some((1, 100, 3, false)));
        assert_eq!(read(&file[..ends[2] - annotation]), Some((2, 101, 1, false)));
        let before_exec = read(&file[..ends[2] - annotation - 1]);
        assert_eq!(before_exec, Some((1, 101, 1, false)), "the transaction is dropped");
    }

    #[test]
    fn damaged_stamp_leaves_the_file_without_a_position() {
        let (file, _) = file(&[]);
        assert!(read(&[&file[..], b"#AT:9223372036854775807\r\n"].concat()).is_some());
        for damaged in ["#AT:9223372036854775808", "#AT:-1", "#AT:", "#LOG:x:1:-:-", "#LOG:"] {
            let file = [&file[..], damaged.as_bytes(), b"\r\n#AT:200\r\n"].concat();
            assert_eq!(read(&file), None, "{damaged}");
        }
    }
}
