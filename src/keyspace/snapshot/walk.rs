//! The snapshot iterator, which visits the slots in order and collects what writers have captured.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{
    Active, CHUNK_BYTES, Captured, Chunk, Count, Flushed, Preempted, VISITS, VISITS_PER_LOCK,
};
use crate::base::{KeyHasher, Slot};
use crate::keyspace::entry::Entry;
use crate::keyspace::keyspace::Keyspace;

/// The receiver of a snapshot's chunks.
type Sink<'a> = dyn FnMut(Chunk) + 'a;

/// A snapshot in progress. See [`super`].
pub struct SnapshotIter {
    active: Arc<Active>,
    /// The entries that the iterator has captured itself and not emitted yet.
    own: Captured,
    counts: Vec<Count>,
    /// The remaining databases, as (number, index), with the next one last.
    todo: Vec<(u8, usize)>,
    slot: Slot,
    keys_done: u64,
}

impl SnapshotIter {
    pub(super) fn new(
        active: Arc<Active>,
        own: Captured,
        counts: Vec<Count>,
        todo: Vec<(u8, usize)>,
    ) -> SnapshotIter {
        let slot = Slot::new(0).expect("slot 0");
        SnapshotIter { active, own, counts, todo, slot, keys_done: 0 }
    }

    /// The key counts at the start of the snapshot, by database in ascending order. Empty databases
    /// are omitted.
    #[must_use]
    pub fn counts(&self) -> &[Count] {
        &self.counts
    }

    /// The number of keys emitted so far.
    #[must_use]
    pub fn keys_done(&self) -> u64 {
        self.keys_done
    }

    /// The bytes of the records that writers have captured so far. This corresponds to the copied
    /// pages after a fork.
    #[must_use]
    pub fn captured_bytes(&self) -> u64 {
        self.active.captured_bytes.load(Ordering::Relaxed)
    }

    /// Whether the snapshot may have expiring elements that are no longer in the keyspace. If a
    /// search of the keyspace since the start of the snapshot found none, and this is false, the
    /// snapshot has none. False positives are possible.
    #[must_use]
    pub fn lost_expiring_elements(&self) -> bool {
        self.active.elements_expire.load(Ordering::Relaxed)
    }

    /// Does a bounded amount of work. Returns false once everything has been emitted, which ends
    /// the snapshot.
    ///
    /// `lane` is the calling thread's lane of the keyspace lock, or `None` if it holds the
    /// exclusive lock.
    ///
    /// # Errors
    /// If the snapshot was preempted.
    pub fn advance(
        &mut self,
        keyspace: &Keyspace,
        lane: Option<usize>,
        sink: &mut Sink<'_>,
    ) -> Result<bool, Preempted> {
        let guard = lane.map(|lane| keyspace.keyspace_lock().enter(lane, false));
        if !keyspace.is_current(&self.active) {
            return Err(Preempted);
        }
        let is_more = self.visit(keyspace);
        drop(guard);
        self.collect(keyspace.hasher(), sink);
        if !is_more {
            self.emit(sink);
            keyspace.end_snapshot(&self.active);
        }
        Ok(is_more)
    }

    /// Cancels the snapshot.
    pub fn stop(&self, keyspace: &Keyspace) {
        keyspace.end_snapshot(&self.active);
    }

    /// Captures the next few slots. Returns false if none remain.
    fn visit(&mut self, keyspace: &Keyspace) -> bool {
        let mut visits = VISITS;
        while visits > 0 && !self.own.is_full() {
            let Some(&(db, index)) = self.todo.last() else { return false };
            let database = keyspace.by_index(index).expect("it was in use");
            // If a skipped slot had keys at the start, they were captured before they were removed.
            match database.occupancy(false).next(self.slot.index()) {
                Some(slot) => self.slot = slot,
                None => {
                    self.next_database();
                    continue;
                }
            }
            if !self.active.covers(db, self.slot) {
                self.next_slot();
                continue;
            }
            let mut store = database.cells.lock(self.slot);
            visits -= 1;
            let SnapshotIter { active, own, slot, .. } = self;
            let mut frontier = active.take_frontier(db, *slot);
            if !store.is_captured(active.epoch) {
                let source = (store.table(), keyspace.hasher());
                let (visited, has_ended) = frontier.advance(source, VISITS_PER_LOCK, db, own);
                visits = visits.saturating_sub(visited);
                if !has_ended {
                    active.frontiers(*slot).insert((db, *slot), frontier);
                    continue;
                }
                store.set_captured(active.epoch);
            }
            drop(store);
            self.next_slot();
        }
        !self.todo.is_empty()
    }

