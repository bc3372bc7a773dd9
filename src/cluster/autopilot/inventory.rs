//! The inventory: a cluster's nodes and shards, as one poll shows them.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::poll::Poll;
use super::status::{Entry, Shape, Status};
use crate::base::{Millis, NodeId, Slot};

#[derive(Clone, Copy)]
pub(super) struct Member<'a> {
    /// The node's entry in its own table if it is live, and otherwise in the polling node's table.
    pub entry: &'a Entry,
    /// An entry with the node's hostname, if any table has one. Gossip carries no hostnames, so a
    /// node that joined after this one had gone knows only its address.
    pub named: &'a Entry,
    /// The node's status if the node is *live*: it has answered the poll, and the bus reaches it.
    pub live: Option<&'a Status>,
    /// How long the node has been *dead*: it is marked as failing, and does not answer the poll.
    pub dead_for: Option<Millis>,
    /// The node does not answer the poll, and another node answers under its name.
    pub is_displaced: bool,
    /// The node is dead, and is displaced or has been dead for `autopilot-replace-after`.
    pub is_lost: bool,
    /// The cluster needs this node: sorted by name and ignoring lost and displaced nodes, it is
    /// among the first [`Shape::nodes`]. The nodes after those are *surplus*.
    pub is_kept: bool,
}

/// A primary and its replicas. A new node is a shard of one, and so is a replica without a primary.
pub(super) struct Shard<'a> {
    pub primary: Member<'a>,
    /// The shard's nodes, including the primary, sorted by name.
    pub members: Vec<Member<'a>>,
    pub slots: usize,
    /// Other shards serve all slots, so any keys here are left from an earlier shard or migration.
    pub is_redundant: bool,
    /// The primary is lost. That includes a failed one that only its replica knows: gossip does not
    /// spread a node without an address.
    pub is_orphaned: bool,
}

impl<'a> Shard<'a> {
    pub fn name(&self) -> String {
        self.primary.named.name()
    }

    pub fn kept(&self) -> impl Iterator<Item = &Member<'a>> {
        self.members.iter().filter(|member| member.is_kept)
    }

    pub fn kept_in(&self, zone: &str) -> usize {
        self.kept().filter(|member| member.entry.zone == zone).count()
    }

    pub fn kept_replicas(&self) -> impl Iterator<Item = &'a Status> {
        self.kept().filter(|it| it.entry.id != self.primary.entry.id).filter_map(|it| it.live)
    }

    /// Whether the shard has slots, but no live primary.
    pub fn is_down(&self) -> bool {
        self.slots > 0 && self.primary.live.is_none()
    }

    /// Whether `node` has taken the name of a member.
    pub fn has_displaced_namesake(&self, node: &Entry) -> bool {
        self.members.iter().any(|member| member.is_displaced && has_name_of(node, member.named))
    }

    /// A replica that refuses its primary's log.
    pub fn foreign_replica(&self) -> Option<&'a Status> {
        let mut live = self.members.iter().filter_map(|member| member.live);
        live.find(|node| node.membership.as_ref().is_some_and(|it| it.has_foreign_primary))
    }

    /// Whether the shard has no slots or keys, and is not about to get any.
    pub fn is_unused(&self) -> bool {
        let is_obsolete = self.is_redundant && self.is_orphaned;
        let mut live = self.members.iter().filter_map(|member| member.live);
        self.slots == 0 && live.all(|it| is_obsolete || !(it.is_migrating || it.local.has_keys))
    }

    /// Why the shard is not *healthy*: a live node is not in sync, or the guarantee is not active.
    pub fn weakness(&self) -> Option<String> {
        let membership = self.primary.live.and_then(|it| it.membership.as_ref());
        self.members.iter().filter_map(|member| member.live).find_map(|node| {
            let is_listed = membership.is_none_or(|it| it.members.contains(&node.me.id));
            let problem = (node.local.is_loading.then_some("it is loading its dataset"))
                .or(node.local.link_problem.as_deref())
                .or(node.membership.as_ref().and_then(|it| it.problem.as_deref()))
                .or((!is_listed).then_some("it is not yet a member of its shard"))?;
            Some(format!("waiting for {}: {problem}", node.me.name()))
        })
    }
}

