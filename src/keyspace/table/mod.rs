//! The hash table of one slot: cache-line buckets in the order of the keys' hashes.
//!
//! A key's bucket is its hash, taken as a fraction of one, times the number of buckets. So any
//! number of buckets works, and tables grow by only a quarter, which keeps them well filled. Bucket
//! order is hash order at every size, so a resize is one linear pass.
//!
//! - A small table is one array, and is resized at once.
//! - A big table is a list of segments, and is resized incrementally. Keys below a frontier in hash
//!   space are in the new list, and the others in the old one. Every write advances the frontier a
//!   little. Segments are allocated and freed as it moves, so there are never two full tables.
//! - A scan's cursor is a position in hash space. The scan emits the whole bucket that contains the
//!   position and continues at that bucket's end. A key that stays in the table is therefore
//!   returned, whatever resizes happen in between.
//!
//! A position has [`POSITION_BITS`] bits. The table uses no further bits of a hash to choose a
//! bucket, so every bucket boundary is a position. Up to [`COARSE_MAX`] buckets, the same 16 bits
//! serve as position and tag. A word's tag then determines its bucket, and a resize need not read
//! the entries. In larger tables the tag is the hash's low bits.

mod big;
mod bucket;
mod defrag;
mod prefetch;

use big::Big;
use bucket::Bucket;
pub(super) use bucket::Spot;

use super::entry::{Entry, EntryMut, EntryRef, Word};
use crate::base::KeyHasher;
use crate::types::memory::allocated;

/// The number of hash bits that determine the order of keys. The largest possible table still has
/// 500 positions per bucket.
pub const POSITION_BITS: u32 = 39;
/// Up to this many buckets, 16 bits of the hash serve as both position and tag. At 256 buckets of
/// six keys, one lookup in forty finds another key with the same tag. Tests use a lower limit so
/// that they cover every representation.
const COARSE_MAX: usize = if cfg!(test) { 4 } else { 256 };
/// Tables up to this size are resized at once (6,000 keys: 0.1 ms). Also the size of a segment.
const SMALL_MAX: usize = if cfg!(test) { 8 } else { 1024 };
/// The average number of keys per bucket above which a table grows. On average 6.3 of seven words
/// are used, and one key in ten is in a tail. That costs 11.8 bytes per key; growing at six would
/// cost 13.8.
const LOAD_MAX: usize = bucket::WORDS;
/// A random draw picks one of this many positions in a chain. One chain in a thousand is longer.
const DRAWN_MAX: usize = 16;
/// The number of buckets that each write moves during the resize of a big table. Growing by a
/// quarter leaves room for 1.75 inserts per bucket, so one would suffice; two halve the duration.
const STEP_BUCKETS: usize = 2;

/// The bits of a hash that a table of a given size uses for position and tag.
#[derive(Clone, Copy)]
struct Scheme {
    position_mask: u64,
    tag_shift: u32,
}

impl Scheme {
    #[inline]
    fn of(buckets: usize) -> Scheme {
        if buckets <= COARSE_MAX { COARSE } else { FINE }
    }

    #[inline]
    fn tag(self, hash: u64) -> u16 {
        (hash >> self.tag_shift) as u16
    }

    #[inline]
    fn bucket(self, hash: u64, buckets: usize) -> usize {
        ((u128::from(hash & self.position_mask) * buckets as u128) >> 64) as usize
    }

    /// The first position in a bucket.
    fn start(self, bucket: usize, buckets: usize) -> u64 {
        let bits = self.position_mask.count_ones();
        let start = ((bucket as u128) << bits).div_ceil(buckets as u128) as u64;
        start << (POSITION_BITS - bits)
    }
}

const COARSE: Scheme = Scheme { position_mask: 0xffff << 48, tag_shift: 48 };
const FINE: Scheme = Scheme { position_mask: !0 << (64 - POSITION_BITS), tag_shift: 0 };

