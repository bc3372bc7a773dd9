//! A leaf of a sorted set's tree: some members with their scores, in order, in one pack.
//!
//! ```text
//! 4 bytes LE total | 4 bytes LE number of entries | entries
//! entry = score (8 bytes, IEEE 754 LE) | length (1 byte; 255: 4 more bytes LE) | member
//!       | score | 254 | index (1 byte)
//! ```
//! A long member is a string shared with the set's table. Its entry holds an index into the leaf's
//! unordered list of such strings.

use std::cmp::Ordering;
use std::ops::Range;

use crate::base::copy_bytes;
use crate::types::Defrag;
use crate::types::memory::allocated;
use crate::types::packed::{Form, Pack, Shared};
use crate::types::table::Table;

/// Where the first entry is.
pub(super) const HEADER: usize = 8;
const LONG: u8 = 0xff;
const SHARED: u8 = 0xfe;
/// A leaf splits beyond this many entries, which bounds the length of a search.
const COUNT_MAX: usize = 32;
/// The entries of a leaf that is built in bulk, which leaves room for insertions.
pub(super) const BULK_COUNT: usize = COUNT_MAX * 3 / 4;
/// A leaf with enough entries also splits beyond this size, which bounds the bytes that an
/// insertion moves.
const BYTES_MAX: usize = 4096;

/// A member with its score.
pub(super) type Entry<'a> = (f64, &'a [u8]);

/// By score, then by bytes. Scores are never NaN.
#[inline]
pub(super) fn order(one: Entry<'_>, other: Entry<'_>) -> Ordering {
    let scores = one.0.partial_cmp(&other.0).expect("a score is a number");
    scores.then_with(|| one.1.cmp(other.1))
}

/// A leaf of the tree: a pack of ordered entries, and the long members that they refer to.
#[derive(Clone)]
pub(super) struct Leaf {
    pack: Pack,
    /// Boxed to take one machine word, since few leaves have long members.
    long: Option<Box<LongMembers>>,
}

#[derive(Clone, Default)]
struct LongMembers(Vec<Shared>);

/// An entry to be added.
#[derive(Clone, Copy)]
pub(super) struct New<'a> {
    pub entry: Entry<'a>,
    /// The member's shared string, if the table stores it out of line.
    pub shared: Option<&'a Shared>,
}

impl Leaf {
    pub fn total(&self) -> usize {
        self.pack.total()
    }

    /// Heap bytes, excluding the long members' strings, which the table counts.
    pub fn heap_bytes(&self) -> usize {
        let list = |long: &LongMembers| {
            allocated(size_of::<LongMembers>()) + allocated(size_of_val(&*long.0))
        };
        self.pack.heap_bytes() + self.long.as_deref().map_or(0, list)
    }

    #[inline]
    pub fn prefetch(&self, bytes: usize) {
        self.pack.prefetch(bytes);
    }

    /// Offers the leaf's allocations to `defrag`, including the strings shared with `members`.
    pub fn defragment(&mut self, members: &mut Table, defrag: &mut Defrag) {
        self.pack.defragment(defrag);
        if let Some(long) = &mut self.long {
            defrag.boxed(long);
            defrag.vec(&mut long.0);
            long.0.iter_mut().for_each(|member| members.defragment_shared_key(member, defrag));
        }
    }

    /// Adds a long member to the list and returns its index.
    fn hold(&mut self, member: Shared) -> u8 {
        let list = &mut self.long.get_or_insert_default().0;
        if list.len() == list.capacity() {
            list.reserve_exact(places(list.len() + 1) - list.len());
        }
        list.push(member);
        u8::try_from(list.len() - 1).expect("a leaf has few entries")
    }

    /// Removes the unreferenced long member at `index`. The last one moves into its position.
    fn remove_long_member(&mut self, index: u8) {
        let last = u8::try_from(self.long_members().len() - 1).expect("a leaf has few entries");
        if index != last {
            let named = |&at: &usize| self.index_at(at) == Some(last);
            let at = offsets(self).find(named).expect("every long member is an entry's");
            self.rename(at, index);
        }
        let list = &mut self.long.as_mut().expect("an entry named one of them").0;
        list.swap_remove(usize::from(index));
        list.shrink_to(places(list.len()));
        if last == 0 {
            self.long = None;
        }
    }

    /// The long-member index of the entry at `at`, if it has one.
    fn index_at(&self, at: usize) -> Option<u8> {
        match self.pack.bytes()[at + size_of::<f64>()..] {
            [SHARED, index, ..] => Some(index),
            _ => None,
        }
    }

