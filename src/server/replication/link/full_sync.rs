//! The replica's side of a full sync: receiving the RDB and replacing the dataset.

use std::ffi::OsStr;
use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::PrimaryLink;
use crate::base::ReplId;
use crate::engine::monotonic_millis;
use crate::keyspace::KeyspaceGuard;
use crate::persist::rdb::Version;
use crate::persist::rdb::file::STORED_HEAD;
use crate::replication::role::{Input, LinkStatus, Transfer};
use crate::replication::transfer::Body;
use crate::server::files::data_file::{self, Replacement};
use crate::server::memory::budget::has_room_for_second_dataset;
use crate::server::replication::async_load::{self, AsyncLoad, Loaded, LoadingGuard, WhileLoading};
use crate::server::replication::load::{self, SyncedDataset};
use crate::server::replication::receive::{LinkError, Wire};
use crate::server::replication::role::{change, change_within, lock_exclusively};
use crate::server::snapshot::{validate, version_of};
use crate::shard::MemberEvent;
use crate::state::Mail;

impl PrimaryLink {
    /// Receives and loads a full sync. Until it has arrived, the shard member's state still
    /// describes the old data. `may_be_stored` says that the replica has asked for the stored form.
    pub(super) async fn receive(
        &mut self,
        wire: &mut Wire,
        id: Option<ReplId>,
        offset: u64,
        may_be_stored: bool,
    ) -> Result<(), LinkError> {
        self.set_link(LinkStatus::Sync);
        let framing = wire.framing().await?;
        self.check_term()?;
        let server = Arc::clone(&self.server);
        let total = Body::new(framing).total();
        tracing::info!(bytes = total, offset, "MASTER <-> REPLICA sync: receiving the RDB");
        let record_progress = |body: &Body, is_diskless| {
            if let Some(upstream) = &mut server.replication.lock().upstream {
                let total = body.total();
                let received = body.received();
                let last_received = monotonic_millis();
                upstream.transfer = Some(Transfer { total, received, last_received, is_diskless });
            }
        };
        let mut diskless = async_load::is_wanted(&server, id);
        if diskless == Some(WhileLoading::Flushed) {
            // Only a known version justifies a flush before the validation.
            let head = wire.peek_head(total).await?;
            let version = head.and_then(|head| Version::of_file(&head).ok());
            // The term and the settings may have changed during that wait.
            self.check_term()?;
            diskless = async_load::is_wanted(&server, id)
                .filter(|_| head == Some(STORED_HEAD) || is_known(version));
        }
        if let Some(while_loading) = diskless {
            let loader = AsyncLoad::start(&server, while_loading, total.unwrap_or(0))?;
            if while_loading == WhileLoading::Flushed {
                wire.with_keepalives(|| {
                    let _replacing = server.replacing.lock();
                    self.drop_dataset(false);
                });
            }
            let on_progress = |body: &Body| record_progress(body, true);
            let (loaded, shown) = loader.receive(wire, framing, on_progress).await?;
            if loaded.copied.keys == 0 {
                self.refuse_empty_primary()?;
            }
            self.check_term()?;
            self.replace(loaded, id, offset);
            drop(shown);
            return Ok(());
        }
        if may_be_stored && wire.peek_head(total).await? == Some(STORED_HEAD) {
            return Err(LinkError::NeedsFile);
        }
        let name = PathBuf::from(OsStr::from_bytes(&server.settings.load().dbfilename));
        let received = wire.receive(framing, &name, |body| record_progress(body, false)).await?;
        wire.with_keepalives(|| self.take_file(received, id, offset))
    }

    /// Replaces the dataset with a received RDB file, unless that is invalid.
    fn take_file(
        &mut self,
        mut received: Replacement,
        id: Option<ReplId>,
        offset: u64,
    ) -> Result<(), LinkError> {
        let server = Arc::clone(&self.server);
        let version = version_of(&received.file);
        let validates = !async_load::is_empty(&server) || !is_known(version);
        if validates && validate(&server, &mut received.file)? == 0 {
            self.refuse_empty_primary()?;
        }
        self.check_term()?;
        self.load(&mut received.file, id, offset)?;
        let settings = server.settings.load_full();
        if settings.ignores_snapshot() {
            return Ok(());
        }
        let name = Path::new(OsStr::from_bytes(&settings.dbfilename));
        data_file::sync_data(&received.file)?;
        received.place(name)?;
        server.aof.has_newer_snapshot.store(true, Ordering::Release);
        if settings.removes_sync_files() && settings.save.is_empty() {
            tracing::info!("removing the RDB file of the full sync (rdb-del-sync-files)");
            received.remove(name);
        }
        Ok(())
    }

