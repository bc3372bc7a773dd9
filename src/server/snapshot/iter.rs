//! Snapshot iteration: a point-in-time view of the dataset, emitted key by key while clients keep
//! writing. It feeds RDB saves, full syncs and AOF bases.
//!
//! [`begin`] starts the snapshot under the exclusive lock, where its caller also records related
//! state such as the log's end. [`Dataset::emit`] then emits it in short steps, yielding in
//! between. Only one snapshot runs at a time, and dropping it ends it.

use std::cell::Cell;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::base::Places;
use crate::config::Settings;
use crate::config::table::MaxmemoryPolicy;
use crate::engine::{monotonic_time, unix_millis};
use crate::keyspace::compression::SentDictionaries;
use crate::keyspace::snapshot::Count;
use crate::keyspace::{Chunk, Clock, Encode, KeyspaceGuard, SnapshotIter};
use crate::persist::aof::CommandEncoder;
use crate::persist::rdb::file::{Hints, RecordEncoder, RequiredVersion};
use crate::persist::rdb::{Target, VERSION, VERSION_EXTENDED_STREAM, VERSION_TIMED};
use crate::state::conditions::Condition;
use crate::state::memory::sampler::SnapshotExemption;
use crate::state::scripting::functions::Sources;
use crate::state::{Lane, Server};
use crate::types::stream::any_extended;

/// How often a waiting thread checks whether the running snapshot has ended.
const RETRY: Duration = Duration::from_millis(20);
/// How long background work runs before it yields its core.
const TIME_SLICE: Duration = Duration::from_micros(100);

/// The format in which keys are emitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::server) enum Form {
    /// Records of an RDB.
    Records(Target),
    /// Records of a full sync, with compressed values as they are stored.
    Stored,
    /// Commands that recreate the keys.
    Commands,
}

/// The content and format of a snapshot.
#[derive(Clone, Debug)]
pub(in crate::server) struct SnapshotOptions {
    pub form: Form,
    /// The keys to include, or `None` for all.
    pub places: Option<Places>,
    /// Whether to include the function libraries.
    pub functions: bool,
    /// Whether `rdbcompression` applies. Otherwise strings stay uncompressed.
    pub may_compress: bool,
}

impl SnapshotOptions {
    pub(in crate::server) fn all(form: Form) -> SnapshotOptions {
        SnapshotOptions { form, places: None, functions: true, may_compress: true }
    }
}

/// What to do if another snapshot is running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::server) enum Urgency {
    Waits,
    /// Cancel it, whatever its purpose.
    Preempts,
}

/// A running snapshot: the dataset as of one moment, with its function libraries.
pub(in crate::server) struct Dataset {
    server: Arc<Server>,
    walk: SnapshotIter,
    needs: RequiredVersion,
    /// Whether a stream may have needed `VERSION_EXTENDED_STREAM` when the snapshot began.
    has_extended_streams: bool,
    functions: Arc<Sources>,
    dictionaries: Option<Arc<SentDictionaries>>,
    /// Last, so that it is dropped after the values that the iterator holds.
    _exemption: SnapshotExemption,
}

/// Starts a snapshot. Returns `None` if another is running, the dataset is only partly loaded, or
/// the exit has killed a script, which may have left partial writes.
pub(in crate::server) fn begin(
    server: &Arc<Server>,
    guard: &KeyspaceGuard<'_>,
    wanted: &SnapshotOptions,
) -> Option<Dataset> {
    if is_loading(server) || server.scripts.has_partial_writes() {
        return None;
    }
    let settings = server.settings();
    let needs = RequiredVersion::default();
    let clock = Clock::new(unix_millis(), server.keyspace.lru_mode());
    let is_stored = wanted.form == Form::Stored;
    let dictionaries =
        is_stored.then(|| Arc::new(SentDictionaries::of(server.keyspace.compressor())));
    let compress = settings.rdbcompression && wanted.may_compress;
    let records =
        || RecordEncoder::new(compress, hints(&settings), clock).with_required_version(&needs);
    let encoder = || -> Box<dyn Encode> {
        match wanted.form {
            Form::Commands => Box::new(CommandEncoder::in_pieces()),
            Form::Records(target) => Box::new(records().for_target(target)),
            Form::Stored => Box::new(records().with_dictionaries(dictionaries.clone())),
        }
    };
    let walk = server.keyspace.begin_snapshot(guard, wanted.places.clone(), encoder)?;
    let progress = &server.persistence.progress;
    progress.keys_done.store(0, Ordering::Relaxed);
    let total = walk.counts().iter().map(|count| count.keys).sum();
    progress.keys_total.store(total, Ordering::Relaxed);
    progress.captured_bytes.store(0, Ordering::Relaxed);
    let functions = if wanted.functions { server.functions.sources() } else { Arc::default() };
    let has_extended_streams = any_extended();
    let _exemption = server.memory.exempt_snapshot();
    let server = Arc::clone(server);
    Some(Dataset { server, walk, needs, has_extended_streams, functions, dictionaries, _exemption })
}

