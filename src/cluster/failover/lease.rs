//! The write lease: how long this primary may accept writes without hearing from other voters.
//!
//! A primary that is paused or partitioned for longer than the node timeout may be replaced without
//! learning of it. It therefore accepts writes only while a majority of the voters, itself
//! included, have answered pings that it sent within the node timeout. The workers compare the
//! lease's expiry time with the clock themselves, so the limit holds even if this state machine
//! does not run.
//!
//! A PONG or a vote grants a lease. Until that grant expires, the voter grants no other node a
//! lease for the same slots, see `gossip::lease_grant`.
//!
//! The old and the new primary each count themselves, so both could have a majority: with three
//! shards, each needs only one other voter. An election winner must therefore be *confirmed* once:
//! more than half of the other voters must answer pings that carry its new claim. Until then it
//! grants no leases.
//!
//! In a sharded cache, the grants must also pass [the node majority rule](Quorum), for
//! which those of replicas count too. The autopilot's takeover then needs a confirmation as well,
//! and more than half of all nodes can give either one.
//!
//! The only primary of a cluster has no other voters. With `min-replicas-to-ack`, its members could
//! replace it, so they grant its lease.
//!
//! After a lease has expired, PONGs alone do not prove that no failover happened. But an election
//! raises the current epoch on a majority. So if a majority answers and none of them has a newer
//! epoch, there was no election. Otherwise this node waits until its replicas have answered, or
//! have had time to.

use tracing::{info, warn};

use super::KEY;
use super::quorum::{self, do_primaries_need_nodes, lacks_node_majority};
use crate::base::{Epoch, Millis, NodeId};
use crate::cluster::context::Context;
use crate::cluster::gossip::{Bus, can_be_pinged, lease_grant};
use crate::cluster::settings::CRON_PERIOD;
use crate::cluster::survival::Quorum;
use crate::cluster::topology::{Node, UNANSWERED_MAX};

/// The most lease grants that a renewal needs. This suffices in a large cluster: a partitioned
/// set of nodes is either smaller than this, or detects that it has lost the majority.
const GRANTS_NEEDED_MAX: usize = 8;
/// How long writes wait after the lease has expired, before clients get CLUSTERDOWN.
const WRITE_WAIT_MAX: Millis = Millis(1000);

/// The state after lease expiry, in which this node does not know whether it has been replaced.
#[derive(Clone, Copy, Debug)]
struct LeaseExpired {
    since: Millis,
    /// The current epoch when the lease expired.
    epoch: Epoch,
    asked_at: Option<Millis>,
}

/// An election or takeover by this node, whose result too few nodes are known to have seen.
#[derive(Clone, Copy, Debug)]
struct Unconfirmed {
    over: NodeId,
    /// The votes of an election are lease grants. A takeover has none.
    is_elected: bool,
    /// More than half of all nodes can confirm it.
    counts_nodes: bool,
    /// When this node first announced its new claim.
    claimed_at: Option<Millis>,
}

/// This primary's write lease: its expiry time, and whether it awaits renewal or confirmation.
#[derive(Clone, Debug)]
pub struct Lease {
    until: Millis,
    /// Voters have granted a lease since this node came to need one.
    was_granted: bool,
    /// Set from the lease's expiry until its renewal. Invariant: `None` for an endless lease.
    expired: Option<LeaseExpired>,
    /// Invariant: set exactly when [`Context::is_unconfirmed`] is true.
    unconfirmed: Option<Unconfirmed>,
    /// The end of the grants that a running predecessor may have made before it learned of this
    /// node's takeover.
    inherited_until: Millis,
}

impl Lease {
    /// A lease that never expires, for a node that no election can replace.
    pub fn endless() -> Lease {
        Lease {
            until: Millis::MAX,
            was_granted: false,
            expired: None,
            unconfirmed: None,
            inherited_until: Millis::ZERO,
        }
    }

    pub fn rewind(&mut self, now: Millis, timeout: Millis) {
        self.inherited_until = self.inherited_until.min(now + timeout);
        if self.until != Millis::MAX {
            self.until = self.until.min(now + timeout);
        }
        if let Some(expired) = &mut self.expired {
            expired.since = expired.since.min(now);
            expired.asked_at = expired.asked_at.map(|at| at.min(now));
        }
        if let Some(unconfirmed) = &mut self.unconfirmed {
            unconfirmed.claimed_at = unconfirmed.claimed_at.map(|at| at.min(now));
        }
    }

    /// The time until which this node may accept writes.
    pub fn until(&self) -> Millis {
        self.until
    }

