//! Consumer groups and their pending entries lists.

use std::ops::RangeInclusive;

use super::claim_order::ClaimOrder;
use super::{Ids, StreamId};
use crate::base::Millis;
use crate::types::Defrag;
use crate::types::memory::allocated;
use crate::types::resume::each_part;
use crate::types::sorted::SortedMap;

/// The approximate size of a pending entry in the two maps that index it.
const PENDING_BYTES: usize = 80;
/// The approximate size of a consumer in the two maps that index it, without its name.
const CONSUMER_BYTES: usize = 128;
/// The bits of a defragmentation cursor within one map.
const MAP_BITS: u32 = 24;
/// [`Slot::consumer`] of an entry that XNACK has released.
pub(super) const RELEASED: u32 = u32::MAX;

/// A group of consumers that share a stream's entries.
///
/// # Invariants (asserted by [`Group::check`])
/// - An entry is pending for exactly one consumer and in that consumer's set, or it is released and
///   in the claim order's list of released entries.
#[derive(Clone, Debug, Default)]
pub struct Group {
    /// Entries after this one are new to the group.
    pub last_delivered: StreamId,
    /// How many entries the group has read, counted from the stream's first ever; None if unknown.
    pub entries_read: Option<u64>,
    pending: SortedMap<StreamId, Slot>,
    /// The consumers by number.
    consumers: SortedMap<u32, Consumer>,
    /// The consumers' numbers by name, in the order that replies list them.
    names: SortedMap<Box<[u8]>, u32>,
    /// The number to try first for a new consumer. It wraps around.
    next_number: u32,
    /// The size of the consumers and their names.
    consumer_bytes: usize,
    claim_order: Option<Box<ClaimOrder>>,
}

/// A consumer of a group.
#[derive(Clone, Debug)]
pub struct Consumer {
    name: Box<[u8]>,
    /// The time of the consumer's last attempted read or claim.
    pub seen: Millis,
    /// When entries last became pending for it; None if never.
    pub active: Option<Millis>,
    pending: SortedMap<StreamId, ()>,
}

/// The state of a pending entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    /// The owner's number, or [`RELEASED`].
    pub consumer: u32,
    /// Orders deliveries within one millisecond, once the group has a claim order.
    pub tie_breaker: u32,
    /// The delivery time; for a released entry, the sequence number of its release.
    pub stamp: u64,
    count: u64,
}

/// When an entry was last delivered, and how many times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delivery {
    pub at: Millis,
    pub count: u64,
}

impl Delivery {
    /// The delivery count that XNACK FATAL sets. Further deliveries do not raise it.
    pub const COUNT_MAX: u64 = i64::MAX as u64;

    /// The delivery that follows this one at `now`.
    #[must_use]
    pub fn repeated(self, now: Millis) -> Delivery {
        Delivery { at: now, count: self.count.saturating_add(1).min(Delivery::COUNT_MAX) }
    }

    /// Milliseconds since the delivery.
    #[must_use]
    pub fn idle(self, now: Millis) -> u64 {
        now.0.saturating_sub(self.at.0)
    }
}

/// An entry that waits for its acknowledgement.
#[derive(Clone, Copy, Debug)]
pub struct Pending<'a> {
    pub id: StreamId,
    /// `None` if the entry is released. Its delivery time is 0 then.
    pub consumer: Option<&'a [u8]>,
    pub delivery: Delivery,
}

impl Consumer {
    #[must_use]
    pub fn name(&self) -> &[u8] {
        &self.name
    }

    /// Ids of its pending entries, ascending.
    pub fn pending(&self) -> impl DoubleEndedIterator<Item = StreamId> {
        self.pending.iter().map(|(&id, ())| id)
    }

    /// As `pending`, of the ids in a range.
    pub fn pending_in(
        &self,
        ids: RangeInclusive<StreamId>,
    ) -> impl DoubleEndedIterator<Item = StreamId> {
        self.pending.range(ids.start(), ids.end()).map(|(&id, ())| id)
    }

    #[must_use]
    pub fn pending_len(&self) -> usize {
        self.pending.len()
    }

    /// The approximate size without the pending entries. The group holds the name twice.
    fn heap_bytes(&self) -> usize {
        CONSUMER_BYTES + 2 * allocated(self.name.len())
    }

    fn defragment(&mut self, cursor: u64, defrag: &mut Defrag) -> u64 {
        if cursor == 0 {
            defrag.boxed_slice(&mut self.name);
        }
        self.pending.defragment(cursor, defrag)
    }
}

impl Group {
    /// The bits of a defragmentation cursor: one of four maps, and a position in it.
    pub(super) const CURSOR_BITS: u32 = 20 + MAP_BITS;

    #[must_use]
    pub fn new(last_delivered: StreamId, entries_read: Option<u64>) -> Group {
        let entries_read = entries_read.map(|read| read.min(Ids::COUNTER_MAX));
        Group { last_delivered, entries_read, ..Group::default() }
    }

