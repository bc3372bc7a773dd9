//! Short scenarios, most of which lose a write if one rule of the protocol is omitted. P (node 0)
//! is the leader, and A and B (nodes 1 and 2) have caught up. W is 1 unless stated otherwise.

use super::super::{Environment, Input, LeaderEligibility, Peer};
use super::world::{Without, World, id};
use crate::base::Millis;
use crate::shard::{Groups, HandshakeReply, HardState};

const ALL: usize = usize::MAX;
const P: usize = 0;
const A: usize = 1;
const B: usize = 2;

/// Runs a scenario with all rules and then without `rule`. The first run must lose no write, and
/// the second must lose one.
fn needs(rule: Without, scenario: impl Fn(&mut World)) {
    let lost = |without| {
        let mut world = World::new(1, 3, 1, without);
        scenario(&mut world);
        world.lost()
    };
    assert_eq!(lost(Without::Nothing), None);
    assert!(lost(rule).is_some(), "{rule:?}: nothing is lost");
}

fn shard() -> World {
    World::new(1, 3, 1, Without::Nothing)
}

/// `node` requests votes, and only `other` receives the request. The reply stays in flight.
fn request_vote(world: &mut World, node: usize, other: usize) {
    world.wait();
    world.messages.clear();
    world.step(node, Input::Campaign { is_forced: true });
    let is_it = |(from, to, _): &(usize, usize, _)| (*from, *to) == (node, other);
    let at = world.messages.iter().position(is_it).expect("a vote request");
    world.deliver(at);
}

#[test]
fn isolated_node_does_not_lead_and_the_others_continue() {
    let mut world = shard();
    assert!(!world.elect(B, &[]));
    let write = world.write(P);
    world.pull(A, ALL);
    assert!(world.acknowledged.contains_key(&write));
    assert!(world.elect(A, &[B]), "now the primary is isolated");
    let late = world.write(P);
    [A, B].into_iter().for_each(|replica| world.pull(replica, ALL));
    assert!(!world.acknowledged.contains_key(&late) && world.lost().is_none());
}

/// P has removed A from the member list. A still replicates, and is more up to date than B.
fn shard_without_a() -> World {
    let mut world = shard();
    let peers = vec![Peer { id: id(A), has_failed: true }, Peer { id: id(B), has_failed: false }];
    world.nodes[P].member.environment.barred = vec![id(A)];
    for _ in 0..2 {
        [A, B].into_iter().for_each(|replica| world.pull(replica, ALL));
        let environment =
            Environment { peers: peers.clone(), ..world.nodes[P].member.environment.clone() };
        world.step(P, Input::Tick(environment));
    }
    world.pull(A, ALL);
    let report = world.nodes[A].member.report().expect("the guarantee is on");
    assert_eq!(report.members, [id(P), id(B)]);
    world
}

#[test]
fn most_up_to_date_replica_is_elected_after_removal_from_members() {
    let mut world = shard_without_a();
    world.restart(P, 0);
    assert!(!world.elect(A, &[P]), "A's own vote does not count");
    assert!(world.elect(A, &[P, B]));
}

#[test]
fn non_member_leader_does_not_count_toward_the_write_quorum() {
    let mut world = shard_without_a();
    assert!(world.elect(A, &[B]));
    let write = world.write(A);
    assert!(world.link(B, A));
    world.pull(B, ALL);
    assert!(!world.acknowledged.contains_key(&write), "P could lead by its own vote");
    assert!(world.link(P, A));
    world.pull(P, ALL);
    assert!(world.acknowledged.contains_key(&write));
}

#[test]
fn full_sync_discards_the_votes_for_the_old_data() {
    let mut world = shard();
    request_vote(&mut world, A, B);
    world.exchange_messages(A, &[B]);
    assert_eq!(world.nodes[A].member.eligibility(), LeaderEligibility::Eligible);
    world.nodes[A].member.forget_log();
    assert_eq!(world.nodes[A].member.eligibility(), LeaderEligibility::Ineligible);
}

