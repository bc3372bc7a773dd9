//! Short orders of events in which a write is lost if a part of the rule is missing. P (node 0)
//! leads, A and B (1 and 2) have everything; one replica has to have a write unless said otherwise.

use super::super::{Consent, Facts, Greeting, Input, Peer};
use super::world::{Without, World, id};
use crate::shard::Notes;

const ALL: usize = usize::MAX;
const P: usize = 0;
const A: usize = 1;
const B: usize = 2;

/// Tells a story with the whole rule and without a part of it: that alone loses a write.
fn needs(part: Without, tell: impl Fn(&mut World)) {
    let lost = |without| {
        let mut world = World::new(1, 3, 1, without);
        tell(&mut world);
        world.lost()
    };
    assert_eq!(lost(Without::Nothing), None);
    assert!(lost(part).is_some(), "{part:?}: nothing is lost");
}

fn shard() -> World {
    World::new(1, 3, 1, Without::Nothing)
}

/// `node` asks for words, and `other` alone hears it. Its answer is on its way.
fn ask(world: &mut World, node: usize, other: usize) {
    world.wait();
    world.letters.clear();
    world.step(node, Input::Stand { is_called: true });
    let is_it = |(from, to, _): &(usize, usize, _)| (*from, *to) == (node, other);
    let at = world.letters.iter().position(is_it).expect("it asks");
    world.deliver(at);
}

#[test]
fn who_reaches_nobody_does_not_lead_and_the_others_go_on() {
    let mut world = shard();
    assert!(!world.elect(B, &[]));
    let write = world.write(P);
    world.pull(A, ALL);
    assert!(world.answered.contains_key(&write));
    assert!(world.elect(A, &[B]), "if the primary is the one that is alone");
    let late = world.write(P);
    [A, B].into_iter().for_each(|replica| world.pull(replica, ALL));
    assert!(!world.answered.contains_key(&late) && world.lost().is_none());
}

/// P has taken A off the list; A copies all the same, and has more than B.
fn shard_without_a() -> World {
    let mut world = shard();
    let peers = vec![Peer { id: id(A), has_failed: true }, Peer { id: id(B), has_failed: false }];
    for _ in 0..2 {
        [A, B].into_iter().for_each(|replica| world.pull(replica, ALL));
        let facts = Facts { peers: peers.clone(), ..world.nodes[P].member.facts.clone() };
        world.step(P, Input::Tick(facts));
    }
    world.pull(A, ALL);
    let report = world.nodes[A].member.report().expect("a promise");
    assert_eq!(report.members, [id(P), id(B)]);
    world
}

#[test]
fn who_has_most_leads_though_it_was_just_taken_off_the_list() {
    let mut world = shard_without_a();
    world.restart(P, 0);
    assert!(!world.elect(A, &[P]), "its own word does not count");
    assert!(world.elect(A, &[P, B]));
}

#[test]
fn a_leader_that_is_no_member_does_not_count_among_those_who_have_a_write() {
    let mut world = shard_without_a();
    assert!(world.elect(A, &[B]));
    let write = world.write(A);
    assert!(world.link(B, A));
    world.pull(B, ALL);
    assert!(!world.answered.contains_key(&write), "P could lead by its own word");
    assert!(world.link(P, A));
    world.pull(P, ALL);
    assert!(world.answered.contains_key(&write));
}

#[test]
fn words_do_not_outlast_the_data_that_they_were_given_for() {
    let mut world = shard();
    ask(&mut world, A, B);
    world.talk(A, &[B]);
    assert_eq!(world.nodes[A].member.consent(), Consent::Given);
    world.nodes[A].member.starts_over();
    assert_eq!(world.nodes[A].member.consent(), Consent::Missing);
}

#[test]
fn a_primary_that_was_away_answers_nothing_while_another_is_elected() {
    let mut world = shard();
    ask(&mut world, A, B);
    let write = world.write(P);
    world.pull(B, ALL);
    assert!(!world.answered.contains_key(&write));
    world.talk(A, &[B]);
    world.lead(A);
    assert!(world.leads(A));
}

