//! Streams: entries of fields and values in the order of their ids, and groups that read them.
//!
//! Entries live in nodes of Redis' byte form ([`node`]), ordered by the id of the first entry ever
//! put in each.

mod claim_order;
mod extended;
mod group;
mod id;
mod idempotency;
mod node;
mod nodes;
mod producer;
mod range;
mod trim;

use std::sync::Arc;

use super::compact::prefetch;
use super::memory::allocated;
use super::packed::{Form, Malformed, Pack};
use super::resume::each_part;
use super::sorted::{ENTRY_BITS, LazyMap};
use super::{Collection, Defrag, Kind, Limits};
use crate::base::Millis;
pub use extended::any_extended;
pub use group::{Consumer, Delivery, Group, Pending};
pub use id::{IdText, Ids, StreamId};
pub use idempotency::{Idempotency, IdmpLimits, content_id};
pub use node::{Added, Fields, is_deleted_node};
use node::{Node, Summary};
use nodes::Nodes;
use range::range;
pub use range::{Range, RangeBack};
pub use trim::{Keep, Trim};

/// The bits of a defragmentation cursor within the nodes, the groups or the idempotency state.
const PART_BITS: u32 = 62;
const _: () = assert!(Group::CURSOR_BITS + ENTRY_BITS + 10 <= PART_BITS, "1024 chunks of groups");
/// The approximate size of a group in the map of groups.
const GROUP_BYTES: usize = 200;

/// A stream, one word wide.
///
/// # Invariants (asserted by [`Stream::check`])
/// - Every node has a live entry; live entries ascend over all nodes, none is past `ids.last`.
///   A deleted entry may have a higher id than later ones, because XSETID can lower the last id.
/// - `len` counts the live entries and `ids.first` is the first one's id, 0-0 if there is none.
/// - `bytes` is the size of the nodes, the groups and the idempotency state.
#[derive(Clone, Default)]
pub struct Stream(Box<Inner>);

#[derive(Clone, Default)]
struct Inner {
    nodes: Nodes,
    len: usize,
    bytes: usize,
    ids: Ids,
    groups: LazyMap<Box<[u8]>, Group>,
    idempotency: Option<Box<Idempotency>>,
}

// A larger stream would move into the next allocation size class.
const _: () = assert!(size_of::<Inner>() <= 128);

/// A live entry.
#[derive(Clone, Debug)]
pub struct Entry<'a> {
    pub id: StreamId,
    pub fields: Fields<'a>,
}

impl Collection for Stream {
    const KIND: Kind = Kind::Stream;

    fn len(&self) -> usize {
        self.0.len
    }

    /// The sizes of the maps that index the nodes, groups and producers are estimates.
    fn heap_bytes(&self) -> usize {
        allocated(size_of::<Inner>())
            + self.0.bytes
            + self.0.nodes.heap_bytes()
            + self.0.groups.len() * GROUP_BYTES
    }

    #[inline]
    fn prefetch(&self, _step: usize, _hashes: &[u64]) -> bool {
        prefetch(&*self.0);
        false
    }

    #[inline]
    fn next_cleanup(&self) -> Millis {
        self.idempotency().map_or(Millis::MAX, Idempotency::next_cleanup)
    }

    fn defragment(&mut self, cursor: u64, defrag: &mut Defrag) -> u64 {
        if cursor == 0 {
            defrag.boxed(&mut self.0);
        }
        let Inner { nodes, groups, idempotency, .. } = &mut *self.0;
        each_part(cursor, PART_BITS, 3, defrag, |part, cursor, defrag| match part {
            0 => nodes.defragment(cursor, defrag),
            1 => groups.offer(cursor, defrag).map_or(0, |groups| {
                let name = |name: &mut Box<[u8]>, defrag: &mut Defrag| defrag.boxed_slice(name);
                let cursor = (cursor, Group::CURSOR_BITS);
                groups.defragment_with(cursor, defrag, name, Group::defragment)
            }),
            _ => idempotency
                .as_mut()
                .map_or(0, |state| Idempotency::defragment(state, cursor, defrag)),
        })
    }

    fn encoding(&self) -> &'static str {
        "stream"
    }
}

impl Stream {
    #[must_use]
    pub fn ids(&self) -> Ids {
        self.0.ids
    }

