//! Hosts: the machines on which several nodes run and fail together, and the checker of a cache
//! that loses one.

use protocols::base::{Millis, NodeId, Slot};
use protocols::cluster::survival::{Cluster, Node, Outcome, Rule, Shard};

use super::Fleet;
use crate::shared::{Deployment, POLL};

/// The time within which a sharded cache must serve without a host.
const SERVES_WITHIN: Millis = Millis::from_secs(15);
/// Longer than any run. [`Fleet::end_mishaps`] ends such a pause.
const FOR_GOOD: Millis = Millis::from_secs(3600);

/// The ways in which a host is lost. Each lasts until [`Fleet::end_mishaps`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostLoss {
    Killed,
    Isolated,
    Paused,
}

impl HostLoss {
    pub const ALL: [HostLoss; 3] = [HostLoss::Killed, HostLoss::Isolated, HostLoss::Paused];
}

impl Fleet {
    pub fn host_of(&self, node: usize) -> usize {
        self.instances[node].host
    }

    /// The nodes of a host that run or will restart.
    pub fn nodes_on(&self, host: usize) -> Vec<usize> {
        self.present().into_iter().filter(|node| self.host_of(*node) == host).collect()
    }

    /// The number of running primaries with slots on a host.
    pub fn primaries_on(&self, host: usize) -> usize {
        self.owners().into_iter().filter(|node| self.host_of(*node) == host).count()
    }

    pub fn pause_host(&mut self, host: usize, span: Millis) {
        self.nodes_on(host).into_iter().for_each(|node| self.world.pause(node, span));
    }

    /// Kills the nodes of a host, which start again after `downtime`.
    pub fn restart_host(&mut self, host: usize, downtime: Millis) {
        self.nodes_on(host).into_iter().for_each(|node| self.world.crash_for(node, downtime));
    }

    pub fn lose_host(&mut self, host: usize, loss: HostLoss) {
        let nodes = self.nodes_on(host);
        let world = &mut self.world;
        world.note(format!("fault: host {host} with the nodes {nodes:?} is {loss:?}"));
        // Nodes that are down stay down, because a new process would not be paused.
        world.absent.extend(&nodes);
        match loss {
            HostLoss::Killed => nodes.into_iter().for_each(|node| world.crash(node)),
            HostLoss::Isolated => world.cut_off(&nodes, &world.present()),
            HostLoss::Paused => self.pause_host(host, FOR_GOOD),
        }
    }

    /// The outcome that the survival rules predict for the loss of these nodes, by the newest table
    /// of another node. A node that is restarting counts as live.
    pub fn predict_loss(&self, lost: &[usize]) -> Outcome {
        let survivors = self.world.running().into_iter().filter(|node| !lost.contains(node));
        let table = survivors.map(|node| self.world.machine(node).table()).max_by_key(|table| {
            table.iter().filter(|it| it.is_voter()).map(|it| it.config_epoch.0).sum::<u64>()
        });
        let table = table.expect("a node survives");
        let node = |id: NodeId| {
            let found = self.world.find(id).filter(|it| !self.world.nodes[*it].is_retired);
            Node::new((), found.is_some_and(|it| !lost.contains(&it)))
        };
        let known = table.iter().filter(|it| !it.is_handshake());
        let (primaries, mut others): (Vec<_>, Vec<_>) = known.partition(|it| it.is_voter());
        let mut shards = Vec::new();
        for primary in primaries {
            // After a failover, a replica may still name the former primary.
            let replicas =
                others.extract_if(.., |it| table.primary_of(table.primary_of(it)).id == primary.id);
            let replicas = replicas.map(|it| node(it.id)).collect();
            shards.push(Shard { primary: node(primary.id), replicas });
        }
        let rule = Rule::of(self.setup.deployment());
        Cluster { rule, shards, spares: others.iter().map(|it| node(it.id)).collect() }.outcome()
    }

