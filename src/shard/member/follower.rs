//! The follower's side of the shard protocol: which primary a member replicates from, when it
//! acknowledges, and what it takes from data files and full syncs.

use super::marks::{LogView, Marks};
use super::{Member, Output, State, Upstream};
use crate::base::{NodeId, ReplId};
use crate::shard::{
    DataFile, Exit, Group, HandshakeReply, HardState, Identity, LogState, MembershipEntry, Stamp,
    StoredLog, Term,
};

/// The error for a primary whose term is stale (lower than the term that this node has voted in or
/// replicated from) or implausible.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this node has voted in a higher term, or the primary's term is implausible")]
pub struct StaleTerm;

/// The reason why a member does not replicate from a primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PrimaryRejected {
    /// See [`StaleTerm`]. A member that has paused for a catch-up gives this reason too.
    StaleTerm,
    /// The primary's guarantee is off, and it has never seen this member's term. So it has lost its
    /// hard state, and its data with it.
    LostState,
    /// The primary is outside this member's group, which has not ended.
    OtherGroup,
    /// The primary belongs to the shard that this member has just left, or this member still has
    /// that shard's ID.
    FormerShard,
}

impl Member {
    /// Whether this replica is a member or is to become one. `is_wanted` says whether it has
    /// `min-replicas-to-ack`.
    ///
    /// A member list overrides the setting. The primary may have chosen the list before it could
    /// learn that the replica's setting is off, and its writes wait for the listed nodes.
    ///
    /// A barred replica does not join, because a write that only it has acknowledged would block a
    /// failover. If it has joined already, it keeps its log and its vote, since elections need them
    /// until the leader has removed it from the list.
    fn takes_part(&self, is_wanted: bool) -> bool {
        is_wanted && !self.is_barred || self.hard_state.requires_quorum || self.lists(self.me)
    }

    /// What this replica sends to a primary in the handshake, if it takes part in the guarantee.
    /// `is_wanted` says whether it has `min-replicas-to-ack`.
    #[must_use]
    pub fn handshake_identity(&self, is_wanted: bool) -> Option<Identity> {
        self.takes_part(is_wanted).then_some(Identity {
            id: self.me,
            voted_term: self.hard_state.voted_term,
            group: self.hard_state.group.current,
            is_barred: self.is_barred,
        })
    }

    /// Records a handshake without an identity. The primary names no term in it, so the term of
    /// the previous link no longer applies. The replica would otherwise reject each new link.
    pub fn connect_without_identity(&mut self) {
        debug_assert!(!self.hard_state.requires_quorum, "a member always identifies itself");
        if self.is_follower() {
            self.state = State::Idle;
        }
    }

    /// Prepares to replicate from the primary that sent `reply`. The caller must then wait for
    /// [`Member::is_persisted`]. `primary` is the primary's node ID in a cluster. The ID proves
    /// that the primary has kept its hard state, because a cluster node that loses it gets a new
    /// ID.
    ///
    /// # Errors
    /// [`PrimaryRejected`]
    pub fn accept_primary(
        &mut self,
        reply: HandshakeReply,
        primary: Option<NodeId>,
    ) -> Result<(), PrimaryRejected> {
        if reply.term().is_some_and(|term| !self.is_plausible(term)) {
            return Err(PrimaryRejected::StaleTerm);
        }
        // Do not join before the new shard ID is known. Under its former shard ID, this node's
        // promotion would not look like a failover.
        let is_joining = reply.groups().own.is_some() && self.hard_state.group.current.is_none();
        if is_joining && self.environment.lacks_shard_id {
            return Err(PrimaryRejected::FormerShard);
        }
        if self.upstream == Upstream::BetweenShards {
            // Refuse a late reply from the old primary. It would make this node electable in the
            // new shard, with the data of the old one.
            if primary != self.environment.primary {
                return Err(PrimaryRejected::FormerShard);
            }
            self.upstream = Upstream::Unlinked;
            self.forget_log(); // the old link may have delivered more entries
        }
        let exit = self.exit_for(reply, primary.is_some());
        self.has_foreign_primary = exit == Err(PrimaryRejected::OtherGroup);
        let exit = exit?;
        self.holds_commit = false;
        let HandshakeReply::Leads(term, goal, groups) = reply else {
            self.follow_without_guarantee(exit.unwrap_or(Exit::Ended));
            return Ok(());
        };
        if let Some(exit) = exit {
            self.exit_group(exit);
            self.forget_log();
        }
        self.follow(term, goal, groups.own)
    }

