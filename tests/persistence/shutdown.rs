//! A shutdown persists the dataset if persistence is configured, or does not happen.

use std::fs;

use support::{Client, TestServer, encode, eventually, preload, run_to_end};

use crate::persistence::aof_dataset::info;

const KEYS: i64 = 200;
const REFUSED: &str = "ERR Errors trying to SHUTDOWN";
/// Limits files to 50 KiB, which is less than the dataset.
const FULL_DISK: [&str; 4] = ["sh", "-c", "trap '' XFSZ; ulimit -S -f 100; exec \"$@\"", "sh"];
const DIRECTIVES: [&str; 4] = ["--enable-debug-command", "yes", "--rdbcompression", "no"];

fn run_all(client: &mut Client, commands: &[&str]) {
    for command in commands {
        let reply = client.run(command);
        assert!(!reply.is_error(), "{command}: {reply}");
    }
}

/// Fills a server, and makes every snapshot of it take about `seconds`.
fn populate(server: &TestServer, seconds: i64) -> Client {
    let mut client = server.client();
    let delay = format!("CONFIG SET rdb-key-save-delay {}", seconds * 1_000_000 / KEYS);
    run_all(&mut client, &[&format!("DEBUG POPULATE {KEYS} key 1000"), &delay]);
    client
}

/// Sends a command or a signal without waiting for the outcome.
fn request_shutdown(server: &TestServer, how: &str) -> Client {
    let mut client = server.client();
    match how.strip_prefix("SIG") {
        Some(signal) => server.signal(signal),
        None => client.send(&encode(&how.split(' ').collect::<Vec<_>>())).expect("sent"),
    }
    client
}

fn keys_after_restart(server: &mut TestServer) -> i64 {
    eventually("the server exits", || server.has_exited());
    server.stop();
    server.set_directives(&["--appendonly", "yes"]);
    server.restart();
    server.client().run("DBSIZE").int()
}

fn make_room(server: &TestServer) {
    let (done, output) =
        run_to_end("prlimit", &["--pid", &server.pid().to_string(), "--fsize=unlimited"]);
    assert!(done, "{output}");
}

/// Runs `case` for all items at the same time: each mostly waits.
fn for_each<T: Sync>(items: &[T], case: impl Fn(&T) + Sync) {
    std::thread::scope(|scope| items.iter().for_each(|item| drop(scope.spawn(|| case(item)))));
}

/// Leaves append-only files of an empty dataset on the disk.
fn leave_stale_files(server: &TestServer) {
    let mut client = server.client();
    run_all(&mut client, &["CONFIG SET appendonly yes"]);
    eventually("the first base is written", || info(&mut client, "aof_rewrites") == "1");
    run_all(&mut client, &["CONFIG SET appendonly no"]);
    eventually("the AOF is closed", || server.log().contains("append-only file turned off"));
}

#[test]
#[ignore = "slow"]
fn shutdown_completes_the_first_base() {
    let ways = ["SHUTDOWN", "SHUTDOWN NOSAVE NOW", "SHUTDOWN SAVE", "SIGTERM", "SIGINT"];
    for preceding in ["PING", "BGSAVE", "BGREWRITEAOF", "CONFIG SET shutdown-on-sigterm nosave"] {
        for_each(&ways, |how| {
            let mut server = TestServer::start(&DIRECTIVES);
            leave_stale_files(&server);
            let mut client = populate(&server, 1);
            run_all(&mut client, &[preceding, "CONFIG SET appendonly yes", "SET last write"]);
            let _waiting = request_shutdown(&server, how);
            assert_eq!(keys_after_restart(&mut server), KEYS + 1, "{how} after {preceding}");
        });
    }
}

/// Blocks every fsync while the server's directory has the file `stall`, and creates `stalled`.
const STALLING_DISK: &str = r#"
#include <fcntl.h>
#include <sys/syscall.h>
#include <unistd.h>
int fsync(int file) {
    while (access("stall", F_OK) == 0) {
        close(creat("stalled", 0600));
        usleep(1000);
    }
    return syscall(SYS_fsync, file);
}
int fdatasync(int file) { return fsync(file); }
"#;

