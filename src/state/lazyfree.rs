//! Lazy freeing: work that the background thread does so that no client waits for it. It frees
//! large values and empties slots that this node has lost.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use super::Wakeup;
use crate::base::{Slot, SlotSet};
use crate::cluster::ClusterView;
use crate::keyspace::{Garbage, Table};
use crate::types::Kind;

/// The background thread takes this many values at a time, so that other threads can help free the
/// rest.
const BATCH_MAX: usize = 64;
/// Freed bytes are subtracted from the pending total once they exceed this, so that many small
/// values share one update of the counters.
const UNREPORTED_MAX: usize = 16 * 1024;

/// The background thread's work queue. Garbage is memory that is no longer reachable, so it is
/// bounded by what the keyspace held.
#[derive(Default)]
#[repr(align(128))]
pub struct LazyFree {
    has_leftovers: std::sync::atomic::AtomicBool,
    waiting: Mutex<LazyFreeWork>,
    /// The queued slots that no thread has emptied yet.
    undeleted: Mutex<SlotSet>,
    /// Objects as INFO counts them.
    pending: AtomicUsize,
    freed: AtomicU64,
    pending_bytes: AtomicU64,
    /// The event on which the background thread sleeps.
    pub wakeup: Wakeup,
}

/// Pending work for the background thread.
#[derive(Default)]
pub struct LazyFreeWork {
    /// Removed values, to be dropped.
    pub garbage: Vec<Garbage>,
    /// Slots that went to another node.
    pub lost_slots: Vec<Slot>,
}

impl LazyFreeWork {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.garbage.is_empty() && self.lost_slots.is_empty()
    }
}

/// The number of objects that INFO counts for this garbage: a table's keys, or one collection. As
/// in Redis, a string never counts, however long it is.
fn objects(garbage: &Garbage) -> usize {
    match garbage {
        Garbage::Entry(entry) => usize::from(entry.view().kind() != Kind::String),
        Garbage::Table(table, _) => table.len(),
    }
}

impl LazyFree {
    /// Queues values to be freed.
    pub fn enqueue(&self, garbage: Vec<Garbage>) {
        if garbage.is_empty() {
            return;
        }
        let bytes: usize = garbage.iter().map(Garbage::bytes).sum();
        let objects = garbage.iter().map(objects).sum();
        self.pending.fetch_add(objects, Ordering::Relaxed);
        self.pending_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        match &mut self.waiting.lock().garbage {
            waiting if waiting.is_empty() => *waiting = garbage,
            waiting => waiting.extend(garbage),
        }
        self.wakeup.notify();
    }

    /// Frees values on the calling thread. They count as pending meanwhile, so that a memory sample
    /// does not take them for part of the dataset.
    pub fn free_now(&self, garbage: Vec<Garbage>) {
        let mut held = self.hold();
        garbage.into_iter().for_each(|garbage| held.push(garbage));
    }

    /// An empty list of removed values that count as pending while the caller holds them.
    #[must_use]
    pub fn hold(&self) -> HeldGarbage<'_> {
        HeldGarbage { queue: self, garbage: Vec::new(), bytes: 0 }
    }

    /// Queues slots to be emptied.
    pub fn drop_slots(&self, slots: impl Iterator<Item = Slot>) {
        let slots: Vec<Slot> = slots.collect();
        let mut undeleted = self.undeleted.lock();
        slots.iter().for_each(|slot| undeleted.insert(*slot));
        drop(undeleted);
        self.waiting.lock().lost_slots.extend(slots);
        self.wakeup.notify();
    }

    /// Asks the background thread to delete the keys that moves of databases have left.
    pub fn drop_leftovers(&self) {
        self.has_leftovers.store(true, Ordering::Release);
        self.wakeup.notify();
    }

    /// Whether [`LazyFree::drop_leftovers`] was called since the last call.
    pub fn take_leftovers(&self) -> bool {
        self.has_leftovers.swap(false, Ordering::AcqRel)
    }

    /// The queued slots that are still to be emptied.
    #[must_use]
    pub fn lost_slots(&self, view: &ClusterView) -> SlotSet {
        self.undeleted.lock().iter().filter(|slot| view.has_lost(*slot)).collect()
    }

    /// Takes over the deletion of a queued slot. Returns true if the caller must empty the slot,
    /// and false if the slot is not queued or has come back.
    #[must_use]
    pub fn take_lost_slot(&self, published: &ArcSwap<ClusterView>, slot: Slot) -> bool {
        let mut undeleted = self.undeleted.lock();
        let is_queued = undeleted.contains(slot);
        undeleted.remove(slot);
        // Load the view under the lock: an earlier one may predate the loss of the slot.
        is_queued && published.load().has_lost(slot)
    }

    /// Takes a portion of the pending work.
    pub fn collect(&self) -> LazyFreeWork {
        let mut waiting = self.waiting.lock();
        let from = waiting.garbage.len().saturating_sub(BATCH_MAX);
        let garbage = waiting.garbage.split_off(from);
        if waiting.garbage.is_empty() {
            // Release the capacity that flushing a whole database needed.
            waiting.garbage.shrink_to(BATCH_MAX);
        }
        LazyFreeWork { garbage, lost_slots: std::mem::take(&mut waiting.lost_slots) }
    }

    /// Frees values that were taken from this queue.
    pub fn free(&self, garbage: Vec<Garbage>) {
        Table::prefetch_starts(garbage.iter().filter_map(|it| match it {
            Garbage::Table(table, _) => Some(table),
            Garbage::Entry(_) => None,
        }));
        let mut bytes = 0;
        let mut count = 0;
        for value in garbage {
            bytes += value.bytes();
            count += objects(&value);
            drop(value);
            if bytes > UNREPORTED_MAX {
                self.report_freed(std::mem::take(&mut bytes), std::mem::take(&mut count));
            }
        }
        self.report_freed(bytes, count);
    }

    fn report_freed(&self, bytes: usize, objects: usize) {
        self.pending.fetch_sub(objects, Ordering::Relaxed);
        self.freed.fetch_add(objects as u64, Ordering::Relaxed);
        self.pending_bytes.fetch_sub(bytes as u64, Ordering::Relaxed);
    }

    /// Frees one queued value on the calling thread. Returns false if there is none.
    pub fn free_one(&self) -> bool {
        let Some(garbage) = self.waiting.lock().garbage.pop() else { return false };
        self.free(vec![garbage]);
        true
    }

    /// Bytes queued and not yet freed.
    #[must_use]
    pub fn pending_bytes(&self) -> u64 {
        self.pending_bytes.load(Ordering::Relaxed)
    }

    /// Objects queued and not yet freed.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.pending.load(Ordering::Relaxed)
    }

    /// Objects freed since the last call.
    pub fn take_freed(&self) -> u64 {
        self.freed.swap(0, Ordering::Relaxed)
    }
}

