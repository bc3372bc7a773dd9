//! A poll: the answers of the seeds and of the known nodes in one round.

use std::collections::{BTreeMap, BTreeSet};

use super::status::{Entry, Status};
use super::step::Step;
use crate::base::NodeId;

#[derive(Clone, Debug, Default)]
pub struct Poll {
    answers: BTreeMap<NodeId, Status>,
    /// The IP addresses at which the nodes answered.
    found_at: BTreeMap<NodeId, String>,
    /// For each address or name without an answer, that address and the reason.
    pub silent: Vec<String>,
}

impl Poll {
    pub fn add(&mut self, ip: &str, mut status: Status) {
        if status.me.ip.is_empty() {
            ip.clone_into(&mut status.me.ip);
        }
        // Count the node as silent: whether it has keys is unknown until it has finished loading.
        if status.local.is_loading && status.is_empty() {
            return self.silent.push(format!("{}: it is loading", status.me.name()));
        }
        self.found_at.insert(status.me.id, ip.to_owned());
        self.answers.insert(status.me.id, status);
    }

    #[must_use]
    pub fn get(&self, id: NodeId) -> Option<&Status> {
        self.answers.get(&id)
    }

    /// The answers, in the order of the nodes' IDs.
    pub fn all(&self) -> impl ExactSizeIterator<Item = &Status> {
        self.answers.values()
    }

    /// Whether a node has answered, or an answering node reaches it on the bus.
    pub(super) fn reaches(&self, id: NodeId) -> bool {
        self.get(id).is_some() || self.all().any(|node| node.reaches(id))
    }

    /// Whether a node is *dead*: this entry marks it as failing, and no answering node reaches it.
    pub(super) fn is_dead(&self, entry: &Entry) -> bool {
        entry.is_failing && !self.reaches(entry.id)
    }

    /// The first address without an answer, with its error.
    pub(super) fn first_silence(&self) -> Option<String> {
        self.silent.first().cloned()
    }

    /// A node's `autopilot-host`. For a silent node, that is the host that the answering nodes
    /// remember. The coordinator's record is the latest, because it polls all nodes.
    pub(super) fn host_of(&self, id: NodeId) -> Option<&str> {
        let remembered = || {
            let witnesses = self.all().filter(|node| node.local.hosts.contains_key(&id));
            let is_coordinator = |it: &&Status| matches!(it.me.slots.first(), Some((0, _)));
            witnesses.max_by_key(is_coordinator)?.local.hosts.get(&id)
        };
        let host = self.get(id).map(|node| &node.local.host).or_else(remembered)?;
        (!host.is_empty()).then_some(host.as_str())
    }

    /// The step that sends a MEET to the address at which `node` answered.
    pub(super) fn meeting(&self, node: &Status) -> Step {
        let ip = self.found_at[&node.me.id].clone();
        Step::Meet { ip, port: node.me.port, bus_port: node.me.bus_port }
    }

    /// Groups the nodes that are not empty. Nodes whose tables share a node form one cluster.
    #[must_use]
    pub fn clusters(&self) -> Vec<Vec<&Status>> {
        let mut clusters: Vec<(BTreeSet<NodeId>, Vec<&Status>)> = Vec::new();
        for status in self.all().filter(|status| !status.is_empty()) {
            let listed: BTreeSet<_> = status.entries().map(|entry| entry.id).collect();
            let mut joined = (listed.clone(), Vec::new());
            for (ids, nodes) in clusters.extract_if(.., |it| !it.0.is_disjoint(&listed)) {
                joined.0.extend(ids);
                joined.1.extend(nodes);
            }
            joined.1.push(status);
            clusters.push(joined);
        }
        clusters.into_iter().map(|cluster| cluster.1).collect()
    }

    /// Whether the node `me` needs to poll only itself and its coordinator: it is in a shard with
    /// slots, it sees no failure or broken link, and another node coordinates. This keeps the
    /// polling traffic of an idle cluster linear in the number of nodes. The few nodes of a cache
    /// on one shard always poll each other, because any of them may have to restart it. A node
    /// that would step aside has to count the steady nodes.
    #[must_use]
    pub fn suffices_for(&self, me: NodeId) -> bool {
        self.get(me).is_some_and(|me| {
            me.is_in_shard_with_slots()
                && !me.local.deployment().restarts_empty()
                && !me.local.is_stalling
                && me.others.iter().all(|entry| entry.is_connected && !entry.is_failing)
                && self.coordinator_of(me).is_some_and(|it| it.me.id != me.me.id)
        })
    }

    /// The coordinator that `node` names, if it considers itself the coordinator and knows `node`.
    pub(super) fn coordinator_of(&self, node: &Status) -> Option<&Status> {
        let named = self.get(node.coordinator()?.id)?;
        let is_active = named.local.shape.is_some() && named.coordinator()?.id == named.me.id;
        (is_active && named.entry(node.me.id).is_some()).then_some(named)
    }
}