/// The smallest hash at a position.
#[inline]
fn hash_at(position: u64) -> u64 {
    position << (64 - POSITION_BITS)
}

/// The position of a hash.
#[inline]
pub(super) fn position_of(hash: u64) -> u64 {
    hash >> (64 - POSITION_BITS)
}

/// The next larger number of buckets. It fills a size class of the allocator, so no memory is
/// wasted.
fn grown(buckets: usize) -> usize {
    allocated((buckets + 1) * size_of::<Bucket>()) / size_of::<Bucket>()
}

/// The number of buckets for `keys` keys, with some room to grow.
fn fitting(keys: usize) -> usize {
    if keys == 0 { 0 } else { grown((keys + keys / 8) / LOAD_MAX) }
}

/// Whether a table should shrink.
fn is_sparse(keys: usize, buckets: usize) -> bool {
    keys < buckets * LOAD_MAX / 3
}

fn buckets(count: usize) -> Box<[Bucket]> {
    let mut buckets = Vec::with_capacity(count);
    buckets.resize_with(count, || Bucket::EMPTY);
    buckets.into_boxed_slice()
}

enum Repr {
    Small(Box<[Bucket]>),
    Big(Box<Big>),
}

/// The hash table that holds the entries of one slot.
pub struct Table {
    repr: Repr,
    keys: u32,
    /// The total number of tails.
    chained: u32,
}

impl Default for Table {
    fn default() -> Table {
        Table { repr: Repr::Small(Box::default()), keys: 0, chained: 0 }
    }
}

