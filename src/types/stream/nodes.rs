//! The nodes of a stream, ordered by the id of the first entry ever put in each.

use std::iter::Chain;
use std::option;
use std::sync::Arc;

use super::StreamId;
use crate::types::Defrag;
use crate::types::packed::Pack;
use crate::types::resume::each_part;
use crate::types::sorted::{self, LazyMap};

/// The size of a node's reference counts and pointer.
const NODE_BYTES: usize = 32;
/// The approximate size of a node's place in the map.
const PLACE_BYTES: usize = 32;

/// A stream's nodes. Clones share them until one of the clones changes one.
///
/// # Invariants
/// - There are earlier nodes only if there is a last one.
#[derive(Clone, Default)]
pub(super) struct Nodes {
    earlier: LazyMap<StreamId, Arc<Pack>>,
    /// Outside the map, so that an append needs no search and a short stream needs no map.
    last: Option<(StreamId, Arc<Pack>)>,
}

type Item<'a> = (&'a StreamId, &'a Arc<Pack>);
pub(super) type Iter<'a> = Chain<sorted::Iter<'a, StreamId, Arc<Pack>>, option::IntoIter<Item<'a>>>;

impl Nodes {
    pub fn len(&self) -> usize {
        self.earlier.len() + usize::from(self.last.is_some())
    }

    /// The approximate heap bytes, without the listpacks.
    pub fn heap_bytes(&self) -> usize {
        self.len() * NODE_BYTES + self.earlier.len() * PLACE_BYTES
    }

    pub fn first(&self) -> Option<Item<'_>> {
        self.earlier.first().or(self.last())
    }

    pub fn last(&self) -> Option<Item<'_>> {
        self.last.as_ref().map(|(id, pack)| (id, pack))
    }

    pub fn last_mut(&mut self) -> Option<(StreamId, &mut Arc<Pack>)> {
        self.last.as_mut().map(|(id, pack)| (*id, pack))
    }

    /// The node in which an entry with this id would be.
    pub fn containing(&self, id: StreamId) -> Option<Item<'_>> {
        let last = self.last().filter(|(last, _)| **last <= id);
        last.or_else(|| self.earlier.last_up_to(&id))
    }

    pub fn get_mut(&mut self, id: StreamId) -> Option<&mut Arc<Pack>> {
        match &mut self.last {
            Some((last, pack)) if *last == id => Some(pack),
            _ => self.earlier.get_mut(&id),
        }
    }

    /// The nodes that may have entries from `start` to `end`.
    pub fn range(&self, start: StreamId, end: StreamId) -> Iter<'_> {
        let last = self.last().filter(|(last, _)| **last <= end && start <= end);
        let (first, end) = match self.containing(start) {
            Some((first, _)) if start <= end && Some(first) != self.last().map(|it| it.0) => {
                (*first, end)
            }
            Some(_) => (StreamId::MAX, StreamId::MIN),
            None => (start, end),
        };
        self.earlier.range(&first, &end).chain(last)
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = Item<'_>> {
        let mut nodes = self.earlier.iter().chain(self.last());
        (0..self.len()).map(move |_| nodes.next().expect("`len` counts the nodes"))
    }

    /// Adds a node after all others.
    pub fn push(&mut self, id: StreamId, pack: Pack) {
        if let Some((id, pack)) = self.last.replace((id, Arc::new(pack))) {
            self.earlier.insert(id, pack);
        }
    }

    pub fn remove(&mut self, id: StreamId) {
        if self.last().is_some_and(|(last, _)| *last == id) {
            let previous = self.earlier.last_up_to(&id).map(|(&previous, _)| previous);
            self.last = previous.and_then(|previous| self.earlier.remove(&previous));
        } else {
            self.earlier.remove(&id);
        }
        if self.earlier.len() == 0 {
            self.earlier = LazyMap::default();
        }
    }

    /// A step of defragmentation, with a cursor below 2^49.
    pub fn defragment(&mut self, cursor: u64, defrag: &mut Defrag) -> u64 {
        let offer = |node: &mut Arc<Pack>, _, defrag: &mut Defrag| {
            defrag.arc(node).into_iter().for_each(|pack| pack.defragment(defrag));
            0
        };
        each_part(cursor, 48, 2, defrag, |part, cursor, defrag| match part {
            0 => self.last.as_mut().map_or(0, |(_, node)| offer(node, 0, defrag)),
            _ => self.earlier.offer(cursor, defrag).map_or(0, |earlier| {
                earlier.defragment_with((cursor, 0), defrag, |_, _| {}, offer)
            }),
        })
    }
}