    /// Called when the primary has no keys. Fails if this replica has some and
    /// `replica-refuse-empty-primary` is set.
    fn refuse_empty_primary(&self) -> Result<(), LinkError> {
        let refuses = self.server.settings.load().replica_refuse_empty_primary;
        if refuses && !async_load::is_empty(&self.server) {
            Err(LinkError::EmptyPrimary)
        } else {
            Ok(())
        }
    }

    /// Replaces the dataset with a file's content. Blocks until it is loaded.
    fn load(&mut self, file: &mut File, id: Option<ReplId>, offset: u64) -> Result<(), LinkError> {
        let server = Arc::clone(&self.server);
        let _replacing = server.replacing.lock();
        let total = file.metadata()?.len();
        let shown = LoadingGuard::new(&server, WhileLoading::Nothing, total);
        let lazily =
            server.settings.load().replica_lazy_flush && has_room_for_second_dataset(&server);
        self.drop_dataset(lazily);
        let filled = load::fill_from(&server, file);
        if filled.is_err() {
            load::flush(&server, lazily); // drop the partly loaded data
        }
        let copied = filled?;
        let guard = lock_exclusively(&server);
        self.adopt_position(&guard, id, offset, copied);
        drop((guard, shown));
        Ok(())
    }

    /// Deletes this replica's keys, which its former shard may have given up.
    pub(in crate::server::replication) fn drop_obsolete_data(&self) {
        if !async_load::is_empty(&self.server) {
            tracing::warn!("deleting the keys of this node's former shard");
            let _replacing = self.server.replacing.lock();
            self.drop_dataset(true);
        }
    }

    /// Deletes this replica's outdated keys, apart from its queues.
    pub(in crate::server::replication) fn drop_outdated_data(&self) {
        if !async_load::is_empty(&self.server) {
            tracing::warn!("deleting keys that are outdated, except those of queues");
            let _replacing = self.server.replacing.lock();
            self.drop_all_but_queues();
        }
    }

    /// Deletes the keys of a node in either role. If its shard restarts empty, the queues stay. The
    /// new replication ID keeps a node with the old keys from a partial resync.
    pub(in crate::server::replication) fn discard_data(&mut self) {
        let name = ReplId::random(self.rng());
        let _replacing = self.server.replacing.lock();
        match self.server.settings.load().deployment().restarts_empty() {
            true => self.drop_all_but_queues(),
            false => self.drop_dataset(true),
        }
        change(&self.server, |_| Input::ChangeReplId { name });
    }

    /// Drops the dataset and its replication position. The caller holds `Server::replacing`.
    fn drop_dataset(&self, lazily: bool) {
        self.drop_position();
        load::flush(&self.server, lazily);
        self.server.replication.has_only_queues.store(false, Ordering::SeqCst);
    }

    /// Like [`Self::drop_dataset`], but the jobs stay: one that runs again is better than a lost
    /// one.
    fn drop_all_but_queues(&self) {
        self.server.note_load_for_leases();
        load::flush_all_but_queues(&self.server);
        // A restarted primary stops waiting for a replica that has keys but no position.
        self.server.replication.has_only_queues.store(true, Ordering::SeqCst);
        self.drop_position();
    }

    fn drop_position(&self) {
        let server = &*self.server;
        server.notify_member(MemberEvent::FullSync);
        change(server, |_| Input::Dropped);
        server.note_load_for_leases();
        server.aof.has_dropped_data.store(true, Ordering::Release);
    }

    /// Atomically replaces the dataset with a temporary keyspace.
    fn replace(&mut self, loaded: Loaded, id: Option<ReplId>, offset: u64) {
        let server = Arc::clone(&self.server);
        let _replacing = server.replacing.lock();
        let guard = lock_exclusively(&server);
        server.notify_member(MemberEvent::FullSync);
        load::replace(&server, &guard, loaded.keyspace);
        self.adopt_position(&guard, id, offset, loaded.copied);
        drop(guard);
        // Blocked clients may find their keys in the new dataset.
        server.clients.all().iter().for_each(|client| client.post(Mail::Recheck));
    }

    /// Adopts the primary's replication ID and `offset`, and the state of its log there.
    fn adopt_position(
        &mut self,
        guard: &KeyspaceGuard<'_>,
        id: Option<ReplId>,
        offset: u64,
        SyncedDataset { db, log, .. }: SyncedDataset,
    ) {
        let server = &*self.server;
        server.log.restart(offset);
        server.note_load_for_leases();
        server.aof.has_dropped_data.store(false, Ordering::Release);
        server.replication.has_only_queues.store(false, Ordering::SeqCst);
        server.durability.reset_disk_offset();
        server.log.set_db(Some(db));
        let is_shared = id.is_some();
        let id = id.unwrap_or_else(|| ReplId::random(&mut self.rng));
        change_within(server, guard, Input::FullSyncDone { id, is_shared, offset });
        server.notify_member(MemberEvent::FullSyncLoaded(log));
    }
}

fn is_known(version: Option<Version>) -> bool {
    version.is_some_and(|version| !version.is_newer())
}