/// Removed values that one thread holds. Dropping the list frees them on that thread.
pub struct HeldGarbage<'a> {
    queue: &'a LazyFree,
    garbage: Vec<Garbage>,
    bytes: u64,
}

impl HeldGarbage<'_> {
    pub fn push(&mut self, garbage: Garbage) {
        let bytes = garbage.bytes() as u64;
        self.queue.pending_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.bytes += bytes;
        self.garbage.push(garbage);
    }

    /// Leaves the values to the background thread.
    pub fn enqueue(mut self) {
        if !self.garbage.is_empty() {
            self.queue.enqueue(std::mem::take(&mut self.garbage));
        }
    }
}

impl Drop for HeldGarbage<'_> {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.garbage.clear();
            self.queue.pending_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        }
    }
}

impl std::fmt::Debug for LazyFree {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "LazyFree({} pending)", self.pending())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{KeyHasher, Rng};
    use crate::keyspace::{Entry, NewStr};
    use crate::types::{End, Limits, List};

    fn thrown(garbage: Vec<Garbage>) -> LazyFree {
        let queue = LazyFree::default();
        queue.enqueue(garbage);
        queue
    }

    #[test]
    fn freed_objects_are_counted_as_in_redis() {
        let limits = Limits::new(KeyHasher::seeded(&mut Rng::from_seed(1)));
        let mut list = List::default();
        (0..100).for_each(|_| list.push(End::Back, b"element", &limits));
        let text = vec![b'x'; 100_000];
        let queue = thrown(vec![
            Garbage::Entry(Entry::collection(b"list", list, None, 0)),
            Garbage::Entry(Entry::string(b"string", NewStr::Bytes(&text), None, 0)),
        ]);
        assert_eq!((queue.pending(), queue.take_freed()), (1, 0));
        assert!(queue.pending_bytes() > 100_000);
        while queue.free_one() {}
        assert_eq!((queue.pending(), queue.pending_bytes()), (0, 0));
        assert_eq!((queue.take_freed(), queue.take_freed()), (1, 0));
    }

    #[test]
    fn held_values_are_pending_until_they_are_freed() {
        let entry = || Garbage::Entry(Entry::string(b"key", NewStr::Int(1), None, 0));
        let queue = LazyFree::default();
        let bytes = entry().bytes() as u64;
        let mut freed = queue.hold();
        let mut queued = queue.hold();
        freed.push(entry());
        queued.push(entry());
        assert_eq!(queue.pending_bytes(), 2 * bytes);
        drop(freed);
        queued.enqueue();
        assert_eq!(queue.pending_bytes(), bytes);
        assert!(queue.free_one());
        assert_eq!(queue.pending_bytes(), 0);
    }

    #[test]
    fn the_inbox_shrinks_when_it_is_empty() {
        let entry = || Garbage::Entry(Entry::string(b"key", NewStr::Int(1), None, 0));
        let queue = thrown((0..10_000).map(|_| entry()).collect());
        let mut seen = 0;
        while seen < 10_000 {
            seen += queue.collect().garbage.len();
        }
        assert!(queue.waiting.lock().garbage.capacity() <= BATCH_MAX);
    }
}