    /// Loses a host. Fails unless the other hosts serve every slot in time, the survival rules have
    /// predicted that, and each shard with a synced replica on them keeps its keys. Returns how
    /// long that took, or `None` without a fault if the host has all primaries.
    pub fn check_loss_of_host(&mut self, host: usize, loss: HostLoss) -> Option<Millis> {
        if self.primaries_on(host) == self.owners().len().max(self.shape.shards.into()) {
            return None;
        }
        let copies = self.copies_outside(host);
        // While the shape changes, a slot may move to another shard.
        let mut counts = self.owners().into_iter().map(|node| self.world.slot_count(node));
        let share = Slot::COUNT / usize::from(self.shape.shards);
        let is_migrating = counts.any(|count| count.abs_diff(share) * 50 > share);
        let lineages =
            self.world.primaries().into_iter().map(|it| self.world.stored(it).data.lineage());
        let targets = Vec::from_iter(lineages.filter(|_| is_migrating));
        let prediction = self.predict_loss(&self.nodes_on(host));
        self.lose_host(host, loss);
        let since = self.world.now;
        // Until then, a lease may rest on the lost host's grants.
        self.run(self.world.settings.node_timeout);
        while !self.serves_without(host) {
            if self.world.now.since(since) > SERVES_WITHIN {
                self.fail(&format!("slots are not served without host {host}"));
            }
            self.run(Millis(10 * POLL.0));
        }
        if let Some(cause) = prediction.cause() {
            self.fail(&format!("the cache serves without host {host}, against {cause:?}"));
        }
        for (slot, lineage) in copies {
            let mut serving = self.owners().into_iter().filter(|it| self.serves_outside(host, *it));
            let has_slot = |it: &usize| self.world.machine(*it).table().me().slots.contains(slot);
            let owner = serving.find(has_slot).expect("all slots are served");
            let found = self.world.stored(owner).data.lineage();
            if found != lineage && !targets.contains(&found) {
                self.fail(&format!("slot {slot} has lost its keys, although a replica had them"));
            }
        }
        Some(self.world.now.since(since))
    }

    /// Breaks the link between the two hosts other than `host`, until [`Fleet::end_mishaps`].
    pub fn cut_link_opposite(&mut self, host: usize) {
        let [one, other] = [1, 2].map(|step| self.nodes_on((host + step) % 3));
        self.world.note(format!("fault: the nodes {one:?} do not reach the nodes {other:?}"));
        self.world.cut_off(&one, &[one.clone(), other].concat());
    }

    /// Fails unless each node of a host soon routes every slot to a primary that accepts writes,
    /// as its gateway needs. Returns how long that took.
    pub fn check_gateways_of_host(&mut self, host: usize) -> Millis {
        let since = self.world.now;
        while !self.nodes_on(host).into_iter().all(|node| self.routes_all_slots(node)) {
            if self.world.now.since(since) > SERVES_WITHIN {
                self.fail(&format!("slots are not served through host {host}"));
            }
            self.run(Millis(10 * POLL.0));
        }
        self.world.now.since(since)
    }

    fn routes_all_slots(&self, node: usize) -> bool {
        if !self.world.is_up(node) {
            return false;
        }
        let served = self.world.machine(node).table().iter().filter_map(|known| {
            let owner = self.world.find(known.id).filter(|it| self.accepts_writes(*it))?;
            Some(known.slots.intersection(&self.world.machine(owner).table().me().slots))
        });
        served.map(|slots| slots.iter().count()).sum::<usize>() == Slot::COUNT
    }

    /// For each synced replica on another host: a slot of its shard, and the lineage of its log.
    fn copies_outside(&self, host: usize) -> Vec<(Slot, Option<u64>)> {
        let mut copies = Vec::new();
        for node in self.world.running().into_iter().filter(|node| self.host_of(*node) != host) {
            let store = self.world.stored(node);
            let Some(primary) = store.upstream.filter(|it| self.world.is_up(*it)) else { continue };
            let is_linked = store.link.iter().any(|link| link.is_up());
            let is_valid = self.world.machine(node).data_too_old_for() == Millis::ZERO;
            let lineage = store.data.lineage();
            if is_linked && is_valid && self.world.stored(primary).data.lineage() == lineage {
                let slot = self.world.machine(primary).table().me().slots.iter().next();
                copies.extend(slot.map(|slot| (slot, lineage)));
            }
        }
        copies
    }

    fn serves_without(&self, host: usize) -> bool {
        let serving = self.owners().into_iter().filter(|node| self.serves_outside(host, *node));
        serving.map(|node| self.world.slot_count(node)).sum::<usize>() == Slot::COUNT
    }

    /// Whether a primary on another host accepts writes.
    fn serves_outside(&self, host: usize, node: usize) -> bool {
        self.host_of(node) != host && self.accepts_writes(node)
    }

    fn accepts_writes(&self, node: usize) -> bool {
        self.world.takes_writes(node) && !self.world.nodes[node].writes_paused
    }
}
