//! Tests of failure detection: PFAIL, FAIL, and clearing both.

use super::*;
use crate::cluster::link::LinkBuffers;

const SUSPECTED: NodeFlags = NodeFlags::PRIMARY.union(NodeFlags::PFAIL);
const HEALTHY: NodeFlags = NodeFlags::PRIMARY;

/// b has been silent for so long that the machine has marked it PFAIL.
fn suspicious() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.advance_clock(Millis(2500), "cde");
    assert!(fixture.has('b', NodeFlags::PFAIL) && !fixture.has('b', NodeFlags::FAIL));
    fixture.actions.clear();
    fixture
}

fn fails_sent(fixture: &mut Fixture) -> usize {
    let sent = fixture.sent_to('c');
    sent.iter().filter(|frame| frame.body == Body::Fail(id('b'))).count()
}

#[test]
fn fail_needs_a_majority_of_primaries_with_slots() {
    let mut fixture = suspicious();
    fixture.ping_from('e', vec![gossip('b', SUSPECTED)]);
    fixture.ping_from('c', vec![gossip('b', SUSPECTED)]);
    fixture.ping_from('c', vec![gossip('b', SUSPECTED)]);
    assert!(!fixture.has('b', NodeFlags::FAIL), "two of four: replicas' reports do not count");
    fixture.ping_from('d', vec![gossip('b', SUSPECTED)]);
    assert!(fixture.has('b', NodeFlags::FAIL) && !fixture.has('b', NodeFlags::PFAIL));
    assert_eq!(fails_sent(&mut fixture), 1);
}

#[test]
fn failure_reports_are_withdrawn_and_expire() {
    let mut fixture = suspicious();
    fixture.ping_from('c', vec![gossip('b', SUSPECTED)]);
    fixture.ping_from('c', vec![gossip('b', HEALTHY)]);
    fixture.ping_from('d', vec![gossip('b', SUSPECTED)]);
    assert!(!fixture.has('b', NodeFlags::FAIL));
    fixture.advance_clock(Millis(2 * TIMEOUT.0 + 100), "cde");
    fixture.ping_from('c', vec![gossip('b', SUSPECTED)]);
    assert!(!fixture.has('b', NodeFlags::FAIL), "d's report has expired");
    assert_eq!(fixture.admin(&Admin::CountFailureReports(id('b').to_string())), Ok(Value::Int(1)));
}

#[test]
fn failure_reports_alone_do_not_fail_a_reachable_node() {
    let mut fixture = Fixture::new();
    for reporter in ['c', 'd'] {
        fixture.ping_from(reporter, vec![gossip('b', SUSPECTED)]);
    }
    assert!(!fixture.has('b', NodeFlags::FAILING), "b answers this node");
}

#[test]
fn a_fail_message_is_accepted_unless_it_is_about_this_node() {
    let mut fixture = Fixture::new();
    let header = fixture.header_of('c');
    fixture.receive(header.clone(), Body::Fail(id('a')));
    assert!(!fixture.has('a', NodeFlags::FAILING));
    fixture.receive(header, Body::Fail(id('b')));
    assert!(fixture.has('b', NodeFlags::FAIL));
    assert_eq!(fails_sent(&mut fixture), 0, "a FAIL message is not forwarded");

    let mut fixture = Fixture::new();
    let stranger = Header { sender: id('f'), ..fixture.header_of('c') };
    let link = fixture.accept("10.0.0.6");
    fixture.receive_on(link, stranger, Body::Fail(id('b')));
    assert!(!fixture.has('b', NodeFlags::FAIL), "the sender is unknown");
}

#[test]
fn a_pong_clears_pfail_at_once_and_fail_unless_a_replica_may_take_over() {
    let mut fixture = suspicious();
    fixture.connect(id('b'));
    fixture.pong_from('b');
    assert!(!fixture.has('b', NodeFlags::FAILING));

    let mut fixture = Fixture::new();
    let header = fixture.header_of('c');
    for failed in ['b', 'e'] {
        fixture.receive(header.clone(), Body::Fail(id(failed)));
        fixture.pong_from(failed);
    }
    assert!(!fixture.has('e', NodeFlags::FAIL), "a replica has no slots to lose");
    assert!(!fixture.has('b', NodeFlags::FAIL), "this node has voted for no replica of b");

    let mut fixture = Fixture::new();
    fixture.advance_clock(Millis(200), "cd");
    fixture.receive(header, Body::Fail(id('b')));
    assert!(fixture.votes_for_replica(9));
    fixture.pong_from('b');
    assert!(fixture.has('b', NodeFlags::FAIL), "its replica may be about to take over");
    fixture.advance_clock(Millis(2 * TIMEOUT.0 + 100), "bcde");
    assert!(!fixture.has('b', NodeFlags::FAIL));
}

#[test]
fn a_silent_link_is_reopened_before_its_node_is_marked_pfail() {
    let mut fixture = Fixture::new();
    let (link, _) = fixture.links[&id('b')];
    fixture.advance_clock(Millis(1200), "cde");
    let closed = |action: &Action| matches!(action, Action::CloseLink(it) if *it == link);
    assert!(fixture.actions.iter().any(closed));
    let connects = |action: &Action| {
        matches!(action, Action::Connect { node, ip, bus_port: 16379 }
            if *node == id('b') && ip == "10.0.0.2")
    };
    assert!(fixture.actions.iter().any(connects));
    let pending = fixture.node(id('b')).and_then(|node| node.gossip.ping_sent);
    fixture.connect(id('b'));
    assert_eq!(
        fixture.node(id('b')).and_then(|node| node.gossip.ping_sent),
        pending,
        "still unanswered"
    );
}

