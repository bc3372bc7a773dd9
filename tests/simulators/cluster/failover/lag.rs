//! The bound on the writes that a failover loses without the durability guarantee.

use std::collections::BTreeSet;

use protocols::base::Millis;
use protocols::cluster::settings::CRON_PERIOD;

use crate::cluster::checkers::Loss;
use crate::cluster::for_each_seed;
use crate::cluster::world::{NODE_TIMEOUT, Shape, World};

/// The replicas of node 0.
const REPLICAS: [usize; 2] = [3, 6];
const OUTAGE: Millis = Millis(5000);

/// Kills, pauses or partitions node 0. Returns how many more writes it may acknowledge, at one
/// write per tick.
fn inject_fault(world: &mut World) -> u64 {
    match world.rng.index(3) {
        0 => world.crash_for(0, OUTAGE),
        1 => world.pause(0, OUTAGE),
        _ => {
            world.network.partition(world.nodes.len(), &BTreeSet::from([0]), false);
            return NODE_TIMEOUT.0 / CRON_PERIOD.0;
        }
    }
    0
}

#[test]
fn no_more_is_lost_than_the_best_replica_lacked() {
    for_each_seed(|seed| {
        let mut world = World::new(seed, Shape { primaries: 3, replicas_each: 2 });
        world.create_cluster();
        world.run(NODE_TIMEOUT);
        let first = world.rng.index(2);
        for replica in [REPLICAS[first], REPLICAS[1 - first]] {
            world.network.cut_pair(0, replica);
            let lag = Millis(world.rng.below(600));
            world.run(lag);
        }
        let [one, other] = REPLICAS.map(|node| world.nodes[node].offset);
        let replicated = one.max(other);
        let before = world.nodes[0].answered;
        let unaware = inject_fault(&mut world);
        world.run(OUTAGE);
        world.heal();
        world.run_until("the cluster converges", Millis::from_secs(30), World::has_converged);
        let inherited = REPLICAS.into_iter().find_map(|node| world.nodes[node].inherited);
        let answered = (before, world.nodes[0].answered);
        let loss = Loss { replicated, answered, inherited: inherited.expect("one took over") };
        assert_eq!(loss.is_bounded(unaware), Ok(()));
    });
}
