//! Failover by shard votes alone, with one, two and three shards.

use std::collections::BTreeSet;

use protocols::base::{Millis, Rng, Slot};
use protocols::cluster::Admin;
use protocols::cluster::state::{State, Why};

use crate::cluster::boundaries::{Layout, disturb, draw_tasks, settled_in};
use crate::cluster::faults::Faults;
use crate::cluster::world::{KEYS, Task, World, keys_of_shard, slot_of};
use crate::shared::availability::{LastingFaults, Shard};
use crate::shared::{pick, seeds, up_to};

const ONE: Layout = (1, &[3], 1);
const TWO: Layout = (1, &[3, 3], 2);
const THREE: Layout = (1, &[3, 3, 3], 3);
const LAYOUTS: [Layout; 6] = [ONE, ONE, (1, &[4], 1), (2, &[5], 1), TWO, THREE];
/// The layouts for runs that change the cluster. Some have a shard without slots to grow into.
const CHANGING_LAYOUTS: [Layout; 5] = [ONE, (1, &[3, 3], 1), TWO, (1, &[3, 3, 3], 2), THREE];
const TASKS: &[Task] = &[
    Task::AddNode,
    Task::MoveReplica,
    Task::RemoveReplica,
    Task::LoseMachine,
    Task::ReturnMachine,
    Task::MoveSlot,
    Task::Drain,
    Task::MoveKeys,
    Task::ToggleGuarantee,
    Task::ToggleShard,
    Task::ChangeAcks,
];

fn settled(seed: u64, layout: Layout) -> World {
    settled_in(seed, &[layout])
}

/// Kills or partitions the first nodes, which are primaries. All keys must be served without them.
fn lose_primaries(world: &mut World, count: usize) {
    world.heal_all_but((0..count).collect());
    let since = world.now + Millis(500);
    world
        .run_until("all keys are served", World::SERVES_WITHIN, |it| it.unserved(since).is_empty());
}

/// The cluster loses most of its primaries, or a shard is repeatedly left with only a quorum.
fn stay_available(seed: u64, rng: &mut Rng) {
    let layout @ (_, _, shards) = pick(rng, &LAYOUTS);
    let mut world = settled(seed, layout);
    if shards > 1 && rng.chance(0.5) {
        lose_primaries(&mut world, shards - rng.index(2));
    } else {
        let shard = Shard::of(&mut world, 0, keys_of_shard(0, shards));
        let timing = world.plane.timing;
        for _ in 0..3 {
            if rng.chance(0.5) {
                world.heal_all_but(BTreeSet::new());
                world.plane.timing = timing;
                world.faults = Faults { loses_machine: 0.0, ..Faults::around_shards(rng) };
                let span = up_to(rng, Millis::from_secs(5));
                disturb(&mut world, rng, &[Task::ChangeFsync], span);
            }
            shard.check(&mut world);
        }
    }
    world.heal_all_but(BTreeSet::new());
    world.heal_and_check_progress();
}

fn survive_changes(seed: u64, rng: &mut Rng) {
    let mut world = settled(seed, pick(rng, &CHANGING_LAYOUTS));
    let tasks = draw_tasks(rng, TASKS);
    world.faults = Faults::around_shards(rng);
    disturb(&mut world, rng, &tasks, Millis::from_secs(10));
    world.heal_and_check_progress();
}

#[test]
fn shards_fail_over_by_their_own_votes_and_lose_no_write() {
    seeds::run(include_str!("shard_failover_seeds.txt"), |seed| {
        let mut rng = Rng::from_seed(seed ^ 0x5fa1);
        if rng.chance(0.6) {
            stay_available(seed, &mut rng)
        } else {
            survive_changes(seed, &mut rng)
        }
    });
}

#[test]
fn a_replica_that_was_partitioned_alone_starts_no_election() {
    for (seed, layout) in (1..=30).zip([ONE, TWO, THREE].into_iter().cycle()) {
        let mut world = settled(seed, layout);
        let replica = world.nodes.len() - 1;
        let term = world.machine(replica).shard_hard_state().voted_term;
        world.network.partition(world.nodes.len(), &[replica].into(), false);
        world.run(Millis(3000 + 37 * seed));
        assert_eq!(world.machine(replica).shard_hard_state().voted_term, term, "seed {seed}");
        world.network.heal_partition();
        world.run(Millis::from_secs(3));
        assert_eq!(world.machine(replica).shard_hard_state().voted_term, term, "healed {seed}");
    }
}

#[test]
fn the_new_primary_of_the_only_shard_has_no_rejoin_delay() {
    let mut world = settled(1, ONE);
    world.heal_all_but([0].into());
    world.run_until("a new primary serves", World::SERVES_WITHIN, |world| {
        (1..3).any(|node| {
            let state = world.nodes[node].view.as_ref().map(|view| view.state);
            assert_ne!(state, Some(State::Down(Why::Rejoining)));
            world.machine(node).table().me().is_primary() && state == Some(State::Ok)
        })
    });
}

/// One shard with a node that has no guarantee, no slots and no data. If `has_all_slots`, the shard
/// also has the slots without keys.
fn with_unprotected_spare(seed: u64, has_all_slots: bool) -> World {
    let mut world = settled(seed, ONE);
    if has_all_slots {
        let is_free = |slot: &Slot| (0..KEYS).all(|key| slot_of(key) != *slot);
        let slots = Slot::all().filter(is_free).collect();
        world.admin(0, &Admin::AddSlots(slots)).expect("free slots");
    }
    world.settings.deployment.acks = 0;
    let spare = world.add_node();
    world.meet(spare, 0);
    world.run_until("all nodes know the spare", Millis::from_secs(20), |world| {
        (0..spare).all(|node| world.machine(node).table().get(world.id(spare)).is_some())
    });
    world.run(Millis::from_secs(3));
    world
}

#[test]
fn unprotected_spare_blocks_a_failover_only_if_it_may_have_slots() {
    for seed in 1..=3 {
        lose_primaries(&mut with_unprotected_spare(seed, true), 1);
        let mut world = with_unprotected_spare(seed, false);
        world.heal_all_but([0].into());
        world.run(Millis::from_secs(10));
        assert!((1..3).all(|node| world.machine(node).table().me().is_replica()), "seed {seed}");
    }
}
