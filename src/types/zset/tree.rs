//! A B+ tree of (score, member) that counts its subtrees, so that ranks are found on the way down.
//! A clone shares the inner nodes below the root (copy-on-write).
//!
//! # Invariants (asserted by [`Tree::check`])
//! - Entries ascend by score, then by the member's bytes; none is there twice.
//! - A child's separator is at most its first entry and greater than its left neighbour's last;
//!   the first child's counts as less than anything. It holds no more of the member than it needs.
//! - A child's `len` is the number of entries below it. It is zero only for the single leaf of an
//!   empty tree.

use std::ops::Range;
use std::sync::Arc;

use super::inner::{CHILDREN_MAX, Child, Inner, Root, Separator};
use super::leaf::{self, Entry, Leaf, New, order};
use crate::types::Defrag;
use crate::types::table::Table;

#[derive(Clone)]
pub(super) struct Tree {
    pub(super) root: Root,
    len: usize,
    /// Excludes the root's arrays, whose capacity a clone does not keep.
    heap_bytes: usize,
}

#[derive(Clone)]
pub(super) enum Node {
    Leaf(Leaf),
    Inner(Arc<Inner>),
}

const _: () = assert!(size_of::<Node>() == 16, "the block of an inner node is full");

/// Prefetches the part of a child that a search for `entry` will read, assuming members of similar
/// length.
#[inline]
fn prefetch_child<const N: usize>(inner: &Inner<N>, index: usize, entry: Entry<'_>) {
    match inner.node(index) {
        Node::Leaf(pack) => pack.prefetch(leaf::usual_bytes(inner.lens()[index], entry)),
        Node::Inner(inner) => inner.prefetch(),
    }
}

impl Default for Tree {
    fn default() -> Tree {
        let mut root = Root::default();
        let leaf = leaf::new();
        let heap_bytes = leaf.heap_bytes();
        root.insert(0, Child { separator: Separator::lowest(), len: 0, node: Node::Leaf(leaf) });
        Tree { root, len: 0, heap_bytes }
    }
}

impl Tree {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn heap_bytes(&self) -> usize {
        self.heap_bytes + self.root.array_bytes()
    }

    /// The tree with these leaves, in order. There is at least one, and none is empty.
    pub fn from_leaves(mut children: Vec<Child>) -> Tree {
        let len = children.iter().map(|child| child.len).sum();
        let own_bytes = |child: &Child| match &child.node {
            Node::Leaf(leaf) => child.separator.heap_bytes() + leaf.heap_bytes(),
            Node::Inner(_) => unreachable!("the children are leaves"),
        };
        let mut heap_bytes = children.iter().map(own_bytes).sum();
        while children.len() > CHILDREN_MAX {
            let parents = children.len().div_ceil(CHILDREN_MAX * 3 / 4);
            let mut below = children.into_iter();
            let parent = |left| {
                let count = below.len().div_ceil(left);
                Inner::parent_of(below.by_ref().take(count))
            };
            children = (1..=parents).rev().map(parent).collect();
            heap_bytes += parents * <Inner>::BLOCK_BYTES;
        }
        Tree { root: Inner::of(children.into_iter()), len, heap_bytes }
    }

    /// Adds an entry that is not there.
    pub fn insert(&mut self, new: New<'_>) {
        insert_below(&mut self.root, new, &mut self.heap_bytes);
        self.len += 1;
        if self.root.len() > CHILDREN_MAX {
            self.split_root();
        }
    }

    /// Moves the root's children into two new nodes below it.
    #[cold]
    fn split_root(&mut self) {
        let right = split(&mut self.root, &mut self.heap_bytes);
        let node = Node::Inner(Arc::new(std::mem::take(&mut self.root).convert()));
        self.heap_bytes += <Inner>::BLOCK_BYTES;
        let left = Child { separator: Separator::lowest(), len: self.len - right.len, node };
        self.root.insert(0, left);
        self.root.insert(1, right);
    }

    /// Removes exactly this entry. Returns false if it does not exist.
    pub fn remove(&mut self, entry: Entry<'_>) -> bool {
        if !remove_below(&mut self.root, entry, &mut self.heap_bytes) {
            return false;
        }
        self.shrink_by(1);
        true
    }

