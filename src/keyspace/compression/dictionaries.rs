//! The process's table of dictionaries, and the counts of the values that use each.
//!
//! An entry names its dictionary by one byte. The table belongs to the process, because an entry
//! may outlive its keyspace, for example while it waits to be freed.
//!
//! Invariant: a dictionary stays in its cell while a value or an [`ActiveDictionary`] uses it. A
//! new value comes from an active dictionary or is the copy of a live value, so a dictionary that
//! has neither cannot get a value again.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use arc_swap::ArcSwapOption;
use parking_lot::Mutex;

use super::codec::{Dictionary, Encoder};
use crate::base::CachePadded;

/// The number of cells, which bounds the memory of dictionaries to about 24 MB.
pub const DICTIONARIES_MAX: usize = 256;

static TABLE: [ArcSwapOption<Installed>; DICTIONARIES_MAX] =
    [const { ArcSwapOption::const_empty() }; DICTIONARIES_MAX];
/// Held while a cell is filled or emptied.
static CHANGING: Mutex<()> = Mutex::new(());

/// A dictionary in the table.
pub(super) struct Installed {
    pub dictionary: Arc<Dictionary>,
    is_active: AtomicBool,
    counts: CachePadded<Counts>,
}

#[derive(Default)]
struct Counts {
    values: AtomicU64,
    original_bytes: AtomicU64,
    stored_bytes: AtomicU64,
}

impl Installed {
    pub(super) fn add_value(&self, original: usize, stored: usize) {
        self.counts.values.fetch_add(1, Ordering::Relaxed);
        self.counts.original_bytes.fetch_add(original as u64, Ordering::Relaxed);
        self.counts.stored_bytes.fetch_add(stored as u64, Ordering::Relaxed);
    }

    pub(super) fn remove_value(&self, original: usize, stored: usize) {
        self.counts.original_bytes.fetch_sub(original as u64, Ordering::Relaxed);
        self.counts.stored_bytes.fetch_sub(stored as u64, Ordering::Relaxed);
        self.counts.values.fetch_sub(1, Ordering::Release);
    }

    /// The order of the loads matters: an active dictionary may get a value between them.
    fn is_unused(&self) -> bool {
        !self.is_active.load(Ordering::Acquire) && self.counts.values.load(Ordering::Acquire) == 0
    }
}

/// Calls `work` with the dictionary of a live value.
#[inline]
pub(super) fn with_dictionary<R>(number: u8, work: impl FnOnce(&Installed) -> R) -> R {
    let cell = TABLE[usize::from(number)].load();
    work(cell.as_ref().expect("a dictionary outlives its values"))
}

/// A dictionary with which writers compress.
pub(super) struct ActiveDictionary {
    pub number: u8,
    pub encoder: Encoder,
}

impl ActiveDictionary {
    /// Puts the encoder's dictionary into the table. Returns `None` if the table is full.
    pub(super) fn install(encoder: Encoder) -> Option<ActiveDictionary> {
        let _changing = CHANGING.lock();
        let (number, cell) = (0..=u8::MAX).zip(&TABLE).find(|(_, cell)| cell.load().is_none())?;
        cell.store(Some(Arc::new(Installed {
            dictionary: Arc::clone(encoder.dictionary()),
            is_active: AtomicBool::new(true),
            counts: CachePadded::default(),
        })));
        Some(ActiveDictionary { number, encoder })
    }
}

impl Drop for ActiveDictionary {
    fn drop(&mut self) {
        with_dictionary(self.number, |it| it.is_active.store(false, Ordering::Release));
    }
}

/// Whether [`free_unused`] would free a dictionary.
pub(super) fn any_unused() -> bool {
    TABLE.iter().any(|cell| cell.load().as_ref().is_some_and(|it| it.is_unused()))
}

/// Frees the dictionaries that nothing uses.
pub(super) fn free_unused() {
    let _changing = CHANGING.lock();
    for cell in &TABLE {
        if cell.load().as_ref().is_some_and(|it| it.is_unused()) {
            cell.store(None);
        }
    }
}

/// The sums over all compressed values of the process, including those that wait to be freed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub dictionaries: u64,
    pub values: u64,
    pub original_bytes: u64,
    pub stored_bytes: u64,
}

impl Totals {
    #[must_use]
    pub fn read() -> Totals {
        let mut totals = Totals::default();
        for installed in TABLE.iter().filter_map(ArcSwapOption::load_full) {
            totals.dictionaries += 1;
            totals.values += installed.counts.values.load(Ordering::Relaxed);
            totals.original_bytes += installed.counts.original_bytes.load(Ordering::Relaxed);
            totals.stored_bytes += installed.counts.stored_bytes.load(Ordering::Relaxed);
        }
        totals
    }

    /// The bytes that the values would take in addition without compression.
    #[must_use]
    pub fn saved_bytes(&self) -> u64 {
        self.original_bytes.saturating_sub(self.stored_bytes)
    }
}
