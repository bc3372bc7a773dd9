//! The progress bar of slot moves. It also advances within a step, which may be one large slot.

use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};

use indicatif::{ProgressBar, ProgressStyle};

use crate::tools::cluster::show::Show;

/// The length of the bar for one slot.
const UNITS_PER_SLOT: u64 = 1000;

/// The progress of all steps.
pub(super) struct Progress {
    bar: ProgressBar,
    slots_total: usize,
    slots_done: AtomicUsize,
    /// The keys that MIGRATE has moved.
    keys_done: AtomicUsize,
}

impl Progress {
    pub(super) fn new(show: Show, what: &str, slots_total: usize) -> Progress {
        let bar = show.progress(what, slots_total as u64 * UNITS_PER_SLOT);
        let template = "{prefix} {bar:20} {percent:>3}% {elapsed} {wide_msg}";
        bar.set_style(ProgressStyle::with_template(template).expect("a valid template"));
        Progress { bar, slots_total, slots_done: 0.into(), keys_done: 0.into() }
    }

    pub(super) fn keys_done(&self) -> usize {
        self.keys_done.load(Ordering::Relaxed)
    }

    /// Starts a step. `keys` is the expected number of keys, if they are moved one by one.
    pub(super) fn step(&self, slots: usize, keys: u64) -> StepProgress<'_> {
        StepProgress { all: self, slots, keys, keys_done: Cell::new(0), shown: Cell::new(0) }
    }

    fn describe(&self, detail: &str) {
        let done = self.slots_done.load(Ordering::Relaxed);
        self.bar.set_message(format!("{done}/{} slots, {detail}", self.slots_total));
    }
}

/// One step's part of the bar. It is rolled back if the step is dropped unfinished.
pub(super) struct StepProgress<'a> {
    all: &'a Progress,
    slots: usize,
    keys: u64,
    keys_done: Cell<u64>,
    /// The units that this step has added to the bar.
    shown: Cell<u64>,
}

impl StepProgress<'_> {
    /// Shows that `done` of `total` is done, in any unit.
    pub(super) fn update(&self, done: u64, total: u64, detail: &str) {
        let units = u128::from(self.slots as u64 * UNITS_PER_SLOT);
        let units = (units * u128::from(done.min(total)) / u128::from(total.max(1))) as u64;
        let before = self.shown.replace(units);
        match units.checked_sub(before) {
            Some(more) => self.all.bar.inc(more),
            None => self.all.bar.dec(before - units),
        }
        self.all.describe(detail);
    }

    /// Counts keys that MIGRATE has moved.
    pub(super) fn add_keys(&self, count: usize) {
        let all = self.all.keys_done.fetch_add(count, Ordering::Relaxed) + count;
        self.keys_done.set(self.keys_done.get() + count as u64);
        self.update(self.keys_done.get(), self.keys, &format!("{all} keys"));
    }

    pub(super) fn keys_done(&self) -> u64 {
        self.keys_done.get()
    }

    pub(super) fn finish(self) {
        self.all.slots_done.fetch_add(self.slots, Ordering::Relaxed);
        self.update(1, 1, "moved");
        self.shown.set(0);
    }
}

impl Drop for StepProgress<'_> {
    fn drop(&mut self) {
        self.all.bar.dec(self.shown.get());
    }
}
