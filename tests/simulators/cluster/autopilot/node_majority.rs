//! The node majority of a cache: the loss of a host, the node majority rule, and the confirmation.

use protocols::base::{Millis, Rng};
use protocols::cluster::autopilot::{Shape, Step};

use super::script::{
    CACHE, fill, has_keys, isolate, pair, serves_all_slots, serving, taken, within,
};
use crate::cluster::boundaries::violation;
use crate::cluster::world::fleet::{Fleet, HostLoss, Mishap};
use crate::shared::aim::Coverage;
use crate::shared::{POLL, Timing, pick, seeds, up_to};

/// The seeds of a default run.
const SEEDS: u64 = 30;
/// Longer than any takeover takes.
const LONG: Millis = Millis(20_000);

/// A cache on three hosts, at rest, with the node timeout of `profile cache`.
fn cache(seed: u64, shards: u16, replicas: u16) -> Fleet {
    seeds::log_if_wanted();
    let mut fleet = Fleet::new(seed, CACHE, Shape { shards, replicas });
    fleet.use_cache_timeout();
    fleet.add_missing();
    fill(&mut fleet);
    fleet
}

/// The primaries and replicas of three shards. The coordinator's shard is the last.
fn three_shards(fleet: &Fleet) -> ([usize; 3], [usize; 3]) {
    let pairs = [1, 2, 0].map(|shard| pair(fleet, shard));
    (pairs.map(|it| it.0), pairs.map(|it| it.1))
}

fn takeovers(fleet: &Fleet) -> u64 {
    taken(fleet, "TakeOver") + taken(fleet, "GiveUp")
}

/// Runs for `span`, and fails as soon as one of `primaries` does not accept writes.
fn keep_serving(fleet: &mut Fleet, primaries: &[usize], span: Millis) {
    for _ in 0..span.0 / POLL.0 {
        fleet.run(POLL);
        if let Some(node) = primaries.iter().find(|node| !fleet.world.takes_writes(**node)) {
            fleet.fail(&format!("node {node} has lost its lease"));
        }
    }
}

/// Restarts a host: by a crash, by a shutdown, or after planned failovers.
fn restart_host(fleet: &mut Fleet, host: usize, rng: &mut Rng) -> Millis {
    let downtime = up_to(rng, Millis(6000));
    let nodes = fleet.nodes_on(host);
    let manner = rng.index(3);
    if manner == 0 {
        fleet.restart_host(host, downtime);
        return downtime;
    }
    if manner == 1 {
        for primary in fleet.owners().into_iter().filter(|it| nodes.contains(it)) {
            fleet.suffer(Mishap::Failover, primary);
            fleet.run(Millis(500));
        }
    }
    nodes.into_iter().for_each(|node| fleet.world.shut_down_for(node, downtime));
    downtime + fleet.world.plane.timing.shutdown
}

/// Run with `--nocapture` to see the longest outage.
#[test]
fn cache_serves_without_any_host_soon_after_another_has_restarted() {
    let runs = seeds::run_up_to(SEEDS, "", |seed| {
        let mut rng = Rng::from_seed(seed ^ 0x4057);
        let (shards, replicas) = pick(&mut rng, &[(3, 1), (3, 1), (4, 1), (4, 1), (5, 1), (3, 2)]);
        let mut fleet = cache(seed, shards, replicas);
        fleet.world.plane.clients.rate = 0.1;
        fleet.world.plane.timing = Timing::draw(&mut rng);
        fleet.world.faults.delay_max = Millis(pick(&mut rng, &[2, 5, 20]));
        let downtime = restart_host(&mut fleet, rng.index(3), &mut rng);
        fleet.run(downtime + up_to(&mut rng, Millis(5000)));
        let fullest = (0..3).max_by_key(|host| fleet.primaries_on(*host)).expect("a host");
        let host = if rng.chance(0.7) { fullest } else { rng.index(3) };
        let outage = fleet.check_loss_of_host(host, pick(&mut rng, &HostLoss::ALL));
        fleet.end_mishaps();
        assert!(fleet.settle(), "no disk is lost");
        (outage.map(|it| (it, seed)), fleet.world.aim.coverage)
    });
    let count = runs.len() as u64;
    println!("the longest outage and its seed: {:?}", runs.iter().map(|it| it.0).max().flatten());
    let coverage = Coverage::sum(runs.into_iter().map(|it| it.1));
    for step in ["autopilot: TakeOver", "autopilot: GiveUp"] {
        assert!(count < SEEDS || coverage.reached(step) > 0, "no run has met: {step}");
    }
}