    /// Changes the long-member index of the entry at `at`.
    fn rename(&mut self, at: usize, index: u8) {
        // Subtract 4, because `body_mut` starts after the pack's length field.
        self.pack.body_mut()[at + size_of::<f64>() + 1 - 4] = index;
    }

    /// Moves the long-member references of the entries from `at` onward from the list `from` to
    /// this leaf's list.
    fn adopt(&mut self, mut at: usize, from: &[Shared]) {
        while at < self.total() {
            let Some(index) = self.index_at(at) else {
                at = entry(self, at).expect("a leaf's entries are complete").1;
                continue;
            };
            let index = self.hold(from[usize::from(index)].clone());
            self.rename(at, index);
            at += size_of::<f64>() + 2;
        }
    }

    fn long_members(&self) -> &[Shared] {
        self.long.as_deref().map_or(&[], |long| &long.0)
    }

    /// Asserts that the list holds exactly the long members that the entries refer to.
    pub fn check(&self) {
        let mut named: Vec<u8> = offsets(self).filter_map(|at| self.index_at(at)).collect();
        named.sort_unstable();
        assert!(named.iter().copied().eq(0..self.long_members().len() as u8), "{named:?}");
        assert_eq!(self.long.is_some(), !named.is_empty());
    }
}

/// The list's capacity for `count` long members. It fills the allocator's size class, so that a
/// clone has the same size.
fn places(count: usize) -> usize {
    allocated(count * size_of::<Shared>()) / size_of::<Shared>()
}

pub(super) fn new() -> Leaf {
    Leaf { pack: Pack::from_bytes(Form::Leaf, &[0; HEADER]), long: None }
}

pub(super) fn len(leaf: &Leaf) -> usize {
    let count = leaf.pack.bytes()[4..].first_chunk().expect("a leaf has a header");
    u32::from_le_bytes(*count) as usize
}

fn set_len(leaf: &mut Leaf, len: usize) {
    let count = u32::try_from(len).expect("a leaf splits long before");
    leaf.pack.body_mut()[..4].copy_from_slice(&count.to_le_bytes());
}

/// The estimated size of a leaf with `count` entries like this one, if its member is short.
#[inline]
pub(super) fn usual_bytes(count: usize, like: Entry<'_>) -> usize {
    HEADER + count * (size_of::<f64>() + 1 + like.1.len())
}

/// The entry at `at`, and where the next one is.
#[inline]
pub(super) fn entry(leaf: &Leaf, at: usize) -> Option<(Entry<'_>, usize)> {
    let bytes = leaf.pack.bytes();
    let (score, rest) = bytes.get(at..)?.split_first_chunk()?;
    let score = f64::from_le_bytes(*score);
    let (&short, rest) = rest.split_first()?;
    let (len, rest) = match short {
        LONG => {
            let (len, rest) = rest.split_first_chunk()?;
            (u32::from_le_bytes(*len) as usize, rest)
        }
        SHARED => {
            let member = leaf.long.as_deref()?.0.get(usize::from(*rest.first()?))?;
            return Some(((score, member.bytes()), at + size_of::<f64>() + 2));
        }
        short => (usize::from(short), rest),
    };
    Some(((score, rest.get(..len)?), bytes.len() - rest.len() + len))
}

/// Where every entry is.
pub(super) fn offsets(leaf: &Leaf) -> impl Iterator<Item = usize> + '_ {
    let start = Some(HEADER).filter(|&at| at < leaf.total());
    std::iter::successors(start, |&at| {
        let (_, next) = entry(leaf, at).expect("a leaf's entries are complete");
        Some(next).filter(|&next| next < leaf.total())
    })
}

pub(super) fn first(leaf: &Leaf) -> Option<Entry<'_>> {
    Some(entry(leaf, HEADER)?.0)
}

/// The index and offset of the first entry for which `before` is false.
#[inline]
pub(super) fn partition_point(
    leaf: &Leaf,
    mut before: impl FnMut(Entry<'_>) -> bool,
) -> (usize, usize) {
    let mut index = 0;
    let mut at = HEADER;
    while let Some((here, next)) = entry(leaf, at) {
        if !before(here) {
            break;
        }
        index += 1;
        at = next;
    }
    (index, at)
}

pub(super) fn insert(leaf: &mut Leaf, new: New<'_>) {
    let (_, at) = partition_point(leaf, |here| order(here, new.entry).is_lt());
    let mut length = [0; 5];
    let (length, member) = encode(leaf, new, &mut length);
    leaf.pack.splice(at, 0, &[&new.entry.0.to_le_bytes(), length, member]);
    set_len(leaf, len(leaf) + 1);
}

/// The two parts of a new entry that follow its score. It adds a long member to the leaf's list.
#[inline]
fn encode<'a>(leaf: &mut Leaf, new: New<'a>, buffer: &'a mut [u8; 5]) -> (&'a [u8], &'a [u8]) {
    match (new.shared, new.entry.1.len()) {
        (Some(shared), _) => {
            buffer[..2].copy_from_slice(&[SHARED, leaf.hold(shared.clone())]);
            (&buffer[..2], &[])
        }
        (None, short @ 0..0xfe) => {
            buffer[0] = short as u8;
            (&buffer[..1], new.entry.1)
        }
        (None, long) => {
            let long = u32::try_from(long).expect("a member is at most 512 MB long");
            buffer[0] = LONG;
            buffer[1..].copy_from_slice(&long.to_le_bytes());
            (&buffer[..], new.entry.1)
        }
    }
}