#[test]
fn old_primary_acknowledges_nothing_while_another_is_elected() {
    let mut world = shard();
    request_vote(&mut world, A, B);
    let write = world.write(P);
    world.pull(B, ALL);
    assert!(!world.acknowledged.contains_key(&write));
    world.exchange_messages(A, &[B]);
    world.lead(A);
    assert!(world.leads(A));
}

#[test]
fn primary_that_restarts_with_less_data_transfers_leadership() {
    for kept in [0, 1, 4] {
        let mut world = shard();
        let write = world.write(P);
        world.pull(A, ALL);
        assert!(world.acknowledged.contains_key(&write));
        world.restart(P, kept);
        assert_eq!(world.nodes[P].member.eligibility(), LeaderEligibility::Ineligible);
        world.tick(P);
        world.exchange_messages(P, &[A, B]);
        world.tick(P);
        world.exchange_messages(P, &[A, B]);
        assert!(world.nodes[A].wants_failover && !world.nodes[B].wants_failover, "{kept}");
        assert!(!world.leads(P) && world.elect(A, &[B]));
        assert!(world.lost().is_none());
    }
}

/// The leader's replicas keep replicating, so they pass the offset at which it requested votes.
#[test]
fn leader_that_campaigns_again_gets_the_votes_of_its_replicas() {
    let mut world = shard();
    world.wait();
    world.step(P, Input::Campaign { is_forced: true });
    for _ in 0..3 {
        world.write(P);
        [A, B].into_iter().for_each(|replica| world.pull(replica, ALL));
    }
    world.exchange_messages(P, &[A]);
    assert!(world.leads(P));
    // A recovering leader does not know how much of its term the others have.
    world.restart(P, 4);
    assert!(!world.elect(P, &[A]));
}

#[test]
fn vote_fences_every_lower_term() {
    needs(Without::VoteFencesLowerTerms, |world| {
        world.elect(A, &[B]);
        world.link(P, A);
        world.pull(P, ALL);
        request_vote(world, P, B);
        world.link(B, A);
        world.write(A);
        world.pull(B, ALL);
        world.exchange_messages(P, &[B]);
        world.lead(P);
    });
}

#[test]
fn vote_survives_a_restart() {
    needs(Without::VotePersisted, |world| {
        request_vote(world, A, B);
        world.restart(B, ALL);
        world.link(B, P);
        world.write(P);
        world.pull(B, ALL);
        world.exchange_messages(A, &[B]);
        world.lead(A);
    });
}

