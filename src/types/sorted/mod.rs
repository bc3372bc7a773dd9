//! A copy-on-write ordered map.
//!
//! Entries are stored in chunks, each a reference-counted sorted array. A clone increments one
//! count per chunk, and a later write copies only its own chunk. A snapshot of a collection that is
//! being written therefore stalls no client, however large the collection is.
//!
//! # Invariants (asserted by [`SortedMap::check`])
//! - No chunk is empty or has more than [`CHUNK_MAX`] entries; keys ascend over all of them.
//! - A chunk's bound is no greater than its keys, and greater than those of the chunk before.
//! - `len` counts the entries.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::sync::Arc;

/// The maximum number of entries per chunk. An insertion in the middle of a chunk moves half of
/// them, about 1 KB.
const CHUNK_MAX: usize = if cfg!(test) { 8 } else { 128 };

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
        let after = self.chunks.partition_point(|(bound, _)| bound.borrow() <= key);
        let chunk = after.saturating_sub(1);
        let Some((_, entries)) = self.chunks.get(chunk) else { return Err((0, 0)) };
        // Fast path: keys are mostly inserted in ascending order.
        let last = entries.last().map(|(last, _)| last.borrow().cmp(key));
        if last == Some(Ordering::Less) {
            return Err((chunk, entries.len()));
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
                (chunk, at) = (chunk + 1, 0);
            }
            Some((bound, entries)) => {
                lower(bound, entries);
                let upper = Arc::make_mut(entries).split_off(CHUNK_MAX / 2);
                self.chunks.insert(chunk + 1, (upper[0].0.clone(), Arc::new(upper)));
                if at > CHUNK_MAX / 2 {
                    (chunk, at) = (chunk + 1, at - CHUNK_MAX / 2);
                }
            }
            None => self.chunks.push((key.clone(), Arc::default())),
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
        if left == 0 {
            self.chunks.remove(chunk);
        } else if left < CHUNK_MAX / 4 {
            self.join(chunk);
        }
        Some(removed)
    }

    /// Joins a small chunk with the next one, if that is not large.
    fn join(&mut self, chunk: usize) {
        let Some((_, next)) = self.chunks.get(chunk + 1) else { return };
        if next.len() <= CHUNK_MAX / 2 {
            let (_, next) = self.chunks.remove(chunk + 1);
            let next = Arc::try_unwrap(next).unwrap_or_else(|shared| (*shared).clone());
            Arc::make_mut(&mut self.chunks[chunk].1).extend(next);
        }
    }

    #[must_use]
    pub fn first(&self) -> Option<(&K, &V)> {
        let (_, entries) = self.chunks.first()?;
        entries.first().map(|(key, value)| (key, value))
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

/// Lowers a chunk's bound to its first key. The first chunk may hold keys below its bound until
/// another chunk follows it.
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
