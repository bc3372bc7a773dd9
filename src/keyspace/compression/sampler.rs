//! The collection of a sample from all writers.
//!
//! A writer copies a value only while the sampler has credit. Credit arrives gradually, which
//! spreads a sample over time and limits how often a dictionary is trained.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::Mutex;

use super::sample::{SAMPLE_BYTES, Sample};

type Notify = Box<dyn Fn() + Send + Sync>;

#[derive(Default)]
pub(super) struct Sampler {
    /// The bytes that writers may still add.
    credit: AtomicUsize,
    /// The bytes that writers have added beyond their credit, and the sample.
    sample: Mutex<(usize, Sample)>,
    /// True from the completion of a sample until it has been used.
    is_complete: AtomicBool,
    /// Called when a sample is complete.
    notify: OnceLock<Notify>,
}

impl Sampler {
    /// Adds `text` if there is credit. Never waits.
    #[inline]
    pub(super) fn offer(&self, text: &[u8]) {
        if self.credit.load(Ordering::Relaxed) > 0 {
            self.add(text);
        }
    }

    fn add(&self, text: &[u8]) {
        let Some(mut locked) = self.sample.try_lock() else { return };
        let (debt, sample) = &mut *locked;
        let credit = self.credit.load(Ordering::Relaxed);
        if credit == 0 || self.is_complete() {
            return;
        }
        let taken = sample.push(text);
        *debt = taken.saturating_sub(credit);
        self.credit.store(credit.saturating_sub(taken), Ordering::Relaxed);
        if sample.is_complete() {
            self.credit.store(0, Ordering::Relaxed);
            self.is_complete.store(true, Ordering::Release);
            self.notify.get().inspect(|notify| notify());
        }
    }

    /// Lets writers add `bytes` more to the sample, unless it is complete.
    pub(super) fn grant(&self, bytes: usize) {
        let (debt, _) = &mut *self.sample.lock();
        if !self.is_complete() {
            let credit = self.credit.load(Ordering::Relaxed) + bytes.saturating_sub(*debt);
            *debt = debt.saturating_sub(bytes);
            self.credit.store(credit.min(SAMPLE_BYTES), Ordering::Relaxed);
        }
    }

    pub(super) fn credit(&self) -> usize {
        self.credit.load(Ordering::Relaxed)
    }

    pub(super) fn on_complete(&self, notify: Notify) {
        self.notify.get_or_init(|| notify);
    }

    #[inline]
    pub(super) fn is_complete(&self) -> bool {
        self.is_complete.load(Ordering::Acquire)
    }

    /// Discards an incomplete sample, and lets the next one take every value.
    pub(super) fn restart(&self) {
        let mut locked = self.sample.lock();
        if !self.is_complete() {
            *locked = Default::default();
            self.credit.store(SAMPLE_BYTES, Ordering::Relaxed);
        }
    }

    /// Passes the sample to `work` if it is complete. The next sample begins afterwards.
    pub(super) fn use_complete(&self, work: impl FnOnce(&Sample)) {
        if self.is_complete() {
            let (_, sample) = std::mem::take(&mut *self.sample.lock());
            work(&sample);
            self.is_complete.store(false, Ordering::Release);
        }
    }

    /// Takes the sample as it is, and withdraws the credit.
    pub(super) fn take(&self) -> Sample {
        let mut locked = self.sample.lock();
        self.credit.store(0, Ordering::Relaxed);
        self.is_complete.store(false, Ordering::Release);
        std::mem::take(&mut *locked).1
    }
}
