//! Putting what an RDB holds into the keyspace, whatever it is loaded for: a snapshot, the base of
//! the append-only file, a full copy.
//!
//! The calling thread reads: it finds out where keys begin and end, sums the file up and deals
//! keys out in batches as they stand in the file. Other threads, as many as there are cores,
//! decode them and put them in place, some keys under one set of locks, as a client's batch is.
//! With a single core the calling thread does that, too. A value that is too large to be dealt out
//! is decoded where it is read, piece by piece, so that memory holds no second copy of it.
//!
//! Batches that wait are bounded. The first fault in the order of the file is the one that is told.

mod placing;

use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};

use parking_lot::Mutex;

use self::placing::Placing;
use crate::base::{Slot, SlotSet};
use crate::commands::limits_of;
use crate::commands::scripting::function::install;
use crate::keyspace::Keyspace;
use crate::persist::rdb::file::{Loading, Outcome, RawBatch, RawRecord, Record, Sink, load};
use crate::persist::rdb::{Fault, RdbError};
use crate::state::Server;
use crate::state::functions::Sources;
use crate::state::lanes::{LOADERS_MAX, Lane};

/// A batch is dealt out when it has so many bytes or keys.
const BATCH_BYTES: usize = 64 * 1024;
const BATCH_KEYS: usize = 512;
/// Batches that may wait for each thread.
const BATCHES_WAITING: usize = 4;
/// Every key takes at least so many bytes of the file: bounds what is believed of hints.
const KEY_BYTES_MIN: u64 = 4;

/// For whom an RDB is loaded.
pub(in crate::server) trait Host {
    /// What the file says of itself.
    fn aux(&mut self, _name: &[u8], _value: &[u8]) {}

    /// See [`Sink::slot_import`].
    fn slot_import(&mut self, _job: &[u8], _slots: SlotSet) {}

    /// Whether keys whose time is over are put in place all the same. Asked at the beginning, and
    /// again when the file has said something of itself.
    fn keeps_expired(&self) -> bool {
        true
    }

    /// Now and then: how much was read, and how many keys were put in place or left out.
    ///
    /// # Errors
    /// To give up.
    fn progress(&mut self, bytes: u64, done: Done) -> Result<(), Fault>;
}

/// How far loading is.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::server) struct Done {
    pub loaded: u64,
    /// Left out because their time was over.
    pub expired: u64,
}

/// What is to be loaded, and how.
pub(in crate::server) struct Source<R> {
    pub input: R,
    /// Bytes of it, at most; 0 if that is not known.
    pub size: u64,
    pub target: Target,
    /// Replaces keys that are there; otherwise a key that is there makes the file unfit.
    pub merges: bool,
}

/// Who else may touch the keyspace that is filled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::server) enum Target {
    /// Everybody: keys are put in place by lanes of the gate, of which the caller holds none.
    Shared,
    /// Nobody: the caller holds the exclusive gate, or it is a keyspace that nobody knows.
    Exclusive,
}

/// What was loaded.
pub(in crate::server) struct Filled {
    pub outcome: Outcome,
    pub done: Done,
    /// The keys that were left out because their time was over.
    pub lapsed: Vec<(u8, Vec<u8>)>,
}

