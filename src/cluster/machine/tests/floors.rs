//! Tests of a cache's floors, and of silent replicas.

use super::*;
use crate::cluster::io::OldData;

fn cache(nodes: &str) -> Fixture {
    let mut fixture = Fixture::with(
        nodes,
        Settings { deployment: Deployment::SHARDED_CACHE, ..Settings::default() },
    );
    fixture.step(Input::Loaded { slots: slots(0..1) });
    fixture
}

/// Node a as a replica of b.
fn replica() -> Fixture {
    let nodes = NODES.replace("master - 0 0 1 connected 0-99", "slave {b} 0 0 2 connected");
    let mut fixture = cache(&nodes);
    fixture.advance_clock(Millis(200), "bcde");
    fixture.report_history(None, 10);
    fixture.step(Input::Replication { offset: 10, data_age: Millis::ZERO });
    fixture
}

/// Node a as the serving primary of e, with a floor of 0.
fn primary() -> Fixture {
    let mut fixture = cache(&NODES.replace("slave {b} 0 0 2", "slave {a} 0 0 1"));
    fixture.report_history(None, 0);
    fixture.advance_clock(Millis(4000), "bcde");
    fixture
}

fn floor_of(primary: char, offset: u64) -> Extension {
    let floor = Floor { offset, replids: vec![replid('1')] };
    Extension::Floor { primary: id(primary), age: Millis::ZERO, floor }
}

/// The offsets of the floors in the node's answer to a PING.
fn floors_sent_to(fixture: &mut Fixture, peer: char) -> Vec<u64> {
    fixture.actions.clear();
    fixture.ping_with(peer, 0, Vec::new());
    let Body::Heartbeat(pong) = fixture.sent_to(peer).remove(0).body else { panic!("a PONG") };
    let offset = |extension| match extension {
        Extension::Floor { floor, .. } => Some(floor.offset),
        _ => None,
    };
    pong.extensions.into_iter().filter_map(offset).collect()
}

fn has_dropped_keys(fixture: &Fixture) -> bool {
    let drops =
        |it: &Action| matches!(it, Action::ReplicateFrom { old_data: OldData::Outdated, .. });
    fixture.actions.iter().any(drops)
}

#[test]
fn write_enters_the_floor_after_about_a_node_timeout() {
    let mut fixture = primary();
    fixture.report_history(None, 10);
    fixture.advance_clock(Millis(900), "bcde");
    assert_eq!(floors_sent_to(&mut fixture, 'b'), [0]);
    fixture.advance_clock(Millis(100), "bcde");
    assert_eq!(floors_sent_to(&mut fixture, 'b'), [10]);
}

#[test]
fn time_in_a_stall_or_without_a_lease_is_no_lag() {
    let mut stalled = primary();
    stalled.report_history(None, 10);
    stalled.advance_clock(Millis(100), "bcde");
    stalled.now = stalled.now + Millis(10_000);
    stalled.advance_clock(Millis(500), "bcde");
    assert_eq!(floors_sent_to(&mut stalled, 'b'), [0]);

    let mut cut_off = primary();
    cut_off.advance_clock(Millis(500), "");
    cut_off.report_history(None, 10);
    cut_off.advance_clock(Millis(10_000), "");
    assert_eq!(floors_sent_to(&mut cut_off, 'b'), [0]);
}

#[test]
fn primary_announces_its_last_write_only_if_a_replica_may_lack_it() {
    let mut fixture = primary();
    fixture.report_history(None, 10);
    let mut shut_down = |current: &[NodeId]| {
        fixture.machine.announce_last_write(fixture.now, current, &mut fixture.actions)
    };
    assert_eq!([shut_down(&[id('e')]), shut_down(&[])], [false, true]);
    let announced_at = fixture.now;
    assert_eq!(floors_sent_to(&mut fixture, 'b'), [10]);
    assert!(!fixture.machine.have_peers_answered(announced_at));
    fixture.advance_clock(Millis(500), "bcde");
    assert!(fixture.machine.have_peers_answered(announced_at));
}

#[test]
fn floor_is_relayed_only_to_the_shard_of_its_primary() {
    let mut fixture = cache(NODES);
    fixture.ping_with('b', 0, vec![floor_of('b', 10)]);
    fixture.ping_with('c', 0, vec![floor_of('b', 9)]);
    assert_eq!(floors_sent_to(&mut fixture, 'e'), [10]);
    assert_eq!(floors_sent_to(&mut fixture, 'c'), [0; 0]);
}

#[test]
fn replica_gets_a_vote_only_if_it_reaches_the_floor() {
    for (history, offset, must_vote) in [('1', 10, true), ('1', 9, false), ('2', 10, false)] {
        let mut fixture = cache(NODES);
        fixture.ping_with('b', 0, vec![floor_of('b', 10)]);
        fixture.advance_clock(Millis(1000), "cde");
        fixture.ping_with('e', offset, vec![Extension::Replid(Some(replid(history)))]);
        fixture.receive(fixture.header_of('c'), Body::Fail(id('b')));
        let header = Header { current_epoch: Epoch(9), offset, ..fixture.header_of('e') };
        fixture.receive(header, Body::AuthRequest);
        let has_voted = fixture.sent_to('e').iter().any(|frame| frame.body == Body::AuthAck);
        assert_eq!(has_voted, must_vote, "{history} {offset}");
    }
}

#[test]
fn replica_below_the_floor_keeps_its_keys_until_its_primary_has_restarted() {
    for (floor, is_below) in [(10, false), (11, true)] {
        let mut fixture = replica();
        fixture.ping_with('c', 0, vec![floor_of('b', floor)]);
        assert_eq!(fixture.machine.is_out_of_sync(), is_below);
        assert!(!has_dropped_keys(&fixture));
        let header = Header { cluster_ok: false, ..fixture.header_of('b') };
        fixture.receive(header, Body::Fail(id('b')));
        assert_eq!(has_dropped_keys(&fixture), is_below);
    }
}

#[test]
fn restarted_primary_deletes_the_keys_of_a_file_below_its_floor() {
    for (floor, is_below) in [(10, false), (11, true)] {
        let mut fixture = cache(NODES);
        fixture.report_history(Some(Position { replid: replid('1'), offset: 10 }), 10);
        fixture.ping_with('c', 0, vec![floor_of('a', floor)]);
        assert_eq!(fixture.actions.iter().any(|it| matches!(it, Action::DiscardData)), is_below);
    }
}

#[test]
fn replica_drops_its_keys_on_request_once_its_stream_has_stalled_for_a_node_timeout() {
    let mut fixture = replica();
    for (span, must_delete) in [(900, false), (100, true)] {
        fixture.advance_clock(Millis(span), "cde");
        fixture.admin(&Admin::DropOutdatedKeys).expect("a valid command");
        assert_eq!(has_dropped_keys(&fixture), must_delete);
    }
}

#[test]
fn primary_is_silent_after_a_node_timeout_unless_it_is_only_idle() {
    let is_silent = |fixture: &mut Fixture, data_age: Millis| {
        fixture.step(Input::Replication { offset: 10, data_age });
        fixture.machine.is_out_of_sync()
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
