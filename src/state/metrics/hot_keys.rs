//! The session of HOTKEYS, which finds the keys that cost the most time and traffic.
//!
//! Each thread records into its own tally, and HOTKEYS GET merges them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwapOption;
use parking_lot::{Mutex, MutexGuard};

use super::heavy_hitters::HeavyHitters;
use super::slowlog::trim_arg;
use crate::base::{CachePadded, Millis, Rng, SlotSet};
use crate::keyspace::Key;

/// Longer key names are truncated.
const NAME_BYTES_MAX: usize = 1024;

/// The options of HOTKEYS START.
#[derive(Clone, Debug)]
pub struct Options {
    pub by_time: bool,
    pub by_traffic: bool,
    /// The number of keys to report.
    pub count: usize,
    pub duration: Option<Millis>,
    /// One command in this many is sampled.
    pub sample_ratio: u64,
    /// `None` selects all slots.
    pub slots: Option<SlotSet>,
}

/// The execution time and the request and reply bytes of commands.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cost {
    pub nanos: u64,
    pub bytes: u64,
}

impl Cost {
    fn add(&mut self, other: Cost) {
        self.nanos = self.nanos.saturating_add(other.nanos);
        self.bytes = self.bytes.saturating_add(other.bytes);
    }
}

/// A time, and the user and system CPU seconds of the process at that time.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    pub time: Millis,
    pub cpu_seconds: [f64; 2],
}

/// What one thread, or all together, have recorded.
#[derive(Debug, Default)]
pub struct Tally {
    pub all: Cost,
    /// The commands on the selected slots, and the sampled ones among them.
    pub selected: Cost,
    pub sampled: Cost,
    pub by_time: HeavyHitters,
    pub by_traffic: HeavyHitters,
}

/// One thread's tally, and the generator for its sampling.
type Lane = Mutex<(Tally, Rng)>;

/// One run of hot key tracking.
#[derive(Debug)]
pub struct Tracking {
    pub options: Options,
    pub start: Moment,
    end: Mutex<Option<Moment>>,
    lanes: Box<[CachePadded<Lane>]>,
}

impl Tracking {
    /// When the run ended, if it has.
    #[must_use]
    pub fn end(&self) -> Option<Moment> {
        *self.end.lock()
    }

    /// The recorder of the thread with this lane.
    #[must_use]
    pub fn recorder(&self, lane: usize) -> Recorder<'_> {
        Recorder { options: &self.options, lane: self.lanes[lane].lock() }
    }

    /// The sum of all threads' tallies.
    #[must_use]
    pub fn total(&self) -> Tally {
        let mut total = Tally::default();
        for lane in &self.lanes {
            let (tally, _) = &*lane.lock();
            total.all.add(tally.all);
            total.selected.add(tally.selected);
            total.sampled.add(tally.sampled);
            total.by_time.merge(&tally.by_time);
            total.by_traffic.merge(&tally.by_traffic);
        }
        total
    }
}

/// One thread's access to its tally.
pub struct Recorder<'a> {
    options: &'a Options,
    lane: MutexGuard<'a, (Tally, Rng)>,
}

impl Recorder<'_> {
    /// Records a command. Its keys share its cost equally.
    pub fn record(&mut self, keys: &[Key<'_>], cost: Cost) {
        let options = self.options;
        let (tally, rng) = &mut *self.lane;
        tally.all.add(cost);
        let Some(first) = keys.first() else { return };
        if options.slots.as_ref().is_some_and(|slots| !slots.contains(first.slot)) {
            return;
        }
        tally.selected.add(cost);
        if options.sample_ratio > 1 && rng.below(options.sample_ratio) != 0 {
            return;
        }
        tally.sampled.add(cost);
        let count = keys.len() as u64;
        for key in keys {
            let name = || trim_arg(key.bytes, NAME_BYTES_MAX);
            if options.by_time {
                tally.by_time.add(key.hash, cost.nanos / count, name);
            }
            if options.by_traffic {
                tally.by_traffic.add(key.hash, cost.bytes / count, name);
            }
        }
    }
}

/// The latest run, from HOTKEYS START until HOTKEYS RESET.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct HotKeys {
    is_running: AtomicBool,
    latest: ArcSwapOption<Tracking>,
    /// Held while a run starts, ends or is discarded.
    changing: Mutex<()>,
}

impl HotKeys {
    #[inline]
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.is_running.load(Ordering::Relaxed)
    }

    #[must_use]
    pub fn latest(&self) -> arc_swap::Guard<Option<Arc<Tracking>>> {
        self.latest.load()
    }

    /// Starts a run for `lanes` threads. Returns false if one is running.
    pub fn start(&self, options: Options, start: Moment, lanes: usize) -> bool {
        let _changing = self.changing.lock();
        if self.is_running() {
            return false;
        }
        let mut rng = Rng::from_seed(start.time.0);
        let lane = |_| CachePadded(Mutex::new((Tally::default(), rng.fork())));
        let end = Mutex::default();
        let lanes = (0..lanes).map(lane).collect();
        self.latest.store(Some(Arc::new(Tracking { options, start, end, lanes })));
        self.is_running.store(true, Ordering::Relaxed);
        true
    }

    /// Ends the run. Returns false if none is running.
    pub fn stop(&self, now: Moment) -> bool {
        self.stop_if(now, |_| true)
    }

    /// Ends the run if its duration is over.
    pub fn stop_if_due(&self, now: Moment) {
        let elapsed = |run: &Tracking| now.time.since(run.start.time);
        self.stop_if(now, |run| run.options.duration.is_some_and(|limit| elapsed(run) >= limit));
    }

    fn stop_if(&self, now: Moment, is_due: impl FnOnce(&Tracking) -> bool) -> bool {
        let _changing = self.changing.lock();
        let latest = self.latest.load();
        let Some(run) = latest.as_deref().filter(|run| self.is_running() && is_due(run)) else {
            return false;
        };
        *run.end.lock() = Some(now);
        self.is_running.store(false, Ordering::Relaxed);
        true
    }

    /// Discards the results. Returns false if a run is in progress.
    pub fn reset(&self) -> bool {
        let _changing = self.changing.lock();
        if !self.is_running() {
            self.latest.store(None);
        }
        !self.is_running()
    }
}

impl crate::state::Server {
    /// The moment `time`, with the CPU time so far.
    #[must_use]
    pub fn moment(&self, time: Millis) -> Moment {
        let resources = self.read_memory(time);
        Moment { time, cpu_seconds: [resources.cpu_user_seconds, resources.cpu_system_seconds] }
    }
}
