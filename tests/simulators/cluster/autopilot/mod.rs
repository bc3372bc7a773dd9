//! The autopilot on every node of a simulated cluster: formation, repair, growing and shrinking.

mod layout;
mod misses;
mod names;
mod node_majority;
mod placement;
mod planning;
mod predictions;
mod resets;
mod script;
mod single_shard;
mod stalls;
mod succession;
mod violations;

use protocols::base::{Millis, Rng};
use protocols::cluster::autopilot::Shape;

use crate::cluster::faults::Faults;
use crate::cluster::world::fleet::{Fleet, Hazards, Setup};
use crate::shared::aim::{Coverage, Fault, variant};
use crate::shared::files::Persistence;
use crate::shared::{Deployment, Timing, pick, seeds, up_to};

/// The seeds of a default run, which must meet each of `EVENTS`.
const SEEDS: u64 = 100;
const EVENTS: [&str; 15] = [
    "Meet",
    "Found",
    "TakeSlots",
    "Replicate",
    "Leave",
    "Reset",
    "Forget",
    "Failover",
    "CopyFunctions",
    "Migrate",
    "two coordinators",
    "outdated token",
    "wrong seeds",
    "surplus stopped",
    "full disk",
];

/// For each `min-replicas-to-ack`, numbers of shards and replicas. Small ones are cheaper.
const SHAPES: [&[(u16, u16)]; 3] = [
    &[(3, 0), (3, 0), (4, 0), (3, 1), (3, 1), (3, 1), (3, 1), (4, 1), (3, 2)],
    &[(1, 2), (1, 2), (1, 2), (1, 2), (1, 3), (1, 5), (2, 2), (2, 2), (2, 2), (2, 3), (3, 2)],
    &[(1, 3), (1, 4), (1, 4), (2, 3)],
];

#[derive(Clone, Copy, Debug)]
enum Mishap {
    Strike,
    /// A node stays down until it may have been forgotten.
    Absence,
    LostDisk,
    /// A node is lost, and another starts later under a new name.
    LostMachine,
    NewAddresses,
    SwappedAddresses,
    /// All nodes of a shard lose their disks.
    LostShard,
    /// All nodes of a shard are frozen for longer than `autopilot-replace-after`.
    FrozenShard,
    /// All nodes of a zone are killed.
    ZoneOutage,
}

/// The further mishaps of a cache.
const CACHE_MISHAPS: [Mishap; 3] = [Mishap::LostShard, Mishap::FrozenShard, Mishap::ZoneOutage];

const MISHAPS: [Mishap; 7] = [
    Mishap::Strike,
    Mishap::Strike,
    Mishap::Absence,
    Mishap::LostDisk,
    Mishap::LostMachine,
    Mishap::NewAddresses,
    Mishap::SwappedAddresses,
];

struct Run {
    fleet: Fleet,
    rng: Rng,
    /// No node or link fails, so no write may be lost even without the guarantee.
    is_gentle: bool,
    deposes_senders: bool,
    spares: usize,
    /// A cluster does not form from more nodes than its shape needs.
    is_formed: bool,
    /// How many more disks or machines may be lost.
    losses: usize,
}

fn draw_shape(rng: &mut Rng, acks: u32) -> Shape {
    let (shards, replicas) = pick(rng, SHAPES[acks as usize]);
    Shape { shards, replicas }
}

impl Run {
    fn new(seed: u64, is_cache: bool) -> Run {
        let mut rng = Rng::from_seed(seed ^ 0xa070);
        let mut setup = Setup {
            acks: pick(&mut rng, &[0, 0, 0, 1, 1, 1, 1, 1, 1, 2]),
            persistence: pick(&mut rng, &Persistence::ALL),
            has_hostnames: rng.chance(0.6),
            zones: 1 + rng.index(3),
            replace_after: Millis(pick(&mut rng, &[1000, 3000])),
        };
        if is_cache {
            setup = Setup { acks: 0, persistence: Persistence::None, ..setup };
        }
        let mut fleet = Fleet::new(seed, setup, draw_shape(&mut rng, setup.acks));
        let is_gentle = rng.chance(if setup.acks == 0 { 0.25 } else { 0.05 });
        fleet.world.plane.is_lossless = is_gentle;
        if is_cache && seed.is_multiple_of(2) {
            // Only so can a fault outlast the validity of a replica's data.
            fleet.world.settings.replica_validity_factor = 1;
        }
        fleet.world.plan = format!("plan: {setup:?}");
        Run {
            fleet,
            rng,
            is_gentle,
            deposes_senders: seed.is_multiple_of(7),
            spares: 0,
            is_formed: false,
            losses: 0,
        }
    }

