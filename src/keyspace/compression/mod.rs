//! Compression of short strings with a zstd dictionary that the node learns from its own values
//! (`value-compression`). `docs/decisions/0019-compression.md` gives the reasons.
//!
//! | module | job |
//! |---|---|
//! | `codec` | the calls into zstd |
//! | `dictionaries` | the table of dictionaries, and the counts of their values |
//! | `value` | the stored form |
//! | `backoff` | skipping values that do not shrink |
//! | `drift` | noticing that the values of a load have changed |
//! | `sampler`, `sample` | collecting values, and deciding on a new dictionary |

mod backoff;
mod codec;
mod dictionaries;
mod drift;
mod sample;
mod sampler;
mod value;

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;

use self::backoff::{Backoff, looks_random};
use self::codec::Encoder;
use self::dictionaries::ActiveDictionary;
pub use self::dictionaries::{DICTIONARIES_MAX, Totals};
use self::drift::DriftDetector;
use self::sample::History;
pub use self::sample::{Estimator, SAMPLE_BYTES, Sample};
use self::sampler::Sampler;
pub use self::value::{Compressed, CompressedBuf};
use super::string::{INLINE_MAX, NewStr};
use crate::base::Millis;
use crate::base::number::parse_i64;

/// Shorter values save too little.
pub const COMPRESSED_MIN: usize = 96;

/// A sample takes at least this long for each dictionary in the table, so that values that change
/// all the time fill the table slowly.
const SAMPLE_TIME: Millis = Millis(10_000);
const SAMPLE_TIME_MAX: Millis = Millis(600_000);
/// A load also yields a sample whenever it has grown by `1 / LOADED_PART`, within these bounds.
const LOADED_PART: u64 = 16;
const LOADED_MIN: u64 = 2 << 20;
const LOADED_MAX: u64 = 32 << 20;
/// A change in a load's values starts a sample at once, unless the dictionaries are more than this
/// number plus one for each `LOADED_PER_DICTIONARY` bytes. More would cost what they save.
const DRIFT_DICTIONARIES: u64 = 16;
const LOADED_PER_DICTIONARY: u64 = 8 << 20;
/// A load has ended if no data has arrived for this long.
const LOAD_PAUSE: Millis = Millis(1000);

thread_local! {
    /// The backoffs for ordinary values and for those that look random.
    static BACKOFFS: [Cell<Backoff>; 2] = const { [const { Cell::new(Backoff::NEW) }; 2] };
}

/// Whether a node tries to compress a value. HyperLogLogs stay plain, because commands read them
/// often without changing them.
#[must_use]
pub fn is_eligible(text: &[u8]) -> bool {
    (COMPRESSED_MIN..=INLINE_MAX).contains(&text.len()) && !text.starts_with(b"HYLL")
}

/// A node's current dictionary, and the sample for the next one.
#[derive(Default)]
pub struct Compressor {
    is_on: AtomicBool,
    /// See [`Compressor::compress_everything`].
    is_forced: AtomicBool,
    current: ArcSwapOption<ActiveDictionary>,
    sampler: Sampler,
    /// The bytes of all loads and imports so far.
    loaded: AtomicU64,
    /// The milliseconds until the current load counts as ended, or zero without a load.
    load_ends_in: AtomicU64,
    drift: Mutex<DriftDetector>,
    /// Held during a training.
    training: Mutex<Training>,
}

/// What one training leaves for the next.
#[derive(Default)]
struct Training {
    history: History,
    /// The log has said that the table is full.
    has_warned: bool,
}

impl Compressor {
    #[inline]
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    /// Applies the setting. The first sample takes every value.
    pub fn set_on(&self, is_on: bool) {
        let is_on = is_on || self.is_forced.load(Ordering::Relaxed);
        if !self.is_on.swap(is_on, Ordering::Relaxed) && is_on {
            self.sampler.grant(SAMPLE_BYTES);
        }
    }

    /// For tests of the whole server: compresses strings of any length even if they grow, whatever
    /// the setting says, and replaces the dictionary on every tick.
    pub fn compress_everything(&self) {
        self.is_forced.store(true, Ordering::Relaxed);
        self.set_on(true);
        self.tick(Millis::ZERO);
    }

    /// The compressed form of `value`, if the node should store that.
    #[inline]
    #[must_use]
    pub fn compress(&self, value: &NewStr<'_>) -> Option<CompressedBuf> {
        if self.is_on() { self.compress_if_worthwhile(value) } else { None }
    }

    #[inline(never)]
    fn compress_if_worthwhile(&self, value: &NewStr<'_>) -> Option<CompressedBuf> {
        let text: &[u8] = match value {
            NewStr::Bytes(text) => text,
            NewStr::Owned(text) => text,
            NewStr::Shared(text) => text,
            NewStr::Int(_) | NewStr::Text(_) | NewStr::Raw(_) | NewStr::Compressed(_) => {
                return None;
            }
        };
        if self.is_forced.load(Ordering::Relaxed) {
            return self.compress_forced(text);
        }
        if !is_eligible(text) {
            return None;
        }
        self.sampler.offer(text);
        let current = self.current.load();
        let compressed = BACKOFFS.with(|backoffs| {
            let cell = &backoffs[usize::from(looks_random(text))];
            let mut backoff = cell.get();
            current.as_ref()?; // the lack of a dictionary says nothing about the value
            let compressed = backoff.attempt(|| CompressedBuf::new(text, current, false));
            cell.set(backoff);
            compressed
        });
        if self.load_ends_in.load(Ordering::Relaxed) > 0 {
            let stored = compressed.as_ref().map_or(text.len(), |it| it.view().stored().len());
            self.watch_load(text.len(), stored);
        }
        compressed
    }

