//! The state that the machine publishes: the view, the report, and the text of `nodes.conf`.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;

use super::Machine;
use crate::base::{Epoch, Millis, NodeId, Slot, SlotSet};
use crate::cluster::frame::NodeFlags;
use crate::cluster::gossip::busy;
use crate::cluster::gossip::{floors, removal};
use crate::cluster::jobs::Jobs;
use crate::cluster::migration::{grant, import};
use crate::cluster::ownership::by_log::{self, claims};
use crate::cluster::placement::Placement;
use crate::cluster::topology::report::{LinkCounts, Report};
use crate::cluster::topology::{ClusterView, Node, NodeIndex, NodeTable, ViewNode, nodes_conf};
use crate::shard::slots::SlotState;

/// Whether a node is a replica of `me`, is not marked FAIL, and is not older than Redis 7.2.
fn is_listener(node: &Node, me: NodeId) -> bool {
    node.primary == Some(me) && node.has(NodeFlags::EXTENSIONS) && !node.has(NodeFlags::FAIL)
}

impl Machine {
    /// Builds a view of the current state. O(slots + nodes).
    pub(in crate::cluster) fn view(&self) -> ClusterView {
        let nodes: Vec<&Node> = self.cx.table.iter().filter(|node| !node.is_handshake()).collect();
        let ids: Vec<NodeId> = nodes.iter().map(|node| node.id).collect();
        let index_of = |id: NodeId| {
            let at = ids.binary_search(&id).ok()?;
            u16::try_from(at).ok().map(NodeIndex)
        };
        let mut owners = Vec::with_capacity(Slot::COUNT);
        for (count, owner) in self.cx.table.shares() {
            let index = owner.and_then(index_of).unwrap_or(NodeIndex::NONE);
            owners.resize(owners.len() + count, index);
        }
        let unsettled = grant::unsettled_slots(&self.cx, &self.jobs);
        let unserved = claims::unserved_slots(&self.cx, &self.jobs);
        for slot in unsettled.chain(unserved.iter()).chain(self.cx.unsaved_slots()) {
            owners[slot.index()] = NodeIndex::NONE;
        }
        let open = |slots: &BTreeMap<Slot, NodeId>| {
            slots.iter().filter_map(|(slot, id)| Some((*slot, index_of(*id)?))).collect()
        };
        let me = self.cx.table.me();
        ClusterView {
            version: self.view_version,
            state: self.cx.state(),
            is_lease_expired: self.lease.is_expired(),
            me: index_of(me.id).expect("this node is in the list"),
            my_primary: me.primary.and_then(index_of),
            oldest_release: self.cx.table.oldest_release(),
            placement: self.databases.view(&self.cx),
            size: self.cx.table.size(),
            is_single_shard: self.cx.settings.single_shard,
            has_sole_owner: owners.iter().all(|it| *it == owners[0] && *it != NodeIndex::NONE),
            owners: owners.into_boxed_slice(),
            setslot_replicas: nodes.iter().filter(|node| is_listener(node, me.id)).count(),
            migrating: open(&self.cx.table.open().migrating),
            importing: open(&self.cx.table.open().importing),
            arriving: import::hidden_slots(&self.cx),
            importers: self.jobs.importers().collect(),
            is_exporting: self.jobs.is_exporting(),
            has_slot_log: self.cx.slot_state().is_some(),
            held: by_log::held_slots(&self.cx),
            nodes: nodes.iter().map(|node| ViewNode::of(node)).collect(),
            preferred_endpoint_type: self.cx.settings.preferred_endpoint_type,
            allow_reads_when_down: self.cx.settings.allow_reads_when_down,
            allow_pubsubshard_when_down: self.cx.settings.allow_pubsubshard_when_down,
            report: Arc::new(ArcSwap::from_pointee(self.report())),
        }
    }

    /// Builds a report of the current state.
    #[must_use]
    pub fn report(&self) -> Report {
        Report::new(&self.cx.table, self.cx.settings.preferred_endpoint_type, self.info_text())
    }