    /// Overrides the last id and, if given, the other values that XSETID sets. The caller has
    /// checked that no live entry is past `last`.
    pub fn set_ids(
        &mut self,
        last: StreamId,
        entries_added: Option<u64>,
        max_deleted: Option<StreamId>,
    ) {
        let ids = &mut self.0.ids;
        ids.last = last;
        ids.entries_added = entries_added.unwrap_or(ids.entries_added);
        ids.max_deleted = max_deleted.unwrap_or(ids.max_deleted);
    }

    /// The id that an entry added at `now_ms` gets; None if there are no more.
    #[must_use]
    pub fn next_id(&self, now_ms: u64) -> Option<StreamId> {
        let now = StreamId::new(now_ms, 0);
        if now > self.0.ids.last { Some(now) } else { self.0.ids.last.next() }
    }

    /// Appends an entry; false (and nothing happens) if the id is not past all earlier ones.
    pub fn append(&mut self, id: StreamId, fields: Added<'_>, limits: &Limits) -> bool {
        let inner = &mut *self.0;
        if id <= inner.ids.last {
            return false;
        }
        if !inner.append_to_last(id, fields, limits) {
            let mut pack = node::new(fields);
            node::append(&mut pack, Summary { id, live: 0, same: true }, id, fields);
            inner.bytes += pack.heap_bytes();
            inner.nodes.push(id, pack);
        }
        if inner.len == 0 {
            inner.ids.first = id;
        }
        inner.len += 1;
        inner.ids.last = id;
        inner.ids.entries_added = (inner.ids.entries_added + 1).min(Ids::COUNTER_MAX);
        true
    }