    /// Detects lease expiry. It runs before this step's input is processed, so it records the epoch
    /// from before any frame that arrived meanwhile.
    pub fn detect_expiry(&mut self, cx: &mut Context, now: Millis) {
        if now >= self.until && self.expired.is_none() {
            let epoch = cx.current_epoch();
            self.expired = Some(LeaseExpired { since: now, epoch, asked_at: None });
            cx.refresh_view();
        }
    }

    pub fn is_expired(&self) -> bool {
        self.expired.is_some()
    }

    /// Whether another primary's lease may still rest on a grant of this node's predecessor. This
    /// node has that predecessor's vote, and so must not help to replace the other primary yet.
    pub(super) fn has_inherited_grants(&self, now: Millis) -> bool {
        now < self.inherited_until
    }

    /// Whether the lease has been expired for so long that waiting clients should get CLUSTERDOWN.
    pub(super) fn is_long_expired(&self, cx: &Context) -> bool {
        let is_long = |since| cx.now.since(since) >= WRITE_WAIT_MAX;
        self.expired.is_some_and(|expired| is_long(expired.since))
    }

    /// Records that this node has won the election to replace the primary `over`.
    pub(super) fn on_elected(&mut self, cx: &mut Context, over: NodeId) {
        let counts_nodes = do_primaries_need_nodes(cx);
        self.await_confirmation(
            cx,
            Unconfirmed { over, is_elected: true, counts_nodes, claimed_at: None },
        );
    }

    /// Records that the autopilot has let this node replace the primary `over` without an election.
    /// That needs a confirmation only if most nodes can give it, because the other primaries may be
    /// lost too.
    pub fn on_takeover(&mut self, cx: &mut Context, over: NodeId) {
        let is_known_to_lack_it = cx.table.get(over).is_some_and(lacks_node_majority);
        if do_primaries_need_nodes(cx) && !is_known_to_lack_it {
            self.await_confirmation(
                cx,
                Unconfirmed { over, is_elected: false, counts_nodes: true, claimed_at: None },
            );
        }
    }

    fn await_confirmation(&mut self, cx: &mut Context, unconfirmed: Unconfirmed) {
        self.unconfirmed = Some(unconfirmed);
        cx.standing.set_unconfirmed(true, KEY);
    }

    /// The primary that this node has replaced, until that is confirmed.
    pub fn unconfirmed_over(&self) -> Option<NodeId> {
        self.unconfirmed.map(|unconfirmed| unconfirmed.over)
    }

    /// Whether this node awaits a confirmation that more than half of all nodes can give.
    pub fn awaits_most_nodes(&self) -> bool {
        self.unconfirmed.is_some_and(|unconfirmed| unconfirmed.counts_nodes)
    }

    /// Starts the lease after this node has announced its takeover. The votes, if there were any,
    /// may already be too old to count as lease grants.
    pub fn start(&mut self, cx: &mut Context, bus: &mut Bus) {
        let is_elected = self.unconfirmed.is_some_and(|it| it.is_elected);
        if lease_grant::is_granted_by_members(cx)
            || (cx.settings.deployment.gives_up_shards() && !is_elected)
        {
            // Without an election, only new grants show that a majority knows the claim.
            *self = Lease { unconfirmed: self.unconfirmed, ..Lease::endless() };
            lease_grant::forget_received_grants(cx);
        }
        if let Some(unconfirmed) = &mut self.unconfirmed {
            unconfirmed.claimed_at = Some(cx.now);
        }
        self.renew(cx, bus);
        let now = cx.now;
        self.detect_expiry(cx, now);
        if self.is_expired() {
            self.renew(cx, bus);
        }
    }

    /// Drops the lease when this node becomes a replica. Voters that learn of the new role may at
    /// once grant a lease to another node.
    pub fn end(&mut self, cx: &mut Context) {
        self.make_endless(cx);
        lease_grant::forget_received_grants(cx);
    }

    /// Confirms this node as primary once enough nodes have answered the new claim, or the old
    /// primary has become a replica.
    pub fn check_confirmation(&mut self, cx: &mut Context) {
        let Some(Unconfirmed { over, is_elected, counts_nodes, claimed_at: Some(since) }) =
            self.unconfirmed
        else {
            return;
        };
        let wanted = grants_needed(cx).min(GRANTS_NEEDED_MAX);
        let has_yielded = cx.table.get(over).is_none_or(Node::is_replica);
        let has_answered = |quorum: Quorum| quorum::granted_at(cx, quorum) >= since;
        if has_yielded
            || wanted == 0
            || has_answered(Quorum::of_primaries(wanted + 1))
            || (counts_nodes && has_answered(quorum::of_most_nodes(cx)))
        {
            self.unconfirmed = None;
            cx.standing.set_unconfirmed(false, KEY);
            let runs =
                |it: &Node| cx.now.since(it.gossip.data_received) < cx.settings.lease_duration();
            if !is_elected && cx.table.get(over).is_some_and(runs) {
                self.inherited_until = cx.now + cx.settings.lease_duration();
            }
        }
    }

