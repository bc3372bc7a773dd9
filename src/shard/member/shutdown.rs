//! Clean shutdown of a member. A node that has saved everything it acknowledged restarts intact.

use super::{Member, State};
use crate::base::ReplId;
use crate::shard::{CleanShutdown, HardState};

/// The state of a member that is shutting down and acknowledges nothing more.
#[derive(Clone, Debug)]
pub(super) struct ShuttingDown {
    /// The member's position when it stopped acknowledging, if it was intact.
    clean_shutdown: Option<CleanShutdown>,
    has_saved: bool,
}

impl Member {
    /// Stops acknowledging, because the node is about to save its data for the last time. The saved
    /// data will have the replication ID `replid` and reach at least `end`.
    pub(super) fn begin_shutdown(&mut self, replid: ReplId, end: u64) {
        self.recover(end);
        let entry = self.entry.clone().filter(|_| self.is_intact && self.term_end.is_none());
        let replid = Some(replid);
        let clean_shutdown = entry.map(|entry| CleanShutdown { replid, offset: end, entry });
        self.shutdown = Some(ShuttingDown { clean_shutdown, has_saved: false });
    }

    /// Records that the final snapshot has been saved.
    pub(super) fn on_snapshot_saved(&mut self) {
        if let Some(shutdown) = &mut self.shutdown {
            shutdown.has_saved = true;
        }
    }

    /// Records that the append-only file has all the data and will be loaded at the next start.
    pub(super) fn on_aof_synced(&mut self) {
        if let Some(shutdown) = &mut self.shutdown {
            shutdown.has_saved = true;
            shutdown.clean_shutdown.iter_mut().for_each(|mark| mark.replid = None);
        }
    }

    /// The hard state to persist at exit. It has the clean-shutdown mark if the data was saved.
    #[must_use]
    pub fn final_hard_state(&self) -> HardState {
        let shutdown = self.shutdown.as_ref().filter(|shutdown| shutdown.has_saved);
        HardState {
            clean_shutdown: shutdown.and_then(|it| it.clean_shutdown.clone()),
            ..self.hard_state.clone()
        }
    }

    /// Records that the data has been loaded, and makes the member intact if the data matches the
    /// clean-shutdown mark. `point` is the snapshot's replication ID and offset, or `None` for the
    /// append-only file.
    pub(super) fn on_loaded(&mut self, point: Option<(ReplId, u64)>) {
        let Some(CleanShutdown { replid, offset, entry }) = self.clean_shutdown.take() else {
            return;
        };
        let (found, end) = point.unzip();
        let end = end.unwrap_or(offset);
        if found == replid
            && end >= offset
            && self.is_own(&entry)
            && matches!(self.state, State::Idle)
        {
            (self.entry, self.is_intact, self.term_end) = (Some(entry), true, Some(end));
        }
    }
}
