//! Tests of failure detection: PFAIL, FAIL, and clearing both.

use super::*;

const SUSPECTED: NodeFlags = NodeFlags::PRIMARY.union(NodeFlags::PFAIL);
const HEALTHY: NodeFlags = NodeFlags::PRIMARY;

/// b has been silent for so long that the machine has marked it PFAIL.
fn suspicious() -> Stage {
    let mut stage = Stage::new();
    stage.pass(Millis(2500), "cde");
    assert!(stage.has('b', NodeFlags::PFAIL) && !stage.has('b', NodeFlags::FAIL));
    stage.actions.clear();
    stage
}

fn fails_sent(stage: &mut Stage) -> usize {
    let sent = stage.sent_to('c');
    sent.iter().filter(|frame| frame.body == Body::Fail(id('b'))).count()
}

#[test]
fn fail_needs_a_majority_of_primaries_with_slots() {
    let mut stage = suspicious();
    stage.ping_from('e', vec![gossip('b', SUSPECTED)]);
    stage.ping_from('c', vec![gossip('b', SUSPECTED)]);
    stage.ping_from('c', vec![gossip('b', SUSPECTED)]);
    assert!(!stage.has('b', NodeFlags::FAIL), "two of four: replicas' reports do not count");
    stage.ping_from('d', vec![gossip('b', SUSPECTED)]);
    assert!(stage.has('b', NodeFlags::FAIL) && !stage.has('b', NodeFlags::PFAIL));
    assert_eq!(fails_sent(&mut stage), 1);
}

#[test]
fn failure_reports_are_withdrawn_and_expire() {
    let mut stage = suspicious();
    stage.ping_from('c', vec![gossip('b', SUSPECTED)]);
    stage.ping_from('c', vec![gossip('b', HEALTHY)]);
    stage.ping_from('d', vec![gossip('b', SUSPECTED)]);
    assert!(!stage.has('b', NodeFlags::FAIL));
    stage.pass(Millis(2 * TIMEOUT.0 + 100), "cde");
    stage.ping_from('c', vec![gossip('b', SUSPECTED)]);
    assert!(!stage.has('b', NodeFlags::FAIL), "d's report has expired");
    assert_eq!(stage.machine.count_reports(id('b')), Some(1));
}

#[test]
fn failure_reports_alone_do_not_fail_a_reachable_node() {
    let mut stage = Stage::new();
    for reporter in ['c', 'd'] {
        stage.ping_from(reporter, vec![gossip('b', SUSPECTED)]);
    }
    assert!(!stage.has('b', NodeFlags::FAILING), "b answers this node");
}

#[test]
fn a_fail_message_is_accepted_unless_it_is_about_this_node() {
    let mut stage = Stage::new();
    let header = stage.header_of('c');
    stage.hear(header.clone(), Body::Fail(id('a')));
    assert!(!stage.has('a', NodeFlags::FAILING));
    stage.hear(header, Body::Fail(id('b')));
    assert!(stage.has('b', NodeFlags::FAIL));
    assert_eq!(fails_sent(&mut stage), 0, "a FAIL message is not forwarded");

    let mut stage = Stage::new();
    let stranger = Header { sender: id('f'), ..stage.header_of('c') };
    let link = stage.accept("10.0.0.6");
    stage.hear_on(link, stranger, Body::Fail(id('b')));
    assert!(!stage.has('b', NodeFlags::FAIL), "the sender is unknown");
}