    /// Whether this node may replicate from that primary, and how it leaves its group if it must.
    fn exit_for(
        &self,
        reply: HandshakeReply,
        is_identified: bool,
    ) -> Result<Option<Exit>, PrimaryRejected> {
        let groups = reply.groups();
        let mine = self.hard_state.group.active();
        if groups.exit == Some(Exit::Ended) {
            return Ok(mine.map(|_| Exit::Ended));
        }
        // In a cluster, the primary is known to be in this node's shard. If its group is only
        // proposed, the shard's previous guarantee has therefore ended.
        let is_off = match reply {
            HandshakeReply::Leads(..) => {
                is_identified && groups.own.is_some_and(|it| !it.is_active)
            }
            HandshakeReply::GuaranteeOff(voted_term, _) => {
                let own_vote = self.hard_state.voted_term.map(Term::without_generation);
                let is_free = !self.hard_state.requires_quorum || self.is_primary_named;
                if !is_identified && !is_free && voted_term < own_vote {
                    return Err(PrimaryRejected::LostState);
                }
                true
            }
        };
        let has_nothing = is_identified && self.entry.is_none();
        if mine.is_none() || mine == groups.own.map(|group| group.id) {
            Ok(None)
        } else if self.is_primary_named {
            Ok(Some(Exit::Left))
        } else if groups.exit.is_none() && is_off || self.ended_by.is_some() {
            Ok(Some(Exit::Ended))
        } else if groups.exit.is_none() && has_nothing {
            Ok(Some(Exit::Left))
        } else {
            Err(PrimaryRejected::OtherGroup)
        }
    }

    fn follow_without_guarantee(&mut self, exit: Exit) {
        self.exit_group(exit);
        self.entry = None;
        self.is_intact = false;
        self.state = State::Idle;
        self.upstream = Upstream::Linked;
        self.is_primary_named = false;
    }

    /// Joins the primary's group. If the node was in that group before, its old vote applies again.
    pub(super) fn join(&mut self, group: Option<Group>) {
        let state = &mut self.hard_state;
        if state.group.active().is_some() {
            return;
        }
        state.group.current = group;
        if let Some(former) = state.group.former(state.group.id()) {
            state.group.former.retain(|other| other.id != former.id);
            state.voted_term = state.voted_term.max(former.voted_term);
        }
        state.requires_quorum = true;
        if self.entry.as_ref().is_some_and(|entry| !self.is_own(entry)) {
            self.forget_log();
        }
    }

    fn follow(
        &mut self,
        term: Term,
        goal: u64,
        group: Option<Group>,
    ) -> Result<(), PrimaryRejected> {
        // A returning node joins in any case, so that its next handshake reports its old vote.
        let is_returning = self.hard_state.group.former(group.map(|group| group.id)).is_some();
        let is_starting = group.is_some_and(|it| !it.is_active) && self.environment.is_cluster;
        let was_electable = !self.hard_state.requires_quorum && self.upstream == Upstream::Linked;
        let is_same_group = self.hard_state.group.current == group;
        if is_returning || Some(term) >= self.hard_state.voted_term {
            let stays_new = self.is_newcomer && is_same_group;
            self.join(group);
            self.is_newcomer = is_starting && !is_returning && (was_electable || stays_new);
        }
        if Some(term) < self.hard_state.voted_term || self.pause.holds(term, self.now) {
            return Err(PrimaryRejected::StaleTerm);
        }
        self.hard_state.voted_term = Some(term);
        self.seen.number = self.seen.number.max(term.number);
        self.state = State::Follower { term, goal };
        self.hard_state.mark.take_if(|mark| self.marks.is_spent(mark));
        self.upstream = Upstream::Linked;
        self.keeps_leading = false;
        self.has_pending_transfer = false;
        self.is_primary_named = false;
        self.ended_by = None;
        Ok(())
    }

    /// Whether the current hard state has been persisted.
    #[must_use]
    pub fn is_persisted(&self) -> bool {
        self.persisted == self.hard_state
    }

    /// Applies a membership entry from the primary's stream.
    pub(super) fn apply_entry(&mut self, entry: MembershipEntry) {
        if !self.is_plausible(entry.term) {
            return;
        }
        self.seen.number = self.seen.number.max(entry.term.number);
        // A replica that catches up also receives entries of earlier terms, which may belong to
        // a guarantee or a group that has ended since.
        let is_past = matches!(self.state, State::Follower { term, .. }
            if entry.term.without_generation() < term.without_generation());
        let own = &mut self.hard_state.group;
        if is_past {
            if entry.group.is_some_and(|it| it.is_active && Some(it.id) != own.id()) {
                self.entry = None;
                self.is_intact = false;
                return;
            }
        } else if entry.lists.is_off() {
            self.end_group();
        } else if self.hard_state.requires_quorum && own.active().is_none() {
            own.current = entry.group;
        }
        self.entry = Some(entry);
    }

