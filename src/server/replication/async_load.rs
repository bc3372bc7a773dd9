//! Diskless loading (`repl-diskless-load`): a full sync is loaded into a temporary keyspace while
//! it arrives. Once complete, that keyspace atomically replaces the current one. A failed sync
//! leaves the current data untouched, unless `flushdb` has dropped it beforehand.
//!
//! A loader thread decodes. The link passes it the received bytes, and the replication thread stays
//! responsive to orders. If the link ends, the loader sees a truncated input and drops its
//! keyspace.

use std::io::{self, Read};
use std::sync::Arc;

use bytes::{Buf, Bytes};
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::load::{SyncedDataset, fill_temporary};
use super::receive::{KEEPALIVE_INTERVAL, LinkError, Wire};
use crate::base::ReplId;
use crate::config::table::DisklessLoad;
use crate::engine::unix_millis;
use crate::keyspace::Keyspace;
use crate::persist::rdb::RdbError;
use crate::replication::transfer::{Body, Framing};
use crate::server::memory::budget::has_room_for_second_dataset;
use crate::server::process::side_thread;
use crate::state::Server;
use crate::state::conditions::Condition;

/// The maximum number of chunks received and not yet decoded.
const PIECES_MAX: usize = 16;

/// What clients are served while a full sync is loading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WhileLoading {
    /// The old data, which is an earlier state of the same replication ID.
    Data,
    /// Nothing. Any old data has another replication ID, and is kept only in case the sync fails.
    Nothing,
    /// Nothing, and the old data is dropped first.
    Flushed,
}

/// Whether a full sync with replication ID `id` is loaded without a file, and if so, what clients
/// are served meanwhile.
pub(super) fn is_wanted(server: &Server, id: Option<ReplId>) -> Option<WhileLoading> {
    let choice = choose(server, id);
    if choice.is_none() && server.settings.load().repl_diskless_load == DisklessLoad::SwapDb {
        tracing::warn!("memory budget: loading through a file, as two datasets do not fit");
    }
    choice
}

/// Whether a full sync that began now would be saved to a file.
pub(super) fn needs_file(server: &Server) -> bool {
    choose(server, None).is_none()
}

fn choose(server: &Server, id: Option<ReplId>) -> Option<WhileLoading> {
    let mode = server.settings.load().repl_diskless_load;
    let is_own = id.is_some_and(|id| server.replication.lock().identity.id == id);
    let has_failed = server.replication.lock().upstream.iter().any(|it| it.shortage.is_some());
    let fits_twice = || !has_failed && has_room_for_second_dataset(server);
    match mode {
        DisklessLoad::SwapDb if !is_empty(server) && !fits_twice() => None,
        DisklessLoad::SwapDb if is_own => Some(WhileLoading::Data),
        DisklessLoad::SwapDb => Some(WhileLoading::Nothing),
        DisklessLoad::Disabled => None,
        _ if is_empty(server) => Some(WhileLoading::Nothing),
        DisklessLoad::OnEmptyDb => None,
        DisklessLoad::FlushDb | DisklessLoad::FlushBeforeLoad => {
            may_flush_early(server).then_some(WhileLoading::Flushed)
        }
    }
}

/// Whether the old data may be dropped before the new data has arrived. A shard member may hold the
/// last copy of an acknowledged write, and an empty primary is detected only at the end of the
/// transfer. Such a replica loads through a file, which also needs memory for only one dataset.
pub(super) fn may_flush_early(server: &Server) -> bool {
    let is_member = server.member().is_some_and(|member| member.requires_quorum());
    !is_member && !server.settings.load().replica_refuse_empty_primary
}

/// Whether there is no key.
pub(super) fn is_empty(server: &Server) -> bool {
    server.keyspace.database_numbers().all(|db| server.keyspace.counts(db).0 == 0)
}

/// A completely loaded full sync.
pub(super) struct Loaded {
    pub keyspace: Keyspace,
    pub copied: SyncedDataset,
}

/// A diskless load in progress. While it exists, commands are admitted according to
/// [`WhileLoading`].
pub(super) struct AsyncLoad {
    shown: LoadingGuard,
    /// The channel to the loader thread, or `None` once that needs no more input.
    pieces: Option<Sender<Bytes>>,
    /// The loader's result, if it finished before the end of the transfer.
    early: Option<Loaded>,
    outcome: oneshot::Receiver<Result<Loaded, RdbError>>,
}

