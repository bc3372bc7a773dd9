//! An import's commands for keys that the target has already evicted.
//!
//! The source does not know of those evictions. Its APPEND or SADD would create a value that never
//! existed, so the target treats every key of such a command as evicted too.

use smallvec::SmallVec;

use crate::commands::{Ctx, Registered};
use crate::keyspace::{Key, Place};
use crate::resp::RawRequest;
use crate::spec::{CmdError, CmdResult, Flags, Plan, Properties};

impl Ctx<'_> {
    /// Replaces a command of an import by the eviction of its keys, if it needs an evicted key.
    /// Returns whether it did.
    ///
    /// # Errors
    /// OOM, which fails the import, if that would drop a key of a database with its own policy.
    #[cold]
    pub(in crate::commands) fn skips_import(
        &mut self,
        command: &Registered,
        request: RawRequest<'_>,
        keys: &[Key<'_>],
    ) -> CmdResult<bool> {
        if !command.flags.contains(Flags::WRITE) {
            return Ok(false);
        }
        let hidden = self.db.keyspace().hidden_slots();
        let used = self.used_keys(command, request, keys);
        // SORT reads keys that its request does not name.
        let needs = |key: &Key<'_>| match command.spec.plan {
            Plan::Patterns => 0..=u64::MAX,
            _ => key.hash..=key.hash,
        };
        if !used.iter().any(|(place, key)| hidden.was_evicted(*place, needs(key))) {
            return Ok(false);
        }
        let is_skipped = !ignores_old_values(command, request);
        let shares = &self.settings.maxmemory_databases;
        if is_skipped && used.iter().any(|(place, _)| shares.of(place.db).policy.is_some()) {
            return Err(CmdError::OutOfMemory);
        }
        for (place, key) in used {
            hidden.set_evicted(place, key.hash, is_skipped);
            if is_skipped {
                self.delete_in(place.db, key.bytes);
            }
        }
        Ok(is_skipped)
    }

    /// The keys that a command uses, with their databases. MOVE and COPY may write their last key
    /// in another database.
    fn used_keys<'k>(
        &self,
        command: &Registered,
        request: RawRequest<'_>,
        keys: &'k [Key<'k>],
    ) -> SmallVec<(Place, &'k Key<'k>), 2> {
        let own = |key: &'k Key<'k>| (Place { db: self.client.db, slot: key.slot }, key);
        let target = command.target_place(request, self.databases());
        match (target, keys.first().zip(keys.last())) {
            (Some(target), Some((first, last))) => SmallVec::from([own(first), (target, last)]),
            _ => keys.iter().map(own).collect(),
        }
    }
}

/// Whether a command's effect is the same whatever its keys held before.
fn ignores_old_values(command: &Registered, request: RawRequest<'_>) -> bool {
    let is_plain = || request.len() == 3 || (request.len() == 5 && request.arg(3) == b"PXAT");
    command.spec.has(Properties::IGNORES_OLD_VALUES)
        || (command.spec.has(Properties::SETS_STRING) && is_plain())
}
