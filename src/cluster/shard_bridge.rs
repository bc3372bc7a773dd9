//! The bridge between the cluster and the shard protocol of [`crate::shard`].
//!
//! The cluster carries shard messages on the bus, saves the member's hard state in `nodes.conf`,
//! and starts no failover election for a replica that lacks its shard votes.
//!
//! The bridge is idle while the durability guarantee is off. Redis and Valkey nodes never receive a
//! shard message, because only nodes that advertise support are sent any.

use tracing::{info, warn};

use super::admin::AdminError;
use super::bus_link::LinkId;
use super::flags::{MessageFlags, NodeFlags};
use super::frame::{Body, Frame};
use super::io::{Action, Input};
use super::leaving::PendingMove;
use super::machine::Machine;
use super::node::Node;
use crate::base::{Millis, NodeId, SlotSet};
use crate::shard::{
    self, Environment, FailoverAuthority, HardState, Host, LeaderEligibility, MessageKind, Output,
    Peer, RoleChanges, ShardMessage, Transport,
};

/// The state machine's knowledge of the local dataset and the local shard member.
#[derive(Clone, Debug)]
pub(super) struct ShardBridge {
    pub output: Output,
    /// The latest hard state that was submitted for saving; `None` after a failed save.
    pub submitted: Option<HardState>,
    pub is_loaded: bool,
    /// The member has reported the slots in its log since the data was loaded.
    pub knows_logged_slots: bool,
    /// Slots that were lost before the dataset was loaded. Their keys are deleted after loading.
    pub lost_before: SlotSet,
    /// On a replica: slots that its primary recently lost, with the time of each loss.
    pub lost_lately: Vec<(Millis, SlotSet)>,
    pub pending_move: Option<PendingMove>,
    /// The result of a CLUSTER REPLICATE that has waited, until the driver takes it.
    pub move_result: Option<Result<(), AdminError>>,
    /// This node has left its group, and the member has not handled that input yet.
    pub is_leaving: bool,
    /// For how many cron runs this node's primary has been this node's replica.
    pub cycle_runs: u32,
}

