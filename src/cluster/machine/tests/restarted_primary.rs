//! Tests of a restarted primary: its FAIL announcements and refused commands.

use super::*;
use crate::cluster::frame::Contents;
use crate::cluster::redirect::{ClientRouting, KeyPresence, Refusal, RoutingFlags, decide};

const MINE: &str = "\
    {a} 10.0.0.1:6379@16379 myself,master - 0 0 1 connected 0-99\n\
    {b} 10.0.0.2:6379@16379 slave {a} 0 0 1 connected\n\
    {c} 10.0.0.3:6379@16379 master - 0 0 3 connected 200-299\n\
    vars currentEpoch 5 lastVoteEpoch 0\n";

/// Node a, which was b's primary, has loaded nothing.
fn emptied(settings: Settings) -> Fixture {
    let mut fixture = Fixture::with(MINE, settings);
    fixture.step(Input::Loaded { slots: SlotSet::empty() });
    fixture
}

/// The number of FAIL messages about itself that the node has sent to `peer`.
fn own_fails_sent(fixture: &mut Fixture, peer: char) -> usize {
    let sent = fixture.sent_to(peer);
    sent.iter().filter(|frame| frame.body == Body::Fail(id('a'))).count()
}

fn read(fixture: &Fixture) -> Result<(), Refusal> {
    let routing = (RoutingFlags::empty(), ClientRouting::default());
    decide(&fixture.machine.view(), Slot::new(5), routing.0, routing.1, KeyPresence::default)
}

#[test]
fn an_empty_primary_announces_its_failure_until_the_wait_ends() {
    let mut fixture = emptied(Settings { allow_reads_when_down: true, ..Settings::default() });
    fixture.ping_from('c', vec![]);
    for peer in ['b', 'c'] {
        assert_eq!(own_fails_sent(&mut fixture, peer), 1, "at once");
    }
    assert_eq!(read(&fixture), Err(Refusal::Down), "there is nothing to be read");
    fixture.actions.clear();
    fixture.advance_clock(Millis(4900), "bc");
    assert!((4..=5).contains(&own_fails_sent(&mut fixture, 'b')));
    assert!(fixture.machine.view().must_not_serve_data());
    fixture.advance_clock(Millis(200), "bc");
    assert!(!fixture.machine.view().must_not_serve_data());
    assert_eq!(read(&fixture), Ok(()));
    fixture.actions.clear();
    fixture.advance_clock(Millis(3000), "bc");
    assert_eq!(own_fails_sent(&mut fixture, 'b'), 0);
}

#[test]
fn an_empty_primary_announces_its_failure_on_each_new_link() {
    let mut fixture = emptied(Settings::default());
    fixture.step(Input::Closed { link: fixture.links[&id('c')].0 });
    fixture.actions.clear();
    fixture.connect(id('c'));
    assert_eq!(own_fails_sent(&mut fixture, 'c'), 1);
}

#[test]
fn a_primary_waits_only_if_it_is_empty_and_has_an_eligible_replica() {
    let waits = |text: &str, settings: Settings, keys: std::ops::Range<u16>| {
        let mut fixture = Fixture::with(text, settings);
        fixture.step(Input::Loaded { slots: slots(keys) });
        fixture.machine.view().must_not_serve_data()
    };
    let off = Settings { empty_primary_wait: Some(Millis::ZERO), ..Settings::default() };
    assert!(waits(MINE, Settings::default(), 0..0));
    assert!(!waits(MINE, Settings::default(), 0..1));
    assert!(!waits(MINE, off, 0..0));
    for (from, to) in
        [("slave {a}", "slave {c}"), ("slave {a}", "slave,nofailover {a}"), (" 0-99", "")]
    {
        assert!(!waits(&MINE.replace(from, to), Settings::default(), 0..0), "{to}");
    }
}

#[test]
fn a_loading_primary_refuses_keys_but_announces_no_failure() {
    let mut fixture = Fixture::with(MINE, Settings::default());
    assert!(fixture.machine.view().must_not_serve_data());
    fixture.advance_clock(Millis(10_000), "bc");
    assert_eq!(own_fails_sent(&mut fixture, 'b'), 0, "it is still loading");
    fixture.step(Input::Loaded { slots: slots(0..1) });
    assert!(!fixture.machine.view().must_not_serve_data());
}