    /// Removes the entries with these ranks, which exist, and passes each to `removed`.
    pub fn remove_ranks(&mut self, ranks: Range<usize>, mut removed: impl FnMut(Entry<'_>)) {
        let mut left = ranks.len();
        while left > 0 {
            let run = (ranks.start, left);
            let count = remove_run(&mut self.root, run, &mut removed, &mut self.heap_bytes);
            self.shrink_by(count);
            left -= count;
        }
    }

    /// Updates the length and the root after the removal of `count` entries.
    #[inline]
    fn shrink_by(&mut self, count: usize) {
        self.len -= count;
        if self.len == 0 {
            *self = Tree::default();
        }
        while let [(_, Node::Inner(_))] = self.root.children() {
            self.collapse_root();
        }
        self.root.shrink();
    }

    /// Replaces the root by its only child, an inner node.
    #[cold]
    fn collapse_root(&mut self) {
        let Child { separator, node: Node::Inner(only), .. } = self.root.remove(0) else {
            unreachable!("the caller has seen an inner node");
        };
        self.heap_bytes -= separator.heap_bytes() + <Inner>::BLOCK_BYTES;
        self.root = Arc::unwrap_or_clone(only).convert();
    }

    /// A step of defragmentation, which skips the subtrees that a clone shares. The cursor is the
    /// rank of a leaf's first entry.
    pub fn defragment(&mut self, cursor: u64, members: &mut Table, defrag: &mut Defrag) -> u64 {
        if cursor == 0 {
            self.root.defragment(defrag);
        }
        let from = usize::try_from(cursor).unwrap_or(usize::MAX);
        let next = defragment(&mut self.root, from, members, defrag);
        if next < self.len { next as u64 } else { 0 }
    }

    /// The rank of the first entry for which `before` is false. `before` must be true for a prefix
    /// of the entries and false for the rest.
    pub fn partition_point(&self, mut before: impl FnMut(Entry<'_>) -> bool) -> usize {
        let index = self.root.child_where(&mut before);
        let mut node = self.root.node(index);
        let mut rank = self.root.len_before(index);
        loop {
            match node {
                Node::Leaf(pack) => return rank + leaf::partition_point(pack, before).0,
                Node::Inner(inner) => {
                    let index = inner.child_where(&mut before);
                    rank += inner.len_before(index);
                    node = inner.node(index);
                }
            }
        }
    }

    /// How many entries come before this one.
    pub fn rank(&self, entry: Entry<'_>) -> usize {
        let index = self.root.child_of(entry);
        prefetch_child(&self.root, index, entry);
        let mut node = self.root.node(index);
        let mut rank = self.root.len_before(index);
        loop {
            match node {
                Node::Leaf(pack) => {
                    return rank + leaf::partition_point(pack, |here| order(here, entry).is_lt()).0;
                }
                Node::Inner(inner) => {
                    let index = inner.child_of(entry);
                    prefetch_child(inner, index, entry);
                    node = inner.node(index);
                    rank += inner.len_before(index);
                }
            }
        }
    }

    /// Asserts the invariants.
    pub fn check(&self) {
        let mut last = None;
        let (len, heap_bytes) = check_children(&self.root, &mut last);
        assert!(!matches!(self.root.children(), [(_, Node::Inner(_))]), "a useless root");
        assert_eq!((len, heap_bytes), (self.len, self.heap_bytes), "entries and bytes");
    }
}

fn insert(node: &mut Node, new: New<'_>, heap: &mut usize) -> Option<Child> {
    match node {
        Node::Leaf(pack) => {
            *heap -= pack.heap_bytes();
            leaf::insert(pack, new);
            let right = leaf::split(pack).map(|right| leaf_child(pack, right, heap));
            *heap += pack.heap_bytes();
            right
        }
        Node::Inner(inner) => {
            let inner = Arc::make_mut(inner);
            insert_below(inner, new, heap);
            (inner.len() > CHILDREN_MAX).then(|| split(inner, heap))
        }
    }
}

/// Adds an entry to one of the node's children, which may split.
#[inline]
fn insert_below<const N: usize>(inner: &mut Inner<N>, new: New<'_>, heap: &mut usize) {
    let index = inner.child_of(new.entry);
    prefetch_child(inner, index, new.entry);
    let right = insert(inner.node_mut(index), new, heap);
    *inner.len_mut(index) += 1;
    if let Some(right) = right {
        *inner.len_mut(index) -= right.len;
        inner.insert(index + 1, right);
    }
}

/// Splits off the second half of an overfull node.
#[cold]
fn split<const N: usize>(inner: &mut Inner<N>, heap: &mut usize) -> Child {
    let (separator, right) = inner.split(CHILDREN_MAX / 2);
    *heap += <Inner>::BLOCK_BYTES;
    let len = right.lens().iter().sum();
    Child { separator, len, node: Node::Inner(Arc::new(right)) }
}

/// A new leaf that was split off `left`.
fn leaf_child(left: &Leaf, right: Leaf, heap: &mut usize) -> Child {
    let at = leaf::offsets(left).last().expect("a half is not empty");
    let (last, _) = leaf::entry(left, at).expect("an offset names an entry");
    let separator = Separator::between(last, leaf::first(&right).expect("a half is not empty"));
    *heap += right.heap_bytes() + separator.heap_bytes();
    Child { separator, len: leaf::len(&right), node: Node::Leaf(right) }
}

fn remove(node: &mut Node, entry: Entry<'_>, heap: &mut usize) -> bool {
    match node {
        Node::Leaf(pack) => {
            *heap -= pack.heap_bytes();
            let removed = leaf::remove(pack, entry);
            *heap += pack.heap_bytes();
            removed
        }
        Node::Inner(inner) => remove_below(Arc::make_mut(inner), entry, heap),
    }
}

/// Removes an entry from one of the node's children, which may merge.
#[inline]
fn remove_below<const N: usize>(inner: &mut Inner<N>, entry: Entry<'_>, heap: &mut usize) -> bool {
    let index = inner.child_of(entry);
    prefetch_child(inner, index, entry);
    if !remove(inner.node_mut(index), entry, heap) {
        return false;
    }
    *inner.len_mut(index) -= 1;
    rebalance(inner, index, heap);
    true
}

/// Removes up to `count` entries from `rank` on, stopping at the leaf's end. Returns how many.
fn remove_run<const N: usize>(
    inner: &mut Inner<N>,
    (mut rank, count): (usize, usize),
    removed: &mut impl FnMut(Entry<'_>),
    heap: &mut usize,
) -> usize {
    let mut index = 0;
    while rank >= inner.lens()[index] {
        rank -= inner.lens()[index];
        index += 1;
    }
    let count = match inner.node_mut(index) {
        Node::Leaf(pack) => {
            let run = rank..leaf::len(pack).min(rank + count);
            *heap -= pack.heap_bytes();
            leaf::remove_run(pack, run.clone(), removed);
            *heap += pack.heap_bytes();
            run.len()
        }
        Node::Inner(below) => remove_run(Arc::make_mut(below), (rank, count), removed, heap),
    };
    *inner.len_mut(index) -= count;
    rebalance(inner, index, heap);
    count
}

/// Defragments the node's children from the one with rank `from` on, at least one, until the budget
/// is spent. Returns the rank at which it stopped. Both ranks count from the node's first entry.
fn defragment<const N: usize>(
    inner: &mut Inner<N>,
    from: usize,
    members: &mut Table,
    defrag: &mut Defrag,
) -> usize {
    let mut end = 0;
    for index in 0..inner.len() {
        let start = end;
        end += inner.lens()[index];
        if end <= from {
            continue;
        }
        let from = from.saturating_sub(start);
        let (separator, node) = inner.child_mut(index);
        if from == 0 {
            defrag.boxed_slice(separator);
        }
        let mut reached = end;
        match node {
            Node::Leaf(leaf) => leaf.defragment(members, defrag),
            Node::Inner(below) => {
                let below = if from == 0 { defrag.arc(below) } else { Arc::get_mut(below) };
                if let Some(below) = below {
                    reached = start + defragment(below, from, members, defrag);
                }
            }
        }
        if defrag.is_exhausted() {
            return reached;
        }
    }
    end
}

/// Drops an empty child, or joins a sparse one with a neighbour.
fn rebalance<const N: usize>(inner: &mut Inner<N>, index: usize, heap: &mut usize) {
    if inner.lens()[index] == 0 {
        let empty = inner.remove(index);
        *heap -= empty.separator.heap_bytes();
        *heap -= match &empty.node {
            Node::Leaf(pack) => pack.heap_bytes(),
            Node::Inner(below) => below.heap_bytes(),
        };
        return;
    }
    let right = match index {
        _ if index + 1 < inner.len() && fits(inner, index + 1, index) => index + 1,
        1.. if fits(inner, index, index) => index,
        _ => return,
    };
    let Child { separator, len, node } = inner.remove(right);
    *inner.len_mut(right - 1) += len;
    match (inner.node_mut(right - 1), node) {
        (Node::Leaf(one), Node::Leaf(two)) => {
            *heap -= one.heap_bytes() + two.heap_bytes() + separator.heap_bytes();
            leaf::merge(one, &two);
            *heap += one.heap_bytes();
        }
        (Node::Inner(one), Node::Inner(two)) => {
            let (one, two) = (Arc::make_mut(one), Arc::unwrap_or_clone(two));
            // The right node's separator in the parent becomes the separator of its first child.
            *heap -= <Inner>::BLOCK_BYTES + two.first_separator_bytes();
            one.join(separator, two);
        }
        _ => unreachable!("children of one node are of one level"),
    }
}

/// Whether child `right` can merge with its left neighbour. `known` is the one that was just
/// changed. The other is read only if necessary, since that is likely a cache miss.
fn fits<const N: usize>(inner: &Inner<N>, right: usize, known: usize) -> bool {
    let left = right - 1;
    match inner.node(known) {
        Node::Leaf(_) if !leaf::may_fit(inner.lens()[left] + inner.lens()[right]) => return false,
        Node::Inner(below) if below.len() > CHILDREN_MAX / 2 => return false,
        _ => {}
    }
    match (inner.node(left), inner.node(right)) {
        (Node::Leaf(one), Node::Leaf(two)) => leaf::fits_with(one, two),
        (Node::Inner(one), Node::Inner(two)) => one.len() + two.len() <= CHILDREN_MAX / 2,
        _ => unreachable!("children of one node are of one level"),
    }
}

/// Checks a subtree whose entries follow `last`; returns its entry count and heap bytes.
fn check(node: &Node, last: &mut Option<(f64, Vec<u8>)>) -> (usize, usize) {
    match node {
        Node::Leaf(pack) => {
            for at in leaf::offsets(pack) {
                let (here, _) = leaf::entry(pack, at).expect("an offset names an entry");
                let ascends =
                    last.as_ref().is_none_or(|last| order((last.0, &last.1), here).is_lt());
                assert!(ascends, "{last:?} before {here:?}");
                *last = Some((here.0, here.1.to_vec()));
            }
            assert_eq!(leaf::len(pack), leaf::offsets(pack).count());
            pack.check();
            (leaf::len(pack), pack.heap_bytes())
        }
        Node::Inner(inner) => {
            let (len, heap_bytes) = check_children(&**inner, last);
            assert!(len > 0, "an empty node");
            (len, heap_bytes + <Inner>::BLOCK_BYTES)
        }
    }
}

/// As `check`, for the children and separators of a node.
fn check_children<const N: usize>(
    inner: &Inner<N>,
    last: &mut Option<(f64, Vec<u8>)>,
) -> (usize, usize) {
    assert!((1..=CHILDREN_MAX).contains(&inner.len()));
    let mut len = 0;
    let mut heap_bytes = inner.separator_bytes();
    for index in 0..inner.len() {
        let separator = inner.separator(index);
        if index > 0
            && let Some(last) = last
        {
            assert!(order((last.0, &last.1), separator).is_lt(), "after the left child");
        }
        assert!(index == 0 || order(separator, first(inner.node(index))).is_le(), "before its own");
        let (below, bytes) = check(inner.node(index), last);
        assert_eq!(below, inner.lens()[index], "a child's count");
        assert!(below > 0 || inner.len() == 1, "an empty child");
        len += below;
        heap_bytes += bytes;
    }
    (len, heap_bytes)
}

fn first(node: &Node) -> Entry<'_> {
    match node {
        Node::Leaf(pack) => leaf::first(pack).expect("a leaf below the root is not empty"),
        Node::Inner(inner) => first(inner.node(0)),
    }
}
