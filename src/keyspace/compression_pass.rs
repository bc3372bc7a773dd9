//! A pass over the keyspace that compresses plain values and those of older dictionaries, in short
//! steps under one slot's lock.
//!
//! The pass changes no key, value or expiry, so a snapshot need not capture anything before a step.
//! The keyspace may change freely between steps.

use super::compression::{Compressed, Compressor};
use super::document::Document;
use super::entry::{EntryMut, EntryRef};
use super::hash::StoredHash;
use super::keyspace::{Keyspace, Place};
use super::shape::Shape;
use super::slot_store::SlotStore;
use super::string::{NewStr, StrRef};
use crate::types::Kind;

/// A step ends after the bucket in which it reaches either limit: about 100 microseconds.
const STEP_BYTES: usize = 32 * 1024;
const STEP_BUCKETS: usize = 32;

/// The position of a pass.
#[derive(Debug, Default)]
pub struct CompressionPass {
    db: usize,
    /// The index of the current slot, or of the first one that the pass may visit next.
    slot: usize,
    /// The start of the slot's next bucket, in hash space.
    position: u64,
}

/// The result of [`CompressionPass::step`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompressionStep {
    /// The step has offered plain values of this many bytes to the compressor.
    Offered(usize),
    /// The next slot is reserved.
    Blocked,
    Finished,
}

impl CompressionPass {
    /// Continues the pass within one slot. The caller must hold its lane, and no slot lock.
    pub fn step(&mut self, keyspace: &Keyspace) -> CompressionStep {
        let Some(place) = self.next_place(keyspace) else { return CompressionStep::Finished };
        let offered = keyspace.with_unreserved_slot(place, |store| self.visit(keyspace, store));
        offered.map_or(CompressionStep::Blocked, CompressionStep::Offered)
    }

    /// Skips to the next slot that has keys, which may be the current one.
    fn next_place(&mut self, keyspace: &Keyspace) -> Option<Place> {
        while self.db < keyspace.databases() {
            let db = self.db as u8;
            let Some(slot) = keyspace.next_occupied(db, self.slot) else {
                self.go_to(self.db + 1, 0);
                continue;
            };
            if slot.index() != self.slot {
                self.go_to(self.db, slot.index());
            }
            return Some(Place { db, slot });
        }
        None
    }

    fn go_to(&mut self, db: usize, slot: usize) {
        *self = CompressionPass { db, slot, position: 0 };
    }

    /// Works on the next buckets of the current slot. Returns the bytes of their plain values.
    fn visit(&mut self, keyspace: &Keyspace, store: &mut SlotStore) -> usize {
        let compressor = keyspace.compressor();
        let categorizer = keyspace.categorizer(self.db as u8);
        let mut offered = 0;
        let mut outdated = 0;
        let mut hashes = Vec::new();
        for _ in 0..STEP_BUCKETS {
            let next = store.table().scan(self.position, |entry| {
                if let Some(len) = entry.compressible_len(compressor) {
                    offered += len;
                } else if let Some(value) =
                    compressed(entry).filter(|it| compressor.is_outdated(*it))
                {
                    outdated += value.original_len();
                } else {
                    return;
                }
                hashes.push(keyspace.hash(entry.key()));
            });
            for hash in hashes.drain(..) {
                let spot = store.locate_hash(hash, keyspace.hasher()).expect("the slot is locked");
                store.edit(hash, spot, categorizer, |entry| compress(entry, compressor));
            }
            match next {
                Some(next) => self.position = next,
                None => self.go_to(self.db, self.slot + 1),
            }
            if next.is_none() || offered + outdated >= STEP_BYTES {
                break;
            }
        }
        offered
    }
}

fn compressed(entry: EntryRef<'_>) -> Option<Compressed<'_>> {
    match entry.string() {
        Some(StrRef::Compressed(value)) => Some(value),
        _ if entry.kind() == Kind::Hash => entry.get::<StoredHash>()?.compressed(),
        _ => entry.get::<Document>()?.compressed(),
    }
}

fn compress(mut entry: EntryMut<'_>, compressor: &Compressor) {
    let view = entry.view();
    let kind = view.kind();
    let expiry = view.expiry();
    let lru = view.lru();
    let smaller = match compressed(view) {
        Some(value) => compressor.recompress(value),
        None if kind == Kind::Hash => {
            entry.get_mut::<StoredHash>().expect("it is a hash").compress(compressor);
            return;
        }
        None => view.compressible_text().and_then(|it| compressor.compress(it)),
    };
    let Some(smaller) = smaller else { return };
    let value = smaller.view();
    match kind {
        Kind::String => drop(entry.set_string(NewStr::Compressed(value), expiry, lru)),
        Kind::Hash => entry.get_mut::<StoredHash>().expect("it is a hash").replace_with(value),
        kind => (Shape::of(kind).set_compressed)(entry, value.stored()),
    }
}
