//! Saving the dataset to an RDB file. A temporary file replaces the old one once it is complete and
//! synced, so any earlier failure leaves the old file intact.

use std::fs::File;
use std::io::{self, BufWriter};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::sync_channel;

use super::iter::{self, Dataset, Form, SnapshotOptions, Urgency, yield_core};
use crate::REDIS_VERSION;
use crate::base::SlotSet;
use crate::engine::unix_millis;
use crate::keyspace::snapshot::{Count, Preempted};
use crate::keyspace::{Chunk, KeyspaceGuard};
use crate::persist::rdb::file::{
    FileWriter, Header, ReplicationPoint, RequiredVersion, put_version,
};
use crate::persist::rdb::{Dialect, Target, VERSION};
use crate::server::files::data_file::{self, Paced, Replacement};
use crate::shard::StoredLog;
use crate::state::replication::ReplPosition;
use crate::state::{Lane, Server};

const BUFFER_BYTES: usize = 256 * 1024;
/// The chunks queued for the writer thread: a megabyte, unless values are larger than a chunk.
const QUEUE: usize = 16;

/// The error of a save.
#[derive(Debug, thiserror::Error)]
pub(in crate::server) enum SaveError {
    #[error("another snapshot is being made")]
    Busy,
    #[error("it was given up")]
    Stopped,
    #[error("it was ended for another snapshot, or for lack of memory")]
    Preempted,
    #[error("could not start a thread")]
    Thread(#[source] io::Error),
    #[error("could not write {path}")]
    Write {
        path: String,
        #[source]
        cause: io::Error,
    },
    #[error("could not put {path} in place")]
    Place {
        path: String,
        #[source]
        cause: io::Error,
    },
}

/// A file that was saved.
#[derive(Clone, Copy, Debug)]
pub(in crate::server) struct Saved {
    pub bytes: u64,
    /// The server's change counter at the time of the snapshot.
    pub changes: u64,
    /// The bytes that writers copied (copy-on-write) during the save.
    pub captured_bytes: u64,
}

/// Saves the dataset to `dbfilename`. Blocks.
///
/// # Errors
/// See [`SaveError`].
pub(in crate::server) fn save(
    server: &Arc<Server>,
    stop: &AtomicBool,
    urgency: Urgency,
) -> Result<Saved, SaveError> {
    save_with(server, stop, LockMode::Takes(urgency))
}

/// As [`save`], for a thread that holds the exclusive keyspace lock.
pub(in crate::server) fn save_exclusive(
    server: &Arc<Server>,
    guard: &KeyspaceGuard<'_>,
) -> Result<Saved, SaveError> {
    save_with(server, &AtomicBool::new(false), LockMode::Has(guard))
}

/// How a save gets the keyspace lock to start its snapshot.
enum LockMode<'a> {
    /// It takes the lock briefly, once the snapshot can start.
    Takes(Urgency),
    /// The caller holds the exclusive lock.
    Has(&'a KeyspaceGuard<'a>),
}

fn save_with(
    server: &Arc<Server>,
    stop: &AtomicBool,
    turn: LockMode<'_>,
) -> Result<Saved, SaveError> {
    let name = path(server);
    let failed = |cause| SaveError::Write { path: name.display().to_string(), cause };
    let replacement = Replacement::of(&name).map_err(failed)?;
    let wanted = SnapshotOptions::all(Form::Records(Target::default()));
    let capture = || {
        let (end, log) = server.stored_log();
        ((server.repl_position(end.offset), log), server.stats.sum(|worker| &worker.dirty))
    };
    let (lane, (mut dataset, (point, changes))) = match turn {
        LockMode::Has(guard) => {
            let dataset = iter::begin(server, guard, &wanted).ok_or(SaveError::Busy)?;
            (None, (dataset, capture()))
        }
        LockMode::Takes(urgency) => {
            let waits = || !stop.load(Ordering::Relaxed);
            let started = iter::begin_when_possible(server, &wanted, urgency, waits, |_| capture());
            (Some(Lane::Saver), started.ok_or(SaveError::Stopped)?)
        }
    };
    let written = write(server, &replacement, point, (&mut dataset, lane, stop));
    if stop.load(Ordering::Relaxed) {
        return Err(SaveError::Stopped);
    }
    let bytes = written.map_err(|cause| match cause.downcast::<Preempted>() {
        Ok(Preempted) => SaveError::Preempted,
        Err(cause) => failed(cause),
    })?;
    let name = path(server);
    let placed = replacement.place(&name);
    placed.map_err(|cause| SaveError::Place { path: name.display().to_string(), cause })?;
    Ok(Saved { bytes, changes, captured_bytes: dataset.captured_bytes() })
}

