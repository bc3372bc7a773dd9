//! A bitmap of a database's non-empty slots, so that iterations and random draws skip the others.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::base::simd::vectorized;
use crate::base::{Rng, Slot};

const WORDS: usize = Slot::COUNT / 64;

/// A set of slots. A thread changes a slot's bit only under that slot's lock.
pub(super) struct Occupancy([AtomicU64; WORDS]);

impl Default for Occupancy {
    fn default() -> Occupancy {
        Occupancy([const { AtomicU64::new(0) }; WORDS])
    }
}

impl Occupancy {
    pub(super) fn set(&self, slot: Slot, occupied: bool) {
        let word = &self.0[slot.index() / 64];
        let bit = 1 << (slot.index() % 64);
        if occupied {
            word.fetch_or(bit, Ordering::Release);
        } else {
            word.fetch_and(!bit, Ordering::Release);
        }
    }

    /// Removes slots, one word at a time. Returns how many of them were in the set.
    pub(super) fn remove_all(&self, slots: &[Slot]) -> usize {
        let remove = |slots: &[Slot]| {
            let word = &self.0[slots[0].index() / 64];
            let bits = slots.iter().fold(0, |bits, slot| bits | 1 << (slot.index() % 64));
            let present = word.load(Ordering::Relaxed) & bits;
            if present != 0 {
                word.fetch_and(!present, Ordering::Release);
            }
            present.count_ones() as usize
        };
        slots.chunk_by(|one, next| one.index() / 64 == next.index() / 64).map(remove).sum()
    }

    pub(super) fn contains(&self, slot: Slot) -> bool {
        self.0[slot.index() / 64].load(Ordering::Relaxed) >> (slot.index() % 64) & 1 == 1
    }

    pub(super) fn clear(&self) {
        self.0.iter().for_each(|word| word.store(0, Ordering::Relaxed));
    }

    /// The first slot in the set whose number is at least `from`.
    #[inline]
    pub(super) fn next(&self, from: usize) -> Option<Slot> {
        let mut index = from / 64;
        let mut bits = self.0.get(index)?.load(Ordering::Acquire) & u64::MAX << (from % 64);
        while bits == 0 {
            index += 1;
            bits = self.0.get(index)?.load(Ordering::Acquire);
        }
        Slot::new((index * 64) as u16 + bits.trailing_zeros() as u16)
    }

    /// The slots in the set, ascending. It reads 64 slots at a time.
    #[inline]
    pub(super) fn iter(&self) -> impl Iterator<Item = Slot> {
        let mut words = 0;
        let mut bits = 0_u64;
        std::iter::from_fn(move || {
            while bits == 0 {
                bits = self.0.get(words)?.load(Ordering::Acquire);
                words += 1;
            }
            let number = (words - 1) * 64 + bits.trailing_zeros() as usize;
            bits &= bits - 1;
            Slot::new(number as u16)
        })
    }

    /// Whether no slot is in the set.
    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().all(|word| word.load(Ordering::Relaxed) == 0)
    }

    /// A uniformly random slot of the set, which has about `total` slots.
    pub(super) fn random(&self, total: usize, rng: &mut Rng) -> Option<Slot> {
        let skipped = if total > 0 { rng.index(total) } else { return None };
        vectorized(
            #[inline(always)]
            || self.nth(skipped),
        )
    }

    #[inline(always)]
    fn nth(&self, mut skipped: usize) -> Option<Slot> {
        for (index, word) in self.0.iter().enumerate() {
            let mut bits = word.load(Ordering::Relaxed);
            let count = bits.count_ones() as usize;
            if skipped >= count {
                skipped -= count;
                continue;
            }
            for _ in 0..skipped {
                bits &= bits - 1;
            }
            return Slot::new((index * 64) as u16 + bits.trailing_zeros() as u16);
        }
        self.next(0) // some were emptied meanwhile
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_occupied_slot_is_found_about_equally_often() {
        let bits = Occupancy::default();
        let mut rng = Rng::from_seed(1);
        assert_eq!(bits.random(bits.iter().count(), &mut rng), None);
        let slots: Vec<Slot> = [0, 1, 63, 64, 9000, 16383].map(|n| Slot::new(n).unwrap()).into();
        slots.iter().for_each(|&slot| bits.set(slot, true));
        assert!(bits.iter().eq(slots.iter().copied()));
        let mut seen = vec![0; slots.len()];
        for _ in 0..6000 {
            let slot = bits.random(bits.iter().count(), &mut rng).expect("some are occupied");
            seen[slots.iter().position(|&s| s == slot).expect("only occupied ones")] += 1;
        }
        assert!(seen.iter().all(|count| (800..1200).contains(count)), "{seen:?}");
        slots.iter().for_each(|&slot| bits.set(slot, false));
        assert_eq!(bits.random(bits.iter().count(), &mut rng), None);
    }
}