#[test]
fn a_primary_that_comes_back_with_less_hands_over() {
    for kept in [0, 1, 4] {
        let mut world = shard();
        let write = world.write(P);
        world.pull(A, ALL);
        assert!(world.answered.contains_key(&write));
        world.restart(P, kept);
        assert_eq!(world.nodes[P].member.consent(), Consent::Missing);
        world.tick(P);
        world.talk(P, &[A, B]);
        world.tick(P);
        world.talk(P, &[A, B]);
        assert!(world.nodes[A].seeks && !world.nodes[B].seeks, "{kept}");
        assert!(!world.leads(P) && world.elect(A, &[B]));
        assert!(world.lost().is_none());
    }
}

/// Its replicas copy on, so they are always ahead of what it could say when it asked.
#[test]
fn a_leader_that_stands_again_gets_the_words_of_those_who_copy_it() {
    let mut world = shard();
    world.wait();
    world.step(P, Input::Stand { is_called: true });
    for _ in 0..3 {
        world.write(P);
        [A, B].into_iter().for_each(|replica| world.pull(replica, ALL));
    }
    world.talk(P, &[A]);
    assert!(world.leads(P));
    // One that has lost something does not know what others have of its term.
    world.restart(P, 4);
    assert!(!world.elect(P, &[A]));
}

#[test]
fn a_word_holds_against_every_lower_term() {
    needs(Without::WordBindsToTerm, |world| {
        world.elect(A, &[B]);
        world.link(P, A);
        world.pull(P, ALL);
        ask(world, P, B);
        world.link(B, A);
        world.write(A);
        world.pull(B, ALL);
        world.talk(P, &[B]);
        world.lead(P);
    });
}

#[test]
fn a_word_survives_a_restart() {
    needs(Without::WordKept, |world| {
        ask(world, A, B);
        world.restart(B, ALL);
        world.link(B, P);
        world.write(P);
        world.pull(B, ALL);
        world.talk(A, &[B]);
        world.lead(A);
    });
}

#[test]
fn a_later_term_counts_for_more_than_length() {
    needs(Without::RankByTerm, |world| {
        for _ in 0..5 {
            world.write(P);
        }
        world.elect(A, &[B]);
        world.link(B, A);
        world.pull(B, ALL);
        world.write(A);
        world.pull(B, ALL);
        world.elect(P, &[B]);
    });
}

#[test]
fn a_term_counts_when_it_is_in_the_data() {
    needs(Without::TermInData, |world| {
        world.write(P);
        world.pull(A, ALL);
        world.elect(P, &[A]);
        world.link(B, P);
        world.elect(B, &[A]);
    });
}

#[test]
fn a_leader_answers_nothing_before_its_own_term_is_acknowledged() {
    needs(Without::OwnTermFirst, |world| {
        world.write(P);
        world.elect(A, &[B]);
        world.elect(P, &[B]);
        world.link(B, P);
        world.pull(B, 1);
        world.elect(A, &[B]);
    });
}

#[test]
fn who_has_lost_something_gives_no_word() {
    needs(Without::LostDoesNotCount, |world| {
        world.write(P);
        world.pull(B, ALL);
        world.restart(P, 3);
        world.elect(A, &[P]);
    });
}

#[test]
fn who_has_lost_something_counts_when_it_is_in_step() {
    needs(Without::Goal, |world| {
        world.write(P);
        world.pull(B, ALL);
        world.restart(B, 1);
        world.link(B, P);
        world.pull(B, 1);
        world.elect(A, &[B]);
    });
}

#[test]
fn another_number_of_replicas_counts_when_all_know_it() {
    let lost = |without| {
        let mut world = World::new(1, 3, 2, without);
        world.nodes[P].member.facts.wanted = 1;
        world.tick(P);
        world.write(P);
        world.pull(B, ALL);
        world.elect(A, &[]);
        world.lost()
    };
    assert_eq!(lost(Without::Nothing), None);
    assert!(lost(Without::BothLists).is_some());
}

