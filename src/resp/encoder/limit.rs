//! The limit on an encoder's size, which applies while a reply is built.

use super::Encoder;

/// The size of the shortest element, a null of RESP3.
const ELEMENT_BYTES_MIN: usize = 3;
/// The bytes around a bulk string whose length has one digit.
const BULK_FRAMING_MIN: u32 = 6;

impl Encoder {
    /// Sets how many bytes the encoder may hold, not counting the values that it shares.
    /// `usize::MAX` is no limit.
    #[inline]
    pub fn set_limit(&mut self, bytes: usize) {
        self.limit = bytes;
    }

    /// An empty encoder for a part of this one's output, whose limit is the room that is left here.
    #[must_use]
    pub fn for_part(&self) -> Encoder {
        Encoder { limit: self.limit.saturating_sub(self.buf.len()), ..Encoder::new(self.proto) }
    }

    /// Whether a write was dropped because of the limit. [`Encoder::rewind`] to a mark before that
    /// write makes the output valid again.
    #[inline]
    #[must_use]
    pub fn is_over_limit(&self) -> bool {
        self.dropped_at.is_some()
    }

    /// Whether `bytes` more stay within the limit. If they do not, this marks the encoder as over
    /// its limit.
    #[inline]
    pub fn fits(&mut self, bytes: usize) -> bool {
        let fits = self.buf.len().saturating_add(bytes) <= self.limit;
        if !fits {
            self.drop_write(bytes);
        }
        fits
    }

    /// The bytes that count toward the limit.
    #[inline]
    #[must_use]
    pub fn copied(&self) -> usize {
        self.buf.len()
    }

    /// What [`Encoder::copied`] would be without the limit. It is too low if a handler has stopped
    /// at the limit. From 4 GiB of dropped bytes on, it is `usize::MAX`.
    #[must_use]
    pub fn measured(&self) -> usize {
        match self.dropped_at {
            None => self.buf.len(),
            Some(_) if self.dropped == u32::MAX => usize::MAX,
            Some(_) => self.buf.len() - 1 + self.dropped as usize,
        }
    }

    /// Gives the buffer room for exactly `bytes` more. Doubling a large buffer would waste memory.
    pub fn set_spare_capacity(&mut self, bytes: usize) {
        self.buf.shrink_to(self.buf.len().saturating_add(bytes));
        drop(self.buf.try_reserve_exact(bytes));
    }

    #[cold]
    fn drop_write(&mut self, bytes: usize) {
        if self.dropped_at.is_none() {
            self.dropped = 0;
            self.dropped_at = Some(self.buf.len());
            // Add a filler byte, so that every later mark lies past `dropped_at`. Only a rewind to
            // an earlier mark then clears the over-limit state.
            self.buf.push(0);
        }
        let framing = BULK_FRAMING_MIN + bytes.checked_ilog10().unwrap_or(0);
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        self.dropped = self.dropped.saturating_add(bytes).saturating_add(framing);
    }

    /// Calls `write` for each of `count` elements, until the encoder is over its limit. This is for
    /// a count that the client chooses and the data does not bound.
    pub fn repeat(&mut self, count: usize, mut write: impl FnMut(&mut Encoder)) {
        self.fits(count.saturating_mul(ELEMENT_BYTES_MIN));
        for _ in 0..count {
            if self.is_over_limit() {
                return;
            }
            write(self);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limited(bytes: usize) -> Encoder {
        let mut out = Encoder::default();
        out.set_limit(bytes);
        out
    }

    #[test]
    fn size_that_cannot_be_counted_exceeds_every_limit() {
        for (len, measured) in [(4_000_000_000, 4_000_000_015), (1 << 32, usize::MAX)] {
            let mut out = limited(0);
            assert!(!out.fits(len) && out.measured() == measured);
        }
    }

    #[test]
    fn a_value_up_to_the_limit_is_written_and_a_longer_one_is_dropped() {
        for (len, is_over) in [(1000, false), (1001, true)] {
            let mut out = limited(1000);
            out.bulk(&vec![b'x'; len]);
            assert_eq!((out.is_over_limit(), out.len() < 10), (is_over, is_over));
        }
    }

    #[test]
    fn only_a_rewind_over_the_dropped_write_makes_the_output_valid() {
        let mut out = limited(10);
        let before = out.mark();
        out.bulk(&[b'x'; 11]);
        let after = out.mark();
        out.rewind(after);
        assert!(out.is_over_limit());
        out.rewind(before);
        assert!(!out.is_over_limit() && out.is_empty());
    }

    #[test]
    fn repetition_ends_at_the_limit() {
        for (count, expected) in [(5, 5), (100, 10), (usize::MAX, 0)] {
            let mut out = limited(1000);
            let mut calls = 0;
            out.repeat(count, |out| {
                out.bulk(&[b'x'; 100]);
                calls += 1;
            });
            assert_eq!((calls, out.is_over_limit()), (expected, count > 5));
        }
    }
}
