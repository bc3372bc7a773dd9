//! A copy-on-write ordered map.
//!
//! Entries are stored in chunks, each a reference-counted sorted array. A clone increments one
//! count per chunk, and a later write copies only its own chunk. A snapshot of a collection that is
//! being written therefore stalls no client, however large the collection is.
//!
//! # Invariants (asserted by [`SortedMap::check`])
//! - No chunk is empty or has more than [`CHUNK_MAX`] entries; keys ascend over all of them.
//! - Except for the first chunk, a bound is at most its chunk's keys and above all earlier keys.
//! - `len` counts the entries.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use super::Defrag;
use super::resume::each_part;

/// The maximum number of entries per chunk. An insertion in the middle of a chunk moves half of
/// them, about 1 KB.
const CHUNK_MAX: usize = if cfg!(test) { 8 } else { 128 };

/// The bits of an index within a chunk.
pub const ENTRY_BITS: u32 = CHUNK_MAX.ilog2();

type Chunk<K, V> = Arc<Vec<(K, V)>>;

/// An ordered map made of reference-counted chunks, which clones share until they change them.
#[derive(Clone, Debug)]
pub struct SortedMap<K, V> {
    /// Each chunk with its lower bound. The first chunk also takes keys below its bound.
    chunks: Vec<(K, Chunk<K, V>)>,
    len: usize,
}

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> SortedMap<K, V> {
        SortedMap { chunks: Vec::new(), len: 0 }
    }
}

/// A [`SortedMap`] that takes one machine word until it is first borrowed mutably.
#[derive(Clone, Debug)]
pub struct LazyMap<K, V>(Option<Box<SortedMap<K, V>>>);

impl<K, V> Default for LazyMap<K, V> {
    fn default() -> LazyMap<K, V> {
        LazyMap(None)
    }
}

impl<K: 'static, V: 'static> Deref for LazyMap<K, V> {
    type Target = SortedMap<K, V>;

    #[inline]
    fn deref(&self) -> &SortedMap<K, V> {
        self.0.as_deref().unwrap_or(const { &SortedMap { chunks: Vec::new(), len: 0 } })
    }
}

impl<K: 'static, V: 'static> DerefMut for LazyMap<K, V> {
    #[inline]
    fn deref_mut(&mut self) -> &mut SortedMap<K, V> {
        self.0.get_or_insert_default()
    }
}

impl<K, V> LazyMap<K, V> {
    /// The map, if it exists. Offers its box to `defrag` if the map's `cursor` is at the start.
    pub fn offer(&mut self, cursor: u64, defrag: &mut Defrag) -> Option<&mut SortedMap<K, V>> {
        let map = self.0.as_mut()?;
        if cursor == 0 {
            defrag.boxed(map);
        }
        Some(map)
    }
}

/// A position in the map: a chunk index and an index within the chunk.
type Spot = (usize, usize);

impl<K: Ord + Clone, V: Clone> SortedMap<K, V> {
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Where the key is, or else where it would be.
    fn find<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Spot, Spot>
    where
        K: Borrow<Q>,
    {
        // The first chunk's bound is never needed, and most maps have only that chunk.
        let Some((_, later)) = self.chunks.split_first() else { return Err((0, 0)) };
        let chunk = later.partition_point(|(bound, _)| bound.borrow() <= key);
        let entries = &self.chunks[chunk].1;
        // Fast path: keys are mostly inserted in ascending order.
        match entries.last().map(|(last, _)| last.borrow().cmp(key)) {
            Some(Ordering::Less) => return Err((chunk, entries.len())),
            Some(Ordering::Equal) => return Ok((chunk, entries.len() - 1)),
            Some(Ordering::Greater) | None => {}
        }
        let found = entries.binary_search_by(|(other, _)| other.borrow().cmp(key));
        found.map(|at| (chunk, at)).map_err(|at| (chunk, at))
    }