#[test]
fn a_pong_clears_pfail_at_once_and_fail_unless_a_replica_may_take_over() {
    let mut stage = suspicious();
    stage.connect(id('b'));
    stage.pong_from('b');
    assert!(!stage.has('b', NodeFlags::FAILING));

    let mut stage = Stage::new();
    let header = stage.header_of('c');
    for failed in ['b', 'e'] {
        stage.hear(header.clone(), Body::Fail(id(failed)));
        stage.pong_from(failed);
    }
    assert!(!stage.has('e', NodeFlags::FAIL), "a replica has no slots to lose");
    assert!(!stage.has('b', NodeFlags::FAIL), "this node has voted for no replica of b");

    let mut stage = Stage::new();
    stage.pass(Millis(200), "cd");
    stage.hear(header, Body::Fail(id('b')));
    assert!(stage.votes_for_replica(9));
    stage.pong_from('b');
    assert!(stage.has('b', NodeFlags::FAIL), "its replica may be about to take over");
    stage.pass(Millis(2 * TIMEOUT.0 + 100), "bcde");
    assert!(!stage.has('b', NodeFlags::FAIL));
}

#[test]
fn a_silent_link_is_reopened_before_its_node_is_marked_pfail() {
    let mut stage = Stage::new();
    let (link, _) = stage.links[&id('b')];
    stage.pass(Millis(1200), "cde");
    let closed = |action: &Action| matches!(action, Action::CloseLink(it) if *it == link);
    assert!(stage.actions.iter().any(closed));
    let connects = |action: &Action| {
        matches!(action, Action::Connect { node, ip, bus_port: 16379 }
            if *node == id('b') && ip == "10.0.0.2")
    };
    assert!(stage.actions.iter().any(connects));
    let pending = stage.node(id('b')).and_then(|node| node.ping_sent);
    stage.connect(id('b'));
    assert_eq!(stage.node(id('b')).and_then(|node| node.ping_sent), pending, "still unanswered");
}

#[test]
fn a_paused_node_does_not_count_its_pause_as_its_peers_silence() {
    let mut stage = Stage::new();
    stage.pass(Millis(300), "");
    let pending = stage.node(id('b')).and_then(|node| node.ping_sent);
    assert!(pending.is_some(), "an answer is awaited");
    stage.now = stage.now + Millis(30_000);
    stage.step(Input::Tick);
    assert!("bcde".chars().all(|peer| !stage.has(peer, NodeFlags::FAILING)));
    stage.pass(Millis(1500), "cde");
    assert!(stage.has('b', NodeFlags::PFAIL), "silent while this node runs");
    assert!(!stage.has('c', NodeFlags::PFAIL));
}

#[test]
fn a_primary_in_a_minority_is_down_until_shortly_after_it_rejoins() {
    let mut stage = Stage::new();
    stage.pass(Millis(2500), "bcde");
    assert!(stage.machine.is_ok());
    stage.pass(Millis(2500), "");
    assert!(!stage.machine.is_ok());
    for peer in ['b', 'c', 'd'] {
        stage.connect(id(peer));
        stage.pong_from(peer);
    }
    stage.pass(Millis(500), "bcde");
    assert!(!stage.machine.is_ok(), "others may have replaced this node");
    stage.pass(TIMEOUT, "bcde");
    assert!(stage.machine.is_ok());
}

/// This node grants a lease to a primary or to its replica, never to both at once.
#[test]
fn a_voter_that_granted_a_primary_a_lease_denies_its_replica_a_vote() {
    let mut stage = Stage::new();
    stage.ping_from('b', vec![]);
    let fails = |stage: &mut Stage| {
        let header = stage.header_of('c');
        stage.hear(header, Body::Fail(id('b')));
        stage.has('b', NodeFlags::FAIL)
    };
    assert!(!fails(&mut stage), "b answers this node");
    stage.pass(Millis(TIMEOUT.0 / 2), "cd");
    assert!(fails(&mut stage) && !stage.votes_for_replica(9));
    stage.pass(Millis(TIMEOUT.0 / 2), "cd");
    assert!(stage.votes_for_replica(10));

    stage.ping_from('b', vec![]);
    let answer = stage.sent_to('b').pop().expect("a pong");
    let Body::Heartbeat(Heartbeat { gossip, .. }) = answer.body else { panic!("a pong") };
    let denies_lease =
        |entry: &GossipEntry| entry.node == id('b') && entry.flags.contains(NodeFlags::FAIL);
    assert!(gossip.iter().any(denies_lease), "the PONG must deny the lease");
}
