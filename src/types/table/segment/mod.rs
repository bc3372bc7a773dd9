//! A hash table segment: the elements whose hashes share a prefix, in one arena, with chained
//! buckets.
//!
//! `element.rs` defines an element's encoding. A link is an arena offset plus one, and 0 ends a
//! chain. Long keys and values are stored in [`OutOfLine`]. Replaced and removed elements remain as
//! garbage until there is enough to justify compacting the arena.

mod bulk;
mod chain;

use super::element::{self, Element, Part};
use super::larges::OutOfLine;
use crate::base::{KeyHasher, same_bytes};
use crate::types::Defrag;
use crate::types::compact::prefetch;
use crate::types::memory::allocated;
use crate::types::packed::Shared;
pub(super) use chain::{Chain, Elements};

/// A segment splits beyond this count, which bounds the cost of one insertion.
const COUNT_MAX: usize = 1024;
/// The bits of an out-of-line slot number. An element uses at most two slots, for key and value,
/// and freed slots are reused.
pub(super) const SLOT_BITS: u32 = (2 * COUNT_MAX).ilog2();
/// Below this count, a removal checks whether the segment can merge with its buddy.
pub(super) const MERGE_COUNT: usize = COUNT_MAX / 8;
/// The maximum size of an arena. Links are 16 bits wide, and one value marks the end of a chain.
const ARENA_MAX: usize = u16::MAX as usize - 1;
/// Longer keys and values are stored out of line, so an arena holds at least 80 elements. From
/// about this size, a separate block wastes less memory than an arena, which is never full.
pub(super) const INLINE_MAX: usize = 384;
/// The least number of buckets.
const BUCKETS_MIN: usize = 8;
/// Less garbage than this does not trigger a compaction by itself.
const GARBAGE_MIN: usize = 512;
/// The bytes of garbage per live element that justify copying the element.
const GARBAGE_PER_ELEMENT: usize = 32;
/// The number of a chain's elements to prefetch. Few chains are longer.
const PREFETCHED_ELEMENTS: usize = 2;
/// The maximum number of bytes to prefetch per element.
const PREFETCHED_BYTES: u32 = 128;
/// The size of the `Arc` reference counts that precede a segment.
const COUNTS: usize = 2 * size_of::<usize>();
/// The typical value size, which bounds an arena's initial capacity.
const USUAL_VALUE: usize = 128;

/// A scan position consists of this many leading bits of the hash.
pub(super) const POSITION_BITS: u32 = 41;
/// The number of hash bits after the segment's prefix that select a bucket. The others remain for
/// prefixes, which is enough for 2^24 segments.
const BUCKET_BITS: u32 = 16;

#[derive(Clone)]
pub(super) struct Segment {
    /// Bits of hash that all keys share.
    depth: u32,
    count: u32,
    /// First links of the chains.
    heads: Box<[u16]>,
    arena: Vec<u8>,
    /// Bytes of the arena that no chain reaches.
    garbage: usize,
    larges: Option<Box<OutOfLine>>,
    /// Longer keys live outside the arena.
    key_max: usize,
}

/// A key's position. It is valid until the segment changes.
#[derive(Clone, Copy)]
pub(super) struct Found {
    /// The link to the previous element of the chain, or 0 if the key is the first.
    before: u16,
    at: usize,
}

impl Segment {
    /// An empty segment for about `count` elements of `bytes` bytes in all.
    pub fn new(depth: u32, key_max: usize, count: usize, bytes: usize) -> Segment {
        let heads = vec![0; count.max(BUCKETS_MIN)].into_boxed_slice();
        let here = bytes.min(count * (key_max + USUAL_VALUE));
        let arena = Vec::with_capacity(class_of_arena(here + 4 * count));
        Segment { depth, count: 0, heads, arena, garbage: 0, larges: None, key_max }
    }

    pub fn depth(&self) -> u32 {
        self.depth
    }