    /// The live entry with that id.
    #[must_use]
    pub fn get(&self, id: StreamId) -> Option<Entry<'_>> {
        self.range(id, id).next()
    }

    /// Deletes an entry; false if there is no live one with that id.
    pub fn remove(&mut self, id: StreamId) -> bool {
        let inner = &mut *self.0;
        let Some((&node_id, pack)) = inner.nodes.containing(id) else {
            return false;
        };
        let node = Node::of(node_id, pack);
        let place = node.place(node.seek(id)).filter(|place| place.id == id);
        let Some(at) = place.map(|place| place.at) else {
            return false;
        };
        inner.delete(node_id, &[at]);
        // Do not purge the last node: as in Redis, its deleted entries count toward its limits.
        if inner.nodes.last().is_some_and(|(&last, _)| last > node_id) {
            inner.purge(node_id);
        }
        inner.ids.max_deleted = inner.ids.max_deleted.max(id);
        if id == inner.ids.first {
            inner.find_first();
        }
        true
    }

    /// Live entries with ids from `start` to `end`, both included.
    #[must_use]
    pub fn range(&self, start: StreamId, end: StreamId) -> Range<'_> {
        range(&self.0.nodes, start, end)
    }

    /// As `range`, the newest first.
    #[must_use]
    pub fn range_back(&self, start: StreamId, end: StreamId) -> RangeBack<'_> {
        self.range(start, end).backwards()
    }

    /// The last live entry.
    #[must_use]
    pub fn last(&self) -> Option<Entry<'_>> {
        self.range_back(StreamId::MIN, StreamId::MAX).next()
    }

    /// The number of entries ever added up to and including `id`; `None` if deletions make it
    /// unknown.
    #[must_use]
    pub fn entries_up_to(&self, id: StreamId) -> Option<u64> {
        self.0.ids.entries_up_to(id, self.0.len)
    }

    /// The number of entries not yet delivered to a group; `None` if deletions make it unknown.
    /// Negative if ENTRIESREAD or XSETID left the group with more entries read than were added.
    #[must_use]
    pub fn lag(&self, group: &Group) -> Option<i64> {
        let ids = self.0.ids;
        let len = self.0.len;
        let read = match group.entries_read {
            _ if ids.entries_added == 0 || len == 0 => return Some(0),
            _ if group.last_delivered.max(ids.max_deleted) < ids.first => return Some(len as i64),
            Some(read) if !ids.has_gap_from(group.last_delivered) => Some(read),
            _ => ids.entries_up_to(group.last_delivered, len),
        };
        read.map(|read| ids.entries_added.wrapping_sub(read) as i64)
    }

    /// Gives a group the entries after `after`, at most `count` of them; returns how many.
    ///
    /// With a `consumer` they become pending for it, delivered `now`.
    ///
    /// # Panics
    /// If there is no such group, or no such consumer.
    pub fn deliver(
        &mut self,
        name: &[u8],
        consumer: Option<&[u8]>,
        after: StreamId,
        count: usize,
        now: Millis,
        mut emit: impl FnMut(&Entry<'_>),
    ) -> usize {
        let inner = &mut *self.0;
        let group = inner.groups.get_mut(name).expect("entries are delivered to a known group");
        let Some(start) = after.next() else { return 0 };
        inner.bytes -= group.heap_bytes();
        let mut delivered = 0;
        for entry in range(&inner.nodes, start, StreamId::MAX).take(count) {
            group.note_read(entry.id, inner.ids, inner.len);
            if let Some(consumer) = consumer {
                group.assign(entry.id, consumer, Delivery { at: now, count: 1 });
            }
            emit(&entry);
            delivered += 1;
        }
        if let Some(consumer) = consumer.filter(|_| delivered > 0) {
            group.note_active(consumer, now);
        }
        inner.bytes += group.heap_bytes();
        delivered
    }

    /// Groups in the order of their names.
    pub fn groups(&self) -> impl ExactSizeIterator<Item = (&[u8], &Group)> {
        self.0.groups.counted().map(|(name, group)| (&**name, group))
    }

    #[must_use]
    pub fn group(&self, name: &[u8]) -> Option<&Group> {
        self.0.groups.get(name)
    }

    /// Changes a group; None if there is none of that name.
    pub fn change_group<R>(
        &mut self,
        name: &[u8],
        change: impl FnOnce(&mut Group) -> R,
    ) -> Option<R> {
        let inner = &mut *self.0;
        let group = inner.groups.get_mut(name)?;
        inner.bytes -= group.heap_bytes();
        let result = change(group);
        inner.bytes += group.heap_bytes();
        Some(result)
    }

    /// Adds a group; false if there is one of that name.
    pub fn add_group(&mut self, name: &[u8], group: Group) -> bool {
        if self.group(name).is_some() {
            return false;
        }
        self.0.bytes += group.heap_bytes();
        self.0.groups.insert(name.into(), group);
        true
    }

    /// Removes a group; false if there is none of that name.
    pub fn remove_group(&mut self, name: &[u8]) -> bool {
        let removed = self.0.groups.remove(name);
        self.0.bytes -= removed.as_ref().map_or(0, |(_, group)| group.heap_bytes());
        removed.is_some()
    }

    /// The idempotency state; `None` until the stream first needs it.
    #[must_use]
    pub fn idempotency(&self) -> Option<&Idempotency> {
        self.0.idempotency.as_deref()
    }

    /// Changes the idempotency state, which is created with `limits` if the stream has none.
    pub fn change_idempotency(
        &mut self,
        limits: IdmpLimits,
        change: impl FnOnce(&mut Idempotency),
    ) {
        let inner = &mut *self.0;
        inner.bytes -= inner.idempotency.as_deref().map_or(0, Idempotency::heap_bytes);
        let state = inner.idempotency.get_or_insert_with(|| Box::new(Idempotency::new(limits)));
        change(state);
        inner.bytes += state.heap_bytes();
    }

    /// Frees the expired idempotency records of a few producers. Returns how many records it freed.
    #[inline]
    pub fn expire_records(&mut self, now: Millis) -> usize {
        /// The most producers per call. Each XADD may add one, so this must exceed one to catch up.
        const PRODUCERS: usize = 8;
        let mut freed = 0;
        if let Some(limits) = self.idempotency().map(Idempotency::limits) {
            self.change_idempotency(limits, |state| freed = state.expire(now, PRODUCERS));
        }
        freed
    }

    /// Whether the stream has state that only Redis 8.8 and later can read: idempotency state or
    /// released entries. O(groups).
    #[must_use]
    pub fn is_extended(&self) -> bool {
        self.0.idempotency.is_some() || self.groups().any(|(_, group)| group.released_len() > 0)
    }

    /// The nodes that a dump holds, in order.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = (StreamId, &[u8])> {
        self.0.nodes.iter().map(|(&id, pack)| (id, pack.bytes()))
    }

    /// Appends a dump's node. The stream's ID metadata is updated as if the node's live entries had
    /// been added one by one; [`Stream::restore_ids`] then sets the dump's values.
    ///
    /// # Errors
    /// If the bytes are not a valid node, or its entries do not follow those before.
    pub fn push_node(&mut self, id: StreamId, bytes: &[u8]) -> Result<(), Malformed> {
        let (live, last) = node::parse(id, bytes)?;
        let inner = &mut *self.0;
        if inner.nodes.last().is_some() && id <= inner.ids.last {
            return Err(Malformed);
        }
        let pack = Pack::from_bytes(Form::Listpack, bytes);
        inner.len += live;
        inner.bytes += pack.heap_bytes();
        inner.nodes.push(id, pack);
        inner.ids.last = last;
        inner.ids.entries_added += live as u64;
        inner.find_first();
        Ok(())
    }

    /// Sets the ids that a dump has besides its nodes. An older dump has only the last.
    ///
    /// # Errors
    /// If they contradict the entries.
    pub fn restore_ids(&mut self, ids: Ids) -> Result<(), Malformed> {
        let own = self.0.ids;
        if ids.last < own.last || ids.first != own.first || ids.entries_added < own.entries_added {
            return Err(Malformed);
        }
        self.0.ids = Ids { entries_added: ids.entries_added.min(Ids::COUNTER_MAX), ..ids };
        Ok(())
    }

    /// Asserts the invariants.
    pub fn check(&self) {
        let inner = &*self.0;
        let mut len = 0;
        let mut bytes = 0;
        let mut last = None;
        let mut first = None;
        for (&id, pack) in inner.nodes.iter() {
            let (live, node_last) = node::parse(id, pack.bytes()).expect("a well formed node");
            assert!(last.is_none_or(|last| last < id), "nodes ascend");
            let here = Node::of(id, pack).places().find(|place| !place.deleted);
            first = first.or(here.map(|place| place.id));
            last = Some(node_last);
            len += live;
            bytes += pack.heap_bytes();
        }
        bytes += self.groups().map(|(_, group)| group.heap_bytes()).sum::<usize>();
        bytes += self.idempotency().map_or(0, Idempotency::heap_bytes);
        assert_eq!((len, bytes), (inner.len, inner.bytes));
        assert_eq!(first.unwrap_or_default(), inner.ids.first);
        assert!(last.is_none_or(|last| last <= inner.ids.last));
        self.groups().for_each(|(_, group)| group.check());
        self.idempotency().into_iter().for_each(Idempotency::check);
    }
}

