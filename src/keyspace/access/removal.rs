//! Removal of keys and of expired collection elements.

use super::{Expiry, Garbage, Key, LockedSlots, SideEffectKind, Spot};
use crate::base::Millis;
use crate::keyspace::hash::{HashMut, StoredHash};
use crate::types::Kind;

/// Maximum number of expired elements that one lookup removes. The rest are hidden until they are
/// removed later.
const ELEMENTS_PER_LOOKUP: usize = 100;

impl LockedSlots<'_> {
    /// Whether a key, or one of its elements, has expired but is still stored.
    #[must_use]
    pub fn has_expired(&self, key: &Key<'_>) -> bool {
        self.store(key).find(key.hash, key.bytes).is_some_and(|entry| {
            entry.expiry().unwrap_or(Millis::MAX).min(entry.next_element_expiry()).is_over(self.now)
        })
    }

    /// Hides a collection's expired elements and removes some of them. Returns whether that removed
    /// the key.
    #[cold]
    pub(super) fn expire_elements(&mut self, key: &Key<'_>, spot: Spot) -> bool {
        let (now, categorizer) = (self.now, self.categorizer(key));
        let entry = self.store(key).at(key.hash, spot);
        let is_due = || entry.next_element_expiry().is_over(now);
        match self.expiry {
            Expiry::Delete if is_due() => {}
            Expiry::Hide if self.removes_expired && is_due() => {}
            // The primary's commands apply to all fields, so the hidden ones are shown again.
            Expiry::Show if entry.get().is_some_and(StoredHash::has_hidden_fields) => {
                self.change(key).expire_elements(
                    (key.hash, spot),
                    categorizer,
                    Millis(0),
                    0,
                    &mut |_| (),
                );
                return false;
            }
            _ => return false,
        }
        let mut elements: Vec<Box<[u8]>> = Vec::new();
        let mut gone = |element: &[u8]| elements.push(element.into());
        let max = ELEMENTS_PER_LOOKUP;
        let left =
            self.change(key).expire_elements((key.hash, spot), categorizer, now, max, &mut gone);
        if left == 0 && elements.is_empty() {
            // All elements have expired, and there are too many to list, so the whole key expires.
            let entry = self.take_at(key, spot);
            self.garbage.push(Garbage::Entry(entry));
            self.note(SideEffectKind::Expired, key);
            return true;
        }
        self.counters.expired_fields += elements.len() as u64;
        self.note(SideEffectKind::ElementsExpired(elements), key);
        if left == 0 {
            self.discard(key, spot);
            self.note(SideEffectKind::Emptied, key);
        }
        left == 0
    }

    /// Removes those of `fields` that have expired but are still only hidden. Call it before a
    /// command that is propagated as it is, because replicas keep these fields until they receive
    /// the deletion.
    #[inline]
    pub fn expire_fields(&mut self, key: &Key<'_>, fields: &[&[u8]]) {
        if self.store(key).elements_expire() {
            self.expire_hidden(key, fields);
        }
    }

    #[cold]
    fn expire_hidden(&mut self, key: &Key<'_>, fields: &[&[u8]]) {
        let Some(spot) = self.live(key) else { return };
        if !self.store(key).at(key.hash, spot).get().is_some_and(StoredHash::has_hidden_fields) {
            return;
        }
        let keyspace = self.keyspace;
        let Ok(stored) = self.collection_at(key, spot, false) else { return };
        let mut hash = HashMut::new(stored, keyspace);
        let gone =
            fields.iter().filter(|field| hash.remove_if_expired(field)).map(|&field| field.into());
        let gone: Vec<Box<[u8]>> = gone.collect();
        drop(hash);
        if !gone.is_empty() {
            self.counters.expired_fields += gone.len() as u64;
            self.note(SideEffectKind::ElementsExpired(gone), key);
        }
    }

    /// Deletes a key. Returns whether it existed.
    pub fn remove(&mut self, key: &Key<'_>) -> bool {
        self.note_change(key); // even if absent: a simulated larger cache may have the key
        let Some(spot) = self.live(key) else { return false };
        self.discard(key, spot);
        true
    }

    /// Deletes a collection if it is empty. Returns whether it did.
    pub fn remove_if_empty(&mut self, key: &Key<'_>) -> bool {
        let Some(spot) = self.live(key) else { return false };
        let entry = self.store(key).at(key.hash, spot);
        let empty = entry.kind() != Kind::String && entry.elements() == 0;
        if empty {
            self.discard(key, spot);
        }
        empty
    }

    /// Deletes a key even if it has expired, without reporting the expiry. Returns whether there
    /// was an entry. This is for the destination of a command whose result is empty.
    pub fn clear(&mut self, key: &Key<'_>) -> bool {
        let Some(spot) = self.store(key).locate(key.hash, key.bytes) else { return false };
        self.discard(key, spot);
        true
    }
}
