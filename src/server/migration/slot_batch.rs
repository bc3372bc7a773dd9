//! The snapshot of migrating slots, taken in batches. Each snapshot is kept short, because it
//! delays other snapshots and its copy-on-write data takes memory.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use tokio::sync::mpsc::{Receiver, Sender, channel};

use super::end::End;
use crate::base::Places;
use crate::base::{Slot, SlotSet};
use crate::cluster::migration::Route;
use crate::keyspace::{Chunk, LockedSlots};
use crate::replication::LogReader;
use crate::server::process::side_thread;
use crate::server::snapshot::iter::{Form, SnapshotOptions, Urgency, begin_when_possible};
use crate::state::{Lane, Server};

/// The most data in one batch, unless a single slot is larger.
const BATCH_BYTES: u64 = 32 * 1024 * 1024;
/// The capacity of the channel from the snapshot thread to the connection.
const PIECES_MAX: usize = 16;

/// A batch of slots that share one snapshot, with their size.
pub(super) struct SlotBatch {
    pub slots: SlotSet,
    pub keys: u64,
    pub bytes: u64,
}

/// A message from the snapshot thread.
pub(super) enum Piece {
    /// The snapshot has started. It contains no write at or after this reader's offset, at which
    /// the log has selected this database.
    Begin(LogReader, u8),
    Keys(Chunk),
    /// The snapshot is complete.
    End,
}

/// Divides the routing slots of an export into batches.
pub(super) fn divide(server: &Server, route: &Route) -> Vec<SlotBatch> {
    let mut batches: Vec<SlotBatch> = Vec::new();
    let only_database = route.move_version.and_then(|_| route.places.databases.iter().next());
    for slot in route.places.slots.iter() {
        let (keys, bytes) = size_of(server, only_database, slot);
        match batches.last_mut() {
            Some(last) if last.bytes + bytes <= BATCH_BYTES => {
                last.slots.insert(slot);
                last.keys += keys;
                last.bytes += bytes;
            }
            _ => batches.push(SlotBatch { slots: [slot].into_iter().collect(), keys, bytes }),
        }
    }
    batches
}

fn size_of(server: &Server, only_database: Option<u8>, slot: Slot) -> (u64, u64) {
    let (keys, bytes) = match only_database {
        Some(db) => LockedSlots::in_background(&server.keyspace, db, |it| it.selected_size(slot)),
        None => LockedSlots::in_background(&server.keyspace, 0, |it| it.slot_sizes()(slot)),
    };
    (keys as u64, bytes)
}

/// Takes a snapshot of the slots on another thread. On failure the channel closes without `End`.
pub(super) fn spawn_snapshot(server: &Arc<Server>, places: Places) -> Result<Receiver<Piece>, End> {
    let (pieces, received) = channel(PIECES_MAX);
    let server = Arc::clone(server);
    let started =
        side_thread::spawn("slot-export", move || emit_snapshot(&server, places, &pieces));
    started.map(|_| received).map_err(End::NoThread)
}

fn emit_snapshot(server: &Arc<Server>, places: Places, pieces: &Sender<Piece>) {
    let wanted = SnapshotOptions {
        places: Some(places),
        functions: false,
        ..SnapshotOptions::all(Form::Commands)
    };
    let waits = || !pieces.is_closed();
    let started = begin_when_possible(server, &wanted, Urgency::Waits, waits, |_| {
        let reader = server.log.reader(server.log.end()).expect("the log's end is always readable");
        // A log without a selected database starts its next write with SELECT.
        Piece::Begin(reader, server.log.db().unwrap_or(0))
    });
    let Some((mut dataset, begin)) = started else { return };
    if pieces.blocking_send(begin).is_err() {
        return;
    }
    let never = AtomicBool::new(false);
    let given = dataset.emit(Some(Lane::Export), &never, |chunk| {
        let piece = Piece::Keys(chunk);
        pieces.blocking_send(piece).map_err(|_| std::io::Error::other("the export has ended"))
    });
    match given {
        Ok(()) => drop(pieces.blocking_send(Piece::End)),
        Err(error) => tracing::debug!(%error, "snapshot for slot export failed"),
    }
}
