//! The marks in the hard state that let a member restart intact.
//!
//! A mark says that the member's data file has everything that the member acknowledged. There are
//! two:
//!
//! - After a *clean shutdown*, the mark has the log position of the saved data. It stays until the
//!   member campaigns or replicates again.
//! - Under `appendfsync always`, the *fsync mark* stays while the node runs. As long as it may be
//!   on disk, the member counts and acknowledges only fsynced offsets.
//!
//! A file matches a mark only if the same member wrote it while it was intact. A recovering member
//! names no owner in its files, so a second restart does not make it intact.

use super::{Member, State};
use crate::base::ReplId;
use crate::shard::{
    CleanShutdown, DataFile, HardState, LogPosition, LogState, MembershipEntry, Stamp, StoredLog,
};

/// What a member knows about its data file and its marks.
#[derive(Clone, Debug, Default)]
pub(super) struct Marks {
    /// The data has been loaded, or there is none.
    is_loaded: bool,
    /// The mark in the hard state describes this node's data file.
    is_valid: bool,
    /// The append-only file is fsynced after every write.
    is_always: bool,
    /// The offset up to which the current dataset was fsynced under `appendfsync always`.
    synced: Option<u64>,
    /// The log's end when the member began to acknowledge only fsynced offsets. The fsync mark is
    /// set once the file has reached it.
    goal: Option<u64>,
    /// The stored state of a recovering node. It counts once a primary accepts a partial resync.
    unconfirmed: Option<LogState>,
    shutdown: Option<ShuttingDown>,
}

/// The state of a member that is shutting down and acknowledges nothing more.
#[derive(Clone, Debug)]
struct ShuttingDown {
    /// The member's position when it stopped acknowledging, if it was intact.
    mark: Option<CleanShutdown>,
    has_saved: bool,
}

/// Writing data files.
impl Member {
    /// The stamp for a data file that has the log `replid` up to `end`. `None` if the node has no
    /// part in the guarantee.
    pub fn stamp(&mut self, replid: ReplId, end: u64) -> Option<Stamp> {
        self.recover(end);
        let has_state = self.entry.is_some() || self.marks.unconfirmed.is_some();
        (self.hard_state.requires_quorum && has_state).then(|| Stamp {
            replid,
            offset: end,
            term_end: self.term_end.filter(|term_end| *term_end != end),
            owner: self.is_intact.then_some(self.me),
        })
    }

    /// Like [`Member::stamp`], with the log's state.
    pub fn stored_log(&mut self, replid: ReplId, end: u64) -> Option<StoredLog> {
        let stamp = self.stamp(replid, end)?;
        let unconfirmed = self.marks.unconfirmed.clone().filter(|_| self.entry.is_none());
        Some(StoredLog { stamp, state: unconfirmed.unwrap_or_else(|| self.log_state()) })
    }

    /// The state that the entries in this node's log have built.
    fn log_state(&self) -> LogState {
        LogState { entry: self.entry.clone(), slots: self.slots.state().map(|it| (**it).clone()) }
    }

    /// Takes the state of a log whose entries this process has not seen, unless it is the log of
    /// another group.
    fn adopt_log_state(&mut self, state: LogState) {
        let fits = |entry: &MembershipEntry| self.is_plausible(entry.term) && self.is_own(entry);
        if let Some(entry) = state.entry.filter(fits) {
            self.entry = Some(entry);
            self.slots.restore(state.slots);
        }
    }
}

/// Loading and replacing the data.
impl Member {
    /// Records that data with a stored log state has been loaded at startup. The member is intact
    /// if the file matches its mark.
    pub(super) fn on_restored(&mut self, stored: StoredLog, file: DataFile) {
        // Release 52ac145 has continued this AOF and set the mark, so the stored state is outdated.
        let is_old = self.hard_state.clean_shutdown.as_ref().is_some_and(|it| it.replid.is_none());
        if is_old && file != DataFile::Snapshot {
            return self.on_loaded(None);
        }
        if std::mem::replace(&mut self.marks.is_loaded, true) {
            return;
        }
        if !self.matches_mark(&stored, file) {
            self.marks.unconfirmed = Some(stored.state);
            return;
        }
        self.marks.is_always = self.hard_state.clean_shutdown.as_ref().is_some_and(is_fsync_mark);
        self.resume_intact(stored.state, stored.stamp.position_offset());
    }

