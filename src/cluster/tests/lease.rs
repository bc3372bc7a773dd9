//! Tests of the write lease: when it expires and when it is renewed.

use super::*;

/// Node a is a primary with a replica, b; c and d are the other voters.
const MINE: &str = "\
    {a} 10.0.0.1:6379@16379 myself,master - 0 0 1 connected 0-99\n\
    {b} 10.0.0.2:6379@16379 slave {a} 0 0 1 connected\n\
    {c} 10.0.0.3:6379@16379 master - 0 0 3 connected 200-299\n\
    {d} 10.0.0.4:6379@16379 master - 0 0 4 connected 300-399\n\
    vars currentEpoch 5 lastVoteEpoch 0\n";

fn has_lease(stage: &Stage) -> bool {
    stage.now < stage.machine.lease()
}

/// A primary whose peers have answered its pings until now.
fn stage() -> Stage {
    let mut stage = Stage::with(MINE, Settings::default());
    stage.step(Input::Loaded { slots: slots(0..1) });
    stage.pass(Millis(3000), "bcd");
    assert!(has_lease(&stage) && stage.machine.is_ok());
    stage
}

#[test]
fn the_lease_expires_a_timeout_after_the_last_pong_of_a_majority() {
    let mut stage = stage();
    stage.pass(Millis(3000), "d");
    assert!(has_lease(&stage), "two of three");
    stage.pass(Millis(300), "b");
    assert!(has_lease(&stage));
    stage.pass(Millis(800), "b");
    assert!(!has_lease(&stage), "a replica has no vote");
    assert!(stage.machine.is_ok(), "clients wait");
    stage.pass(Millis(1000), "b");
    assert!(!stage.machine.is_ok(), "the wait is bounded");
    stage.connect(id('c'));
    stage.pass(Millis(200), "bc");
    assert!(has_lease(&stage));
}

/// The process was paused, and frames from before the pause are still unread.
#[test]
fn after_a_pause_old_answers_do_not_count() {
    let mut stage = stage();
    stage.now = stage.now + Millis(3 * TIMEOUT.0);
    assert!(!has_lease(&stage), "the lease expires without a step");
    stage.ping_from('c', vec![]);
    stage.ping_from('d', vec![]);
    assert!(!has_lease(&stage));
    let asked = |stage: &mut Stage, peer| stage.sent_to(peer).len();
    assert!(asked(&mut stage, 'c') > 0 && asked(&mut stage, 'b') > 0);
    stage.step(Input::Tick);
    ["c", "d"].iter().for_each(|peer| stage.pass(Millis(100), peer));
    assert!(has_lease(&stage), "no voter has a newer epoch");
}

#[test]
fn after_an_epoch_change_renewal_waits_for_the_replicas() {
    for replica_speaks in [true, false] {
        let mut stage = stage();
        stage.now = stage.now + Millis(3 * TIMEOUT.0);
        stage.step(Input::Tick);
        let header = Header { current_epoch: Epoch(6), ..stage.header_of('c') };
        stage.hear(header, heartbeat(HeartbeatKind::Ping, vec![]));
        stage.pass(Millis(300), "cd");
        assert!(!has_lease(&stage));
        if replica_speaks {
            stage.pass(Millis(100), "b");
        } else {
            stage.pass(TIMEOUT, "cd");
        }
        assert!(has_lease(&stage), "{replica_speaks}");
    }
}

#[test]
fn the_only_voter_needs_no_lease() {
    let alone = "{a} 10.0.0.1:6379@16379 myself,master - 0 0 1 connected 0-99\n\
        {b} 10.0.0.2:6379@16379 slave {a} 0 0 1 connected\n\
        vars currentEpoch 5 lastVoteEpoch 0\n";
    let mut stage = Stage::with(alone, Settings::default());
    stage.step(Input::Loaded { slots: slots(0..1) });
    stage.pass(Millis(5000), "");
    assert_eq!(stage.machine.lease(), Millis::MAX);
}
