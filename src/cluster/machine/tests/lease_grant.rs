//! Tests of lease grants: this node grants a lease for the same slots to one node at a time.

use super::*;

/// b has failed, and this node has just voted for its replica e.
fn voted() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.advance_clock(Millis(2500), "cde");
    fixture.receive(fixture.header_of('c'), Body::Fail(id('b')));
    assert!(fixture.votes_for_replica(6));
    fixture
}

/// Whether the PONG to a ping with this header grants a lease.
fn grants_lease(fixture: &mut Fixture, peer: char, header: Header) -> bool {
    fixture.actions.clear();
    fixture.receive(header, heartbeat(HeartbeatKind::Ping, vec![]));
    let Body::Heartbeat(answer) = fixture.sent_to(peer).remove(0).body else { panic!("a pong") };
    let warns = |entry: &GossipEntry| entry.flags.contains(NodeFlags::FAIL);
    !answer.gossip.iter().any(|entry| entry.node == id(peer) && warns(entry))
}

/// The header that e sends after it has taken over.
fn as_new_primary(fixture: &Fixture) -> Header {
    let config_epoch = ConfigEpoch(6);
    let current_epoch = Epoch(6);
    let flags = NodeFlags::PRIMARY;
    let slots = slots(100..200);
    Header { config_epoch, current_epoch, flags, slots, primary: None, ..fixture.header_of('e') }
}

#[test]
fn a_returning_primary_gets_no_lease_until_the_vote_for_its_replica_expires() {
    let mut fixture = voted();
    fixture.advance_clock(Millis(2000), "cde");
    assert!(fixture.votes_for_replica(7));
    fixture.advance_clock(Millis(100), "cde");
    fixture.connect(id('b'));
    fixture.pong_from('b');
    assert!(!fixture.has('b', NodeFlags::FAIL));
    let header = fixture.header_of('b');
    assert!(!grants_lease(&mut fixture, 'b', header.clone()));
    fixture.advance_clock(TIMEOUT, "bcde");
    assert!(grants_lease(&mut fixture, 'b', header));
}

#[test]
fn a_late_election_winner_gets_no_lease_while_the_old_primary_holds_one() {
    let shard = format!("6379@16379,,shard-id={}", "f".repeat(40));
    let nodes = NODES.replace("2:6379@16379", &format!("2:{shard}"));
    let nodes = nodes.replace("5:6379@16379", &format!("5:{shard}"));
    let mut fixture = Fixture::with(&nodes, Settings::default());
    let old = fixture.header_of('b');
    assert!(grants_lease(&mut fixture, 'b', old.clone()));
    let new_primary = as_new_primary(&fixture);
    fixture.receive(new_primary.clone(), heartbeat(HeartbeatKind::Pong, vec![]));
    assert!(!grants_lease(&mut fixture, 'e', new_primary.clone()));
    assert!(!grants_lease(&mut fixture, 'b', old.clone()), "its slots are gone");

    let follows = Header { primary: Some(id('e')), flags: NodeFlags::REPLICA, ..old };
    fixture.receive(follows, heartbeat(HeartbeatKind::Pong, vec![]));
    assert!(grants_lease(&mut fixture, 'e', new_primary), "a replica takes no writes");
}

#[test]
fn a_primary_with_an_expired_lease_does_not_vote() {
    let mut fixture = Fixture::new();
    fixture.advance_clock(Millis(2500), "e");
    fixture.receive(fixture.header_of('e'), Body::Fail(id('b')));
    assert!(!fixture.votes_for_replica(6));
    "cd".chars().for_each(|peer| fixture.connect(id(peer)));
    fixture.advance_clock(Millis(1200), "cde");
    assert!(fixture.votes_for_replica(7));
}

#[test]
fn an_unknown_primary_gets_no_lease_for_slots_with_a_newer_owner() {
    for (epoch, claimed, is_denied) in [(1, 150..160, true), (5, 150..160, false), (1, 0..0, false)]
    {
        let mut fixture = Fixture::new();
        let config_epoch = ConfigEpoch(epoch);
        let slots = slots(claimed);
        let header = Header { config_epoch, slots, ..fixture.header_of('f') };
        let link = fixture.accept("10.0.0.9");
        fixture.receive_on(link, header, heartbeat(HeartbeatKind::Ping, vec![]));
        let Body::Heartbeat(pong) = fixture.sent_on(&[link]).remove(0).body else {
            panic!("a pong")
        };
        let denies = |it: &GossipEntry| it.node == id('f') && it.flags.contains(NodeFlags::FAIL);
        assert_eq!(pong.gossip.iter().any(denies), is_denied, "epoch {epoch}");
    }
}
