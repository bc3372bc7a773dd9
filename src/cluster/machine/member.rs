//! The shard member's inputs and outputs, and the role changes that follow from them.

use tracing::warn;

use super::Machine;
use crate::base::{Millis, NodeId};
use crate::cluster::failover::ShardFailover;
use crate::cluster::gossip::lease_grant;
use crate::cluster::io::{Action, Input};
use crate::cluster::link::LinkId;
use crate::cluster::shard_bridge::{leaving, messages};
use crate::shard::{self, HardState, Host, Output, RoleChanges, ShardMessage, Transport};

/// The member's transport for one input. Saves are asynchronous, so the [`shard::Input::Persisted`]
/// that follows comes back later as an [`Action::Member`].
struct ClusterTransport<'a> {
    machine: &'a mut Machine,
    now: Millis,
    input: Option<shard::Input>,
    actions: &'a mut Vec<Action>,
}

impl Transport for ClusterTransport<'_> {
    fn next_input(&mut self) -> Option<shard::Input> {
        self.input.take()
    }

    /// The member's view of the roles can be 100 ms old, so this node may be a replica now.
    fn may_promote(&self) -> bool {
        self.machine.cx.table.me().is_primary()
    }

    fn submit(&mut self, output: Output) {
        let start_failover = output.start_failover;
        self.machine.step(self.now, Input::Member(Box::new(output)), self.actions);
        if start_failover {
            self.machine.step(self.now, Input::LeadershipTransfer, self.actions);
        }
    }
}

impl Machine {
    /// Passes one input to the shard member, and the member's output to this state machine. The
    /// caller starts the role changes, and then performs `actions`.
    pub fn drive_member(
        &mut self,
        now: Millis,
        host: &mut impl Host,
        input: shard::Input,
        actions: &mut Vec<Action>,
    ) -> RoleChanges {
        let mut transport = ClusterTransport { machine: self, now, input: Some(input), actions };
        shard::drive(now, host, &mut transport)
    }

    /// At shutdown, takes the member's final hard state for the last save.
    pub fn on_member_stopped(&mut self, now: Millis, hard_state: HardState) {
        let output = Output { hard_state, ..Output::default() };
        self.step(now, Input::Member(Box::new(output)), &mut Vec::new());
    }

    /// Handles the member's output.
    pub(super) fn on_member_output(&mut self, mut output: Output) {
        if !self.bridge.accepts_output(&output) {
            return;
        }
        let is_transfer_over =
            self.cx.member().has_pending_transfer && !output.has_pending_transfer;
        if is_transfer_over && self.cx.table.me().is_replica() {
            self.manual.end(&mut self.cx);
        }
        let slots = output.slots.take();
        let leader = output.follow.take();
        let Output { discards_data, takes_all_slots, .. } = output;
        self.bridge.apply_output(&mut self.cx, &mut self.bus, output);
        if discards_data {
            self.cx.emit(Action::DiscardData);
        }
        if takes_all_slots {
            self.take_all_slots();
        }
        if let Some(status) = slots {
            self.log.on_status(&mut self.cx, &mut self.bus, &mut self.jobs, status);
            if let Some(primary) = self.bridge.on_slot_status(&self.cx) {
                self.on_shard_id(primary);
            }
        }
        if let Some(leader) = leader {
            self.follow_leader(leader);
        }
        if self.cx.member().released.is_some() {
            self.review_move();
        } else if let Some(primary) = leaving::primary_of_former_member(&self.cx) {
            self.leave_for(primary);
        }
    }

    /// Starts a forced failover, after GIVE-UP-DATA or a leadership transfer from a less
    /// up-to-date member.
    pub(super) fn on_leadership_transfer(&mut self) {
        let primary = self.cx.table.me().primary.filter(|_| !self.manual.can_start());
        if let Some(primary) = primary {
            let reason = match self.cx.member().has_pending_transfer {
                true => "leadership transfer, this node is more up to date",
                false => "GIVE-UP-DATA",
            };
            warn!(%primary, %reason, "starting failover");
            self.begin_failover(primary, true);
        }
    }

    pub(super) fn receive_shard_message(
        &mut self,
        link: LinkId,
        sender: Option<NodeId>,
        message: ShardMessage,
    ) {
        self.bridge.answer_as_former_member(&mut self.cx, link, sender, &message);
        let node = sender.and_then(|id| self.cx.table.get(id));
        let Some(node) = node.filter(|node| messages::admits(&self.cx, node, &message)) else {
            return;
        };
        if matches!(message.kind, shard::MessageKind::RequestVote { .. })
            && self.cx.ignores_placement(node)
        {
            return;
        }
        let (from, is_from_owner) = (node.id, node.is_voter());
        if messages::shows_missed_slots(&self.cx, node, &message) {
            self.follow_leader(from);
        }
        let is_unforced_request =
            matches!(message.kind, shard::MessageKind::RequestVote { is_forced: false, .. });
        if is_unforced_request && self.cx.table.me().primary != Some(from) {
            // Even a rejection could end in a forced failover, by a leadership transfer.
            if lease_grant::binds_member(&self.cx) && !is_from_owner {
                return;
            }
            ShardFailover::on_vote_request(&mut self.cx);
        }
        self.cx.send_to_member(shard::Input::Received { from, message });
    }

    fn follow_leader(&mut self, leader: NodeId) {
        if leaving::may_follow(&self.cx, leader) {
            self.switch_primary(leader);
        }
    }

    /// The member's periodic input, or `None` if the durability guarantee is not in use. `wanted`
    /// is `min-replicas-to-ack`, and `is_persisted` is [`shard::Member::is_persisted`].
    #[must_use]
    pub fn member_tick(&self, wanted: usize, is_persisted: bool) -> Option<shard::Input> {
        self.bridge.member_tick(&self.cx, &self.log, wanted, is_persisted)
    }

    /// The member's latest output.
    pub(in crate::cluster) fn member_output(&self) -> &Output {
        self.cx.member()
    }

    /// The member's latest hard state. At startup, this is the one loaded from `nodes.conf`.
    #[must_use]
    pub fn shard_hard_state(&self) -> &HardState {
        self.cx.shard_hard_state()
    }
}
