//! Fast filling of segments whose final size is known.

use super::{ARENA_MAX, BUCKETS_MIN, COUNT_MAX, Segment, class_of_arena};
use crate::types::table::element::{self, SHORT_BYTES};

/// The mean count of presized segments is at most this, so that hardly any has to split.
const EXPECTED_COUNT_MAX: usize = COUNT_MAX * 7 / 8;
const EXPECTED_BYTES_MAX: usize = ARENA_MAX * 3 / 4;

impl Segment {
    /// The depth at which `count` elements with `bytes` of keys and values fit their segments.
    pub fn depth_for(count: usize, bytes: usize) -> u32 {
        let by_bytes = (bytes + 4 * count).div_ceil(EXPECTED_BYTES_MAX);
        count.div_ceil(EXPECTED_COUNT_MAX).max(by_bytes).next_power_of_two().ilog2()
    }

    /// An empty segment for its share of `count` elements with `bytes` of keys and values.
    pub fn presized(depth: u32, key_max: usize, count: usize, bytes: usize) -> Segment {
        let count = count >> depth;
        let bytes = bytes >> depth;
        let heads = vec![0; (count * 3 / 2).max(BUCKETS_MIN)].into_boxed_slice();
        let arena = Vec::with_capacity(class_of_arena(bytes + 4 * count));
        Segment { depth, count: 0, heads, arena, garbage: 0, larges: None, key_max }
    }

    /// Adds a new short element if that allocates nothing. Returns whether it did.
    #[inline]
    pub fn append_in_place(&mut self, hash: u64, key: &[u8], value: &[u8]) -> bool {
        let fits = 4 + key.len() + value.len() <= SHORT_BYTES
            && key.len() <= self.key_max
            && self.arena.len() + SHORT_BYTES <= self.arena.capacity()
            && self.count() < COUNT_MAX
            && self.count() * 4 < self.heads.len() * 3;
        if fits {
            // The arena's capacity is at most `ARENA_MAX`, so the link fits.
            let bucket = self.bucket(hash);
            let link = self.arena.len() as u16 + 1;
            let next = std::mem::replace(&mut self.heads[bucket], link);
            element::push_short(&mut self.arena, next, key, value);
            self.count += 1;
        }
        fits
    }
}
