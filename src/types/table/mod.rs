//! The hash table behind big hashes and sets. Keys and values are byte strings; in sets the values
//! are empty.
//!
//! It uses extendible hashing over [`Segment`]s. A segment holds all keys whose hashes share a
//! prefix of `depth` bits, at most about a thousand, in one arena. A full segment splits in two,
//! and a sparse one merges with its buddy. The work of one insertion is therefore bounded by one
//! segment, however large the table is.
//!
//! # Invariants (asserted by [`Table::check`])
//! - `segments` and `starts` have `2^depth` entries. A segment of depth `d` covers `2^(depth - d)`
//!   consecutive entries. It is stored in the first of them, and the others are `None`. In
//!   `starts`, each of them holds the index of the first.
//! - Segments, and the buckets in a segment, are in hash order. A scan cursor is a position in hash
//!   space, which does not depend on how the table is divided. A key that is present during a whole
//!   scan is therefore returned once, despite any splits, merges and growth.

mod defragment;
mod element;
mod iter;
mod larges;
mod segment;

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::base::{KeyHasher, Rng, same_bytes};
use crate::types::compact::prefetch;
use crate::types::memory::allocated;
use crate::types::packed::Shared;
use crate::types::sample::Selection;
pub use iter::Iter;
use segment::{Found, INLINE_MAX, MERGE_COUNT, POSITION_BITS, Segment};

/// The most elements and heap bytes of a [tiny](Table::is_tiny) table.
const TINY_LEN: usize = 16;
const TINY_BYTES: usize = 2560;

/// At most so many elements lie between two round scan positions on average.
const ELEMENTS_PER_STEP_MAX: usize = 2;

/// The most elements that a table is [presized](Table::presized) for.
const PRESIZED_MAX: usize = 1 << 18;

/// A big hash's fields with their values, or a big set's members.
///
/// A clone shares the segments (copy-on-write): it increments one reference count per segment, and
/// a later write copies only its own segment. A snapshot of a table that is being written therefore
/// stalls no client.
#[derive(Clone)]
pub struct Table {
    hasher: KeyHasher,
    segments: Vec<Option<Arc<Segment>>>,
    /// For each directory entry, the index of its segment. This avoids a search loop with an
    /// unpredictable branch.
    starts: Vec<u32>,
    depth: u32,
    /// The number of segments whose depth equals the table's. At zero, the directory can be halved.
    deepest: usize,
    len: usize,
    /// Heap bytes of all segments.
    segment_bytes: usize,
    /// Heap bytes of the directory.
    directory_bytes: usize,
}

impl Table {
    /// Longer keys and values are stored out of line, unless the table has a lower limit for keys.
    pub const INLINE_MAX: usize = INLINE_MAX;
    /// The number of bits of a scan position.
    pub const POSITION_BITS: u32 = POSITION_BITS;

    /// The most significant bits of a position that [`Table::scan`] returns.
    pub const ROUND_BITS_MAX: u32 = 29;

    /// A key's scan position. It is the same in all tables with the same hasher.
    #[must_use]
    pub fn position(&self, key: &[u8]) -> u64 {
        self.hasher.hash(key) >> (64 - POSITION_BITS)
    }

    #[must_use]
    pub fn hasher(&self) -> &KeyHasher {
        &self.hasher
    }

    /// An empty table with room for about `count` keys of `bytes` bytes in all.
    #[must_use]
    pub fn new(hasher: KeyHasher, count: usize, bytes: usize) -> Table {
        Table::sharing(hasher, INLINE_MAX, (count, bytes))
    }

    /// As `new`, but stores keys longer than `key_max` out of line, so that they can be shared: see
    /// [`Table::shared_key`].
    #[must_use]
    pub fn sharing(hasher: KeyHasher, key_max: usize, (count, bytes): (usize, usize)) -> Table {
        let segment = Arc::new(Segment::new(0, key_max, count, bytes));
        let segment_bytes = segment.heap_bytes();
        let segments = vec![Some(segment)];
        let starts = vec![0];
        let directory_bytes = directory_bytes(segments.len());
        let depth = 0;
        let deepest = 1;
        let len = 0;
        Table { hasher, segments, starts, depth, deepest, len, segment_bytes, directory_bytes }
    }

