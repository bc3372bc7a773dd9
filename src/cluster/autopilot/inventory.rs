//! The inventory: a cluster's nodes and shards, as one poll shows them.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::names::{has_replacement, may_replace, named, sort_key};
use super::place::{Domain, Level, Overlap, Place};
use super::poll::Poll;
use super::status::{Entry, Shape, Status};
use super::{cleanup, kept};
use crate::base::{Millis, NodeId, Slot};

#[derive(Clone, Copy)]
pub(super) struct Member<'a> {
    /// The node's entry in its own table if it is live, and otherwise in the polling node's table.
    pub entry: &'a Entry,
    /// An entry with the node's hostname, see [`named`].
    pub named: &'a Entry,
    /// The node's status if the node is *live*: it has answered the poll, and the bus reaches it.
    pub live: Option<&'a Status>,
    /// How long the node has been dead, see [`Poll::is_dead`].
    pub dead_for: Option<Millis>,
    /// The node does not answer the poll, and a new node answers under its name.
    pub is_displaced: bool,
    /// The node is dead, and is displaced or has been dead for `autopilot-replace-after`. A cache
    /// does not wait that long for a surplus node, see [`cleanup::gives_up_surplus`].
    pub is_lost: bool,
    /// The node is one of the [`Shape::nodes`] that the cluster needs, see [`kept`]. It is neither
    /// lost nor displaced. The other nodes are *surplus*.
    pub is_kept: bool,
}

impl<'a> Member<'a> {
    /// Only a live node reports its host.
    pub fn place(&self) -> Place<'a> {
        self.live.map_or(Place { zone: &self.entry.zone, host: "" }, Place::of)
    }

    pub fn is_live(&self) -> bool {
        self.live.is_some()
    }

    pub fn is_dead(&self) -> bool {
        self.dead_for.is_some()
    }

    /// Whether the node is surplus, and has no slots.
    pub fn is_idle_surplus(&self) -> bool {
        !self.is_kept && !self.entry.has_slots()
    }

    /// Whether the node is absent, but keeps its place.
    pub fn is_awaited(&self) -> bool {
        !self.is_live() && !self.is_lost
    }
}

/// A primary and its replicas. A new node is a shard of one, and so is a replica without a primary.
pub(super) struct Shard<'a> {
    pub primary: Member<'a>,
    /// The shard's nodes, including the primary, sorted by name.
    pub members: Vec<Member<'a>>,
    pub slots: usize,
    /// Steady primaries of other shards serve all slots, so any keys here are left from an earlier
    /// shard or migration. In a new cluster, slot 0 stands for all slots.
    is_redundant: bool,
    /// The primary has no quorum, and a live node has left its group. So it has missed the reset of
    /// its shard, and perhaps the end of the migration that had drained it.
    is_remnant: bool,
}

impl<'a> Shard<'a> {
    pub fn name(&self) -> String {
        self.primary.named.name()
    }

    pub fn has_slots(&self) -> bool {
        self.slots > 0
    }