/// The restarted host reaches all nodes, so its gateways must serve every slot. The run may begin
/// with a planned failover and a short partition, which crowd the primaries.
#[test]
fn host_that_restarts_beside_a_broken_link_serves_every_slot() {
    seeds::run_up_to(10, "46 has three shards, and a replica that wins no election", |seed| {
        let mut rng = Rng::from_seed(seed ^ 0x117c);
        let mut fleet = cache(seed, pick(&mut rng, &[3, 3, 3, 4]), 1);
        fleet.world.plane.clients.rate = 0.1;
        fleet.world.plane.timing = Timing::draw(&mut rng);
        if rng.chance(0.5) {
            fleet.suffer(Mishap::Failover, pair(&fleet, rng.index(3)).0);
            fleet.run(Millis(500));
        }
        if rng.chance(0.5) {
            let isolated = fleet.nodes_on(rng.index(3));
            isolate(&mut fleet, &isolated);
            fleet.run(up_to(&mut rng, Millis(5000)));
            fleet.world.network.heal_partition();
            fleet.run(up_to(&mut rng, Millis(4000)));
        }
        let host = rng.index(3);
        let downtime = up_to(&mut rng, Millis(6000));
        if rng.chance(0.7) {
            fleet.restart_host(host, downtime);
            fleet.run(up_to(&mut rng, Millis(3000)));
            fleet.cut_link_opposite(host);
        } else {
            fleet.cut_link_opposite(host);
            fleet.run(up_to(&mut rng, Millis(4000)));
            fleet.restart_host(host, downtime);
        }
        fleet.run(downtime);
        fleet.check_gateways_of_host(host);
        // A lease may have rested on grants from before the link broke.
        fleet.run(Millis(3000));
        fleet.check_gateways_of_host(host);
        fleet.end_mishaps();
        assert!(fleet.settle(), "no disk is lost");
    });
}

#[test]
fn host_between_the_ends_of_a_broken_link_serves_every_slot() {
    for (shards, replicas) in [(3, 1), (4, 1), (5, 1), (4, 2)] {
        let formed = cache(1, shards, replicas);
        for host in 0..3 {
            let mut fleet = formed.clone();
            fleet.cut_link_opposite(host);
            fleet.run(Millis(3000));
            fleet.check_gateways_of_host(host);
            let primaries = serving(&fleet);
            keep_serving(&mut fleet, &primaries, Millis(8000));
        }
    }
}

#[test]
fn restarted_primary_waits_for_a_replica_that_only_the_other_primaries_miss() {
    let mut formed = cache(1, 3, 1);
    let ([restarting, one, other], [replica, ..]) = three_shards(&formed);
    let lineage = formed.world.stored(replica).data.lineage();
    formed.world.network.cut_pair(replica, one);
    formed.world.network.cut_pair(replica, other);
    formed.run(Millis(1000));
    formed.world.crash_for(restarting, Millis(200));
    formed.run(Millis(2500));
    // The links return at each point of the replica's backoff.
    for step in 0..7 {
        let mut fleet = formed.clone();
        fleet.world.network.heal_partition();
        within(&mut fleet, 8000, "all slots are served", serves_all_slots);
        assert!(serving(&fleet).contains(&replica), "{step}");
        assert_eq!(fleet.world.stored(replica).data.lineage(), lineage, "{step}");
        formed.run(Millis(300));
    }
}