    fn matches_mark(&self, stored: &StoredLog, file: DataFile) -> bool {
        let Some(mark) = &self.hard_state.clean_shutdown else { return false };
        let position = stored.position();
        let is_complete = match file {
            _ if !is_fsync_mark(mark) => true,
            DataFile::Aof { synced } => synced.is_some_and(|synced| position.offset >= synced),
            DataFile::Snapshot => false,
        };
        is_complete
            && mark.replid == Some(self.mark_id())
            && stored.stamp.owner == Some(self.me)
            && position >= LogPosition { term: Some(mark.entry.term), offset: mark.offset }
            && position.term <= self.hard_state.voted_term
    }

    /// Records that data without a stored log state has been loaded at startup. Only a mark of
    /// release 52ac145 can match it. `point` is the snapshot's replication ID and offset, or `None`
    /// for the append-only file.
    pub(super) fn on_loaded(&mut self, point: Option<(ReplId, u64)>) {
        if std::mem::replace(&mut self.marks.is_loaded, true) {
            return;
        }
        let Some(mark) = self.hard_state.clean_shutdown.clone() else { return };
        let (found, end) = point.unzip();
        let end = end.unwrap_or(mark.offset);
        if found == mark.replid && end >= mark.offset && !is_fsync_mark(&mark) {
            self.resume_intact(LogState { entry: Some(mark.entry), slots: None }, end);
            // Such a mark cannot match the files that this process writes.
            self.marks.is_valid = false;
        }
    }

    /// Makes the member intact. Whatever it appends before its next term belongs to no term.
    fn resume_intact(&mut self, state: LogState, term_end: u64) {
        if matches!(self.state, State::Idle) {
            self.adopt_log_state(state);
            self.is_intact = self.entry.is_some();
            (self.term_end, self.marks.is_valid) = (Some(term_end), self.is_intact);
        }
    }

    /// Records that the primary's stream continues this node's log, which confirms the log's state.
    pub(super) fn on_partial_resync(&mut self) {
        self.term_end = None;
        let state = self.marks.unconfirmed.take();
        if let Some(state) = state.filter(|_| self.entry.is_none() && self.is_follower()) {
            self.adopt_log_state(state);
        }
    }

    /// Records that a full sync is about to replace the data in memory. The fsync mark stays: the
    /// old append-only file remains until the new one is durable, and either is complete.
    pub(super) fn begin_full_sync(&mut self) {
        let is_valid = self.marks.is_valid;
        self.on_full_sync();
        self.marks.is_valid = is_valid;
    }

    /// Records that the data file no longer stands for this node's log.
    pub(super) fn disown_data_file(&mut self) {
        (self.marks.unconfirmed, self.marks.is_valid) = (None, false);
    }

    /// Records that a full sync has replaced the data. `state` is the one that it carried.
    pub(super) fn end_full_sync(&mut self, state: Option<LogState>) {
        (self.marks.synced, self.marks.goal) = (None, None);
        if let Some(state) = state.filter(|_| self.is_follower()) {
            // The entry may bring a group, as it would in the stream.
            state.entry.iter().for_each(|entry| self.apply_entry(entry.clone()));
            self.adopt_log_state(state);
        }
    }

    fn is_follower(&self) -> bool {
        matches!(self.state, State::Follower { .. })
    }
}

/// The fsync mark.
impl Member {
    /// The highest offset that this node may acknowledge or count for itself, if its disk sets a
    /// limit.
    #[must_use]
    pub fn fsync_limit(&self) -> Option<u64> {
        let marks = [&self.hard_state.clean_shutdown, &self.persisted.clean_shutdown];
        let is_marked = marks.into_iter().flatten().any(is_fsync_mark);
        (is_marked || self.marks.goal.is_some()).then(|| self.marks.synced.unwrap_or(0))
    }

    /// Records an fsync up to `offset` under `appendfsync always`.
    pub(super) fn on_fsynced(&mut self, offset: u64) {
        (self.marks.is_always, self.marks.synced) = (true, Some(offset));
    }

    /// Records that the append-only file is off, or is no longer fsynced after every write.
    pub(super) fn on_fsync_relaxed(&mut self) {
        self.marks.is_always = false;
    }

    /// Whether the disk has no mark that forbids acknowledging. Only a valid fsync mark may stay.
    pub(super) fn is_mark_cleared(&self) -> bool {
        let mark = self.persisted.clean_shutdown.as_ref();
        mark.is_none_or(|mark| is_fsync_mark(mark) && self.marks.is_valid)
    }