    /// Advances the group's position to the delivered entry `id`, unless it is already past it.
    pub(super) fn note_read(&mut self, id: StreamId, ids: Ids, len: usize) {
        if id <= self.last_delivered {
            return;
        }
        // Entries that were trimmed or deleted before the group read them count as read.
        let is_next = self.last_delivered >= ids.first && !ids.has_gap_from(self.last_delivered);
        self.entries_read = match self.entries_read {
            Some(read) if is_next => Some((read + 1).min(Ids::COUNTER_MAX)),
            read if ids.entries_added == 0 => read,
            _ => ids.entries_up_to(id, len),
        };
        self.last_delivered = id;
    }

    /// Consumers in the order of their names.
    pub fn consumers(&self) -> impl ExactSizeIterator<Item = &Consumer> {
        self.names.counted().map(|(_, &number)| self.at(number))
    }

    fn at(&self, number: u32) -> &Consumer {
        self.consumers.get(&number).expect("a number leads to a consumer")
    }

    fn at_mut(&mut self, number: u32) -> &mut Consumer {
        self.consumers.get_mut(&number).expect("a number leads to a consumer")
    }

    #[must_use]
    pub fn consumer(&self, name: &[u8]) -> Option<&Consumer> {
        self.names.get(name).map(|&number| self.at(number))
    }

    pub fn consumer_mut(&mut self, name: &[u8]) -> Option<&mut Consumer> {
        let number = *self.names.get(name)?;
        Some(self.at_mut(number))
    }

    /// Adds a consumer, seen `now`; false if there is one of that name.
    pub fn add_consumer(&mut self, name: &[u8], now: Millis) -> bool {
        if self.names.get(name).is_some() {
            return false;
        }
        let consumer =
            Consumer { name: name.into(), seen: now, active: None, pending: SortedMap::default() };
        while self.next_number == RELEASED || self.consumers.get(&self.next_number).is_some() {
            self.next_number = self.next_number.wrapping_add(1);
        }
        self.consumer_bytes += consumer.heap_bytes();
        self.consumers.insert(self.next_number, consumer);
        self.names.insert(name.into(), self.next_number);
        true
    }

    /// Removes a consumer and its pending entries. Returns the number of those entries.
    pub fn remove_consumer(&mut self, name: &[u8]) -> Option<usize> {
        let (_, number) = self.names.remove(name)?;
        let (_, consumer) = self.consumers.remove(&number)?;
        self.consumer_bytes -= consumer.heap_bytes();
        for id in consumer.pending() {
            if let Some((_, slot)) = self.pending.remove(&id)
                && let Some(order) = &mut self.claim_order
            {
                order.remove(id, slot);
            }
        }
        Some(consumer.pending.len())
    }

    /// Makes an entry pending for a consumer, replacing any previous owner.
    ///
    /// # Panics
    /// If there is no such consumer.
    pub fn assign(&mut self, id: StreamId, consumer: &[u8], delivery: Delivery) {
        let number = *self.names.get(consumer).expect("an entry is given to a known consumer");
        self.deliver_to(number, id, delivery);
    }

    #[inline]
    fn deliver_to(&mut self, number: u32, id: StreamId, delivery: Delivery) {
        let Delivery { at, count } = delivery;
        let tie_breaker = self.claim_order.as_mut().map_or(0, |order| order.next_sequence() as u32);
        self.put(id, Slot { consumer: number, tie_breaker, stamp: at.0, count });
    }

    /// Makes an entry pending without an owner, and the last of the released entries.
    pub fn release(&mut self, id: StreamId, count: u64) {
        let stamp = self.claim_order.get_or_insert_default().next_sequence();
        self.put(id, Slot { consumer: RELEASED, tie_breaker: 0, stamp, count });
    }

    /// Sets the state of a pending entry, and updates its consumer's set and the claim order.
    #[inline]
    fn put(&mut self, id: StreamId, slot: Slot) {
        let old = self.pending.insert(id, slot);
        if let Some(order) = &mut self.claim_order {
            old.into_iter().for_each(|old| order.remove(id, old));
            order.insert(id, slot);
        }
        let previous = old.map_or(RELEASED, |old| old.consumer);
        if previous == slot.consumer {
            return;
        }
        if previous != RELEASED {
            self.at_mut(previous).pending.remove(&id);
        }
        if slot.consumer != RELEASED {
            self.at_mut(slot.consumer).pending.insert(id, ());
        }
    }

