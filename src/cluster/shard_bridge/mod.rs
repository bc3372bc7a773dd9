//! The bridge between the cluster and the shard protocol of [`crate::shard`].
//!
//! The cluster carries shard messages on the bus, saves the member's hard state in `nodes.conf`,
//! and starts no failover election for a replica that lacks its shard votes.
//! A *group* is always that of the shard protocol: the members that share one log.
//!
//! The bridge is idle while the durability guarantee is off. Redis and Valkey nodes never receive a
//! shard message, because only nodes that advertise support are sent any.

pub mod leaving;
pub mod messages;

use tracing::{info, warn};

use super::context::Context;
use super::error::AdminError;
use super::frame::NodeFlags;
use super::gossip::{Bus, introduction};
use super::io::Action;
use super::ownership::ByLog;
use super::topology::Node;
use super::topology::writers::declare_writer;
use crate::base::{Millis, NodeId};
use crate::shard::{
    self, Environment, FailoverAuthority, HardState, LeaderEligibility, Output, Peer, Reason,
};

declare_writer!(ShardBridge);

/// The state machine's side of its exchange with the local shard member.
#[derive(Clone, Debug, Default)]
pub struct Bridge {
    /// The latest hard state that was submitted for saving; `None` after a failed save.
    /// Invariant: it is the member's, unless this node is leaving its group.
    submitted: Option<HardState>,
    /// The member has reported the slots in its log since the data was loaded.
    knows_logged_slots: bool,
    /// Invariant: only an operator's move has no target.
    pending_move: Option<PendingMove>,
    /// The result of a CLUSTER REPLICATE that has waited, until the driver takes it.
    move_result: Option<Result<(), AdminError>>,
    /// This node has left its group, and the member has not handled that input yet.
    is_leaving: bool,
    /// For how many cron runs this node's primary has been this node's replica.
    cycle_runs: u32,
}

impl Bridge {
    pub fn open(hard_state: &HardState) -> Bridge {
        Bridge { submitted: Some(hard_state.clone()), ..Bridge::default() }
    }

    /// The member's periodic input, or `None` if the durability guarantee is not in use. `wanted`
    /// is `min-replicas-to-ack`. `is_persisted` is [`shard::Member::is_persisted`]: a handshake can
    /// change the hard state, and only a tick submits it.
    pub fn member_tick(
        &self,
        cx: &Context,
        log: &ByLog,
        wanted: usize,
        is_persisted: bool,
    ) -> Option<shard::Input> {
        // Keep ticking after the guarantee is turned off, until the member has cleared its report.
        let is_in_use = cx.shard_hard_state().requires_quorum
            || cx.member().report.is_some()
            || !cx.is_guarantee_off();
        (wanted > 0 || is_in_use || !is_persisted || self.pending_move.is_some())
            .then(|| shard::Input::Tick(self.environment(cx, log, wanted)))
    }

    /// Ticks the member after a change that it must know of at once. Until it has answered, a
    /// replica that wants the guarantee cannot be promoted.
    pub fn tick_member_now(&self, cx: &mut Context, log: &ByLog) {
        await_member_tick(cx);
        let wanted = cx.settings.deployment.acks as usize;
        if let Some(tick) = self.member_tick(cx, log, wanted, true) {
            cx.send_to_member(tick);
        }
    }

