//! Randomized tests that interleave all events of the shard protocol.

use super::super::{Input, LeaderEligibility, Peer};
use super::world::{Node, Without, World, id};
use crate::base::{Millis, rng::seeds};

/// Tries to connect `node` to a leader, or else to `other`.
fn link(world: &mut World, node: usize, other: usize) {
    // Most replicas find the leader quickly.
    let leads = (0..world.nodes.len()).rfind(|it| world.leads(*it) && world.rng.chance(0.8));
    let primary = leads.unwrap_or(other);
    if node == primary || world.leads(node) {
        return;
    }
    if world.rng.chance(0.2) {
        world.handshake(node, primary); // a full sync that never completes
    } else {
        world.link(node, primary);
    }
}

/// Performs one random event.
fn random_event(world: &mut World) {
    let count = world.nodes.len();
    let node = world.rng.index(count);
    let other = world.rng.index(count);
    match world.rng.below(24) {
        0..4 => {
            let may = world.nodes[node].member.eligibility() != LeaderEligibility::Ineligible;
            if world.nodes[node].is_primary && may {
                world.write(node);
            }
        }
        4..9 => {
            let some = 1 + world.rng.index(4);
            world.pull(node, some);
        }
        9..11 => link(world, node, other),
        11..16 if !world.messages.is_empty() => {
            let at = world.rng.index(world.messages.len());
            match world.rng.below(8) {
                0 => drop(world.messages.remove(at)),
                1 => {
                    let (from, to, message) = world.messages[at].clone();
                    world.arrive(from, to, message);
                }
                _ => world.deliver(at),
            }
        }
        16 if world.rng.chance(0.3) => {
            let is_forced = world.rng.chance(0.7);
            world.step(node, Input::Campaign { is_forced });
        }
        // The cluster promotes the winner of the shard votes, and occasionally any other node.
        17 if world.nodes[node].member.is_elected() || world.rng.chance(0.02) => {
            world.lead(node);
            for other in (0..count).filter(|other| *other != node) {
                world.nodes[other].member.environment.is_primary &= world.rng.chance(0.3);
            }
        }
        18 if world.rng.chance(0.2) => {
            let leads = world.leads(node);
            world.nodes[node].member.environment.is_primary = leads || world.rng.chance(0.3);
        }
        19 if world.rng.chance(0.05) => {
            let kept = world.rng.index(world.nodes[node].log.len() + 1);
            world.restart(node, kept);
        }
        20 if world.rng.chance(0.1) => world.restart_cleanly(node),
        21 if world.nodes[node].is_primary => world.ping(node),
        22 if world.rng.chance(0.1) => {
            let environment = &mut world.nodes[node].member.environment;
            environment.wanted = 1 + world.rng.index(count - 1);
        }
        _ => world.tick(node),
    }
    world.now = world.now + Millis(world.rng.below(200));
    let failed = world.rng.chance(0.01).then(|| world.rng.index(count));
    if let Some(failed) = failed {
        let other = world.rng.index(count);
        let peers = &mut world.nodes[other].member.environment.peers;
        peers.retain(|peer| peer.id != id(failed));
        peers.push(Peer { id: id(failed), has_failed: true });
    }
}

/// Runs random events until a write is lost. Returns the number of acknowledged writes, and the
/// trace if one was lost.
fn search(seed: u64, steps: usize, without: Without) -> (usize, Option<String>) {
    let shape = [(3, 1), (3, 1), (3, 2), (4, 2), (4, 1), (5, 2)][(seed % 6) as usize];
    let mut world = World::new(seed, shape.0, shape.1, without);
    for _ in 0..steps {
        random_event(&mut world);
        if let Some(lost) = world.lost() {
            let trace = world.trace.join("\n");
            return (world.acknowledged.len(), Some(format!("seed {seed}: {trace}\nLOST: {lost}")));
        }
    }
    (world.acknowledged.len(), None)
}

#[test]
fn no_order_of_events_loses_an_acknowledged_write() {
    let mut acknowledged = 0;
    for seed in seeds(300) {
        let (count, lost) = search(seed, 600, Without::Nothing);
        assert!(lost.is_none(), "{}", lost.unwrap_or_default());
        acknowledged += count;
    }
    assert!(acknowledged > seeds(300).count(), "{acknowledged}: nothing was tested");
}

/// Random events in a group whose nodes also leave, return and are forgotten. Only one node is ever
/// forgotten, because an operator must not make two nodes forget each other.
#[test]
fn no_order_of_events_loses_a_write_in_a_group() {
    let mut generations = 0;
    for seed in seeds(200) {
        let (count, wanted) = [(2, 1), (3, 2), (3, 1), (4, 2)][(seed % 4) as usize];
        let mut world = World::grouped(seed, count, wanted);
        let forgotten = world.rng.index(count);
        for _ in 0..600 {
            let node = world.rng.index(count);
            match world.rng.below(300) {
                0 => world.leave(node),
                1..6 => world.step(node, Input::Forget(id(forgotten))),
                _ => random_event(&mut world),
            }
            // A node that has left is promoted only by giving up the data.
            let is_in_group = |node: &Node| node.member.hard_state.group.active().is_some();
            for node in world.nodes.iter_mut().filter(|node| !is_in_group(node)) {
                node.is_primary = false;
                node.member.environment.is_primary = false;
            }
            assert_eq!(world.lost(), None, "seed {seed}: {}", world.trace.join("\n"));
        }
        generations += world.acknowledged.values().filter(|term| term.generation > 0).count();
    }
    assert!(generations > 0, "no write followed a replacement");
}

/// Each rule comes with a seed that quickly loses a write when the rule is omitted.
#[test]
fn omitting_any_rule_loses_a_write_in_some_order() {
    let rules = [
        (Without::VoteFencesLowerTerms, 372),
        (Without::VotePersisted, 2),
        (Without::TermBeforeOffset, 79),
        (Without::TermInLog, 19),
        (Without::OwnTermFirst, 3877),
        (Without::RecoveringDoesNotVote, 2),
        (Without::IntactAtGoal, 74),
        (Without::JointConsensus, 68),
    ];
    for (rule, first) in rules {
        let found = (first..first + 1000).find(|seed| search(*seed, 600, rule).1.is_some());
        assert!(found.is_some(), "{rule:?}");
    }
}
