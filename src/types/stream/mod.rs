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
mod trim;

use std::collections::{BTreeMap, btree_map};
use std::sync::Arc;

use super::compact::prefetch;
use super::memory::allocated;
use super::packed::{Form, Malformed, Pack};
use super::{Collection, Kind, Limits};
use crate::base::Millis;
pub use extended::any_extended;
pub use group::{Consumer, Delivery, Group, Pending};
pub use id::{IdText, Ids, StreamId};
pub use idempotency::{Idempotency, IdmpLimits, content_id};
pub use node::{Added, Fields, is_deleted_node};
use node::{Node, Place, Summary};
pub use trim::{Keep, Trim};

/// The approximate size of a node, without its listpack.
const NODE_BYTES: usize = 64;
/// The approximate size of a group in the map of groups.
const GROUP_BYTES: usize = 200;

/// A stream, one word wide.
///
/// # Invariants (asserted by [`Stream::check`])
/// - Every node has a live entry; live entries ascend over all nodes, none is past `last_id`.
///   A deleted entry may be past later ones, because XSETID can lower the last id.
/// - `len` counts the live entries and `first_id` is the first one's, 0-0 if there is none.
/// - `bytes` is the size of the nodes, the groups and the idempotency state.
#[derive(Clone, Default)]
pub struct Stream(Box<Inner>);

#[derive(Clone, Default)]
struct Inner {
    /// Clones share the nodes until one of them changes one.
    nodes: BTreeMap<StreamId, Arc<Pack>>,
    len: usize,
    bytes: usize,
    ids: Ids,
    groups: BTreeMap<Box<[u8]>, Group>,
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

    /// The size of the tree nodes is estimated.
    fn heap_bytes(&self) -> usize {
        allocated(size_of::<Inner>())
            + self.0.bytes
            + self.0.nodes.len() * NODE_BYTES
            + self.0.groups.len() * GROUP_BYTES
    }

