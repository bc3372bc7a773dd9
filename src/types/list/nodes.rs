//! A long list: a deque of listpacks.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use super::End;
use crate::types::memory::allocated;
use crate::types::packed::Pack;
use crate::types::packed::listpack::{self, Listpack};
use crate::types::resume::each_part;
use crate::types::{Defrag, Limits, Needle, ValueRef};

/// The byte limit of a node whose configured limit is an entry count.
const BYTES_SAFE: usize = 8192;

/// # Invariants (asserted by [`Nodes::check`])
/// - No node is empty, unless it is the only one.
/// - A node past its limit has a single element, unless the limit was lowered (not asserted).
#[derive(Clone)]
pub(super) struct Nodes {
    nodes: VecDeque<Node>,
    len: usize,
    pack_bytes: usize,
}

/// A listpack with its cached length, so that seeking an index need not load the listpack. Clones
/// share the listpack (copy-on-write).
#[derive(Clone)]
struct Node {
    pack: Arc<Pack>,
    len: u32,
}

/// The largest number of entries and of bytes that a node may have.
fn node_limits(limits: &Limits) -> (usize, usize) {
    match limits.list_node {
        entries @ 0.. => (usize::try_from(entries).unwrap_or(usize::MAX).max(1), BYTES_SAFE),
        -1 => (usize::MAX, 4096),
        -2 => (usize::MAX, 8192),
        -3 => (usize::MAX, 16_384),
        -4 => (usize::MAX, 32_768),
        _ => (usize::MAX, 65_536),
    }
}

/// Whether a node may take one more entry.
pub(super) fn fits(pack: &Pack, value: ValueRef<'_>, limits: &Limits) -> bool {
    let (entries, bytes) = node_limits(limits);
    let list = Listpack::of(pack);
    let total = pack.total() + listpack::encoded_len(value);
    list.is_empty() || (list.len() < entries && total <= bytes)
}

/// Whether a dumped listpack can become a node unchanged. It must be within the limits and, unless
/// it is the first, at least half full.
pub(super) fn is_node(list: &Listpack<'_>, is_first: bool, limits: &Limits) -> bool {
    let (entries, bytes) = node_limits(limits);
    let len = list.len();
    let total = list.bytes().len();
    let half_full = is_first || len >= entries / 2 || total >= bytes / 2;
    len > 0 && len <= entries && total <= bytes && half_full
}

