//! A cache on one shard, which restarts empty if its members have lost too much data.

use std::collections::BTreeSet;

use protocols::base::{Millis, Rng};
use protocols::cluster::Admin;
use protocols::cluster::admin::Failover;
use protocols::cluster::autopilot::{Shape, State, Step};
use protocols::shard::Term;

use super::script::{self, CACHE, has_keys, isolate, restart, serving, taken, within};
use crate::cluster::faults::Faults;
use crate::cluster::world::NODE_TIMEOUT;
use crate::cluster::world::fleet::{Fleet, Hazards, Setup};
use crate::shared::aim::{Coverage, Fault, variant};
use crate::shared::{Deployment, POLL, Timing, pick, seeds, up_to};

const SINGLE_SHARD: Setup = Setup { acks: 1, ..CACHE };
/// The seeds of a default run, which must meet each of `MISHAPS` and `EVENTS`.
const SEEDS: u64 = 60;
const EVENTS: [&str; 3] =
    ["RestartEmpty", "restart while the old primary still leads", "return during the restart"];
/// Values of `min-replicas-to-ack` and `autopilot-replicas`.
const SHAPES: [(u32, u16); 8] = [(1, 2), (1, 2), (1, 2), (1, 2), (1, 2), (1, 3), (1, 4), (2, 4)];

#[derive(Clone, Copy, Debug)]
enum Mishap {
    Strike,
    AllRestart,
    PrimaryAndReplicaRestart,
    /// The primary is partitioned or frozen while its replicas restart, and returns at about the
    /// time at which they give it up.
    PrimaryReturns,
    LostDisk,
    NewAddresses,
}

const MISHAPS: [Mishap; 7] = [
    Mishap::Strike,
    Mishap::AllRestart,
    Mishap::PrimaryAndReplicaRestart,
    Mishap::PrimaryReturns,
    Mishap::PrimaryReturns,
    Mishap::LostDisk,
    Mishap::NewAddresses,
];

struct Run {
    fleet: Fleet,
    rng: Rng,
    /// The loss of a second disk would need an operator.
    may_lose_disk: bool,
}

impl Run {
    fn new(seed: u64) -> Run {
        let mut rng = Rng::from_seed(seed ^ 0x51ae);
        let (acks, replicas) = pick(&mut rng, &SHAPES);
        let setup = Setup {
            acks,
            has_hostnames: rng.chance(0.6),
            replace_after: Millis(pick(&mut rng, &[3000, 10_000])),
            ..SINGLE_SHARD
        };
        let mut fleet = Fleet::new(seed, setup, Shape { shards: 1, replicas });
        fleet.world.plan = format!("plan: {setup:?}, {replicas} replicas");
        fleet.world.plane.clients.rate = 0.3;
        for _ in 0..fleet.shape.nodes() {
            fleet.add();
        }
        Run { fleet, rng, may_lose_disk: true }
    }

    fn settle(&mut self) {
        if !self.fleet.settle() {
            self.fleet.fail("the cache waits for an operator");
        }
    }

    fn live(&mut self) {
        self.settle();
        if self.rng.chance(0.2) {
            self.fleet.add();
            self.settle();
        }
        self.fleet.run(Millis(500));
        self.lose_one_node();
        self.draw_faults();
        for _ in 0..=self.rng.index(4) {
            let mishap = pick(&mut self.rng, &MISHAPS);
            self.suffer(mishap);
            self.fleet.count(&variant(&mishap));
            self.fleet.run(up_to(&mut self.rng, Millis(6000)));
        }
        self.settle();
        self.fleet.check_rest();
    }

    /// Fails if the crash of one node costs the keys.
    fn lose_one_node(&mut self) {
        let node = pick(&mut self.rng, &self.fleet.present());
        let downtime = up_to(&mut self.rng, Millis(4000));
        self.fleet.world.crash_for(node, downtime);
        self.fleet.run(downtime);
        self.settle();
        if taken(&self.fleet, "DiscardData") > 0 {
            self.fleet.fail("the shard has given up its keys after a single failure");
        }
    }