    /// The text of CLUSTER INFO.
    fn info_text(&self) -> String {
        let mut assigned = 0;
        let mut pfail = 0;
        let mut fail = 0;
        for node in self.cx.table.iter() {
            assigned += node.slot_count;
            if node.has(NodeFlags::FAIL) {
                fail += node.slot_count;
            } else if node.has(NodeFlags::PFAIL) {
                pfail += node.slot_count;
            }
        }
        let mut text = format!(
            "cluster_state:{}\r\ncluster_slots_assigned:{assigned}\r\ncluster_slots_ok:{}\r\n\
             cluster_slots_pfail:{pfail}\r\ncluster_slots_fail:{fail}\r\n\
             cluster_known_nodes:{}\r\ncluster_size:{}\r\ncluster_current_epoch:{}\r\n\
             cluster_my_epoch:{}\r\n",
            if self.cx.is_ok() { "ok" } else { "fail" },
            assigned - pfail - fail,
            self.cx.table.node_count(),
            self.cx.table.size(),
            self.cx.current_epoch(),
            self.cx.table.primary_of(self.cx.table.me()).config_epoch,
        );
        if let Some(report) = &self.cx.member().report {
            let problem = report.problem.as_ref();
            let fields = [
                ("lacks", report.lacks()),
                ("problem", Some(report.problem_name().to_owned())),
                ("reason", problem.map(|problem| problem.reason())),
                ("remedy", problem.map(|problem| problem.remedy(true))),
                ("protocol", Some(report.protocol().to_string())),
                ("group", report.group.map(|group| group.to_string())),
                ("generation", Some(report.generation().to_string())),
            ];
            for (name, value) in fields {
                value.iter().for_each(|value| text += &format!("cluster_shard_{name}:{value}\r\n"));
            }
        }
        text += &self.log.info(&self.cx);
        self.bus.stats().push_fields(&mut text);
        text
    }

    /// Sets the counts that later reports show. `None` omits their fields.
    pub fn set_link_counts(&mut self, counts: Option<LinkCounts>) {
        self.bus.set_link_counts(counts);
    }

    /// The current contents of `nodes.conf`.
    #[must_use]
    pub fn saved_text(&self) -> String {
        let current = self.cx.current_epoch();
        let last_vote = self.cx.last_vote_epoch();
        let mut text = nodes_conf::render(&self.cx.table, current, last_vote);
        nodes_conf::add_hard_state(&mut text, self.cx.shard_hard_state());
        nodes_conf::add_moves(&mut text, &self.cx.table.open().arriving, &self.jobs.grants());
        nodes_conf::add_bus_port(&mut text, self.cx.settings.kept_bus_port());
        nodes_conf::add_lineage(&mut text, &self.cx.dataset.lineage);
        if self.cx.settings.deployment.needs_node_majority() {
            nodes_conf::add_node_majorities(&mut text, &self.cx.table);
        }
        nodes_conf::add_placement(&mut text, self.cx.placement(), self.databases.vote());
        text
    }

    #[must_use]
    pub fn my_id(&self) -> NodeId {
        self.cx.my_id()
    }

    #[must_use]
    pub fn table(&self) -> &NodeTable {
        &self.cx.table
    }

    #[must_use]
    pub fn current_epoch(&self) -> Epoch {
        self.cx.current_epoch()
    }

    #[must_use]
    pub fn placement(&self) -> &Arc<Placement> {
        self.cx.placement()
    }

    /// Whether no placement can have been chosen that takes keys from this primary without its
    /// knowledge. Only then may it delete the keys that it does not own.
    #[must_use]
    pub fn has_current_placement(&self, now: Millis) -> bool {
        let mut others =
            self.cx.table.iter().filter(|node| node.is_voter() && !node.is_me()).peekable();
        let is_confirmed =
            others.peek().is_none() || others.any(|node| node.gossip.has_sent_heartbeat);
        is_confirmed && self.cx.is_ok() && !self.lease.is_expired() && now < self.lease.until()
    }

    #[must_use]
    pub fn is_ok(&self) -> bool {
        self.cx.is_ok()
    }

    #[must_use]
    pub fn is_in_manual_failover(&self) -> bool {
        self.manual.is_running()
    }

    /// On a primary: the replica whose manual failover is in progress.
    #[must_use]
    pub fn successor(&self) -> Option<NodeId> {
        self.cx.successor()
    }

    /// Whether this node is a replica whose data has come from a primary of its shard.
    #[must_use]
    pub fn has_synced(&self) -> bool {
        self.cx.table.me().is_replica() && self.cx.dataset.has_synced()
    }

