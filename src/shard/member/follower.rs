//! The follower's side of the shard protocol: which primary a member replicates from, and when it
//! acknowledges.

use super::{Member, State};
use crate::base::NodeId;
use crate::shard::{Exit, Group, HandshakeReply, Identity, MembershipEntry, Term};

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
    /// The primary is of the shard that this member has just left, or this member still has that
    /// shard's ID.
    FormerShard,
}

impl Member {
    /// What this replica sends to a primary in the handshake. `None` if the durability guarantee is
    /// neither on nor configured (`is_wanted`).
    #[must_use]
    pub fn handshake_identity(&self, is_wanted: bool) -> Option<Identity> {
        (is_wanted || self.hard_state.requires_quorum).then_some(Identity {
            id: self.me,
            voted_term: self.hard_state.voted_term,
            group: self.hard_state.group.current,
            version: self.version,
        })
    }

    /// Prepares to replicate from the primary that sent `reply`. The caller must then wait for
    /// [`Member::is_persisted`]. `primary` is its node ID, if it was found by that ID as in a
    /// cluster: a node that has lost its hard state has a new ID there.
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
        // With its former shard ID, this node's promotion would not look like a failover.
        let is_joining = reply.groups().own.is_some() && self.hard_state.group.current.is_none();
        if is_joining && self.environment.lacks_shard_id {
            return Err(PrimaryRejected::FormerShard);
        }
        if self.is_between_shards {
            // The old primary's reply would make this node electable in the new shard, with the
            // data of the old one.
            if primary != self.environment.primary {
                return Err(PrimaryRejected::FormerShard);
            }
            self.is_between_shards = false;
            self.on_full_sync(); // the old link may have delivered more entries
        }
        let exit = self.exit_for(reply, primary.is_some());
        self.has_foreign_primary = exit == Err(PrimaryRejected::OtherGroup);
        let exit = exit?;
        (self.holds_commit, self.has_priority_zero) = (false, false);
        let HandshakeReply::Leads(term, goal, groups) = reply else {
            self.follow_without_guarantee(exit.unwrap_or(Exit::Ended));
            return Ok(());
        };
        if let Some(exit) = exit {
            self.exit_group(exit);
            self.on_full_sync();
        }
        self.follow(term, goal, groups.own)
    }

    /// Whether this node may replicate from that primary, and how it leaves its group if it must.
    fn exit_for(
        &self,
        reply: HandshakeReply,
        is_identified: bool,
    ) -> Result<Option<Exit>, PrimaryRejected> {
        let (groups, mine) = (reply.groups(), self.hard_state.group.active());
        if groups.exit == Some(Exit::Ended) {
            return Ok(mine.map(|_| Exit::Ended));
        }
        // In a cluster, this node would not be that primary's replica unless they shared a shard.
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
        } else if groups.exit.is_none() && is_off || is_identified && self.ended_by.is_some() {
            Ok(Some(Exit::Ended))
        } else if groups.exit.is_none() && has_nothing {
            Ok(Some(Exit::Left))
        } else {
            Err(PrimaryRejected::OtherGroup)
        }
    }

    pub(super) fn follow_without_guarantee(&mut self, exit: Exit) {
        self.exit_group(exit);
        (self.entry, self.is_intact) = (None, false);
        (self.state, self.has_linked, self.is_primary_named) = (State::Idle, true, false);
    }

    /// Makes the primary's group this node's. A vote from an earlier stay in it applies again.
    fn join(&mut self, group: Option<Group>) {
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
            self.on_full_sync();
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
        if is_returning || Some(term) >= self.hard_state.voted_term {
            self.join(group);
        }
        if Some(term) < self.hard_state.voted_term || self.is_paused(term) {
            return Err(PrimaryRejected::StaleTerm);
        }
        self.hard_state.voted_term = Some(term);
        self.seen.number = self.seen.number.max(term.number);
        self.state = State::Follower { term, goal };
        self.drop_spent_mark();
        (self.has_linked, self.keeps_leading, self.has_pending_transfer) = (true, false, false);
        (self.is_primary_named, self.ended_by) = (false, None);
        Ok(())
    }

    /// Whether the current hard state has been persisted.
    #[must_use]
    pub fn is_persisted(&self) -> bool {
        self.persisted == self.hard_state
    }

    /// Records that a full sync is about to replace this node's data.
    pub(super) fn on_full_sync(&mut self) {
        // The node may have started a campaign during the transfer. Its votes were granted for the
        // old data.
        if matches!(self.state, State::Candidate(_)) {
            self.state = State::Idle;
        }
        (self.entry, self.is_intact, self.term_end) = (None, false, None);
        self.disown_data_file();
        self.slots.restore(None);
    }

    /// Applies a membership entry from the primary's stream.
    pub(super) fn apply_entry(&mut self, entry: MembershipEntry) {
        if !self.is_plausible(entry.term) || self.version < 2 && entry.group.is_some() {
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
                (self.entry, self.is_intact) = (None, false);
                return;
            }
        } else if entry.lists.is_off() {
            self.end_group();
        } else if self.hard_state.requires_quorum && own.active().is_none() {
            own.current = entry.group;
        }
        self.entry = Some(entry);
    }

    /// Whether this node may acknowledge its log, which ends at `end`. It may not while it shuts
    /// down.
    ///
    /// # Errors
    /// [`StaleTerm`] if this node must no longer replicate from that primary.
    pub fn acknowledges(&mut self, end: u64) -> Result<bool, StaleTerm> {
        self.recover(end);
        if self.may_acknowledge() { Ok(!self.is_shutting_down()) } else { Err(StaleTerm) }
    }

    fn may_acknowledge(&self) -> bool {
        let State::Follower { term, .. } = self.state else {
            // When the primary turns the guarantee on, the replica must reconnect to learn its
            // term. A replica without the setting would never learn it.
            let is_off = self.entry.as_ref().is_none_or(|entry| entry.lists.is_off());
            return !self.hard_state.requires_quorum && (is_off || self.environment.wanted == 0);
        };
        // Entries of a later term are acknowledged only on a link that was opened in that term.
        let is_of_term = self.entry.as_ref().is_none_or(|entry| entry.term <= term);
        // A proposal is acknowledged only once it is persisted, which the next handshake ensures.
        let group = self.hard_state.group.id();
        let has_saved_group = group.is_none() || self.persisted.group.id() == group;
        // An old entry that ends a guarantee may have a higher term than the primary's. Only a new
        // handshake then binds this node to the present guarantee.
        let is_bound = self.hard_state.requires_quorum
            || self.entry.as_ref().is_none_or(|entry| entry.lists.is_off());
        is_of_term && is_bound && has_saved_group && self.has_persisted(term)
    }

    /// Marks a recovering member as intact once it has reached the offset that its primary named in
    /// the handshake.
    pub(super) fn recover(&mut self, end: u64) {
        if let State::Follower { goal, .. } = self.state {
            self.is_intact |= end >= goal && self.entry.is_some();
        }
    }
}