    pub fn live(&self) -> impl Iterator<Item = &'a Status> {
        self.members.iter().filter_map(|member| member.live)
    }

    /// The live replicas.
    pub fn replicas(&self) -> impl Iterator<Item = &'a Status> {
        self.live().filter(|node| node.me.is_replica)
    }

    pub fn lost(&self) -> impl Iterator<Item = NodeId> {
        self.members.iter().filter_map(|member| member.is_lost.then_some(member.entry.id))
    }

    pub fn has_lost(&self, id: NodeId) -> bool {
        self.lost().any(|lost| lost == id)
    }

    pub fn kept(&self) -> impl Iterator<Item = &Member<'a>> {
        self.members.iter().filter(|member| member.is_kept)
    }

    /// How many kept members share the zone and the host of `place`.
    pub fn kept_in(&self, place: Place<'_>) -> Overlap {
        place.overlap_with(self.kept().map(Member::place))
    }

    /// The primary's host or zone, if the shard has kept replicas and all of them are there too.
    pub fn only_domain(&self, level: Level) -> Option<Domain<'a>> {
        let domain = self.primary.place().domain(level);
        let is_confined = self.kept().all(|member| domain.contains(member.place()));
        (domain.is_known() && is_confined && self.kept().count() > 1).then_some(domain)
    }

    pub fn kept_replicas(&self) -> impl Iterator<Item = &'a Status> {
        self.kept().filter(|it| it.entry.id != self.primary.entry.id).filter_map(|it| it.live)
    }

    /// Whether the shard has slots, but no live primary.
    pub fn is_down(&self) -> bool {
        self.slots > 0 && self.primary.live.is_none()
    }

    /// Whether `node` has taken the name of a member.
    pub fn has_displaced_namesake(&self, node: &Status) -> bool {
        self.members.iter().any(|member| member.is_displaced && may_replace(node, member.named))
    }

    /// Whether the shard lacks a primary or a quorum, or has a replica of another group.
    fn is_broken(&self) -> bool {
        let Some(primary) = self.primary.live else { return self.primary.is_lost };
        self.replicas().any(|replica| primary.has_left_group_of(replica))
            || self.primary.entry.is_replica
            || self.live().any(|node| node.lacks_quorum() || node.has_foreign_primary())
    }

    /// Whether the shard is broken, and other shards serve all slots. Its replicas' keys are then
    /// obsolete, and their deletion may never arrive.
    pub fn is_disposable(&self) -> bool {
        self.is_redundant && self.is_broken()
    }

    /// Whether the shard is empty, and no other depends on it. Unless steady primaries serve all
    /// slots, a group may owe a source the decision about a grant.
    pub fn is_unused(&self) -> bool {
        self.is_empty() && (self.is_redundant || self.live().all(|node| node.group().is_none()))
    }

    /// Whether the shard has no slots or keys, and is not about to get any.
    pub fn is_empty(&self) -> bool {
        let mut holders = self.live().filter(|node| node.is_migrating || node.local.has_keys);
        !self.has_slots()
            && holders.all(|node| (node.me.is_replica || self.is_remnant) && self.is_disposable())
    }

    /// Why the shard is not *healthy*: a live node is not in sync, or the guarantee is not active.
    pub fn weakness(&self) -> Option<String> {
        let membership = self.primary.live.and_then(|it| it.membership.as_ref());
        self.live().find_map(|node| {
            let is_listed = membership.is_none_or(|it| it.members.contains(&node.me.id));
            let entry = self.primary.live.and_then(|primary| primary.entry(node.me.id));
            let is_silent = entry.is_some_and(|entry| entry.is_failing);
            let problem = (node.local.is_loading.then_some("it is loading its dataset"))
                .or(node.local.link_problem.as_deref())
                .or(node.shard_problem())
                .or(is_silent.then_some("its primary does not reach it"))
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
        // Nodes can swap addresses when they restart. So a node at another's address is a
        // replacement only if the cluster has enough nodes without the displaced ones.
        let remaining = me.entries().filter(|entry| !has_replacement(me, poll, entry)).count();
        let mut members = Vec::new();
        for entry in me.entries() {
            let live = if entry.is_failing { None } else { poll.get(entry.id) };
            let named = named(poll, entry);
            let is_certain = !named.hostname.is_empty() || remaining >= shape.nodes();
            let is_displaced = is_certain && has_replacement(me, poll, entry);
            let dead_for = poll.is_dead(entry).then_some(dead_for(entry.id));
            let is_lost = dead_for >= Some(if is_displaced { Millis::ZERO } else { replace_after });
            let entry = live.map_or(entry, |node| &node.me);
            members.push(Member {
                entry,
                named,
                live,
                dead_for,
                is_displaced,
                is_lost,
                is_kept: false,
            });
        }
        members.sort_by_cached_key(|it| (sort_key(&it.named.name()), it.entry.id));
        let present = members.iter_mut().filter(|member| !member.is_lost && !member.is_displaced);
        kept::mark(present.collect(), shape.nodes(), poll);
        if cleanup::gives_up_surplus(me, &members) {
            members.iter_mut().for_each(|it| it.is_lost |= it.is_dead() && it.is_idle_surplus());
        }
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

    /// The shards with slots.
    pub fn owners(&self) -> impl Iterator<Item = &Shard<'a>> {
        self.shards().filter(|shard| shard.has_slots())
    }

    /// The live primaries with slots.
    pub fn live_owners(&self) -> impl Iterator<Item = &'a Status> {
        self.live().filter(|node| node.me.has_slots())
    }

    /// A node's entries in the tables of the live nodes.
    pub fn entries_of(&self, id: NodeId) -> impl Iterator<Item = &'a Entry> {
        self.live().filter_map(move |node| node.entry(id))
    }

    /// Whether the member list of a live primary with slots names `node`.
    pub fn is_listed_by_owner(&self, node: &Status) -> bool {
        let mut lists = self.live_owners().flat_map(|owner| &owner.membership);
        lists.any(|list| list.listed.contains(&node.me.id))
    }

    pub fn is_kept(&self, id: NodeId) -> bool {
        self.members.iter().any(|member| member.entry.id == id && member.is_kept)
    }

    /// Whether all live nodes apply the node majority rule.
    pub fn has_node_majority(&self) -> bool {
        self.live().all(|node| node.local.has_node_majority)
    }

    pub fn has_enough_live_nodes(&self) -> bool {
        self.live().count() >= self.shape.nodes()
    }

    pub fn lacks_shard(&self) -> bool {
        self.targets.len() < self.shape.shards.into()
    }

    /// The target shards that have fewer nodes than desired, not counting lost and surplus nodes.
    pub fn incomplete(&self) -> impl Iterator<Item = &Shard<'a>> {
        self.targets.iter().filter(|shard| shard.kept().count() < self.shape.shard_size())
    }

    /// Whether a shard with slots lacks a node, and `node` may have to fill that place.
    pub fn has_place_for(&self, node: NodeId) -> bool {
        self.is_kept(node) && self.incomplete().any(Shard::has_slots)
    }

    /// The number of nodes that the shape still needs.
    pub fn missing(&self) -> usize {
        self.shape.nodes() - self.members.iter().filter(|member| member.is_kept).count()
    }

    /// Whether the cluster is new: no slot has an owner except slot 0, which the founder takes.
    pub fn is_forming(&self) -> bool {
        is_forming(&self.members)
    }
}