    /// The number of this primary's members that are applying a long command.
    #[must_use]
    pub fn busy_replicas(&self) -> usize {
        busy::count(&self.cx)
    }

    /// Whether this replica is not in sync although its link may be open: its primary has been
    /// silent for a node timeout, or it lags so far that it may not take over.
    #[must_use]
    pub fn is_out_of_sync(&self) -> bool {
        // Until a restarted primary serves, its floor is that of its previous process.
        let has_present_floor = self.cx.settings.deployment.enforces_floor()
            && self.cx.table.primary_of(self.cx.table.me()).gossip.healthy_at.is_some();
        self.cx.is_primary_silent() || (has_present_floor && self.is_below_floor())
    }

    /// The time and the offset of the latest frame from this replica's primary, unless the primary
    /// is marked PFAIL.
    #[must_use]
    pub fn latest_frame_of_primary(&self) -> Option<(Millis, u64)> {
        let primary = self.cx.table.get(self.cx.table.me().primary?)?;
        let frame = (primary.gossip.data_received, primary.gossip.replication_offset);
        (!primary.has(NodeFlags::PFAIL)).then_some(frame)
    }

    /// Whether this node is a replica that does not reach its primary's floor.
    pub(super) fn is_below_floor(&self) -> bool {
        floors::check_replica(&self.cx, self.cx.table.me()).is_err()
    }

    /// For how long this replica's data has been too old for an election.
    #[must_use]
    pub fn data_too_old_for(&self) -> Millis {
        self.cx.data_too_old_for()
    }

    /// The time until which this node may accept writes, on the clock passed to [`Machine::step`].
    #[must_use]
    pub fn lease(&self) -> Millis {
        self.lease.until()
    }

    /// The primary that this node has replaced, until enough nodes have confirmed that.
    #[must_use]
    pub fn unconfirmed_over(&self) -> Option<NodeId> {
        self.lease.unconfirmed_over()
    }

    /// Whether this primary awaits a confirmation that more than half of all nodes can give.
    pub(in crate::cluster) fn awaits_most_nodes(&self) -> bool {
        self.lease.awaits_most_nodes()
    }

    /// The number of nodes of which the node majority needs a share.
    pub(in crate::cluster) fn counted_nodes(&self) -> usize {
        removal::counted_nodes(&self.cx)
    }

    /// The shard member's latest report, if this node has `min-replicas-to-ack`.
    #[must_use]
    pub fn shard_report(&self) -> Option<&crate::shard::Report> {
        self.cx.member().report.as_ref()
    }

    /// The migrations of slots that this node knows of.
    #[must_use]
    pub fn jobs(&self) -> &Jobs {
        &self.jobs
    }

    /// The slot state at the end of this node's log, if the log records slots.
    #[must_use]
    pub fn slot_state(&self) -> Option<&Arc<SlotState>> {
        self.cx.slot_state()
    }

    /// The slots that this shard's log owns and another shard claims.
    #[must_use]
    pub fn slot_conflicts(&self) -> &SlotSet {
        self.log.conflicts()
    }

    /// The nodes that were forgotten less than `cluster-blacklist-ttl` ago.
    pub fn banned(&self) -> impl Iterator<Item = NodeId> {
        self.bus.banned()
    }

    /// This node's slots that are MIGRATING to a shard of which it knows no primary.
    #[must_use]
    pub fn slots_without_target(&self) -> SlotSet {
        claims::slots_without_target(&self.cx)
    }
}

#[cfg(test)]
impl ClusterView {
    /// The view of a new node that knows no other.
    pub(crate) fn of_new_node() -> ClusterView {
        let text = format!("{} 10.0.0.1:1@2 myself,master - 0 0 1 connected\n", "a".repeat(40));
        let saved = nodes_conf::parse(&text, Millis(1), false).expect("a valid file");
        let rng = crate::base::Rng::from_seed(1);
        Machine::new(crate::cluster::Settings::default(), saved, rng, Millis(1)).view()
    }

    /// A copy with other nodes and owners. Each run has its first slot and its owner's index.
    pub(crate) fn with(&self, me: usize, nodes: Vec<ViewNode>, runs: &[(Slot, usize)]) -> Self {
        let mut view = ClusterView { me: NodeIndex(me as u16), nodes, ..self.clone() };
        for &(first, owner) in runs {
            view.owners[first.index()..].fill(NodeIndex(owner as u16));
        }
        view
    }
}