    /// Draws the faults of one phase, and returns its mishaps.
    fn draw_faults(&mut self) -> Vec<Mishap> {
        let Fleet { world, hazards, setup, .. } = &mut self.fleet;
        let rng = &mut self.rng;
        *hazards = Hazards {
            wrong_seeds: pick(rng, &[0.0, 0.2, 0.6]),
            late_status: pick(rng, &[0.0, 0.01, 0.05]),
            late_command: pick(rng, &[0.0, 0.1, 0.4]),
            deposes_senders: self.deposes_senders,
            frozen_sender: if self.is_gentle { 0.0 } else { pick(rng, &[0.0, 0.1, 0.4]) },
        };
        if self.is_gentle {
            return Vec::new();
        }
        world.faults = Faults { loses_machine: 0.0, ..Faults::around_shards(rng) };
        self.losses = if world.faults.loses_quorums { 3 } else { 1 };
        world.faults.loses_quorums |= setup.acks == 0;
        world.aim.budget = rng.below(4) as u32;
        if rng.chance(0.5) {
            world.plane.timing = Timing::draw(rng);
        }
        let mut mishaps: Vec<_> = (0..=rng.index(3)).map(|_| pick(rng, &MISHAPS)).collect();
        if setup.is_cache() {
            mishaps.push(pick(rng, &CACHE_MISHAPS));
        }
        mishaps
    }

    /// Starts the missing nodes and rolls the shape out, under faults that last for `span`.
    fn change(&mut self, span: Millis) {
        let mishaps = if span > Millis::ZERO { self.draw_faults() } else { Vec::new() };
        let Fleet { world, shape, .. } = &mut self.fleet;
        world.plan += &format!("\nplan: {shape:?}, {} spares, {mishaps:?}", self.spares);
        let end = world.now + span;
        let wanted = shape.nodes() + self.spares;
        let restarts = !mishaps.is_empty() && self.rng.chance(0.2);
        let rate = pick(&mut self.rng, &[0.02, 0.05, 0.1]);
        while self.fleet.world.now < end {
            if self.fleet.present().len() < wanted && self.rng.chance(0.7) {
                self.add();
            }
            if let Some(node) = self.fleet.roll().filter(|_| restarts) {
                self.fleet.world.strike(node, Fault::Restart);
            }
            if !mishaps.is_empty() && !self.fleet.present().is_empty() && self.rng.chance(rate) {
                let mishap = pick(&mut self.rng, &mishaps);
                self.suffer(mishap);
            }
            self.fleet.run(up_to(&mut self.rng, Millis(400)));
        }
        while self.fleet.roll().is_some() {}
        while self.fleet.present().len() < wanted {
            self.add();
        }
    }

    fn add(&mut self) {
        self.fleet.add();
    }

    fn suffer(&mut self, mishap: Mishap) {
        let fleet = &mut self.fleet;
        let rng = &mut self.rng;
        let mut nodes = fleet.present();
        let mut primaries = fleet.world.primaries();
        if rng.chance(0.6) {
            let owners = fleet.owners();
            primaries.retain(|it| !owners.contains(it) && !fleet.world.replicas_of(*it).is_empty());
        }
        let hits_primary = !primaries.is_empty() && rng.chance(0.7);
        let node = pick(rng, if hits_primary { &primaries } else { &nodes });
        match mishap {
            Mishap::Strike => fleet.world.strike(node, pick(rng, &Fault::ALL)),
            Mishap::Absence if fleet.world.is_up(node) => {
                fleet.world.shut_down_for(node, Millis(3000) + up_to(rng, Millis(6000)));
            }
            Mishap::LostDisk if self.losses > 0 => fleet.wipe(node, rng.chance(0.5)),
            Mishap::LostMachine if self.losses > 0 => fleet.remove(node),
            Mishap::NewAddresses | Mishap::SwappedAddresses => {
                let share = pick(rng, &[0.2, 0.2, 1.0]);
                nodes.retain(|other| *other == node || rng.chance(share));
                fleet.readdress(&nodes, matches!(mishap, Mishap::SwappedAddresses));
            }
            Mishap::LostShard if self.losses > 0 => {
                let shard = fleet.world.shard_of(node).into_iter().filter(|it| nodes.contains(it));
                shard
                    .collect::<Vec<_>>()
                    .into_iter()
                    .for_each(|it| fleet.wipe(it, rng.chance(0.5)));
            }
            Mishap::FrozenShard => {
                let span = Millis(3000) + up_to(rng, Millis(6000));
                fleet.world.shard_of(node).into_iter().for_each(|it| fleet.world.pause(it, span));
                // Without empty nodes, the autopilot would only wait.
                if nodes.len() == fleet.shape.nodes() && self.is_formed {
                    fleet.add();
                }
            }
            Mishap::ZoneOutage => {
                let zone = |it: usize| fleet.world.nodes[it].settings.announcement.zone.clone();
                nodes.retain(|it| fleet.world.is_up(*it) && zone(*it) == zone(node));
                nodes
                    .into_iter()
                    .for_each(|it| fleet.world.crash_for(it, up_to(rng, Millis(6000))));
            }
            _ => return,
        }
        let is_loss = matches!(mishap, Mishap::LostDisk | Mishap::LostMachine | Mishap::LostShard);
        self.losses -= usize::from(is_loss);
        fleet.count(&variant(&mishap));
    }