    /// Applies a record from the primary's stream.
    pub(super) fn on_record(&mut self, text: &str) {
        match text.parse() {
            Ok(entry) => self.slots.apply(&entry),
            Err(_) => tracing::warn!("cannot parse a shard record: written by a later version"),
        }
    }

    /// Whether this node may acknowledge its log, which ends at `end`. It may not while it shuts
    /// down.
    ///
    /// # Errors
    /// [`StaleTerm`] if this node must no longer replicate from that primary.
    pub fn acknowledges(&mut self, end: u64) -> Result<bool, StaleTerm> {
        self.recover(end);
        if self.may_acknowledge() { Ok(!self.marks.is_shutting_down()) } else { Err(StaleTerm) }
    }

    fn may_acknowledge(&self) -> bool {
        let State::Follower { term, .. } = self.state else {
            // When the primary turns the guarantee on, a replica that takes part must reconnect to
            // learn the term.
            let is_on = self.entry.as_ref().is_some_and(|entry| !entry.lists.is_off());
            return !self.takes_part(is_on && self.environment.wanted > 0);
        };
        // Entries of a later term are acknowledged only on a link that was opened in that term.
        let is_of_term = self.entry.as_ref().is_none_or(|entry| entry.term <= term);
        // A proposal is acknowledged only once it is persisted, which the next handshake ensures.
        let group = self.hard_state.group.id();
        let has_saved_group = group.is_none() || self.persisted.group.id() == group;
        // An old entry that ends a guarantee may have a higher term than the primary's. Applying it
        // clears `requires_quorum`, and only a new handshake sets that again.
        let is_bound = self.hard_state.requires_quorum
            || self.entry.as_ref().is_none_or(|entry| entry.lists.is_off());
        is_of_term && is_bound && has_saved_group && self.has_persisted(term)
    }

    /// Marks a recovering member as intact once it has reached the offset that its primary named in
    /// the handshake. A newcomer has lost nothing, so it needs only an entry of that primary's
    /// term.
    pub(super) fn recover(&mut self, end: u64) {
        let (State::Follower { term, goal }, Some(entry)) = (&self.state, &self.entry) else {
            return;
        };
        if end >= *goal || self.is_newcomer && entry.term == *term {
            self.is_intact = true;
            self.is_newcomer = false;
        }
    }

    /// Undoes a newcomer's handshake, so that the cluster can elect it as before. The guarantee has
    /// not started, because its leader waits for every electable replica.
    pub(super) fn withdraw_from_start(&mut self, out: &mut Output) {
        tracing::info!("the durability guarantee has not started, so this replica needs no votes");
        self.stop(out);
        self.exit_group(Exit::Ended);
    }
}

/// The log in data files and full syncs.
impl Member {
    /// The stamp for a data file that has the log `replid` up to `end`. `None` if the node has no
    /// part in the guarantee.
    pub fn stamp(&mut self, replid: ReplId, end: u64) -> Option<Stamp> {
        self.recover(end);
        let has_state = self.entry.is_some() || self.marks.unconfirmed().is_some();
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
        let unconfirmed = self.marks.unconfirmed().cloned().filter(|_| self.entry.is_none());
        Some(StoredLog { stamp, state: unconfirmed.unwrap_or_else(|| self.log_state()) })
    }

    /// The state that the entries in this node's log have built.
    fn log_state(&self) -> LogState {
        LogState { entry: self.entry.clone(), slots: self.slots.state().map(|it| (**it).clone()) }
    }

    /// Adopts the state of a log whose entries this process has not seen, unless it is the log of
    /// another group.
    fn adopt_log_state(&mut self, state: LogState) {
        let fits = |entry: &MembershipEntry| self.is_plausible(entry.term) && self.is_own(entry);
        if let Some(entry) = state.entry.filter(fits) {
            self.entry = Some(entry);
            self.slots.restore(state.slots);
        }
    }

    /// Records that data with a stored log state has been loaded at startup. The member is intact
    /// if the file matches its mark.
    pub(super) fn on_restored(&mut self, stored: StoredLog, file: DataFile) {
        // If release 52ac145 has continued the AOF and set the mark, the stored state is outdated.
        let mark = self.hard_state.mark.as_ref();
        if file != DataFile::Snapshot && mark.is_some_and(|mark| mark.replid.is_none()) {
            return self.on_loaded(None);
        }
        let term_end = stored.stamp.position_offset();
        if self.marks.finish_loading()
            && let Some(state) = self.marks.check_file(self.me, &self.hard_state, stored, file)
        {
            self.resume_intact(state, term_end);
        }
    }

