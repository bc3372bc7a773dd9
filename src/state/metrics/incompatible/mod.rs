//! The record of *incompatible* requests: those of gateway clients that several shards refuse. A
//! single shard serves them, and records them too.
//!
//! Key names leave this module only through [`IncompatibleRequests::entries`].

mod conflict;

use std::cmp::Reverse;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use self::conflict::excerpt;
pub use self::conflict::{
    CallConflict, CallOutcome, Conflict, Excerpt, KeySpan, Missed, MissedCalls, Reason,
};
use super::log_limit::LogLimit;
use crate::base::DatabaseSet;
use crate::base::{CachePadded, Millis};
use crate::config::Settings;
use crate::state::Client;

/// The most entries that a worker keeps, at about 500 bytes each.
const WORKER_ENTRIES_MAX: usize = 32;
/// The most entries that a node reports.
const REPORTED_ENTRIES_MAX: usize = 64;
const LOG_INTERVAL: Millis = Millis(60_000);

/// Requests that differ only in their keys and other arguments.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The latest of them.
    pub conflict: Conflict,
    pub user: Excerpt,
    pub db: u8,
    /// False if a single shard has served them.
    pub is_refused: bool,
    pub count: u64,
    /// The monotonic time of the latest.
    pub latest: Millis,
}

impl Entry {
    fn is_like(&self, other: &Entry) -> bool {
        self.conflict.reason == other.conflict.reason
            && self.conflict.command == other.conflict.command
            && self.conflict.call == other.conflict.call
            && self.conflict.script == other.conflict.script
            && self.user == other.user
            && self.db == other.db
            && self.is_refused == other.is_refused
    }

    /// Adds this entry to the one of its kind, or else to the list.
    fn merge_into(self, entries: &mut Vec<Entry>) {
        let Some(known) = entries.iter_mut().find(|known| known.is_like(&self)) else {
            return entries.push(self);
        };
        known.count += self.count;
        if self.latest >= known.latest {
            known.latest = self.latest;
            known.conflict = self.conflict;
        }
    }
}

/// The counts of requests, including those whose entries were dropped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub incompatible: u64,
    pub refused: u64,
    /// The monotonic time of the latest refusal.
    pub latest_refusal: Option<Millis>,
}

impl Totals {
    fn plus(self, other: Totals) -> Totals {
        Totals {
            incompatible: self.incompatible + other.incompatible,
            refused: self.refused + other.refused,
            latest_refusal: self.latest_refusal.max(other.latest_refusal),
        }
    }
}

#[derive(Debug, Default)]
struct WorkerRecord {
    entries: Vec<Entry>,
    totals: Totals,
    /// The databases that must be whole to serve their requests. Unlike entries, none is dropped.
    need_whole: DatabaseSet,
}

impl WorkerRecord {
    fn add(&mut self, entry: Entry) {
        self.totals = self.totals.plus(Totals {
            incompatible: 1,
            refused: entry.is_refused.into(),
            latest_refusal: entry.is_refused.then_some(entry.latest),
        });
        if entry.conflict.is_served_whole {
            self.need_whole.insert(entry.conflict.db.unwrap_or(entry.db));
        }
        entry.merge_into(&mut self.entries);
        if self.entries.len() > WORKER_ENTRIES_MAX {
            let oldest = (0..self.entries.len()).min_by_key(|&at| self.entries[at].latest);
            self.entries.remove(oldest.expect("the list is not empty"));
        }
    }
}

/// A node's incompatible requests since its start or the last CONFIG RESETSTAT.
#[derive(Debug, Default)]
pub struct IncompatibleRequests {
    /// On a single shard, most requests can be incompatible, so the workers share no lock.
    workers: Box<[CachePadded<Mutex<WorkerRecord>>]>,
    /// The monotonic time of the last reset in milliseconds, or 0.
    reset_at: AtomicU64,
    log: LogLimit,
}

impl IncompatibleRequests {
    pub(super) fn new(workers: usize) -> IncompatibleRequests {
        let workers = (0..workers).map(|_| CachePadded(Mutex::default())).collect();
        IncompatibleRequests { workers, ..IncompatibleRequests::default() }
    }

    /// Records a client's request at the monotonic time `now`. On several shards it counts as
    /// refused, and may be logged.
    pub fn record(&self, conflict: Conflict, client: &Client, settings: &Settings, now: Millis) {
        let entry = Entry {
            conflict,
            user: excerpt(client.user.as_ref().map_or(&b"default"[..], |user| &user.name)),
            db: client.db,
            is_refused: !settings.cluster_single_shard,
            count: 1,
            latest: now,
        };
        if entry.is_refused
            && let Some(suppressed) = self.log.admit_once_in(LOG_INTERVAL, now)
        {
            log(&entry, suppressed);
        }
        self.workers[client.shared.worker()].lock().add(entry);
    }