#[test]
fn an_empty_primary_votes_for_its_replica_and_becomes_its_replica() {
    let mut fixture = emptied(Settings::default());
    let header = Header { current_epoch: Epoch(9), ..fixture.header_of('b') };
    fixture.actions.clear();
    fixture.receive(header.clone(), Body::AuthRequest);
    assert!(fixture.sent_to('b').iter().any(|frame| frame.body == Body::AuthAck));

    let config_epoch = ConfigEpoch(9);
    let flags = NodeFlags::PRIMARY;
    let header = Header { config_epoch, flags, primary: None, ..header };
    fixture.receive(header, heartbeat(HeartbeatKind::Pong, vec![]));
    assert_eq!(fixture.machine.table().me().primary, Some(id('b')));
    assert!(!fixture.machine.view().must_not_serve_data());

    let mut fixture = Fixture::with(MINE, Settings::default());
    fixture.step(Input::Loaded { slots: slots(0..1) });
    let header = Header { current_epoch: Epoch(9), ..fixture.header_of('b') };
    fixture.receive(header, Body::AuthRequest);
    assert!(
        !fixture.sent_to('b').iter().any(|frame| frame.body == Body::AuthAck),
        "it has its data"
    );
}

/// Node a, which has loaded a dataset without keys.
fn loaded(nodes: &str, settings: Settings, contents: Contents) -> Fixture {
    let mut fixture = Fixture::with(nodes, settings);
    fixture.step(Input::Contents(contents));
    fixture.step(Input::Loaded { slots: SlotSet::empty() });
    fixture
}

/// Delivers a frame from a peer that is down, and reports these contents.
fn receive_with(fixture: &mut Fixture, peer: char, contents: Contents, body: Body) {
    let message_flags = contents.to_flags();
    fixture.receive(Header { message_flags, cluster_ok: false, ..fixture.header_of(peer) }, body);
}

fn report(fixture: &mut Fixture, peer: char, contents: Contents) {
    receive_with(fixture, peer, contents, heartbeat(HeartbeatKind::Ping, vec![]));
}

#[test]
fn an_empty_primary_stops_waiting_once_its_replica_reports_that_it_has_no_more() {
    use Contents::{Functions, Keys, Nothing, Unreported};
    for (own, replica, other, replicas_to_ack, must_wait) in [
        (Nothing, Nothing, Keys, 0, false),
        (Functions, Functions, Keys, 0, false),
        (Nothing, Functions, Keys, 0, true),
        (Nothing, Keys, Keys, 0, true),
        (Nothing, Unreported, Keys, 0, true),
        (Nothing, Nothing, Unreported, 0, true),
        (Nothing, Nothing, Keys, 1, true),
    ] {
        let mut fixture = loaded(
            MINE,
            Settings {
                deployment: Deployment::of_cluster(replicas_to_ack, false),
                ..Settings::default()
            },
            own,
        );
        report(&mut fixture, 'c', other);
        fixture.advance_clock(Millis(100), "");
        report(&mut fixture, 'b', replica);
        fixture.actions.clear();
        fixture.advance_clock(Millis(100), "");
        assert_eq!(fixture.machine.wait.is_requested(), must_wait, "{own:?} {replica:?} {other:?}");
        let ends_report = |it: &Frame| Contents::from_flags(it.header.message_flags) == Keys;
        assert!(must_wait || fixture.sent_to('c').iter().any(ends_report));
    }
}

#[test]
fn an_empty_primary_keeps_its_report_while_it_waits() {
    let mut fixture = loaded(MINE, Settings::default(), Contents::Nothing);
    fixture.actions.clear();
    report(&mut fixture, 'b', Contents::Unreported);
    fixture.advance_clock(Millis(1500), "bc");
    let sent = fixture.sent_to('c');
    let reports_nothing =
        |it: &Frame| Contents::from_flags(it.header.message_flags) == Contents::Nothing;
    assert!(!sent.is_empty() && sent.iter().all(reports_nothing));
}

#[test]
fn an_empty_primary_is_no_longer_marked_as_failing_once_it_stops_waiting() {
    let mut fixture = Fixture::new();
    receive_with(&mut fixture, 'b', Contents::Nothing, Body::Fail(id('b')));
    report(&mut fixture, 'b', Contents::Nothing);
    assert!(fixture.has('b', NodeFlags::FAIL));
    report(&mut fixture, 'b', Contents::Keys);
    assert!(!fixture.has('b', NodeFlags::FAIL));
}