    /// Renews the lease from the grants received, and pings for more grants before it expires.
    pub fn renew(&mut self, cx: &mut Context, bus: &mut Bus) {
        if cx.persisted.is_taking_over() {
            return; // this node does not serve yet, and the voters have not seen its claim
        }
        self.check_confirmation(cx);
        let others = grants_needed(cx);
        if !cx.table.me().is_voter() {
            return self.make_endless(cx);
        }
        if others == 0 {
            return self.renew_as_only_primary(cx, bus);
        }
        let quorum = quorum::to_serve(cx).with_primaries(others + 1);
        if let Some(expired) = self.expired {
            cx.refresh_state();
            if !may_renew_expired(cx, expired, quorum, self.was_granted) {
                self.ping_after_expiry(cx, bus);
                return;
            }
            self.log_renewal(cx);
            self.expired = None;
            cx.refresh_view();
        }
        let quorum = quorum.limited_to(GRANTS_NEEDED_MAX);
        let granted_at = quorum::granted_at(cx, quorum);
        self.until = granted_at + cx.settings.lease_duration();
        self.was_granted |= self.until > cx.now;
        let overdue = cx.now.since(granted_at).since(cx.settings.half_timeout());
        if !cx.is_unconfirmed() && overdue == Millis::ZERO {
            return;
        }
        if cx.settings.deployment.needs_node_majority() {
            let are_late = cx.is_unconfirmed() || overdue > CRON_PERIOD;
            ping_for_quorum(cx, bus, quorum, are_late);
        } else {
            ping_for_grants(cx, bus, others.min(GRANTS_NEEDED_MAX));
        }
    }

    /// The only primary needs grants from so many members that the others could not replace it.
    fn renew_as_only_primary(&mut self, cx: &mut Context, bus: &mut Bus) {
        let granted_at = quorum::granted_by_members_at(cx);
        let until = granted_at.map_or(Millis::MAX, |at| at + cx.settings.lease_duration());
        if self.is_expired() {
            cx.refresh_state();
        }
        if until > cx.now {
            self.log_renewal(cx);
            self.make_endless(cx);
            self.was_granted = granted_at.is_some();
        }
        self.until = until;
        self.ping_after_expiry(cx, bus);
        ping_members(cx, bus);
    }

    fn log_renewal(&self, cx: &Context) {
        if let Some(expired) = self.expired {
            let how = if self.was_granted { "renewed" } else { "acquired" };
            info!(after_ms = cx.now.since(expired.since).0, "lease {how}: writes resumed");
        }
    }

    /// Pings the voters and this node's replicas after lease expiry, or all nodes with the node
    /// majority rule. It repeats that for those whose answer granted no lease. A node without a
    /// link is pinged when it connects.
    fn ping_after_expiry(&mut self, cx: &mut Context, bus: &mut Bus) {
        let now = cx.now;
        let who = match grants_needed(cx) {
            0 => "its shard",
            _ => "a majority of the primaries",
        };
        let is_due = |expired: &&mut LeaseExpired| {
            expired.asked_at.is_none_or(|at| now.since(at) >= CRON_PERIOD)
        };
        let Some(expired) = self.expired.as_mut().filter(is_due) else { return };
        if expired.asked_at.replace(now).is_none() {
            if self.was_granted {
                warn!("lease expired: writes paused until {who} confirms this node as primary");
            } else {
                info!(
                    "requesting the first lease: writes paused until {who} confirms this node as \
                     primary"
                );
            }
        }
        let since = fresh_since(cx, *expired);
        let me = cx.my_id();
        let counts =
            |node: &Node| cx.settings.deployment.needs_node_majority() && !node.is_handshake();
        let knows = |node: &&Node| {
            let is_in_shard = node.primary == Some(me) || is_granting_member(cx, node);
            !node.is_me() && (node.is_voter() || is_in_shard || counts(node))
        };
        let is_asked = |node: &Node| {
            let is_enough = node.gossip.unanswered.len() == UNANSWERED_MAX;
            is_enough
                || node.gossip.lease_granted_at >= since
                || node.gossip.unanswered.iter().any(|at| *at >= since)
        };
        let nodes = cx.table.iter().filter(knows).filter(|node| !is_asked(node));
        for id in nodes.map(|node| node.id).collect::<Vec<NodeId>>() {
            bus.greet_node(cx, id);
        }
    }

    fn make_endless(&mut self, cx: &mut Context) {
        if std::mem::replace(self, Lease::endless()).is_expired() {
            cx.refresh_view();
        }
        cx.standing.set_unconfirmed(false, KEY);
    }

