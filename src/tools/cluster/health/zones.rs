//! Zones whose loss would take all copies of a shard, or the majority of the primaries.

use std::collections::BTreeSet;

use super::Finding;
use super::topology::shard_failover_obstacle;
use crate::tools::client::{Member, Topology};
use crate::tools::cluster::status::Statuses;

/// Finds nothing unless the zone of every node is known.
pub(super) fn examine(topology: &Topology, statuses: &Statuses) -> Vec<Finding> {
    let zone_of = |node: &Member| {
        let settings = statuses.get(&node.id)?.settings.as_ref().ok()?;
        settings.get("availability-zone").filter(|zone| !zone.is_empty())
    };
    let zones: Option<BTreeSet<_>> = topology.all_members().map(zone_of).collect();
    let Some(zones) = zones else { return Vec::new() };
    let owners: Vec<_> = topology.primaries().filter(|it| !it.slots.is_empty()).collect();
    // Fewer than three primaries have their own finding, whatever their zones are. The loss of the
    // only zone leaves no replica to elect.
    let needs_majority = owners.len() >= 3
        && zones.len() > 1
        && shard_failover_obstacle(topology, statuses).is_some();
    let mut found = Vec::new();
    for zone in zones {
        let is_inside = |node: &Member| zone_of(node) == Some(zone);
        let primaries: Vec<_> = owners.iter().filter(|it| is_inside(it)).collect();
        for primary in &primaries {
            let mut replicas = topology.replicas(primary.id).peekable();
            if replicas.peek().is_some() && replicas.all(is_inside) {
                found.push(
                    Finding::warning(
                        format!("{} and all its replicas are in zone {zone:?}", primary.address),
                        "give the shard a replica in another zone",
                    )
                    .under_autopilot("replace one of its nodes by a node in another zone"),
                );
            }
        }
        if needs_majority && 2 * primaries.len() >= owners.len() {
            let share = format!("{} of the {} primaries", primaries.len(), owners.len());
            found.push(
                Finding::warning(
                    format!("zone {zone:?} has {share}: if it is lost, no replica can be elected"),
                    "use `failover`, or add zones or shards, until each zone has fewer than half",
                )
                .under_autopilot(
                    "the autopilot spreads the primaries once no node restarts; if this lasts, add \
                 zones or shards",
                ),
            );
        }
    }
    found
}
