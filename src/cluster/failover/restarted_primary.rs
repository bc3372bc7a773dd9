//! Failover from a restarted primary: one that has lost data lets a replica take over.
//!
//! If such a primary served at once, its replicas would sync its dataset and lose their data. So it
//! serves neither keys nor replicas for a while, and broadcasts a FAIL message about itself, which
//! Redis nodes also accept. Its replicas then start a normal failover election. The primary votes
//! too, so that a majority exists even if it is the only primary. If no replica takes over in time,
//! it serves its own dataset.
//!
//! A primary that has loaded keys first learns its replicas' positions, and sends the FAIL message
//! only if one of them is ahead of its file. Its floor keeps the other replicas from the election.
//! A cache's primary never prefers its file, and so acts as an empty one.
//!
//! Where the data is worth more than a few seconds of outage, the primary also waits for a replica
//! that is marked as failing, and counts only the time in which a majority could vote.
//!
//! An empty primary stops waiting at once if the whole shard is empty. It and its replicas report
//! their [`Contents`] in each header, and such replicas start no election. The primary's report
//! ends with its wait, which clears the FAIL flag on the other nodes.
//!
//! A cache's replica that is too far behind for an election deletes its keys except its queues, and
//! may then take over. The empty primary would otherwise replace those too.
//!
//! A primary that is still loading does not serve either. If it has an eligible replica, it stays
//! silent on the bus. A load that exceeds the node timeout thus triggers a failover, and a quick
//! restart does not.

use tracing::{info, warn};

use super::quorum;
use crate::base::{Millis, SlotSet};
use crate::cluster::context::Context;
use crate::cluster::frame::{Body, Contents, MessageFlags, NodeFlags};
use crate::cluster::gossip::{Bus, floors, send};
use crate::cluster::succession::{Occasion, may_lead};
use crate::cluster::topology::{KnownFloor, Node, NodeTable, ReportedReplid};

/// The interval between FAIL broadcasts. Nodes that reach this one clear the flag after a while.
const ANNOUNCE_EVERY: Millis = Millis(1000);
/// The minimum default wait for a takeover: enough for an election among several replicas.
const WAIT_MIN: Millis = Millis(5000);
/// A cache's wait for a replica that is marked as failing. One that runs answers well within it.
const CACHE_WAIT_FOR_FAILING: Millis = Millis(500);

/// Whether this primary, after a restart, is waiting for a replica to take over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TakeoverWait {
    /// The node is not waiting. This state is final.
    #[default]
    Done,
    /// The primary is loading. Unless all its replicas are marked FAIL, it is silent on the bus, so
    /// that one takes over if loading exceeds the node timeout. Invariant: the bus is silent only
    /// then.
    Loading { is_silent: bool },
    /// The primary has keys, and requests a takeover while a replica is ahead of its file.
    Comparing { since: Millis, announced: Option<Millis> },
    /// The primary is empty, and requests a takeover.
    Requested { since: Millis, announced: Option<Millis> },
}

impl TakeoverWait {
    /// The initial state, given the table loaded from `nodes.conf`.
    pub fn at_start(table: &NodeTable) -> TakeoverWait {
        match candidates(table).next() {
            Some(_) => TakeoverWait::Loading { is_silent: candidates(table).any(is_eligible) },
            None => TakeoverWait::Done,
        }
    }

    pub fn is_silent(&self) -> bool {
        *self == TakeoverWait::Loading { is_silent: true }
    }

    pub fn rewind(&mut self, now: Millis) {
        if let TakeoverWait::Requested { since, announced }
        | TakeoverWait::Comparing { since, announced } = self
        {
            *since = (*since).min(now);
            *announced = announced.map(|at| at.min(now));
        }
    }

    /// Whether this node refuses to serve its dataset because a replica may have a better one.
    pub(super) fn is_waiting(&self, cx: &Context) -> bool {
        *self != TakeoverWait::Done && takeover_timeout(cx) > Millis::ZERO
    }

    /// Handles the end of loading. `slots` are the slots that contain keys.
    pub fn on_loaded(&mut self, cx: &mut Context, bus: &mut Bus, slots: &SlotSet) {
        let is_loading = matches!(self, TakeoverWait::Loading { .. });
        let may_wait =
            self.is_waiting(cx) && (self.is_silent() || (is_loading && !has_guarantee(cx)));
        let file = cx.dataset.stream.history.and_then(|history| history.fork);
        if may_wait && (slots.is_empty() || cx.settings.deployment.prefers_miss_to_wait()) {
            let wait_ms = takeover_timeout(cx).0;
            warn!(wait_ms, "primary restarted without data: waiting for a replica to take over");
            *self = TakeoverWait::Requested { since: cx.now, announced: None };
        } else if let Some(file) = file.filter(|_| may_wait && !has_guarantee(cx)) {
            let floor = cx.dataset.lineage.floor_above(file);
            floors::set_own(cx, Some(KnownFloor { floor, at: cx.now }));
            *self = TakeoverWait::Comparing { since: cx.now, announced: None };
        } else {
            self.end(cx, bus);
            return self.report_contents(cx, bus);
        }
        self.report_contents(cx, bus);
        bus.end_silence(cx);
        self.tick(cx, bus);
    }