impl ShardBridge {
    pub fn open(hard_state: &HardState) -> ShardBridge {
        // This holds until the member's first output.
        let eligibility = if hard_state.requires_quorum {
            LeaderEligibility::Ineligible
        } else {
            LeaderEligibility::Unrestricted
        };
        let output = Output { hard_state: hard_state.clone(), eligibility, ..Output::default() };
        ShardBridge {
            output,
            submitted: Some(hard_state.clone()),
            is_loaded: false,
            knows_logged_slots: false,
            lost_before: SlotSet::empty(),
            lost_lately: Vec::new(),
            pending_move: None,
            move_result: None,
            is_leaving: false,
            cycle_runs: 0,
        }
    }
}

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
        self.machine.table.me().is_primary()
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

    /// The member's periodic input, or `None` if the durability guarantee is not in use. `wanted`
    /// is `min-replicas-to-ack`.
    #[must_use]
    pub fn member_tick(&self, wanted: usize) -> Option<shard::Input> {
        // The member must also see the tick on which it has nothing more to report.
        let is_in_use = self.shard_hard_state().requires_quorum
            || self.bridge.output.report.is_some()
            || !self.is_guarantee_off();
        (wanted > 0 || is_in_use || self.bridge.pending_move.is_some())
            .then(|| shard::Input::Tick(self.shard_environment(wanted)))
    }

    /// Ticks the member after a change that it must know of at once. Until it has answered, a
    /// replica that wants the guarantee cannot be promoted.
    pub(super) fn tick_member_now(&mut self) {
        self.await_member_tick();
        let wanted = self.settings.replicas_to_ack as usize;
        self.outbox.extend(self.member_tick(wanted).map(Action::Member));
    }

    /// Keeps a replica that wants the guarantee from being promoted until the member's next output.
    pub(super) fn await_member_tick(&mut self) {
        if self.is_replica_with_setting() {
            self.bridge.output.eligibility = LeaderEligibility::Ineligible;
        }
    }

    fn is_replica_with_setting(&self) -> bool {
        self.settings.replicas_to_ack > 0 && self.table.me().is_replica()
    }

    /// Whether a member list names this node.
    pub(super) fn is_shard_member(&self, id: NodeId) -> bool {
        self.bridge.output.report.as_ref().is_some_and(|report| report.listed.contains(&id))
    }

    /// Tells the member that an operator has removed this node from the cluster.
    pub(super) fn declare_lost(&mut self, id: NodeId) {
        if self.shard_hard_state().requires_quorum {
            self.outbox.push(Action::Member(shard::Input::Forget(id)));
        }
    }

    /// At shutdown, takes the member's final hard state for the last save.
    pub fn on_member_stopped(&mut self, now: Millis, hard_state: HardState) {
        let output = Output { hard_state, ..Output::default() };
        self.step(now, Input::Member(Box::new(output)), &mut Vec::new());
    }

    fn shard_environment(&self, wanted: usize) -> Environment {
        let me = self.table.me();
        let primary = self.table.primary_of(me);
        let in_shard = |node: &&Node| {
            !node.is_me() && (node.id == primary.id || node.primary == Some(primary.id))
        };
        let able = |node: &&Node| !node.has(NodeFlags::NOFAILOVER);
        let shard = || self.table.iter().filter(in_shard).filter(able);
        let peers = shard().filter(|node| node.has(NodeFlags::SHARD_MESSAGES));
        let non_members = shard().filter(|node| {
            node.is_replica() && !node.has(NodeFlags::SHARD_MESSAGES | NodeFlags::FAIL)
        });
        // The shard ID also covers replicas that have not learned of a new primary yet.
        // A failover without the guarantee can leave two primaries with one shard ID. The other one
        // has slots of its own, or is up and claims none.
        let has_split_off = |node: &Node| {
            let other = self.table.primary_of(node);
            other.is_voter()
                || other.is_primary() && !other.claims_slots && !other.has(NodeFlags::FAILING)
        };
        let has_data_here = |node: &&Node| {
            in_shard(node) || node.shard.is_some() && node.shard == me.shard && !has_split_off(node)
        };
        let replicas = self.table.iter().filter(|node| node.is_replica() && !node.is_me());
        let reachable = self.table.iter().filter(|it| it.is_voter() && !it.has(NodeFlags::FAILING));
        Environment {
            is_primary: me.is_primary(),
            is_replica: me.is_replica(),
            primary: me.primary,
            lacks_shard_id: primary.shard.is_none(),
            has_primary: me.primary.is_some()
                && primary.is_primary()
                && !primary.has(NodeFlags::FAIL),
            is_unassigned: me.is_primary()
                && me.slot_count == 0
                && self.slot_state().is_none_or(|state| state.is_drained())
                && self.table.replicas_of(me.id).next().is_none(),
            is_other_primary_named: false,
            // A primary that has voted for its successor must not campaign against it.
            is_ready: self.bridge.is_loaded && !super::failover::is_paused(self),
            wanted,
            peers: peers
                .map(|node| Peer { id: node.id, has_failed: node.has(NodeFlags::FAIL) })
                .collect(),
            barred: self.table.iter().filter(|node| !able(node)).map(|node| node.id).collect(),
            non_members: non_members.map(|node| node.id).collect(),
            electable: replicas.filter(able).filter(has_data_here).map(|node| node.id).collect(),
            authority: FailoverAuthority::RequiresVotes,
            is_cluster: true,
            supports_groups: true,
            reaches_majority: reachable.count() >= self.table.majority().min(self.table.size()),
            departure: self.departure(),
        }
    }

    /// The member's latest hard state. At startup, this is the one loaded from `nodes.conf`.
    #[must_use]
    pub fn shard_hard_state(&self) -> &HardState {
        &self.bridge.output.hard_state
    }

    /// Handles the member's output. Its messages are sent only after its hard state is on disk.
    pub(super) fn on_member_output(&mut self, mut output: Output) {
        self.bridge.is_leaving &= !output.has_left;
        if self.bridge.is_leaving {
            return;
        }
        // The member learns of the setting with its first tick, and has no report before that.
        let is_unrestricted = output.eligibility == LeaderEligibility::Unrestricted;
        if is_unrestricted && output.report.is_none() && self.is_replica_with_setting() {
            output.eligibility = LeaderEligibility::Ineligible;
        }
        self.pending.state |= self.bridge.output.eligibility != output.eligibility;
        if self.bridge.output.has_pending_transfer
            && !output.has_pending_transfer
            && self.table.me().is_replica()
        {
            self.end_manual_failover(); // the leadership transfer is over
        }
        if output.waiting_for != self.bridge.output.waiting_for {
            match &output.waiting_for {
                Some(missing) if super::failover::is_paused(self) => {
                    info!(lacks = missing, "manual failover: waiting for shard votes");
                }
                Some(missing) => {
                    warn!(lacks = missing, "cannot serve as primary: waiting for shard votes")
                }
                None => info!("no longer waiting for shard votes"),
            }
        }
        let (messages, slots) = (std::mem::take(&mut output.messages), output.slots.take());
        let has_new_member = output.report.as_ref().is_some_and(|report| {
            output.leading.is_some() && !report.listed.iter().all(|id| self.is_shard_member(*id))
        });
        self.bridge.output = output;
        if has_new_member {
            self.send_contacts();
        }
        let hard_state = &self.bridge.output.hard_state;
        if self.bridge.submitted.as_ref() != Some(hard_state) {
            let hard_state = hard_state.clone();
            self.bridge.submitted = Some(hard_state.clone());
            self.defer_until_saved(Action::Member(shard::Input::Persisted(hard_state)));
        }
        for (to, message) in messages {
            self.send_shard_message(to, message);
        }
        if let Some(status) = slots {
            self.on_slot_status(status);
            self.review_shard_after_loading();
        }
        if let Some(leader) = self.bridge.output.follow.take() {
            self.follow_leader(leader);
        }
        if self.bridge.output.released.is_some() {
            self.review_move();
        } else if let Some(member) = self.bridge.output.ended_by {
            self.follow_former_member(member);
        }
    }

    /// Passes a shard message to the member. Only a node of its group or of this shard may send a
    /// request. Replies may come from a member that has left the shard meanwhile.
    pub(super) fn receive_shard_message(
        &mut self,
        link: LinkId,
        sender: Option<NodeId>,
        message: ShardMessage,
    ) {
        self.answer_as_former_member(link, sender, &message);
        let Some(node) = sender.and_then(|id| self.table.get(id)) else { return };
        let (from, primary) = (node.id, self.table.served_by());
        let is_in_group =
            message.group.is_some() && message.group == self.shard_hard_state().group.id();
        let is_in_shard = from == primary
            || node.primary == Some(primary)
            || self.shares_shard(from, self.my_id());
        if !is_in_group && !is_in_shard && !message.kind.is_reply() {
            return;
        }
        // This node was promoted without knowing of the shard's first slots. It can take them over
        // only as a replica, unless it leads and has them in its log.
        let is_leading = self.bridge.output.leading.is_some() && self.slot_state().is_some();
        let has_slots = self.table.primary_of(self.table.me()).slot_count > 0;
        let is_transfer = node.is_voter() && message.kind == MessageKind::TransferLeadership;
        if is_in_group && is_transfer && !has_slots && !is_leading {
            self.follow_leader(from);
        }
        self.outbox.push(Action::Member(shard::Input::Received { from, message }));
    }

    pub(super) fn send_shard_message(&mut self, to: NodeId, message: ShardMessage) {
        let Some(node) = self.table.get(to).filter(|node| node.has(NodeFlags::SHARD_MESSAGES))
        else {
            return;
        };
        let Some(link) = node.outbound.filter(|_| !self.is_silent()) else { return };
        let mut frame = Frame { header: self.header(), body: Body::ShardMessage(message) };
        if self.bridge.output.is_persisted {
            self.outbox.push(Action::Send { link, frame: frame.encode() });
        } else {
            // The frame is sent after the save that persists this epoch, and may follow a frame
            // that already carries it.
            frame.header.current_epoch = self.current_epoch;
            self.defer_until_saved(Action::Send { link, frame: frame.encode() });
        }
    }

    /// The header flag that advertises support for shard messages. It is set if the durability
    /// guarantee is configured or active.
    pub(super) fn shard_message_flag(&self) -> MessageFlags {
        let reads =
            self.settings.replicas_to_ack > 0 || self.bridge.output.hard_state.requires_quorum;
        if reads { MessageFlags::SHARD_MESSAGES } else { MessageFlags::empty() }
    }

    /// Whether this node owns slots but may not serve them, because it lacks shard votes.
    pub(super) fn lacks_shard_votes(&self) -> bool {
        self.table.me().is_voter()
            && self.bridge.output.eligibility == LeaderEligibility::Ineligible
    }

    /// Whether this replica has the shard votes it needs, if any. If not, the member campaigns.
    pub(super) fn ensure_shard_votes(&mut self, is_forced: bool) -> bool {
        let has = self.bridge.output.eligibility != LeaderEligibility::Ineligible;
        if !has {
            self.outbox.push(Action::Member(shard::Input::Campaign { is_forced }));
        }
        has
    }

    /// Whether failover votes alone choose this shard's primary, because the guarantee is off.
    pub(super) fn is_guarantee_off(&self) -> bool {
        self.bridge.output.eligibility == LeaderEligibility::Unrestricted
    }

    /// Starts a forced failover, after GIVE-UP-DATA or a leadership transfer from a less
    /// up-to-date member.
    pub(super) fn on_leadership_transfer(&mut self) {
        let primary = self.table.me().primary.filter(|_| !super::failover::is_manual(self));
        if let Some(primary) = primary {
            let reason = match self.bridge.output.has_pending_transfer {
                true => "leadership transfer, this node is more up to date",
                false => "GIVE-UP-DATA",
            };
            warn!(%primary, %reason, "starting failover");
            self.start_manual_failover(primary, true);
        }
    }
}
