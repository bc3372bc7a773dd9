//! The estimate of the hit ratio at other memory limits.
//!
//! Keys are sampled by their hash, at a rate that falls until the sample fits its table (SHARDS;
//! Waldspurger et al., FAST 2015). The policy is not a stack algorithm, so each limit is simulated:
//! as a cache of the sampled keys, scaled down by the rate. The caches use the real one's ranking,
//! because rates of reuse depend on the workload and not on the limit.

mod records;
mod window;

use records::{Record, Records};
pub use window::HitRatios;
use window::Window;

use super::ranking::Ranking;
use super::{KEY_OVERHEAD, KeyId, Stamp};
use crate::base::Millis;
use crate::keyspace::entry::EntryRef;

/// The simulated limits, as multiples of `maxmemory`.
const FACTORS: [f64; 4] = [0.5, 1.0, 2.0, 4.0];
const CACHES: usize = FACTORS.len();
/// The index of the cache with the node's own limit.
const ACTUAL: usize = 1;

/// Initially, a key is sampled if its `rank` is below this. That is a quarter of the keys.
const RANKS_MAX: u8 = 240;
/// The table of sampled keys takes at most `1 / LIMIT_PART` of `maxmemory`, in steps of 4 KB, up to
/// 256 KB.
const LIMIT_PART: u64 = 128;
const POSITIONS_STEP: usize = 256;
const POSITIONS_MAX: usize = 16_384;
/// An estimate needs this many sampled keys.
const RECORDS_MIN: usize = 160;
/// A key counts as at most `1 / KEY_PART` of a simulated cache, so one large key cannot empty it.
const KEY_PART: f64 = 32.0;
/// An eviction compares this many keys, and reads at most [`SEARCHED_MAX`] positions for them.
const CANDIDATES: usize = 16;
const SEARCHED_MAX: usize = 512;
/// The most evictions from one cache per event. Later events evict the rest.
const EVICTIONS_MAX: usize = 32;

/// The logarithm of 32 bits of a key's hash, with eight steps per power of two.
#[inline]
pub(super) fn rank(key: KeyId) -> u8 {
    ((f64::from(key.id() as u32 | 1).to_bits() - 1_f64.to_bits()) >> 49) as u8
}

/// A time in units of 64 ms, which wraps around after eight years. It is never zero.
fn short_time(at: Millis) -> u32 {
    ((at.0 >> 6) as u32).max(1)
}

fn is_expired(record: Record, now: Millis) -> bool {
    record.expiry != 0 && (record.expiry.wrapping_sub(short_time(now)) as i32) <= 0
}

/// The properties of a key in the real cache.
#[derive(Clone, Copy)]
pub(super) struct Stored {
    pub bytes: usize,
    pub expiry: Option<Millis>,
    pub level: u8,
}

impl Stored {
    pub(super) fn of(entry: EntryRef<'_>) -> Stored {
        let level = Stamp::of(entry.lru()).level();
        Stored { bytes: entry.total_bytes(), expiry: entry.expiry(), level }
    }
}

/// An access to a sampled key in the real cache.
#[derive(Clone, Copy)]
pub(super) enum Event {
    /// The first read in a tick. Further ones would hit at every limit.
    Hit(Stored),
    Miss,
    Write(Stored),
    Delete,
}

/// The simulated caches and their results.
#[derive(Default)]
pub(super) struct Estimator {
    limit: u64,
    volatile_only: bool,
    /// The part of the limit that keys cannot use.
    overhead: f64,
    /// The number of ranks that were dropped from the sample.
    dropped: u8,
    records: Records,
    /// For each cache, the position at which the next search for a victim starts.
    cursors: [usize; CACHES],
    window: Window,
    /// The limit at the start of the window, and whether the cache had ever been full.
    window_for: (u64, bool),
}

impl Estimator {
    /// A key is sampled if its [`rank`] is below this.
    pub(super) fn ranks(&self) -> u8 {
        if self.positions_max() == 0 { 0 } else { RANKS_MAX - self.dropped }
    }

