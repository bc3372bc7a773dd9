//! Tests of the write lease: when it expires and when it is renewed.

use super::*;

/// Node a is a primary with a replica, b; c and d are the other voters.
const MINE: &str = "\
    {a} 10.0.0.1:6379@16379 myself,master - 0 0 1 connected 0-99\n\
    {b} 10.0.0.2:6379@16379 slave {a} 0 0 1 connected\n\
    {c} 10.0.0.3:6379@16379 master - 0 0 3 connected 200-299\n\
    {d} 10.0.0.4:6379@16379 master - 0 0 4 connected 300-399\n\
    vars currentEpoch 5 lastVoteEpoch 0\n";

fn has_lease(fixture: &Fixture) -> bool {
    fixture.now < fixture.machine.lease()
}

/// A primary whose peers have answered its pings until now.
fn fixture() -> Fixture {
    let mut fixture = Fixture::with(MINE, Settings::default());
    fixture.step(Input::Loaded { slots: slots(0..1) });
    fixture.advance_clock(Millis(3000), "bcd");
    assert!(has_lease(&fixture) && fixture.machine.is_ok());
    fixture
}

#[test]
fn the_lease_expires_a_timeout_after_the_last_pong_of_a_majority() {
    let mut fixture = fixture();
    fixture.advance_clock(Millis(3000), "d");
    assert!(has_lease(&fixture), "two of three");
    fixture.advance_clock(Millis(300), "b");
    assert!(has_lease(&fixture));
    fixture.advance_clock(Millis(800), "b");
    assert!(!has_lease(&fixture), "a replica has no vote");
    assert!(fixture.machine.is_ok(), "clients wait");
    fixture.advance_clock(Millis(1000), "b");
    assert!(!fixture.machine.is_ok(), "the wait is bounded");
    fixture.connect(id('c'));
    fixture.advance_clock(Millis(200), "bc");
    assert!(has_lease(&fixture));
}

/// The process was paused, and frames from before the pause are still unread.
#[test]
fn after_a_pause_old_answers_do_not_count() {
    let mut fixture = fixture();
    fixture.now = fixture.now + Millis(3 * TIMEOUT.0);
    assert!(!has_lease(&fixture), "the lease expires without a step");
    fixture.ping_from('c', vec![]);
    fixture.ping_from('d', vec![]);
    assert!(!has_lease(&fixture));
    let asked = |fixture: &mut Fixture, peer| fixture.sent_to(peer).len();
    assert!(asked(&mut fixture, 'c') > 0 && asked(&mut fixture, 'b') > 0);
    fixture.step(Input::Tick);
    ["c", "d"].iter().for_each(|peer| fixture.advance_clock(Millis(100), peer));
    assert!(has_lease(&fixture), "no voter has a newer epoch");
}

#[test]
fn after_an_epoch_change_renewal_waits_for_the_replicas() {
    for replica_speaks in [true, false] {
        let mut fixture = fixture();
        fixture.now = fixture.now + Millis(3 * TIMEOUT.0);
        fixture.step(Input::Tick);
        let header = Header { current_epoch: Epoch(6), ..fixture.header_of('c') };
        fixture.receive(header, heartbeat(HeartbeatKind::Ping, vec![]));
        fixture.advance_clock(Millis(300), "cd");
        assert!(!has_lease(&fixture));
        if replica_speaks {
            fixture.advance_clock(Millis(100), "b");
        } else {
            fixture.advance_clock(TIMEOUT, "cd");
        }
        assert!(has_lease(&fixture), "{replica_speaks}");
    }
}

#[test]
fn the_only_voter_needs_no_lease() {
    let alone = "{a} 10.0.0.1:6379@16379 myself,master - 0 0 1 connected 0-99\n\
        {b} 10.0.0.2:6379@16379 slave {a} 0 0 1 connected\n\
        vars currentEpoch 5 lastVoteEpoch 0\n";
    let mut fixture = Fixture::with(alone, Settings::default());
    fixture.step(Input::Loaded { slots: slots(0..1) });
    fixture.advance_clock(Millis(5000), "");
    assert_eq!(fixture.machine.lease(), Millis::MAX);
}

#[test]
fn replicas_of_other_primaries_are_not_asked_for_the_lease() {
    let nodes = format!("{{e}} 10.0.0.5:6379@16379 slave {{c}} 0 0 3 connected\n{MINE}");
    let mut fixture = Fixture::with(&nodes, Settings::default());
    fixture.step(Input::Loaded { slots: slots(0..1) });
    fixture.advance_clock(Millis(3000), "bcde");
    fixture.now = fixture.now + Millis(3 * TIMEOUT.0);
    fixture.actions.clear();
    let Machine { cx, bus, lease, .. } = &mut fixture.machine;
    cx.now = fixture.now;
    lease.detect_expiry(cx, fixture.now);
    lease.renew(cx, bus);
    let is_asked =
        |peer| fixture.node(id(peer)).is_some_and(|it| it.gossip.ping_sent == Some(fixture.now));
    assert_eq!(['b', 'c', 'd', 'e'].map(is_asked), [true, true, true, false]);
}

#[test]
fn full_coverage_needs_an_owner_for_every_slot() {
    for (last, is_ok) in [("16383", true), ("16382", false)] {
        let nodes = MINE.replace("0-99", &format!("0-199 400-{last}"));
        let mut fixture = Fixture::with(&nodes, Settings::default());
        fixture.machine.cx.settings.require_full_coverage = true;
        fixture.step(Input::Loaded { slots: slots(0..1) });
        fixture.advance_clock(Millis(3000), "bcd");
        assert_eq!(fixture.machine.is_ok(), is_ok);
    }
}