    fn next_slot(&mut self) {
        match Slot::new(self.slot.number() + 1) {
            Some(next) => self.slot = next,
            None => self.next_database(),
        }
    }

    fn next_database(&mut self) {
        self.todo.pop();
        self.slot = Slot::new(0).expect("slot 0");
    }

    /// Collects what writers have captured, and emits the full chunks.
    fn collect(&mut self, hasher: &KeyHasher, sink: &mut Sink<'_>) {
        self.drain_own(sink);
        let active = Arc::clone(&self.active);
        let release = |bytes: u64| active.held_bytes.fetch_sub(bytes, Ordering::Relaxed);
        for lane in &active.lanes {
            let mut lane = lane.lock();
            lane.close();
            let ready = std::mem::take(&mut lane.ready);
            let frozen = std::mem::take(&mut lane.frozen);
            let held =
                std::mem::take(&mut lane.recorded_bytes) + std::mem::take(&mut lane.frozen_bytes);
            drop(lane);
            for (db, bytes, keys) in ready {
                self.append(db, &bytes, keys, sink);
            }
            self.write_frozen(frozen, sink);
            release(held);
        }
        let tables = std::mem::take(&mut *active.flushed.lock());
        for flushed in tables {
            let bytes = flushed.bytes;
            self.write_table(flushed, hasher, sink);
            release(bytes);
        }
    }

    /// Emits the iterator's own finished records, and encodes the large values that it has frozen.
    fn drain_own(&mut self, sink: &mut Sink<'_>) {
        // One visit rarely spans several databases. When it does, each gets its own chunk.
        for (db, bytes, keys) in std::mem::take(&mut self.own.ready) {
            self.keys_done += keys;
            sink(Chunk { db, bytes: bytes.into(), keys });
        }
        let frozen = std::mem::take(&mut self.own.frozen);
        self.own.frozen_bytes = 0;
        self.write_frozen(frozen, sink);
        self.emit_if_full(sink);
    }

    fn append(&mut self, db: u8, bytes: &[u8], keys: u64, sink: &mut Sink<'_>) {
        self.switch_db(db, sink);
        self.own.encoder.out().extend_from_slice(bytes);
        self.own.keys += keys;
        self.emit_if_full(sink);
    }

    fn write_frozen(&mut self, frozen: Vec<(u8, Entry)>, sink: &mut Sink<'_>) {
        for (db, entry) in frozen {
            self.switch_db(db, sink);
            self.own.keys += 1;
            let done = &mut self.keys_done;
            let keys = &mut self.own.keys;
            self.own.encoder.encode(entry.view(), &mut |out| {
                let chunk = Chunk { db, bytes: std::mem::take(out).into(), keys: *keys };
                *done += std::mem::take(keys);
                sink(chunk);
            });
            self.emit_if_full(sink);
        }
    }

    /// Encodes the uncaptured entries of a flushed table, and frees the table.
    fn write_table(&mut self, flushed: Flushed, hasher: &KeyHasher, sink: &mut Sink<'_>) {
        let Flushed { db, table, mut frontier, .. } = flushed;
        self.switch_db(db, sink);
        let mut has_ended = false;
        while !has_ended {
            (_, has_ended) = frontier.advance((&table, hasher), VISITS_PER_LOCK, db, &mut self.own);
            self.drain_own(sink);
        }
    }

    /// Switches the output to `db`, first emitting any records of another database.
    fn switch_db(&mut self, db: u8, sink: &mut Sink<'_>) {
        if self.own.db != db {
            self.emit(sink);
            self.own.db = db;
        }
    }

    fn emit_if_full(&mut self, sink: &mut Sink<'_>) {
        if self.own.encoder.out().len() >= CHUNK_BYTES {
            self.emit(sink);
        }
    }

    fn emit(&mut self, sink: &mut Sink<'_>) {
        let bytes = std::mem::take(self.own.encoder.out());
        let keys = std::mem::take(&mut self.own.keys);
        if !bytes.is_empty() {
            self.keys_done += keys;
            sink(Chunk { db: self.own.db, bytes: bytes.into(), keys });
        }
    }
}
