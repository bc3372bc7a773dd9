//! A bounded summary of the keys with the highest total weight (the Space-Saving algorithm).
//!
//! When the summary is full, it drops its lighter half. A key that enters later may have had up to
//! the highest dropped weight before, and competes with that head start. So a key that has more
//! than a 256th of the total weight is always in the summary.

use std::collections::HashMap;

use foldhash::fast::FixedState;

/// The number of keys at which the lighter half is dropped.
const CAPACITY: usize = 512;

#[derive(Debug)]
struct Entry {
    name: Vec<u8>,
    /// The weight since the key entered.
    weight: u64,
    /// The most weight that the key can have had before.
    head_start: u64,
}

impl Entry {
    fn upper_bound(&self) -> u64 {
        self.weight.saturating_add(self.head_start)
    }
}

/// The heaviest keys of a stream, by their seeded hash.
#[derive(Debug, Default)]
pub struct HeavyHitters {
    entries: HashMap<u64, Entry, FixedState>,
    dropped_max: u64,
}

impl HeavyHitters {
    /// Adds weight to a key. `name` is called only if the key is new to the summary.
    pub fn add(&mut self, hash: u64, weight: u64, name: impl FnOnce() -> Vec<u8>) {
        if let Some(entry) = self.entries.get_mut(&hash) {
            entry.weight = entry.weight.saturating_add(weight);
            return;
        }
        if self.entries.len() >= CAPACITY {
            self.drop_lighter_half();
        }
        self.entries.insert(hash, Entry { name: name(), weight, head_start: self.dropped_max });
    }

    fn drop_lighter_half(&mut self) {
        let mut bounds: Vec<u64> = self.entries.values().map(Entry::upper_bound).collect();
        let middle = bounds.len() / 2;
        let median = *bounds.select_nth_unstable(middle).1;
        self.entries.retain(|_, entry| entry.upper_bound() > median);
        self.dropped_max = median;
    }

    /// Adds the weights of another summary. The result may exceed the capacity.
    pub fn merge(&mut self, other: &HeavyHitters) {
        for (hash, entry) in &other.entries {
            let new = || Entry { name: entry.name.clone(), weight: 0, head_start: 0 };
            let sum = self.entries.entry(*hash).or_insert_with(new);
            sum.weight = sum.weight.saturating_add(entry.weight);
        }
    }

    /// The `count` heaviest keys, heaviest first. A weight is never above the true one.
    #[must_use]
    pub fn into_top(self, count: usize) -> Vec<(Vec<u8>, u64)> {
        let mut all: Vec<_> = self.entries.into_values().map(|it| (it.name, it.weight)).collect();
        all.sort_unstable_by(|one, other| other.1.cmp(&one.1).then_with(|| one.0.cmp(&other.0)));
        all.truncate(count);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(summary: &mut HeavyHitters, key: u64, weight: u64) {
        summary.add(key, weight, || key.to_string().into_bytes());
    }

    #[test]
    fn keys_that_become_hot_late_are_found_among_many_others() {
        let mut summary = HeavyHitters::default();
        for cold in 1000..200_000 {
            add(&mut summary, cold, 10);
            if cold > 100_000 && cold % 40 == 0 {
                add(&mut summary, 1, 20);
                add(&mut summary, 2, 10);
            }
            assert!(summary.entries.len() <= CAPACITY);
        }
        let top = summary.into_top(2);
        assert_eq!([&top[0].0, &top[1].0], [b"1", b"2"]);
        assert!((45_000..=50_000).contains(&top[0].1), "{top:?}");
    }

    #[test]
    fn merged_weights_add_up() {
        let (mut one, mut other) = (HeavyHitters::default(), HeavyHitters::default());
        add(&mut one, 1, 3);
        add(&mut one, 2, 4);
        add(&mut other, 1, 3);
        one.merge(&other);
        assert_eq!(one.into_top(5), [(b"1".to_vec(), 6), (b"2".to_vec(), 4)]);
    }
}
