//! Failover from an empty primary: one that restarted without its data lets a replica take over.
//!
//! If such a primary served at once, its replicas would sync its empty dataset and lose their data.
//! So it serves neither keys nor replicas for a while, and broadcasts a FAIL message about itself,
//! which Redis nodes also accept. Its replicas then start a normal failover election. The primary
//! votes too, so that a majority exists even if it is the only primary. If no replica takes over in
//! time, it serves its empty dataset.
//!
//! A primary that is still loading does not serve either. If it has an eligible replica, it stays
//! silent on the bus. A load that exceeds the node timeout thus triggers a failover, and a quick
//! restart does not.

use tracing::{info, warn};

use super::flags::NodeFlags;
use super::frame::{Body, HeartbeatKind};
use super::machine::Machine;
use super::node::Node;
use super::node_table::NodeTable;
use crate::base::{Millis, SlotSet};

/// The interval between FAIL broadcasts. Nodes that reach this one clear the flag after a while.
const ANNOUNCE_EVERY: Millis = Millis(1000);
/// The minimum default wait for a takeover: enough for an election among several replicas.
const WAIT_MIN: Millis = Millis(5000);

/// Whether this primary, after a restart, is waiting for a replica to take over.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum TakeoverWait {
    /// It is not waiting. This state is final.
    #[default]
    Done,
    /// It is loading and silent on the bus. If loading exceeds the node timeout, a replica takes
    /// over. Otherwise it requests a takeover if the loaded dataset is empty.
    Loading,
    Requested {
        since: Millis,
        announced: Option<Millis>,
    },
}

impl TakeoverWait {
    /// The initial state, given the table loaded from `nodes.conf`.
    pub fn at_start(table: &NodeTable) -> TakeoverWait {
        if has_eligible_replica(table) { TakeoverWait::Loading } else { TakeoverWait::Done }
    }

    pub fn rewind(&mut self, now: Millis) {
        if let TakeoverWait::Requested { since, announced } = self {
            *since = (*since).min(now);
            *announced = announced.map(|at| at.min(now));
        }
    }
}

/// Whether this node is a primary with slots and has a replica eligible for automatic failover.
fn has_eligible_replica(table: &NodeTable) -> bool {
    let is_out = |node: &Node| node.has(NodeFlags::FAIL | NodeFlags::NOFAILOVER);
    table.me().is_voter() && table.replicas_of(table.my_id()).any(|node| !is_out(node))
}

impl Machine {
    /// Whether this node refuses to serve its dataset because a replica may have a better one.
    pub(super) fn awaits_failover(&self) -> bool {
        self.takeover_wait != TakeoverWait::Done && self.takeover_timeout() > Millis::ZERO
    }

    /// Whether this node sends nothing on the bus, so that a replica with the data can take over. A
    /// loading Redis node looks the same, because it accepts no bus connections.
    pub(super) fn is_silent(&self) -> bool {
        self.takeover_wait == TakeoverWait::Loading
    }

    /// Ends the silence: sends the PONGs that peers are waiting for, and pings them.
    fn end_silence(&mut self) {
        for id in self.table.ids() {
            let Some(node) = self.table.get(id).filter(|node| !node.is_handshake()) else {
                continue;
            };
            let (inbound, outbound) = (node.inbound, node.outbound);
            if let Some(link) = inbound {
                self.send_heartbeat(link, HeartbeatKind::Pong);
            }
            if let Some(link) = outbound {
                self.greet(id, link);
            }
        }
    }

    fn takeover_timeout(&self) -> Millis {
        let followed = self.settings.node_timeout.max(WAIT_MIN);
        self.settings.empty_primary_wait.unwrap_or(followed)
    }

    /// Handles the end of loading. `slots` are the slots that contain keys.
    pub(super) fn loaded(&mut self, slots: &SlotSet) {
        self.has_loaded = !slots.is_empty();
        if self.takeover_wait == TakeoverWait::Loading && slots.is_empty() && self.awaits_failover()
        {
            let wait_ms = self.takeover_timeout().0;
            warn!(wait_ms, "primary restarted without data: waiting for a replica to take over");
            self.takeover_wait = TakeoverWait::Requested { since: self.now, announced: None };
            self.end_silence();
            self.request_takeover();
        } else {
            self.end_takeover_wait();
        }
        self.adopt_loaded(slots);
    }

    /// Periodically broadcasts this node's own FAIL, until the wait ends or no replica is eligible.
    pub(super) fn request_takeover(&mut self) {
        let TakeoverWait::Requested { since, announced } = self.takeover_wait else { return };
        if !has_eligible_replica(&self.table) {
            info!("no replica is eligible for failover: serving without data");
            self.end_takeover_wait();
        } else if self.now.since(since) >= self.takeover_timeout() {
            warn!("no replica has taken over: serving without data");
            self.end_takeover_wait();
        } else if announced.is_none_or(|at| self.now.since(at) >= ANNOUNCE_EVERY) {
            self.takeover_wait = TakeoverWait::Requested { since, announced: Some(self.now) };
            self.broadcast(Body::Fail(self.my_id()));
        }
    }

    /// Whether this node is announcing its own FAIL. It then also sends it on each new link.
    pub(super) fn is_requesting_takeover(&self) -> bool {
        matches!(self.takeover_wait, TakeoverWait::Requested { .. })
    }

    pub(super) fn end_takeover_wait(&mut self) {
        let before = std::mem::replace(&mut self.takeover_wait, TakeoverWait::Done);
        if before != TakeoverWait::Done {
            self.pending.state = true;
        }
        if before == TakeoverWait::Loading {
            self.end_silence();
        }
    }
}