fn is_forming(members: &[Member<'_>]) -> bool {
    let mut entries = members.iter().filter_map(|member| member.live).flat_map(Status::entries);
    entries.all(|entry| matches!(entry.slots[..], [] | [(0, 0)]))
}

/// The shards, in the order of their primaries' names.
fn shards<'a>(members: &[Member<'a>]) -> Vec<Shard<'a>> {
    let by_id: BTreeMap<_, _> = members.iter().map(|it| (it.entry.id, it)).collect();
    let mut by_head: BTreeMap<NodeId, Vec<Member<'a>>> = BTreeMap::new();
    let is_forming = is_forming(members);
    let mut served = 0;
    for member in members {
        by_head.entry(head(member, &by_id)).or_default().push(*member);
        // A restarted primary is down until it has read its log, which may have an open grant.
        if member.live.is_some_and(|node| node.is_steady() && (is_forming || !node.is_down)) {
            served += member.entry.slot_count();
        }
    }
    let is_covered = served == if is_forming { 1 } else { Slot::COUNT };
    let mut shards = Vec::new();
    for &primary in members {
        let is_remnant = primary.live.is_some_and(|node| is_remnant(node, members));
        if let Some(members) = by_head.remove(&primary.entry.id) {
            let slots = primary.entry.slot_count();
            // The nodes answer at different times, so a failover can make a replica look left over.
            // Only its own answer is known to be current when it takes a step.
            let mut live = members.iter().filter_map(|member| member.live);
            let serves_slots = slots > 0 || live.any(Status::is_in_shard_with_slots);
            shards.push(Shard {
                primary,
                members,
                slots,
                is_redundant: is_covered && !serves_slots,
                is_remnant,
            });
        }
    }
    shards
}

fn is_remnant(primary: &Status, members: &[Member<'_>]) -> bool {
    let mut live = members.iter().filter_map(|member| member.live);
    primary.lacks_quorum() && live.any(|node| node.has_left_group_of(primary))
}

/// The primary at the end of a node's chain of primaries. After a failover, a replica may still
/// name the former primary. A node is its own head if the chain has no end, or if its primary has
/// become a replica in another group.
fn head(node: &Member<'_>, by_id: &BTreeMap<NodeId, &Member<'_>>) -> NodeId {
    let chain = std::iter::successors(Some(node), |it| Some(*by_id.get(&it.entry.primary?)?));
    let end = chain.take(by_id.len()).find(|it| !it.entry.is_replica).unwrap_or(node);
    let is_left_behind = node.entry.primary != Some(end.entry.id)
        && node.live.zip(end.live).is_some_and(|(node, end)| node.is_outside_group_of(end));
    if is_left_behind { node.entry.id } else { end.entry.id }
}

/// Removes and returns the shards that the cluster is to have: those that need the fewest changes.
/// Among new nodes, it spreads the primaries over the zones and hosts, because a failover without
/// the guarantee needs a majority of the primaries.
fn take_targets<'a>(shards: &mut Vec<Shard<'a>>, shape: Shape) -> Vec<Shard<'a>> {
    let mut targets: Vec<Shard<'a>> = Vec::new();
    while targets.len() < usize::from(shape.shards) {
        let is_usable = |(_, it): &(usize, &Shard<'a>)| {
            let has_primary = !it.primary.is_lost && !it.primary.entry.is_replica;
            it.slots > 0 || (has_primary && it.kept().next().is_some())
        };
        let rank = |(_, it): &(usize, &Shard<'a>)| {
            let chosen = targets.iter().map(|other| other.primary.place());
            let overlap = it.primary.place().overlap_with(chosen);
            (Reverse((it.slots > 0, it.kept().count(), it.slots)), overlap)
        };
        let best = shards.iter().enumerate().filter(is_usable).min_by_key(rank);
        let Some((at, _)) = best else { break };
        targets.push(shards.remove(at));
    }
    targets
}