pub(super) struct Inventory<'a> {
    pub me: &'a Status,
    pub poll: &'a Poll,
    pub shape: Shape,
    /// All nodes in the polling node's table, sorted by name.
    pub members: Vec<Member<'a>>,
    /// The shards that the cluster is to have.
    pub targets: Vec<Shard<'a>>,
    pub others: Vec<Shard<'a>>,
}

impl<'a> Inventory<'a> {
    /// `dead_for` tells how long a dead node has been dead.
    pub fn new(
        me: &'a Status,
        poll: &'a Poll,
        dead_for: impl Fn(NodeId) -> Millis,
        replace_after: Millis,
    ) -> Self {
        let shape = me.local.shape.unwrap_or_default();
        let is_silent = |entry: &Entry| poll.get(entry.id).is_none();
        let named = |entry: &'a Entry| {
            let own = poll.get(entry.id).map(|it| &it.me);
            let others = poll.all().filter_map(|it| it.entry(entry.id));
            let mut known = [entry].into_iter().chain(others);
            own.or_else(|| known.find(|it| !it.hostname.is_empty())).unwrap_or(entry)
        };
        let has_namesake = |old: &'a Entry| {
            is_silent(old) && poll.all().any(|new| has_name_of(&new.me, named(old)))
        };
        // Nodes can swap addresses when they restart. So a node at another's address is a
        // replacement only if the cluster has enough nodes without the displaced ones.
        let remaining = me.entries().filter(|it| !has_namesake(it)).count();
        let member = |entry: &'a Entry| {
            let live = poll.get(entry.id).filter(|_| !entry.is_failing);
            let is_certain = !named(entry).hostname.is_empty() || remaining >= shape.nodes();
            let is_displaced = is_certain && has_namesake(entry);
            let dead_for = (entry.is_failing && is_silent(entry)).then(|| dead_for(entry.id));
            Member {
                entry: live.map_or(entry, |it| &it.me),
                named: named(entry),
                live,
                dead_for,
                is_displaced,
                is_lost: dead_for.is_some_and(|time| is_displaced || time >= replace_after),
                is_kept: false,
            }
        };
        let mut members: Vec<_> = me.entries().map(member).collect();
        members.sort_by_cached_key(|it| (sort_key(&it.named.name()), it.entry.id));
        let present = members.iter_mut().filter(|member| !member.is_lost && !member.is_displaced);
        present.take(shape.nodes()).for_each(|member| member.is_kept = true);
        let mut others = shards(&members);
        let targets = take_targets(&mut others, shape);
        Inventory { me, poll, shape, members, targets, others }
    }

    pub fn shards(&self) -> impl Iterator<Item = &Shard<'a>> {
        self.targets.iter().chain(&self.others)
    }

    pub fn live(&self) -> impl Iterator<Item = &'a Status> {
        self.members.iter().filter_map(|member| member.live)
    }

    /// The target shards that have fewer nodes than desired, not counting lost and surplus nodes.
    pub fn incomplete(&self) -> impl Iterator<Item = &Shard<'a>> {
        self.targets.iter().filter(|shard| shard.kept().count() < self.shape.shard_size())
    }

    /// Whether a shard with slots lacks a node, and `node` may have to fill that place.
    pub fn has_place_for(&self, node: NodeId) -> bool {
        self.members.iter().any(|member| member.entry.id == node && member.is_kept)
            && self.incomplete().any(|shard| shard.slots > 0)
    }

    /// The number of nodes that the shape still needs.
    pub fn missing(&self) -> usize {
        self.shape.nodes() - self.members.iter().filter(|member| member.is_kept).count()
    }

    /// Whether the cluster is new: no slot has an owner except slot 0, which the founder takes.
    pub fn is_forming(&self) -> bool {
        // Others may still list slots that the founder had announced, but lost in a crash.
        let others = self.live().flat_map(Status::entries).filter(|it| it.id != self.me.me.id);
        others.chain([&self.me.me]).flat_map(|it| &it.slots).all(|it| *it == (0, 0))
    }
}