/// A leaf of at most [`BULK_COUNT`] ascending entries, whose members are short or shared.
pub(super) fn from_sorted<'a>(entries: impl Iterator<Item = New<'a>> + Clone) -> Leaf {
    let size = |new: New<'_>| size_of::<f64>() + new.shared.map_or(1 + new.entry.1.len(), |_| 2);
    let mut leaf = new();
    let mut pack = std::mem::replace(&mut leaf.pack, Pack::empty_listpack());
    let mut gap = pack.open_gap(HEADER, entries.clone().map(size).sum());
    let mut count = 0;
    for new in entries {
        let mut length = [0; 5];
        let (length, member) = encode(&mut leaf, new, &mut length);
        for part in [&new.entry.0.to_le_bytes(), length, member] {
            copy_bytes(gap.split_off_mut(..part.len()).expect("the gap was measured"), part);
        }
        count += 1;
    }
    leaf.pack = pack;
    set_len(&mut leaf, count);
    leaf
}

/// Removes the entries with these indexes, which exist, and passes each to `removed`.
pub(super) fn remove_run(leaf: &mut Leaf, run: Range<usize>, removed: &mut impl FnMut(Entry<'_>)) {
    let start = offsets(leaf).nth(run.start).expect("an index names an entry");
    let mut end = start;
    for _ in run.clone() {
        let (here, next) = entry(leaf, end).expect("an index names an entry");
        removed(here);
        end = next;
    }
    leaf.pack.splice(start, end - start, &[]);
    set_len(leaf, len(leaf) - run.len());
    if let Some(long) = leaf.long.take() {
        leaf.adopt(HEADER, &long.0);
    }
}

/// Removes exactly this entry. Returns false if it does not exist.
pub(super) fn remove(leaf: &mut Leaf, old: Entry<'_>) -> bool {
    let (_, at) = partition_point(leaf, |here| order(here, old).is_lt());
    match entry(leaf, at) {
        Some((here, next)) if order(here, old).is_eq() => {
            let long = leaf.index_at(at);
            leaf.pack.splice(at, next - at, &[]);
            set_len(leaf, len(leaf) - 1);
            long.into_iter().for_each(|index| leaf.remove_long_member(index));
            true
        }
        _ => false,
    }
}

/// Cuts off and returns the second half of an overfull leaf.
pub(super) fn split(leaf: &mut Leaf) -> Option<Leaf> {
    let entries = len(leaf);
    if entries <= COUNT_MAX && (leaf.total() <= BYTES_MAX || entries < 4) {
        return None;
    }
    let at = offsets(leaf).nth(entries / 2).expect("a middle entry");
    let mut right = new();
    right.pack.splice(HEADER, 0, &[&leaf.pack.bytes()[at..]]);
    set_len(&mut right, entries - entries / 2);
    leaf.pack.splice(at, leaf.total() - at, &[]);
    set_len(leaf, entries / 2);
    if let Some(long) = leaf.long.take() {
        right.adopt(HEADER, &long.0);
        leaf.adopt(HEADER, &long.0);
    }
    Some(right)
}

/// Whether two neighbours can merge without soon having to split again.
pub(super) fn fits_with(left: &Leaf, right: &Leaf) -> bool {
    may_fit(len(left) + len(right)) && left.total() + right.total() <= BYTES_MAX / 2
}

/// Whether two neighbours with this many entries in total can merge, ignoring their byte size.
pub(super) fn may_fit(entries: usize) -> bool {
    entries <= COUNT_MAX / 2
}

pub(super) fn merge(left: &mut Leaf, right: &Leaf) {
    let end = left.total();
    left.pack.splice(end, 0, &[&right.pack.bytes()[HEADER..]]);
    left.adopt(end, right.long_members());
    set_len(left, len(left) + len(right));
}
