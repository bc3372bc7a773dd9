//! LRU/LFU metadata: the 24 bits of an entry that Redis calls `lru`.
//!
//! Under LRU they hold the time of the last access, in seconds modulo 2^24. Under LFU they hold 16
//! bits for the minute of the last update, and an 8-bit logarithmic counter that decays with time.
//! Under S3-FIFO they hold a ticket and a two-bit counter (see [`Tally`]), and under the adaptive
//! policies a [`Stamp`].

use super::adaptive::Stamp;
use super::entry::LRU_BITS;
use crate::base::Millis;

/// The LFU counter of a new entry. It is above zero so that the entry is not evicted before it can
/// be used.
const COUNTER_NEW: u32 = 5;
const COUNTER_MAX: u32 = 255;

/// The mode of the LRU/LFU metadata. It follows from `maxmemory-policy` and the `lfu-*` settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LruMode {
    #[default]
    LastUse,
    Frequency {
        log_factor: u32,
        /// The number of minutes in which the counter decays by one. With 0 it never decays.
        decay_minutes: u32,
    },
    /// The metadata for S3-FIFO; see [`Tally`].
    Uses,
    /// A [`Stamp`]. [`Clock`] writes it only while there is no memory limit, with seconds as ticks.
    Adaptive,
}

/// An entry's metadata under S3-FIFO.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Tally {
    /// The ticket of the entry's queue item. It is below [`Tally::TICKETS`].
    pub ticket: u32,
    /// The use counter, which saturates at [`Tally::USES_MAX`]. It is lowered when the entry
    /// reaches the end of its queue.
    pub uses: u32,
}

impl Tally {
    pub(super) const TICKETS: u32 = 1 << 22;
    const USES_MAX: u32 = 3;

    pub(super) fn of(lru: u32) -> Tally {
        Tally { ticket: lru >> 2, uses: lru & Tally::USES_MAX }
    }

    pub(super) fn pack(self) -> u32 {
        self.ticket << 2 | self.uses.min(Tally::USES_MAX)
    }
}

/// The current time in the units of the LRU/LFU metadata. It is computed once per batch.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    recording: LruMode,
    seconds: u32,
    minutes: u32,
}

impl Clock {
    #[must_use]
    pub fn new(now: Millis, recording: LruMode) -> Clock {
        let seconds = now.as_secs();
        Clock {
            recording,
            seconds: (seconds & u64::from(LRU_BITS)) as u32,
            minutes: ((seconds / 60) & 0xffff) as u32,
        }
    }

    /// The same clock at another time.
    #[inline]
    #[must_use]
    pub fn at(self, now: Millis) -> Clock {
        Clock::new(now, self.recording)
    }

    /// The metadata of a new entry.
    #[inline]
    #[must_use]
    pub fn fresh(&self) -> u32 {
        match self.recording {
            LruMode::LastUse => self.seconds,
            LruMode::Frequency { .. } => self.minutes << 8 | COUNTER_NEW,
            LruMode::Uses => 0,
            LruMode::Adaptive => self.used(0, 0),
        }
    }

    /// The metadata after one more access. `random` decides whether the LFU counter grows.
    #[inline]
    #[must_use]
    pub fn used(&self, lru: u32, random: u64) -> u32 {
        match self.recording {
            LruMode::LastUse => self.seconds,
            LruMode::Frequency { log_factor, .. } => {
                let counter = u32::from(self.frequency(lru));
                let odds =
                    u64::from(counter.saturating_sub(COUNTER_NEW)) * u64::from(log_factor) + 1;
                let grows = counter < COUNTER_MAX && random.is_multiple_of(odds);
                self.minutes << 8 | (counter + u32::from(grows))
            }
            LruMode::Adaptive => Stamp::of(lru).renewed(self.seconds as u16).bits(),
            LruMode::Uses => {
                let tally = Tally::of(lru);
                Tally { uses: tally.uses + 1, ..tally }.pack()
            }
        }
    }

    /// Seconds since the last access. Meaningful only under LRU.
    #[must_use]
    pub fn idle_secs(&self, lru: u32) -> u64 {
        u64::from(self.seconds.wrapping_sub(lru) & LRU_BITS)
    }

    /// The access counter, after decay.
    #[must_use]
    pub fn frequency(&self, lru: u32) -> u8 {
        let counter = lru & 0xff;
        let decay = match self.recording {
            LruMode::Frequency { decay_minutes: minutes @ 1.., .. } => {
                (self.minutes.wrapping_sub(lru >> 8) & 0xffff) / minutes
            }
            LruMode::Uses => return Tally::of(lru).uses as u8,
            LruMode::Adaptive => return Stamp::of(lru).level(),
            _ => 0,
        };
        counter.saturating_sub(decay) as u8
    }

    /// The metadata of an entry that has been idle for `seconds` (RESTORE, RDB).
    #[must_use]
    pub fn from_idle(&self, seconds: u64) -> u32 {
        self.seconds.wrapping_sub(seconds.min(u64::from(LRU_BITS)) as u32) & LRU_BITS
    }

    /// The metadata of an entry with this LFU counter (RESTORE, RDB).
    #[must_use]
    pub fn from_frequency(&self, counter: u8) -> u32 {
        self.minutes << 8 | u32::from(counter)
    }

    #[must_use]
    pub fn recording(&self) -> LruMode {
        self.recording
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LFU: LruMode = LruMode::Frequency { log_factor: 10, decay_minutes: 1 };

    #[test]
    fn idle_time_survives_the_wrap_of_the_clock() {
        let before = Clock::new(Millis::from_secs((1 << 24) - 3), LruMode::LastUse);
        let after = Clock::new(Millis::from_secs((1 << 24) + 4), LruMode::LastUse);
        assert_eq!(after.idle_secs(before.fresh()), 7);
        assert_eq!(after.idle_secs(after.from_idle(100)), 100);
    }

    #[test]
    fn the_counter_grows_slowly_and_decays_by_the_minute() {
        let clock = Clock::new(Millis::from_secs(6000), LFU);
        let mut lru = clock.fresh();
        assert_eq!(clock.frequency(lru), 5);
        lru = clock.used(lru, 0);
        assert_eq!(clock.frequency(lru), 6);
        assert_eq!(clock.used(lru, 10), lru, "at 6 it grows once in eleven");
        assert_ne!(clock.used(lru, 11), lru);
        let later = Clock::new(Millis::from_secs(6000 + 4 * 60), LFU);
        assert_eq!(later.frequency(lru), 2);
        assert_eq!(later.frequency(later.from_frequency(255)), 255);
        assert_eq!(later.used(later.from_frequency(255), 0) & 0xff, 255);
    }
}