/// Loads everything. Blocks.
///
/// # Errors
/// If it is no RDB, or one that cannot be kept. Part of it is there then.
pub(in crate::server) fn fill<R: Read>(
    server: &Server,
    keyspace: &Keyspace,
    source: Source<R>,
    host: &mut dyn Host,
) -> Result<Filled, RdbError> {
    let settings = server.settings();
    let limits = limits_of(&settings, keyspace);
    let loading = Loading {
        limits: &limits,
        databases: keyspace.databases(),
        checksum: settings.rdbchecksum,
    };
    let mut placing = Placing::new(keyspace, &limits);
    placing.first_lane = match source.target {
        Target::Shared => Some(server.lane(Lane::Loader(0))),
        Target::Exclusive => None,
    };
    placing.merges = source.merges;
    placing.keep_expired = AtomicBool::new(host.keeps_expired());
    let (outcome, functions) = std::thread::scope(|scope| {
        let threads = threads();
        let (batches, waiting) = sync_channel(threads * BATCHES_WAITING);
        let waiting = Arc::new(Mutex::new(waiting));
        for number in 1..=threads {
            let (placing, waiting) = (&placing, Arc::clone(&waiting));
            scope.spawn(move || placing.work(number, &waiting));
        }
        let mut deal = Deal {
            placing: &placing,
            host,
            size: source.size,
            batches: (threads > 0).then_some(batches),
            batch: RawBatch::default(),
            functions: Sources::new(),
        };
        let outcome = load(source.input, loading, &mut deal);
        // What came before a fault is looked at, too: it may have an earlier one.
        deal.hand_out();
        (outcome, deal.functions)
    });
    let mut outcome = match placing.fault.lock().take() {
        Some(error) => return Err(error),
        None => outcome?,
    };
    install(server, &functions, source.merges);
    let empty = placing.empty.load(Ordering::Relaxed);
    outcome.keys -= empty;
    outcome.empty += empty;
    Ok(Filled { outcome, done: placing.done(), lapsed: placing.lapsed.into_inner() })
}

/// How many threads put keys in place besides the one that reads.
fn threads() -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    if cores == 1 { 0 } else { cores.min(LOADERS_MAX - 1) }
}

/// Deals out what is read.
struct Deal<'a> {
    placing: &'a Placing<'a>,
    host: &'a mut dyn Host,
    size: u64,
    /// None: there are no other threads.
    batches: Option<SyncSender<RawBatch>>,
    /// The keys to be dealt out next, of one database.
    batch: RawBatch,
    /// The texts of the libraries of functions.
    functions: Sources,
}

impl Deal<'_> {
    /// Has the keys that were collected put in place.
    fn hand_out(&mut self) {
        if self.batch.is_empty() {
            return;
        }
        match &self.batches {
            Some(batches) => {
                let fresh = RawBatch::with_capacity(BATCH_BYTES + BATCH_BYTES / 4);
                let batch = std::mem::replace(&mut self.batch, fresh);
                batches.send(batch).expect("they end when we do");
            }
            None => {
                self.placing.batch(0, &self.batch);
                self.batch.clear();
            }
        }
    }
}

impl Sink for Deal<'_> {
    fn takes_raw(&self) -> bool {
        true
    }

    fn raw(&mut self, record: RawRecord<'_>) -> Result<(), Fault> {
        self.batch.push(record);
        if self.batch.size() >= BATCH_BYTES || self.batch.len() >= BATCH_KEYS {
            self.hand_out();
        }
        Ok(())
    }

    fn key(&mut self, record: Record) -> Result<(), Fault> {
        self.placing.record(0, record)
    }

    fn function(&mut self, source: Vec<u8>) -> Result<(), Fault> {
        self.functions.push(source.into());
        Ok(())
    }

    fn aux(&mut self, name: &[u8], value: &[u8]) {
        self.host.aux(name, value);
        self.placing.keep_expired.store(self.host.keeps_expired(), Ordering::Relaxed);
    }

    fn slot_import(&mut self, job: &[u8], slots: SlotSet) {
        self.host.slot_import(job, slots);
    }

    fn counts(&mut self, db: u8, keys: u64, _: u64) {
        let keys = keys.min(self.size / KEY_BYTES_MIN);
        let of_slot = u32::try_from(keys / Slot::COUNT as u64).unwrap_or(u32::MAX);
        self.placing.expected[usize::from(db)].store(of_slot, Ordering::Relaxed);
    }

    fn database(&mut self, _: u8) {
        self.hand_out();
    }

    fn progress(&mut self, bytes: u64) -> Result<(), Fault> {
        if self.placing.failed.load(Ordering::Relaxed) {
            return Err(Fault::Refused("a key that was read before cannot be kept".to_owned()));
        }
        self.host.progress(bytes, self.placing.done())
    }
}
