//! The change stream of a migration: writes to its slots, filtered from the replication log.

use super::selection::Selection;
use crate::base::Places;
use crate::base::Slot;
use crate::commands::{Table, keys, parse_database};
use crate::replication::journal::encode;
use crate::resp::{Batch, Limits, Parser, RawRequest};
use crate::spec::Flags;

/// The most requests parsed at a time.
const PARSED_MAX: usize = 256;

/// The reason why the change stream cannot continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ChangeStreamError {
    #[error("Data was flushed")]
    Flushed,
    #[error("A command wrote to both migrating and non-migrating slots")]
    Mixed,
    #[error("The replication log cannot be parsed")]
    Protocol,
}

/// A parser that extracts the commands for a set of slots from the replication log.
#[derive(Default)]
pub(super) struct ChangeStream {
    /// The keys whose snapshot precedes the next bytes of the log.
    pub places: Places,
    /// The database that the log has selected before its next bytes.
    pub db: u8,
    parser: Parser,
    batch: Batch,
}

impl ChangeStream {
    /// Parses the next bytes of the log, and appends the commands for the slots to `out`. MULTI and
    /// EXEC are left out, because the target hides the keys until the migration is complete.
    ///
    /// # Errors
    /// If a change cannot be expressed by commands for these slots alone.
    pub(super) fn take(
        &mut self,
        bytes: &[u8],
        selection: &mut Selection,
        out: &mut Vec<u8>,
    ) -> Result<(), ChangeStreamError> {
        self.parser.feed(bytes);
        loop {
            let parsed = self.parser.parse(&Limits::OF_DATASET, PARSED_MAX, &mut self.batch);
            parsed.map_err(|_| ChangeStreamError::Protocol)?;
            let input = self.parser.input();
            for index in 0..self.batch.len() {
                let request = self.batch.request(input, index);
                match classify(&self.places, self.db, request)? {
                    Entry::Select(db) => self.db = db,
                    Entry::Change => {
                        selection.switch(self.db, out);
                        encode(out, request.args());
                    }
                    Entry::Other => {}
                }
            }
            let is_done = self.batch.is_empty();
            self.parser.consume(&mut self.batch);
            if is_done {
                return Ok(());
            }
        }
    }
}

/// The meaning of a command in the log for a migration.
enum Entry {
    Select(u8),
    /// A write to the migrating slots.
    Change,
    Other,
}

fn classify(places: &Places, db: u8, request: RawRequest<'_>) -> Result<Entry, ChangeStreamError> {
    let Some(command) = Table::get().find_named_in(request) else { return Ok(Entry::Other) };
    if command.flags.contains(Flags::SELECTS) {
        let db = request.get(1).and_then(|db| parse_database(db, usize::MAX));
        return db.map(Entry::Select).ok_or(ChangeStreamError::Protocol);
    }
    if !command.has_keys {
        let is = |name: &[u8]| request.arg(0).eq_ignore_ascii_case(name);
        let is_flush = is(b"flushall") || (is(b"flushdb") && places.databases.contains(db));
        return if is_flush { Err(ChangeStreamError::Flushed) } else { Ok(Entry::Other) };
    }
    let mut ours = false;
    let mut others = false;
    for index in keys::in_order(command, request) {
        let is_ours = places.contains(db, Slot::of(request.arg(index)));
        ours = ours || is_ours;
        others = others || !is_ours;
    }
    match (ours, others) {
        (true, false) => Ok(Entry::Change),
        (true, true) => Err(ChangeStreamError::Mixed),
        (false, _) => Ok(Entry::Other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::client::encode_command;

    fn encoded(commands: &[&str]) -> String {
        let encode = |line: &&str| encode_command(&line.split(' ').collect::<Vec<_>>());
        String::from_utf8(commands.iter().flat_map(encode).collect()).expect("text")
    }

    fn picked(db: u8, commands: &[&str]) -> Result<String, ChangeStreamError> {
        let mut selection = Selection::default();
        let mut stream = ChangeStream {
            places: crate::base::SlotSet::from(Slot::of(b"a")).into(),
            db,
            ..ChangeStream::default()
        };
        let mut out = Vec::new();
        // The result must not depend on how the log is split into chunks.
        for piece in encoded(commands).as_bytes().chunks(7) {
            stream.take(piece, &mut selection, &mut out)?;
        }
        Ok(String::from_utf8(out).expect("text"))
    }

    #[test]
    fn only_commands_for_the_slots_are_forwarded() {
        let all = picked(
            0,
            &[
                "SELECT 0",
                "MULTI",
                "SET a 1",
                "SET b 1",
                "DEL {a}x a",
                "EXEC",
                "ping",
                "PUBLISH a b",
                "XGROUP CREATE a g $",
            ],
        );
        assert_eq!(all, Ok(encoded(&["SELECT 0", "SET a 1", "DEL {a}x a", "XGROUP CREATE a g $"])));
        assert_eq!(picked(0, &["SET a 1", "FLUSHALL"]), Err(ChangeStreamError::Flushed));
        assert_eq!(picked(0, &["DEL a b"]), Err(ChangeStreamError::Mixed));
    }

    #[test]
    fn select_is_sent_only_before_a_change_in_another_database() {
        let log = ["SET a 1", "SELECT 9", "SET b 1", "SELECT 3", "MOVE a 1", "SELECT 0", "DEL a"];
        let sent = ["SELECT 3", "SET a 1", "MOVE a 1", "SELECT 0", "DEL a"];
        assert_eq!(picked(3, &log), Ok(encoded(&sent)));
        assert_eq!(picked(0, &["SELECT 256"]), Err(ChangeStreamError::Protocol));
    }
}
