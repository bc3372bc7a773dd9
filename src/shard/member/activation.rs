//! The activation of version 2: a leader proposes a group in its log, and activates it once every
//! node that can be elected has acknowledged the proposal.
//!
//! A node persists the proposal before it acknowledges it, in a form that version 1 refuses to
//! start with. So no node of an active group can return to version 1.

use super::{Member, State};
use crate::base::{GroupId, NodeId};
use crate::shard::{Group, MembershipEntry};

impl Member {
    /// Makes this member speak no later version than `version`. The simulators mix versions so.
    pub fn limit_version(&mut self, version: u8) {
        self.version = self.version.min(version);
    }

    /// The group's ID, if version 2 is active in this node's log and the guarantee is neither
    /// starting nor ending.
    #[must_use]
    pub fn active_group(&self) -> Option<GroupId> {
        let MembershipEntry { lists, group, .. } = self.entry.as_ref()?;
        let id = group.and_then(Group::active).filter(|id| self.hard_state.group.id() == Some(*id));
        id.filter(|_| lists.all().all(|list| !list.members.is_empty()))
    }

    /// Whether an entry can be part of the log of this node's group. After a node has left a group,
    /// its files hold that group's log until a full sync replaces them.
    #[must_use]
    pub fn is_own(&self, entry: &MembershipEntry) -> bool {
        let id = entry.group.map(|group| group.id);
        match (self.hard_state.group.active(), entry.group.and_then(Group::active)) {
            (None, None) => self.hard_state.group.former(id).is_none(),
            _ => id == self.hard_state.group.id(),
        }
    }

    /// The proposal of a new group, unless a node of the shard is known to speak only version 1.
    pub(super) fn propose_group(&mut self) -> Option<Group> {
        let is_supported = self.version >= 2 && self.environment.supports_groups;
        (is_supported && !self.has_version_1_replica())
            .then(|| Group { id: GroupId::random(&mut self.rng), is_active: false })
    }

    fn has_version_1_replica(&self) -> bool {
        let counts = |id: NodeId| {
            self.knows(id) && !self.has_failed(id) && !self.hard_state.group.lost.contains(&id)
        };
        self.links.iter().any(|(id, link)| link.version < 2 && counts(*id))
    }

    /// On a leader: the members and electable replicas that have not confirmed version 2. Before
    /// the proposal, a handshake confirms it. Afterwards the proposal must be acknowledged.
    pub(super) fn unconfirmed_replicas(&self) -> Vec<NodeId> {
        let (State::Leader(leadership), Some(entry)) = (&self.state, &self.entry) else {
            return Vec::new();
        };
        let offset = leadership.proposal_end.unwrap_or(0);
        let has_confirmed = |id: &NodeId| {
            self.links.get(id).is_some_and(|link| link.version >= 2 && link.acknowledged >= offset)
        };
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
                let is_persisted = self.persisted.group.id() == Some(group.id);
                Some(Group { is_active: is_persisted && is_confirmed(), ..group })
            }
            None if is_confirmed() => self.propose_group(),
            None => None,
        }
    }
}
