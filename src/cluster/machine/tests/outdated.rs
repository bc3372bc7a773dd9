//! Tests of silent replicas, and of a cache's primary that shuts down without reaching one.

use super::*;
use crate::cluster::io::OldData;

fn cache(nodes: &str) -> Fixture {
    let mut fixture = Fixture::with(nodes, Settings { gives_up_lost: true, ..Settings::default() });
    fixture.step(Input::Loaded { slots: slots(0..1) });
    fixture
}

/// Node a as a replica of b.
fn replica() -> Fixture {
    let nodes = NODES.replace("master - 0 0 1 connected 0-99", "slave {b} 0 0 2 connected");
    let mut fixture = cache(&nodes);
    fixture.advance_clock(Millis(200), "bcde");
    fixture.step(Input::Replication { offset: 10, data_age: Millis::ZERO });
    fixture
}

fn report(fixture: &mut Fixture, sender: char, replica: char) {
    let header = Header {
        message_flags: MessageFlags::OUTDATED,
        cluster_ok: false,
        ..fixture.header_of(sender)
    };
    fixture.receive(header, Body::Fail(id(replica)));
}

/// Whether the node has sent `peer` the report that e is outdated.
fn has_reported_e(fixture: &mut Fixture, peer: char) -> bool {
    fixture.sent_to(peer).iter().any(|frame| {
        frame.body == Body::Fail(id('e'))
            && frame.header.message_flags.contains(MessageFlags::OUTDATED)
    })
}

/// Whether the node answers a PING of e at that offset with the report.
fn notifies_e(fixture: &mut Fixture, offset: u64) -> bool {
    fixture.actions.clear();
    let header = Header { offset, ..fixture.header_of('e') };
    fixture.receive(header, heartbeat(HeartbeatKind::Ping, vec![]));
    has_reported_e(fixture, 'e')
}

#[test]
fn only_a_cache_reports_a_silent_replica_and_awaits_the_answers() {
    let nodes = NODES.replace("slave {b} 0 0 2", "slave {a} 0 0 1");
    let shut_down = |fixture: &mut Fixture, current: &[NodeId]| {
        fixture.machine.report_outdated_replicas(fixture.now, current, &mut fixture.actions)
    };
    assert!(!shut_down(&mut Fixture::with(&nodes, Settings::default()), &[]));
    let mut fixture = cache(&nodes);
    fixture.advance_clock(Millis(500), "bcde");
    assert!(!shut_down(&mut fixture, &[id('e')]));
    assert!(!has_reported_e(&mut fixture, 'b'));
    assert!(shut_down(&mut fixture, &[]));
    assert!("bcd".chars().all(|peer| has_reported_e(&mut fixture, peer)));
    let reported_at = fixture.now;
    assert!(!fixture.machine.have_peers_answered(reported_at));
    fixture.advance_clock(Millis(500), "bcde");
    assert!(fixture.machine.have_peers_answered(reported_at));
}

#[test]
fn outdated_replica_is_notified_until_it_is_empty_or_its_shard_serves_again() {
    let mut fixture = cache(NODES);
    fixture.advance_clock(Millis(200), "bcde");
    assert!(!notifies_e(&mut fixture, 10));
    report(&mut fixture, 'c', 'e');
    assert!(notifies_e(&mut fixture, 10), "any node may repeat the primary's report");
    assert!(!notifies_e(&mut fixture, 0));
    assert!(!notifies_e(&mut fixture, 10), "these keys are from a new sync");

    report(&mut fixture, 'b', 'e');
    for _ in 0..TIMEOUT.0 / 100 {
        fixture.advance_clock(Millis(100), "bcd");
        report(&mut fixture, 'c', 'e');
        assert!(notifies_e(&mut fixture, 10), "the primary may still be shutting down");
    }
    fixture.advance_clock(Millis(100), "bcd");
    assert!(!notifies_e(&mut fixture, 10));
}

#[test]
fn mark_is_repeated_on_a_new_link() {
    for is_marked in [false, true] {
        let mut fixture = cache(NODES);
        fixture.advance_clock(Millis(200), "bcde");
        if is_marked {
            report(&mut fixture, 'b', 'e');
        }
        let link = fixture.node(id('c')).and_then(|it| it.gossip.outbound).expect("a link");
        fixture.step(Input::Closed { link });
        fixture.actions.clear();
        fixture.connect(id('c'));
        assert_eq!(has_reported_e(&mut fixture, 'c'), is_marked);
    }
}

#[test]
fn outdated_replica_gets_no_vote() {
    for is_outdated in [false, true] {
        let mut fixture = cache(NODES);
        fixture.advance_clock(Millis(500), "cde");
        if is_outdated {
            report(&mut fixture, 'b', 'e');
        }
        fixture.receive(fixture.header_of('c'), Body::Fail(id('b')));
        let header = Header { current_epoch: Epoch(9), offset: 10, ..fixture.header_of('e') };
        fixture.receive(header, Body::AuthRequest);
        let has_voted = fixture.sent_to('e').iter().any(|frame| frame.body == Body::AuthAck);
        assert_eq!(has_voted, !is_outdated);
    }
}

#[test]
fn notified_replica_deletes_its_keys_once_its_stream_has_stalled_for_a_node_timeout() {
    let mut fixture = replica();
    for (span, must_delete) in [(900, false), (100, true)] {
        fixture.advance_clock(Millis(span), "cde");
        report(&mut fixture, 'c', 'a');
        let deletes =
            |it: &Action| matches!(it, Action::ReplicateFrom { old_data: OldData::Obsolete, .. });
        assert_eq!(fixture.actions.iter().any(deletes), must_delete);
    }
}

#[test]
fn primary_is_silent_after_a_node_timeout_unless_it_is_only_idle() {
    let is_silent = |fixture: &mut Fixture, data_age: Millis| {
        fixture.step(Input::Replication { offset: 10, data_age });
        fixture.machine.is_primary_silent()
    };
    let mut fixture = replica();
    let overdue = TIMEOUT + Settings::default().repl_ping_replica_period;
    assert!(!is_silent(&mut fixture, overdue));
    assert!(is_silent(&mut fixture, overdue + Millis(1)));
    for (offset, has_sent_more) in [(11, true), (10, false)] {
        let header = Header { offset, ..fixture.header_of('b') };
        fixture.receive(header, heartbeat(HeartbeatKind::Ping, vec![]));
        assert!(!is_silent(&mut fixture, TIMEOUT));
        assert_eq!(is_silent(&mut fixture, TIMEOUT + Millis(1)), has_sent_more);
    }
    fixture.advance_clock(Millis(2000), "cde");
    assert!(!is_silent(&mut fixture, TIMEOUT));
    assert!(is_silent(&mut fixture, TIMEOUT + Millis(1)));
}
