//! Bulk construction of a sorted set from members that were collected first.

use super::Zset;
use super::big::{Big, SHORT_MAX};
use super::inner::{Child, Separator};
use super::leaf::{self, BULK_COUNT, Entry, New};
use super::packed::{SCORE_BYTES, with_stored};
use super::tree::{Node, Tree};
use crate::types::compact::PackOr;
use crate::types::packed::listpack::{self, Values, Visitor};
use crate::types::packed::{Form, Pack, admission};
use crate::types::table::Table;
use crate::types::{Limits, ValueRef};

/// Members with scores, in the order in which they were added.
#[derive(Default)]
pub struct Elements {
    /// The members, one after the other.
    bytes: Vec<u8>,
    elements: Vec<Element>,
}

/// A score, and the position of its member in the bytes.
#[derive(Clone, Copy)]
struct Element {
    score: f64,
    start: usize,
    end: usize,
}

impl Element {
    #[inline]
    fn entry(self, bytes: &[u8]) -> Entry<'_> {
        (self.score, &bytes[self.start..self.end])
    }
}

impl Elements {
    /// An empty list with capacity for `count` short members.
    #[must_use]
    pub fn with_capacity(count: usize) -> Elements {
        Elements { bytes: Vec::with_capacity(count * 16), elements: Vec::with_capacity(count) }
    }

    /// # Panics
    /// If the score is NaN: callers refuse it first.
    #[inline]
    pub fn push(&mut self, member: &[u8], score: f64) {
        assert!(!score.is_nan(), "a score is a number");
        let start = self.bytes.len();
        self.bytes.extend_from_slice(member);
        self.elements.push(Element { score, start, end: self.bytes.len() });
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.elements.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.elements.is_empty()
    }

    /// The total length of the members.
    #[must_use]
    pub fn member_bytes(&self) -> usize {
        self.bytes.len()
    }

    #[inline]
    #[must_use]
    pub fn member(&self, index: usize) -> &[u8] {
        self.elements[index].entry(&self.bytes).1
    }

    /// Replaces a score by the result of `next`, which must not be NaN.
    #[inline]
    pub fn update_score(&mut self, index: usize, next: impl FnOnce(f64) -> f64) {
        let score = &mut self.elements[index].score;
        *score = next(*score);
    }

    /// The members in a sorted set's order.
    pub fn in_order(&mut self) -> impl Iterator<Item = (&[u8], f64)> {
        self.sort();
        self.entries().map(|(score, member)| (member, score))
    }

    /// Sorts by score, then member. The stable sort is fast on input that consists of sorted runs,
    /// such as the members of several sorted sets.
    fn sort(&mut self) {
        let bytes = &self.bytes;
        self.elements.sort_by(|one, other| match one.score.partial_cmp(&other.score) {
            Some(order) if order.is_ne() => order,
            _ => one.entry(bytes).1.cmp(other.entry(bytes).1),
        });
    }

    fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        self.elements.iter().map(|element| element.entry(&self.bytes))
    }

    /// The length of the longest member.
    fn longest(&self) -> usize {
        self.elements.iter().map(|element| element.end - element.start).max().unwrap_or(0)
    }

    /// Whether the members are within the limits of the `listpack` encoding.
    #[must_use]
    pub fn fit_listpack(&self, limits: &Limits) -> bool {
        self.len() <= limits.zset.entries && self.longest() <= limits.zset.value_bytes
    }

    /// The sorted set that inserting these distinct members one by one would give.
    #[must_use]
    pub fn into_zset(mut self, limits: &Limits) -> Zset {
        // Inserted one by one, the first members would go into a listpack, which stores -0 as 0.
        // Adding 0.0 has the same effect.
        let packed = self.elements.iter_mut().take(limits.zset.entries);
        for element in packed.take_while(|it| it.end - it.start <= limits.zset.value_bytes) {
            element.score += 0.0;
        }
        let mut pack = Pack::empty_listpack();
        let bytes = self.bytes.len() + self.len() * SCORE_BYTES;
        let Some(form) = admission::admit(&pack, self.len(), self.longest(), bytes, limits.zset)
        else {
            return self.into_big(limits).expect("the members are distinct");
        };
        self.sort();
        pack.set_form(form);
        listpack::append(&mut pack, &Pairs(&self, form));
        Zset(PackOr::pack(pack))
    }

    /// The sorted set in the encoding that Redis calls `skiplist`, however few the members are.
    /// `None` if a member occurs twice.
    #[must_use]
    pub fn into_big(mut self, limits: &Limits) -> Option<Zset> {
        if self.is_empty() {
            return Some(Zset::default());
        }
        let inline = self.entries().map(|(_, member)| member.len()).filter(|&it| it <= SHORT_MAX);
        let size = (self.len(), inline.sum::<usize>() + self.len() * size_of::<f64>());
        let mut members = Table::presized(limits.hasher.clone(), SHORT_MAX, size);
        if !self.entries().all(|(score, member)| members.insert(member, &score.to_le_bytes())) {
            return None;
        }
        self.sort();
        let tree = Tree::from_leaves(self.leaves(&members));
        Some(Zset(PackOr::big(Box::new(Big { members, tree }))))
    }

    /// The leaves for the sorted members. They share the long members with the table.
    fn leaves(&self, members: &Table) -> Vec<Child> {
        let new = |element: &Element| {
            let entry = element.entry(&self.bytes);
            let is_shared = entry.1.len() > SHORT_MAX;
            New { entry, shared: if is_shared { members.shared_key(entry.1) } else { None } }
        };
        let mut previous = None;
        let leaves = self.elements.chunks(BULK_COUNT).map(|run| {
            let [first, last] = [run[0], run[run.len() - 1]].map(|it| it.entry(&self.bytes));
            let separator = match previous.replace(last) {
                Some(previous) => Separator::between(previous, first),
                None => Separator::lowest(),
            };
            let node = Node::Leaf(leaf::from_sorted(run.iter().map(new)));
            Child { separator, len: run.len(), node }
        });
        leaves.collect()
    }
}

