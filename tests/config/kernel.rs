//! The effects of settings that only the operating system shows.

use std::fs;

use support::{TestServer, eventually, preload, run_to_end};

use super::effects::{ok, start};

/// A preloaded library that appends a byte to the file named by `SYNCS` instead of each sync.
const COUNTER: &str = r#"
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

int fsync(int fd) {
    int counter = open(getenv("SYNCS"), O_WRONLY | O_APPEND);
    return write(counter, "x", 1) == 1 ? close(counter) : -1;
}
int fdatasync(int fd) { return fsync(fd); }
"#;

/// What `ss` prints about the server's sockets in a state.
fn sockets(server: &TestServer, state: &str) -> String {
    support::assert_second_tier("ss");
    let address = format!("127.0.0.1:{}", server.port());
    let (has_run, output) = run_to_end("ss", &["-Htno", "state", state, "src", &address]);
    assert!(has_run, "{output}");
    output
}

#[test]
#[ignore = "needs ss"]
fn sockets_have_the_configured_backlog_and_keepalive() {
    let server = start("--tcp-backlog 37 --tcp-keepalive 0");
    assert_eq!(sockets(&server, "listening").split_whitespace().nth(1), Some("37"));
    let mut first = server.client();
    ok(&mut first, "CONFIG SET tcp-keepalive 3000");
    assert!(!sockets(&server, "established").contains("keepalive"));
    let _second = server.client();
    eventually("the new connection has a timer of 50 minutes", || {
        let sockets = sockets(&server, "established");
        ["keepalive,49min", "keepalive,50min"].iter().any(|timer| sockets.contains(timer))
    });
}

#[test]
#[ignore = "needs ss"]
fn keepalive_from_the_start_applies_until_it_is_turned_off() {
    let server = start("--tcp-keepalive 3000");
    let mut first = server.client();
    ok(&mut first, "CONFIG SET tcp-keepalive 0");
    let mut second = server.client();
    second.check("PING => +PONG");
    eventually("only the first connection has a timer", || {
        let sockets = sockets(&server, "established");
        let is_set = ["keepalive,49min", "keepalive,50min"].iter().any(|it| sockets.contains(it));
        is_set && sockets.matches("timer:").count() == 1
    });
}

#[test]
fn large_files_are_synced_while_they_are_written() {
    let directory = tempfile::tempdir().expect("a directory");
    let counter = directory.path().join("syncs");
    fs::write(&counter, "").expect("writable");
    let variables = [preload(directory.path(), COUNTER), format!("SYNCS={}", counter.display())];
    let directives = ["--rdbcompression", "no", "--appendfsync", "no"];
    let server = TestServer::start_under(&["env", &variables[0], &variables[1]], &directives);
    let mut client = server.client();
    (0..400).for_each(|key| drop(client.run(&format!("SETRANGE {key} 100000 x"))));
    for (setting, command) in
        [("rdb-save-incremental-fsync", "SAVE"), ("aof-rewrite-incremental-fsync", "BGREWRITEAOF")]
    {
        let [with, without] = ["yes", "no"].map(|value| {
            ok(&mut client, &format!("CONFIG SET {setting} {value}"));
            fs::write(&counter, "").expect("writable");
            assert!(!client.run(command).is_error());
            eventually("the file is written", || {
                let info = client.run("INFO persistence").text();
                info.contains("aof_rewrite_in_progress:0") && info.contains("rewrite_scheduled:0")
            });
            fs::metadata(&counter).expect("it is there").len()
        });
        assert!(with >= without + 5, "{setting}: {with} and {without} syncs for 40 MB");
    }
}

/// How often the defragmentation thread has waited.
fn defrag_waits(server: &TestServer) -> u64 {
    let threads = fs::read_dir(format!("/proc/{}/task", server.pid())).expect("a process");
    let mut states =
        threads.flatten().filter_map(|it| fs::read_to_string(it.path().join("status")).ok());
    let state = states.find(|it| it.starts_with("Name:\tdefrag\n")).expect("the thread");
    let count = state.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
    count.and_then(|count| count.trim().parse().ok()).expect("a number")
}

#[test]
#[ignore = "slow"]
fn defragmentation_pauses_more_often_with_small_steps_and_cycles() {
    let waits = |fields: u32, cycle: u32| {
        let server = start(&format!(
            "--activedefrag no --active-defrag-ignore-bytes 5mb --active-defrag-cycle-min 50
            --active-defrag-cycle-max 50 --active-defrag-max-scan-fields {fields}
            --active-defrag-cycle-us {cycle}"
        ));
        let mut client = server.client();
        let thin = "for i = 1, 40000 do redis.call('SET', '{a}'..i, string.rep('x', 500)) end
            for i = 1, 40000, 2 do redis.call('DEL', '{a}'..i) end";
        assert!(!client.call(&["EVAL", thin, "1", "{a}"]).is_error());
        let before = defrag_waits(&server);
        ok(&mut client, "CONFIG SET activedefrag yes");
        // One INFO could read one of the fields before the pass, and the other during it.
        let mut shows = |text: &str| client.run("INFO everything").text().contains(text);
        eventually("a pass has begun", || !shows("defrag_key_hits:0"));
        eventually("it has ended", || shows("active_defrag_running:0"));
        defrag_waits(&server) - before
    };
    let both_small = waits(1, 0);
    let large_steps = waits(100_000, 0);
    let long_cycles = waits(1, 100_000);
    assert!(
        both_small > 3 * large_steps.max(long_cycles),
        "{both_small}, {large_steps}, {long_cycles}"
    );
}