#[test]
fn logs_are_compared_by_term_before_offset() {
    needs(Without::TermBeforeOffset, |world| {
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
fn log_position_uses_the_term_in_the_log() {
    needs(Without::TermInLog, |world| {
        world.write(P);
        world.pull(A, ALL);
        world.elect(P, &[A]);
        world.link(B, P);
        world.elect(B, &[A]);
    });
}

#[test]
fn leader_commits_nothing_before_an_entry_of_its_own_term() {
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
fn recovering_member_does_not_vote() {
    needs(Without::RecoveringDoesNotVote, |world| {
        world.write(P);
        world.pull(B, ALL);
        world.restart(P, 3);
        world.elect(A, &[P]);
    });
}

#[test]
fn recovering_member_is_intact_only_after_catching_up() {
    needs(Without::IntactAtGoal, |world| {
        world.write(P);
        world.pull(B, ALL);
        world.restart(B, 1);
        world.link(B, P);
        world.pull(B, 1);
        world.elect(A, &[B]);
    });
}

#[test]
fn change_of_write_quorum_uses_joint_consensus() {
    let lost = |without| {
        let mut world = World::new(1, 3, 2, without);
        world.nodes[P].member.environment.wanted = 1;
        world.tick(P);
        world.write(P);
        world.pull(B, ALL);
        world.elect(A, &[]);
        world.lost()
    };
    assert_eq!(lost(Without::Nothing), None);
    assert!(lost(Without::JointConsensus).is_some());
}

#[test]
fn shard_resumes_after_an_elected_candidate_dies() {
    let mut world = shard();
    request_vote(&mut world, A, B);
    assert!(!world.link(B, P), "B has voted in a higher term");
    world.tick(P);
    assert!(world.leads(P), "it may be about to be replaced");
    world.messages.clear();
    world.wait();
    world.tick(P);
    world.exchange_messages(P, &[B]);
    assert!(world.leads(P) && world.link(B, P));
    let write = world.write(P);
    world.pull(B, ALL);
    assert!(world.acknowledged.contains_key(&write));
}

#[test]
fn member_is_intact_after_a_clean_shutdown() {
    let mut world = shard();
    let write = world.write(P);
    world.pull(A, ALL);
    world.pull(B, ALL);
    [P, A, B].into_iter().for_each(|node| world.restart_cleanly(node));
    world.tick(P);
    world.exchange_messages(P, &[A]);
    assert!(world.leads(P) && world.acknowledged.contains_key(&write));
    world.restart(P, ALL);
    world.wait();
    world.tick(P);
    world.exchange_messages(P, &[A]);
    assert!(!world.leads(P), "the clean-shutdown mark counts only once");
}

#[test]
fn operator_can_force_a_failover_with_data_loss() {
    let mut world = shard();
    world.write(P);
    world.pull(A, ALL);
    [P, A, B].into_iter().for_each(|node| world.restart(node, 3));
    for _ in 0..5 {
        world.wait();
        world.tick(P);
        world.exchange_messages(P, &[A, B]);
    }
    assert!(
        !world.leads(P)
            && world.nodes[P].member.report().expect("the guarantee is on").waiting_for.is_some()
    );
    world.step(P, Input::ForceLead);
    assert_eq!(world.nodes[P].member.eligibility(), LeaderEligibility::Unrestricted);
    for _ in 0..3 {
        [A, B].into_iter().for_each(|replica| {
            assert!(world.link(replica, P));
            world.pull(replica, ALL);
        });
        world.tick(P);
    }
    assert!(world.leads(P), "the guarantee starts again");
    let write = world.write(P);
    world.pull(B, ALL);
    assert!(world.acknowledged.contains_key(&write));
}

/// B has campaigned without success. P must adopt B's term, or B would refuse P as its primary.
#[test]
fn failed_candidate_accepts_a_primary_that_turned_the_guarantee_off() {
    let mut world = shard();
    [P, A].into_iter().for_each(|node| world.restart(node, 3));
    world.tick(P);
    world.elect(B, &[]);
    world.tick(B);
    world.step(P, Input::ForceLead);
    let trusts = |world: &mut World| {
        let now = world.now;
        let end = world.end(P);
        let identity = world.nodes[B].member.handshake_identity(true).expect("it is wanted");
        let primary = &mut world.nodes[P].member;
        let reply = primary.on_handshake(now, identity, true, end);
        let known = primary.hard_state.voted_term;
        assert_eq!(reply, Some(HandshakeReply::GuaranteeOff(known, Groups::default())));
        reply.is_some_and(|it| world.nodes[B].member.clone().accept_primary(it, None).is_ok())
    };
    assert!(
        world.nodes[P].member.hard_state.voted_term < world.nodes[B].member.hard_state.voted_term
    );
    assert!(trusts(&mut world));
    world.nodes[P].disk = HardState::default();
    world.restart(P, 0);
    assert!(!trusts(&mut world), "P has lost its hard state and its data");
}

#[test]
fn members_campaign_after_the_clock_is_set_back() {
    let mut world = shard();
    world.now = world.now + Millis::from_secs(7200);
    // B backs off after its vote, and A waits to repeat its request to P.
    request_vote(&mut world, A, B);
    world.messages.clear();
    world.now = world.now.since(Millis::from_secs(3600));
    [A, B].into_iter().for_each(|node| world.tick(node));
    world.now = world.now + Millis(300);
    world.step(A, Input::Campaign { is_forced: true });
    assert!(world.messages.iter().any(|(from, ..)| *from == A));
    assert!(world.elect(B, &[P, A]));
}