/// Like [`begin`], but blocks until a snapshot can start. `capture` runs under the exclusive lock,
/// so its result is consistent with the snapshot. Returns `None` once `waits` returns false.
pub(in crate::server) fn begin_when_possible<N>(
    server: &Arc<Server>,
    wanted: &SnapshotOptions,
    urgency: Urgency,
    waits: impl Fn() -> bool,
    capture: impl FnOnce(&KeyspaceGuard<'_>) -> N,
) -> Option<(Dataset, N)> {
    loop {
        // A reliable check needs the exclusive lock, so do a cheap one first.
        let preempts = urgency == Urgency::Preempts;
        if !is_loading(server) && (preempts || !server.keyspace.has_snapshot()) {
            let guard = server.keyspace.keyspace_lock().exclusive();
            if preempts && !is_loading(server) {
                server.keyspace.preempt_snapshot(&guard);
            }
            if let Some(dataset) = begin(server, &guard, wanted) {
                return Some((dataset, capture(&guard)));
            }
        }
        if !waits() || server.scripts.are_ending() {
            return None;
        }
        std::thread::sleep(RETRY);
    }
}

impl Dataset {
    /// The number of keys in the snapshot, by database.
    pub(in crate::server) fn counts(&self) -> &[Count] {
        self.walk.counts()
    }

    /// The source code of the function libraries.
    pub(in crate::server) fn functions(&self) -> impl Iterator<Item = &[u8]> {
        self.functions.iter().map(|source| &**source)
    }

    /// The dictionaries of the records, in [`Form::Stored`].
    pub(in crate::server) fn dictionaries(&self) -> Option<&SentDictionaries> {
        self.dictionaries.as_deref()
    }

    /// The bytes that writers have copied so far (copy-on-write).
    pub(in crate::server) fn captured_bytes(&self) -> u64 {
        self.walk.captured_bytes()
    }

    /// The RDB features that the records need. Complete once all have been emitted.
    pub(in crate::server) fn needs(&self) -> &RequiredVersion {
        &self.needs
    }

    /// The RDB version that the records will need; it may be newer than necessary. `lane` is the
    /// calling thread's shard of the keyspace lock.
    pub(in crate::server) fn version(&self, lane: Lane) -> u16 {
        if self.has_extended_streams {
            return VERSION_EXTENDED_STREAM;
        }
        // Ask the iterator last: it knows of elements removed before or during the search.
        let is_timed = self.server.keyspace.has_expiring_elements(self.server.lane(lane))
            || self.walk.lost_expiring_elements();
        if is_timed { VERSION_TIMED } else { VERSION }
    }

    /// Emits the whole snapshot to `sink`, which may block. `lane` is the calling thread's shard of
    /// the keyspace lock, or `None` if it holds the exclusive lock.
    ///
    /// # Errors
    /// If the sink fails, `stop` is set, or a more urgent snapshot preempts this one.
    pub(in crate::server) fn emit(
        &mut self,
        lane: Option<Lane>,
        stop: &AtomicBool,
        mut sink: impl FnMut(Chunk) -> io::Result<()>,
    ) -> io::Result<()> {
        let Dataset { server, walk, .. } = self;
        let lane = lane.map(|lane| server.lane(lane));
        let progress = &server.persistence.progress;
        loop {
            let before = walk.keys_done();
            let mut taken = Ok(());
            let advanced = walk.advance(&server.keyspace, lane, &mut |chunk| {
                if taken.is_ok() {
                    taken = sink(chunk);
                }
            });
            let is_more = advanced.map_err(io::Error::other)?;
            taken?;
            progress.keys_done.store(walk.keys_done(), Ordering::Relaxed);
            progress.captured_bytes.store(walk.captured_bytes(), Ordering::Relaxed);
            let is_preempted = || is_more && !server.keyspace.has_snapshot();
            let has_ended = || stop.load(Ordering::Relaxed) || is_preempted();
            apply_save_delay(server, walk.keys_done() - before, has_ended);
            if stop.load(Ordering::Acquire) {
                return Err(io::Error::other("the snapshot was cancelled"));
            }
            if !is_more {
                return Ok(());
            }
            yield_core();
        }
    }
}

impl Drop for Dataset {
    fn drop(&mut self) {
        self.walk.stop(&self.server.keyspace);
    }
}

fn is_loading(server: &Server) -> bool {
    server.conditions.load().contains(Condition::LOADING)
}

/// The LRU or LFU metadata to store with each key, according to the eviction policy.
fn hints(settings: &Settings) -> Hints {
    match settings.maxmemory_policy {
        MaxmemoryPolicy::AllkeysLru | MaxmemoryPolicy::VolatileLru => Hints::Idle,
        policy if policy.is_lrm() => Hints::Idle,
        policy if policy.is_lfu() => Hints::Frequency,
        _ => Hints::None,
    }
}

/// `rdb-key-save-delay`: slows the snapshot down after `keys` keys, for tests. A negative value is
/// the number of keys per microsecond. Returns early when the snapshot `has_ended`, or the setting
/// changes.
fn apply_save_delay(server: &Server, keys: u64, has_ended: impl Fn() -> bool) {
    let setting = || i64::from(server.settings.load().rdb_key_save_delay);
    let delay = setting();
    if delay == 0 {
        return;
    }
    let micros = keys.saturating_mul(delay.max(1) as u64) / delay.min(-1).unsigned_abs();
    let until = monotonic_time() + Duration::from_micros(micros);
    while monotonic_time() < until && !has_ended() && setting() == delay {
        std::thread::sleep(RETRY.min(until.saturating_sub(monotonic_time())));
    }
}

/// Yields the core. Background threads call this after each piece of work. Without it, a worker on
/// the same core would wait for the end of the time slice: milliseconds instead of 0.1 ms.
///
/// It yields at most once per `TIME_SLICE`. On a busy machine each yield costs milliseconds, and
/// even an empty database takes hundreds of pieces.
pub(in crate::server) fn yield_core() {
    thread_local! {
        static WORKS_SINCE: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    }
    if monotonic_time().saturating_sub(WORKS_SINCE.get()) >= TIME_SLICE {
        std::thread::yield_now();
        WORKS_SINCE.set(monotonic_time());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{Slot, SlotSet};
    use crate::engine::testing::Local;

    fn begin_now(server: &Arc<Server>, slots: Option<SlotSet>) -> Option<Dataset> {
        let guard = server.keyspace.keyspace_lock().exclusive();
        begin(
            server,
            &guard,
            &SnapshotOptions {
                places: slots.map(Places::from),
                functions: false,
                ..SnapshotOptions::all(Form::Commands)
            },
        )
    }

    #[test]
    fn dropped_snapshot_lets_the_next_one_start() {
        let mut local = Local::with_settings(Settings::default());
        local.check("SET key value => +OK");
        let server = &local.server;
        let first = begin_now(server, None);
        assert!(first.is_some() && begin_now(server, None).is_none(), "one at a time");
        drop(first);
        let mut second = begin_now(server, None).expect("no snapshot is running");
        let full = |_| Err(io::Error::other("full"));
        let outcome = second.emit(Some(Lane::Saver), &AtomicBool::new(false), full);
        assert_eq!(outcome.expect_err("the sink's").to_string(), "full");
        drop(second);
        server.conditions.set(Condition::LOADING, true);
        assert!(begin_now(server, None).is_none(), "half a dataset is none");
    }

    #[test]
    fn snapshot_of_some_slots_excludes_the_others() {
        let mut local = Local::with_settings(Settings::default());
        local.check("SET wanted 1 => +OK");
        local.check("SET other 2 => +OK");
        let slots = [Slot::of(b"wanted")].into_iter().collect();
        let mut dataset = begin_now(&local.server, Some(slots)).expect("no snapshot is running");
        // A writer copies the old value only if the snapshot includes its slot.
        local.check("SET wanted 3 => +OK");
        local.check("SET other 4 => +OK");
        let mut bytes = Vec::new();
        let sink = |chunk: Chunk| {
            bytes.extend_from_slice(&chunk.bytes);
            Ok(())
        };
        dataset.emit(Some(Lane::Saver), &AtomicBool::new(false), sink).expect("all of it");
        assert_eq!(bytes, b"*3\r\n$3\r\nSET\r\n$6\r\nwanted\r\n$1\r\n1\r\n");
    }
}