/// A partition that often follows a takeover at once, or lets a delayed one through.
#[test]
fn no_sequence_of_partitions_gives_a_slot_two_leases() {
    let counts = seeds::run_up_to(SEEDS, "4", |seed| {
        let mut rng = Rng::from_seed(seed ^ 0x5b11);
        let mut fleet = cache(seed, pick(&mut rng, &[3, 3, 3, 4]), 1);
        let surplus = Vec::from_iter((0..pick(&mut rng, &[0, 0, 1, 2])).map(|_| fleet.add()));
        assert!(fleet.settle());
        // A node that joins during a partition can defeat the node majority rule, so bans outlast
        // the partitions.
        for node in fleet.present() {
            fleet.world.reconfigure(node, |settings| settings.blacklist_ttl = Millis(75_000));
        }
        fleet.hazards.late_command = pick(&mut rng, &[0.0, 0.5]);
        for _ in 0..6 {
            let mut side = fleet.present();
            let owners = fleet.owners();
            let (primaries, others) = pick(&mut rng, &[(0.65, 0.1), (0.65, 0.4), (0.0, 0.0)]);
            side.retain(|node| match node {
                _ if surplus.contains(node) => rng.chance(0.7),
                _ => rng.chance(if owners.contains(node) { primaries } else { others }),
            });
            fleet.world.plan += &format!("\nplan: {side:?} against the others");
            isolate(&mut fleet, &side);
            let steps = |fleet: &Fleet| takeovers(fleet) + taken(fleet, "Forget");
            let before = steps(&fleet);
            let end = fleet.world.now + up_to(&mut rng, Millis(12_000));
            let ends_at_step = rng.chance(0.7);
            while fleet.world.now < end && !(ends_at_step && steps(&fleet) > before) {
                fleet.run(POLL);
            }
        }
        assert!(fleet.settle(), "no disk is lost");
        takeovers(&fleet)
    });
    assert!((counts.len() as u64) < SEEDS || counts.iter().sum::<u64>() > 0);
}

#[test]
fn most_nodes_replace_two_partitioned_primaries_with_one_takeover() {
    let mut fleet = cache(1, 3, 1);
    let ([a, b, c], [of_a, of_b, _]) = three_shards(&fleet);
    isolate(&mut fleet, &[a, b]);
    within(&mut fleet, 9000, "the replicas serve", |it| {
        [of_a, of_b, c].iter().all(|node| serving(it).contains(node) && has_keys(it, *node))
    });
    assert_eq!((taken(&fleet, "TakeOver"), taken(&fleet, "GiveUp")), (1, 0));
    assert!(fleet.settle());
}

#[test]
fn two_primaries_with_half_of_the_nodes_keep_serving_and_are_not_replaced() {
    let mut fleet = cache(1, 3, 1);
    let ([a, b, _], [of_a, ..]) = three_shards(&fleet);
    isolate(&mut fleet, &[a, b, of_a]);
    keep_serving(&mut fleet, &[a, b], LONG);
    assert_eq!(takeovers(&fleet), 0);
}

/// With a promoted replica, the three nodes would have all primaries, and so pass the node majority
/// rule.
#[test]
fn two_primaries_without_half_of_the_nodes_promote_no_replica_of_the_third() {
    let mut fleet = cache(1, 3, 2);
    let ([a, b, c], [.., of_c]) = three_shards(&fleet);
    let minority = [a, b, of_c];
    isolate(&mut fleet, &minority);
    let mut promoted = fleet.clone();
    fleet.run(LONG);
    let serving = serving(&fleet);
    assert!(serves_all_slots(&fleet) && serving.contains(&c));
    assert!(!minority.iter().any(|node| serving.contains(node)));
    assert!(fleet.reason(a).contains("only 3 of 9 nodes answer"), "{}", fleet.reason(a));

    promoted.run(Millis(3000));
    promoted.take_step(of_c, &Step::TakeOver).expect("a replica");
    assert!(violation(|| promoted.run(LONG)).contains("two leases"));
}

/// Without the confirmation, each side would have two primaries and half of the nodes.
#[test]
fn takeover_that_only_half_of_the_nodes_learn_of_holds_no_lease() {
    let mut fleet = cache(1, 3, 1);
    let ([a, b, _], [of_a, of_b, of_c]) = three_shards(&fleet);
    isolate(&mut fleet, &[a, b]);
    within(&mut fleet, 10_000, "a takeover", |it| takeovers(it) > 0);
    isolate(&mut fleet, &[a, b, of_c]);
    fleet.run(LONG);
    let serving = serving(&fleet);
    assert!(serving.contains(&a) && !serving.contains(&of_a) && !serving.contains(&of_b));
    assert_eq!(takeovers(&fleet), 1);
    isolate(&mut fleet, &[a, b]);
    within(&mut fleet, 15_000, "the replicas serve", |it| {
        it.world.takes_writes(of_a) && it.world.takes_writes(of_b)
    });
}

