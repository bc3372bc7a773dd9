//! The AOF's fsync policy, including group commit.
//!
//! With `appendfsync always`, one fsync serves all waiting clients. Before it, the AOF thread waits
//! briefly for the clients released by the previous fsync to write again. With the other policies,
//! a background thread fsyncs periodically.

use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::timed;
use super::writer::{Open, Writer};
use crate::config::Settings;
use crate::config::table::Fsync;
use crate::engine::monotonic_time;
use crate::replication::WritePosition;
use crate::state::persistence::aof::Phase;

/// Group commit stops waiting when no further client has written within this time.
const GATHER_STEP: Duration = Duration::from_micros(100);
/// The longest time for which group commit spins instead of sleeping.
const GATHER_BUSILY: Duration = Duration::from_micros(500);
/// The estimated time, in client and server together, that one released client needs to write
/// again. Multiplied by the number of clients, it estimates when all have written.
const TURN: Duration = Duration::from_micros(10);
const SYNC_EVERY: Duration = Duration::from_secs(1);
/// A sync that takes longer than this is counted as delayed.
const SYNC_DELAY_THRESHOLD: Duration = Duration::from_secs(2);

/// What group commit knows from the previous fsync.
#[derive(Debug, Default)]
pub(super) struct GroupCommit {
    /// How long the latest sync took.
    took: Duration,
    /// The number of clients that were waiting when the latest fsync ended.
    size: usize,
}

impl Writer {
    /// Group commit: before an fsync, waits for the clients released by the previous one to write
    /// again. Otherwise the first of them would get an fsync to itself, and the others would wait
    /// for two.
    ///
    /// If they can all return within the duration of one fsync, this waits for all of them, for at
    /// most half that time. Otherwise it waits for half of them, whose writes are fsynced while the
    /// workers serve the other half.
    pub(super) fn gather(&mut self) {
        let GroupCommit { took, size } = self.group_commit;
        let durability = &self.server.durability;
        let turns = u32::try_from(size).unwrap_or(u32::MAX);
        if took >= TURN.saturating_mul(turns) {
            if durability.waiting() > 0 {
                durability.gather(size, GATHER_STEP, took / 2);
            }
            return;
        }
        // Spin instead of sleeping, because the clients are expected to write again very soon.
        let until = Instant::now() + took.min(GATHER_BUSILY);
        while durability.waiting() < size.div_ceil(2) && Instant::now() < until {
            std::thread::yield_now();
        }
        if durability.waiting() == 0 {
            // The clients have stopped writing.
            self.group_commit = GroupCommit::default();
        }
    }

    /// Fsyncs the written data, inline or in the background, if `appendfsync` or a waiting client
    /// requires it.
    pub(super) fn sync_if_due(
        &mut self,
        settings: &Settings,
        written: WritePosition,
        now: Duration,
    ) {
        let aof = &self.server.aof;
        if (written == self.synced && !self.has_unreported_stamp()) || aof.phase() != Phase::On {
            return;
        }
        // No fsync is needed if the log has only grown by commands that the file leaves out.
        let is_synced = self.open.as_ref().is_some_and(|open| open.incremental.output.is_synced());
        if is_synced && settings.appendfsync == Fsync::Always {
            return self.mark_durable(written);
        }
        let is_walking = aof.is_rewriting() || self.server.keyspace.has_snapshot();
        let is_suspended = settings.no_appendfsync_on_rewrite && is_walking;
        if settings.appendfsync == Fsync::Always {
            if !is_suspended {
                timed(&self.server, "aof-fsync-always", || self.sync_now());
            }
            // Count the clients released now, and those that arrived during the fsync.
            let size = self.server.durability.waiting();
            self.group_commit = GroupCommit { took: monotonic_time().saturating_sub(now), size };
            self.mark_durable(written);
            return;
        }
        // A client that waits for the disk gets an fsync whatever the policy.
        let is_wanted =
            settings.appendfsync == Fsync::EverySecond || self.server.durability.waiting() > 0;
        if !is_wanted || is_suspended || now.saturating_sub(self.synced_at) < SYNC_EVERY {
            return;
        }
        if !aof.is_syncing.swap(true, Ordering::AcqRel) {
            self.synced_at = now;
            self.begin_sync(written);
        } else if now.saturating_sub(self.synced_at) > SYNC_DELAY_THRESHOLD {
            self.synced_at = now;
            aof.delayed_syncs.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Handles a completed background fsync. Ignores it if the file has been replaced since, or has
    /// already been fsynced further.
    pub(super) fn on_synced(&mut self, file: &Arc<File>, position: WritePosition) {
        let is_ours = |open: &Open| Arc::ptr_eq(open.incremental.output.file(), file);
        let is_further =
            position.offset >= self.synced.offset && position.local >= self.synced.local;
        if self.open.as_ref().is_some_and(is_ours) && is_further {
            self.mark_durable(position);
        }
    }

    /// Starts a background fsync.
    fn begin_sync(&self, written: WritePosition) {
        if let Some(open) = &self.open {
            let syncing = Arc::clone(&self.server);
            let file = Arc::clone(open.incremental.output.file());
            self.syncer.sync(file, written, move || {
                syncing.aof.is_syncing.store(false, Ordering::Release);
            });
        }
    }

    /// Fsyncs inline. After a failure the disk's content is unknown, while replies under `always`
    /// promise durability. The process therefore exits, as Redis does.
    pub(super) fn sync_now(&self) {
        let Some(open) = &self.open else { return };
        if let Err(error) = open.incremental.output.sync() {
            tracing::error!(%error, "could not sync the append-only file: exiting");
            std::process::exit(1);
        }
    }

    /// Records that the AOF is durable up to `position`, which releases the waiting clients.
    pub(super) fn mark_durable(&mut self, position: WritePosition) {
        self.synced = position;
        if self.server.aof.phase() != Phase::On {
            return;
        }
        // Notify the shard member first: a replica acknowledges as soon as the tracker wakes it.
        self.report_fsync(position);
        let log = &self.server.log;
        let durability = &self.server.durability;
        let is_stale = |open: &Open| !open.incremental.follows(log);
        if self.open.as_ref().is_some_and(is_stale) {
            return;
        }
        durability.synced(position);
        // The log may have been restarted meanwhile, which makes this offset meaningless.
        if self.open.as_ref().is_some_and(is_stale) {
            durability.reset_disk_offset();
        }
    }
}
