//! Failover from an empty primary: one that restarted without its data lets a replica take over.
//!
//! If such a primary served at once, its replicas would sync its empty dataset and lose their data.
//! So it serves neither keys nor replicas for a while, and broadcasts a FAIL message about itself,
//! which Redis nodes also accept. Its replicas then start a normal failover election. The primary
//! votes too, so that a majority exists even if it is the only primary. If no replica takes over in
//! time, it serves its empty dataset. A cache does so once it knows that its replicas are empty
//! too.
//!
//! A primary that is still loading does not serve either. If it has an eligible replica, it stays
//! silent on the bus. A load that exceeds the node timeout thus triggers a failover, and a quick
//! restart does not.

use tracing::{info, warn};

use crate::base::{Millis, SlotSet};
use crate::cluster::context::Context;
use crate::cluster::frame::{Body, NodeFlags};
use crate::cluster::gossip::Bus;
use crate::cluster::topology::{Node, NodeTable};

/// The interval between FAIL broadcasts. Nodes that reach this one clear the flag after a while.
const ANNOUNCE_EVERY: Millis = Millis(1000);
/// The minimum default wait for a takeover: enough for an election among several replicas.
const WAIT_MIN: Millis = Millis(5000);

/// Whether this primary, after a restart, is waiting for a replica to take over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TakeoverWait {
    /// The node is not waiting. This state is final.
    #[default]
    Done,
    /// The primary is loading and silent on the bus. If loading exceeds the node timeout, a replica
    /// takes over. Otherwise it requests a takeover if the loaded dataset is empty. Invariant: the
    /// bus is silent only in this state.
    Loading,
    Requested {
        since: Millis,
        announced: Option<Millis>,
    },
}

impl TakeoverWait {
    /// The initial state, given the table loaded from `nodes.conf`.
    pub fn at_start(table: &NodeTable) -> TakeoverWait {
        if eligible_replicas(table).next().is_some() {
            TakeoverWait::Loading
        } else {
            TakeoverWait::Done
        }
    }

    pub fn rewind(&mut self, now: Millis) {
        if let TakeoverWait::Requested { since, announced } = self {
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
        if *self == TakeoverWait::Loading && slots.is_empty() && self.is_waiting(cx) {
            let wait_ms = takeover_timeout(cx).0;
            warn!(wait_ms, "primary restarted without data: waiting for a replica to take over");
            *self = TakeoverWait::Requested { since: cx.now, announced: None };
            bus.end_silence(cx);
            self.tick(cx, bus);
        } else {
            self.end(cx, bus);
        }
    }

    /// Periodically broadcasts this node's own FAIL, until the wait ends or no replica is eligible.
    pub fn tick(&mut self, cx: &mut Context, bus: &mut Bus) {
        let TakeoverWait::Requested { since, announced } = *self else { return };
        if eligible_replicas(&cx.table).all(|replica| is_empty_cache(cx, replica)) {
            info!("no replica is eligible for failover: serving without data");
            self.end(cx, bus);
        } else if cx.now.since(since) >= takeover_timeout(cx) {
            warn!("no replica has taken over: serving without data");
            self.end(cx, bus);
        } else if announced.is_none_or(|at| cx.now.since(at) >= ANNOUNCE_EVERY) {
            *self = TakeoverWait::Requested { since, announced: Some(cx.now) };
            bus.broadcast(cx, Body::Fail(cx.my_id()));
        }
    }

    /// Whether this node is announcing its own FAIL. It then also sends it on each new link.
    pub fn is_requested(&self) -> bool {
        matches!(*self, TakeoverWait::Requested { .. })
    }

    pub fn end(&mut self, cx: &mut Context, bus: &mut Bus) {
        let before = std::mem::replace(self, TakeoverWait::Done);
        if before != TakeoverWait::Done {
            cx.refresh_state();
        }
        if before == TakeoverWait::Loading {
            bus.end_silence(cx);
        }
    }
}

/// If this node is a primary with slots: its replicas that are eligible for automatic failover.
fn eligible_replicas(table: &NodeTable) -> impl Iterator<Item = &Node> {
    let replicas = table.replicas_of(table.my_id());
    replicas.filter(|it| table.me().is_voter() && !it.has(NodeFlags::FAIL | NodeFlags::NOFAILOVER))
}

/// Whether a cache's replica has reported that it has no data. It has no files to load any from.
fn is_empty_cache(cx: &Context, replica: &Node) -> bool {
    cx.settings.gives_up_lost
        && replica.gossip.has_sent_heartbeat
        && replica.gossip.replication_offset == 0
}

fn takeover_timeout(cx: &Context) -> Millis {
    let followed = cx.settings.node_timeout.max(WAIT_MIN);
    cx.settings.empty_primary_wait.unwrap_or(followed)
}
