//! The checker of `blocked`: the simulator must confirm the cause that each node names.

use std::collections::BTreeSet;

use protocols::base::{NodeId, Slot};
use protocols::cluster::migration::Stage;

use super::Fleet;
use super::checkers::latest_lists;
use crate::shared::Deployment;
use crate::shared::store::{Store, has_lost_quorum};

type Loss = Option<&'static str>;

/// The part of `text` between two markers.
fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    Some(text.strip_prefix(start)?.split_once(end)?.0)
}

impl Fleet {
    /// A node's `autopilot_reason`.
    pub fn reason(&self, node: usize) -> String {
        let instance = &self.instances[node];
        instance.driver.verdict(instance.shape).map(|it| it.reason()).unwrap_or_default()
    }

    /// What the faults have destroyed, if every running node names a loss that has happened, and
    /// for which the manual lets the cluster wait for an operator.
    pub fn loss(&self) -> Loss {
        let losses = self.world.running().into_iter().map(|node| self.confirm(&self.reason(node)));
        losses.min().flatten()
    }

    /// The loss that confirms an `autopilot_reason`.
    pub fn confirm(&self, reason: &str) -> Loss {
        let nodes = 0..self.world.nodes.len();
        if let Some(name) = between(reason, "the primary ", " is down or unreachable") {
            self.named(name).find_map(|node| self.loss_of_primary(node))
        } else if let Some(name) = between(reason, "in the shard of ", ", ") {
            self.named(name)
                .filter(|it| self.protects_data(*it))
                .find_map(|it| self.loss_of_shard(it))
        } else if let Some(name) = between(reason, "", " has granted slots to a shard") {
            let is_target =
                |node: &usize| self.named(name).any(|source| self.awaits(source, *node));
            nodes.filter(is_target).find_map(|node| self.loss_of_shard(node))
        } else if reason.contains(" slots have no owner") {
            nodes
                .filter(|node| self.had_unserved_slot(*node))
                .find_map(|it| self.loss_of_primary(it))
        } else {
            None
        }
    }

    /// The primary of a shard that has the write guarantee and no loss, but no leader either.
    pub fn intact_shard_without_leader(&self) -> Option<usize> {
        self.owners().into_iter().find(|node| {
            let member = &self.world.stored(*node).member;
            self.setup.acks > 0
                && member.leader_term().is_none()
                && self.loss_of_shard(*node).is_none()
        })
    }

    /// The nodes that have this name in some table.
    fn named(&self, name: &str) -> impl Iterator<Item = usize> {
        let mut ids = BTreeSet::new();
        for node in self.world.running() {
            ids.extend(self.status(node).entries().filter(|it| it.name() == name).map(|it| it.id));
        }
        ids.into_iter().filter_map(|id| self.world.find(id))
    }

    fn gone(&self) -> BTreeSet<NodeId> {
        let gone = (0..self.world.nodes.len()).filter(|it| self.world.nodes[*it].is_retired);
        gone.map(|it| self.world.stored(it).me).collect()
    }

    /// The nodes that own slots in a node's table.
    fn voters_of(&self, node: usize) -> BTreeSet<NodeId> {
        self.world.machine(node).table().iter().filter(|it| it.is_voter()).map(|it| it.id).collect()
    }

    /// A primary, or its predecessor while its election is unconfirmed. It cannot vote until then.
    fn confirmed_primary(&self, id: NodeId) -> NodeId {
        let machine = self.world.find(id).and_then(|it| self.world.nodes[it].machine.as_ref());
        machine.and_then(|it| it.unconfirmed_over()).unwrap_or(id)
    }

    /// Whether a node last had a slot that no running node claims.
    fn had_unserved_slot(&self, node: usize) -> bool {
        let Some(view) = &self.world.nodes[node].view else { return false };
        let owners = self.owners();
        let is_served = |slot| {
            owners.iter().any(|it| self.world.machine(*it).table().me().slots.contains(slot))
        };
        let log = self.world.stored(node).member.slot_state();
        let has = |slot| view.is_mine(slot) || log.is_some_and(|it| it.owned.contains(slot));
        Slot::all().any(|slot| has(slot) && !is_served(slot))
    }

    /// Whether `source` has granted slots to the shard of `target`, and needs its decision.
    fn awaits(&self, source: usize, target: usize) -> bool {
        let id = self.world.stored(target).me;
        let Some(machine) = &self.world.nodes[source].machine else { return false };
        machine.jobs().iter().any(|job| job.stage == Stage::Unsettled && job.target == id)
    }

    /// Whether a running primary has slots, or its shard has keys or must decide a transfer.
    fn protects_data(&self, node: usize) -> bool {
        let world = &self.world;
        let holds_data = |it: usize| {
            world.is_up(it) && !world.stored(it).data.keys.is_empty()
                || world.running().into_iter().any(|source| self.awaits(source, it))
        };
        world.is_up(node)
            && (world.slot_count(node) > 0 || world.shard_of(node).into_iter().any(holds_data))
    }

