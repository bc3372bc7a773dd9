//! An import's commands for keys that the target has already evicted.
//!
//! The source does not know of those evictions. Its APPEND or SADD would create a value that never
//! existed, so the target treats every key of such a command as evicted too.

use crate::commands::{Ctx, Registered};
use crate::keyspace::Key;
use crate::resp::RawRequest;
use crate::spec::{Event, Flags};

impl Ctx<'_> {
    /// Replaces a command of an import by the eviction of its keys, if it needs an evicted key.
    /// Returns whether it did.
    #[cold]
    pub(in crate::commands) fn skips_import(
        &mut self,
        command: &Registered,
        request: RawRequest<'_>,
        keys: &[Key<'_>],
    ) -> bool {
        let hidden = self.db.keyspace().hidden_slots();
        // SORT reads keys that its request does not name.
        let needs = |key: &Key<'_>| match command.spec.name {
            "sort" => 0..=u64::MAX,
            _ => key.hash..=key.hash,
        };
        let is_affected = keys.iter().any(|key| hidden.was_evicted(key.slot, needs(key)));
        if !is_affected || !command.flags.contains(Flags::WRITE) {
            return false;
        }
        let is_skipped = !ignores_old_values(command, request);
        keys.iter().for_each(|key| hidden.set_evicted(key.slot, key.hash, is_skipped));
        if is_skipped {
            self.propagate_nothing();
            for key in keys {
                if self.db.remove(key) {
                    self.changed(key, Event::DEL);
                    self.propagate(&[b"DEL", key.bytes]);
                }
            }
        }
        is_skipped
    }
}

/// Whether a command's effect is the same whatever its keys held before.
fn ignores_old_values(command: &Registered, request: RawRequest<'_>) -> bool {
    match command.spec.name {
        "del" | "unlink" | "mset" => true,
        "set" => request.len() == 3 || (request.len() == 5 && request.arg(3) == b"PXAT"),
        _ => false,
    }
}