#[test]
fn a_replica_replaces_its_empty_primary_unless_the_whole_shard_is_empty() {
    use Contents::{Keys, Nothing, Unreported};
    let nodes = NODES.replace("master - 0 0 1 connected 0-99", "slave {b} 0 0 2 connected");
    for (own, sibling, primary, must_campaign) in [
        (Nothing, Nothing, Nothing, false),
        (Keys, Nothing, Nothing, true),
        (Nothing, Keys, Nothing, true),
        (Nothing, Nothing, Unreported, true),
    ] {
        let mut fixture = loaded(&nodes, Settings::default(), own);
        fixture.step(Input::Replication { offset: 10, data_age: Millis::ZERO });
        report(&mut fixture, 'e', sibling);
        receive_with(&mut fixture, 'b', primary, Body::Fail(id('b')));
        fixture.advance_clock(Millis(600), "");
        let campaigns = fixture.sent_to('c').iter().any(|it| it.body == Body::AuthRequest);
        assert_eq!(campaigns, must_campaign, "{own:?} {sibling:?} {primary:?}");
    }
}

/// Node a, which has loaded keys from a file at offset 10 of the history 2. It had gone on to 3.
fn restarted_from_a_file() -> Fixture {
    let replids = format!("lastVoteEpoch 0 redpoll-replids {},{}", replid('2'), replid('3'));
    let mut fixture =
        Fixture::with(&MINE.replace("lastVoteEpoch 0", &replids), Settings::default());
    fixture.report_history(Some(Position { replid: replid('2'), offset: 10 }), 10);
    fixture.step(Input::Loaded { slots: slots(0..1) });
    fixture
}

#[test]
fn a_primary_with_keys_yields_only_to_a_replica_that_is_ahead_of_its_file() {
    for (history, offset, must_yield) in
        [('2', 11, true), ('3', 11, true), ('2', 10, false), ('4', 11, false)]
    {
        let mut fixture = restarted_from_a_file();
        fixture.ping_with('b', offset, vec![Extension::Replid(Some(replid(history)))]);
        fixture.advance_clock(Millis(100), "");
        assert_eq!(own_fails_sent(&mut fixture, 'b') > 0, must_yield, "{history} {offset}");
        assert_eq!(fixture.machine.view().must_not_serve_data(), must_yield);
    }
}

#[test]
fn a_primary_with_keys_waits_for_a_loading_replica_but_not_for_another_server() {
    let mut fixture = restarted_from_a_file();
    fixture.ping_with('b', 0, vec![Extension::Replid(None)]);
    fixture.advance_clock(Millis(500), "c");
    assert!(fixture.machine.view().must_not_serve_data());
    fixture.advance_clock(Millis(200), "bc");
    assert!(!fixture.machine.view().must_not_serve_data());
    assert_eq!(own_fails_sent(&mut fixture, 'b'), 0);
}

#[test]
fn outside_a_cache_a_failing_replica_has_five_seconds_to_return() {
    let nodes = MINE.replace("slave {a}", "slave,fail {a}");
    for (keys, gives_up_lost) in [(0..0, false), (0..1, false), (0..0, true)] {
        let mut fixture = Fixture::with(
            &nodes,
            Settings {
                deployment: Deployment::of_cluster(0, gives_up_lost),
                ..Settings::default()
            },
        );
        fixture.report_history(Some(Position { replid: replid('2'), offset: 10 }), 10);
        fixture.ping_from('c', vec![]);
        fixture.step(Input::Loaded { slots: slots(keys) });
        fixture.advance_clock(Millis(4900), "c");
        assert_eq!(fixture.machine.view().awaits_takeover(), !gives_up_lost);
        fixture.advance_clock(Millis(200), "c");
        assert!(!fixture.machine.view().awaits_takeover());
    }
}

#[test]
fn time_without_a_majority_does_not_count_toward_the_wait() {
    let mut fixture = emptied(Settings::default());
    fixture.advance_clock(Millis(20_000), "b");
    assert!(fixture.machine.view().awaits_takeover());
    fixture.connect(id('c'));
    fixture.ping_from('c', vec![]);
    fixture.advance_clock(Millis(4800), "bc");
    assert!(fixture.machine.view().awaits_takeover());
    fixture.advance_clock(Millis(300), "bc");
    assert!(!fixture.machine.view().awaits_takeover());
}
