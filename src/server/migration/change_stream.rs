//! The change stream of a migration: writes to its slots, filtered from the replication log.

use crate::base::{Slot, SlotSet};
use crate::commands::{Table, keys};
use crate::replication::journal::encode;
use crate::resp::{Batch, Limits, Parser, RawRequest};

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
    /// The slots whose snapshot precedes the next bytes of the log.
    pub slots: SlotSet,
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
        out: &mut Vec<u8>,
    ) -> Result<(), ChangeStreamError> {
        self.parser.feed(bytes);
        loop {
            let parsed = self.parser.parse(&Limits::OF_DATASET, PARSED_MAX, &mut self.batch);
            parsed.map_err(|_| ChangeStreamError::Protocol)?;
            let input = self.parser.input();
            for index in 0..self.batch.len() {
                pick(&self.slots, self.batch.request(input, index), out)?;
            }
            let is_done = self.batch.is_empty();
            self.parser.consume(&mut self.batch);
            if is_done {
                return Ok(());
            }
        }
    }
}

fn pick(
    slots: &SlotSet,
    request: RawRequest<'_>,
    out: &mut Vec<u8>,
) -> Result<(), ChangeStreamError> {
    let Some(command) = Table::get().find_named_in(request) else { return Ok(()) };
    if !command.has_keys {
        let flushes = [&b"flushall"[..], b"flushdb"];
        let is_flush = flushes.iter().any(|name| request.arg(0).eq_ignore_ascii_case(name));
        return if is_flush { Err(ChangeStreamError::Flushed) } else { Ok(()) };
    }
    let mut ours = false;
    let mut others = false;
    for index in keys::in_order(command, request) {
        let is_ours = slots.contains(Slot::of(request.arg(index)));
        ours = ours || is_ours;
        others = others || !is_ours;
    }
    match (ours, others) {
        (true, false) => encode(out, request.args()),
        (true, true) => return Err(ChangeStreamError::Mixed),
        (false, _) => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::client::encode_command;

    fn picked(commands: &[&str]) -> Result<String, ChangeStreamError> {
        let mut stream = ChangeStream {
            slots: [Slot::of(b"a")].into_iter().collect(),
            ..ChangeStream::default()
        };
        let all: Vec<u8> = commands
            .iter()
            .flat_map(|line| encode_command(&line.split(' ').collect::<Vec<_>>()))
            .collect();
        let mut out = Vec::new();
        // The result must not depend on how the log is split into chunks.
        for piece in all.chunks(7) {
            stream.take(piece, &mut out)?;
        }
        Ok(String::from_utf8(out).expect("text"))
    }

    #[test]
    fn only_commands_for_the_slots_are_forwarded() {
        let all = picked(&[
            "SELECT 0",
            "MULTI",
            "SET a 1",
            "SET b 1",
            "DEL {a}x a",
            "EXEC",
            "ping",
            "PUBLISH a b",
            "XGROUP CREATE a g $",
        ]);
        let expected: Vec<u8> = ["SET a 1", "DEL {a}x a", "XGROUP CREATE a g $"]
            .iter()
            .flat_map(|line| encode_command(&line.split(' ').collect::<Vec<_>>()))
            .collect();
        assert_eq!(all, Ok(String::from_utf8(expected).expect("text")));
        assert_eq!(picked(&["SET a 1", "FLUSHALL"]), Err(ChangeStreamError::Flushed));
        assert_eq!(picked(&["DEL a b"]), Err(ChangeStreamError::Mixed));
    }
}
