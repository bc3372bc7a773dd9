//! Simultaneous failure of several primaries, as when a rack fails.

use protocols::base::Millis;

use crate::cluster::world::{NODE_TIMEOUT, Shape, World};

#[test]
fn primaries_that_fail_together_are_all_replaced_soon() {
    let took = [1, 2, 3].map(|seed| {
        let mut world = World::new(seed, Shape { primaries: 10, replicas_each: 1 });
        world.create_cluster();
        world.run(Millis::from_secs(2));
        let failed: Vec<_> = (0..4).map(|node| world.id(node)).collect();
        (0..4).for_each(|node| world.crash(node));
        let begun = world.now;
        world.run_until("all are replaced", Millis::from_secs(30), |world| {
            let table = world.machine(9).table();
            failed.iter().all(|id| table.get(*id).is_none_or(|node| node.slot_count == 0))
        });
        world.now.since(begun).0
    });
    let slowest = took.iter().max().copied().unwrap_or(0);
    // The detection time, plus an allowance for split votes.
    assert!(slowest < NODE_TIMEOUT.0 + 2000, "{took:?}");
}