    pub fn tick(&mut self, cx: &mut Context, bus: &mut Bus) {
        if let TakeoverWait::Comparing { since, .. } | TakeoverWait::Requested { since, .. } = self
            && is_patient(cx)
            && !hears_majority(cx)
        {
            *since = cx.now;
        }
        self.compare_with_replicas(cx, bus);
        self.request_takeover(cx, bus);
        self.report_contents(cx, bus);
    }

    /// Requests a takeover while a replica is ahead of this primary's file. Ends the wait once none
    /// can be.
    fn compare_with_replicas(&mut self, cx: &mut Context, bus: &mut Bus) {
        let TakeoverWait::Comparing { since, announced } = *self else { return };
        let floor = floors::in_force(cx, cx.table.me());
        let is_ahead = |node: &&Node| {
            floor.is_some_and(|it| may_lead(floors::data_of(node), Occasion::Restart(it)).is_ok())
        };
        let reachable = || awaited_replicas(cx, since, NodeFlags::FAILING);
        let successor = reachable().find(is_ahead).map(|node| node.id);
        let awaited = reachable().filter(|it| it.gossip.replid == ReportedReplid::Awaited);
        let awaited: Vec<_> = awaited.map(|it| (it.id, it.gossip.ping_sent.is_some())).collect();
        if successor.is_none() && awaited.is_empty() {
            return self.end(cx, bus);
        }
        if cx.now.since(since) >= takeover_timeout(cx) {
            warn!("no replica has taken over: serving the loaded data");
            return self.end(cx, bus);
        }
        let Some(replica) = successor else {
            return awaited.iter().filter(|it| !it.1).for_each(|it| bus.ping(cx, it.0));
        };
        if announced.is_none() {
            warn!(%replica, "a replica is ahead of the loaded data: waiting for it to take over");
        }
        if announced.is_none_or(|at| cx.now.since(at) >= ANNOUNCE_EVERY) {
            *self = TakeoverWait::Comparing { since, announced: Some(cx.now) };
            // Each node must have the floor first, and gets it only if its server is known.
            let is_known = |node: &Node| node.gossip.has_sent_heartbeat;
            bus.send_pongs(cx, is_known);
            bus.send_to_all(cx, is_known, Body::Fail(cx.my_id()), MessageFlags::empty());
        }
    }

    /// Whether the wait is over, so that the dataset is the one with which this node goes on.
    pub fn is_done(&self) -> bool {
        *self == TakeoverWait::Done
    }

    /// Updates the contents in this node's headers, and sends a change to the nodes that act on it.
    pub fn report_contents(&self, cx: &mut Context, bus: &mut Bus) {
        let me = cx.table.me();
        let primary = me.primary;
        let before = me.gossip.contents;
        let mut contents = cx.dataset.contents;
        let matters = self.is_requested() || (me.is_replica() && cx.dataset.is_loaded);
        // Other nodes would take the end of the report for the end of the wait, and refuse to vote.
        let must_continue = self.is_requested() && before.has_no_keys();
        if contents.has_no_keys() && !(must_continue || (matters && may_skip_takeover(cx))) {
            contents = Contents::Keys;
        }
        send::set_own_contents(cx, contents);
        match primary {
            Some(primary) if contents != before && contents.has_no_keys() => {
                bus.send_pongs(cx, |node| node.id == primary || node.primary == Some(primary));
            }
            None if contents != before && before.has_no_keys() => bus.send_pongs(cx, |_| true),
            _ => {}
        }
    }

    /// Periodically broadcasts this node's own FAIL, until the wait ends or no replica is eligible.
    fn request_takeover(&mut self, cx: &mut Context, bus: &mut Bus) {
        let TakeoverWait::Requested { since, announced } = *self else { return };
        let may_skip = may_skip_takeover(cx);
        let is_empty =
            |it: &Node| (may_skip && has_no_more_than(it, cx.table.me())) || is_empty_cache(cx, it);
        if awaited_replicas(cx, since, NodeFlags::FAIL).all(is_empty) {
            info!("no replica that is eligible for failover has data: serving without data");
            self.end(cx, bus);
        } else if cx.now.since(since) >= takeover_timeout(cx) {
            warn!("no replica has taken over: serving without data");
            self.end(cx, bus);
        } else if announced.is_none_or(|at| cx.now.since(at) >= ANNOUNCE_EVERY) {
            *self = TakeoverWait::Requested { since, announced: Some(cx.now) };
            bus.broadcast(cx, Body::Fail(cx.my_id()));
        }
    }

    /// Whether this empty node is announcing its own FAIL. It then also sends it on each new link.
    pub fn is_requested(&self) -> bool {
        matches!(*self, TakeoverWait::Requested { .. })
    }

