//! Detection of a replica that is behind, from whether its reads of the stream have to wait.
//!
//! A replica cannot see its primary's offset. But while it keeps up, it empties its socket and has
//! to wait. While it is behind, it finds more data at every read.

/// The amount by which a wait for data lowers the estimate. One wait does not prove that the
/// replica has caught up: the primary's sender may be short of CPU time too.
const WAIT_DISCOUNT: u64 = 512 * 1024;
/// The estimate exceeds the threshold by at most this, so that a few waits bring it back below the
/// threshold.
const EXCESS_MAX: u64 = 8 * WAIT_DISCOUNT;

/// An estimate of the bytes that a replica has read without catching up.
#[derive(Debug, Default)]
pub struct CatchUp(u64);

impl CatchUp {
    /// Records a read of `bytes`, for which the replica may have had to wait.
    pub fn record(&mut self, bytes: u64, has_waited: bool, threshold: u64) {
        let discount = if has_waited { WAIT_DISCOUNT } else { 0 };
        let estimate = self.0.saturating_add(bytes).saturating_sub(discount);
        self.0 = estimate.min(threshold.saturating_add(EXCESS_MAX));
    }

    #[must_use]
    pub fn is_behind(&self, threshold: u64) -> bool {
        self.0 >= threshold
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1 << 20;

    #[test]
    fn replica_is_behind_while_it_rarely_waits() {
        let mut state = CatchUp::default();
        let mut read = |count, has_waited| {
            (0..count).for_each(|_| state.record(MB / 4, has_waited, MB));
            state.is_behind(MB)
        };
        assert!(!read(1_000, true));
        assert!(!read(3, false));
        assert!(read(1, false));
        assert!(read(1_000, false) && read(16, true));
        assert!(!read(1, true));
    }
}