impl Table {
    /// Number of keys.
    #[inline]
    #[must_use]
    pub fn len(&self) -> usize {
        self.keys as usize
    }

    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.keys == 0
    }

    /// Bytes of the buckets, as the allocator rounds them. O(1).
    #[must_use]
    pub fn bytes(&self) -> usize {
        let arrays = match &self.repr {
            Repr::Small(array) => allocated(size_of_val::<[Bucket]>(array)),
            Repr::Big(big) => big.bytes(),
        };
        arrays + self.chained as usize * bucket::TAIL_BYTES
    }

    #[inline]
    fn head(&self, hash: u64) -> Option<(&Bucket, u16)> {
        match &self.repr {
            Repr::Small(array) => {
                let scheme = Scheme::of(array.len());
                let bucket = array.get(scheme.bucket(hash, array.len()))?;
                Some((bucket, scheme.tag(hash)))
            }
            Repr::Big(big) => Some((big.bucket(hash), FINE.tag(hash))),
        }
    }

    #[inline]
    fn head_mut(&mut self, hash: u64) -> Option<(&mut Bucket, u16)> {
        match &mut self.repr {
            Repr::Small(array) => {
                let scheme = Scheme::of(array.len());
                let count = array.len();
                let bucket = array.get_mut(scheme.bucket(hash, count))?;
                Some((bucket, scheme.tag(hash)))
            }
            Repr::Big(big) => Some((big.bucket_mut(hash), FINE.tag(hash))),
        }
    }

    #[inline]
    #[must_use]
    pub fn find(&self, hash: u64, key: &[u8]) -> Option<EntryRef<'_>> {
        let (bucket, tag) = self.head(hash)?;
        bucket.find(tag, key)
    }

    /// A key's position, for [`Table::at`] and [`Table::at_mut`]. It is valid until the table
    /// changes.
    #[inline]
    pub(super) fn locate(&self, hash: u64, key: &[u8]) -> Option<Spot> {
        self.search(hash, key).map(|(spot, _)| spot)
    }

    /// Like [`Table::locate`], and also returns the entry.
    #[inline(always)]
    pub(super) fn search(&self, hash: u64, key: &[u8]) -> Option<(Spot, EntryRef<'_>)> {
        let (bucket, tag) = self.head(hash)?;
        bucket.locate(tag, key)
    }

    /// Like [`Table::locate`], by the hash alone.
    pub(super) fn locate_hash(&self, hash: u64, hasher: &KeyHasher) -> Option<Spot> {
        let (bucket, tag) = self.head(hash)?;
        bucket.locate_entry(tag, |entry| hasher.hash(entry.key()) == hash)
    }

    #[inline]
    pub(super) fn at(&self, hash: u64, spot: Spot) -> EntryRef<'_> {
        let (bucket, _) = self.head(hash).expect("the position came from this table");
        bucket.entry(spot)
    }

    #[inline(always)]
    pub(super) fn at_mut(&mut self, hash: u64, spot: Spot) -> EntryMut<'_> {
        let (bucket, _) = self.head_mut(hash).expect("the position came from this table");
        bucket.entry_mut(spot)
    }

    #[inline]
    pub fn find_mut(&mut self, hash: u64, key: &[u8]) -> Option<EntryMut<'_>> {
        let (bucket, tag) = self.head_mut(hash)?;
        let (spot, _) = bucket.locate(tag, key)?;
        Some(bucket.entry_mut(spot))
    }

    /// Adds an entry whose key is not in the table. Amortised O(1); no single call moves more than
    /// [`SMALL_MAX`] buckets.
    pub fn insert(&mut self, hash: u64, entry: Entry, hasher: &KeyHasher) -> EntryMut<'_> {
        self.grow_if_full(hasher);
        self.keys += 1;
        let (bucket, tag) = match &mut self.repr {
            Repr::Small(array) => {
                let scheme = Scheme::of(array.len());
                let count = array.len();
                (&mut array[scheme.bucket(hash, count)], scheme.tag(hash))
            }
            Repr::Big(big) => (big.bucket_mut(hash), FINE.tag(hash)),
        };
        let (spot, chained) = bucket.push(Word::new(entry, tag));
        self.chained += u32::from(chained);
        bucket.entry_mut(spot)
    }

    /// Removes an entry. Amortised O(1), with the same bound as [`Table::insert`].
    pub fn remove(&mut self, hash: u64, key: &[u8], hasher: &KeyHasher) -> Option<Entry> {
        let spot = self.locate(hash, key)?;
        let entry = self.remove_at(hash, spot);
        self.shrink_if_sparse(hasher);
        Some(entry)
    }

    pub(super) fn remove_at(&mut self, hash: u64, spot: Spot) -> Entry {
        let (bucket, _) = self.head_mut(hash).expect("the position came from this table");
        let (entry, freed) = bucket.remove(spot);
        self.keys -= 1;
        self.chained -= u32::from(freed);
        entry
    }

    /// Calls `each` for every entry of the bucket that contains `position`. Returns the start of
    /// the next bucket, or `None` after the last.
    #[inline]
    pub fn scan(&self, position: u64, each: impl FnMut(EntryRef<'_>)) -> Option<u64> {
        if let Some((bucket, _)) = self.head(hash_at(position)) {
            bucket.prefetch_all();
            bucket.each(each);
        }
        self.after(position)
    }

    /// Calls `each` for every entry. If the table has only one bucket, prefetching is left to the
    /// caller.
    #[inline(always)]
    pub(super) fn each(&self, mut each: impl FnMut(EntryRef<'_>)) {
        if let Repr::Small(array) = &self.repr
            && let [bucket] = &**array
        {
            return bucket.each(each);
        }
        let mut next = Some(0);
        while let Some(at) = next {
            next = self.scan(at, &mut each);
        }
    }

    /// Calls `each` for every entry of the bucket that `hash` selects, without prefetching.
    #[inline]
    pub(super) fn each_in_bucket(&self, hash: u64, each: impl FnMut(EntryRef<'_>)) {
        if let Some((bucket, _)) = self.head(hash) {
            bucket.each(each);
        }
    }

    /// Calls `each` for every entry whose key has this hash.
    pub(super) fn each_with_hash(
        &self,
        hash: u64,
        hasher: &KeyHasher,
        each: impl FnMut(EntryRef<'_>),
    ) {
        let Some((bucket, wanted)) = self.head(hash) else { return };
        let tagged = bucket.entries().filter_map(|(tag, entry)| (tag == wanted).then_some(entry));
        tagged.filter(|entry| hasher.hash(entry.key()) == hash).for_each(each);
    }

    /// The start of the bucket after the one that contains `position`.
    #[inline]
    pub(super) fn after(&self, position: u64) -> Option<u64> {
        match &self.repr {
            Repr::Small(array) if array.len() == 1 => None,
            Repr::Small(array) => {
                let scheme = Scheme::of(array.len());
                let next = scheme.bucket(hash_at(position), array.len()) + 1;
                (next < array.len()).then(|| scheme.start(next, array.len()))
            }
            Repr::Big(big) => big.after(position),
        }
    }

    /// Like [`Table::scan`], and removes the entries for which `gone` returns true. It does not
    /// resize, so that a pass over the table terminates; call [`Table::shrink_if_sparse`]
    /// afterwards.
    pub fn sweep(
        &mut self,
        position: u64,
        mut gone: impl FnMut(EntryRef<'_>) -> bool,
        mut taken: impl FnMut(Entry),
    ) -> Option<u64> {
        let hash = hash_at(position);
        let mut index = 0;
        if let Some((bucket, _)) = self.head(hash) {
            bucket.prefetch_all();
        }
        while let Some((bucket, _)) = self.head(hash)
            && let Some(entry) = bucket.nth_entry(index)
        {
            if gone(entry) {
                let spot = Spot::nth(index);
                taken(self.remove_at(hash, spot)); // the last entry now stands at `index`
            } else {
                index += 1;
            }
        }
        self.after(position)
    }

    /// A random entry, with roughly uniform probability. `draw` yields random numbers. Expected
    /// O(1).
    pub fn random(&self, mut draw: impl FnMut() -> u64) -> Option<EntryRef<'_>> {
        if self.is_empty() {
            return None;
        }
        // Each try picks any given entry with probability 1 / (buckets × DRAWN_MAX), unless its
        // chain is longer than DRAWN_MAX, which a good hash makes rare.
        for _ in 0..200 {
            let (bucket, _) = self.head(draw())?;
            let index = (draw() >> 32) as usize % DRAWN_MAX;
            if let Some(entry) = bucket.nth_entry(index) {
                return Some(entry);
            }
        }
        // The table is nearly empty, so use the first non-empty bucket after a random position.
        let mut position = draw() >> (64 - POSITION_BITS);
        loop {
            let (bucket, _) = self.head(hash_at(position))?;
            let count = bucket.count();
            if count > 0 {
                return bucket.nth_entry(draw() as usize % count);
            }
            position = self.after(position).unwrap_or(0);
        }
    }

    /// Reserves room for `keys` keys in an empty table, up to the size of a small table.
    pub(super) fn reserve(&mut self, keys: usize) {
        let count = fitting(keys.min(SMALL_MAX * LOAD_MAX)).min(SMALL_MAX);
        match &mut self.repr {
            Repr::Small(array) if self.keys == 0 && array.len() < count => *array = buckets(count),
            Repr::Small(_) | Repr::Big(_) => {}
        }
    }

    /// Grows the table if it has no room for one more key, and advances a resize in progress.
    #[inline]
    fn grow_if_full(&mut self, hasher: &KeyHasher) {
        match &mut self.repr {
            Repr::Small(array) if self.keys as usize >= array.len() * LOAD_MAX => {
                let count = grown(array.len());
                self.resize(count, hasher);
            }
            Repr::Small(_) => {}
            Repr::Big(big) => {
                if self.keys as usize >= big.target() * LOAD_MAX {
                    big.begin(grown(big.target()));
                }
                self.step(STEP_BUCKETS, hasher);
            }
        }
    }

    /// Shrinks the table if it is sparse, and advances a resize in progress.
    pub fn shrink_if_sparse(&mut self, hasher: &KeyHasher) {
        let keys = self.keys as usize;
        match &mut self.repr {
            Repr::Small(array) => {
                let sparse = is_sparse(keys, array.len()) && array.len() > 1;
                if sparse || (keys == 0 && !array.is_empty()) {
                    self.resize(fitting(keys), hasher);
                }
            }
            Repr::Big(big) => {
                if is_sparse(keys, big.target()) {
                    // Shrink no further incrementally: by this size the table is one array again.
                    big.begin(fitting(keys).max(COARSE_MAX + 1));
                }
                self.step(STEP_BUCKETS, hasher);
            }
        }
    }

    /// Whether a resize of a big table is in progress or due.
    #[inline]
    #[must_use]
    pub fn has_steps_left(&self) -> bool {
        let Repr::Big(big) = &self.repr else { return false };
        big.is_moving() || is_sparse(self.len(), big.target())
    }

    /// Advances the resize of a big table by `count` buckets. Returns whether work remains.
    pub fn step(&mut self, count: usize, hasher: &KeyHasher) -> bool {
        let Repr::Big(big) = &mut self.repr else { return false };
        for _ in 0..count {
            let (freed, added) = big.move_bucket(hasher);
            self.chained = self.chained + added - freed;
        }
        if let Some(array) = big.take_small() {
            self.repr = Repr::Small(array);
        }
        matches!(&self.repr, Repr::Big(big) if big.is_moving())
    }

    fn resize(&mut self, count: usize, hasher: &KeyHasher) {
        let Repr::Small(array) = &mut self.repr else { return };
        if count > SMALL_MAX {
            let mut big = Big::new(std::mem::take(array));
            big.begin(count);
            self.repr = Repr::Big(Box::new(big));
            return;
        }
        let mut old = std::mem::replace(array, buckets(count));
        let scheme = Scheme::of(count);
        let tags_suffice = old.len() <= COARSE_MAX && count <= COARSE_MAX;
        let mut chained = 0;
        for index in 0..old.len() {
            if !tags_suffice && let Some(next) = old.get(index + 1) {
                next.prefetch_all();
            }
            old[index].drain(|tag, entry| {
                let hash = if tags_suffice {
                    u64::from(tag) << COARSE.tag_shift
                } else {
                    hasher.hash(entry.view().key())
                };
                let word = Word::new(entry, scheme.tag(hash));
                chained += u32::from(array[scheme.bucket(hash, count)].push(word).1);
            });
        }
        self.chained = chained;
    }

    /// Asserts every invariant; for tests.
    pub fn check(&self, hasher: &KeyHasher) {
        let mut keys = 0;
        let mut chained = 0;
        let mut see = |bucket: &Bucket, scheme: Scheme, home: &dyn Fn(u64) -> bool| {
            bucket.check();
            chained += bucket.tail_count();
            for (tag, entry) in bucket.entries() {
                let hash = hasher.hash(entry.key());
                assert_eq!(tag, scheme.tag(hash), "a word's tag is its key's");
                assert!(home(hash), "a key is in the bucket that is looked up");
                keys += 1;
            }
        };
        match &self.repr {
            Repr::Small(array) => {
                let scheme = Scheme::of(array.len());
                for (index, bucket) in array.iter().enumerate() {
                    see(bucket, scheme, &|hash| scheme.bucket(hash, array.len()) == index);
                }
            }
            Repr::Big(big) => big.each_bucket(|bucket| {
                see(bucket, FINE, &|hash| std::ptr::eq(big.bucket(hash), bucket));
            }),
        }
        assert_eq!(keys, self.len(), "the number of keys is right");
        assert_eq!(chained, self.chained as usize, "the number of tails is right");
    }
}

#[cfg(test)]
mod tests;
