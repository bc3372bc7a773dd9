//! The undo log of a script: its keys' values before it changed them.
//!
//! A script that runs concurrently with other clients holds only the locks of its declared keys. If
//! it needs other keys after it has written, waiting for them could deadlock. So its writes, which
//! no client has seen, are rolled back, and it is retried under the exclusive lock.
//!
//! The writes and their rollback are both propagated to replicas and the AOF, as one MULTI/EXEC
//! block, so that keys which the script found expired are removed there too.

use smallvec::SmallVec;

use crate::commands::{Ctx, Observers};
use crate::keyspace::{Entry, Key};
use crate::persist::rdb::{Object, dump};

/// The most elements of a collection that is copied. A script is retried before it changes a larger
/// one.
const ELEMENTS_MAX: usize = 256;
/// The most bytes of a collection that is copied.
const BYTES_MAX: usize = 16 * 1024;

/// One key before its first change.
struct UndoEntry {
    db: u8,
    name: SmallVec<[u8; 40]>,
    entry: Option<Entry>,
}

/// The undo log of one script.
#[derive(Default)]
pub struct UndoLog {
    taken: SmallVec<[UndoEntry; 1]>,
}

impl UndoLog {
    /// Records a key's current value, unless it is already recorded. Returns false if the value is
    /// too large to copy.
    #[must_use]
    pub fn take(&mut self, cx: &mut Ctx<'_>, db: u8, key: &Key<'_>) -> bool {
        if self.taken.iter().any(|image| image.db == db && *image.name == *key.bytes) {
            return true;
        }
        // An expired key is deleted first, so that its expiry is propagated.
        let entry = match cx.db.exists(key).then(|| cx.db.peek(key)).flatten() {
            Some(entry) if entry.string().is_none() => {
                if entry.elements() > ELEMENTS_MAX || entry.total_bytes() > BYTES_MAX {
                    return false;
                }
                cx.db.copy_entry(key, key)
            }
            Some(_) => cx.db.copy_entry(key, key),
            None => None,
        };
        self.taken.push(UndoEntry { db, name: SmallVec::from_slice(key.bytes), entry });
        true
    }

    /// Rolls back all recorded keys.
    pub fn restore(self, cx: &mut Ctx<'_>) {
        for UndoEntry { db, name, entry } in self.taken {
            let key = cx.db.key_in(db, &name);
            if cx.observers.contains(Observers::LOGGED) {
                journal(cx, db, &key, entry.as_ref());
            }
            match entry {
                Some(entry) => cx.db.put(&key, entry),
                None => drop(cx.db.clear(&key)),
            }
        }
    }
}

/// Propagates the rollback of one key to replicas and the AOF.
fn journal(cx: &mut Ctx<'_>, db: u8, key: &Key<'_>, entry: Option<&Entry>) {
    let journal = &mut cx.effects.journal;
    let Some(entry) = entry else {
        return journal.add(db, [&b"DEL"[..], key.bytes].into_iter());
    };
    let view = entry.view();
    let expiry = view.expiry().map_or(0, |at| at.0).to_string();
    let payload = dump::write(Object::of(view), cx.settings.rdbcompression);
    let args: [&[u8]; 6] =
        [b"RESTORE", key.bytes, expiry.as_bytes(), &payload, b"REPLACE", b"ABSTTL"];
    journal.add(db, args.into_iter());
}