    fn draw_faults(&mut self) {
        let Fleet { world, hazards, .. } = &mut self.fleet;
        let rng = &mut self.rng;
        *hazards = Hazards {
            wrong_seeds: pick(rng, &[0.0, 0.2]),
            late_status: pick(rng, &[0.0, 0.01, 0.05]),
            late_command: pick(rng, &[0.0, 0.1, 0.4]),
            frozen_sender: pick(rng, &[0.0, 0.0, 0.2]),
            deposes_senders: false,
        };
        world.faults =
            Faults { loses_machine: 0.0, loses_quorums: true, ..Faults::around_shards(rng) };
        world.aim.budget = rng.below(4) as u32;
        if rng.chance(0.5) {
            world.plane.timing = Timing::draw(rng);
        }
    }

    fn crash(&mut self, nodes: &[usize], downtime_max: Millis) {
        for &node in nodes {
            if self.fleet.world.is_up(node) {
                self.fleet.world.crash_for(node, up_to(&mut self.rng, downtime_max));
            }
        }
    }

    fn suffer(&mut self, mishap: Mishap) {
        let nodes = self.fleet.present();
        let node = pick(&mut self.rng, &nodes);
        let primary = self.fleet.owners().pop().unwrap_or(node);
        let others: Vec<_> = nodes.iter().copied().filter(|it| *it != primary).collect();
        let downtime = Millis(pick(&mut self.rng, &[100, 2000, 8000]));
        match mishap {
            Mishap::Strike => self.fleet.world.strike(node, pick(&mut self.rng, &Fault::ALL)),
            Mishap::AllRestart => self.crash(&nodes, downtime),
            Mishap::PrimaryAndReplicaRestart => {
                let replica = pick(&mut self.rng, &others);
                self.crash(&[primary, replica], downtime);
            }
            Mishap::PrimaryReturns => self.keep_primary_away(primary, &others),
            Mishap::LostDisk if std::mem::take(&mut self.may_lose_disk) => {
                self.fleet.wipe(node, self.rng.chance(0.5));
            }
            Mishap::LostDisk => {}
            Mishap::NewAddresses => self.fleet.readdress(&nodes, self.rng.chance(0.5)),
        }
    }

    /// Restarts the replicas while the primary is away. It returns around one of their steps.
    fn keep_primary_away(&mut self, primary: usize, replicas: &[usize]) {
        // Each of their polls waits two seconds for the primary.
        let limit = Millis(18_000);
        if self.rng.chance(0.5) {
            isolate(&mut self.fleet, &[primary]);
        } else {
            self.fleet.world.pause(primary, limit);
        }
        self.crash(replicas, Millis(500));
        let steps = |fleet: &Fleet| taken(fleet, "DiscardData") + taken(fleet, "RestartEmpty");
        let goal = steps(&self.fleet) + 1 + self.rng.below(replicas.len() as u64 + 1);
        let end = self.fleet.world.now + limit;
        while steps(&self.fleet) < goal && self.fleet.world.now < end {
            self.fleet.run(POLL);
        }
        if steps(&self.fleet) >= goal {
            self.fleet.count("return during the restart");
        }
        self.fleet.run(Millis(pick(&mut self.rng, &[0, 0, 100, 500, 3000])));
        self.fleet.world.network.heal_partition();
        self.fleet.world.pause(primary, Millis::ZERO);
    }
}