    #[inline]
    fn prefetch(&self, _step: usize, _hashes: &[u64]) -> bool {
        prefetch(&*self.0);
        false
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

    /// Overrides the last id and, if given, what else XSETID sets. The caller has checked that no
    /// live entry is past `last`.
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
            inner.nodes.insert(id, Arc::new(pack));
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
        let Some((&node_id, pack)) = inner.nodes.range(..=id).next_back() else {
            return false;
        };
        let place = Node::of(node_id, pack).places().find(|place| place.id == id && !place.deleted);
        let Some(at) = place.map(|place| place.at) else {
            return false;
        };
        inner.delete(node_id, &[at]);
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
        RangeBack(self.range(start, end))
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
    /// Negative if ENTRIESREAD was set above the number of entries added.
    #[must_use]
    pub fn lag(&self, group: &Group) -> Option<i64> {
        let (ids, len) = (self.0.ids, self.0.len);
        let read = match group.entries_read {
            _ if ids.entries_added == 0 => return Some(0),
            Some(read) if !ids.has_gap_from(group.last_delivered, len) => Some(read),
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
        self.0.groups.iter().map(|(name, group)| (&**name, group))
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
        let btree_map::Entry::Vacant(place) = self.0.groups.entry(name.into()) else {
            return false;
        };
        self.0.bytes += group.heap_bytes();
        place.insert(group);
        true
    }

    /// Removes a group; false if there is none of that name.
    pub fn remove_group(&mut self, name: &[u8]) -> bool {
        let removed = self.0.groups.remove(name);
        self.0.bytes -= removed.as_ref().map_or(0, Group::heap_bytes);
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

    /// Whether the stream has state that only Redis 8.8 and later can read: idempotency state or
    /// released entries. O(groups).
    #[must_use]
    pub fn is_extended(&self) -> bool {
        self.0.idempotency.is_some() || self.0.groups.values().any(|group| group.released_len() > 0)
    }

    /// The nodes that a dump holds, in order.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = (StreamId, &[u8])> {
        self.0.nodes.iter().map(|(&id, pack)| (id, pack.bytes()))
    }

    /// Appends a dump's node. The ids that the stream remembers follow, as if its live entries had
    /// been added one by one; [`Stream::restore_ids`] sets those that the dump has.
    ///
    /// # Errors
    /// If the bytes are no node, or its entries do not follow those before.
    pub fn push_node(&mut self, id: StreamId, bytes: &[u8]) -> Result<(), Malformed> {
        let (live, last) = node::parse(id, bytes)?;
        let inner = &mut *self.0;
        if !inner.nodes.is_empty() && id <= inner.ids.last {
            return Err(Malformed);
        }
        let pack = Pack::from_bytes(Form::Listpack, bytes);
        inner.len += live;
        inner.bytes += pack.heap_bytes();
        inner.nodes.insert(id, Arc::new(pack));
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
        let (mut len, mut bytes, mut last, mut first) = (0, 0, None, None);
        for (&id, pack) in &inner.nodes {
            let (live, node_last) = node::parse(id, pack.bytes()).expect("a well formed node");
            assert!(last.is_none_or(|last| last < id), "nodes ascend");
            let here = Node::of(id, pack).places().find(|place| !place.deleted);
            first = first.or(here.map(|place| place.id));
            last = Some(node_last);
            len += live;
            bytes += pack.heap_bytes();
        }
        bytes += inner.groups.values().map(Group::heap_bytes).sum::<usize>();
        bytes += self.idempotency().map_or(0, Idempotency::heap_bytes);
        assert_eq!((len, bytes), (inner.len, inner.bytes));
        assert_eq!(first.unwrap_or_default(), inner.ids.first);
        assert!(last.is_none_or(|last| last <= inner.ids.last));
        inner.groups.values().for_each(Group::check);
        self.idempotency().into_iter().for_each(Idempotency::check);
    }
}

impl Inner {
    /// Appends an entry to the last node. Returns false if the node is full, and shrinks it to fit.
    #[inline]
    fn append_to_last(&mut self, id: StreamId, fields: Added<'_>, limits: &Limits) -> bool {
        let Some(mut last) = self.nodes.last_entry() else { return false };
        let room = Node::of(*last.key(), last.get()).room(fields, limits);
        let before = last.get().heap_bytes();
        let after = match room {
            Some(node) => {
                let pack = Arc::make_mut(last.get_mut());
                node::append(pack, node, id, fields);
                pack.heap_bytes()
            }
            // A shared node is not copied just to shrink it, which wastes a little space.
            None => Arc::get_mut(last.get_mut()).map_or(before, |pack| {
                pack.seal();
                pack.heap_bytes()
            }),
        };
        self.bytes = self.bytes - before + after;
        room.is_some()
    }

    /// Marks entries of one node as deleted, or drops the node if no live entry is left.
    fn delete(&mut self, node_id: StreamId, places: &[usize]) {
        let pack = self.nodes.get_mut(&node_id).expect("entries are deleted from a node");
        self.len -= places.len();
        self.bytes -= pack.heap_bytes();
        if Node::of(node_id, pack).live == places.len() {
            self.nodes.remove(&node_id);
        } else {
            node::delete(Arc::make_mut(pack), node_id, places);
            self.bytes += pack.heap_bytes();
        }
    }

    /// Updates the ID of the first entry.
    fn find_first(&mut self) {
        let node = self.nodes.first_key_value();
        let first = node.and_then(|(&id, pack)| {
            Node::of(id, pack).places().find(|place| !place.deleted).map(|place| place.id)
        });
        self.ids.first = first.unwrap_or_default();
    }
}

/// Live entries between two ids, both included.
fn range(nodes: &BTreeMap<StreamId, Arc<Pack>>, start: StreamId, end: StreamId) -> Range<'_> {
    let first = nodes.range(..=start).next_back().map_or(start, |(&id, _)| id);
    let ids = if start <= end { first..=end } else { StreamId::MAX..=StreamId::MAX };
    let end = if start <= end { end } else { StreamId::MIN };
    Range { nodes: nodes.range(ids), here: None, start, end }
}

/// Live entries of a [`Stream`] between two ids.
#[derive(Clone)]
pub struct Range<'a> {
    nodes: btree_map::Range<'a, StreamId, Arc<Pack>>,
    /// The node that was reached, and how far it was read: from the front, or from the back.
    here: Option<(Node<'a>, usize)>,
    start: StreamId,
    end: StreamId,
}

impl<'a> Iterator for Range<'a> {
    type Item = Entry<'a>;

    fn next(&mut self) -> Option<Entry<'a>> {
        loop {
            let Some((node, at)) = self.here else {
                let (&id, pack) = self.nodes.next()?;
                let node = Node::of(id, pack);
                self.here = Some((node, node.start()));
                continue;
            };
            let place = node.place(at).filter(|place| place.id <= self.end || place.deleted);
            self.here = place.as_ref().map(|place| (node, place.next));
            let wanted = place.filter(|place| place.id >= self.start && !place.deleted);
            if let Some(Place { id, fields, .. }) = wanted {
                return Some(Entry { id, fields });
            }
        }
    }
}

/// Live entries of a [`Stream`] between two ids, the newest first.
#[derive(Clone)]
pub struct RangeBack<'a>(Range<'a>);

impl<'a> Iterator for RangeBack<'a> {
    type Item = Entry<'a>;

    fn next(&mut self) -> Option<Entry<'a>> {
        loop {
            let Some((node, at)) = self.0.here else {
                let (&id, pack) = self.0.nodes.next_back()?;
                let node = Node::of(id, pack);
                self.0.here = Some((node, node.end()));
                continue;
            };
            let place = node.place_before(at).filter(|place| place.id >= self.0.start);
            self.0.here = place.as_ref().map(|place| (node, place.at));
            let wanted = place.filter(|place| place.id <= self.0.end && !place.deleted);
            if let Some(Place { id, fields, .. }) = wanted {
                return Some(Entry { id, fields });
            }
        }
    }
}

#[cfg(test)]
mod tests;
