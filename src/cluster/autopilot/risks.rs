//! The harm that the loss of one host or zone would do, by [the survival
//! rules](crate::cluster::survival).

use std::collections::BTreeSet;

use super::inventory::{Inventory, Member, Shard};
use super::place::{Domain, Level, Place};
use super::verdict::Risk;
use crate::cluster::survival::{self, Cluster, Node, Rule};

/// The risks of the present layout.
pub(super) fn of(inventory: &Inventory<'_>) -> Vec<Risk> {
    if inventory.is_forming() {
        return Vec::new();
    }
    let is_cache = inventory.me.local.deployment().gives_up_data;
    let outage = |domains: Vec<Domain<'_>>, is_after_shrinking| {
        let domains: Vec<_> = domains.iter().map(ToString::to_string).collect();
        (!domains.is_empty()).then_some(Risk::Outage { domains, is_cache, is_after_shrinking })
    };
    let present = outage(critical_domains(inventory), false);
    let later = || outage(critical_in(&shrunk(inventory)?), true);
    present.or_else(later).into_iter().chain(shard_in_one_domain(inventory)).collect()
}

fn shard_in_one_domain(inventory: &Inventory<'_>) -> Option<Risk> {
    let has_zones = inventory.members.iter().all(|member| !member.entry.zone.is_empty());
    let mut levels = Level::ALL.into_iter().filter(|level| *level == Level::Host || has_zones);
    levels.find_map(|level| {
        let (shard, domain) =
            inventory.owners().find_map(|it| Some((it, it.only_domain(level)?)))?;
        Some(Risk::ConfinedShard { primary: shard.name(), level, domain: domain.to_string() })
    })
}

/// The hosts, and then the zones, without which a cache or a durable shard can stop until an
/// operator acts. In other clusters, each failover changes them, and the spreading of the primaries
/// is the remedy.
pub(super) fn critical_domains<'a>(inventory: &Inventory<'a>) -> Vec<Domain<'a>> {
    if Rule::of(inventory.me.local.deployment()) == Rule::Primaries {
        return Vec::new();
    }
    let others = inventory.shards().filter(|shard| !shard.has_slots());
    critical_in(&Cluster {
        rule: rule(inventory),
        shards: inventory.owners().map(|shard| model(shard, shard.members.iter())).collect(),
        spares: others.flat_map(|shard| &shard.members).map(node).collect(),
    })
}

/// The cluster without its surplus nodes, if it has some and the kept nodes are in their shards.
fn shrunk<'a>(inventory: &Inventory<'a>) -> Option<Cluster<Place<'a>>> {
    let has_surplus = inventory.members.iter().any(|member| !member.is_kept);
    let is_complete = !inventory.lacks_shard() && inventory.incomplete().next().is_none();
    let has_primaries = inventory.targets.iter().all(|shard| shard.primary.is_kept);
    (has_surplus && is_complete && has_primaries).then(|| Cluster {
        rule: rule(inventory),
        shards: inventory.targets.iter().map(|shard| model(shard, shard.kept())).collect(),
        spares: Vec::new(),
    })
}

/// The domains whose loss can stop the cluster. A cluster that is in that state already has none.
fn critical_in<'a>(cluster: &Cluster<Place<'a>>) -> Vec<Domain<'a>> {
    if cluster.can_stop() {
        return Vec::new();
    }
    let domains = cluster.nodes().flat_map(|node| Level::ALL.map(|at| node.place.domain(at)));
    let known: BTreeSet<_> = domains.filter(|domain| domain.is_known()).collect();
    let is_critical = |it: &Domain<'a>| cluster.without(|place| it.contains(*place)).can_stop();
    known.into_iter().filter(is_critical).collect()
}

fn rule(inventory: &Inventory<'_>) -> Rule {
    match Rule::of(inventory.me.local.deployment()) {
        // Most nodes can take over only if all of them need the node majority.
        Rule::Cache if !inventory.has_node_majority() => Rule::Primaries,
        rule => rule,
    }
}

fn model<'s, 'a: 's>(
    shard: &Shard<'a>,
    members: impl Iterator<Item = &'s Member<'a>>,
) -> survival::Shard<Place<'a>> {
    let replicas = members.filter(|member| member.entry.id != shard.primary.entry.id);
    survival::Shard { primary: node(&shard.primary), replicas: replicas.map(node).collect() }
}

fn node<'a>(member: &Member<'a>) -> Node<Place<'a>> {
    Node::new(member.place(), member.is_live())
}
