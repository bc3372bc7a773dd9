//! Shutdowns and pauses while a script that has written is suspended.

use support::{encode, eventually};

use crate::scripts::gate::{begin_gated, begin_postponed, gated, info, open, start_patient};
use crate::scripts::reply;

const TRANSFER: &str = "redis.call('decrby', KEYS[1], 50) GATE redis.call('incrby', 'b', 50)";

#[test]
fn shutdown_shows_a_killed_script_s_writes_to_no_snapshot_and_no_client() {
    for workers in ["1", "2"] {
        let mut server = start_patient(workers, &["--save", ""]);
        let mut client = server.client();
        for line in ["MSET a 100 b 100", "SAVE"] {
            assert!(client.run(line).is_ok());
        }
        let _caller = begin_gated(&server, &["EVAL", &gated(TRANSFER), "1", "a"]);
        let mut reader = begin_postponed(&server, &["GET", "a"]);
        assert!(!client.run("BGSAVE").is_error());
        client.send(&encode(&["SHUTDOWN", "NOSAVE"])).expect("sent");
        eventually("the server ends", || server.has_exited());
        assert!(reader.read().is_err(), "the reader gets no reply");
        server.kill();
        server.restart();
        let mut client = server.client();
        eventually("the snapshot is loaded", || !client.run("GET a").is_error());
        assert_eq!(client.run("GET a").text(), "100");
    }
}

#[test]
fn client_pause_replies_when_the_replication_offset_is_final() {
    let server = start_patient("2", &["--appendonly", "yes"]);
    let mut caller = begin_gated(&server, &["EVAL", &gated(TRANSFER), "1", "a"]);
    let before = info(&server, "master_repl_offset");
    let mut operator = begin_postponed(&server, &["CLIENT", "PAUSE", "600000", "WRITE"]);
    let _gate = open(&server);
    assert_eq!(reply(&mut operator), "+OK");
    let paused = info(&server, "master_repl_offset");
    reply(&mut caller);
    assert!(before != paused && paused == info(&server, "master_repl_offset"));
}