#[test]
fn shutdown_waits_for_a_new_aof_while_the_old_one_is_being_closed() {
    let library = tempfile::tempdir().expect("a directory");
    let wrapper = ["env", &preload(library.path(), STALLING_DISK)];
    let directives = ["--appendonly", "yes", "--appendfsync", "no"];
    let mut server = TestServer::start_under(&wrapper, &directives);
    let mut client = server.client();
    run_all(&mut client, &["SET before 1"]);
    let stall = server.directory().join("stall");
    fs::write(&stall, "").expect("writable");
    eventually("the write is in the file", || info(&mut client, "aof_buffer_length") == "0");
    run_all(&mut client, &["CONFIG SET appendonly no"]);
    eventually("the last fsync has begun", || server.directory().join("stalled").exists());
    run_all(&mut client, &["SET between 1", "CONFIG SET appendonly yes", "SET after 1"]);
    server.signal("TERM");
    eventually("the shutdown waits", || server.log().contains("waiting for the append-only file"));
    fs::remove_file(stall).expect("removable");
    assert_eq!(keys_after_restart(&mut server), 3);
}

#[test]
fn aof_stays_complete_if_it_is_turned_off_and_on_during_a_script() {
    let mut server = TestServer::start(&["--appendonly", "yes", "--busy-reply-threshold", "0"]);
    let mut client = server.client();
    run_all(&mut client, &["SET key 1", "CONFIG SET loglevel debug"]);
    let mut scripted = server.client();
    let script = "redis.log(redis.LOG_WARNING, 'looping') while true do end";
    scripted.send(&encode(&["EVAL", script, "1", "other"])).expect("sent");
    eventually("the script runs", || server.log().contains("looping"));
    run_all(&mut client, &["CONFIG SET appendonly no"]);
    eventually("the AOF thread waits for it", || server.log().contains("stays open"));
    run_all(&mut client, &["SET between 1", "CONFIG SET appendonly yes", "SET after 1"]);
    server.signal("TERM");
    assert_eq!(keys_after_restart(&mut server), 3);
    assert!(!server.log().contains("data was lost"));
}

#[test]
fn aof_moves_to_a_new_dir_however_briefly_it_is_off() {
    let ways: [&[&str]; 3] = [
        &["appendonly no", "dir new", "appendonly yes"],
        &["appendonly no dir new", "appendonly yes"],
        &["appendonly no", "dir new appendonly yes"],
    ];
    for_each(&ways, |changes| {
        let mut server =
            TestServer::start(&["--appendonly", "yes", "--enable-protected-configs", "yes"]);
        let mut client = server.client();
        let new = server.directory().join("new");
        fs::create_dir(&new).expect("writable");
        run_all(&mut client, &["SET before 1"]);
        eventually("the AOF thread is idle", || info(&mut client, "aof_buffer_length") == "0");
        for change in *changes {
            run_all(&mut client, &[&format!("CONFIG SET {change}")]);
        }
        run_all(&mut client, &["SET after 1"]);
        server.stop();
        server.set_directives(&["--appendonly", "yes", "--dir", new.to_str().expect("text")]);
        server.restart();
        assert_eq!(server.client().run("DBSIZE").int(), 2, "{changes:?}");
    });
}

#[test]
fn waiting_for_the_first_base_can_be_aborted_or_forced() {
    let mut server = TestServer::start(&DIRECTIVES);
    let mut client = populate(&server, 100_000);
    run_all(&mut client, &["CONFIG SET appendonly yes"]);
    let waits = || server.log().matches("waiting for the append-only file").count();
    let mut aborted = request_shutdown(&server, "SHUTDOWN");
    eventually("the shutdown waits", || waits() == 1 || server.try_client().is_err());
    run_all(&mut client, &["GET key:1", "SHUTDOWN ABORT", "SET key:1 changed"]);
    assert!(aborted.read().expect("a reply").is_error_of(REFUSED));
    server.signal("TERM");
    eventually("the shutdown waits again", || waits() == 2);
    let _waiting = request_shutdown(&server, "SHUTDOWN FORCE");
    eventually("the server exits", || server.has_exited());
    assert!(server.log().contains("data was lost"));
}