#[test]
fn a_link_without_pongs_or_backlog_is_reopened_although_its_node_sends_pings() {
    for send_used in [0, 1000] {
        let mut fixture = Fixture::new();
        let (link, _) = fixture.links[&id('b')];
        let buffers = LinkBuffers { send_allocated: send_used, send_used };
        fixture.step(Input::Buffers { link, buffers });
        for _ in 0..30 {
            fixture.advance_clock(Millis(100), "cde");
            fixture.ping_from('b', vec![]);
        }
        let closed = |action: &Action| matches!(action, Action::CloseLink(it) if *it == link);
        assert_eq!(fixture.actions.iter().any(closed), send_used == 0);
    }
}

#[test]
fn a_paused_node_does_not_count_its_pause_as_its_peers_silence() {
    let mut fixture = Fixture::new();
    fixture.advance_clock(Millis(300), "");
    let pending = fixture.node(id('b')).and_then(|node| node.gossip.ping_sent);
    assert!(pending.is_some(), "an answer is awaited");
    fixture.now = fixture.now + Millis(30_000);
    fixture.step(Input::Tick);
    assert!("bcde".chars().all(|peer| !fixture.has(peer, NodeFlags::FAILING)));
    fixture.advance_clock(Millis(1500), "cde");
    assert!(fixture.has('b', NodeFlags::PFAIL), "silent while this node runs");
    assert!(!fixture.has('c', NodeFlags::PFAIL));
}

#[test]
fn a_primary_in_a_minority_is_down_until_shortly_after_it_rejoins() {
    let mut fixture = Fixture::new();
    fixture.advance_clock(Millis(2500), "bcde");
    assert!(fixture.machine.is_ok());
    fixture.advance_clock(Millis(2500), "");
    assert!(!fixture.machine.is_ok());
    for peer in ['b', 'c', 'd'] {
        fixture.connect(id(peer));
        fixture.pong_from(peer);
    }
    fixture.advance_clock(Millis(500), "bcde");
    assert!(!fixture.machine.is_ok(), "others may have replaced this node");
    fixture.advance_clock(TIMEOUT, "bcde");
    assert!(fixture.machine.is_ok());
}

/// This node grants a lease to a primary or to its replica, never to both at once.
#[test]
fn a_voter_that_granted_a_primary_a_lease_denies_its_replica_a_vote() {
    let mut fixture = Fixture::new();
    fixture.ping_from('b', vec![]);
    let fails = |fixture: &mut Fixture| {
        let header = fixture.header_of('c');
        fixture.receive(header, Body::Fail(id('b')));
        fixture.has('b', NodeFlags::FAIL)
    };
    assert!(!fails(&mut fixture), "b answers this node");
    fixture.advance_clock(Millis(TIMEOUT.0 / 2), "cde");
    assert!(fails(&mut fixture) && !fixture.votes_for_replica(9));
    fixture.advance_clock(Millis(TIMEOUT.0 / 2), "cd");
    assert!(fixture.votes_for_replica(10));

    fixture.ping_from('b', vec![]);
    let answer = fixture.sent_to('b').pop().expect("a pong");
    let Body::Heartbeat(Heartbeat { gossip, .. }) = answer.body else { panic!("a pong") };
    let denies_lease =
        |entry: &GossipEntry| entry.node == id('b') && entry.flags.contains(NodeFlags::FAIL);
    assert!(gossip.iter().any(denies_lease), "the PONG must deny the lease");
}

#[test]
fn a_failure_that_a_primary_announced_itself_ends_when_it_becomes_a_replica() {
    for (announcer, stays_failed) in [('b', false), ('c', true)] {
        let mut fixture = Fixture::new();
        fixture.receive(fixture.header_of(announcer), Body::Fail(id('b')));
        assert!(fixture.has('b', NodeFlags::FAIL));
        let flags = NodeFlags::REPLICA | NodeFlags::MYSELF;
        let demoted = Header { primary: Some(id('e')), flags, ..fixture.header_of('b') };
        fixture.receive(demoted, heartbeat(HeartbeatKind::Ping, Vec::new()));
        assert!(fixture.has('b', NodeFlags::REPLICA));
        assert_eq!(fixture.has('b', NodeFlags::FAIL), stays_failed, "announced by {announcer}");
    }
}

#[test]
fn slots_keep_an_owner_when_the_demoted_primary_is_heard_before_its_successor() {
    let mut fixture = Fixture::new();
    let flags = NodeFlags::REPLICA | NodeFlags::MYSELF;
    let config_epoch = crate::base::ConfigEpoch(9);
    let demoted = Header { primary: Some(id('e')), flags, config_epoch, ..fixture.header_of('b') };
    fixture.receive(demoted, heartbeat(HeartbeatKind::Ping, Vec::new()));
    assert_eq!(fixture.owner(100), Some(id('e')));
    assert!(fixture.has('b', NodeFlags::REPLICA) && fixture.has('e', NodeFlags::PRIMARY));
}

/// This node may have missed the last claim of that primary, whose replicas need its report.
#[test]
fn failed_primary_without_slots_is_reported_only_if_it_has_a_replica() {
    let nodes = NODES.replace(" 100-199", "").replace(" 300-399", "");
    for (failed, has_replica) in [('b', true), ('d', false)] {
        let mut fixture = Fixture::with(&nodes, Settings::default());
        fixture.step(Input::Closed { link: fixture.links[&id(failed)].0 });
        fixture.receive(fixture.header_of('c'), Body::Fail(id(failed)));
        (0..10).for_each(|_| fixture.ping_from('c', Vec::new()));
        let reports = |frame: &Frame| match &frame.body {
            Body::Heartbeat(it) => it.gossip.iter().any(|it| it.node == id(failed)),
            _ => false,
        };
        assert_eq!(fixture.sent_to('c').iter().any(reports), has_replica);
    }
}