impl AsyncLoad {
    pub(super) fn start(
        server: &Arc<Server>,
        while_loading: WhileLoading,
        total: u64,
    ) -> io::Result<Self> {
        let (pieces, received) = channel(PIECES_MAX);
        let shared = Arc::clone(server);
        let work = move || {
            let keyspace = shared.keyspace.new_temporary();
            let source = Pieces { received, current: Bytes::new() };
            let filled = fill_temporary(&shared, &keyspace, source);
            // If the link has ended, the keyspace is dropped on this thread.
            filled.map(|copied| Loaded { keyspace, copied })
        };
        let outcome = side_thread::spawn("sync-loader", work)?;
        let shown = LoadingGuard::new(server, while_loading, total);
        Ok(AsyncLoad { shown, pieces: Some(pieces), early: None, outcome })
    }

    /// Receives and loads the full sync. Also returns the guard that keeps the loading condition
    /// set until the data is swapped in. `on_progress` is called with the progress.
    pub(super) async fn receive(
        mut self,
        wire: &mut Wire,
        framing: Framing,
        mut on_progress: impl FnMut(&Body),
    ) -> Result<(Loaded, LoadingGuard), LinkError> {
        let mut body = Body::new(framing);
        let mut content = Vec::new();
        loop {
            let taken = body.take(&wire.buffer, &mut content);
            wire.buffer.advance(taken.used);
            on_progress(&body);
            if !content.is_empty() {
                self.send_chunk(wire, std::mem::take(&mut content).into()).await?;
            }
            if taken.is_complete {
                break;
            }
            wire.read().await?;
        }
        self.pieces = None;
        let loaded = match self.early.take() {
            Some(loaded) => loaded,
            None => self.outcome(wire).await?,
        };
        Ok((loaded, self.shown))
    }

    async fn send_chunk(&mut self, wire: &mut Wire, piece: Bytes) -> Result<(), LinkError> {
        let Some(pieces) = self.pieces.clone() else { return Ok(()) };
        let room = loop {
            match timeout(KEEPALIVE_INTERVAL, pieces.reserve()).await {
                Ok(room) => break room.ok(),
                Err(_) => wire.send_keepalive(),
            }
        };
        if let Some(room) = room {
            room.send(piece);
            return Ok(());
        }
        // The loader has ended. If it failed, there is no point in receiving the rest.
        self.pieces = None;
        self.early = Some(self.outcome(wire).await?);
        Ok(())
    }

    async fn outcome(&mut self, wire: &mut Wire) -> Result<Loaded, LinkError> {
        loop {
            match timeout(KEEPALIVE_INTERVAL, &mut self.outcome).await {
                Ok(outcome) => {
                    let gone = |_| io::Error::other("the loading thread is gone");
                    return Ok(outcome.map_err(gone)??);
                }
                Err(_) => wire.send_keepalive(),
            }
        }
    }
}

/// A guard that sets the loading condition and INFO's progress for as long as it lives.
pub(super) struct LoadingGuard {
    server: Arc<Server>,
    condition: Condition,
}

impl LoadingGuard {
    pub(super) fn new(
        server: &Arc<Server>,
        while_loading: WhileLoading,
        total: u64,
    ) -> LoadingGuard {
        let condition = match while_loading {
            WhileLoading::Data => Condition::ASYNC_LOADING,
            WhileLoading::Nothing | WhileLoading::Flushed => Condition::LOADING,
        };
        let serves_old_data = condition == Condition::ASYNC_LOADING;
        tracing::info!(serves_old_data, "MASTER <-> REPLICA sync: Loading DB in memory");
        server.loading.begin(unix_millis(), total);
        server.conditions.set(condition, true);
        LoadingGuard { server: Arc::clone(server), condition }
    }
}

impl Drop for LoadingGuard {
    fn drop(&mut self) {
        self.server.conditions.set(self.condition, false);
        self.server.loading.end();
    }
}

/// A blocking reader over the received chunks, for the loader thread.
struct Pieces {
    received: Receiver<Bytes>,
    current: Bytes,
}

impl Read for Pieces {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            match self.received.blocking_recv() {
                Some(piece) => self.current = piece,
                None => return Ok(0),
            }
        }
        let count = out.len().min(self.current.len());
        self.current.copy_to_slice(&mut out[..count]);
        Ok(count)
    }
}
