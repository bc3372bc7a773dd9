//! Random orders of everything that can happen.

use super::super::{Consent, Input, Peer};
use super::world::{Without, World, id};
use crate::base::{Millis, rng::seeds};

/// `node` tries to follow who leads, or else `other`.
fn link(world: &mut World, node: usize, other: usize) {
    // Most find out soon who leads.
    let leads = (0..world.nodes.len()).rfind(|it| world.leads(*it) && world.rng.chance(0.8));
    let primary = leads.unwrap_or(other);
    if node == primary || world.leads(node) {
        return;
    }
    if world.rng.chance(0.2) {
        world.shake_hands(node, primary); // a copy that never ends
    } else {
        world.link(node, primary);
    }
}

/// One thing that happens to a shard.
fn happen(world: &mut World) {
    let count = world.nodes.len();
    let (node, other) = (world.rng.index(count), world.rng.index(count));
    match world.rng.below(24) {
        0..4 => {
            let may = world.nodes[node].member.consent() != Consent::Missing;
            if world.nodes[node].is_primary && may {
                world.write(node);
            }
        }
        4..9 => {
            let some = 1 + world.rng.index(4);
            world.pull(node, some);
        }
        9..11 => link(world, node, other),
        11..16 if !world.letters.is_empty() => {
            let at = world.rng.index(world.letters.len());
            match world.rng.below(8) {
                0 => drop(world.letters.remove(at)),
                1 => {
                    let (from, to, letter) = world.letters[at].clone();
                    world.arrive(from, to, letter);
                }
                _ => world.deliver(at),
            }
        }
        16 if world.rng.chance(0.3) => {
            let is_called = world.rng.chance(0.7);
            world.step(node, Input::Stand { is_called });
        }
        // Whoever has the words, and now and then anybody else.
        17 if world.nodes[node].member.is_elected() || world.rng.chance(0.02) => {
            world.lead(node);
            for other in (0..count).filter(|other| *other != node) {
                world.nodes[other].member.facts.owns &= world.rng.chance(0.3);
            }
        }
        18 if world.rng.chance(0.2) => {
            let leads = world.leads(node);
            world.nodes[node].member.facts.owns = leads || world.rng.chance(0.3);
        }
        19 if world.rng.chance(0.05) => {
            let kept = world.rng.index(world.nodes[node].log.len() + 1);
            world.restart(node, kept);
        }
        20 if world.rng.chance(0.1) => world.restart_in_peace(node),
        21 if world.nodes[node].is_primary => world.ping(node),
        22 if world.rng.chance(0.1) => {
            let facts = &mut world.nodes[node].member.facts;
            facts.wanted = 1 + world.rng.index(count - 1);
        }
        _ => world.tick(node),
    }
    world.now = world.now + Millis(world.rng.below(200));
    let failed = world.rng.chance(0.01).then(|| world.rng.index(count));
    if let Some(failed) = failed {
        let other = world.rng.index(count);
        let peers = &mut world.nodes[other].member.facts.peers;
        peers.retain(|peer| peer.id != id(failed));
        peers.push(Peer { id: id(failed), has_failed: true });
    }
}

/// The first loss that some order of events leads to, with all that happened.
fn search(seed: u64, steps: usize, without: Without) -> (usize, Option<String>) {
    let shape = [(3, 1), (3, 1), (3, 2), (4, 2), (4, 1), (5, 2)][(seed % 6) as usize];
    let mut world = World::new(seed, shape.0, shape.1, without);
    for _ in 0..steps {
        happen(&mut world);
        if let Some(lost) = world.lost() {
            let trace = world.trace.join("\n");
            return (world.answered.len(), Some(format!("seed {seed}: {trace}\nLOST: {lost}")));
        }
    }
    (world.answered.len(), None)
}

#[test]
fn no_order_of_events_loses_an_answered_write() {
    let mut answered = 0;
    for seed in seeds(300) {
        let (count, lost) = search(seed, 600, Without::Nothing);
        assert!(lost.is_none(), "{}", lost.unwrap_or_default());
        answered += count;
    }
    assert!(answered > seeds(300).count(), "{answered}: nothing was tested");
}

/// A seed each with which an order of events soon loses a write.
#[test]
fn without_any_part_of_the_rule_some_order_loses_one() {
    let parts = [
        (Without::WordBindsToTerm, 372),
        (Without::WordKept, 2),
        (Without::RankByTerm, 79),
        (Without::TermInData, 19),
        (Without::OwnTermFirst, 3877),
        (Without::LostDoesNotCount, 2),
        (Without::Goal, 74),
        (Without::BothLists, 68),
    ];
    for (part, first) in parts {
        let found = (first..first + 1000).find(|seed| search(*seed, 600, part).1.is_some());
        assert!(found.is_some(), "{part:?}");
    }
}