    pub fn end(&mut self, cx: &mut Context, bus: &mut Bus) {
        let before = std::mem::replace(self, TakeoverWait::Done);
        if before != TakeoverWait::Done {
            cx.refresh_state();
        }
        match before {
            TakeoverWait::Loading { is_silent: true } => bus.end_silence(cx),
            TakeoverWait::Comparing { .. } => floors::set_own(cx, None),
            TakeoverWait::Loading { .. } | TakeoverWait::Requested { .. } | TakeoverWait::Done => {}
        }
    }
}

/// If this node is a primary with slots: its replicas that allow automatic failover.
fn candidates(table: &NodeTable) -> impl Iterator<Item = &Node> {
    let replicas = table.replicas_of(table.my_id());
    replicas.filter(|it| table.me().is_voter() && !it.has(NodeFlags::NOFAILOVER))
}

/// The candidates that a wait is for. One with a `failing` flag may be restarting too, and the flag
/// may be from `nodes.conf`, so it gets a short time to answer. The flag can also come from nodes
/// behind a broken link, so it does not count while this node hears from the replica.
fn awaited_replicas(
    cx: &Context,
    since: Millis,
    failing: NodeFlags,
) -> impl Iterator<Item = &Node> {
    let wait = if is_patient(cx) { WAIT_MIN } else { CACHE_WAIT_FOR_FAILING };
    let may_return = !has_guarantee(cx) && cx.now.since(since) < wait;
    candidates(&cx.table).filter(move |it| may_return || !it.has(failing) || is_heard(cx, it))
}

/// Whether only this wait protects the replicas' data. A cache prefers a miss to an outage, and
/// with the guarantee the shard votes decide.
fn is_patient(cx: &Context) -> bool {
    !cx.settings.deployment.prefers_miss_to_wait() && !has_guarantee(cx)
}

/// Whether enough primaries answer to elect a replica. Otherwise this node could not serve either.
fn hears_majority(cx: &Context) -> bool {
    quorum::to_serve(cx).is_met_by(quorum::count(cx, |node| node.is_me() || is_heard(cx, node)))
}

fn is_heard(cx: &Context, node: &Node) -> bool {
    node.gossip.has_sent_heartbeat
        && cx.now.since(node.gossip.data_received) < cx.settings.node_timeout
}

fn is_eligible(replica: &Node) -> bool {
    !replica.has(NodeFlags::FAIL | NodeFlags::NOFAILOVER)
}

/// Whether this node's shard may do without a takeover if it is empty. With the durability
/// guarantee, shard votes decide instead. And a node that reports no contents would keep the
/// primary marked FAIL for two node timeouts, unless a replica takes over.
fn may_skip_takeover(cx: &Context) -> bool {
    let is_older = |node: &Node| {
        node.gossip.has_sent_heartbeat && node.gossip.contents == Contents::Unreported
    };
    !has_guarantee(cx) && !cx.table.iter().any(is_older)
}

fn has_guarantee(cx: &Context) -> bool {
    cx.settings.deployment.acks > 0 || cx.shard_hard_state().requires_quorum
}

/// Whether both nodes report no keys, and the replica would lose no functions in a sync.
fn has_no_more_than(replica: &Node, primary: &Node) -> bool {
    primary.gossip.contents.has_no_keys() && replica.gossip.contents <= primary.gossip.contents
}

/// Whether a primary is running, and reports that it waits for a takeover without keys.
pub(super) fn is_waiting_without_keys(cx: &Context, primary: &Node) -> bool {
    primary.gossip.contents.has_no_keys()
        && primary.gossip.own_fail_at.is_some()
        && cx.now.since(primary.gossip.data_received) < cx.settings.node_timeout
}

/// Whether a primary waits for a takeover, and will stop because its replicas are empty too.
pub(super) fn is_shard_empty(cx: &Context, primary: &Node) -> bool {
    let mut replicas = cx.table.replicas_of(primary.id).filter(|it| is_eligible(it));
    is_waiting_without_keys(cx, primary) && replicas.all(|it| has_no_more_than(it, primary))
}

/// Whether a cache's replica has reported that it has no data. It has no files to load any from.
fn is_empty_cache(cx: &Context, replica: &Node) -> bool {
    cx.settings.deployment.prefers_miss_to_wait()
        && replica.gossip.has_sent_heartbeat
        && replica.gossip.replication_offset == 0
        && replica.gossip.contents != Contents::Functions
}

/// Whether a cache's replica has no keys except queues, and its primary has even less. The replica
/// may then lead whatever its offset, because it has no value that could be outdated.
pub(super) fn has_only_remains(cx: &Context, replica: &Node, primary: &Node) -> bool {
    cx.settings.deployment.drops_outdated_keys()
        && replica.gossip.contents == Contents::Functions
        && primary.gossip.contents == Contents::Nothing
        && (primary.is_me() || is_waiting_without_keys(cx, primary))
}

fn takeover_timeout(cx: &Context) -> Millis {
    let followed = cx.settings.node_timeout.max(WAIT_MIN);
    cx.settings.empty_primary_wait.unwrap_or(followed)
}
