//! The batch size of key-by-key moves: large enough to amortize round trips, and small enough
//! that a Redis node, which blocks during MIGRATE, stays responsive.

use std::time::Duration;

/// The target duration of one batch: short enough that other clients hardly notice it.
const AIM: Duration = Duration::from_millis(10);
const FIRST: usize = 64;
const MOST: usize = 4096;

/// Adapts the batch size to [`AIM`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    keys: usize,
    is_fixed: bool,
}

impl Pace {
    /// Uses a constant batch size of `fixed` keys if that is given, and an adaptive size otherwise.
    pub(super) fn new(fixed: Option<usize>) -> Pace {
        Pace { keys: fixed.unwrap_or(FIRST).max(1), is_fixed: fixed.is_some() }
    }

    pub(super) fn keys(self) -> usize {
        self.keys
    }

    /// Records the duration of a batch.
    pub(super) fn learn(&mut self, keys: usize, took: Duration) {
        if self.is_fixed || keys == 0 {
            return;
        }
        let took = took.max(Duration::from_micros(100));
        let fitting = keys as f64 * AIM.as_secs_f64() / took.as_secs_f64();
        // One measurement is noisy, so the size changes gradually: faster down than up.
        self.keys = (fitting as usize).clamp(self.keys / 4, self.keys * 2).clamp(1, MOST);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_size_adapts_to_the_cost_of_the_keys() {
        let mut pace = Pace::new(None);
        let mut run = |per_key: Duration| {
            for _ in 0..12 {
                let keys = pace.keys();
                pace.learn(keys, per_key * keys as u32);
            }
            pace.keys()
        };
        assert_eq!(run(Duration::from_micros(20)), 500);
        assert_eq!(run(Duration::from_secs(1)), 1);
        assert_eq!(run(Duration::from_nanos(100)), MOST);
        let mut fixed = Pace::new(Some(10));
        fixed.learn(10, Duration::from_secs(9));
        assert_eq!(fixed.keys(), 10);
    }
}
