//! The planned failovers: away from a primary that is surplus or cannot write its files, and to
//! spread the primaries over the zones.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::inventory::{Inventory, Shard};
use super::status::Status;
use super::step::{Plan, State, Step};
use crate::base::Millis;

/// Whether a planned failover to this replica can succeed, and leaves the shard writable.
fn can_take_over(node: &&Status) -> bool {
    node.local.link_problem.is_none() && node.local.write_problem.is_none() && node.may_lead()
}

/// Replaces a primary that refuses writes because of its disk.
pub(super) fn replace_unwritable(inventory: &Inventory<'_>) -> Option<Plan> {
    inventory.owners().find_map(|shard| {
        let problem = shard.primary.live?.local.write_problem.as_ref()?;
        let able = shard.replicas().filter(can_take_over);
        let node = able.max_by_key(|node| (inventory.is_kept(node.me.id), node.offset))?;
        let doing = format!("promoting {}, because {} {problem}", node.me.name(), shard.name());
        Some(Plan::step(node, Step::Failover, doing))
    })
}

/// Lets a kept replica take over from a target shard's surplus primary.
pub(super) fn replace_surplus(inventory: &Inventory<'_>) -> Option<Plan> {
    let shards = inventory.targets.iter().filter(|it| it.has_slots() && !it.primary.is_kept);
    let node = shards.flat_map(Shard::kept_replicas).next()?;
    let doing = format!("promoting {} in place of a surplus primary", node.me.name());
    Some(Plan::step(node, Step::Failover, doing))
}

/// A failover that spreads the primaries more evenly over the zones. An election needs a majority
/// of the primaries, so no zone should have more than it must.
///
/// `is_calm` tells whether the cluster has needed nothing else for `calm`. The nodes must also have
/// run for that long. Otherwise a rolling update may be about to stop the next node.
pub(super) fn spread(inventory: &Inventory<'_>, calm: Millis, is_calm: bool) -> Option<Plan> {
    // Release 0.2.0 reports no uptime.
    let uptime = inventory.live().map(|node| node.local.uptime).min()??;
    let (shard, node) = next_failover(&inventory.targets)?;
    if !is_calm || uptime < calm.0 {
        let reason = "waiting until no node has restarted for a while, to spread the primaries \
            over the zones";
        return Some(State::Working.because(reason).into());
    }
    let name = node.me.name();
    let old = shard.name();
    let doing = format!("promoting {name} in place of {old}, to spread the primaries");
    Some(Plan::step(node, Step::Failover, doing))
}

/// The last failover of a shortest chain that moves a primary to a zone with at least two fewer. A
/// chain is needed if no shard of the fuller zone has a replica in the other.
fn next_failover<'s, 'a>(shards: &'s [Shard<'a>]) -> Option<(&'s Shard<'a>, &'a Status)> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for shard in shards {
        *counts.entry(&shard.primary.entry.zone).or_default() += 1;
    }
    let count = |zone: &str| counts.get(zone).copied().unwrap_or(0);
    counts.iter().find_map(|(&start, &most)| {
        let mut seen = BTreeSet::from([start]);
        let mut zones = VecDeque::from([start]);
        while let Some(zone) = zones.pop_front() {
            for shard in shards.iter().filter(|shard| shard.primary.entry.zone == zone) {
                for node in shard.kept_replicas().filter(can_take_over) {
                    let target = node.me.zone.as_str();
                    if count(target) + 2 <= most {
                        return Some((shard, node));
                    }
                    if count(target) + 1 == most && seen.insert(target) {
                        zones.push_back(target);
                    }
                }
            }
        }
        None
    })
}
