//! The cluster view: an immutable copy of the slot map, by which the data plane routes requests.
//! The state machine publishes a new view after every change.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;

use super::announcement::{Announcement, Audience, EndpointType};
use super::node::{Address, Node};
use super::report::Report;
use super::state::{State, Why};
use crate::base::{JobId, NodeId, Release, Slot, SlotSet};
use crate::cluster::frame::NodeFlags;
use crate::cluster::placement::PlacementView;

/// A node's position in [`ClusterView::nodes`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeIndex(pub(in crate::cluster) u16);

impl NodeIndex {
    pub(in crate::cluster) const NONE: NodeIndex = NodeIndex(u16::MAX);
}

/// The facts about a node that redirects need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ViewNode {
    pub id: NodeId,
    pub ip: String,
    pub hostname: String,
    pub port: u16,
    pub tls_port: u16,
    pub announcement: Announcement,
    pub failed: bool,
    /// This node marks it as PFAIL or FAIL.
    pub is_suspected: bool,
    pub is_replica: bool,
}

impl ViewNode {
    pub(in crate::cluster) fn of(node: &Node) -> ViewNode {
        ViewNode {
            id: node.id,
            ip: node.gossip.address.ip.clone(),
            hostname: node.gossip.hostname.clone(),
            port: node.gossip.address.port,
            tls_port: node.gossip.address.tls_port,
            announcement: node.gossip.announcement.clone(),
            failed: node.has(NodeFlags::FAIL),
            is_suspected: node.flags().intersects(NodeFlags::FAILING),
            is_replica: node.is_replica(),
        }
    }

    /// The TLS or the plain client port, as requested. Falls back to the other one if it is
    /// unknown.
    #[must_use]
    pub fn client_port(&self, tls: bool) -> u16 {
        let (wanted, other) =
            if tls { (self.tls_port, self.port) } else { (self.port, self.tls_port) };
        if wanted == 0 { other } else { wanted }
    }
}

/// An immutable copy of the slot map and cluster state. It takes 40 KB plus one entry per node.
#[derive(Clone, Debug)]
pub struct ClusterView {
    /// Increases with each view that this process publishes.
    pub version: u64,
    pub state: State,
    /// This primary's lease has expired, and has not been renewed.
    pub is_lease_expired: bool,
    pub me: NodeIndex,
    /// The node whose slots a READONLY client may read here: this node's primary.
    pub my_primary: Option<NodeIndex>,
    pub nodes: Vec<ViewNode>,
    /// The number of this node's replicas that can receive CLUSTER SETSLOT in the replication
    /// stream.
    pub setslot_replicas: usize,
    pub(in crate::cluster) owners: Box<[NodeIndex]>,
    pub(in crate::cluster) migrating: BTreeMap<Slot, NodeIndex>,
    pub(in crate::cluster) importing: BTreeMap<Slot, NodeIndex>,
    /// Slots that an atomic migration is importing. Their keys are hidden until this node owns
    /// them.
    pub arriving: SlotSet,
    /// The import jobs on this node, each with the client ID of its connection.
    pub importers: Vec<(u64, JobId)>,
    /// An atomic slot migration from this node is in progress.
    pub is_exporting: bool,
    /// The shard's log records its slots.
    pub has_slot_log: bool,
    /// The slots that the log owns, has released or imports. Their keys must not be deleted,
    /// whatever node the slot map names.
    pub held: SlotSet,
    /// The oldest release that a node may run. Code that needs a later one on other nodes falls
    /// back while this is too old.
    pub oldest_release: Release,
    pub placement: PlacementView,
    /// The number of primaries with slots.
    pub size: usize,
    /// `cluster-single-shard`: the keys of a request may be in any slots.
    pub is_single_shard: bool,
    /// One node owns all slots.
    pub has_sole_owner: bool,
    pub preferred_endpoint_type: EndpointType,
    pub allow_reads_when_down: bool,
    pub allow_pubsubshard_when_down: bool,
    /// The replies to the subcommands that clients poll. The driver replaces the report while this
    /// view is current.
    pub report: Arc<ArcSwap<Report>>,
}

impl ClusterView {
    #[must_use]
    pub fn owner(&self, slot: Slot) -> Option<NodeIndex> {
        Some(self.owners[slot.index()]).filter(|owner| *owner != NodeIndex::NONE)
    }

    /// The runs of slots that have the same owner: each one's first slot, length and owner.
    pub fn runs(&self) -> impl Iterator<Item = (Slot, usize, Option<&ViewNode>)> {
        let mut next = 0;
        self.owners.chunk_by(|one, other| one == other).filter_map(move |run| {
            let first = Slot::new(next)?;
            next += run.len() as u16;
            Some((first, run.len(), self.owner(first).map(|index| self.node(index))))
        })
    }

    /// Whether this node owns the slot and the slot is neither MIGRATING nor IMPORTING. This is the
    /// common case. While no slot is being moved, it costs one load and a comparison.
    #[inline]
    #[must_use]
    pub fn is_simply_mine(&self, slot: Slot) -> bool {
        let open =
            |slots: &BTreeMap<Slot, NodeIndex>| !slots.is_empty() && slots.contains_key(&slot);
        self.is_mine(slot) && !open(&self.migrating) && !open(&self.importing)
    }

    /// Whether the slot is this node's and certainly not MIGRATING. After a restart, the slot map
    /// may lack a MIGRATING state from the shard's log until that log is loaded.
    #[must_use]
    pub fn is_certainly_stable(&self, slot: Slot) -> bool {
        self.is_simply_mine(slot) && (self.has_slot_log || !matches!(self.state, State::Down(_)))
    }