    #[must_use]
    pub fn totals(&self) -> Totals {
        self.workers.iter().map(|worker| worker.lock().totals).fold(Totals::default(), Totals::plus)
    }

    /// The databases with requests that they would serve if they were whole.
    #[must_use]
    pub fn needing_whole(&self) -> DatabaseSet {
        self.workers.iter().flat_map(|worker| worker.lock().need_whole.iter()).collect()
    }

    /// The most recent kinds of requests, the latest first.
    #[must_use]
    pub fn entries(&self) -> Vec<Entry> {
        let mut entries = Vec::new();
        for worker in &self.workers {
            let own = worker.lock().entries.clone();
            own.into_iter().for_each(|entry| entry.merge_into(&mut entries));
        }
        entries.sort_by_key(|entry| Reverse(entry.latest));
        entries.truncate(REPORTED_ENTRIES_MAX);
        entries
    }

    /// The monotonic time of the last reset, or zero.
    #[must_use]
    pub fn reset_at(&self) -> Millis {
        Millis(self.reset_at.load(Ordering::Relaxed))
    }

    pub fn note_reset(&self, now: Millis) {
        self.reset_at.store(now.0, Ordering::Relaxed);
    }

    /// Forgets the entries and the totals.
    pub fn clear(&self) {
        self.workers.iter().for_each(|worker| *worker.lock() = WorkerRecord::default());
    }
}

fn log(entry: &Entry, suppressed: u64) {
    let Conflict { reason, command, call, script, .. } = &entry.conflict;
    let script = (!script.is_empty()).then(|| String::from_utf8_lossy(script));
    let user = String::from_utf8_lossy(&entry.user);
    tracing::warn!(
        error = reason.error_code(),
        reason = reason.name(),
        command = *command,
        script = script.as_deref(),
        call = *call,
        user = &*user,
        db = entry.db,
        suppressed = (suppressed > 0).then_some(suppressed),
        "request refused because of sharding: `redpoll cluster check` has the details"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A refused call of the function with this number, at the time `at`.
    fn call(function: usize, at: usize) -> Entry {
        let keys = KeySpan::of([at.to_string().as_bytes()]);
        let conflict = Conflict::new(Reason::SeveralSlots, "fcall", keys);
        Entry {
            conflict: conflict.of_script(function.to_string().as_bytes()),
            user: excerpt(b"app"),
            db: 0,
            is_refused: true,
            count: 1,
            latest: Millis(at as u64),
        }
    }

    #[test]
    fn workers_entries_of_one_kind_are_summed_and_show_the_latest_keys() {
        let record = IncompatibleRequests::new(2);
        record.workers[0].lock().add(call(1, 30));
        record.workers[1].lock().add(call(1, 20));
        record.workers[1].lock().add(Entry { db: 1, ..call(1, 10) });
        record.workers[1].lock().add(Entry { is_refused: false, ..call(1, 40) });
        let entries = record.entries();
        let counts: Vec<_> = entries.iter().map(|it| (it.count, it.latest.0)).collect();
        assert_eq!(counts, [(1, 40), (2, 30), (1, 10)]);
        assert_eq!(entries[1].conflict.keys.examples().collect::<Vec<_>>(), [b"30"]);
        let totals = Totals { incompatible: 4, refused: 3, latest_refusal: Some(Millis(30)) };
        assert_eq!(record.totals(), totals);
    }

    #[test]
    fn full_worker_drops_the_kind_that_it_has_not_seen_for_longest() {
        let mut worker = WorkerRecord::default();
        (0..WORKER_ENTRIES_MAX).for_each(|number| worker.add(call(number, number)));
        worker.add(call(0, 100));
        let has = |worker: &WorkerRecord, number| {
            worker.entries.iter().any(|it| it.is_like(&call(number, 0)))
        };
        assert!(has(&worker, 1));
        worker.add(call(WORKER_ENTRIES_MAX, 101));
        assert!(has(&worker, 0) && !has(&worker, 1) && has(&worker, WORKER_ENTRIES_MAX));
        assert_eq!(worker.totals.refused, WORKER_ENTRIES_MAX as u64 + 2);
    }

    #[test]
    fn node_reports_only_its_latest_kinds() {
        let record = IncompatibleRequests::new(3);
        for number in 0..=REPORTED_ENTRIES_MAX {
            record.workers[number % 3].lock().add(call(number, number));
        }
        let entries = record.entries();
        assert_eq!(entries.len(), REPORTED_ENTRIES_MAX);
        assert_eq!(entries.last().map(|it| it.latest), Some(Millis(1)));
    }
}