    /// Returns `None` if faults have destroyed a shard.
    fn live(&mut self) -> Option<()> {
        let span = Millis(pick(&mut self.rng, &[0, 0, 0, 4000, 9000]));
        self.change(span);
        self.fleet.settle().then_some(())?;
        self.is_formed = true;
        self.fleet.load_function();
        self.spares = pick(&mut self.rng, &[0, 0, 1]);
        // A second change interrupts the first.
        for _ in 0..pick(&mut self.rng, &[1, 1, 2]) {
            if self.rng.chance(0.8) {
                self.fleet.shape = draw_shape(&mut self.rng, self.fleet.setup.acks);
            }
            let span = Millis(2000) + up_to(&mut self.rng, Millis(10_000));
            self.change(span);
        }
        self.fleet.settle().then_some(())?;
        if self.rng.chance(0.5) {
            self.stop_surplus();
        }
        if !self.fleet.setup.is_cache() && self.fleet.shape.replicas > 0 && self.rng.chance(0.2) {
            self.fleet.check_full_disk(pick(&mut self.rng, &self.fleet.owners()));
            assert!(self.fleet.settle(), "a full disk has cost a shard");
            self.fleet.count("full disk");
        }
        self.fleet.check_rest();
        self.fleet.count("desired shape");
        Some(())
    }

    fn stop_surplus(&mut self) {
        let kept = self.fleet.kept();
        for node in self.fleet.present().into_iter().rev().filter(|it| !kept.contains(it)) {
            self.fleet.remove(node);
            self.fleet.count("surplus stopped");
            self.fleet.run(up_to(&mut self.rng, Millis(1000)));
        }
        assert!(self.fleet.settle(), "the cluster has needed a surplus node");
    }
}

/// Run with `--nocapture` to see the coverage.
#[test]
fn autopilots_reach_the_desired_shape_and_lose_no_write() {
    let runs = seeds::run_up_to(SEEDS, include_str!("seeds.txt"), |seed| {
        let mut run = Run::new(seed, false);
        if run.live().is_none() {
            println!("seed {seed} ends blocked: {:?}", run.fleet.loss());
        }
        (run.fleet.world.aim.coverage, run.fleet.world.plane.clients.history.checked)
    });
    let count = runs.len() as u64;
    let checked = runs.iter().map(|it| it.1).sum::<u64>();
    let coverage = Coverage::sum(runs.into_iter().map(|it| it.0));
    println!("{coverage}{checked} operations checked");
    if count >= SEEDS {
        let reached = |event: &str| coverage.reached(&format!("autopilot: {event}"));
        for event in EVENTS.map(String::from).into_iter().chain(MISHAPS.iter().map(variant)) {
            assert!(reached(&event) > 0, "no run has met: {event}");
        }
        assert!(checked > 50 * count);
    }
}

#[test]
fn autopilots_reach_ok_in_a_cache_and_given_up_keys_never_return() {
    let runs = seeds::run_up_to(SEEDS, include_str!("cache_seeds.txt"), |seed| {
        let mut run = Run::new(seed, true);
        if run.live().is_none() {
            println!("seed {seed} ends blocked: {:?}", run.fleet.loss());
        }
        run.fleet.world.aim.coverage
    });
    let count = runs.len() as u64;
    let coverage = Coverage::sum(runs);
    println!("{coverage}");
    if count >= SEEDS {
        let reached = |event: &str| coverage.reached(&format!("autopilot: {event}"));
        for event in CACHE_MISHAPS.iter().map(variant).chain(["GiveUp".to_owned()]) {
            assert!(reached(&event) > 0, "no run has met: {event}");
        }
        assert_eq!(reached("stray keys deleted"), 0);
        let all = reached("give-up checked");
        let share = 100 * reached("give-up checked on every node that is awake") / all;
        println!(
            "{all} give-ups were checked for keys, {share}% of them on every node that was awake"
        );
        assert!(share > 50, "the checker of given-up keys is rarely armed");
    }
}