/// Run with `--nocapture` to see the coverage.
#[test]
fn cache_on_one_shard_recovers_and_no_overwritten_value_returns() {
    let runs =
        seeds::run_up_to(SEEDS, "74\n120\n130\n245\n257\n261\n334\n585\n737\n1034\n1742", |seed| {
            let mut run = Run::new(seed);
            run.live();
            (run.fleet.world.aim.coverage, run.fleet.world.plane.clients.history.checked)
        });
    let count = runs.len() as u64;
    let checked = runs.iter().map(|it| it.1).sum::<u64>();
    let coverage = Coverage::sum(runs.into_iter().map(|it| it.0));
    println!("{coverage}{checked} operations checked");
    if count >= SEEDS {
        for event in EVENTS.map(String::from).into_iter().chain(MISHAPS.iter().map(variant)) {
            assert!(
                coverage.reached(&format!("autopilot: {event}")) > 0,
                "no run has met: {event}"
            );
        }
        assert!(checked > 50 * count);
    }
}

/// A formed shard with keys, its primary and its replicas.
fn formed(replicas: u16) -> (Fleet, usize, Vec<usize>) {
    let fleet = script::formed(SINGLE_SHARD, 1, replicas);
    let primary = fleet.owners()[0];
    let replicas = fleet.world.replicas_of(primary);
    (fleet, primary, replicas)
}

/// A shard under writes, with the node timeout of `profile cache` and the checker of leases.
fn with_checked_leases(seed: u64, rng: &mut Rng) -> (Fleet, usize, Vec<usize>) {
    seeds::log_if_wanted();
    let (acks, replicas) = pick(rng, &SHAPES);
    let mut fleet = Fleet::new(seed, Setup { acks, ..SINGLE_SHARD }, Shape { shards: 1, replicas });
    fleet.use_cache_timeout();
    fleet.add_missing();
    script::fill(&mut fleet);
    fleet.world.plane.clients.rate = 0.3;
    fleet.run(up_to(rng, Millis(2000)));
    let primary = fleet.owners()[0];
    let replicas = fleet.world.replicas_of(primary);
    (fleet, primary, replicas)
}

/// The primary loses one direction or one replica first, so the nodes' timeouts start far apart.
#[test]
fn replaced_primary_has_no_lease_while_its_successor_has_one() {
    seeds::run_up_to(SEEDS, "", |seed| {
        let mut rng = Rng::from_seed(seed ^ 0x1ea5e);
        let (mut fleet, primary, replicas) = with_checked_leases(seed, &mut rng);
        let count = fleet.world.nodes.len();
        match rng.chance(0.5) {
            true => fleet.world.network.partition(count, &[primary].into(), true),
            false => fleet.world.network.cut_pair(primary, pick(&mut rng, &replicas)),
        }
        fleet.run(up_to(&mut rng, Millis(3500)));
        isolate(&mut fleet, &[primary]);
        within(&mut fleet, 10_000, "a successor", |it| serving(it).iter().any(|at| *at != primary));
        fleet.run(Millis(2000));
    });
}

/// A link returns for a moment, so a member hears from the primary just before or after its vote.
#[test]
fn member_does_not_both_grant_a_lease_and_elect_a_successor() {
    seeds::run_up_to(SEEDS, "8\n41\n85\n136", |seed| {
        let mut rng = Rng::from_seed(seed ^ 0xb1d5);
        let (mut fleet, primary, replicas) = with_checked_leases(seed, &mut rng);
        let member = pick(&mut rng, &replicas);
        isolate(&mut fleet, &[primary]);
        fleet.run(Millis(1800) + up_to(&mut rng, Millis(1200)));
        fleet.world.network.heal_partition();
        for other in replicas.into_iter().filter(|it| *it != member) {
            fleet.world.network.cut_pair(primary, other);
        }
        fleet.run(up_to(&mut rng, Millis(600)));
        isolate(&mut fleet, &[primary]);
        within(&mut fleet, 12_000, "a successor", |it| serving(it).iter().any(|at| *at != primary));
        fleet.run(Millis(2000));
    });
}

