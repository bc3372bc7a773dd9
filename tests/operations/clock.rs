//! Periodic jobs and timeouts of nodes whose system clock is set back. A preloaded library does
//! that for the nodes alone.

use std::fs;

use support::formation::wait_for_full_sync;
use support::shards::{field, info_number};
use support::{TestServer, eventually, expect_ok, preload};

/// Sets the system clock back by a day once the file that `CLOCK_STEP` names exists.
const STEPPING_CLOCK: &str = r#"
#include <errno.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
int clock_gettime(clockid_t clock, struct timespec *time) {
    int error = errno;
    const char *step = clock == CLOCK_REALTIME ? getenv("CLOCK_STEP") : NULL;
    int is_set_back = step && access(step, F_OK) == 0;
    errno = error;
    int result = syscall(SYS_clock_gettime, clock, time);
    if (result == 0 && is_set_back) time->tv_sec -= 86400;
    return result;
}
"#;

/// An age above this includes the step.
const HOUR_SECS: u64 = 3600;

/// Waits until a number in INFO has changed.
#[track_caller]
fn expect_change(node: &TestServer, name: &str) {
    let before = info_number(node, name);
    eventually(&format!("{name} changes"), || info_number(node, name) != before);
}

#[test]
fn periodic_jobs_and_timeouts_go_on_after_the_clock_is_set_back() {
    let directory = tempfile::tempdir().expect("a directory");
    let step = directory.path().join("step");
    let library = preload(directory.path(), STEPPING_CLOCK);
    let variable = format!("CLOCK_STEP={}", step.display());
    let start = |directives: &[&str]| {
        TestServer::start_under(&["env", library.as_str(), variable.as_str()], directives)
    };
    let primary = start(&["--appendonly", "yes", "--repl-diskless-sync-delay", "0"]);
    let replica = start(&["--replicaof", "127.0.0.1", &primary.port().to_string()]);
    wait_for_full_sync(&replica, &primary);
    let mut client = primary.client();
    let mut idle = primary.client();
    idle.check("PING => +PONG");
    client.check("SET key 1 => +OK\nWAITAOF 1 0 0 => (integer) 1");
    client.check("CONFIG SET repl-ping-replica-period 1 => +OK\nCLIENT PAUSE 500 WRITE => +OK");

    let before = info_number(&primary, "server_time_usec");
    fs::write(&step, "").expect("writable");
    for node in [&primary, &replica] {
        eventually("the clock is set back", || info_number(node, "server_time_usec") < before);
    }

    // The pause ends, the AOF is fsynced, and the replica acknowledges.
    client.check("SET key 2 => +OK\nWAITAOF 1 0 0 => (integer) 1\nWAIT 1 0 => (integer) 1");
    assert!(client.call(&["CONFIG", "SET", "save", "1 1"]).is_ok());
    expect_change(&replica, "master_repl_offset");
    expect_change(&primary, "instantaneous_ops_per_sec");
    eventually("the save point is reached", || {
        info_number(&primary, "rdb_changes_since_last_save") == 0
    });
    assert!(info_number(&primary, "rdb_last_save_time") < before / 1_000_000 - HOUR_SECS);
    assert!((1..HOUR_SECS).contains(&info_number(&primary, "uptime_in_seconds")));
    assert!(info_number(&replica, "master_last_io_seconds_ago") < HOUR_SECS);
    assert_eq!(field(&replica, "master_link_status"), "up");
    assert_eq!(info_number(&primary, "sync_partial_ok"), 0, "the link has never timed out");

    expect_ok(&primary, "CONFIG SET timeout 1");
    assert_eq!(idle.read_to_close().expect("the idle client is closed"), b"");
    expect_ok(&primary, "CONFIG SET timeout 0");
}