/// Sorted members and their scores as the entries of a pack of this form.
struct Pairs<'a>(&'a Elements, Form);

impl Values for Pairs<'_> {
    fn visit(&self, visitor: &mut impl Visitor) {
        for (score, member) in self.0.entries() {
            visitor.value(ValueRef::of(member));
            with_stored(score, self.1, |score| visitor.value(score));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::base::{KeyHasher, Rng};
    use crate::types::{Collection, PackLimits};

    fn limits(entries: usize) -> Limits {
        let zset = PackLimits { entries, value_bytes: 64 };
        Limits { zset, ..Limits::new(KeyHasher::seeded(&mut Rng::from_seed(1))) }
    }

    fn contents(zset: &Zset) -> Vec<(Vec<u8>, u64)> {
        zset.iter().map(|(member, score)| (member.to_vec(), score.to_bits())).collect()
    }

    fn numbered(count: usize) -> Elements {
        let mut elements = Elements::default();
        for n in 0..count {
            let width = if n % 5 == 0 { SHORT_MAX + n % 2 } else { 1 };
            elements.push(format!("{n:0width$}").as_bytes(), (n * 7 % 1000) as f64);
        }
        elements
    }

    #[test]
    fn trees_of_every_height_are_valid_and_can_shrink() {
        let root_full = BULK_COUNT * 62;
        for count in [1, BULK_COUNT, BULK_COUNT + 1, root_full, root_full + 1, root_full * 46 + 1] {
            let mut zset = numbered(count).into_big(&limits(128)).expect("distinct members");
            zset.check();
            let snapshot = zset.clone();
            let mut expected = contents(&zset);
            assert_eq!(expected.len(), count);
            for ranks in [count / 3..count / 3 * 2, 0..count / 4, count / 8..usize::MAX] {
                let removed = expected.drain(ranks.start..ranks.end.min(expected.len())).count();
                assert_eq!(zset.remove_range(ranks), removed);
                zset.check();
                assert!(contents(&zset) == expected);
            }
            assert_eq!(snapshot.iter().count(), count);
        }
    }

    #[test]
    fn bulk_build_takes_no_more_memory_than_insertions() {
        for count in [129, 500, 900, 3000, 10_000] {
            let limits = limits(128);
            let mut inserted = Zset::default();
            numbered(count)
                .in_order()
                .for_each(|(it, score)| _ = inserted.insert(it, score, &limits));
            let bytes = numbered(count).into_zset(&limits).heap_bytes();
            assert!(bytes <= inserted.heap_bytes(), "{count}: {bytes}, {}", inserted.heap_bytes());
        }
    }

    #[test]
    fn duplicate_member_is_refused() {
        let mut elements = numbered(100);
        elements.push(b"7", 0.5);
        assert!(elements.into_big(&limits(128)).is_none());
    }

    proptest! {
        #[test]
        fn bulk_build_agrees_with_insertions(
            members in vec(
                (0..200, prop_oneof![30 => Just(1), 1 => 63..66_usize], 0..6_usize),
                1..90,
            ),
            entries in prop::sample::select(vec![0, 5, 64, 128]),
        ) {
            let limits = limits(entries);
            let mut seen = BTreeSet::new();
            let mut elements = Elements::default();
            let mut inserted = Zset::default();
            for (number, width, score) in members {
                let member = format!("{number:0width$}").into_bytes();
                let score = [-0.0, 0.0, 0.1, -3.0, 1e18, f64::INFINITY][score];
                if seen.insert(member.clone()) {
                    elements.push(&member, score);
                    inserted.insert(&member, score, &limits);
                }
            }
            let built = elements.into_zset(&limits);
            built.check();
            prop_assert_eq!(contents(&built), contents(&inserted));
            prop_assert_eq!(built.as_listpack(), inserted.as_listpack());
        }
    }
}