impl Inner {
    /// Appends an entry to the last node. Returns false if the node is full, and shrinks it to fit.
    #[inline]
    fn append_to_last(&mut self, id: StreamId, fields: Added<'_>, limits: &Limits) -> bool {
        let Some((node_id, last)) = self.nodes.last_mut() else { return false };
        let room = Node::of(node_id, last).room(fields, limits);
        let before = last.heap_bytes();
        match room {
            Some(node) => node::append(Arc::make_mut(last), node, id, fields),
            // Shrink the full node, unless a clone shares it: the space is not worth a copy.
            None => Arc::get_mut(last).into_iter().for_each(Pack::seal),
        }
        self.bytes = self.bytes - before + last.heap_bytes();
        if room.is_none() && self.ids.max_deleted >= node_id {
            self.purge(node_id);
        }
        room.is_some()
    }

    /// Rewrites a node, if it still exists, without its deleted entries once at least half are
    /// deleted. Nodes never merge: their boundaries decide how much an approximate trim removes.
    fn purge(&mut self, node_id: StreamId) {
        let Some(pack) = self.nodes.get_mut(node_id) else { return };
        if let Some(purged) = Node::of(node_id, pack).purged() {
            self.bytes = self.bytes - pack.heap_bytes() + purged.heap_bytes();
            *pack = Arc::new(purged);
        }
    }

    /// Marks entries of one node as deleted, or drops the node if no live entry is left.
    fn delete(&mut self, node_id: StreamId, places: &[usize]) {
        let pack = self.nodes.get_mut(node_id).expect("entries are deleted from a node");
        self.len -= places.len();
        self.bytes -= pack.heap_bytes();
        if Node::of(node_id, pack).live == places.len() {
            self.nodes.remove(node_id);
        } else {
            node::delete(Arc::make_mut(pack), node_id, places);
            self.bytes += pack.heap_bytes();
        }
    }

    /// Updates the ID of the first entry.
    fn find_first(&mut self) {
        let node = self.nodes.first();
        let first = node.and_then(|(&id, pack)| {
            Node::of(id, pack).places().find(|place| !place.deleted).map(|place| place.id)
        });
        self.ids.first = first.unwrap_or_default();
    }
}

#[cfg(test)]
mod tests;