#[test]
fn forced_shutdown_with_a_snapshot_outdates_stale_files() {
    let mut server = TestServer::start(&DIRECTIVES);
    leave_stale_files(&server);
    run_all(&mut populate(&server, 1), &["CONFIG SET appendonly yes"]);
    let _waiting = request_shutdown(&server, "SHUTDOWN SAVE FORCE");
    assert_eq!(keys_after_restart(&mut server), KEYS);
}

#[test]
fn shutdown_is_refused_while_the_aof_cannot_be_written() {
    for is_first_base in [true, false] {
        let appendonly = ["--appendonly", if is_first_base { "no" } else { "yes" }];
        let mut server =
            TestServer::start_under(&FULL_DISK, &[&appendonly[..], &DIRECTIVES].concat());
        let mut client = server.client();
        assert!(client.call(&["SET", "large", &"x".repeat(200_000)]).is_ok());
        run_all(&mut client, &["CONFIG SET appendonly yes"]);
        assert!(client.run("SHUTDOWN NOSAVE").is_error_of(REFUSED));
        server.signal("TERM");
        eventually("the signal is refused", || server.log().matches("not shutting").count() == 2);
        make_room(&server);
        eventually("the shutdown succeeds", || client.try_call(&["SHUTDOWN"]).is_err());
        assert_eq!(keys_after_restart(&mut server), 1);
    }
}

#[test]
fn replica_completes_the_aof_of_its_full_sync() {
    let primary = TestServer::start(&["--repl-diskless-sync-delay", "0", DIRECTIVES[0], "yes"]);
    populate(&primary, 0);
    for_each(&["disabled", "swapdb"], |mode| {
        let slow = ["--rdb-key-save-delay", "5000"];
        let directives = [&slow[..], &["--appendonly", "yes", "--repl-diskless-load", mode]];
        let mut replica = TestServer::start(&directives.concat());
        let mut client = replica.client();
        run_all(&mut client, &[&format!("REPLICAOF 127.0.0.1 {}", primary.port())]);
        eventually("the replica is in sync", || {
            client.run("INFO replication").text().contains("master_link_status:up")
        });
        replica.signal("TERM");
        assert_eq!(keys_after_restart(&mut replica), KEYS, "{mode}");
    });
}

#[test]
fn flushall_cancels_a_running_bgsave() {
    let ways: [&[&str]; 2] = [&["FLUSHALL"], &["MULTI", "FLUSHALL ASYNC", "EXEC"]];
    for (flush, save_points) in ways.into_iter().flat_map(|way| [(way, ""), (way, "3600 1000")]) {
        let mut server = TestServer::start(&[&DIRECTIVES[..], &["--save", save_points]].concat());
        let mut client = populate(&server, 100_000);
        run_all(&mut client, &["BGSAVE"]);
        eventually("the save has its keys", || {
            info(&mut client, "current_save_keys_total") == KEYS.to_string()
        });
        run_all(&mut client, flush);
        assert_eq!(info(&mut client, "rdb_bgsave_in_progress"), "0");
        assert_eq!(info(&mut client, "rdb_last_bgsave_status"), "ok");
        let files = fs::read_dir(server.directory()).expect("a directory").flatten();
        let names = files.map(|file| file.file_name().to_string_lossy().into_owned());
        let snapshots: Vec<String> = names.filter(|name| name.ends_with(".rdb")).collect();
        assert_eq!(snapshots, ["dump.rdb"][..usize::from(!save_points.is_empty())]);
        server.kill();
        assert_eq!(keys_after_restart(&mut server), 0);
    }
}

