//! Whether the data fits the new shape.
//!
//! The figures assume shards of equal size, and that the smallest node becomes a primary. Before
//! each migration, the autopilot checks the real sizes.

use super::inspection::{InspectedNode, Inspection};
use crate::config::shape::Shape;
use crate::keyspace::kept::KeptRules;
use crate::tools::client::ToolError;
use crate::tools::cluster::database_stats::{self, DatabaseStats};
use crate::tools::cluster::show::bytes;

/// The memory for data in a shape, if that is less than the data needs.
pub(super) struct Shortfall<'a> {
    pub data: u64,
    pub room: u64,
    /// The node with the least room.
    pub smallest: &'a InspectedNode,
}

/// # Errors
/// If the new shape would lose keys that no policy lets the cluster evict.
pub(super) fn check(
    inspection: &Inspection,
    coordinator: &InspectedNode,
    to: Shape,
) -> Result<(), ToolError> {
    let refusal = unserved_database(inspection, coordinator, to)
        .or_else(|| {
            protected(inspection).iter().find_map(|it| crowded_database(inspection, it, to))
        })
        .or_else(|| crowded_kept_keys(inspection, to))
        .or_else(|| unevictable_data(inspection, to));
    refusal.map_or(Ok(()), |text| Err(ToolError::Usage(text)))
}

/// The databases whose own policy protects their keys.
pub(super) fn protected(inspection: &Inspection) -> Vec<DatabaseStats> {
    let mut databases = database_stats::sum(inspection.owners().map(|node| (&node.info, true)));
    databases.retain(|it| it.is_protected() && (it.limit_percent.is_some() || it.kept_bytes > 0));
    databases
}

pub(super) fn shortfall(inspection: &Inspection, to: Shape) -> Option<Shortfall<'_>> {
    let data = inspection.owners().map(|node| node.info.number("used_memory_dataset")).sum();
    let room_of = |node: &InspectedNode| {
        node.info.number("maxmemory").saturating_sub(node.info.number("used_memory_startup"))
    };
    let smallest = limited(inspection).min_by_key(|node| room_of(node))?;
    let room = room_of(smallest).saturating_mul(to.shards.into());
    (inspection.needs_moves(to.shards) && data > room).then_some(Shortfall { data, room, smallest })
}

/// The nodes with `maxmemory`. The others neither evict nor limit a database.
fn limited(inspection: &Inspection) -> impl Iterator<Item = &InspectedNode> {
    inspection.nodes.iter().filter(|node| node.info.number("maxmemory") > 0)
}

/// Several shards serve fewer databases than a single shard may.
fn unserved_database(
    inspection: &Inspection,
    coordinator: &InspectedNode,
    to: Shape,
) -> Option<String> {
    let (last, _) = coordinator.info.databases().pop_last().filter(|_| !to.is_single_shard)?;
    let serves_fewer =
        |it: &&InspectedNode| it.settings.number("cluster-databases") <= last as usize;
    let node = &inspection.nodes.iter().find(serves_fewer)?.address;
    Some(format!(
        "database {last} has keys, which {node} would not serve on several shards: raise \
         cluster-databases to {} on all nodes, also in their files, or move those keys",
        last + 1
    ))
}

fn crowded_database(
    inspection: &Inspection,
    database: &DatabaseStats,
    to: Shape,
) -> Option<String> {
    let DatabaseStats { database: db, policy, .. } = database;
    let field = format!("dbstat_db{db}");
    let evicts = |node: &&InspectedNode| node.info.policy_of((*db).into()).starts_with("allkeys");
    if let Some(node) = limited(inspection).find(evicts) {
        return Some(format!(
            "database {db} has the policy {policy}, but {} would evict its keys: give all nodes \
             the same maxmemory-databases, for example with CONFIG SET on a gateway",
            node.address
        ));
    }
    let average = database.bytes.div_ceil(to.shards.into());
    // A shard that stays keeps its keys when others join it. A queue is one key, so it cannot be
    // spread.
    let fullest = inspection.owners().map(|node| node.info.count(&field, "used_memory")).max()?;
    let is_shrinking = inspection.owners().count() > usize::from(to.shards);
    let needed = if is_shrinking { average.max(fullest) } else { average };
    let limits = limited(inspection).map(|node| (node.info.count(&field, "limit"), &node.address));
    let (limit, node) = limits.filter(|(limit, _)| *limit > 0).min()?;
    (inspection.needs_moves(to.shards) && needed > limit).then(|| {
        format!(
            "database {db} has the policy {policy}, and would need {} on a shard, but its limit \
             on {node} is {}: raise that limit in maxmemory-databases, raise maxmemory, or delete \
             keys",
            bytes(needed),
            bytes(limit)
        )
    })
}

/// A queue is one key, so the fullest shard's kept keys may all end up on one node.
fn crowded_kept_keys(inspection: &Inspection, to: Shape) -> Option<String> {
    let kept = |node: &InspectedNode| -> u64 {
        database_stats::sum([(&node.info, true)]).iter().map(|it| it.kept_bytes).sum()
    };
    let average = inspection.owners().map(kept).sum::<u64>().div_ceil(to.shards.into());
    let needed = inspection.owners().map(kept).fold(average, u64::max);
    let smallest = limited(inspection).min_by_key(|node| node.info.number("maxmemory"))?;
    let room = KeptRules::capacity_without_reserves(smallest.info.number("maxmemory"));
    let is_shrinking = inspection.owners().count() > usize::from(to.shards);
    (is_shrinking && needed > room).then(|| {
        format!(
            "the jobs and other kept keys would need {} on a shard, but {} has room for {}: let \
             the workers drain the queues, delete finished jobs, or raise maxmemory",
            bytes(needed),
            smallest.address,
            bytes(room)
        )
    })
}

fn unevictable_data(inspection: &Inspection, to: Shape) -> Option<String> {
    let Shortfall { data, room, smallest } = shortfall(inspection, to)?;
    let policy = smallest.info.node_policy();
    (!policy.starts_with("allkeys")).then(|| {
        format!(
            "the data takes {}, but the new shape has room for {}, and the policy {policy} does \
             not evict every key: raise maxmemory on {} and on nodes of its size, or delete keys",
            bytes(data),
            bytes(room),
            smallest.address
        )
    })
}