    /// Records that data without a stored log state has been loaded at startup. Only a mark of
    /// release 52ac145 can match it. `point` is the snapshot's replication ID and offset, or `None`
    /// for the append-only file.
    pub(super) fn on_loaded(&mut self, point: Option<(ReplId, u64)>) {
        let is_first = self.marks.finish_loading();
        let Some(mark) = self.hard_state.mark.clone().filter(|_| is_first) else { return };
        let (found, end) = point.unzip();
        let end = end.unwrap_or(mark.offset);
        if found == mark.replid && end >= mark.offset && !mark.is_fsync() {
            self.resume_intact(LogState { entry: Some(mark.entry), slots: None }, end);
            // Such a mark cannot match the files that this process writes.
            self.marks.set_valid(false);
        }
    }

    /// Makes the member intact. Whatever it appends before its next term belongs to no term.
    fn resume_intact(&mut self, state: LogState, term_end: u64) {
        if matches!(self.state, State::Idle) {
            self.adopt_log_state(state);
            self.is_intact = self.entry.is_some();
            self.term_end = Some(term_end);
            self.marks.set_valid(self.is_intact);
        }
    }

    /// Records that the primary's stream continues this node's log, which confirms the log's state.
    pub(super) fn on_partial_resync(&mut self) {
        self.term_end = None;
        let state = self.marks.take_unconfirmed();
        if let Some(state) = state.filter(|_| self.entry.is_none() && self.is_follower()) {
            self.adopt_log_state(state);
        }
    }

    /// Whether a full sync may still replace the data. A member that has voted or campaigned since
    /// the handshake could not become intact again on that link, so it keeps what it has.
    #[must_use]
    pub fn accepts_full_sync(&self) -> bool {
        self.is_follower() || !self.hard_state.requires_quorum
    }

    /// Records that a full sync is about to replace the data in memory. The fsync mark stays: the
    /// old append-only file remains until the new one is durable, and either is complete.
    pub(super) fn begin_full_sync(&mut self) {
        // The node may have started a campaign during the transfer. Its votes were granted for the
        // old data.
        if matches!(self.state, State::Candidate(_)) {
            self.state = State::Idle;
        }
        self.entry = None;
        self.is_intact = false;
        self.term_end = None;
        self.marks.take_unconfirmed();
        self.slots.restore(None);
    }

    /// Gives up the log position, in memory and in the data file.
    pub(super) fn forget_log(&mut self) {
        self.begin_full_sync();
        self.is_newcomer = false;
        self.marks.disown_data_file();
    }

    /// Records that a full sync has replaced the data. `state` is the one that it carried.
    pub(super) fn end_full_sync(&mut self, state: Option<LogState>) {
        self.marks.on_data_replaced();
        if let Some(state) = state.filter(|_| self.is_follower()) {
            // Apply the entry as if it came in the stream, because it may update this node's group.
            state.entry.iter().for_each(|entry| self.apply_entry(entry.clone()));
            self.adopt_log_state(state);
        }
    }

    /// The highest offset that this node may acknowledge or count for itself, if its disk sets a
    /// limit.
    #[must_use]
    pub fn fsync_limit(&self) -> Option<u64> {
        self.marks.fsync_limit(&self.hard_state, &self.persisted)
    }

    /// Runs `work` on the marks, with the state that they depend on. `end` is the log's end offset.
    pub(super) fn with_marks(
        &mut self,
        end: u64,
        work: impl FnOnce(&mut Marks, LogView<'_>, &mut HardState, &HardState),
    ) {
        let log = LogView {
            me: self.me,
            entry: self.entry.as_ref(),
            end,
            position: self.log_position(end).offset,
            is_intact: self.is_intact,
            is_idle: matches!(self.state, State::Idle),
            is_ready: self.environment.is_ready,
        };
        work(&mut self.marks, log, &mut self.hard_state, &self.persisted);
    }

    /// The hard state to persist at exit. It has the clean-shutdown mark if the data was saved.
    #[must_use]
    pub fn final_hard_state(&self) -> HardState {
        let mut hard_state = self.hard_state.clone();
        if let Some(mark) = self.marks.final_mark().filter(|_| hard_state.requires_quorum) {
            hard_state.mark = Some(mark.clone());
        }
        hard_state
    }
}
