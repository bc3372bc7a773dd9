//! What keys were before a script changed them.
//!
//! A script that works beside others has only the locks of the keys that it declares. When it wants
//! others after it has written, it cannot wait for them: who has them may wait for its own. So what
//! it has changed is put back, which nobody has seen, and it starts anew with the keyspace to
//! itself.
//!
//! What was changed and what puts it back both go to replicas and the append-only file, as one
//! unit: so keys that were found expired on the way are removed there, too.

use smallvec::SmallVec;

use crate::commands::{Ctx, Followers};
use crate::keyspace::{Entry, Key};
use crate::persist::rdb::{Object, dump};

/// Elements of a collection that are copied; a script that changes a larger one starts anew before.
const ELEMENTS_MAX: usize = 256;
/// Bytes likewise.
const BYTES_MAX: usize = 16 * 1024;

/// One key before its first change.
struct Image {
    db: u8,
    name: SmallVec<[u8; 40]>,
    entry: Option<Entry>,
}

/// Those of one script.
#[derive(Default)]
pub struct Images {
    taken: SmallVec<[Image; 1]>,
}

impl Images {
    /// Keeps what a key is now, unless that was done; false if it is too large to copy.
    #[must_use]
    pub fn take(&mut self, cx: &mut Ctx<'_>, db: u8, key: &Key<'_>) -> bool {
        if self.taken.iter().any(|image| image.db == db && *image.name == *key.bytes) {
            return true;
        }
        // An expired one goes first, so that others are told.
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
        self.taken.push(Image { db, name: SmallVec::from_slice(key.bytes), entry });
        true
    }

    /// Puts everything back.
    pub fn restore(self, cx: &mut Ctx<'_>) {
        for Image { db, name, entry } in self.taken {
            let key = cx.db.key_in(db, &name);
            if cx.followers.contains(Followers::LOGGED) {
                journal(cx, db, &key, entry.as_ref());
            }
            match entry {
                Some(entry) => cx.db.put(&key, entry),
                None => drop(cx.db.clear(&key)),
            }
        }
    }
}

/// Has replicas and the append-only file put a key back.
fn journal(cx: &mut Ctx<'_>, db: u8, key: &Key<'_>, entry: Option<&Entry>) {
    let journal = &mut cx.effects.journal;
    let Some(entry) = entry else {
        return journal.add(db, [&b"DEL"[..], key.bytes].into_iter());
    };
    let view = entry.view();
    let expiry = view.expiry().map_or(0, |at| at.0).to_string();
    let payload = dump::write(Object::of(view), cx.settings.rdbcompression);
    let words: [&[u8]; 6] =
        [b"RESTORE", key.bytes, expiry.as_bytes(), &payload, b"REPLACE", b"ABSTTL"];
    journal.add(db, words.into_iter());
}