    /// The share of the keys that are sampled.
    fn rate(&self) -> f64 {
        f64::from_bits((u64::from(self.ranks()) << 49) + 1_f64.to_bits()) / (1_u64 << 32) as f64
    }

    fn capacity(&self, cache: usize) -> f64 {
        (self.limit as f64 * FACTORS[cache] - self.overhead).max(0.0) * self.rate()
    }

    fn is_full(&self, cache: usize) -> bool {
        self.records.used(cache) as f64 >= 0.95 * self.capacity(cache)
    }

    fn positions_max(&self) -> usize {
        let positions = (self.limit / LIMIT_PART) as usize / size_of::<Record>();
        (positions - positions % POSITIONS_STEP).min(POSITIONS_MAX)
    }

    pub(super) fn bytes(&self) -> usize {
        size_of_val(self.records.positions())
    }

    pub(super) fn settings(&self) -> (u64, bool) {
        (self.limit, self.volatile_only)
    }

    pub(super) fn configure(&mut self, limit: u64, volatile_only: bool) {
        self.limit = limit;
        self.volatile_only = volatile_only;
        let size = self.positions_max();
        if self.records.positions().len() > size {
            while self.records.len() > size * 3 / 4 && self.dropped < RANKS_MAX {
                self.lower_rate();
            }
            self.records.rebuild(size, |_| true);
        }
    }

    fn lower_rate(&mut self) {
        self.dropped = RANKS_MAX.min(self.dropped + 1);
        self.remove_unsampled();
    }

    /// Lowers the rate until a sample of the existing keys fits the table. A policy that starts on
    /// a full cache would otherwise rebuild the table for each rank, while requests wait.
    fn fit_rate(&mut self, keys: u64) {
        let before = self.dropped;
        while self.ranks() > 0 && keys as f64 * self.rate() > self.positions_max() as f64 {
            self.dropped += 1;
        }
        if self.dropped > before {
            self.remove_unsampled();
        }
    }

    fn remove_unsampled(&mut self) {
        let ranks = self.ranks();
        self.records.rebuild(self.records.positions().len(), |it| (it.tag as u8) < ranks);
    }

    pub(super) fn flush(&mut self, db: u8) {
        self.records.rebuild(self.records.positions().len(), |it| !it.is_of(db));
    }

    pub(super) fn reset(&mut self, totals: [u64; 2]) {
        self.window = Window::new(totals);
        self.window_for = (self.limit, self.window_for.1 || self.is_full(ACTUAL));
    }

    /// Updates the sample and the read counts after a tick. `totals` is the node's hits and misses.
    pub(super) fn end_tick(&mut self, totals: [u64; 2], keys: u64, overhead: f64) {
        self.overhead = overhead;
        // If far fewer keys remain, return to the initial sampling rate. The simulation restarts,
        // because the additional sampled keys have no history.
        let expected = (keys as f64 * self.rate()) as usize;
        if self.dropped > 0 && self.records.len().max(expected) < self.positions_max() / 16 {
            self.dropped = 0;
            self.records = Records::default();
            self.reset(totals);
        }
        self.fit_rate(keys);
        // Restart the counts when the cache first becomes full: the misses until then say nothing
        // about its size.
        if self.is_outdated() || (!self.window_for.1 && self.is_full(ACTUAL)) {
            self.reset(totals);
        }
        self.window.age(totals, keys);
    }

    /// Whether the limit has changed too much since the start of the window.
    fn is_outdated(&self) -> bool {
        self.limit.abs_diff(self.window_for.0) > self.window_for.0 / 4
    }

    pub(super) fn hit_ratios(&self, totals: [u64; 2]) -> HitRatios {
        let ratios = self.window.hit_ratios(totals);
        let is_valid = self.records.len() >= RECORDS_MIN && !self.is_outdated();
        HitRatios { estimated: ratios.estimated.filter(|_| is_valid), ..ratios }
    }

