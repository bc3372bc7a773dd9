//! A connection's links, and which of them an event has touched.
//!
//! A connection can have a link to each of a hundred shards. Every mutable access marks its link,
//! so that the driver and the end of a round visit only the marked ones.

use std::ops::{Deref, Index, IndexMut};

use super::link::Link;
use crate::base::NodeId;

/// A set of indexes, modulo 64. It may contain more than was inserted, which only costs a visit.
#[derive(Clone, Copy, Debug)]
struct Marks(u64);

impl Marks {
    const NONE: Marks = Marks(0);
    const ALL: Marks = Marks(u64::MAX);

    #[inline]
    fn insert(&mut self, at: usize) {
        self.0 |= 1 << (at % 64);
    }

    /// The highest member that is less than `end`.
    #[inline]
    fn last_below(self, end: usize) -> Option<usize> {
        let last = end.checked_sub(1)?;
        let from_last = self.0.rotate_left(63 - (last % 64) as u32);
        last.checked_sub(from_last.leading_zeros() as usize).filter(|_| self.0 != 0)
    }

    /// The members below `end`. They descend, so that the caller may remove each link.
    #[inline]
    fn below(self, mut end: usize) -> impl Iterator<Item = usize> {
        std::iter::from_fn(move || self.last_below(end).inspect(|&at| end = at))
    }
}

/// Invariant: the first link is the home session's, and each link with output is in `changed`.
#[derive(Debug)]
pub(crate) struct Links<T> {
    all: Vec<Link<T>>,
    /// The links that the driver must visit.
    changed: Marks,
    /// The links that the end of the round must visit.
    used: Marks,
}

impl<T> Links<T> {
    pub(super) fn new(home: Link<T>) -> Links<T> {
        Links { all: vec![home], changed: Marks::NONE, used: Marks::NONE }
    }

    /// The links to other nodes.
    pub fn remote(&self) -> &[Link<T>] {
        &self.all[1..]
    }

    #[inline]
    pub(super) fn position(&self, node: NodeId) -> Option<usize> {
        self.all.iter().position(|link| link.node == node)
    }

    pub(super) fn find_mut(&mut self, node: Option<NodeId>) -> Option<&mut Link<T>> {
        self.position(node?).map(|at| &mut self[at])
    }

    pub fn iter_mut(&mut self) -> std::slice::IterMut<'_, Link<T>> {
        self.mark_all();
        self.all.iter_mut()
    }

    pub(super) fn mark_all(&mut self) {
        self.changed = Marks::ALL;
        self.used = Marks::ALL;
    }

    /// Adds a link, and returns its index.
    pub(super) fn push(&mut self, link: Link<T>) -> usize {
        let at = self.all.len();
        self.all.reserve_exact(1);
        self.all.push(link);
        self.changed.insert(at);
        self.used.insert(at);
        at
    }

    pub(super) fn remove(&mut self, at: usize) -> Link<T> {
        self.mark_all();
        self.all.remove(at)
    }

    #[inline]
    pub(super) fn take_used(&mut self) -> impl Iterator<Item = usize> + use<T> {
        std::mem::replace(&mut self.used, Marks::NONE).below(self.all.len())
    }

    /// The indexes of the links that may have new output, or have begun or ceased to await a reply.
    /// The driver must [`keep`](Links::keep_changed) each that it leaves with output.
    #[inline]
    pub fn take_changed(&mut self) -> impl Iterator<Item = usize> + use<T> {
        std::mem::replace(&mut self.changed, Marks::NONE).below(self.all.len())
    }

    pub fn keep_changed(&mut self, at: usize) {
        self.changed.insert(at);
    }

    /// A link without its mark, for a change that leaves the driver nothing to do.
    #[inline]
    pub fn unmarked(&mut self, at: usize) -> &mut Link<T> {
        &mut self.all[at]
    }

    /// The memory of the requests that the driver has yet to send.
    #[inline]
    pub(super) fn unsent_bytes(&self) -> usize {
        self.changed.below(self.all.len()).map(|at| self.all[at].out.heap_bytes()).sum()
    }
}

impl<T> Deref for Links<T> {
    type Target = [Link<T>];

    #[inline]
    fn deref(&self) -> &[Link<T>] {
        &self.all
    }
}

impl<T> Index<usize> for Links<T> {
    type Output = Link<T>;

    #[inline]
    fn index(&self, at: usize) -> &Link<T> {
        &self.all[at]
    }
}

impl<T> IndexMut<usize> for Links<T> {
    #[inline]
    fn index_mut(&mut self, at: usize) -> &mut Link<T> {
        self.changed.insert(at);
        self.used.insert(at);
        &mut self.all[at]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_yield_each_inserted_index_and_its_aliases_in_descending_order() {
        let mut marks = Marks::NONE;
        assert_eq!(marks.below(200).count(), 0);
        [0, 63, 66].into_iter().for_each(|at| marks.insert(at));
        let below = |end| marks.below(end).collect::<Vec<_>>();
        assert_eq!(below(0), [0; 0]);
        assert_eq!(below(63), [2, 0]);
        assert_eq!(below(64), [63, 2, 0]);
        assert_eq!(below(129), [128, 127, 66, 64, 63, 2, 0]);
    }
}
