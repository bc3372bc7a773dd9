//! An interpreter's cache of compiled scripts, which evicts by the CLOCK algorithm.

use std::collections::{BTreeMap, VecDeque};

use super::Sha;

struct Entry<T> {
    value: T,
    bytes: usize,
    /// Whether the script was looked up since it was added, or since eviction last skipped it.
    was_used: bool,
}

/// Compiled scripts by their digests.
pub struct CompiledScripts<T> {
    entries: BTreeMap<Sha, Entry<T>>,
    /// The digests in the order in which eviction considers them.
    queue: VecDeque<Sha>,
    bytes: usize,
}

impl<T: Copy> CompiledScripts<T> {
    pub fn new() -> CompiledScripts<T> {
        CompiledScripts { entries: BTreeMap::new(), queue: VecDeque::new(), bytes: 0 }
    }

    pub fn count(&self) -> usize {
        self.queue.len()
    }

    /// The sum of the sizes that the scripts were added with.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn get(&mut self, sha: &Sha) -> Option<T> {
        let entry = self.entries.get_mut(sha)?;
        entry.was_used = true;
        Some(entry.value)
    }

    /// Adds a script that is not in the cache.
    pub fn insert(&mut self, sha: Sha, value: T, bytes: usize) {
        self.entries.insert(sha, Entry { value, bytes, was_used: false });
        self.queue.push_back(sha);
        self.bytes += bytes;
    }

    /// Removes a script that has not been used recently. Takes amortized logarithmic time.
    pub fn evict(&mut self) -> Option<T> {
        loop {
            let sha = self.queue.pop_front()?;
            if !std::mem::take(&mut self.entries.get_mut(&sha)?.was_used) {
                let entry = self.entries.remove(&sha)?;
                self.bytes -= entry.bytes;
                return Some(entry.value);
            }
            self.queue.push_back(sha);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_in_use_outlives_newer_scripts() {
        let mut cache = CompiledScripts::new();
        (0..3).for_each(|number| cache.insert([number; 20], number, 10));
        for number in 3..10 {
            assert_eq!(cache.get(&[0; 20]), Some(0));
            assert_eq!(cache.evict(), Some(number - 2));
            cache.insert([number; 20], number, 10);
        }
        assert_eq!((cache.count(), cache.bytes(), cache.get(&[7; 20])), (3, 30, None));
        assert_eq!(std::iter::from_fn(|| cache.evict()).count(), 3);
        assert_eq!(cache.bytes(), 0);
    }
}