    /// Starts a new sample if the values of a load have changed.
    fn watch_load(&self, original: usize, stored: usize) {
        if self.drift.try_lock().is_some_and(|mut drift| drift.record(original, stored)) {
            let earned = self.loaded.load(Ordering::Relaxed) / LOADED_PER_DICTIONARY;
            if Totals::read().dictionaries < DRIFT_DICTIONARIES + earned {
                self.sampler.restart();
            }
        }
    }

    #[cold]
    fn compress_forced(&self, text: &[u8]) -> Option<CompressedBuf> {
        if text.len() > INLINE_MAX || parse_i64(text).is_some() {
            return None;
        }
        self.sampler.offer(text);
        CompressedBuf::new(text, self.current.load(), true)
    }

    /// Waits until a sample is complete or [`Compressor::wake`] is called, at most for `timeout`.
    pub fn wait(&self, timeout: Duration) {
        self.sampler.wait(timeout);
    }

    pub fn wake(&self) {
        self.sampler.wake();
    }

    /// The periodic work, `elapsed` after the previous call. It may train a dictionary, which takes
    /// about 15 ms, so no worker calls it.
    pub fn tick(&self, elapsed: Millis) {
        dictionaries::free_unused();
        let count_down = |left: u64| (left > 0).then(|| left.saturating_sub(elapsed.0));
        let left = self.load_ends_in.fetch_update(Ordering::Relaxed, Ordering::Relaxed, count_down);
        if left.is_ok_and(|left| left <= elapsed.0) {
            self.training.lock().history = History::default();
            *self.drift.lock() = DriftDetector::default();
        }
        if self.is_forced.load(Ordering::Relaxed) {
            let learned = self.sampler.take().learn_anything();
            if let Some(active) = learned.and_then(ActiveDictionary::install) {
                self.current.store(Some(Arc::new(active)));
            }
            self.sampler.grant(INLINE_MAX);
        } else if self.is_on() {
            self.learn();
            let interval = sample_time(Totals::read().dictionaries);
            self.sampler.grant((SAMPLE_BYTES as u64 * elapsed.0).div_ceil(interval.0) as usize);
        } else {
            self.current.store(None);
            drop(self.sampler.take());
        }
    }

    /// Notes that `bytes` of an existing dataset have arrived. Such data arrives much faster than
    /// clients once wrote it, so its size paces the samples in addition to the time.
    pub fn note_loaded(&self, bytes: usize) {
        if self.is_on() {
            self.load_ends_in.store(LOAD_PAUSE.0, Ordering::Relaxed);
            let loaded = self.loaded.fetch_add(bytes as u64, Ordering::Relaxed);
            let interval = (loaded / LOADED_PART).clamp(LOADED_MIN, LOADED_MAX);
            self.sampler.grant((SAMPLE_BYTES as u64 * bytes as u64).div_ceil(interval) as usize);
        }
    }

    /// Whether an import should wait for a training, because the values that it stored meanwhile
    /// would stay badly compressed.
    #[must_use]
    pub fn delays_imports(&self) -> bool {
        self.load_ends_in.load(Ordering::Relaxed) > 0 && self.sampler.is_complete()
    }

    /// Learns from the sample if it is complete, or waits for the thread that does. A loader calls
    /// this for the reason of [`Compressor::delays_imports`].
    pub fn learn(&self) {
        if !self.sampler.is_complete() {
            return;
        }
        let mut training = self.training.lock();
        self.sampler.use_complete(|sample| {
            let is_loading = self.load_ends_in.load(Ordering::Relaxed) > 0;
            let of_load = is_loading.then(|| training.history.add(sample));
            let of_load = of_load.filter(|_| self.drift.lock().are_groups_short());
            let current = self.current.load_full();
            let current = current.as_ref().map(|it| &it.encoder);
            let learned = of_load.as_ref().unwrap_or(sample).learn(current);
            let is_new = learned.is_some_and(|encoder| self.adopt(encoder, &mut training));
            self.drift.lock().note_training(is_new);
        });
    }

    /// Makes a dictionary the current one. Returns false if the table is full.
    fn adopt(&self, encoder: Encoder, training: &mut Training) -> bool {
        let Some(active) = ActiveDictionary::install(encoder) else {
            if !std::mem::replace(&mut training.has_warned, true) {
                tracing::warn!(
                    "value-compression keeps its dictionary, because stored values use all \
                     {DICTIONARIES_MAX}: new values compress less until one of them is unused"
                );
            }
            return false;
        };
        training.has_warned = false;
        tracing::info!(number = active.number, "value-compression has learned a dictionary");
        self.current.store(Some(Arc::new(active)));
        true
    }
}

/// The least time that a sample takes while the table has this many dictionaries.
fn sample_time(dictionaries: u64) -> Millis {
    Millis(SAMPLE_TIME.0 * dictionaries.max(1)).min(SAMPLE_TIME_MAX)
}

#[cfg(test)]
mod tests;