    #[inline]
    #[must_use]
    pub fn is_mine(&self, slot: Slot) -> bool {
        // Reading the same entry for all slots saves a cache miss for each key.
        self.owners[if self.has_sole_owner { 0 } else { slot.index() }] == self.me
    }

    /// Whether this node or its primary owns the slot.
    #[must_use]
    pub fn is_of_my_shard(&self, slot: Slot) -> bool {
        self.is_mine(slot) || self.owner(slot).is_some_and(|owner| Some(owner) == self.my_primary)
    }

    /// Whether this node has no use for a routing slot's keys any more. A replica never empties a
    /// slot on its own: it keeps the keys that its primary has.
    #[must_use]
    pub fn has_lost(&self, slot: Slot) -> bool {
        let is_coming = self.importing_from(slot).is_some() || self.arriving.contains(slot);
        self.my_primary.is_none() && !self.is_mine(slot) && !is_coming && !self.held.contains(slot)
    }

    /// Whether a finished move has left the keys of a database that hash to `slot` on this primary.
    #[must_use]
    pub fn is_leftover(&self, db: u8, slot: Slot) -> bool {
        let slot = self.placement.routing_slot(db, slot);
        self.placement.moved.contains(db)
            && !self.placement.is_moving(db)
            && self.state == State::Ok
            && self.owner(slot).is_some()
            && self.has_lost(slot)
    }

    /// Whether this node's shard has the keys of a database that hash to `slot`.
    #[must_use]
    pub fn has_keys_of(&self, db: u8, slot: Slot) -> bool {
        self.is_of_my_shard(self.placement.routing_slot(db, slot))
    }

    /// Whether this node's shard takes part in a slot migration of either kind.
    #[must_use]
    pub fn has_migration(&self) -> bool {
        self.is_exporting
            || (self.placement.chosen.open.is_some() && !self.has_sole_owner)
            || !(self.migrating.is_empty() && self.importing.is_empty() && self.arriving.is_empty())
    }

    /// Whether any slot is IMPORTING.
    #[must_use]
    pub fn is_importing_keys(&self) -> bool {
        !self.importing.is_empty()
    }

    #[must_use]
    pub fn has_slots(&self) -> bool {
        self.owners.contains(&self.me)
    }

    #[must_use]
    pub fn has_all_slots(&self) -> bool {
        self.has_sole_owner && self.owners[0] == self.me
    }

    /// The last slot of the run that starts at `first`, in which this node owns every slot and none
    /// is MIGRATING or IMPORTING. `None` if `first` is not such a slot.
    #[must_use]
    pub fn end_of_own_range(&self, first: Slot) -> Option<Slot> {
        // A script on a single shard calls SCAN once for every ten keys.
        if self.has_sole_owner && self.migrating.is_empty() && self.importing.is_empty() {
            return Slot::all().next_back().filter(|_| self.is_mine(first));
        }
        Slot::all().skip(first.index()).take_while(|&slot| self.is_simply_mine(slot)).last()
    }

    /// Whether this node is new or reset: it knows no other node, and owns no slot.
    #[must_use]
    pub fn is_unjoined(&self) -> bool {
        self.nodes.len() == 1 && self.held.is_empty() && !self.has_slots()
    }

    /// Whether this is a restarted primary that waits for a replica to take over.
    #[must_use]
    pub fn awaits_takeover(&self) -> bool {
        self.state == State::Down(Why::TakeoverWait)
    }

    /// Whether other nodes may accept writes of which this node does not hear.
    #[must_use]
    pub fn may_be_cut_off(&self) -> bool {
        self.is_lease_expired || matches!(self.state, State::Down(why) if why != Why::Uncovered)
    }

    /// Whether this node must not serve its dataset, because another node may be more up to date.
    #[must_use]
    pub fn must_not_serve_data(&self) -> bool {
        matches!(self.state, State::Down(Why::TakeoverWait | Why::ShardVotes))
    }

    /// The target of a MIGRATING slot that this node or its primary owns.
    #[must_use]
    pub fn migrating_to(&self, slot: Slot) -> Option<NodeIndex> {
        let owner = self.owner(slot);
        let is_here = owner == Some(self.me) || owner == self.my_primary;
        self.migrating.get(&slot).copied().filter(|_| owner.is_some() && is_here)
    }

    /// Whether a key-by-key migration divides the slot's keys between this shard and another.
    #[must_use]
    pub fn is_divided(&self, slot: Slot) -> bool {
        self.migrating_to(slot).or(self.importing_from(slot)).is_some()
    }

    /// The source of a slot that this node or its primary is IMPORTING.
    #[must_use]
    pub fn importing_from(&self, slot: Slot) -> Option<NodeIndex> {
        self.importing.get(&slot).copied()
    }

    /// The node at an index of this view.
    ///
    /// # Panics
    /// If the index is out of range, which one from another view can be.
    #[must_use]
    pub fn node(&self, index: NodeIndex) -> &ViewNode {
        &self.nodes[usize::from(index.0)]
    }

    #[must_use]
    pub fn my_id(&self) -> NodeId {
        self.node(self.me).id
    }

    /// The endpoint and port that a client is given for a node, by
    /// `cluster-preferred-endpoint-type`. An empty endpoint means the host that the client is
    /// connected to.
    #[must_use]
    pub fn endpoint(&self, node: NodeIndex, audience: Audience) -> (String, u16) {
        let ViewNode { ip, port, tls_port, hostname, announcement, .. } = self.node(node);
        let internal = Address { ip: ip.clone(), port: *port, tls_port: *tls_port, bus_port: 0 };
        let address = announcement.address(&internal, audience.network);
        let port = address.client_port(audience.tls);
        (self.preferred_endpoint_type.choose(address.ip, hostname), port)
    }
}
