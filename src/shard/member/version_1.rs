//! Version 1 of the protocol, which release 52ac145 speaks: its replicas, its data files, and the
//! activation of version 2.
//!
//! A leader proposes a group in its log, and activates it once every
//! node that can be elected has acknowledged the proposal.
//!
//! A node persists the proposal before it acknowledges it, in a form that version 1 refuses to
//! start with. So no node of an active group can return to version 1.

use super::{Member, State};
use crate::base::{GroupId, NodeId, ReplId};
use crate::shard::{DataFile, Group, Groups, LogState, Term};

/// The groups that a handshake reply names to a replica of this version.
pub(super) fn groups_for(version: u8, groups: Groups) -> Groups {
    if version < 2 { Groups::default() } else { groups }
}

/// A member's ID, for the field of a mark in which version 1 stores a snapshot's replication ID.
/// That version reads such a mark, finds no snapshot for it, and starts as a recovering member.
pub(super) fn mark_id(me: NodeId) -> ReplId {
    ReplId::from_text(&me.to_text()).expect("all IDs have the same text form")
}

impl Member {
    /// Makes this member speak no later version than `version`. The simulators use this to mix
    /// versions.
    pub fn limit_version(&mut self, version: u8) {
        self.version = self.version.min(version);
    }

    pub(super) fn speaks_version_2(&self) -> bool {
        self.version >= 2
    }

    /// The lowest version of a replica whose acknowledgements count. Version 1 acknowledges a
    /// group's entries without reading them.
    pub(super) fn counted_version(&self) -> u8 {
        if self.hard_state.group.current.is_some() { 2 } else { 0 }
    }

    /// On the leader of an active group: the term to send in the handshake to a version 1
    /// replica. It gets the data, but its acknowledgements never count. Given a term, it needs
    /// shard votes to be promoted, and no member grants them.
    pub(super) fn admit_version_1(
        &mut self,
        id: NodeId,
        version: u8,
        vote: Option<Term>,
    ) -> Option<Term> {
        let applies = version < 2 && self.hard_state.group.active().is_some();
        let term = self.leader_term().filter(|_| applies)?.without_generation();
        // No member can be of version 1, so a handshake in a member's name leaves its link alone.
        if !self.lists(id) {
            self.links.remove(id);
        }
        vote.max(Some(term))
    }

    /// Whether version 1 has continued the AOF and set the mark, so that the state that the file
    /// stores is outdated.
    pub(super) fn was_continued_by_version_1(&self, file: DataFile) -> bool {
        let mark = self.hard_state.mark.as_ref();
        file != DataFile::Snapshot && mark.is_some_and(|mark| mark.replid.is_none())
    }

    /// Records that data without a stored log state has been loaded at startup. Only a mark of
    /// version 1 can match it. `point` is the snapshot's replication ID and offset, or `None` for
    /// the append-only file.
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

    /// The proposal of a new group, unless a node of the shard is known to speak only version 1.
    pub(super) fn propose_group(&mut self) -> Option<Group> {
        let is_supported = self.speaks_version_2() && self.environment.supports_groups;
        (is_supported && !self.has_version_1_replica())
            .then(|| Group { id: GroupId::random(&mut self.rng), is_active: false })
    }

    fn has_version_1_replica(&self) -> bool {
        let counts = |id: NodeId| {
            self.knows(id) && !self.has_failed(id) && !self.hard_state.group.lost.contains(&id)
        };
        self.links.older_than(2).any(counts)
    }

    /// On a leader: the members and electable replicas that have not confirmed version 2. Before
    /// the proposal, a handshake confirms it. Afterwards the proposal must be acknowledged.
    pub(super) fn unconfirmed_replicas(&self) -> Vec<NodeId> {
        let (State::Leader(leadership), Some(entry)) = (&self.state, &self.entry) else {
            return Vec::new();
        };
        let offset = leadership.proposal_end.unwrap_or(0);
        let has_confirmed = |id: &NodeId| self.links.acknowledged(*id, 2) >= Some(offset);
        let mut nodes = entry.lists.members();
        nodes.extend(&self.environment.electable);
        nodes.retain(|id| *id != self.me && !self.hard_state.group.lost.contains(id));
        nodes.into_iter().filter(|id| !has_confirmed(id)).collect()
    }

    /// The group for the leader's next entry: it proposes one, activates the proposal, or withdraws
    /// it because a replica was rolled back or has joined with version 1.
    pub(super) fn next_group(&mut self) -> Option<Group> {
        let is_confirmed =
            || self.environment.supports_groups && self.unconfirmed_replicas().is_empty();
        match self.hard_state.group.current {
            Some(group) if group.is_active => Some(group),
            Some(_) if self.has_version_1_replica() => None,
            Some(group) => {
                // Activate only after the proposal is fsynced. Otherwise a crash could leave a log
                // that does not belong to the active group.
                let is_synced = matches!(&self.state, State::Leader(leadership)
                    if self.fsync_limit().is_none_or(|it| Some(it) >= leadership.proposal_end));
                let is_persisted = is_synced && self.persisted.group.id() == Some(group.id);
                Some(Group { is_active: is_persisted && is_confirmed(), ..group })
            }
            None if is_confirmed() => self.propose_group(),
            None => None,
        }
    }
}