/// Whether `new` has the name of `old`. If the bus has cleared the address of `old`, because
/// another node answered there, only the hostnames are compared.
fn has_name_of(new: &Entry, old: &Entry) -> bool {
    if old.ip.is_empty() { new.hostname == old.hostname } else { new.name() == old.name() }
}

/// Sorts numbers by their value, so that `node-9` precedes `node-10`.
fn sort_key(name: &str) -> Vec<(usize, Vec<u8>)> {
    let runs = name.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
    runs.map(|run| (if run[0].is_ascii_digit() { run.len() } else { 0 }, run.to_vec())).collect()
}

/// The shards, in the order of their primaries' names.
fn shards<'a>(members: &[Member<'a>]) -> Vec<Shard<'a>> {
    let by_id: BTreeMap<_, _> = members.iter().map(|it| (it.entry.id, it.entry)).collect();
    // Follow the chain of primaries: after a failover, a replica may still name the former primary.
    let head = |member: &Member<'a>| {
        let chain = std::iter::successors(Some(member.entry), |it| Some(*by_id.get(&it.primary?)?));
        chain.take(members.len()).find(|it| !it.is_replica).unwrap_or(member.entry).id
    };
    let heads: Vec<_> = members.iter().map(|member| (head(member), *member)).collect();
    let live = members.iter().filter_map(|member| member.live);
    let steady = live.filter(|it| !it.is_migrating && !it.has_open_slots && !it.lacks_quorum());
    let is_covered = steady.map(|it| it.me.slot_count()).sum::<usize>() == Slot::COUNT;
    let follows_unknown_failed_node = |node: &Status| {
        let primary = node.me.primary.and_then(|id| node.entry(id));
        primary.is_some_and(|it| it.is_failing && !by_id.contains_key(&it.id))
    };
    let shard = |&(id, primary): &(NodeId, Member<'a>)| Shard {
        primary,
        members: heads.iter().filter(|it| it.0 == id).map(|it| it.1).collect(),
        slots: primary.entry.slot_count(),
        is_redundant: primary.entry.slots.is_empty() && is_covered,
        is_orphaned: primary.is_lost || primary.live.is_some_and(follows_unknown_failed_node),
    };
    heads.iter().filter(|(head, member)| *head == member.entry.id).map(shard).collect()
}

/// Removes and returns the shards that the cluster is to have: those that need the fewest changes.
/// Among new nodes, it spreads the primaries over the zones, because a failover without the
/// guarantee needs a majority of the primaries.
fn take_targets<'a>(shards: &mut Vec<Shard<'a>>, shape: Shape) -> Vec<Shard<'a>> {
    let mut targets: Vec<Shard<'a>> = Vec::new();
    while targets.len() < usize::from(shape.shards) {
        let is_usable = |(_, it): &(usize, &Shard<'a>)| {
            let has_primary = !it.primary.is_lost && !it.primary.entry.is_replica;
            it.slots > 0 || (has_primary && it.kept().next().is_some())
        };
        let rank = |(_, it): &(usize, &Shard<'a>)| {
            let zone = &it.primary.entry.zone;
            let in_zone = targets.iter().filter(|other| other.primary.entry.zone == *zone).count();
            (Reverse((it.slots > 0, it.kept().count(), it.slots)), in_zone)
        };
        let best = shards.iter().enumerate().filter(is_usable).min_by_key(rank);
        let Some((at, _)) = best else { break };
        targets.push(shards.remove(at));
    }
    targets
}

#[cfg(test)]
mod tests {
    #[test]
    fn names_sort_by_the_values_of_their_numbers() {
        let names = ["a-2.x:1", "a-10.x:1", "b-1:9", "b-1:10", "10.0.0.9:1", "10.0.0.10:1"];
        assert!(names.is_sorted_by_key(|name| super::sort_key(name)));
    }
}
