//! A replica that no client observes applies its stream in batches.

use support::{Client, TestServer, eventually};

use super::killed_primary::{pair, with_and_without_tls};
use super::nodes::wait_until_in_sync;
use crate::resources::wakeups::sleeps;

const WRITES: u64 = 500;

/// Sends increments one by one, and calls `after_each`. Returns the wake-ups of the replica's link.
fn write(
    primary: &TestServer,
    replica: &TestServer,
    mut after_each: impl FnMut(&mut Client),
) -> u64 {
    let mut client = primary.client();
    let before = sleeps(replica)["replication"];
    for _ in 0..WRITES {
        assert!(!client.run("INCR n").is_error());
        after_each(&mut client);
    }
    sleeps(replica)["replication"] - before
}

/// Waits until a series of writes wakes the link for few of them, or else for most.
fn expect_batches(
    are_expected: bool,
    (primary, replica): (&TestServer, &TestServer),
    mut after_each: impl FnMut(&mut Client),
) {
    eventually("the link wakes as often as it should", || {
        let wakeups = write(primary, replica, &mut after_each);
        if are_expected { wakeups < WRITES / 10 } else { wakeups > WRITES / 2 }
    });
}

#[test]
#[ignore = "needs an idle machine"]
fn replica_wakes_for_each_write_only_while_it_is_observed() {
    support::run_alone();
    with_and_without_tls(|| {
        let (primary, replica) = pair("1");
        let nodes = (&primary, &replica);
        let mut reader = replica.client();
        expect_batches(true, nodes, |_| reader.check("PING => +PONG"));
        expect_batches(false, nodes, |_| assert!(!reader.run("GET n").is_error()));
        expect_batches(true, nodes, |_| ());
        let mut waits = std::iter::once("WAIT 1 0");
        expect_batches(false, nodes, |it| {
            waits.next().into_iter().for_each(|wait| drop(it.run(wait)))
        });
        expect_batches(true, nodes, |_| ());
        reader.run("SUBSCRIBE news");
        expect_batches(false, nodes, |_| ());
    });
}

/// No ping or further write follows, and INFO does not observe the replica.
#[test]
fn last_batch_is_applied_without_further_input() {
    with_and_without_tls(|| {
        let (primary, replica) = pair("1");
        write(&primary, &replica, |_| ());
        wait_until_in_sync(&primary, &[&replica]);
    });
}

#[test]
fn promoted_replica_has_applied_all_that_it_has_received() {
    with_and_without_tls(|| {
        let (primary, replica) = pair("1");
        let mut promoter = replica.client();
        promoter.check("PING => +PONG");
        replica.pause();
        // These fit into the replica's socket, and take several turns to apply.
        let mut writer = primary.client();
        writer.send("INCR n\r\n".repeat(2500).as_bytes()).expect("an open connection");
        (0..2500).for_each(|_| assert!(!writer.read().expect("a reply").is_error()));
        promoter.send(b"REPLICAOF NO ONE\r\n").expect("an open connection");
        replica.resume();
        promoter.check("=> +OK\nGET n => \"2500\"");
    });
}

#[test]
fn replica_saves_its_last_batch_when_it_shuts_down() {
    for _ in 0..5 {
        let (primary, mut replica) = pair("1");
        let mut stopper = replica.client();
        stopper.check("PING => +PONG");
        write(&primary, &replica, |_| ());
        let last = primary.client().run("INCR n").int();
        stopper.send(b"SHUTDOWN SAVE\r\n").expect("an open connection");
        eventually("the replica exits", || replica.has_exited());
        replica.kill();
        replica.restart();
        replica.client().check(&format!("GET n => \"{last}\""));
    }
}
