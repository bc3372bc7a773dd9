//! Tests of a replica whose primary's address may belong to another node.

use super::*;
use crate::cluster::ExpectedPrimary;

/// Node a is a replica of b.
const REPLICA: &str = "\
    {a} 10.0.0.1:6379@16379 myself,slave {b} 0 0 2 connected\n\
    {b} 10.0.0.2:6379@16379 master - 0 0 2 connected 100-199\n\
    {c} 10.0.0.3:6379@16379 master - 0 0 3 connected 200-299\n\
    {d} 10.0.0.4:6379@16379 master - 0 0 4 connected 300-399\n\
    vars currentEpoch 5 lastVoteEpoch 0\n";

fn request_check(fixture: &mut Fixture, ip: &str, port: u16) {
    fixture.actions.clear();
    let expected = ExpectedPrimary { node: id('b'), ip: ip.to_owned(), port };
    fixture.step(Input::ConfirmPrimary(expected));
}

fn is_confirmed(fixture: &Fixture) -> bool {
    fixture.actions.iter().any(|action| matches!(action, Action::PrimaryConfirmed))
}

/// The unknown node f answers at b's address.
fn reuse_address(fixture: &mut Fixture) {
    let link = fixture.links[&id('b')].0;
    let header = fixture.header_of('f');
    fixture.receive_on(link, header, heartbeat(HeartbeatKind::Pong, vec![]));
}

#[test]
fn only_the_answer_to_a_later_ping_confirms_the_primary() {
    let mut fixture = Fixture::with(REPLICA, Settings::default());
    request_check(&mut fixture, "10.0.0.2", 6379);
    assert_eq!(fixture.sent_to('b').len(), 1, "the PING does not wait for the cron");
    fixture.pong_from('c');
    fixture.ping_from('b', vec![]);
    fixture.pong_from('b'); // answers the PING that opened the link
    assert!(!is_confirmed(&fixture));
    fixture.pong_from('b');
    assert!(is_confirmed(&fixture));
}

#[test]
fn another_node_or_address_does_not_confirm_the_primary() {
    for (ip, port) in [("10.0.0.9", 6379), ("10.0.0.2", 6380)] {
        let mut fixture = Fixture::with(REPLICA, Settings::default());
        request_check(&mut fixture, ip, port);
        fixture.advance_clock(Millis(500), "b");
        assert!(!is_confirmed(&fixture), "{ip}:{port}");
    }
    let mut fixture = Fixture::with(REPLICA, Settings::default());
    fixture.pong_from('b');
    request_check(&mut fixture, "10.0.0.2", 6379);
    reuse_address(&mut fixture);
    assert!(!is_confirmed(&fixture));
}

#[test]
fn a_node_without_an_address_is_reported_as_failing_after_the_timeout() {
    let mut fixture = Fixture::new();
    fixture.advance_clock(Millis(100), "bcde");
    reuse_address(&mut fixture);
    fixture.advance_clock(Millis(800), "cde");
    assert!(!fixture.has('b', NodeFlags::FAILING));
    fixture.advance_clock(Millis(500), "cde");
    assert!(fixture.has('b', NodeFlags::PFAIL) && !fixture.has('b', NodeFlags::FAIL));
    let reports_b = |frame: &Frame| match &frame.body {
        Body::Heartbeat(heartbeat) => heartbeat.gossip.iter().any(|entry| entry.node == id('b')),
        _ => false,
    };
    fixture.actions.clear();
    fixture.ping_from('c', vec![]);
    assert!(fixture.sent_to('c').iter().any(reports_b));
}

#[test]
fn a_replica_needs_no_reports_about_a_primary_without_an_address_unless_it_is_isolated() {
    for (answering, fails) in [("cd", true), ("c", false)] {
        let mut fixture = Fixture::with(REPLICA, Settings::default());
        fixture.advance_clock(Millis(2000), &format!("b{answering}"));
        reuse_address(&mut fixture);
        fixture.advance_clock(Millis(800), answering);
        assert!(!fixture.has('b', NodeFlags::FAILING));
        fixture.advance_clock(Millis(800), answering);
        assert_eq!(fixture.has('b', NodeFlags::FAIL), fails, "{answering}");
    }
}
