//! The deterministic sentinel simulator: sentinels with a simulated clock, network and disk. One
//! seed determines a whole run.
//!
//! A run has two phases. First, faults are injected while the checkers inspect every event and
//! every save. Then the faults end, and the sentinels must converge within a bounded time.
//! `REDPOLL_SIM_SEEDS=n` sets the number of seeds. `REDPOLL_SIM_SEED=x` sets the first seed, or
//! replays only that one.

mod checkers;
mod data;
mod elections;
mod faults;
mod guarantee;
mod hosts;
mod misconfiguration;
mod rare_faults;
mod scenarios;
mod server;
mod world;

use faults::Faults;
use hosts::Naming;
use protocols::base::Millis;
use world::{Shape, World};

/// A run of at least this many seeds must have met every kind of fault.
const COVERAGE_SEEDS: u64 = 20;

/// Runs `test` for each selected seed, and reports the seeds that fail.
pub fn for_each_seed<T: Send>(test: impl Fn(u64) -> T + Sync) -> Vec<T> {
    crate::shared::seeds::run(include_str!("seeds.txt"), test)
}

#[test]
fn sentinels_agree_after_any_faults_and_never_make_two_primaries() {
    let elections = for_each_seed(|seed| {
        let sentinels = 3 + 2 * (seed % 2) as usize;
        let servers = 2 + (seed % 3) as usize;
        let shape = Shape { servers, sentinels, quorum: sentinels / 2 + 1, ..Shape::SMALL };
        let mut world = World::new(seed, &shape);
        world.run(Millis::from_secs(15));
        world.faults = Faults::swarm(&mut world.rng);
        world.run(Millis::from_secs(180));
        world.heal();
        world.run_until("all agree", Millis::from_secs(180), World::has_converged);
        world.checkers.elections()
    });
    if elections.len() as u64 >= COVERAGE_SEEDS {
        assert!(elections.iter().sum::<usize>() > 10, "{elections:?}");
    }
}

#[test]
fn faults_of_deployments_wipe_no_group() {
    for_each_seed(|seed| {
        let naming = [Naming::Addresses, Naming::Resolved, Naming::Announced][(seed % 3) as usize];
        let groups = 1 + (seed % 4 / 3) as usize;
        let servers = 2 + (seed / 4 % 2) as usize;
        let mut world = World::settled(seed, &Shape { groups, servers, naming, ..Shape::SMALL });
        world.faults = Faults::swarm_with_deployment(&mut world.rng);
        world.run(Millis::from_secs(90));
        world.heal();
        world.run(Millis::from_secs(30));
        // Only an operator can correct a sentinel that is wrong in config epoch 0.
        let [first, second, ..] = world.sentinels()[..] else { unreachable!() };
        for group in 0..groups {
            if world.agreed_primary(group).is_none() {
                let primary = world.primary_in(group, second).expect("it names one");
                world.remonitor(first, primary);
            }
        }
        world.run_until("all agree", Millis::from_secs(180), |world| {
            world.write_keys();
            world.has_converged()
        });
    });
}

#[test]
fn a_seed_determines_the_whole_run() {
    let trace = |seed| {
        let mut world = World::new(seed, &Shape::SMALL);
        world.faults = Faults::swarm(&mut world.rng);
        world.run(Millis::from_secs(60));
        format!("{:?}", world.log)
    };
    assert_eq!(trace(5), trace(5));
    assert_ne!(trace(5), trace(6));
}
