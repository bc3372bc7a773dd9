//! Tests of the order in which the relay saves the hard state and releases messages.

use super::world::{Without, World, id, plain};
use crate::resp::Value;
use crate::shard::{
    HardState, Input, LogPosition, MessageKind, Relay, ServerStatus, Storage, Term,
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
    let (now, end) = (world.now, world.end(VOTER));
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