impl Nodes {
    pub fn new(first: Pack) -> Nodes {
        let first = Node::new(first);
        let len = first.len as usize;
        let pack_bytes = first.heap_bytes();
        let mut nodes = VecDeque::with_capacity(2);
        nodes.push_back(first);
        Nodes { nodes, len, pack_bytes }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn heap_bytes(&self) -> usize {
        self.pack_bytes + allocated(self.nodes.capacity() * size_of::<Node>())
    }

    pub fn count(&self) -> usize {
        self.nodes.len()
    }

    pub fn pack(&self, node: usize) -> &Pack {
        &self.nodes[node].pack
    }

    /// The node of element `index` and the element's index in it, from whichever end is nearer.
    pub fn locate(&self, index: usize) -> Option<(usize, usize)> {
        if index >= self.len {
            return None;
        }
        if index < self.len / 2 {
            let mut start = 0;
            let node = self.nodes.iter().position(|node| {
                start += node.len as usize;
                index < start
            })?;
            Some((node, index + self.nodes[node].len as usize - start))
        } else {
            let mut start = self.len;
            let node = self.nodes.iter().rposition(|node| {
                start -= node.len as usize;
                start <= index
            })?;
            Some((node, index - start))
        }
    }

    /// Changes a node's listpack and updates the totals.
    fn edit<R>(&mut self, node: usize, change: impl FnOnce(&mut Pack) -> R) -> R {
        let node = &mut self.nodes[node];
        self.len -= node.len as usize;
        self.pack_bytes -= node.heap_bytes();
        let result = change(Arc::make_mut(&mut node.pack));
        node.len = Listpack::of(&node.pack).len() as u32; // A node's size limit keeps this small.
        self.pack_bytes += node.heap_bytes();
        self.len += node.len as usize;
        result
    }

    fn add_node(&mut self, at: usize, pack: Pack) {
        let node = Node::new(pack);
        self.len += node.len as usize;
        self.pack_bytes += node.heap_bytes();
        if self.nodes.len() == self.nodes.capacity() {
            // Grow by an eighth. A node is added only once per hundreds of elements, so the copying
            // is negligible, whereas doubling would leave half the deque unused.
            self.nodes.reserve_exact((self.nodes.len() / 8).max(2));
        }
        self.nodes.insert(at, node);
    }

    fn drop_node(&mut self, at: usize) -> Option<Node> {
        let node = self.nodes.remove(at)?;
        self.len -= node.len as usize;
        self.pack_bytes -= node.heap_bytes();
        self.shrink_capacity();
        Some(node)
    }

    /// Shrinks the deque's capacity after a long queue has drained.
    fn shrink_capacity(&mut self) {
        let len = self.nodes.len();
        if len < self.nodes.capacity() / 4 {
            self.nodes.shrink_to((len * 2).max(2));
        }
    }

    pub fn push(&mut self, end: End, value: ValueRef<'_>, limits: &Limits) {
        match end {
            End::Front if fits(&self.nodes[0].pack, value, limits) => {
                self.edit(0, |pack| listpack::insert(pack, Listpack::of(pack).start(), &[value]));
            }
            End::Back if fits(&self.nodes[self.nodes.len() - 1].pack, value, limits) => {
                self.edit(self.nodes.len() - 1, |pack| listpack::push(pack, &[value]));
            }
            End::Front => self.add_node(0, single(value)),
            End::Back => self.add_node(self.nodes.len(), single(value)),
        }
    }

    /// Appends a listpack that is not empty as a node of its own.
    pub fn append(&mut self, pack: Pack) {
        self.add_node(self.nodes.len(), pack);
    }

    /// Passes the element at `end` to `show`, then removes it.
    pub fn pop<R>(&mut self, end: End, show: impl FnOnce(ValueRef<'_>) -> R) -> Option<R> {
        let node = if end == End::Front { 0 } else { self.nodes.len() - 1 };
        if self.nodes[node].len == 1 && self.nodes.len() > 1 {
            let node = self.drop_node(node)?;
            return Listpack::of(&node.pack).get(0).map(show);
        }
        self.edit(node, |pack| pop(pack, end, show))
    }

    /// Replaces element `index`, which exists.
    pub fn set(&mut self, index: usize, value: ValueRef<'_>, limits: &Limits) {
        let (node, index) = self.locate(index).expect("an index below the length");
        let fits = fits(&self.nodes[node].pack, value, limits);
        if fits || self.nodes[node].len == 1 {
            let before = self.nodes[node].pack.total();
            self.edit(node, |pack| listpack::replace(pack, seek(pack, index), value));
            if self.nodes[node].pack.total() < before {
                self.merge_around(node..node + 1, limits);
            }
            return;
        }
        self.split(node, index);
        self.edit(node + 1, |pack| listpack::remove(pack, Listpack::of(pack).start(), 1));
        self.place_between(node, value, limits);
        self.merge_around(node..node + 3, limits);
    }

    /// Inserts before element `index`, or at the end.
    pub fn insert(&mut self, index: usize, value: ValueRef<'_>, limits: &Limits) {
        let Some((node, index)) = self.locate(index) else {
            return self.push(End::Back, value, limits);
        };
        if fits(&self.nodes[node].pack, value, limits) {
            self.edit(node, |pack| listpack::insert(pack, seek(pack, index), &[value]));
            return;
        }
        self.split(node, index);
        self.place_between(node, value, limits);
        self.drop_empty_nodes(node);
    }

    /// Splits a node before its element `index`. Either half may be empty until `drop_empty_nodes`
    /// runs.
    fn split(&mut self, node: usize, index: usize) {
        let mut right = Pack::empty_listpack();
        self.edit(node, |pack| {
            let list = Listpack::of(pack);
            let at = seek(pack, index);
            let moved = list.len() - index;
            let values: Vec<ValueRef<'_>> = list.iter_between(at, list.end()).collect();
            listpack::push(&mut right, &values);
            listpack::remove(pack, at, moved);
        });
        self.add_node(node + 1, right);
    }

    /// Inserts a value between a node and its right neighbour.
    fn place_between(&mut self, node: usize, value: ValueRef<'_>, limits: &Limits) {
        if fits(&self.nodes[node].pack, value, limits) {
            self.edit(node, |pack| listpack::push(pack, &[value]));
        } else if fits(&self.nodes[node + 1].pack, value, limits) {
            self.edit(node + 1, |pack| {
                listpack::insert(pack, Listpack::of(pack).start(), &[value]);
            });
        } else {
            self.add_node(node + 1, single(value));
        }
    }

    /// Drops `node` and its two right neighbours if a change left them empty.
    fn drop_empty_nodes(&mut self, node: usize) {
        for place in (node..(node + 3).min(self.nodes.len())).rev() {
            if self.nodes[place].len == 0 && self.nodes.len() > 1 {
                self.drop_node(place);
            }
        }
    }

    /// Removes the elements of these indexes, which exist.
    pub fn remove_range(&mut self, range: Range<usize>) {
        let mut left = range.len();
        let Some((mut node, mut index)) = self.locate(range.start) else { return };
        while left > 0 {
            let here = (self.nodes[node].len as usize - index).min(left);
            left -= here;
            if here == self.nodes[node].len as usize && self.nodes.len() > 1 {
                self.drop_node(node);
            } else {
                self.edit(node, |pack| listpack::remove(pack, seek(pack, index), here));
                node += 1;
            }
            index = 0;
        }
    }

    pub fn remove_equal(
        &mut self,
        needle: &Needle<'_>,
        end: End,
        count: usize,
        limits: &Limits,
    ) -> usize {
        let mut removed = 0;
        let nodes = self.nodes.len();
        let (mut first, mut last) = (nodes, 0);
        for step in 0..nodes {
            if removed == count {
                break;
            }
            let place = if end == End::Front { step } else { nodes - 1 - step };
            let doomed = find_equal(&self.nodes[place].pack, needle, end, count - removed);
            if !doomed.is_empty() {
                removed += self.edit(place, |pack| remove_all(pack, &doomed));
                (first, last) = (first.min(place), last.max(place));
            }
        }
        if removed > 0 {
            self.merge_around(first..last + 1, limits);
        }
        removed
    }

    /// Drops the empty nodes among `changed`, and merges those nodes and their two neighbours
    /// wherever half a node can hold the result.
    fn merge_around(&mut self, changed: Range<usize>, limits: &Limits) {
        let (entries, bytes) = node_limits(limits);
        let mut kept = changed.start.saturating_sub(1);
        let end = self.nodes.len().min(changed.end + 1);
        for next in kept + 1..end {
            let (left, right) = (&self.nodes[kept], &self.nodes[next]);
            if right.len == 0 {
                continue;
            }
            if left.len > 0 {
                let is_sparse = (left.len + right.len) as usize <= entries / 2
                    && left.pack.total() + right.pack.total() <= bytes / 2;
                if is_sparse {
                    let right = Arc::clone(&right.pack);
                    let values: Vec<_> = Listpack::of(&right).iter().collect();
                    self.edit(kept, |pack| listpack::push(pack, &values));
                    continue;
                }
                kept += 1;
            }
            self.nodes.swap(kept, next);
        }
        for node in self.nodes.drain(kept + 1..end) {
            self.len -= node.len as usize;
            self.pack_bytes -= node.heap_bytes();
        }
        self.shrink_capacity();
    }

    /// The only node's listpack, if half a node could hold it.
    pub fn take_single(&mut self, limits: &Limits) -> Option<Pack> {
        let (entries, bytes) = node_limits(limits);
        if self.nodes.len() > 1 {
            return None;
        }
        let node = self.nodes.front_mut()?;
        let small = node.len as usize <= entries / 2 && node.pack.total() <= bytes / 2;
        (small || node.len == 0)
            .then(|| std::mem::replace(Arc::make_mut(&mut node.pack), Pack::empty_listpack()))
    }

    /// A step of defragmentation. The cursor is a node's index.
    pub fn defragment(&mut self, cursor: u64, defrag: &mut Defrag) -> u64 {
        if cursor == 0 {
            defrag.deque(&mut self.nodes);
        }
        each_part(cursor, 0, self.nodes.len(), defrag, |index, _, defrag| {
            if let Some(pack) = defrag.arc(&mut self.nodes[index].pack) {
                pack.defragment(defrag);
            }
            0
        })
    }

    /// Asserts the invariants.
    pub fn check(&self) {
        let mut len = 0;
        let mut pack_bytes = 0;
        for node in &self.nodes {
            let list = Listpack::of(&node.pack);
            list.check();
            assert!(!list.is_forward());
            assert_eq!(list.len(), node.len as usize);
            assert!(node.len > 0 || self.nodes.len() == 1, "an empty node");
            len += list.len();
            pack_bytes += node.heap_bytes();
        }
        assert_eq!((len, pack_bytes), (self.len, self.pack_bytes));
        assert!(!self.nodes.is_empty());
    }
}

impl Node {
    fn new(pack: Pack) -> Node {
        let len = Listpack::of(&pack).len() as u32; // A node's size limit keeps this small.
        Node { pack: Arc::new(pack), len }
    }

    /// The listpack, its pointer and the reference counts.
    fn heap_bytes(&self) -> usize {
        self.pack.heap_bytes() + allocated(3 * size_of::<usize>())
    }
}

/// The offset of element `index`, or the end if there is no such element.
fn seek(pack: &Pack, index: usize) -> usize {
    let list = Listpack::of(pack);
    list.seek(index).unwrap_or(list.end())
}

fn single(value: ValueRef<'_>) -> Pack {
    let mut pack = Pack::empty_listpack();
    listpack::push(&mut pack, &[value]);
    pack
}

/// Passes the element at one end of a listpack to `show`, then removes it.
pub(super) fn pop<R>(pack: &mut Pack, end: End, show: impl FnOnce(ValueRef<'_>) -> R) -> Option<R> {
    let list = Listpack::of(pack);
    let at = match end {
        End::Front => list.start(),
        End::Back => list.previous(list.end())?,
    };
    let shown = show(list.entry(at)?.0);
    listpack::remove(pack, at, 1);
    Some(shown)
}

/// Removes up to `count` elements of one listpack that equal the needle.
pub(super) fn remove_equal(pack: &mut Pack, needle: &Needle<'_>, end: End, count: usize) -> usize {
    let doomed = find_equal(pack, needle, end, count);
    remove_all(pack, &doomed)
}

/// The ascending offsets of up to `count` elements that equal the needle, those nearest to `end`.
fn find_equal(pack: &Pack, needle: &Needle<'_>, end: End, count: usize) -> Vec<usize> {
    let list = Listpack::of(pack);
    let mut equal = Vec::new();
    let mut from = list.start();
    while let Some(at) = list.find(from, 0, needle) {
        equal.push(at);
        from = list.entry(at).expect("just found").1;
    }
    let surplus = equal.len().saturating_sub(count);
    match end {
        End::Front => equal.truncate(count),
        End::Back => drop(equal.drain(..surplus)),
    }
    equal
}

/// Removes the elements at these ascending offsets, and returns their number.
fn remove_all(pack: &mut Pack, doomed: &[usize]) -> usize {
    // Backwards, so that the offsets before stay valid.
    for &at in doomed.iter().rev() {
        listpack::remove(pack, at, 1);
    }
    doomed.len()
}
