//! The cluster bus: links, heartbeats, membership, failure detection and addresses.
//!
//! [`Bus`] keeps the node table's entries of other nodes up to date, and sends the frames of all
//! components. It changes no role and no slot.

mod addresses;
pub mod announcement;
pub mod busy;
pub mod failure;
pub mod floors;
pub mod handshake;
pub mod introduction;
pub mod lease_grant;
mod links;
mod pings;
mod placements;
mod primary_identity;
pub mod receive;
pub mod releases;
pub mod removal;
pub mod send;

use std::collections::BTreeMap;

use tracing::{debug, info};

pub use self::handshake::PeerCheck;
pub use self::pings::can_be_pinged;
pub use self::primary_identity::IdentityCheck;
pub use self::receive::Incoming;
use super::context::Context;
use super::frame::NodeFlags;
use super::link::{Direction, LinkBuffers, LinkId};
use super::topology::Node;
use super::topology::report::{LinkCounts, Stats};
use super::topology::writers::declare_writer;
use crate::base::{Millis, NodeId};

declare_writer!(Gossip);

/// The maximum size of the node table. Gossip and MEET add no nodes beyond it.
pub const NODES_MAX: usize = 4096;
/// The longest time for which a peer can make this node blacklist another, unless this node's own
/// `cluster-blacklist-ttl` is longer.
const FORGOTTEN_TTL_MAX: Millis = Millis::from_secs(3600);

#[derive(Clone, Debug)]
struct BusLink {
    direction: Direction,
    /// An inbound link has no node until a frame names a known sender.
    node: Option<NodeId>,
    created: Millis,
    peer_ip: String,
    /// The IP of the local end, at which the peer reaches this node.
    local_ip: String,
    /// Frames on a TLS link have each node's TLS port first, and other frames its plain port.
    is_tls: bool,
    /// The next connection to the node replaces this link.
    is_outdated: bool,
    /// The latest frame on the link came from a redpoll node.
    is_redpoll: bool,
    buffers: LinkBuffers,
}

/// An address probe: an attempt to reach a known node at a possible new address.
#[derive(Clone, Debug)]
struct AddressProbe {
    node: NodeId,
    since: Millis,
    link: Option<LinkId>,
}

/// The links to other nodes, and the state of the protocols that maintain them.
#[derive(Clone, Debug)]
pub struct Bus {
    /// Invariant: the `outbound` link of a node is here, is outbound, and names that node.
    links: BTreeMap<LinkId, BusLink>,
    /// The probes in progress, keyed by the random node ID used in their [`Action::Connect`].
    /// Invariant: the link of a probe is in `links`.
    probes: BTreeMap<NodeId, AddressProbe>,
    /// Forgotten nodes, and the time until which gossip may not add them again.
    blacklist: BTreeMap<NodeId, Millis>,
    /// Outgoing heartbeats must scan the table for PFAIL flags. Invariant: set if any node has one.
    suspects: bool,
    /// This primary is loading and sends nothing but failover votes, so that a replica with the
    /// data can take over. A loading Redis node looks the same, because it accepts no bus
    /// connections.
    is_silent: bool,
    stats: Stats,
}

impl Bus {
    pub fn new(is_silent: bool) -> Bus {
        let (links, probes, blacklist) = Default::default();
        Bus { links, probes, blacklist, suspects: true, is_silent, stats: Stats::default() }
    }

    /// Removes a node and its links.
    pub fn remove_node(&mut self, cx: &mut Context, id: NodeId) {
        let Some(node) = cx.table.get(id) else { return };
        if !node.is_handshake() {
            info!(node = %id, "node removed");
        }
        for link in [node.gossip.outbound, node.gossip.inbound].into_iter().flatten() {
            self.close_link(cx, link);
        }
        cx.table.remove(id);
        cx.save();
        cx.refresh_state();
    }

    /// Handles a peer's notice that a node was removed with CLUSTER FORGET.
    fn on_forget_extension(&mut self, cx: &mut Context, id: NodeId, ttl_s: u64) {
        let needed = id == cx.my_id() || cx.table.me().primary == Some(id);
        if needed || is_live_member(cx, id) || cx.table.get(id).is_none() || ttl_s == 0 {
            return;
        }
        let ttl = Millis(ttl_s.saturating_mul(1000))
            .min(FORGOTTEN_TTL_MAX.max(cx.settings.blacklist_ttl));
        debug!(node = %id, "forgetting node at a peer's request");
        if self.blacklist.len() < NODES_MAX {
            self.ban(id, cx.now + ttl);
        }
        cx.declare_lost(id);
        self.forget_node(cx, id);
    }

    /// Keeps gossip from adding a node again before `until`.
    pub fn ban(&mut self, id: NodeId, until: Millis) {
        self.blacklist.insert(id, until);
    }

    pub fn banned(&self) -> impl Iterator<Item = NodeId> {
        self.blacklist.keys().copied()
    }

    pub fn is_banned(&self, id: NodeId) -> bool {
        self.blacklist.contains_key(&id)
    }

    /// Removes all other nodes, and lets gossip add any node again.
    pub fn forget_all(&mut self, cx: &mut Context) {
        let me = cx.my_id();
        cx.table.ids().into_iter().filter(|id| *id != me).for_each(|id| self.remove_node(cx, id));
        self.blacklist.clear();
    }

    pub fn is_silent(&self) -> bool {
        self.is_silent
    }

    pub fn stats(&self) -> &Stats {
        &self.stats
    }

    pub fn set_link_counts(&mut self, counts: Option<LinkCounts>) {
        self.stats.links = counts;
    }

    /// Clamps the timestamps to `now`, after a backward clock jump.
    pub fn rewind(&mut self, cx: &Context, now: Millis) {
        let ttl = now + cx.settings.blacklist_ttl;
        self.blacklist.values_mut().for_each(|until| *until = (*until).min(ttl));
        self.links.values_mut().for_each(|link| link.created = link.created.min(now));
        self.probes.values_mut().for_each(|probe| probe.since = probe.since.min(now));
    }

    /// Asserts the invariants. O(nodes).
    pub fn check(&self, cx: &Context) {
        for node in cx.table.iter() {
            assert!(self.suspects || !node.has(NodeFlags::PFAIL), "{} is suspected", node.id);
            let Some(link) = node.gossip.outbound else { continue };
            let link = self.links.get(&link).map(|link| (link.direction, link.node));
            assert_eq!(link, Some((Direction::Outbound, Some(node.id))));
        }
        let mut links = self.probes.values().filter_map(|probe| probe.link);
        assert!(links.all(|link| self.links.contains_key(&link)), "a probe's link is open");
    }
}

#[cfg(test)]
impl Bus {
    pub fn probe_attempts(&self) -> Vec<NodeId> {
        self.probes.keys().copied().collect()
    }

    pub fn has_link(&self, link: LinkId) -> bool {
        self.links.contains_key(&link)
    }
}

/// Whether a member of this node's shard is connected, while an autopilot runs. An autopilot
/// forgets only lost nodes, so its request to forget this one comes from a deposed coordinator.
fn is_live_member(cx: &Context, id: NodeId) -> bool {
    let is_live = |node: &Node| node.gossip.outbound.is_some() && !node.has(NodeFlags::FAILING);
    cx.settings.has_autopilot && cx.is_shard_member(id) && cx.table.get(id).is_some_and(is_live)
}
