//! The generator behind `math.random`. It produces the same sequence on every node after startup.

use std::sync::atomic::{AtomicU64, Ordering};

/// A linear congruential generator of 48 bits, shared by all scripts of a process.
#[derive(Debug)]
pub struct Random(AtomicU64);

const FACTOR: u64 = 0x5_DEEC_E66D;
const INCREMENT: u64 = 0xB;
const MASK: u64 = (1 << 48) - 1;
const START: u64 = 0x1234_ABCD_330E;
/// The low 16 bits of the state after seeding.
const SEEDED_LOW: u64 = 0x330E;
/// Values are taken modulo this.
const RANGE: u64 = (1 << 31) - 1;

impl Default for Random {
    fn default() -> Random {
        Random(AtomicU64::new(START))
    }
}

impl Random {
    /// The next number, in the range [0, 1).
    pub fn next(&self) -> f64 {
        let step = |state: u64| state.wrapping_mul(FACTOR).wrapping_add(INCREMENT) & MASK;
        let before = self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |at| Some(step(at)));
        let state = step(before.unwrap_or_default());
        ((state >> 17) % RANGE) as f64 / RANGE as f64
    }

    pub fn seed(&self, seed: i32) {
        self.0.store(u64::from(seed.cast_unsigned()) << 16 | SEEDED_LOW, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sequence_is_that_of_redis() {
        let random = Random::default();
        let draw = || (random.next() * 1000.0).floor() as u32 + 1;
        assert_eq!([draw(), draw(), draw()], [397, 841, 354]);
    }
}