    #[must_use]
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (chunk, at) = self.find(key).ok()?;
        Some(&self.chunks[chunk].1[at].1)
    }

    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let (chunk, at) = self.find(key).ok()?;
        Some(&mut Arc::make_mut(&mut self.chunks[chunk].1)[at].1)
    }

    /// Sets the key's value; returns the one it had.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let (mut chunk, mut at) = match self.find(&key) {
            Ok((chunk, at)) => {
                let old = &mut Arc::make_mut(&mut self.chunks[chunk].1)[at].1;
                return Some(std::mem::replace(old, value));
            }
            Err(spot) => spot,
        };
        self.len += 1;
        let is_last = chunk + 1 >= self.chunks.len();
        match self.chunks.get_mut(chunk) {
            Some((_, entries)) if entries.len() < CHUNK_MAX => {}
            // An append starts a new chunk instead of splitting, so that in-order insertion leaves
            // chunks full.
            Some((bound, entries)) if is_last && at == entries.len() => {
                lower(bound, entries);
                self.chunks.push((key.clone(), Arc::default()));
                chunk += 1;
                at = 0;
            }
            Some((bound, entries)) => {
                lower(bound, entries);
                let upper = Arc::make_mut(entries).split_off(CHUNK_MAX / 2);
                self.chunks.insert(chunk + 1, (upper[0].0.clone(), Arc::new(upper)));
                if at > CHUNK_MAX / 2 {
                    chunk += 1;
                    at -= CHUNK_MAX / 2;
                }
            }
            // Allocate little for the first entry, because many maps never get a second one.
            None => {
                self.chunks.reserve_exact(1);
                self.chunks
                    .push((key.clone(), Arc::new(Vec::with_capacity(first_capacity::<(K, V)>()))));
            }
        }
        Arc::make_mut(&mut self.chunks[chunk].1).insert(at, (key, value));
        None
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        let (chunk, at) = self.find(key).ok()?;
        self.len -= 1;
        let entries = Arc::make_mut(&mut self.chunks[chunk].1);
        let removed = entries.remove(at);
        let left = entries.len();
        shrink(entries);
        if left == 0 {
            self.chunks.remove(chunk);
        } else if left < CHUNK_MAX / 4 && !self.join(chunk) && chunk > 0 {
            self.join(chunk - 1);
        }
        shrink(&mut self.chunks);
        Some(removed)
    }

    /// Joins a chunk with the next one, if the result is far from full. Returns whether it did.
    fn join(&mut self, chunk: usize) -> bool {
        let Some([(_, own), (_, next)]) = self.chunks.get(chunk..chunk + 2) else { return false };
        if own.len() + next.len() >= CHUNK_MAX * 3 / 4 {
            return false;
        }
        let mut next = Arc::unwrap_or_clone(self.chunks.remove(chunk + 1).1);
        let own = Arc::make_mut(&mut self.chunks[chunk].1);
        own.reserve_exact(next.len());
        own.append(&mut next);
        true
    }

    /// Calls `change` with every entry, in order. It copies the chunks that a clone shares.
    pub fn change_each(&mut self, mut change: impl FnMut(&K, &mut V)) {
        for (_, entries) in &mut self.chunks {
            Arc::make_mut(entries).iter_mut().for_each(|(key, value)| change(key, value));
        }
    }

    /// A step of [`Collection::defragment`](super::Collection::defragment) for a map whose entries
    /// own no allocations. It skips the chunks that a clone shares. The cursor is a chunk's index.
    pub fn defragment(&mut self, cursor: u64, defrag: &mut Defrag) -> u64 {
        self.defragment_chunks(cursor, 0, defrag, |_, _| {}, |_, _, _| 0)
    }

    /// As `defragment`, and lets `key` and `value` offer the allocations that they own. The cursor
    /// holds, from its low end: the cursor of `value` (`bits` bits), the entry's index
    /// ([`ENTRY_BITS`]), and the chunk's index.
    pub fn defragment_with(
        &mut self,
        (cursor, bits): (u64, u32),
        defrag: &mut Defrag,
        key: impl Fn(&mut K, &mut Defrag),
        mut value: impl FnMut(&mut V, u64, &mut Defrag) -> u64,
    ) -> u64 {
        self.defragment_chunks(
            cursor,
            bits + ENTRY_BITS,
            defrag,
            &key,
            |entries, cursor, defrag| {
                each_part(cursor, bits, entries.len(), defrag, |at, cursor, defrag| {
                    if cursor == 0 {
                        key(&mut entries[at].0, defrag);
                    }
                    value(&mut entries[at].1, cursor, defrag)
                })
            },
        )
    }

    fn defragment_chunks(
        &mut self,
        cursor: u64,
        bits: u32,
        defrag: &mut Defrag,
        key: impl Fn(&mut K, &mut Defrag),
        mut contents: impl FnMut(&mut [(K, V)], u64, &mut Defrag) -> u64,
    ) -> u64 {
        if cursor == 0 {
            defrag.vec(&mut self.chunks);
        }
        each_part(cursor, bits, self.chunks.len(), defrag, |index, cursor, defrag| {
            let (bound, chunk) = &mut self.chunks[index];
            if cursor == 0 {
                key(bound, defrag);
                defrag.arc(chunk).into_iter().for_each(|entries| defrag.vec(entries));
            }
            Arc::get_mut(chunk).map_or(0, |entries| contents(entries, cursor, defrag))
        })
    }

    #[must_use]
    pub fn first(&self) -> Option<(&K, &V)> {
        let (_, entries) = self.chunks.first()?;
        entries.first().map(|(key, value)| (key, value))
    }

    /// The last entry whose key is at most `key`.
    #[must_use]
    pub fn last_up_to(&self, key: &K) -> Option<(&K, &V)> {
        let back = self.find(key).map_or_else(|spot| spot, |(chunk, at)| (chunk, at + 1));
        Iter { chunks: &self.chunks, front: (0, 0), back }.next_back()
    }

    /// The number of keys in `start..end`. O(chunks between them).
    #[must_use]
    pub fn count<Q: Ord + ?Sized>(&self, start: &Q, end: &Q) -> usize
    where
        K: Borrow<Q>,
    {
        if start >= end {
            return 0;
        }
        let spot = |key: &Q| self.find(key).unwrap_or_else(|spot| spot);
        let ((first, from), (last, to)) = (spot(start), spot(end));
        let between = self.chunks.get(first..last).unwrap_or_default();
        let up_to = between.iter().map(|(_, entries)| entries.len()).sum::<usize>() + to;
        up_to.saturating_sub(from)
    }

    /// Entries from `start` to `end`, both included, in order.
    pub fn range<Q: Ord + ?Sized>(&self, start: &Q, end: &Q) -> Iter<'_, K, V>
    where
        K: Borrow<Q>,
    {
        if start > end {
            return Iter { chunks: &self.chunks, front: (0, 0), back: (0, 0) };
        }
        let front = self.find(start).unwrap_or_else(|spot| spot);
        let back = self.find(end).map_or_else(|spot| spot, |(chunk, at)| (chunk, at + 1));
        Iter { chunks: &self.chunks, front, back }
    }

    /// All entries in order.
    pub fn iter(&self) -> Iter<'_, K, V> {
        let back = self.chunks.last().map_or(0, |(_, entries)| entries.len());
        let back = (self.chunks.len().saturating_sub(1), back);
        Iter { chunks: &self.chunks, front: (0, 0), back }
    }

    /// As `iter`, with a known length.
    pub fn counted(&self) -> impl ExactSizeIterator<Item = (&K, &V)> {
        let mut entries = self.iter();
        (0..self.len).map(move |_| entries.next().expect("`len` counts the entries"))
    }

    /// Asserts the invariants.
    pub fn check(&self) {
        let mut len = 0;
        let mut last: Option<&K> = None;
        for (index, (bound, entries)) in self.chunks.iter().enumerate() {
            assert!((1..=CHUNK_MAX).contains(&entries.len()));
            assert!(index == 0 || *bound <= entries[0].0 && last < Some(bound));
            for (key, _) in entries.iter() {
                assert!(last < Some(key), "keys ascend");
                last = Some(key);
                len += 1;
            }
        }
        assert_eq!(self.len, len);
    }
}