    /// Asserts the invariants.
    pub fn check(&self, cx: &Context) {
        assert_eq!(self.unconfirmed.is_some(), cx.is_unconfirmed());
        assert!(self.expired.is_none() || self.until < Millis::MAX, "an endless lease has expired");
    }
}

/// The number of other voters whose lease grants this node needs.
fn grants_needed(cx: &Context) -> usize {
    let size = cx.table.size();
    if cx.is_unconfirmed() { size.div_ceil(2).min(size.saturating_sub(1)) } else { size / 2 }
}

fn other_voters(cx: &Context) -> impl Iterator<Item = &Node> {
    cx.table.iter().filter(|node| node.is_voter() && !node.is_me())
}

/// The time from which grants can renew an expired lease. With the node majority rule, the outage
/// may last while the same nodes keep answering, and their old grants would give a lease that has
/// already ended.
fn fresh_since(cx: &Context, expired: LeaseExpired) -> Millis {
    match cx.settings.deployment.needs_node_majority() {
        true => expired.since.max(cx.now.since(cx.settings.half_timeout())),
        false => expired.since,
    }
}

fn may_renew_expired(
    cx: &Context,
    expired: LeaseExpired,
    quorum: Quorum,
    was_granted: bool,
) -> bool {
    if quorum::granted_at(cx, quorum) < fresh_since(cx, expired) {
        return false;
    }
    let has_answered = |node: &Node| node.gossip.lease_granted_at >= expired.since;
    // Slots are given up without an election, so a majority that returns together may not know.
    let is_informed = match cx.settings.deployment.gives_up_shards() && was_granted {
        true => other_voters(cx).all(has_answered),
        false => {
            cx.current_epoch() == expired.epoch
                || cx.table.replicas_of(cx.my_id()).all(has_answered)
        }
    };
    is_informed || cx.now.since(expired.since) >= cx.settings.rejoin_delay()
}

fn is_granting_member(cx: &Context, node: &Node) -> bool {
    cx.is_shard_member(node.id) && lease_grant::is_granted_by_members(cx)
}

/// Pings the members whose grants are a quarter of the node timeout old. So their answers may be
/// late by more than half of it. A member that has just denied a grant is left to the next cron.
fn ping_members(cx: &mut Context, bus: &mut Bus) {
    let interval = Millis(cx.settings.half_timeout().0 / 2);
    let is_due = |node: &&Node| {
        can_be_pinged(node)
            && is_granting_member(cx, node)
            && cx.now.since(node.gossip.lease_granted_at) > interval
            && cx.now.since(node.gossip.pong_received) >= CRON_PERIOD
    };
    let due: Vec<NodeId> = cx.table.iter().filter(is_due).map(|node| node.id).collect();
    due.into_iter().for_each(|id| bus.ping(cx, id));
}

/// Pings up to `wanted` voters. Regular pings may not renew the lease, since gossip replaces
/// many of them.
fn ping_for_grants(cx: &mut Context, bus: &mut Bus, wanted: usize) {
    let is_free = |node: &&Node| node.gossip.outbound.is_some() && node.gossip.ping_sent.is_none();
    let free: Vec<NodeId> = other_voters(cx).filter(is_free).map(|node| node.id).collect();
    let first = cx.rng.index(free.len().max(1));
    free.iter().cycle().skip(first).take(wanted.min(free.len())).for_each(|id| bus.ping(cx, *id));
}

/// Pings the fewest nodes whose grants would meet the quorum. Primaries come first, because their
/// grants count for both of its parts. If the grants `are_late`, a pinged node may have failed, so
/// many more are pinged while the lease still lasts.
fn ping_for_quorum(cx: &mut Context, bus: &mut Bus, quorum: Quorum, are_late: bool) {
    let quorum = if are_late { Quorum::of_primaries(2 * GRANTS_NEEDED_MAX) } else { quorum };
    let is_fresh = |node: &Node| {
        !cx.is_unconfirmed()
            && cx.now.since(node.gossip.lease_granted_at) <= cx.settings.half_timeout()
    };
    let is_covered =
        |node: &Node| node.is_me() || is_fresh(node) || node.gossip.ping_sent == Some(cx.now);
    let mut count = quorum::count(cx, is_covered);
    let mut stale: Vec<&Node> =
        cx.table.iter().filter(|node| can_be_pinged(node) && !is_covered(node)).collect();
    // The oldest PONG is due for a regular ping first, which this one then replaces.
    stale.sort_by_key(|node| (!node.is_voter(), node.gossip.pong_received));
    let mut chosen = Vec::new();
    for node in stale {
        if quorum.is_met_by(count) {
            break;
        }
        count.add(node.is_voter());
        chosen.push(node.id);
    }
    chosen.into_iter().for_each(|id| bus.ping(cx, id));
}
