//! The layout of a new cluster: its shards, their primaries and their slots. No I/O.

use std::collections::BTreeMap;

use crate::base::{Slot, SlotSet};

/// The failure domains of a node: its availability zone and its host.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    /// Empty if none is set.
    pub zone: String,
    pub host: String,
}

/// The indexes of a shard's nodes. The first is the primary.
pub(super) type Shard = Vec<usize>;

/// Divides nodes into shards with `replicas` each, the rest going to the first shards.
///
/// No two nodes of a shard share a zone if no zone has more nodes than there are shards; the same
/// holds for hosts. The nodes are sorted by zone and host and assigned to the shards round-robin,
/// so consecutive nodes go to different shards.
pub(super) fn shards(places: &[Place], replicas: usize) -> Vec<Shard> {
    let count = places.len() / replicas.saturating_add(1);
    let mut order: Vec<usize> = (0..places.len()).collect();
    order.sort_by_key(|index| (&places[*index], *index));
    let mut shards = vec![Shard::new(); count];
    for (index, node) in order.into_iter().enumerate() {
        if let Some(shard) = shards.get_mut(index % count.max(1)) {
            shard.push(node);
        }
    }
    choose_primaries(places, &mut shards);
    // The primaries get their slot ranges in the order of the command line.
    shards.sort_by_key(|shard| shard[0]);
    shards
}

/// Moves each shard's primary to the front. The primaries are spread over zones, then over hosts,
/// so that one outage causes few failovers.
fn choose_primaries(places: &[Place], shards: &mut [Shard]) {
    let mut zones: BTreeMap<&str, usize> = BTreeMap::new();
    let mut hosts: BTreeMap<&Place, usize> = BTreeMap::new();
    for shard in shards.iter() {
        *zones.entry(&places[shard[0]].zone).or_default() += 1;
        *hosts.entry(&places[shard[0]]).or_default() += 1;
    }
    // Each swap moves a primary to a less loaded zone or host, so the loop ends.
    loop {
        let mut changed = false;
        for shard in shards.iter_mut() {
            let current = &places[shard[0]];
            // The primaries in the member's zone and on its host, if it were this shard's primary.
            let load = |member: usize| {
                let place = &places[member];
                let zone = zones.get(place.zone.as_str()).copied().unwrap_or(0);
                let host = hosts.get(place).copied().unwrap_or(0);
                (
                    zone + usize::from(place.zone != current.zone),
                    host + usize::from(place != current),
                )
            };
            let best = (0..shard.len()).min_by_key(|at| (load(shard[*at]), shard[*at]));
            let best = best.expect("a shard has members");
            if load(shard[best]) < load(shard[0]) {
                let new = &places[shard[best]];
                *zones.entry(&current.zone).or_default() -= 1;
                *hosts.entry(current).or_default() -= 1;
                *zones.entry(&new.zone).or_default() += 1;
                *hosts.entry(new).or_default() += 1;
                shard.swap(0, best);
                changed = true;
            }
        }
        if !changed {
            break;
        }
    }
    shards.iter_mut().for_each(|shard| shard[1..].sort_unstable());
}

/// Divides all slots into `count` ranges of the same length, give or take one.
pub(super) fn slots(count: usize) -> Vec<SlotSet> {
    let first = |index: usize| (index * Slot::COUNT + count / 2) / count;
    let run = |index: usize| (first(index)..first(index + 1)).map(|slot| slot as u16);
    (0..count).map(|index| run(index).filter_map(Slot::new).collect()).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn place(zone: u8, host: u8) -> Place {
        Place { zone: zone.to_string(), host: host.to_string() }
    }

    fn most<T: Ord>(items: impl Iterator<Item = T>) -> usize {
        let mut counts: BTreeMap<T, usize> = BTreeMap::new();
        items.for_each(|item| *counts.entry(item).or_default() += 1);
        counts.into_values().max().unwrap_or(0)
    }

    proptest! {
        #[test]
        fn shards_have_all_nodes_and_spread_over_places(
            nodes in prop::collection::vec((0..4u8, 0..4u8), 3..40),
            replicas in 0..3usize,
        ) {
            let places: Vec<Place> =
                nodes.iter().map(|(zone, host)| place(*zone, 4 * zone + host)).collect();
            let shards = shards(&places, replicas);
            let count = places.len() / (replicas + 1);
            prop_assert_eq!(shards.len(), count);
            let mut all: Vec<usize> = shards.iter().flatten().copied().collect();
            all.sort_unstable();
            if count > 0 {
                prop_assert_eq!(all, (0..places.len()).collect::<Vec<_>>());
            }
            let zone = |node: &usize| places[*node].zone.clone();
            let host = |node: &usize| places[*node].host.clone();
            for shard in &shards {
                prop_assert!(shard.len() > replicas);
                let crowd = most(places.iter().map(|place| &place.zone)).div_ceil(count);
                prop_assert!(most(shard.iter().map(zone)) <= crowd);
                let crowd = most(places.iter().map(|place| &place.host)).div_ceil(count);
                prop_assert!(most(shard.iter().map(host)) <= crowd);
            }
        }
    }

    #[test]
    fn three_hosts_with_two_nodes_get_one_primary_each() {
        let places = [1, 1, 2, 2, 3, 3].map(|host| place(0, host));
        let shards = shards(&places, 1);
        assert_eq!(most(shards.iter().map(|shard| &places[shard[0]])), 1, "{shards:?}");
    }

    #[test]
    fn on_one_host_the_first_nodes_become_primaries() {
        assert_eq!(shards(&vec![place(0, 0); 6], 1), [[0, 3], [1, 4], [2, 5]]);
    }

    #[test]
    fn slots_are_divided_as_redis_cli_does() {
        let ends: Vec<_> = slots(3).iter().map(crate::tools::client::ranges::show).collect();
        assert_eq!(ends, ["0-5460", "5461-10922", "10923-16383"]);
        for count in 1..200 {
            let parts = slots(count);
            let all: usize = parts.iter().map(SlotSet::len).sum();
            let spread =
                parts.iter().map(SlotSet::len).max().zip(parts.iter().map(SlotSet::len).min());
            assert!(all == Slot::COUNT && spread.is_some_and(|(max, min)| max - min <= 1));
        }
    }
}