    /// An empty table whose segments take `count` elements without splitting. `bytes` is a lower
    /// bound of the size of their keys and values, excluding those that are stored out of line.
    /// The count may be untrusted: the table then takes at most a few megabytes.
    #[must_use]
    pub fn presized(hasher: KeyHasher, key_max: usize, (count, bytes): (usize, usize)) -> Table {
        let reserved = count.min(PRESIZED_MAX);
        let bytes = bytes / count.max(1) * reserved;
        let depth = Segment::depth_for(reserved, bytes);
        let new = |_| Some(Arc::new(Segment::presized(depth, key_max, reserved, bytes)));
        let segments: Vec<_> = (0..1_u32 << depth).map(new).collect();
        Table {
            hasher,
            starts: (0..1 << depth).collect(),
            depth,
            deepest: segments.len(),
            len: 0,
            segment_bytes: segments.iter().flatten().map(|segment| segment.heap_bytes()).sum(),
            directory_bytes: directory_bytes(segments.len()),
            segments,
        }
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Heap bytes behind the table, its own block excluded.
    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        self.segment_bytes + self.directory_bytes
    }

    /// Whether the table has shrunk so far that a listpack should replace it. The limits are well
    /// below those of `Form::Wide`, so that a collection does not alternate between the two.
    #[inline]
    #[must_use]
    pub fn is_tiny(&self) -> bool {
        self.len <= TINY_LEN && self.heap_bytes() <= TINY_BYTES
    }

    /// Which segment covers `hash`.
    #[inline]
    fn home(&self, hash: u64) -> usize {
        self.starts[((hash >> 1) >> (63 - self.depth)) as usize] as usize
    }

    #[inline]
    fn segment(&self, index: usize) -> &Segment {
        self.segments[index].as_deref().expect("a segment is stored at its start")
    }

    #[inline]
    fn segment_mut(&mut self, index: usize) -> &mut Segment {
        let segment = self.segments[index].as_mut().expect("a segment is stored at its start");
        Arc::make_mut(segment)
    }

    /// The number of directory entries that the segment at `index` covers.
    fn span(&self, index: usize) -> usize {
        1 << (self.depth - self.segment(index).depth())
    }

    #[inline]
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<&[u8]> {
        let hash = self.hasher.hash(key);
        self.segment(self.home(hash)).get(hash, key)
    }

    /// The shared string of an existing key, if it is stored out of line.
    #[must_use]
    pub fn shared_key(&self, key: &[u8]) -> Option<&Shared> {
        let hash = self.hasher.hash(key);
        self.segment(self.home(hash)).shared_key(hash, key)
    }

    /// Prefetches the memory that lookups of these hashes will read. Step 0 fetches the segments,
    /// and later steps fetch their contents. Returns whether there are more steps.
    #[inline]
    pub fn prefetch(&self, step: usize, hashes: &[u64]) -> bool {
        let segments = hashes.iter().map(|&hash| (self.segment(self.home(hash)), hash));
        let Some(step) = step.checked_sub(1) else {
            for (segment, _) in segments {
                prefetch(segment);
                prefetch((&raw const *segment).wrapping_byte_add(64));
            }
            return true;
        };
        segments.fold(false, |more, (segment, hash)| segment.prefetch(step, hash) || more)
    }

    /// Sets the key's value to the result of calling `next` with its current value. `None` leaves
    /// it unchanged.
    #[inline]
    pub fn update<V: AsRef<[u8]>>(
        &mut self,
        key: &[u8],
        next: impl FnOnce(Option<&[u8]>) -> Option<V>,
    ) {
        let hash = self.hasher.hash(key);
        let index = self.home(hash);
        let segment = self.segment(index);
        let found = segment.find(hash, key);
        if let Some(value) = next(found.map(|found| segment.value(found))) {
            self.put(index, found, (hash, key), value.as_ref());
        }
    }

    /// Sets the key's value; true if the key is new.
    #[inline]
    pub fn insert(&mut self, key: &[u8], value: &[u8]) -> bool {
        let hash = self.hasher.hash(key);
        let index = self.home(hash);
        let segment = self.segment(index);
        let found = segment.find(hash, key);
        if found.is_some_and(|found| same_bytes(segment.value(found), value)) {
            return false;
        }
        self.put(index, found, (hash, key), value)
    }

    /// Sets a key's value. `found` is the result of looking it up in its segment, at `index`.
    #[inline]
    fn put(
        &mut self,
        mut index: usize,
        mut found: Option<Found>,
        (hash, key): (u64, &[u8]),
        value: &[u8],
    ) -> bool {
        if let Some(segment) = self.segments[index].as_mut().and_then(Arc::get_mut) {
            match found {
                Some(found) if segment.overwrite_inline(found, value) => return false,
                None if segment.append_in_place(hash, key, value) => {
                    self.len += 1;
                    return true;
                }
                _ => {}
            }
        }
        let new = found.is_none();
        loop {
            let hasher = self.hasher.clone();
            // Measure first: the copy of a shared segment may have a smaller capacity.
            let before = self.segment(index).heap_bytes();
            let segment = self.segment_mut(index);
            let done = segment.put(found, (hash, key), value, &hasher);
            let after = segment.heap_bytes();
            self.segment_bytes = self.segment_bytes - before + after;
            if done {
                self.len += usize::from(new);
                return new;
            }
            self.split(index);
            index = self.home(hash);
            found = self.segment(index).find(hash, key);
        }
    }