/// The old primary may reach the other members long before its successor.
#[test]
fn returning_primary_starts_no_election_while_its_successor_leads() {
    seeds::run_up_to(SEEDS, "", |seed| {
        let mut rng = Rng::from_seed(seed ^ 0x4ea1);
        let (mut fleet, primary, _) = with_checked_leases(seed, &mut rng);
        isolate(&mut fleet, &[primary]);
        within(&mut fleet, 10_000, "a successor", |it| serving(it).iter().any(|at| *at != primary));
        fleet.run(Millis(1000) + up_to(&mut rng, Millis(5000)));
        let successor = serving(&fleet)[0];
        let term = fleet.world.stored(successor).member.leader_term();
        fleet.world.network.heal_partition();
        if rng.chance(0.7) {
            fleet.world.network.cut_pair(primary, successor);
            fleet.run(up_to(&mut rng, Millis(8000)));
        }
        assert!(fleet.settle());
        if fleet.world.stored(successor).member.leader_term() != term {
            fleet.fail("the returning primary has interrupted its successor");
        }
    });
}

#[test]
fn neither_a_forced_failover_nor_a_restarted_primary_waits_for_the_lease() {
    for is_forced in [true, false] {
        let (mut fleet, primary, replicas) = with_checked_leases(1, &mut Rng::from_seed(2));
        fleet.checks_leases = false;
        fleet.world.plane.clients.rate = 0.0;
        fleet.run(Millis(500));
        if is_forced {
            isolate(&mut fleet, &[primary]);
            drop(fleet.world.submit(replicas[0], &Admin::Failover(Failover::Takeover)));
        } else {
            restart(&mut fleet, primary);
        }
        within(&mut fleet, 1200, "a successor", |it| serving(it).iter().any(|at| *at != primary));
    }
}

fn await_restart(fleet: &mut Fleet) {
    within(fleet, 10_000, "the restart", |it| taken(it, "RestartEmpty") == 1);
}

#[track_caller]
fn assert_blocked(fleet: &mut Fleet, node: usize) {
    fleet.run(Millis(15_000));
    assert_eq!(fleet.status(node).local.verdict.state, State::Blocked);
    assert_eq!(taken(fleet, "DiscardData"), 0);
}

#[test]
fn survivor_drops_its_keys_and_the_guarantee_holds_while_a_member_is_absent() {
    let (mut fleet, primary, replicas) = formed(2);
    fleet.world.crash(primary);
    restart(&mut fleet, replicas[0]);
    await_restart(&mut fleet);
    let is_guaranteed =
        |it: &Fleet| serving(it).iter().any(|at| it.world.stored(*at).is_guaranteed());
    within(&mut fleet, 2000, "a primary with the guarantee", is_guaranteed);
    assert!(!replicas.iter().any(|node| has_keys(&fleet, *node)));
    assert!(fleet.settle());
}

#[test]
fn restart_does_not_wait_for_the_forced_failover_of_the_survivor() {
    let (mut fleet, primary, replicas) = formed(2);
    restart(&mut fleet, primary);
    restart(&mut fleet, replicas[0]);
    within(&mut fleet, 1500, "a failover", |it| it.status(replicas[1]).is_in_manual_failover);
    within(&mut fleet, 3500, "the restart", |it| taken(it, "RestartEmpty") == 1);
}

#[test]
fn repeated_steps_of_a_finished_restart_change_nothing() {
    let (mut fleet, ..) = formed(2);
    fleet.present().into_iter().for_each(|node| restart(&mut fleet, node));
    await_restart(&mut fleet);
    assert!(fleet.settle());
    fleet.check_rest();
    let primary = fleet.owners()[0];
    let membership = fleet.status(primary).membership.expect("the guarantee");
    let term = membership.vote.expect("a term");
    let discard = Step::DiscardData { group: membership.group.expect("a group"), term };
    for node in fleet.present() {
        fleet.take_step(node, &discard).expect("the member decides");
    }
    let step = Step::RestartEmpty { term, voters: membership.members, absent: BTreeSet::new() };
    assert!(fleet.take_step(primary, &step).is_err());
    fleet.check_rest();
    assert!(fleet.present().into_iter().all(|node| has_keys(&fleet, node)));
}