    /// Released entries in the order of their release.
    pub fn released(&self) -> impl Iterator<Item = Pending<'_>> {
        let ids = self.claim_order.iter().flat_map(|order| order.released());
        ids.filter_map(|id| self.pending_entry(id))
    }

    #[must_use]
    pub fn released_len(&self) -> usize {
        self.claim_order.as_ref().map_or(0, |order| order.released_len())
    }

    /// Prepares [`Group::longest_idle`]. The first call builds an index, which the group then
    /// maintains.
    pub fn index_deliveries(&mut self) {
        self.claim_order.get_or_insert_default().index_deliveries(&self.pending);
    }

    /// Released entries, then the other pending entries by delivery time. Call
    /// [`Group::index_deliveries`] first.
    pub fn longest_idle(&self) -> impl Iterator<Item = Pending<'_>> {
        let delivered = self.claim_order.iter().flat_map(|order| order.delivered());
        self.released().chain(delivered.filter_map(|id| self.pending_entry(id)))
    }

    /// Notes that entries became pending for a consumer.
    pub fn note_active(&mut self, consumer: &[u8], now: Millis) {
        if let Some(consumer) = self.consumer_mut(consumer) {
            consumer.active = Some(now);
        }
    }

    /// Changes a pending entry's delivery time and count; false if no consumer owns it.
    pub fn set_delivery(&mut self, id: StreamId, delivery: Delivery) -> bool {
        let slot = self.pending.get(&id).filter(|slot| slot.consumer != RELEASED);
        let Some(number) = slot.map(|slot| slot.consumer) else { return false };
        self.deliver_to(number, id, delivery);
        true
    }

    /// Removes an entry from the pending entries list; false if it was not pending.
    pub fn acknowledge(&mut self, id: StreamId) -> bool {
        let Some((_, slot)) = self.pending.remove(&id) else { return false };
        if let Some(order) = &mut self.claim_order {
            order.remove(id, slot);
        }
        if slot.consumer != RELEASED {
            self.at_mut(slot.consumer).pending.remove(&id);
        }
        true
    }

    #[must_use]
    pub fn pending_len(&self) -> usize {
        self.pending.len()
    }

    /// The oldest entry that waits for its acknowledgement.
    #[must_use]
    pub(super) fn first_pending(&self) -> Option<StreamId> {
        self.pending.first().map(|(&id, _)| id)
    }

    #[must_use]
    pub fn pending_entry(&self, id: StreamId) -> Option<Pending<'_>> {
        self.pending.get(&id).map(|slot| self.describe(id, slot))
    }

    /// The pending entries of all consumers with IDs in a range, ascending.
    pub fn pending_in(
        &self,
        ids: RangeInclusive<StreamId>,
    ) -> impl DoubleEndedIterator<Item = Pending<'_>> {
        let slots = self.pending.range(ids.start(), ids.end());
        slots.map(|(&id, slot)| self.describe(id, slot))
    }

    fn describe(&self, id: StreamId, slot: &Slot) -> Pending<'_> {
        let (consumer, at) = match slot.consumer {
            RELEASED => (None, Millis::ZERO),
            number => (Some(self.at(number).name()), Millis(slot.stamp)),
        };
        Pending { id, consumer, delivery: Delivery { at, count: slot.count } }
    }

    /// About how many bytes the group takes. O(1).
    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        self.pending.len() * PENDING_BYTES
            + self.consumer_bytes
            + self.claim_order.as_ref().map_or(0, |order| order.heap_bytes())
    }

    /// A step of defragmentation: the group's three indexes, then its consumers.
    pub(super) fn defragment(&mut self, cursor: u64, defrag: &mut Defrag) -> u64 {
        if cursor == 0 {
            self.claim_order.iter_mut().for_each(|order| defrag.boxed(order));
        }
        let name = |name: &mut Box<[u8]>, defrag: &mut Defrag| defrag.boxed_slice(name);
        each_part(cursor, Group::CURSOR_BITS - 2, 4, defrag, |part, cursor, defrag| match part {
            0 => self.pending.defragment(cursor, defrag),
            1 => self.names.defragment_with((cursor, 0), defrag, name, |_, _, _| 0),
            2 => self.claim_order.as_mut().map_or(0, |order| order.defragment(cursor, defrag)),
            _ => {
                let cursor = (cursor, MAP_BITS);
                self.consumers.defragment_with(cursor, defrag, |_, _| {}, Consumer::defragment)
            }
        })
    }

    /// Asserts the invariants.
    pub fn check(&self) {
        for (name, &number) in self.names.iter() {
            assert_eq!(*name, self.at(number).name);
        }
        assert_eq!(self.names.len(), self.consumers.len());
        assert_eq!(self.consumer_bytes, self.consumers().map(Consumer::heap_bytes).sum::<usize>());
        let of_consumers: usize = self.consumers().map(|consumer| consumer.pending.len()).sum();
        assert_eq!(of_consumers + self.released_len(), self.pending.len());
        for (id, slot) in self.pending.iter().filter(|(_, slot)| slot.consumer != RELEASED) {
            let consumer = self.at(slot.consumer);
            assert!(consumer.pending.get(id).is_some(), "{id} is its consumer's");
        }
        self.claim_order.iter().for_each(|order| order.check(&self.pending));
        self.pending.check();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consumer_numbers_wrap_around_and_skip_those_in_use() {
        let mut group = Group::default();
        group.add_consumer(b"first", Millis(1));
        group.next_number = RELEASED - 1;
        for (ms, name) in [(1, &b"last"[..]), (2, b"wrapped"), (3, b"first")] {
            group.add_consumer(name, Millis(1));
            let id = StreamId::new(ms, 0);
            group.assign(id, name, Delivery { at: Millis(1), count: 1 });
            assert_eq!(group.pending_entry(id).and_then(|entry| entry.consumer), Some(name));
        }
        group.check();
    }
}