/// The capacity of a new map's chunk: a few small entries, or a single large one.
const fn first_capacity<T>() -> usize {
    if size_of::<T>() <= 64 { 4 } else { 1 }
}

/// Shrinks a vector that is at most a quarter full to a capacity of twice its length.
#[inline]
fn shrink<T>(vec: &mut Vec<T>) {
    /// Less capacity than this is not worth a reallocation.
    const BYTES_MIN: usize = 512;
    if vec.len() * 4 <= vec.capacity() && vec.capacity() * size_of::<T>() >= BYTES_MIN {
        vec.shrink_to(vec.len() * 2);
    }
}

/// Lowers a chunk's bound to its first key. Only the first chunk can hold keys below its bound.
fn lower<K: Ord + Clone, V>(bound: &mut K, entries: &[(K, V)]) {
    if entries[0].0 < *bound {
        *bound = entries[0].0.clone();
    }
}

/// Some entries of a [`SortedMap`], from either end.
#[derive(Clone, Debug)]
pub struct Iter<'a, K, V> {
    chunks: &'a [(K, Chunk<K, V>)],
    front: Spot,
    /// The position after the last entry.
    back: Spot,
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if self.front >= self.back {
                return None;
            }
            let (chunk, at) = self.front;
            if let Some((key, value)) = self.chunks[chunk].1.get(at) {
                self.front.1 += 1;
                return Some((key, value));
            }
            self.front = (chunk + 1, 0);
        }
    }
}

impl<K, V> DoubleEndedIterator for Iter<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        loop {
            if self.front >= self.back {
                return None;
            }
            let (chunk, at) = self.back;
            if at > 0 {
                self.back.1 -= 1;
                let (key, value) = &self.chunks[chunk].1[at - 1];
                return Some((key, value));
            }
            self.back = (chunk - 1, self.chunks[chunk - 1].1.len());
        }
    }
}

#[cfg(test)]
mod tests;