#[test]
fn full_sync_through_a_file_does_not_bring_flushed_keys_back() {
    let primary = TestServer::start(&[&DIRECTIVES[..], &["--repl-diskless-sync", "no"]].concat());
    let mut client = populate(&primary, 2);
    let mut replica = primary.client();
    replica.send(b"SYNC\r\n").expect("sent");
    eventually("the full sync begins", || primary.log().contains("Starting BGSAVE for SYNC"));
    run_all(&mut client, &["FLUSHALL"]);
    let was_complete = primary.directory().join("dump.rdb").exists();
    eventually("the file is complete", || primary.log().contains("full resync finished"));
    assert_eq!(primary.directory().join("dump.rdb").exists(), was_complete);
}

#[test]
#[ignore = "slow"]
fn an_endless_script_before_the_first_base_is_killed_or_fails_the_shutdown() {
    for_each(&[false, true], |writes| {
        let mut server =
            TestServer::start(&[&DIRECTIVES[..], &["--busy-reply-threshold", "50"]].concat());
        let mut client = populate(&server, 0);
        let mut scripted = server.client();
        let call = if *writes { "'SET', 'half', 1" } else { "'GET', 'half'" };
        let script = format!("redis.call({call}) while true do end");
        // The slow BGSAVE delays the first AOF base until the script has started.
        run_all(
            &mut client,
            &["CONFIG SET rdb-key-save-delay 50000", "BGSAVE", "CONFIG SET appendonly yes"],
        );
        scripted.send(&encode(&["EVAL", &script, "0"])).expect("sent");
        eventually("the script is busy", || client.run("GET half").is_error_of("BUSY"));
        let mut shutdown = request_shutdown(&server, "SHUTDOWN NOSAVE");
        if *writes {
            assert!(shutdown.read().expect("a reply").is_error_of(REFUSED));
            server.kill();
        } else {
            assert_eq!(keys_after_restart(&mut server), KEYS);
        }
    });
}

#[test]
fn sigterm_during_an_endless_script_saves_or_leaves_the_server_responsive() {
    for_each(&[false, true], |writes| {
        let mut server = TestServer::start(
            &[&DIRECTIVES[..], &["--busy-reply-threshold", "50", "--save", "3600 1"]].concat(),
        );
        let mut client = populate(&server, 0);
        let mut scripted = server.client();
        let call = if *writes { "'SET', 'half', 1" } else { "'GET', 'half'" };
        let script = format!("redis.call({call}) while true do end");
        scripted.send(&encode(&["EVAL", &script, "0"])).expect("sent");
        eventually("the script is busy", || client.run("GET half").is_error_of("BUSY"));
        server.signal("TERM");
        if *writes {
            eventually("the server says why it waits", || server.log().contains("busy script"));
            assert!(client.run("SCRIPT KILL").is_error_of("UNKILLABLE"));
            request_shutdown(&server, "SHUTDOWN NOSAVE");
        }
        assert_eq!(keys_after_restart(&mut server), if *writes { 0 } else { KEYS });
    });
}

#[test]
fn flushed_keys_do_not_return_when_a_shutdown_overtakes_the_empty_snapshot() {
    let mut server = TestServer::start(&[&DIRECTIVES[..], &["--save", "3600 1"]].concat());
    let mut client = populate(&server, 0);
    run_all(&mut client, &["SAVE", "CONFIG SET rdb-key-save-delay 1000000", "BGREWRITEAOF"]);
    eventually("the rewrite runs", || server.log().contains("rewriting started"));
    run_all(&mut client, &["FLUSHALL"]);
    request_shutdown(&server, "SHUTDOWN NOSAVE");
    eventually("the server exits", || server.has_exited());
    server.stop();
    server.restart();
    assert_eq!(server.client().run("DBSIZE").int(), 0);
}