    fn environment(&self, cx: &Context, log: &ByLog, wanted: usize) -> Environment {
        let me = cx.table.me();
        let primary = cx.table.primary_of(me);
        let in_shard = |node: &&Node| {
            !node.is_me() && (node.id == primary.id || node.primary == Some(primary.id))
        };
        let able = |node: &&Node| !node.has(NodeFlags::NOFAILOVER);
        let shard = || cx.table.iter().filter(in_shard).filter(able);
        let peers = shard().filter(|node| node.has(NodeFlags::SHARD_MESSAGES));
        let non_members = shard().filter(|node| {
            node.is_replica() && !node.has(NodeFlags::FAIL) && !needs_shard_votes(cx, node)
        });
        // Matching by shard ID includes replicas that have not learned of a new primary yet. But a
        // failover without the guarantee can leave two separate primaries with one shard ID, so
        // skip the replicas of another primary that has slots, or is up and claims none.
        let has_split_off = |node: &Node| {
            let other = cx.table.primary_of(node);
            other.is_voter()
                || other.is_primary()
                    && !other.gossip.claims_slots
                    && !other.has(NodeFlags::FAILING)
        };
        let has_data_here = |node: &&Node| {
            in_shard(node) || node.shard.is_some() && node.shard == me.shard && !has_split_off(node)
        };
        let replicas = cx.table.iter().filter(|node| node.is_replica() && !node.is_me());
        let reachable = cx.table.iter().filter(|it| it.is_voter() && !it.has(NodeFlags::FAILING));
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
                && cx.slot_state().is_none_or(|state| state.is_drained())
                && cx.table.replicas_of(me.id).next().is_none(),
            is_other_primary_named: false,
            reported_term: None,
            failover_timeout: Some(cx.settings.manual_failover_timeout),
            // A primary that has voted for its successor must not campaign against it.
            is_ready: cx.dataset.is_loaded && !cx.is_paused(),
            wanted,
            peers: peers
                .map(|node| Peer { id: node.id, has_failed: node.has(NodeFlags::FAIL) })
                .collect(),
            barred: cx.table.iter().filter(|it| is_barred(cx, it)).map(|it| it.id).collect(),
            non_members: non_members.map(|node| node.id).collect(),
            electable: replicas.filter(able).filter(has_data_here).map(|node| node.id).collect(),
            authority: FailoverAuthority::RequiresVotes,
            is_cluster: true,
            allows_group: true,
            reaches_majority: reachable.count() >= cx.table.majority().min(cx.table.size()),
            departure: self.departure(cx, log),
        }
    }

    /// Whether an output counts: not if it is from a group that this node has left.
    pub fn accepts_output(&mut self, output: &Output) -> bool {
        self.is_leaving &= !output.has_left;
        !self.is_leaving
    }

    /// Publishes the member's output. Its messages are sent only after its hard state is on disk.
    pub fn apply_output(&mut self, cx: &mut Context, bus: &mut Bus, mut output: Output) {
        // The member learns of `min-replicas-to-ack` with its first tick, and has no report before
        // that.
        let is_unrestricted = output.eligibility == LeaderEligibility::Unrestricted;
        if is_unrestricted && output.report.is_none() && is_replica_with_setting(cx) {
            output.eligibility = LeaderEligibility::Ineligible;
        }
        if cx.member().eligibility != output.eligibility {
            cx.refresh_state();
        }
        if output.waiting_for != cx.member().waiting_for {
            match &output.waiting_for {
                Some(missing) if cx.is_paused() => {
                    info!(lacks = missing, "manual failover: waiting for shard votes");
                }
                Some(missing) => {
                    warn!(lacks = missing, "cannot serve as primary: waiting for shard votes")
                }
                None => info!("no longer waiting for shard votes"),
            }
        }
        let messages = std::mem::take(&mut output.messages);
        let has_new_member = output.report.as_ref().is_some_and(|report| {
            output.leading.is_some() && !report.listed.iter().all(|id| cx.is_shard_member(*id))
        });
        *cx.standing.member_mut(KEY) = output;
        if has_new_member {
            introduction::send_contacts(cx, bus);
        }
        let hard_state = &cx.member().hard_state;
        if self.submitted.as_ref() != Some(hard_state) {
            let hard_state = hard_state.clone();
            self.submitted = Some(hard_state.clone());
            cx.defer_until_saved(Action::Member(shard::Input::Persisted(hard_state)));
        }
        for (to, message) in messages {
            messages::send_shard_message(cx, bus, to, message);
        }
    }

    /// Makes the member's next output submit its hard state again.
    pub fn on_save_failed(&mut self) {
        self.submitted = None;
    }

    /// Asserts the invariants.
    pub fn check(&self, cx: &Context) {
        let is_current = self.submitted.as_ref().is_none_or(|it| it == cx.shard_hard_state());
        assert!(is_current || self.is_leaving, "the hard state is submitted for saving");
        let pending = self.pending_move;
        assert!(pending.is_none_or(|it| it.target.is_some() || it.reason == Reason::Operator));
    }
}

/// A move that waits for the group's release.
#[derive(Clone, Copy, Debug)]
pub struct PendingMove {
    /// The new primary. With `None`, this node becomes the primary of a new shard.
    pub target: Option<NodeId>,
    reason: Reason,
    request: u64,
    since: Millis,
}

/// Keeps a replica that wants the guarantee from being promoted until the member's next output.
pub fn await_member_tick(cx: &mut Context) {
    if is_replica_with_setting(cx) {
        cx.standing.member_mut(KEY).eligibility = LeaderEligibility::Ineligible;
    }
}

/// Whether a replica campaigns only with shard votes. Its heartbeats say so. Until the first
/// heartbeat after a restart, this is assumed of members, or of all replicas if the member list is
/// unknown.
fn needs_shard_votes(cx: &Context, replica: &Node) -> bool {
    if replica.gossip.has_sent_heartbeat {
        return replica.has(NodeFlags::SHARD_MESSAGES);
    }
    let lacks_list = cx.member().report.as_ref().is_none_or(|it| it.listed.is_empty());
    cx.shard_hard_state().requires_quorum && (lacks_list || cx.is_shard_member(replica.id))
}

/// Whether a node cannot stay a member. Without a group, probes cannot detect a member that has
/// moved to another shard, so its shard ID decides.
fn is_barred(cx: &Context, node: &Node) -> bool {
    node.has(NodeFlags::NOFAILOVER)
        || cx.shard_hard_state().group.current.is_none()
            && cx.is_shard_member(node.id)
            && node.shard.is_some_and(|shard| Some(shard) != cx.table.me().shard)
}

fn is_replica_with_setting(cx: &Context) -> bool {
    cx.settings.deployment.acks > 0 && cx.table.me().is_replica()
}

/// Whether this replica has the shard votes it needs, if any. If not, the member campaigns.
pub fn ensure_shard_votes(cx: &mut Context, is_forced: bool) -> bool {
    let has = cx.member().eligibility != LeaderEligibility::Ineligible;
    if !has {
        cx.send_to_member(shard::Input::Campaign { is_forced });
    }
    has
}