    /// Removes the key; true if it was there.
    pub fn remove(&mut self, key: &[u8]) -> bool {
        let hash = self.hasher.hash(key);
        let index = self.home(hash);
        let hasher = self.hasher.clone();
        let before = self.segment(index).heap_bytes();
        let segment = self.segment_mut(index);
        let removed = segment.remove(hash, key, &hasher);
        let after = segment.heap_bytes();
        let sparse = segment.count() < MERGE_COUNT;
        self.segment_bytes = self.segment_bytes - before + after;
        if removed {
            self.len -= 1;
            // Merge repeatedly: the next buddy may be empty, and then no removal from it would ever
            // trigger the merge.
            while sparse && self.merge(self.home(hash)) {}
        }
        removed
    }

    fn split(&mut self, index: usize) {
        if self.segment(index).depth() == self.depth {
            let places = self.segments.len() * 2;
            let old = std::mem::replace(&mut self.segments, Vec::with_capacity(places));
            for segment in old {
                self.segments.extend([segment, None]);
            }
            self.starts = (0..places).map(|place| self.starts[place / 2] * 2).collect();
            self.directory_bytes = directory_bytes(self.segments.len());
            self.depth += 1;
            self.deepest = 0;
            return; // The caller retries with the segment's new index.
        }
        let half = self.span(index) / 2;
        let whole = self.segments[index].take().expect("a segment is stored at its start");
        self.segment_bytes -= whole.heap_bytes();
        for (place, segment) in
            [index, index + half].into_iter().zip(Arc::unwrap_or_clone(whole).split(&self.hasher))
        {
            self.segment_bytes += segment.heap_bytes();
            self.deepest += usize::from(segment.depth() == self.depth);
            self.segments[place] = Some(Arc::new(segment));
            self.starts[place..place + half].fill(place as u32);
        }
    }

    /// Merges the segment at `index` with its buddy if both are sparse. Halves the directory if no
    /// segment needs its full depth. Returns whether it merged them.
    fn merge(&mut self, index: usize) -> bool {
        if self.segment(index).depth() == 0 {
            return false;
        }
        let (low, high) = (index & !self.span(index), index | self.span(index));
        let [Some(one), Some(two)] = [low, high].map(|place| self.segments[place].as_deref())
        else {
            return false;
        };
        if one.depth() != two.depth() || !one.fits_with(two) {
            return false;
        }
        let depth = one.depth();
        let [one, two] = [low, high].map(|place| self.segments[place].take());
        let pair = one.zip(two).expect("both were just seen");
        self.segment_bytes -= pair.0.heap_bytes() + pair.1.heap_bytes();
        self.deepest -= if depth == self.depth { 2 } else { 0 };
        let [one, two] = [pair.0, pair.1].map(Arc::unwrap_or_clone);
        let merged = Arc::new(one.merge(two, &self.hasher));
        self.segment_bytes += merged.heap_bytes();
        self.segments[low] = Some(merged);
        let span = self.span(low);
        self.starts[low..low + span].fill(low as u32);
        while self.deepest == 0 && self.depth > 0 {
            self.depth -= 1;
            self.segments = self.segments.drain(..).step_by(2).collect();
            self.starts = self.starts.iter().step_by(2).map(|start| start / 2).collect();
            self.directory_bytes = directory_bytes(self.segments.len());
            self.deepest =
                self.segments.iter().flatten().filter(|one| one.depth() == self.depth).count();
        }
        true
    }

    /// Calls `emit` with about `count` elements: exactly those from the position `cursor` to the
    /// returned one, which is 0 at the end. That position is *round*: it has only as many
    /// significant bits as the table's size requires, so that a client's cursor can be small.
    pub fn scan(&self, cursor: u64, count: usize, mut emit: impl FnMut(&[u8], &[u8])) -> u64 {
        let mut left = count;
        let mut at = self.scan_buckets(cursor, 1, |key, value| {
            if self.position(key) >= cursor {
                left = left.saturating_sub(1);
                emit(key, value);
            }
        });
        if at > 0 && left > 0 {
            at = self.scan_buckets(at, left, &mut emit);
        }
        let bits = self.len.div_ceil(ELEMENTS_PER_STEP_MAX).next_power_of_two().ilog2();
        let end = at.next_multiple_of(1 << (POSITION_BITS - bits.min(Table::ROUND_BITS_MAX)));
        while (1..end).contains(&at) {
            at = self.scan_buckets(at, 1, |key, value| {
                if self.position(key) < end {
                    emit(key, value);
                }
            });
        }
        end % (1 << POSITION_BITS)
    }

