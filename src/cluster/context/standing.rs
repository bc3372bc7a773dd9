//! This node's standing: the facts that its headers, claims and lease grants depend on.
//!
//! One component writes each field, and the others read it through the methods below. A frame
//! therefore carries the current state, although gossip imports none of the writers.

use std::sync::Arc;

use super::Context;
use crate::base::{ConfigEpoch, NodeId, SlotSet};
use crate::cluster::placement::Placement;
use crate::cluster::topology::writers::DatabaseMoves;
use crate::cluster::topology::writers::{Failover, Jobs, Key, Ownership, ShardBridge};
use crate::cluster::topology::{State, Why};
use crate::shard::slots::SlotState;
use crate::shard::{self, HardState, LeaderEligibility, Output};

/// The primary's side of a manual failover.
#[derive(Clone, Copy, Debug)]
pub struct StepDown {
    /// The replica that requested the failover.
    pub successor: NodeId,
    pub are_writes_paused: bool,
}

/// The facts that components publish.
#[derive(Clone, Debug)]
pub struct Standing {
    /// The cluster state.
    state: State,
    /// On a primary: the manual failover in progress.
    step_down: Option<StepDown>,
    /// This node has replaced a primary, and too few nodes have confirmed that yet.
    is_unconfirmed: bool,
    /// The slots of each unresolved grant, with this node's config epoch at the grant.
    given: Vec<(ConfigEpoch, SlotSet)>,
    /// The slot state at the end of this node's log.
    slot_state: Option<Arc<SlotState>>,
    /// The member's latest output, without its messages.
    member: Output,
    /// The latest chosen placement that this node knows.
    placement: Arc<Placement>,
    /// The version in this node's headers. Invariant: that version is on disk.
    announced_placement: u64,
}

impl Standing {
    pub(super) fn new(hard_state: &HardState, placement: Placement) -> Standing {
        // This initial eligibility applies until the shard member's first output.
        let eligibility = match hard_state.requires_quorum {
            true => LeaderEligibility::Ineligible,
            false => LeaderEligibility::Unrestricted,
        };
        Standing {
            state: State::Down(Why::Starting),
            step_down: None,
            is_unconfirmed: false,
            given: Vec::new(),
            slot_state: None,
            announced_placement: placement.version,
            placement: Arc::new(placement),
            member: Output { hard_state: hard_state.clone(), eligibility, ..Output::default() },
        }
    }

    pub fn set_state(&mut self, state: State, _: Key<Failover>) {
        self.state = state;
    }

    pub fn step_down_mut(&mut self, _: Key<Failover>) -> &mut Option<StepDown> {
        &mut self.step_down
    }

    pub fn set_unconfirmed(&mut self, is_unconfirmed: bool, _: Key<Failover>) {
        self.is_unconfirmed = is_unconfirmed;
    }

    pub fn given(&self) -> &[(ConfigEpoch, SlotSet)] {
        &self.given
    }

    pub fn set_given(&mut self, given: Vec<(ConfigEpoch, SlotSet)>, _: Key<Jobs>) {
        self.given = given;
    }

    pub fn set_slot_state(&mut self, state: Option<Arc<SlotState>>, _: Key<Ownership>) {
        self.slot_state = state;
    }

    pub fn member_mut(&mut self, _: Key<ShardBridge>) -> &mut Output {
        &mut self.member
    }

    pub fn set_placement(&mut self, placement: Arc<Placement>, _: Key<DatabaseMoves>) {
        self.placement = placement;
    }

    pub fn set_announced_placement(&mut self, version: u64, _: Key<DatabaseMoves>) {
        self.announced_placement = version;
    }

    /// Acts as if the other nodes had answered.
    #[cfg(test)]
    pub fn assume_ok(&mut self) {
        self.state = State::Ok;
    }
}

impl Context {
    pub fn state(&self) -> State {
        self.standing.state
    }

    pub fn placement(&self) -> &Arc<Placement> {
        &self.standing.placement
    }

    pub fn announced_placement(&self) -> u64 {
        self.standing.announced_placement
    }

    pub fn is_ok(&self) -> bool {
        self.standing.state == State::Ok
    }

    /// On a primary: the replica whose manual failover is in progress.
    pub fn successor(&self) -> Option<NodeId> {
        self.standing.step_down.map(|it| it.successor)
    }

    pub fn is_stepping_down(&self) -> bool {
        self.standing.step_down.is_some()
    }

    /// Whether this node is a primary that has stopped writes for a manual failover.
    pub fn is_paused(&self) -> bool {
        self.table.me().is_primary()
            && self.standing.step_down.is_some_and(|it| it.are_writes_paused)
    }

    pub fn member(&self) -> &Output {
        &self.standing.member
    }

    /// Whether this node has replaced a primary, and too few nodes have confirmed that yet.
    pub fn is_unconfirmed(&self) -> bool {
        self.standing.is_unconfirmed
    }

    /// The member's latest hard state. At startup, this is the one loaded from `nodes.conf`.
    pub fn shard_hard_state(&self) -> &HardState {
        &self.standing.member.hard_state
    }

    /// Whether a member list names the node `id`.
    pub fn is_shard_member(&self, id: NodeId) -> bool {
        self.standing.member.report.as_ref().is_some_and(|report| report.listed.contains(&id))
    }

    /// Whether this node owns slots but may not serve them, because it lacks shard votes.
    pub fn lacks_shard_votes(&self) -> bool {
        self.table.me().is_voter()
            && self.standing.member.eligibility == LeaderEligibility::Ineligible
    }

    /// Whether failover votes alone choose this shard's primary, because the guarantee is off.
    pub fn is_guarantee_off(&self) -> bool {
        self.standing.member.eligibility == LeaderEligibility::Unrestricted
    }

    /// The slot state at the end of this node's log, if the log records slots.
    pub fn slot_state(&self) -> Option<&Arc<SlotState>> {
        self.standing.slot_state.as_ref()
    }

    /// Whether this shard's log records its slots. A node that has just restarted knows that from
    /// its hard state, before it has loaded the log.
    pub fn keeps_slots_in_log(&self) -> bool {
        self.slot_state().is_some() || self.shard_hard_state().group.active().is_some()
    }

    /// Removes from this node's claim the slots that it granted in an earlier config epoch. A claim
    /// in the current epoch would override the target's, and lose the writes served there.
    pub fn without_given(&self, slots: SlotSet) -> SlotSet {
        let epoch = self.table.me().config_epoch;
        let given = self.standing.given.iter().map(|(granted_in, slots)| (*granted_in, slots));
        // A key-by-key migration releases its slot without a job.
        let state = self.slot_state().filter(|_| self.table.me().is_primary());
        let releases = state.into_iter().flat_map(|state| state.releases.values());
        let released = releases.filter(|it| it.job.is_none()).map(|it| (it.epoch, &it.slots));
        let earlier = given.chain(released).filter(|(granted_in, _)| *granted_in < epoch);
        earlier.fold(slots, |slots, (_, gone)| slots.without(gone))
    }

    /// Tells the member that an operator has removed the node `id` from the cluster.
    pub fn declare_lost(&mut self, id: NodeId) {
        if self.shard_hard_state().requires_quorum {
            self.send_to_member(shard::Input::Forget(id));
        }
    }
}