#[test]
fn winner_of_an_election_is_confirmed_by_most_nodes_if_another_primary_is_lost() {
    let mut fleet = cache(1, 3, 1);
    let ([a, b, _], [of_a, ..]) = three_shards(&fleet);
    fleet.suffer(Mishap::Failover, a);
    let end = fleet.world.now + Millis(1000);
    while fleet.world.machine(of_a).unconfirmed_over().is_none() {
        assert!(fleet.world.run_event(end), "the replica wins");
    }
    [a, b].into_iter().for_each(|node| fleet.world.crash(node));
    fleet.run(Millis(2000));
    within(&mut fleet, 13_000, "all slots are served", serves_all_slots);
}

#[test]
fn no_step_counts_nodes_while_a_dead_primary_or_a_live_node_lacks_the_node_majority() {
    for lacks_it in [|fleet: &Fleet| pair(fleet, 1).0, |fleet: &Fleet| pair(fleet, 0).1] {
        let mut fleet = cache(1, 3, 1);
        let ([a, b, _], _) = three_shards(&fleet);
        let node = lacks_it(&fleet);
        fleet.world.reconfigure(node, |settings| settings.deployment.gives_up_data = false);
        fleet.run(Millis(50));
        isolate(&mut fleet, &[a, b]);
        fleet.run(LONG);
        assert_eq!(takeovers(&fleet), 0);
        assert_eq!(serving(&fleet), Vec::from_iter((node == a).then_some(a)));

        assert!(fleet.settle());
        fleet.world.reconfigure(node, |settings| settings.deployment.gives_up_data = true);
        fleet.run(Millis(50));
        let ([a, b, _], _) = three_shards(&fleet);
        isolate(&mut fleet, &[a, b]);
        within(&mut fleet, 10_000, "a takeover", |it| takeovers(it) > 0);
    }
}

#[test]
fn loss_of_all_replicas_or_of_one_host_costs_the_other_primaries_no_lease() {
    for (shards, replicas) in [(3, 1), (4, 1), (3, 2)] {
        let formed = cache(1, shards, replicas);
        let host = (0..3).min_by_key(|host| formed.primaries_on(*host)).expect("a host");
        let mut all_replicas = formed.present();
        all_replicas.retain(|node| !formed.owners().contains(node));
        for lost in [all_replicas, formed.nodes_on(host)] {
            for moment in [0, 400, 800] {
                let mut fleet = formed.clone();
                fleet.run(Millis(moment));
                let mut others = fleet.owners();
                others.retain(|node| !lost.contains(node));
                lost.iter().for_each(|node| fleet.world.pause(*node, LONG));
                keep_serving(&mut fleet, &others, Millis(5000));
            }
        }
    }
}

#[test]
fn two_nodes_of_six_serve_only_after_the_dead_replicas_are_forgotten() {
    let mut fleet = cache(1, 3, 1);
    let ([a, b, c], replicas) = three_shards(&fleet);
    let ids = replicas.map(|node| fleet.world.id(node));
    replicas.into_iter().chain([a]).for_each(|node| fleet.remove(node));
    fleet.run(Millis(8000));
    assert!(serving(&fleet).is_empty());
    assert!(fleet.reason(c).contains("only 2 of 6 nodes answer"), "{}", fleet.reason(c));
    for id in &ids[..2] {
        fleet.take_step(c, &Step::Forget(*id)).expect("a known node");
    }
    within(&mut fleet, 5000, "both primaries serve", |it| {
        it.world.takes_writes(b) && it.world.takes_writes(c)
    });
}

/// A cache of three shards, and the two nodes of a fourth shard that it has drained.
fn shrunk() -> (Fleet, Vec<usize>) {
    let mut fleet = cache(1, 4, 1);
    fleet.checks_leases = false;
    fleet.shape.shards = 3;
    while fleet.roll().is_some() {}
    assert!(fleet.settle());
    fleet.checks_leases = true;
    let surplus = fleet.present().split_off(6);
    (fleet, surplus)
}