/// Iterates over a snapshot while another thread writes the file. Returns the file's size.
fn write(
    server: &Server,
    replacement: &Replacement,
    (point, log): (Option<ReplPosition>, Option<StoredLog>),
    (dataset, lane, stop): (&mut Dataset, Option<Lane>, &AtomicBool),
) -> io::Result<u64> {
    let settings = server.settings();
    let header = Header {
        replication: point.map(|point| ReplicationPoint {
            db: i32::from(point.db),
            id: point.id,
            offset: point.offset as i64,
        }),
        log,
        ..header(server)
    };
    let paced = Paced::new(replacement.file.try_clone()?, settings.rdb_save_incremental_fsync);
    let mut file = start(paced, settings.rdbchecksum, &header)?;
    dataset.functions().try_for_each(|source| file.function(source))?;
    let mut counts = dataset.counts().to_vec();
    let (sender, chunks) = sync_channel::<Chunk>(QUEUE);
    let write = move || -> io::Result<RdbFile> {
        for chunk in chunks {
            // A database's key counts precede its first key.
            if let Some(at) = counts.iter().position(|count| count.db == chunk.db) {
                let Count { db, keys, expires } = counts.swap_remove(at);
                file.counts(db, keys, expires)?;
            }
            file.records(chunk.db, &chunk.bytes)?;
            yield_core();
        }
        Ok(file)
    };
    let (emitted, written) = std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("saver".to_owned());
        let writer = thread.spawn_scoped(scope, write).map_err(|error| {
            io::Error::new(error.kind(), format!("could not start a thread: {error}"))
        })?;
        let emitted = dataset.emit(lane, stop, |chunk| {
            sender.send(chunk).map_err(|_| io::Error::other("the file cannot be written"))
        });
        drop(sender);
        io::Result::Ok((emitted, writer.join().expect("the writer thread does not panic")))
    })?;
    // Report the file error first, because the other error may only be its consequence.
    let file = written?;
    emitted?;
    Ok(finish(file, dataset.needs())?.metadata()?.len())
}

/// The default header of this server's RDB files.
pub(in crate::server) fn header(server: &Server) -> Header {
    Header {
        redis_version: REDIS_VERSION,
        created: unix_millis(),
        used_memory: server.read_memory(unix_millis()).allocated,
        replication: None,
        log: None,
        copied_slots: SlotSet::empty(),
        placement: None,
        is_aof_base: false,
        version: VERSION,
        dialect: Dialect::Redis,
    }
}

/// An RDB file that is being written.
pub(in crate::server) type RdbFile = FileWriter<BufWriter<Paced>>;

/// Starts an RDB file.
///
/// # Errors
/// Any I/O error.
pub(in crate::server) fn start(
    file: Paced,
    checksum: bool,
    header: &Header,
) -> io::Result<RdbFile> {
    FileWriter::start(BufWriter::with_capacity(BUFFER_BYTES, file), checksum, header)
}

/// Finishes an RDB file with the version that its records require, and syncs it.
///
/// # Errors
/// Any I/O error.
pub(in crate::server) fn finish(file: RdbFile, needs: &RequiredVersion) -> io::Result<File> {
    let out = file.finish_for(needs)?;
    let file = out.into_inner().map_err(io::IntoInnerError::into_error)?.into_file();
    put_version(&file, needs)?;
    data_file::sync(&file)?;
    Ok(file)
}

/// The path of the snapshot file, relative to the working directory.
pub(in crate::server) fn path(server: &Server) -> PathBuf {
    use std::os::unix::ffi::OsStrExt;
    std::ffi::OsStr::from_bytes(&server.settings.load().dbfilename).into()
}