#[test]
fn a_candidate_that_dies_with_the_words_stops_nobody_for_long() {
    let mut world = shard();
    ask(&mut world, A, B);
    assert!(!world.link(B, P), "it has given its word");
    world.tick(P);
    assert!(world.leads(P), "it may be about to be replaced");
    world.letters.clear();
    world.wait();
    world.tick(P);
    world.talk(P, &[B]);
    assert!(world.leads(P) && world.link(B, P));
    let write = world.write(P);
    world.pull(B, ALL);
    assert!(world.answered.contains_key(&write));
}

#[test]
fn who_is_shut_down_in_peace_has_lost_nothing() {
    let mut world = shard();
    let write = world.write(P);
    world.pull(A, ALL);
    world.pull(B, ALL);
    [P, A, B].into_iter().for_each(|node| world.restart_in_peace(node));
    world.tick(P);
    world.talk(P, &[A]);
    assert!(world.leads(P) && world.answered.contains_key(&write));
    world.restart(P, ALL);
    world.wait();
    world.tick(P);
    world.talk(P, &[A]);
    assert!(!world.leads(P), "its notes are of an earlier end");
}

#[test]
fn an_operator_can_give_up_what_is_lost() {
    let mut world = shard();
    world.write(P);
    world.pull(A, ALL);
    [P, A, B].into_iter().for_each(|node| world.restart(node, 3));
    for _ in 0..5 {
        world.wait();
        world.tick(P);
        world.talk(P, &[A, B]);
    }
    assert!(!world.leads(P) && world.nodes[P].member.report().expect("bound").lacks.is_some());
    world.step(P, Input::GiveUp);
    assert_eq!(world.nodes[P].member.consent(), Consent::Free);
    for _ in 0..2 {
        [A, B].into_iter().for_each(|replica| {
            assert!(world.link(replica, P));
            world.pull(replica, ALL);
        });
        world.tick(P);
    }
    assert!(world.leads(P), "everything begins anew");
    let write = world.write(P);
    world.pull(B, ALL);
    assert!(world.answered.contains_key(&write));
}

/// Somebody has asked for words in vain, and would wait for a primary that knows of that.
#[test]
fn who_stood_when_a_promise_ended_follows_all_the_same() {
    let mut world = shard();
    [P, A].into_iter().for_each(|node| world.restart(node, 3));
    world.tick(P);
    world.elect(B, &[]);
    world.tick(B);
    world.step(P, Input::GiveUp);
    let trusts = |world: &mut World| {
        let (now, end) = (world.now, world.end(P));
        let word = world.nodes[B].member.notes.word;
        let primary = &mut world.nodes[P].member;
        assert_eq!(primary.greet(now, (id(B), word), end), Greeting::Free);
        let known = primary.notes.word;
        world.nodes[B].member.trusts(known)
    };
    assert!(world.nodes[P].member.notes.word < world.nodes[B].member.notes.word);
    assert!(trusts(&mut world));
    world.nodes[P].disk = Notes::default();
    world.restart(P, 0);
    assert!(!trusts(&mut world), "it has lost its notes with its data");
}

#[test]
fn who_has_failed_counts_no_more_unless_too_few_are_left() {
    let mut world = shard();
    let members = |world: &World| world.nodes[P].member.report().expect("bound").members.len();
    let fail = |world: &mut World, node: usize| {
        let peers = &mut world.nodes[P].member.facts.peers;
        peers[node - 1].has_failed = true;
        let facts = world.nodes[P].member.facts.clone();
        (0..4).for_each(|_| {
            world.step(P, Input::Tick(facts.clone()));
            world.pull(A, ALL);
        });
    };
    fail(&mut world, B);
    assert_eq!(members(&world), 2);
    fail(&mut world, A);
    assert_eq!(members(&world), 2);
    assert!(world.elect(A, &[]), "it alone has every answered write");
}
