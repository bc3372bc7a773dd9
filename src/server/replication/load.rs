//! Loading of a full sync into the keyspace.

use std::fs::File;
use std::io::{Read, Seek};
use std::sync::atomic::Ordering;

use crate::base::{JobId, Millis, Slot, SlotSet};
use crate::commands::cluster::{apply_slot_states, track_slot_import};
use crate::keyspace::kept::KeptRules;
use crate::keyspace::{Keyspace, KeyspaceGuard, LockedSlots};
use crate::persist::rdb::file::AUX_LOG;
use crate::persist::rdb::{Fault, RdbError};
use crate::server::snapshot::{Done, Filled, Host, Source, Target, fill, parse_stored_log};
use crate::shard::LogState;
use crate::state::Server;

/// Facts about a loaded full sync.
#[derive(Clone, Debug, Default)]
pub(super) struct SyncedDataset {
    /// The database that the replication stream has selected.
    pub db: u8,
    pub keys: u64,
    /// The state of the shard's log, if the primary sent it.
    pub log: Option<LogState>,
}

/// The loader's callbacks for a full sync. Expired keys are loaded too, because the primary
/// propagates their deletion.
struct FullSyncHost<'a> {
    server: &'a Server,
    /// The input comes from the socket. A received file must be one that any server can load.
    is_diskless: bool,
    db: u8,
    log: Option<LogState>,
    /// The slot imports that the primary has in progress.
    imports: Vec<(JobId, SlotSet)>,
    /// The primary's migrating and importing slots, which apply only if the load succeeds.
    slot_states: Option<Vec<u8>>,
}

impl Host for FullSyncHost<'_> {
    fn aux(&mut self, name: &[u8], value: &[u8]) {
        match name {
            b"repl-stream-db" => self.db = self.server.stream_db(value),
            b"cluster-slot-states" => self.slot_states = Some(value.to_vec()),
            _ if name == AUX_LOG.as_bytes() => {
                self.log = parse_stored_log(value).map(|stored| stored.state);
            }
            _ => self.server.replication.origin.note_aux(name, value),
        }
    }

    fn slot_import(&mut self, job: &[u8], slots: SlotSet) {
        // Imports do not overlap, so there are no more of them than slots.
        if let Ok(job) = JobId::from_text(job)
            && self.imports.len() < Slot::COUNT
        {
            self.imports.push((job, slots));
        }
    }

    fn takes_stored_form(&self) -> bool {
        self.is_diskless
    }

    fn progress(&mut self, bytes: u64, _: Done) -> Result<(), Fault> {
        self.server.loading.set_loaded(bytes);
        Ok(())
    }
}

/// Loads a received RDB into the empty keyspace.
///
/// # Errors
/// If the file is invalid or unsupported. The keyspace is then partly filled.
pub(super) fn fill_from(server: &Server, file: &mut File) -> Result<SyncedDataset, RdbError> {
    let size = rewind(file)?;
    let source = Source { input: file, size, target: Target::Shared, merges: false };
    fill_into(server, &server.keyspace, source, false)
}

/// As [`fill_from`], into a keyspace made by [`Keyspace::new_temporary`].
///
/// # Errors
/// As [`fill_from`].
pub(super) fn fill_temporary(
    server: &Server,
    keyspace: &Keyspace,
    input: impl Read,
) -> Result<SyncedDataset, RdbError> {
    let source = Source { input, size: 0, target: Target::Exclusive, merges: false };
    fill_into(server, keyspace, source, true)
}

fn fill_into<R: Read>(
    server: &Server,
    keyspace: &Keyspace,
    source: Source<R>,
    is_diskless: bool,
) -> Result<SyncedDataset, RdbError> {
    let mut host = FullSyncHost {
        server,
        is_diskless,
        db: 0,
        log: None,
        imports: Vec::new(),
        slot_states: None,
    };
    let Filled { outcome, .. } = fill(server, keyspace, source, &mut host)?;
    tracing::info!(keys = outcome.keys, "MASTER <-> REPLICA sync: Finished with success");
    if let Some(states) = &host.slot_states {
        apply_slot_states(server, states);
    }
    host.imports.into_iter().for_each(|(job, slots)| track_slot_import(server, job, slots));
    let loaded = &server.persistence.loaded;
    loaded.keys_loaded.store(outcome.keys, Ordering::Relaxed);
    loaded.keys_expired.store(0, Ordering::Relaxed);
    Ok(SyncedDataset { db: host.db, keys: outcome.keys, log: host.log })
}

/// Rewinds a file and returns its size.
fn rewind(file: &mut File) -> Result<u64, RdbError> {
    let begun = file.rewind().and_then(|()| Ok(file.metadata()?.len()));
    begun.map_err(|error| RdbError { at: 0, fault: Fault::Io(error) })
}

/// Prepares for replacing the dataset: touches watched keys, invalidates tracked keys and clears
/// replica-local expiries.
fn announce(server: &Server) {
    server.own_expiries.clear();
    server.tracking.forget_all(&server.clients);
    for db in server.keyspace.database_numbers() {
        for name in server.watches.names(db) {
            server.watches.touch(db, &name);
        }
    }
}

/// Empties every database. With `lazily`, the background thread frees the memory.
pub(super) fn flush(server: &Server, lazily: bool) {
    let _alone = server.keyspace.keyspace_lock().exclusive();
    let keyspace = &server.keyspace;
    announce(server);
    for db in keyspace.database_numbers() {
        let mut locked = LockedSlots::exclusive(keyspace, db, &mut [], Millis::ZERO);
        locked.flush(db);
        let garbage = std::mem::take(&mut locked.garbage);
        locked.release();
        if lazily {
            server.garbage.enqueue(garbage);
        }
    }
}

/// Deletes all keys except those of this shard that outlast an outage, and frees them lazily.
pub(super) fn flush_all_but_queues(server: &Server) {
    let _alone = server.keyspace.keyspace_lock().exclusive();
    let (keyspace, settings) = (&server.keyspace, server.settings.load());
    let view = server.cluster.as_ref().map(|view| view.load());
    // The keys of an open move may become this shard's.
    let is_own = |db, slot| {
        settings.cluster_single_shard
            || view.as_ref().is_none_or(|it| it.has_keys_of(db, slot) || it.placement.is_moving(db))
    };
    announce(server);
    for db in keyspace.database_numbers() {
        let kept = KeptRules::of(&settings).kept(keyspace, db);
        let mut locked = LockedSlots::exclusive(keyspace, db, &mut [], Millis::ZERO);
        if kept.size.keys == 0 {
            locked.flush(db);
        } else {
            locked.flush_except(db, |slot, entry| is_own(db, slot) && kept.outlasts_outage(entry));
        }
        let garbage = std::mem::take(&mut locked.garbage);
        locked.release();
        server.garbage.enqueue(garbage);
    }
}

/// Swaps in a temporary keyspace that holds a full sync.
pub(super) fn replace(server: &Server, guard: &KeyspaceGuard<'_>, copy: Keyspace) {
    announce(server);
    // Always free lazily, whatever the settings, because all clients wait for the exclusive lock.
    server.garbage.enqueue(server.keyspace.replace(guard, copy));
}