    /// Applies an event to all caches. A cache that misses where the real one hits stores the key,
    /// as the client would. Returns the bytes that the smallest cache stored in this way, scaled up
    /// to all keys.
    pub(super) fn observe(
        &mut self,
        key: KeyId,
        event: Event,
        ranking: &Ranking,
        now: Millis,
    ) -> u64 {
        self.make_room(now);
        if rank(key) >= self.ranks() {
            return 0;
        }
        let tag = (key.id() >> 32) as u32 & !0xff | u32::from(rank(key));
        let tick = ranking.tick();
        let is_hit = matches!(event, Event::Hit(_));
        let old = self.records.get(tag).filter(|it| is_hit || !is_expired(*it, now));
        let held = std::array::from_fn(|cache| old.is_some_and(|it| it.is_in(cache)));
        if let Event::Hit(_) | Event::Miss = event {
            self.window.add(is_hit, held, self.rate().recip());
        }
        let stamp = old.map(Record::stamp).map(|stamp| match event {
            Event::Hit(_) | Event::Miss if stamp.age(tick) > 0 => stamp.reused(tick, key.id()),
            _ => stamp,
        });
        match (event, old.zip(stamp)) {
            (Event::Miss, Some((old, stamp))) => self.records.put(old.with_stamp(stamp)),
            (Event::Miss | Event::Delete, _) => self.records.remove(tag),
            (Event::Hit(stored) | Event::Write(stored), _) => {
                let level = stored.level.max(stamp.map_or(0, Stamp::level));
                let stamp = Stamp::new(tick, level, stored.bytes);
                let most = self.limit as f64 * self.rate() / KEY_PART;
                let bytes = most.min((stored.bytes + KEY_OVERHEAD) as f64);
                let latest = Millis(now.0.saturating_add(1 << 36));
                let expiry = stored.expiry.map_or(0, |at| short_time(at.min(latest)));
                self.records.put(Record::new(tag, key.db, stamp, bytes as u32, expiry));
                (0..CACHES).for_each(|cache| self.evict(cache, ranking, now));
                if is_hit && !held[0] && old.is_some() {
                    return (bytes / self.rate()) as u64;
                }
            }
        }
        0
    }

    /// Makes room in a full table: grows it, drops expired keys, or lowers the sampling rate.
    fn make_room(&mut self, now: Millis) {
        if self.records.is_full() && self.ranks() > 0 {
            let size = self.records.positions().len() * 2;
            let size = size.max(POSITIONS_STEP).min(self.positions_max());
            let is_live = |it: &Record| !it.is_free() && !is_expired(*it, now);
            if self.records.positions().iter().filter(|it| is_live(it)).count() > size * 3 / 4 {
                self.dropped += 1;
            }
            // A request waits for this, so the table is rebuilt only once.
            let ranks = self.ranks();
            self.records.rebuild(size, |it| is_live(it) && (it.tag as u8) < ranks);
        }
    }

    fn evict(&mut self, cache: usize, ranking: &Ranking, now: Millis) {
        for _ in 0..EVICTIONS_MAX {
            if self.records.used(cache) as f64 <= self.capacity(cache) {
                return;
            }
            let Some(victim) = self.victim(cache, ranking, now) else { return };
            self.records.put(victim.without(cache));
        }
    }

    fn victim(&mut self, cache: usize, ranking: &Ranking, now: Millis) -> Option<Record> {
        let records = &self.records;
        let cursor = &mut self.cursors[cache];
        let next = std::iter::from_fn(|| {
            *cursor = records.after(*cursor);
            records.positions().get(*cursor).copied()
        });
        let is_eligible = |it: &Record| it.is_in(cache) && (!self.volatile_only || it.expiry != 0);
        let score = |it: &Record| match is_expired(*it, now) {
            true => u32::MAX,
            false => ranking.score(it.stamp(), it.bytes as usize),
        };
        next.take(SEARCHED_MAX).filter(is_eligible).take(CANDIDATES).max_by_key(score)
    }
}
