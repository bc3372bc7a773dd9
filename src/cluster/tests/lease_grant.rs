//! Tests of lease grants: this node grants a lease for the same slots to one node at a time.

use super::*;

/// b has failed, and this node has just voted for its replica e.
fn voted() -> Stage {
    let mut stage = Stage::new();
    stage.pass(Millis(2500), "cde");
    stage.hear(stage.header_of('c'), Body::Fail(id('b')));
    assert!(stage.votes_for_replica(6));
    stage
}

/// Whether the PONG to a ping with this header grants a lease.
fn grants_lease(stage: &mut Stage, peer: char, header: Header) -> bool {
    stage.actions.clear();
    stage.hear(header, heartbeat(HeartbeatKind::Ping, vec![]));
    let Body::Heartbeat(answer) = stage.sent_to(peer).remove(0).body else { panic!("a pong") };
    let warns = |entry: &GossipEntry| entry.flags.contains(NodeFlags::FAIL);
    !answer.gossip.iter().any(|entry| entry.node == id(peer) && warns(entry))
}

/// The header that e sends after it has taken over.
fn as_new_primary(stage: &Stage) -> Header {
    let (config_epoch, current_epoch) = (ConfigEpoch(6), Epoch(6));
    let (flags, slots) = (NodeFlags::PRIMARY, slots(100..200));
    Header { config_epoch, current_epoch, flags, slots, primary: None, ..stage.header_of('e') }
}

#[test]
fn a_returning_primary_gets_no_lease_until_the_vote_for_its_replica_expires() {
    let mut stage = voted();
    stage.pass(Millis(2000), "cde");
    assert!(stage.votes_for_replica(7));
    stage.pass(Millis(100), "cde");
    stage.connect(id('b'));
    stage.pong_from('b');
    assert!(!stage.has('b', NodeFlags::FAIL));
    let header = stage.header_of('b');
    assert!(!grants_lease(&mut stage, 'b', header.clone()));
    stage.pass(TIMEOUT, "bcde");
    assert!(grants_lease(&mut stage, 'b', header));
}

#[test]
fn a_late_election_winner_gets_no_lease_while_the_old_primary_holds_one() {
    let shard = format!("6379@16379,,shard-id={}", "f".repeat(40));
    let nodes = NODES.replace("2:6379@16379", &format!("2:{shard}"));
    let nodes = nodes.replace("5:6379@16379", &format!("5:{shard}"));
    let mut stage = Stage::with(&nodes, Settings::default());
    let old = stage.header_of('b');
    assert!(grants_lease(&mut stage, 'b', old.clone()));
    let new_primary = as_new_primary(&stage);
    stage.hear(new_primary.clone(), heartbeat(HeartbeatKind::Pong, vec![]));
    assert!(!grants_lease(&mut stage, 'e', new_primary.clone()));
    assert!(!grants_lease(&mut stage, 'b', old.clone()), "its slots are gone");

    let follows = Header { primary: Some(id('e')), flags: NodeFlags::REPLICA, ..old };
    stage.hear(follows, heartbeat(HeartbeatKind::Pong, vec![]));
    assert!(grants_lease(&mut stage, 'e', new_primary), "a replica takes no writes");
}

#[test]
fn a_primary_with_an_expired_lease_does_not_vote() {
    let mut stage = Stage::new();
    stage.pass(Millis(2500), "e");
    stage.hear(stage.header_of('e'), Body::Fail(id('b')));
    assert!(!stage.votes_for_replica(6));
    "cd".chars().for_each(|peer| stage.connect(id(peer)));
    stage.pass(Millis(1200), "cde");
    assert!(stage.votes_for_replica(7));
}
