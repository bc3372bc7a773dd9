//! The limit on threads. `RLIMIT_NPROC` does not apply to root, so these tests give every thread a
//! huge stack and limit the address space.

use std::process::Command;

use support::Kind::Redpoll;
use support::formation::meet;
use support::{TestServer, eventually, expect_ok};

use super::status_bytes;
use crate::cluster::migration::{await_state, migrate};
use crate::replication::nodes::{expect_equal, fill, info, replicate_from, start};

const STACK: usize = 1 << 30;

fn start_limitable(directives: &[&str]) -> Option<TestServer> {
    if !support::program_exists("prlimit") {
        support::skip("prlimit is not installed");
        return None;
    }
    let stack = format!("RUST_MIN_STACK={STACK}");
    let common = ["--worker-threads", "1", "--enable-debug-command", "yes"];
    Some(TestServer::start_under(&["env", &stack], &[&common, directives].concat()))
}

/// Lets the server start `spare` more threads, or any number.
fn allow_threads(server: &TestServer, spare: Option<usize>) {
    let bytes = spare.map(|spare| status_bytes(server, "VmSize") + spare * STACK + STACK * 3 / 4);
    let limit = format!("--as={}:", bytes.map_or("unlimited".to_owned(), |it| it.to_string()));
    let status =
        Command::new("prlimit").args(["--pid", &server.pid().to_string(), &limit]).status();
    assert!(status.expect("prlimit runs").success());
}

#[test]
fn commands_fail_without_a_thread_and_succeed_later() {
    let Some(server) = start_limitable(&[]) else { return };
    fill(&server, "key:");
    allow_threads(&server, Some(0));
    for command in ["MEMORY PURGE", "DEBUG RELOAD", "SAVE"] {
        assert!(server.client().run(command).is_error(), "{command}");
    }
    // A save needs two threads.
    allow_threads(&server, Some(1));
    server.client().run("BGSAVE");
    eventually("the save has failed", || info(&server, "rdb_last_bgsave_status") == "err");
    eventually("the save has ended", || info(&server, "rdb_bgsave_in_progress") == "0");
    allow_threads(&server, None);
    ["MEMORY PURGE", "SAVE", "DEBUG RELOAD"].iter().for_each(|it| expect_ok(&server, it));
}

#[test]
fn replica_loads_a_full_sync_without_further_threads() {
    let Some(replica) = start_limitable(&[]) else { return };
    let primary = start(Redpoll, &[]);
    fill(&primary, "key:");
    allow_threads(&replica, Some(0));
    replicate_from(&replica, primary.port());
    expect_equal(&primary, &[&replica]);
}

#[test]
fn slot_migration_fails_without_threads_and_succeeds_later() {
    let directives = ["--cluster-enabled", "yes", "--cluster-node-timeout", "30000"];
    let Some(source) = start_limitable(&directives) else { return };
    let target = TestServer::start(&directives);
    expect_ok(&source, "CLUSTER ADDSLOTSRANGE 0 16382");
    expect_ok(&target, "CLUSTER ADDSLOTS 16383");
    meet(&target, &source);
    support::wait_until_up(&[&source, &target]);
    expect_ok(&source, "SET {b}key value"); // slot 3300
    allow_threads(&source, Some(1));
    migrate(&source, "3300 3300", &target);
    await_state(&source, "failed");
    await_state(&target, "failed");
    assert_eq!(source.client().run("GET {b}key").text(), "value");
    allow_threads(&source, None);
    migrate(&source, "3300 3300", &target);
    await_state(&source, "success");
}