#[test]
fn absent_member_that_returns_within_two_node_timeouts_saves_the_keys() {
    let (mut fleet, primary, replicas) = formed(2);
    isolate(&mut fleet, &[primary]);
    replicas.iter().for_each(|node| restart(&mut fleet, *node));
    within(&mut fleet, 5000, "the wait", |it| {
        it.reason(replicas[0]).contains("restarts empty unless")
    });
    fleet.run(NODE_TIMEOUT);
    assert!(fleet.settle());
    assert_eq!(taken(&fleet, "DiscardData"), 0);
    assert!(fleet.present().into_iter().all(|node| has_keys(&fleet, node)));
}

#[test]
fn restart_that_has_begun_ends_if_the_other_nodes_take_writes_again() {
    let (mut fleet, primary, replicas) = formed(2);
    isolate(&mut fleet, &[primary]);
    replicas.iter().for_each(|node| restart(&mut fleet, *node));
    within(&mut fleet, 18_000, "the first vote", |it| taken(it, "DiscardData") == 1);
    let has_voted =
        |it: &&usize| fleet.world.stored(**it).member.final_hard_state().generation() > 0;
    let candidate = *replicas.iter().find(has_voted).expect("a candidate");
    fleet.world.pause(candidate, Millis(4000));
    fleet.world.network.heal_partition();
    within(&mut fleet, 4000, "a replica with the keys", |it| {
        replicas.iter().any(|node| *node != candidate && has_keys(it, *node))
    });
    fleet.run(Millis(4000));
    assert!(fleet.settle());
    assert_eq!(taken(&fleet, "DiscardData"), 1);
    assert!(fleet.present().into_iter().all(|node| has_keys(&fleet, node)));
}

#[test]
fn majority_does_not_restart_while_the_absent_members_could_commit() {
    let (mut fleet, primary, replicas) = formed(4);
    isolate(&mut fleet, &[primary, replicas[0]]);
    replicas[1..].iter().for_each(|node| restart(&mut fleet, *node));
    assert_blocked(&mut fleet, replicas[1]);
}

#[test]
fn shard_with_two_lost_directories_waits_for_an_operator() {
    let (mut fleet, primary, replicas) = formed(2);
    fleet.wipe(primary, true);
    fleet.wipe(replicas[0], true);
    assert_blocked(&mut fleet, replicas[1]);
}

/// Plants a flaw: a replica restarts the shard without the vote of the other replica.
#[test]
#[should_panic(expected = "commits in a log from before the restart")]
fn checker_finds_a_restart_that_has_not_stopped_the_old_primary() {
    let (mut fleet, primary, replicas) = formed(2);
    let candidate = replicas[0];
    isolate(&mut fleet, &[candidate]);
    let membership = fleet.status(candidate).membership.expect("the guarantee");
    let group = membership.group.expect("an active group");
    let term = Term { generation: 1, number: 100, leader: fleet.world.id(candidate) };
    fleet.take_step(candidate, &Step::DiscardData { group, term }).expect("a vote");
    fleet.run(Millis(500));
    let voters = replicas.iter().map(|node| fleet.world.id(*node)).collect();
    let absent = BTreeSet::from([fleet.world.id(primary)]);
    fleet.take_step(candidate, &Step::RestartEmpty { term, voters, absent }).expect("a restart");
    fleet.run(Millis(5000));
}

/// Plants a flaw: the new primary has kept the old keys, as after a plain GIVE-UP-DATA.
#[test]
#[should_panic(expected = "not {None}")]
fn checker_finds_a_value_from_before_the_restart() {
    let (mut fleet, primary, replicas) = formed(2);
    let old_keys = fleet.world.stored(primary).data.keys.clone();
    restart(&mut fleet, primary);
    restart(&mut fleet, replicas[0]);
    await_restart(&mut fleet);
    assert!(fleet.settle());
    let primary = fleet.owners()[0];
    fleet.world.store(primary).data.keys = old_keys;
    fleet.check_rest();
}
