//! The AOF's part in a shutdown: the whole dataset is in synced files, or the shutdown fails.
//!
//! The control loop requests a flush while the process can still stay up. The AOF thread checks
//! again when all other writers have stopped, because a replica may have loaded a full sync in
//! between. A failure at that point can only change the exit status.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::writer::Writer;
use crate::state::Server;
use crate::state::conditions::Condition;
use crate::state::persistence::aof::Flush;

/// How often the exiting thread checks whether the first base is complete.
const POLL_EVERY: Duration = Duration::from_millis(10);

/// The process exits although the AOF does not have the whole dataset.
#[derive(Debug, thiserror::Error)]
#[error("the append-only file is incomplete: data was lost")]
pub(in crate::server) struct Incomplete;

/// Whether `appendonly` is on and part of the dataset is not written to the AOF yet.
pub(in crate::server) fn needs_flush(server: &Server) -> bool {
    let aof = &server.aof;
    let is_written = aof.has_base()
        && aof.behind(server.log.write_position()) == 0
        && !server.conditions.load().contains(Condition::AOF_FAILS);
    server.settings.load().appendonly && !is_written
}

impl Writer {
    /// Serves a requested flush as soon as the AOF has its first base.
    pub(super) fn flush_if_requested(&mut self) {
        let aof = &self.server.aof;
        if aof.flush() != Flush::Requested || !self.is_complete() {
            return;
        }
        let end = self.server.stamped_end();
        let outcome = self.write_and_sync(end);
        // A full sync may have replaced the dataset meanwhile. If so, wait for the next base.
        if !self.is_complete() {
            return;
        }
        if let Err(error) = &outcome {
            tracing::error!(%error, "could not flush the append-only file");
        }
        self.server.aof.end_flush(if outcome.is_ok() { Flush::Done } else { Flush::Failed });
    }

    /// Completes and closes the AOF when the process exits.
    ///
    /// # Errors
    /// If a restart would not find the whole dataset, unless the shutdown is forced.
    pub(super) fn finish(&mut self) -> Result<(), Incomplete> {
        let is_forced = self.server.aof.flush() == Flush::Waived;
        // A dataset that is still being loaded is already on disk, in its source file.
        let is_wanted = self.server.settings.load().appendonly && !self.is_loading();
        if is_wanted && !is_forced {
            self.await_first_base();
        }
        let had_base = self.is_complete();
        self.abandon_rewrite();
        let is_written = self.close();
        self.record_newer_snapshot();
        if !is_wanted || (had_base && is_written) {
            return Ok(());
        }
        if self.server.aof.has_final_snapshot.load(Ordering::Acquire) && self.mark_outdated() {
            tracing::warn!("the append-only file is incomplete: a restart will load the snapshot");
            return Ok(());
        }
        tracing::error!(is_forced, "{Incomplete}");
        if is_forced { Ok(()) } else { Err(Incomplete) }
    }

    /// Writes the first base if there is none; returns when it is complete or has failed.
    fn await_first_base(&mut self) {
        self.server.aof.set_flush(Flush::Requested);
        while !self.is_complete() && self.server.aof.flush() == Flush::Requested {
            self.handle_events();
            let may_begin = !self.is_backing_off();
            self.apply_settings();
            // The other threads have stopped, so whatever prevents the base is permanent.
            if may_begin && self.open.is_none() {
                return;
            }
            std::thread::sleep(POLL_EVERY);
        }
    }
}