#[test]
fn stopped_surplus_nodes_cost_no_lease_and_are_forgotten_at_once() {
    let (mut fleet, surplus) = shrunk();
    surplus.iter().for_each(|node| fleet.remove(*node));
    let primaries = fleet.owners();
    for _ in 0..60 {
        keep_serving(&mut fleet, &primaries, Millis(100));
        let reason = fleet.reason(pair(&fleet, 0).0);
        assert!(!reason.contains("start") && !reason.contains("is running"), "{reason}");
    }
    assert!(fleet.world.running().into_iter().all(|it| fleet.status(it).others.len() == 5));
}

#[test]
fn surplus_nodes_are_not_forgotten_while_a_primary_does_not_answer() {
    let (mut fleet, surplus) = shrunk();
    let (primary, replica) = pair(&fleet, 1);
    let before = taken(&fleet, "Forget");
    isolate(&mut fleet, &[primary, replica, surplus[0]]);
    fleet.run(LONG);
    assert_eq!(taken(&fleet, "Forget"), before);
}

/// The two primaries count eight nodes, of which they have half. The other side has forgotten one
/// surplus node, and would have four of seven.
#[test]
fn forgotten_node_counts_until_all_primaries_have_forgotten_it() {
    let (mut fleet, surplus) = shrunk();
    let ([a, b, _], _) = three_shards(&fleet);
    let before = taken(&fleet, "Forget");
    isolate(&mut fleet, &surplus);
    within(&mut fleet, 15_000, "the coordinator waits", |it| {
        it.status(pair(it, 0).0).others.iter().filter(|entry| entry.is_failing).count() == 2
    });
    assert_eq!(taken(&fleet, "Forget"), before);
    isolate(&mut fleet, &[a, b, surplus[0], surplus[1]]);
    let forget = Step::Forget(fleet.world.id(surplus[1]));
    fleet.take_step(pair(&fleet, 0).0, &forget).expect("a known node");
    fleet.run(LONG);
    assert_eq!((serving(&fleet).len(), takeovers(&fleet)), (2, 0));
}

#[test]
fn second_lease_and_takeover_from_a_majority_without_the_rule_are_found() {
    let mut fleet = cache(1, 3, 1);
    let ([a, b, _], [of_a, ..]) = three_shards(&fleet);
    isolate(&mut fleet, &[a, b]);
    // The other nodes still believe that both apply the node majority rule.
    for node in [a, b] {
        fleet.world.reconfigure(node, |settings| settings.deployment.gives_up_data = false);
    }
    assert!(violation(|| fleet.clone().run(LONG)).contains("lacks the node majority rule"));
    fleet.take_step(of_a, &Step::TakeOver).expect("a replica");
    assert!(violation(|| fleet.run(LONG)).contains("two leases"));
}

#[test]
fn cache_that_stays_down_without_a_host_is_found() {
    let mut fleet = cache(1, 3, 1);
    let primary = pair(&fleet, 1).0;
    fleet.suffer(Mishap::Failover, primary);
    fleet.run(Millis(1000));
    fleet.world.reconfigure(primary, |settings| settings.deployment.gives_up_data = false);
    let host = (0..3).max_by_key(|host| fleet.primaries_on(*host)).expect("a host");
    let report = violation(|| _ = fleet.check_loss_of_host(host, HostLoss::Killed));
    assert!(report.contains("are not served without host"), "{report}");
}

#[test]
fn replica_replaces_a_primary_that_it_reaches_but_the_other_primaries_do_not() {
    seeds::run_up_to(SEEDS, "", |seed| {
        let mut rng = Rng::from_seed(seed ^ 0xc07);
        let mut fleet = cache(seed, 3, 1);
        fleet.run(up_to(&mut rng, Millis(2000)));
        let ([cut_off, one, other], [successor, ..]) = three_shards(&fleet);
        fleet.world.network.cut_pair(cut_off, one);
        fleet.world.network.cut_pair(cut_off, other);
        within(&mut fleet, 8000, "the replica serves", |it| serving(it).contains(&successor));
    });
}