    /// Removes any mark but a valid fsync mark from the hard state, before the member replicates.
    pub(super) fn drop_spent_mark(&mut self) {
        let is_valid = self.marks.is_valid;
        self.hard_state.clean_shutdown.take_if(|mark| !(is_valid && is_fsync_mark(mark)));
    }

    /// Sets or clears the mark in the hard state, as the member's state now demands. `end` is the
    /// log's end offset.
    pub(super) fn update_mark(&mut self, end: u64) {
        self.marks.is_loaded |= self.environment.is_ready || !matches!(self.state, State::Idle);
        if !self.hard_state.requires_quorum {
            self.disown_data_file();
        } else if !self.marks.is_loaded {
            return;
        }
        // A member may become intact during its shutdown, before it saves its data.
        let lacks_mark = |it: &ShuttingDown| it.mark.is_none() && !it.has_saved;
        if self.is_intact && self.marks.shutdown.as_ref().is_some_and(lacks_mark) {
            self.begin_shutdown(end);
        }
        let marks = &mut self.marks;
        let wants_fsync_mark = marks.is_always && self.hard_state.requires_quorum;
        let can_start = wants_fsync_mark && self.is_intact && marks.synced.is_some();
        marks.goal = can_start.then(|| marks.goal.unwrap_or(end));
        // One change at a time, so that no save in flight can have another mark than these two.
        let is_settled = self.persisted.clean_shutdown == self.hard_state.clean_shutdown;
        let is_due = is_settled && marks.goal.is_some() && marks.synced >= marks.goal;
        let stays = match &self.hard_state.clean_shutdown {
            None => false,
            Some(_) if !marks.is_valid => false,
            Some(mark) if is_fsync_mark(mark) => wants_fsync_mark || !is_settled,
            Some(_) => matches!(self.state, State::Idle) && !is_due,
        };
        if !stays {
            marks.is_valid |= is_due;
            self.hard_state.clean_shutdown = if is_due { self.mark_at(0) } else { None };
        }
    }

    /// A mark for this member's current term and `offset`.
    fn mark_at(&self, offset: u64) -> Option<CleanShutdown> {
        // Without the group, which may be a proposal that is withdrawn for a rollback.
        let entry = MembershipEntry { group: None, ..self.entry.clone()? };
        Some(CleanShutdown { replid: Some(self.mark_id()), offset, entry })
    }

    /// The member's ID, in the place where release 52ac145 has a snapshot's replication ID. That
    /// release reads such a mark, finds no snapshot for it, and starts as a recovering member.
    fn mark_id(&self) -> ReplId {
        ReplId::from_text(&self.me.to_text()).expect("all IDs have the same text form")
    }
}

/// The clean shutdown.
impl Member {
    /// Stops acknowledging, because the node is about to save its data for the last time. The saved
    /// data will reach at least `end`.
    pub(super) fn begin_shutdown(&mut self, end: u64) {
        self.recover(end);
        let mark = self.mark_at(self.log_position(end).offset).filter(|_| self.is_intact);
        self.marks.shutdown = Some(ShuttingDown { mark, has_saved: false });
    }

    pub(super) fn cancel_shutdown(&mut self) {
        self.marks.shutdown = None;
    }

    pub(super) fn is_shutting_down(&self) -> bool {
        self.marks.shutdown.is_some()
    }

    /// Records that the final snapshot is saved, or that the append-only file is fsynced.
    pub(super) fn on_data_saved(&mut self) {
        if let Some(shutdown) = &mut self.marks.shutdown {
            shutdown.has_saved = true;
        }
    }

    /// The hard state to persist at exit. It has the clean-shutdown mark if the data was saved.
    #[must_use]
    pub fn final_hard_state(&self) -> HardState {
        let is_saved = |it: &&ShuttingDown| it.has_saved && self.hard_state.requires_quorum;
        let saved = self.marks.shutdown.as_ref().filter(is_saved);
        let mut hard_state = self.hard_state.clone();
        if let Some(mark) = saved.and_then(|shutdown| shutdown.mark.clone()) {
            hard_state.clean_shutdown = Some(mark);
        }
        hard_state
    }
}

/// Whether a mark is the fsync mark. A clean shutdown's offset is never 0, because it follows a
/// membership entry.
fn is_fsync_mark(mark: &CleanShutdown) -> bool {
    mark.offset == 0
}