    /// Why no node can replace a primary, if it is gone.
    fn loss_of_primary(&self, node: usize) -> Loss {
        self.world.nodes[node].is_retired.then(|| self.loss_of_shard(node))?
    }

    fn loss_of_shard(&self, node: usize) -> Loss {
        let world = &self.world;
        if self.setup.is_cache() {
            let is_stuck = world.running().into_iter().any(|it| self.sees_no_majority(it));
            return is_stuck.then_some("most primaries lost, and not replaced");
        }
        let gone = self.gone();
        let lacks_majority = |it: usize| {
            let voters = self.voters_of(it);
            let lost = voters.iter().filter(|id| gone.contains(&self.confirmed_primary(**id)));
            !voters.is_empty() && 2 * lost.count() >= voters.len()
        };
        let own = world.stored(node);
        let mut shard: Vec<_> = world.shard_of(node);
        shard.retain(|it| world.is_up(*it) && !has_left_group_of(world.stored(*it), own));
        shard.retain(|it| !self.has_only_stray_keys(*it));
        let shard: Vec<_> = shard.into_iter().map(|it| world.stored(it)).collect();
        match latest_lists(&shard) {
            _ if shard.iter().all(|it| it.data.lineage() != own.data.lineage()) => {
                Some("all copies lost")
            }
            Some(lists) if !lists.can_commit_without(&gone) => Some("write quorum lost"),
            _ if self.setup.acks > 0 && has_lost_quorum(&shard) => Some("election quorum lost"),
            None if world.running().into_iter().any(lacks_majority) => Some("most primaries lost"),
            _ => None,
        }
    }

    /// Whether a node has left its shard, and has then loaded that shard's keys from an old file.
    /// It is no member, so it cannot replace the primary.
    fn has_only_stray_keys(&self, node: usize) -> bool {
        let me = self.world.machine(node).table().me();
        let keys = self.world.key_slots(node);
        me.is_primary()
            && me.slots.is_empty()
            && !keys.is_empty()
            && keys.without(&self.world.plane.old_keys).is_empty()
    }

    /// Whether a node knows of no majority of primaries that run or have a namesake. A partition
    /// looks the same, so even a cache waits for an operator. A sharded cache also waits with at
    /// most half of all nodes, and does not wait if most nodes can take over.
    fn sees_no_majority(&self, node: usize) -> bool {
        let voters = self.voters_of(node);
        let gone = self.gone();
        let lost = &voters & &gone;
        let missing = lost.iter().filter(|id| !self.has_namesake(**id)).count();
        let table = self.world.machine(node).table();
        let members = table.iter().filter(|it| table.primary_of(it).is_voter());
        let mut live = members.filter(|it| !gone.contains(&it.id));
        let has_successor = live.any(|it| it.primary.is_some_and(|id| lost.contains(&id)));
        let status = self.status(node);
        let running = status.entries().filter(|it| !gone.contains(&it.id)).count();
        let has_most_nodes = 2 * running > status.counted_nodes;
        if status.local.has_node_majority && !lost.is_empty() && !has_most_nodes {
            return true;
        }
        let takes_over =
            has_successor && lost.len() < voters.len() && self.apply_node_majority(&lost);
        missing > 0 && 2 * missing >= voters.len() && !takes_over
    }

    /// Whether all running nodes apply the node majority rule, and one has heard that from each
    /// of these lost primaries.
    fn apply_node_majority(&self, lost: &BTreeSet<NodeId>) -> bool {
        let running = Vec::from_iter(self.world.running().into_iter().map(|it| self.status(it)));
        let applies_rule = |id: &NodeId| {
            running.iter().filter_map(|it| it.entry(*id)).any(|entry| entry.has_node_majority)
        };
        running.iter().all(|it| it.local.has_node_majority) && lost.iter().all(applies_rule)
    }

    /// Whether a running node has the name under which the others know a lost one.
    fn has_namesake(&self, id: NodeId) -> bool {
        let world = &self.world;
        let old = world.find(id).expect("a node of this fleet");
        let running = world.running();
        if self.setup.has_hostnames {
            return running.iter().any(|new| self.instances[old].name == self.instances[*new].name);
        }
        let ip = &world.nodes[old].ip;
        let mut entries = running.iter().filter_map(|it| world.machine(*it).table().get(id));
        entries.any(|it| it.gossip.address.ip == *ip)
            && running.iter().any(|new| world.nodes[*new].ip == *ip)
    }
}

/// Whether a node has recorded its exit from the group of `member`. Its log is then no copy.
fn has_left_group_of(node: &Store, member: &Store) -> bool {
    node.member
        .final_hard_state()
        .group
        .former(member.member.final_hard_state().group.id())
        .is_some()
}
