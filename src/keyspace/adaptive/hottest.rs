//! The access counts of the hottest keys, for OBJECT FREQ under an adaptive policy.
//!
//! A key's own metadata counts at most one use per tick, so it cannot tell the hottest key from
//! thousands of warm ones. This table counts a sample of all uses instead. Each cell keeps the key
//! that dominates it, and each use of another key reduces that key's count.

use std::cell::Cell;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use super::KeyId;

const CELLS: usize = 1024;
/// The mean number of uses per sample.
const SAMPLE_EVERY: u32 = 32;
/// A cell has the high bits of its key's ID, and a count in these bits.
const COUNT_MAX: u64 = 0xffff;
/// Another key's use takes `1 / DECAY` of the count, so a key that has cooled down fades.
const DECAY: u64 = 64;
/// Random uses reach lower counts.
const COUNT_MIN: u64 = 8;

thread_local! {
    /// The uses until the thread's next sample, and the state of a random number generator.
    static SAMPLER: Cell<(u32, u32)> = const { Cell::new((0, 0)) };
}

/// Whether to record the current use. The intervals are random, so that no key of a periodic
/// workload is always skipped.
#[inline]
pub(in crate::keyspace) fn is_sampled() -> bool {
    let (left, random) = SAMPLER.get();
    if left > 0 {
        SAMPLER.set((left - 1, random));
        return false;
    }
    let random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
    SAMPLER.set(((random >> 16) % (2 * SAMPLE_EVERY - 1), random));
    true
}

/// The table. Threads update it without a lock, so a race may lose a sample.
pub(in crate::keyspace) struct Hottest(Box<[AtomicU64]>);

impl Default for Hottest {
    fn default() -> Hottest {
        Hottest((0..CELLS).map(|_| AtomicU64::new(0)).collect())
    }
}

impl Hottest {
    fn cell(&self, key: KeyId) -> (&AtomicU64, u64) {
        (&self.0[key.id() as usize % CELLS], key.id() & !COUNT_MAX)
    }

    pub(in crate::keyspace) fn record(&self, key: KeyId) {
        let (cell, owner) = self.cell(key);
        let old = cell.load(Relaxed);
        let count = old & COUNT_MAX;
        let new = match old & !COUNT_MAX == owner {
            true => owner | (count + 1).min(COUNT_MAX),
            false if count <= 1 => owner | 1,
            false => old - 1 - count / DECAY,
        };
        cell.store(new, Relaxed);
    }

    /// What to add to a key's frequency: twelve for each doubling of its count.
    pub(in crate::keyspace) fn bonus(&self, key: KeyId) -> u8 {
        let (cell, owner) = self.cell(key);
        let count = cell.load(Relaxed) ^ owner;
        match (COUNT_MIN..=COUNT_MAX).contains(&count) {
            true => (12.0 * (count as f32).log2()) as u8,
            false => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;

    #[test]
    fn keys_rank_by_their_uses_and_fade_without_them() {
        let table = Hottest::default();
        let mut rng = Rng::from_seed(1);
        let mut key = || KeyId { db: 0, hash: rng.next_u64() };
        let hot = key();
        let warm = key();
        for round in 0..100_000 {
            let used = [hot, if round % 10 == 0 { warm } else { key() }, key(), key()];
            used.into_iter().filter(|_| is_sampled()).for_each(|key| table.record(key));
        }
        assert!(table.bonus(hot) > table.bonus(warm) && table.bonus(warm) > 0);
        assert_eq!(table.bonus(key()), 0);
        (0..500_000).for_each(|_| table.record(key()));
        assert_eq!(table.bonus(hot), 0);
    }
}