    pub fn count(&self) -> usize {
        self.count as usize
    }

    pub fn buckets(&self) -> usize {
        self.heads.len()
    }

    pub fn heap_bytes(&self) -> usize {
        let larges = self.larges.as_deref();
        allocated(COUNTS + size_of::<Segment>())
            + allocated(size_of_val(&*self.heads))
            + allocated(self.arena.capacity())
            + larges.map_or(0, |larges| allocated(size_of::<OutOfLine>()) + larges.heap_bytes())
    }

    /// The bucket of `hash`: multiply-shift, so that any number of buckets is in hash order.
    #[inline]
    pub fn bucket(&self, hash: u64) -> usize {
        let position = (hash << self.depth) >> (64 - BUCKET_BITS);
        ((position * self.heads.len() as u64) >> BUCKET_BITS) as usize
    }

    /// The first scan position of `bucket`, from the start of the segment; the segment's end for
    /// the bucket after the last.
    pub fn bucket_start(&self, bucket: usize) -> u64 {
        let position = ((bucket as u64) << BUCKET_BITS).div_ceil(self.heads.len() as u64);
        position << (POSITION_BITS - BUCKET_BITS - self.depth)
    }

    pub fn chain(&self, bucket: usize) -> Chain<'_> {
        Chain { segment: self, link: self.heads[bucket] }
    }

    #[inline]
    pub fn get(&self, hash: u64, key: &[u8]) -> Option<&[u8]> {
        self.chain(self.bucket(hash))
            .find(|(name, _)| same_bytes(name, key))
            .map(|(_, value)| value)
    }

    /// Prefetches a hash's bucket, then in later steps the first elements of its chain. Returns
    /// whether there are more steps.
    #[inline]
    pub fn prefetch(&self, step: usize, hash: u64) -> bool {
        let head = &self.heads[self.bucket(hash)];
        let Some(step) = step.checked_sub(1) else {
            prefetch(head);
            return true;
        };
        let mut link = *head;
        for _ in 0..step {
            let Some(at) = usize::from(link).checked_sub(1) else { return false };
            link = u16::from_le_bytes([self.arena[at], self.arena[at + 1]]);
        }
        let Some(at) = usize::from(link).checked_sub(1) else { return false };
        self.prefetch_element(at);
        step < PREFETCHED_ELEMENTS - 1
    }

    /// Prefetches the element at `at`, assuming that it has the segment's average length.
    #[inline]
    fn prefetch_element(&self, at: usize) {
        let first = &raw const self.arena[at];
        // The cast is lossless: the arena is smaller than 64 KiB.
        let usual = self.arena.len() as u32 / self.count.max(1);
        let last = first.wrapping_add(usual.min(PREFETCHED_BYTES) as usize);
        prefetch(first);
        prefetch(last);
        if usual > 64 {
            prefetch(first.wrapping_add(64));
        }
    }

    /// Sets a key's value, given the result of its lookup. Returns false if the segment must be
    /// split first.
    pub fn put(
        &mut self,
        found: Option<Found>,
        (hash, key): (u64, &[u8]),
        value: &[u8],
        hasher: &KeyHasher,
    ) -> bool {
        if let Some(found) = found
            && (self.overwrite_inline(found, value) || self.overwrite_large(found, value))
        {
            return true;
        }
        let size = self.size(key, value);
        if (found.is_none() && self.count() == COUNT_MAX) || !self.make_room(size, hasher) {
            return false;
        }
        if found.is_some() {
            self.unlink(hash, key); // Look it up again: `make_room` may have moved it.
        } else if self.count() * 4 >= self.heads.len() * 3 {
            self.rebuild(self.heads.len() * 3 / 2, size, hasher);
        }
        self.append(hash, key, value);
        // Compact here too: `make_room` does so only when the arena is full, which takes long if
        // values are replaced by shorter ones.
        if self.garbage >= GARBAGE_MIN && self.garbage * 2 >= self.arena.len() {
            self.compact(hasher);
        }
        true
    }

    pub fn remove(&mut self, hash: u64, key: &[u8], hasher: &KeyHasher) -> bool {
        let removed = self.unlink(hash, key);
        if removed && self.is_worth_compacting() {
            self.compact(hasher);
        }
        removed
    }

    /// Whether half of the arena is garbage, or a quarter if the elements are long. A compaction
    /// costs time per element, so long elements repay it sooner.
    #[inline]
    fn is_worth_compacting(&self) -> bool {
        let parts = if self.garbage >= self.count() * GARBAGE_PER_ELEMENT { 4 } else { 2 };
        self.garbage >= GARBAGE_MIN && self.garbage * parts >= self.arena.len()
    }

    /// Drops the garbage, the spare capacity and the surplus buckets.
    fn compact(&mut self, hasher: &KeyHasher) {
        self.rebuild(self.heads.len().min(self.count() + self.count() / 2), 0, hasher);
    }

    #[inline(always)]
    pub fn find(&self, hash: u64, key: &[u8]) -> Option<Found> {
        let mut before = 0;
        let mut link = self.heads[self.bucket(hash)];
        while link != 0 {
            let at = usize::from(link) - 1;
            let element = self.read(at);
            if same_bytes(self.resolve(element.key), key) {
                return Some(Found { before, at });
            }
            before = link;
            link = element.next;
        }
        None
    }

    #[inline]
    pub fn value(&self, found: Found) -> &[u8] {
        self.resolve(self.read(found.at).value)
    }

    /// The key's shared string, if it is stored out of line.
    pub fn shared_key(&self, hash: u64, key: &[u8]) -> Option<&Shared> {
        match self.read(self.find(hash, key)?.at).key {
            Part::Here(_) => None,
            Part::Outside(slot) => self.larges.as_deref().map(|larges| larges.get(slot)),
        }
    }

    pub fn shared_key_mut(&mut self, hash: u64, key: &[u8]) -> Option<&mut Shared> {
        let Part::Outside(slot) = self.read(self.find(hash, key)?.at).key else { return None };
        self.larges.as_deref_mut().map(|larges| larges.get_mut(slot))
    }

    /// A step of defragmentation. The cursor is an out-of-line slot.
    pub fn defragment(&mut self, cursor: u64, defrag: &mut Defrag) -> u64 {
        if cursor == 0 {
            defrag.boxed_slice(&mut self.heads);
            defrag.vec(&mut self.arena);
            self.larges.iter_mut().for_each(|larges| defrag.boxed(larges));
        }
        self.larges.as_mut().map_or(0, |larges| larges.defragment(cursor, defrag))
    }

    /// Overwrites the old value in place if it is in the arena and has the same length.
    #[inline]
    pub fn overwrite_inline(&mut self, found: Found, value: &[u8]) -> bool {
        let Element { size, value: old, .. } = self.read(found.at);
        let fits = matches!(old, Part::Here(old) if old.len() == value.len());
        if fits {
            let end = found.at + size;
            self.arena[end - value.len()..end].copy_from_slice(value);
        }
        fits
    }

    /// Replaces the old value if it and the new one are large.
    fn overwrite_large(&mut self, found: Found, value: &[u8]) -> bool {
        match self.read(found.at).value {
            Part::Outside(slot) if value.len() > INLINE_MAX => {
                self.larges_mut().replace(slot, Shared::new(value));
                true
            }
            _ => false,
        }
    }

    /// An element's size in the arena.
    fn size(&self, key: &[u8], value: &[u8]) -> usize {
        let part =
            |bytes, max| if is_large(bytes, max) { Part::Outside(0) } else { Part::Here(bytes) };
        element::size(part(key, self.key_max), part(value, INLINE_MAX))
    }

    /// Ensures capacity for `size` more bytes in the arena. Returns false if that needs a split.
    fn make_room(&mut self, size: usize, hasher: &KeyHasher) -> bool {
        let needed = self.arena.len() + size;
        if needed <= self.arena.capacity() {
            return true;
        }
        if self.garbage * 4 >= self.arena.len() {
            self.rebuild(self.heads.len(), size, hasher);
            return true;
        }
        if needed > ARENA_MAX {
            return false;
        }
        self.reserve(size);
        true
    }

    /// Adds a new element. The caller has ensured the capacity.
    fn append(&mut self, hash: u64, key: &[u8], value: &[u8]) {
        let (key, value) = (self.place(key, self.key_max), self.place(value, INLINE_MAX));
        self.link(hash);
        element::push(&mut self.arena, key, value);
    }

    /// Stores a key or value out of line if it is long.
    fn place<'a>(&mut self, bytes: &'a [u8], max: usize) -> Part<'a> {
        match is_large(bytes, max) {
            true => Part::Outside(self.larges_mut().add(Shared::new(bytes))),
            false => Part::Here(bytes),
        }
    }

    /// Starts an element at the end of the arena and makes it the head of its bucket's chain.
    fn link(&mut self, hash: u64) {
        let bucket = self.bucket(hash);
        let link = u16::try_from(self.arena.len() + 1).expect("the arena is bounded");
        let next = std::mem::replace(&mut self.heads[bucket], link);
        self.arena.extend_from_slice(&next.to_le_bytes());
        self.count += 1;
    }

    fn unlink(&mut self, hash: u64, key: &[u8]) -> bool {
        let Some(Found { before, at }) = self.find(hash, key) else { return false };
        let element = self.read(at);
        let next = element.next;
        let size = element.size;
        let outside = [element.key, element.value].map(|part| match part {
            Part::Here(_) => None,
            Part::Outside(slot) => Some(slot),
        });
        outside.into_iter().flatten().for_each(|slot| drop(self.larges_mut().take(slot)));
        match usize::from(before) {
            0 => self.heads[self.bucket(hash)] = next,
            before => self.arena[before - 1..before + 1].copy_from_slice(&next.to_le_bytes()),
        }
        self.garbage += size;
        self.count -= 1;
        true
    }

    /// Copies the live elements, in hash order, to a new arena with capacity for `spare` more
    /// bytes.
    fn rebuild(&mut self, buckets: usize, spare: usize, hasher: &KeyHasher) {
        let live = self.arena.len() - self.garbage;
        let mut next = Segment::new(self.depth, self.key_max, buckets, 0);
        next.arena = Vec::with_capacity(class_of_arena(live + spare));
        let old = std::mem::replace(self, next);
        old.pour(hasher, std::slice::from_mut(self), |_| 0);
    }

    /// Moves every element to one of `targets`, which `choose` picks by its hash.
    fn pour(self, hasher: &KeyHasher, targets: &mut [Segment], choose: impl Fn(u64) -> usize) {
        let Segment { heads, arena, mut larges, .. } = self;
        // Prefetch the whole arena: the chains jump around in it, and would miss the cache.
        arena.iter().step_by(64).for_each(|byte| prefetch(byte));
        for head in heads {
            let mut link = head;
            while link != 0 {
                let at = usize::from(link) - 1;
                let Element { next, size, key, value } = element::read(&arena, at);
                link = next;
                let hash = hasher.hash(resolve(larges.as_deref(), key));
                let to = &mut targets[choose(hash)];
                to.reserve(size);
                if let (Part::Here(_), Part::Here(_)) = (key, value) {
                    to.link(hash);
                    to.arena.extend_from_slice(&arena[at + 2..at + size]);
                    continue;
                }
                let [key, value] = [key, value].map(|part| match (part, &mut larges) {
                    (Part::Outside(slot), Some(from)) => {
                        Part::Outside(to.larges_mut().add(from.take(slot)))
                    }
                    (part, _) => part,
                });
                to.link(hash);
                element::push(&mut to.arena, key, value);
            }
        }
    }

    /// Reserves `size` more bytes, rounded up to a size class.
    fn reserve(&mut self, size: usize) {
        let needed = self.arena.len() + size;
        if needed > self.arena.capacity() {
            self.arena.reserve_exact(class_of_arena(needed) - self.arena.len());
        }
    }

    /// Splits the elements by the next bit of their hashes.
    pub fn split(self, hasher: &KeyHasher) -> [Segment; 2] {
        let depth = self.depth;
        assert!(depth < POSITION_BITS - BUCKET_BITS, "hashes differ long before this depth");
        let half = (self.arena.len() - self.garbage) / 2;
        // Each half gets about two buckets per element, so it can grow by half without a rebuild.
        let buckets = self.count();
        let mut halves = [0, 1].map(|_| {
            let mut segment = Segment::new(depth + 1, self.key_max, buckets, 0);
            segment.arena = Vec::with_capacity(class_of_arena(half));
            segment
        });
        self.pour(hasher, &mut halves, |hash| ((hash << depth) >> 63) as usize);
        halves
    }

    /// Whether one segment could comfortably hold both.
    pub fn fits_with(&self, other: &Segment) -> bool {
        let live = |segment: &Segment| segment.arena.len() - segment.garbage;
        self.count() + other.count() <= MERGE_COUNT * 2 && live(self) + live(other) <= ARENA_MAX / 2
    }

    pub fn merge(self, other: Segment, hasher: &KeyHasher) -> Segment {
        let count = self.count() + other.count();
        let mut merged = Segment::new(self.depth - 1, self.key_max, count, 0);
        self.pour(hasher, std::slice::from_mut(&mut merged), |_| 0);
        other.pour(hasher, std::slice::from_mut(&mut merged), |_| 0);
        merged
    }

    fn larges_mut(&mut self) -> &mut OutOfLine {
        self.larges.get_or_insert_default()
    }

    #[inline]
    fn resolve<'a>(&'a self, part: Part<'a>) -> &'a [u8] {
        resolve(self.larges.as_deref(), part)
    }

    #[inline(always)]
    fn read(&self, at: usize) -> Element<'_> {
        element::read(&self.arena, at)
    }

    /// Asserts the segment's invariants.
    pub fn check(&self, hasher: &KeyHasher) {
        let mut count = 0;
        let mut live = 0;
        let mut larges = 0;
        for bucket in 0..self.heads.len() {
            let mut link = self.heads[bucket];
            while link != 0 {
                let element = self.read(usize::from(link) - 1);
                let (key, value) = (self.resolve(element.key), self.resolve(element.value));
                assert_eq!(self.bucket(hasher.hash(key)), bucket, "an element is in its bucket");
                assert_eq!(element.size, self.size(key, value), "long parts are out of line");
                count += 1;
                live += element.size;
                larges += usize::from(is_large(key, self.key_max));
                larges += usize::from(is_large(value, INLINE_MAX));
                link = element.next;
            }
        }
        assert!(count == self.count() && count <= COUNT_MAX, "{count} elements");
        assert_eq!(live + self.garbage, self.arena.len(), "every byte is an element's or garbage");
        assert!(self.arena.capacity() <= ARENA_MAX + 1);
        match &self.larges {
            Some(slab) => slab.check(larges),
            None => assert_eq!(larges, 0),
        }
    }
}

fn is_large(bytes: &[u8], max: usize) -> bool {
    bytes.len() > max
}

#[inline]
fn resolve<'a>(larges: Option<&'a OutOfLine>, part: Part<'a>) -> &'a [u8] {
    match part {
        Part::Here(bytes) => bytes,
        Part::Outside(slot) => larges.expect("an out-of-line part exists").get(slot).bytes(),
    }
}

fn class_of_arena(bytes: usize) -> usize {
    allocated(bytes.max(64)).min(ARENA_MAX)
}