    /// Calls `emit` with the elements of whole buckets, from that of the position `cursor` on,
    /// until at least `count` were emitted (or ten times as many buckets visited). Returns the
    /// start of the next bucket, or 0 at the end.
    pub fn scan_buckets(
        &self,
        cursor: u64,
        count: usize,
        mut emit: impl FnMut(&[u8], &[u8]),
    ) -> u64 {
        let mut position = cursor;
        let mut emitted = 0;
        let mut visited = 0;
        while position >> POSITION_BITS == 0 {
            let index = self.home(position << (64 - POSITION_BITS));
            let segment = self.segment(index);
            let start = (index as u64) << (POSITION_BITS - self.depth);
            let mut bucket = segment.bucket(position << (64 - POSITION_BITS));
            while bucket < segment.buckets() {
                for (key, value) in segment.chain(bucket) {
                    emit(key, value);
                    emitted += 1;
                }
                bucket += 1;
                visited += 1;
                if emitted >= count || visited >= count.saturating_mul(10) {
                    break;
                }
            }
            position = start + segment.bucket_start(bucket);
            if emitted >= count || visited >= count.saturating_mul(10) {
                break;
            }
        }
        if position >> POSITION_BITS == 0 { position } else { 0 }
    }

    /// A random element, approximately uniform. `None` if the table is empty.
    pub fn random(&self, rng: &mut Rng) -> Option<(&[u8], &[u8])> {
        /// Chains are rarely longer than this. Shorter ones are rejected in proportion (rejection
        /// sampling), so that their elements are not favoured.
        const USUAL_CHAIN: usize = 4;
        if self.len == 0 {
            return None;
        }
        loop {
            let segment = self.segment(self.home(rng.next_u64()));
            let bucket = rng.index(segment.buckets());
            let length = segment.chain(bucket).count();
            if length > 0 {
                let nth = rng.index(length.max(USUAL_CHAIN));
                if let Some(element) = segment.chain(bucket).nth(nth) {
                    return Some(element);
                }
            }
        }
    }

    /// Emits `count` distinct random elements, or all elements if there are fewer.
    pub fn sample(&self, count: usize, rng: &mut Rng, mut emit: impl FnMut(&[u8], &[u8])) {
        /// If at least 1/`WALK_SHARE` of the elements are wanted, a full pass is cheaper than
        /// random picks.
        const WALK_SHARE: usize = 4;
        if count.saturating_mul(WALK_SHARE) < self.len {
            let mut seen = BTreeSet::new();
            while seen.len() < count {
                let (key, value) = self.random(rng).expect("more elements than wanted");
                if seen.insert(key) {
                    emit(key, value);
                }
            }
            return;
        }
        let mut selection = Selection::new(count, self.len);
        self.iter().filter(|_| selection.take(rng)).for_each(|(key, value)| emit(key, value));
    }

    /// Asserts the invariants.
    pub fn check(&self) {
        assert_eq!(self.segments.len(), 1 << self.depth, "directory size");
        assert_eq!(self.starts.len(), self.segments.len(), "directory size");
        let mut index = 0;
        let mut len = 0;
        let mut bytes = 0;
        let mut deepest = 0;
        while index < self.segments.len() {
            let segment = self.segment(index);
            let span = self.span(index);
            assert_eq!(index & (span - 1), 0, "a segment begins where its prefix does");
            assert!(self.segments[index + 1..index + span].iter().all(Option::is_none));
            assert!(self.starts[index..index + span].iter().all(|start| *start == index as u32));
            segment.check(&self.hasher);
            for (key, _) in (0..segment.buckets()).flat_map(|bucket| segment.chain(bucket)) {
                assert_eq!(self.home(self.hasher.hash(key)), index, "a key is in its segment");
            }
            len += segment.count();
            bytes += segment.heap_bytes();
            deepest += usize::from(segment.depth() == self.depth);
            index += span;
        }
        assert_eq!((len, bytes, deepest), (self.len, self.segment_bytes, self.deepest));
        assert_eq!(self.directory_bytes, directory_bytes(self.segments.len()));
    }
}

/// Heap bytes of a directory.
fn directory_bytes(places: usize) -> usize {
    allocated(places * size_of::<Option<Arc<Segment>>>()) + allocated(places * size_of::<u32>())
}

#[cfg(test)]
mod tests;
