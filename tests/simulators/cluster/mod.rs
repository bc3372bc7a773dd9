//! The deterministic cluster simulator: state machines with a simulated clock, network and disk.
//! One seed determines a whole run.
//!
//! A run has two phases. First, faults are injected while the safety checkers inspect every frame
//! that a node sends. Then the faults end, and the cluster must converge within a bounded time.
//!
//! `REDPOLL_SIM_SEEDS=n` sets the number of seeds. `REDPOLL_SIM_SEED=x` sets the first seed, or
//! replays only that one. A failure prints its seed, and with `REDPOLL_SIM_LOG=1` the nodes' logs.

mod autopilot;
mod availability;
mod boundaries;
mod checkers;
mod disk;
mod enumeration;
mod failover;
mod faults;
mod guarantee;
mod loading;
mod moving_replicas;
mod network;
mod scale;
mod scenarios;
mod shard_failover;
mod world;

use faults::Faults;
use protocols::base::Millis;
use world::{Shape, Tally, World};

/// A run of at least this many seeds must have met every kind of fault.
const COVERAGE_SEEDS: u64 = 10;

/// Runs `test` for each selected seed, and reports the seeds that fail.
fn for_each_seed<T: Send>(test: impl Fn(u64) -> T + Sync) -> Vec<T> {
    crate::shared::seeds::run(include_str!("seeds.txt"), test)
}

/// Injects faults of every kind, then heals. No checker may fail, and the cluster must converge.
fn survive(seed: u64, shape: Shape, moves_slots: bool) -> Tally {
    let mut world = World::new(seed, shape);
    world.create_cluster();
    world.faults = Faults::swarm(world.rng.next_u64());
    world.operator_moves_slots = moves_slots;
    world.serve_exclusively = !moves_slots;
    world.run(Millis::from_secs(25));
    world.heal();
    world.run_until("all nodes agree", Millis::from_secs(90), World::has_converged);
    world.tally
}

#[test]
fn primaries_that_exchange_slots_agree_after_any_faults() {
    let met = for_each_seed(|seed| {
        let primaries = 3 + (seed % 5) as usize;
        survive(seed, Shape { primaries, replicas_each: 0 }, true)
    });
    let sum = |of: fn(&Tally) -> u64| met.iter().map(of).sum::<u64>();
    if met.len() as u64 >= COVERAGE_SEEDS {
        assert!(sum(|met| met.slots_moved) > 20, "{met:?}");
        assert!(sum(|met| met.crashes) > 10 && sum(|met| met.partitions) > 5, "{met:?}");
    }
}

/// Runs atomic slot migrations under faults. A slot is never served by two nodes, and every
/// acknowledged key ends up on its slot's owner.
#[test]
fn atomic_slot_migrations_lose_no_key_under_any_faults() {
    let met = for_each_seed(|seed| {
        let shape = Shape { primaries: 3 + (seed % 3) as usize, replicas_each: 0 };
        let mut world = World::new(seed, shape);
        world.create_cluster();
        let faults = Faults::swarm(world.rng.next_u64());
        // Migrations are not expected to handle data lost in a restart, clock jumps, or nodes that
        // all change their addresses.
        let faults = Faults { loses_data: false, clock_jump: 0.0, ..faults };
        // A node that crashes after losing slots but before deleting their keys keeps those keys,
        // and marks the slots as IMPORTING when it restarts.
        world.faults = Faults { address_changes: false, crash_between_actions: 0.0, ..faults };
        world.move_whole_slots();
        world.run(Millis::from_secs(20));
        world.heal();
        world.run_until("all nodes agree", Millis::from_secs(90), |world| {
            world.has_converged() && world.has_moved()
        });
        world.run(Millis::from_secs(1));
        world.check_keys();
        world.tally
    });
    let sum = |of: fn(&Tally) -> u64| met.iter().map(of).sum::<u64>();
    if met.len() as u64 >= COVERAGE_SEEDS {
        assert!(sum(|met| met.migrations) > 30 && sum(|met| met.keys_written) > 2000, "{met:?}");
    }
}

#[test]
fn replicas_replace_their_primaries_and_never_two_at_once() {
    let met = for_each_seed(|seed| {
        let shape =
            Shape { primaries: 3 + (seed % 3) as usize, replicas_each: 1 + (seed % 2) as usize };
        survive(seed, shape, false)
    });
    let sum = |of: fn(&Tally) -> u64| met.iter().map(of).sum::<u64>();
    if met.len() as u64 >= COVERAGE_SEEDS {
        assert!(sum(|met| met.takeovers) > 5 && sum(|met| met.failures) > 20, "{met:?}");
    }
}

#[test]
fn a_large_cluster_survives_too() {
    survive(7, Shape { primaries: 20, replicas_each: 0 }, false);
}

#[test]
fn a_seed_determines_the_whole_run() {
    let trace = |seed| {
        let mut world = World::new(seed, Shape { primaries: 3, replicas_each: 1 });
        world.create_cluster();
        world.faults = Faults::swarm(seed);
        world.run(Millis::from_secs(5));
        world.fingerprint()
    };
    assert_eq!(trace(5), trace(5));
    assert_ne!(trace(5), trace(6));
}
