//! Tests of a member under sentinels: the order in which the relay saves the hard state and
//! releases messages, and how long the member reports that it may lead.

use super::grouped::{A, ALL, B, P};
use super::world::{Without, World, id, plain};
use crate::base::Millis;
use crate::resp::Value;
use crate::shard::{
    Exit, HardState, Input, LogPosition, MemberEvent, MessageKind, Relay, ServerStatus,
    ShardMessage, Storage, Term,
};

const VOTER: usize = 1;
const CANDIDATE: usize = 2;

struct Disk {
    saved: HardState,
    is_failing: bool,
}

impl Storage for Disk {
    fn saved(&self) -> &HardState {
        &self.saved
    }

    fn save(&mut self, hard_state: &HardState) -> bool {
        if !self.is_failing {
            self.saved = hard_state.clone();
        }
        !self.is_failing
    }
}

#[test]
fn vote_fences_the_log_at_once_and_is_sent_only_after_it_is_saved() {
    let mut world = World::new(1, 3, 1, Without::Nothing);
    let now = world.now;
    let end = world.end(VOTER);
    let node = &mut world.nodes[VOTER];
    let mut relay = Relay::new(id(VOTER), Disk { saved: node.disk.clone(), is_failing: true });
    let status = || ServerStatus { is_replica: true, is_linked: true, is_ready: true, wanted: 1 };
    let term = Term::new(9, id(CANDIDATE));
    let position = LogPosition { term: node.disk.voted_term, offset: end };
    let message = plain(MessageKind::RequestVote { term, position, is_forced: true });
    let request = Some(Input::Received { from: id(CANDIDATE), message });
    let messages = |reply: Value| match reply {
        Value::Array(lines) => lines[1..].to_vec(),
        other => panic!("{other:?}"),
    };

    assert!(relay.step(now, node, status, request.clone()).disconnect);
    assert!(node.member.acknowledges(end).is_err());
    assert_eq!(messages(relay.reply(node)), [], "the save failed");

    relay.storage.is_failing = false;
    assert!(!relay.step(now, node, status, request).disconnect);
    assert_eq!(relay.storage.saved.voted_term, Some(term));
    assert!(node.member.is_persisted());
    let vote = format!("{} {}", id(CANDIDATE), plain(MessageKind::VoteGranted { term }));
    assert_eq!(messages(relay.reply(node)), [Value::bulk(vote.as_bytes())]);
}

/// Checks that the node may lead for three more seconds, and no longer.
fn assert_eligibility_expires(world: &mut World, node: usize) {
    for (wait, may_lead) in [(3000, true), (1, false)] {
        world.now = world.now + Millis(wait);
        world.tick(node);
        assert_eq!(world.nodes[node].member.status().may_lead, may_lead);
    }
}

#[test]
fn votes_of_a_replica_that_is_not_promoted_expire() {
    let mut world = World::new(1, 3, 1, Without::Nothing);
    world.step(CANDIDATE, Input::Campaign { is_forced: true });
    world.exchange_messages(CANDIDATE, &[VOTER]);
    assert_eligibility_expires(&mut world, CANDIDATE);
}

#[test]
fn primary_whose_vote_requests_get_no_reply_stops_serving() {
    let mut world = World::new(1, 3, 1, Without::Nothing);
    world.nodes[0].member.on_higher_term(Term::new(9, id(CANDIDATE)));
    world.wait();
    world.tick(0);
    assert!(!world.leads(0));
    assert_eligibility_expires(&mut world, 0);
}

#[test]
fn primary_ends_its_guarantee_only_on_recent_reports_that_its_group_has_ended() {
    let mut world = World::grouped(1, 3, 1);
    let group = world.group(P);
    let term = Term::new(9, id(A));
    let report_end = |world: &mut World, from| {
        let kind = MessageKind::Gone { exit: Exit::Ended, voted_term: Some(term) };
        world.step(P, Input::Received { from: id(from), message: ShardMessage { group, kind } });
        world.tick(P);
        !world.nodes[P].member.requires_quorum()
    };
    world.nodes[P].member.on_higher_term(term);
    world.wait();
    world.tick(P);
    assert!(!report_end(&mut world, A));
    world.now = world.now + Millis(3001);
    assert!(!report_end(&mut world, B), "A may be in a later group by now");
    assert!(!report_end(&mut world, B));
    world.now = world.now + Millis(3000);
    assert!(report_end(&mut world, A));
}

#[test]
fn entry_that_ended_the_guarantee_is_repeated_only_until_every_link_has_it() {
    let mut world = World::grouped(1, 3, 1);
    world.nodes[P].member.environment.wanted = 0;
    world.tick(P);
    world.pull(A, ALL);
    world.tick(P);
    assert!(!world.nodes[P].member.requires_quorum());
    for appended in [1, 0] {
        let end = world.end(P);
        world.notify(P, MemberEvent::ReplicaConnected);
        assert_eq!(world.end(P), end + appended);
        [A, B].into_iter().for_each(|replica| world.pull(replica, ALL));
    }
}
