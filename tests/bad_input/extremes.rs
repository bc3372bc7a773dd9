//! Extreme numbers in payloads, files and settings, and the commands that later compute with them.

use std::fs;

use support::{Client, Kind, TestServer, digest, eventually};

const EXTREMES: [u64; 6] = [0, 1, i64::MAX as u64, 1 << 63, u64::MAX - 1, u64::MAX];
const DEBUG: [&str; 2] = ["--enable-debug-command", "yes"];

/// A length of the RDB format, in its 64-bit form.
fn length(number: u64) -> Vec<u8> {
    [&[0x81][..], &number.to_be_bytes()].concat()
}

/// Runs commands that may fail but must get a reply, then checks that the data survives a reload.
fn exercise(client: &mut Client, commands: &str) {
    commands.split(", ").for_each(|command| drop(client.run(command)));
    let before = digest(client);
    assert!(client.run("DEBUG RELOAD").is_ok(), "after {commands}");
    assert_eq!(digest(client), before);
}

/// The payload of an empty stream with a group, a consumer and a pending entry. The numbers are
/// the last id (2), the greatest deleted id (2), entries added, the group's id (2), entries read,
/// the time and count of the delivery, and when the consumer was seen.
fn stream_payload(numbers: [u64; 11]) -> Vec<u8> {
    let lengths = |range: std::ops::Range<usize>| numbers[range].iter().flat_map(|&n| length(n));
    let pending_id = [0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 1];
    let mut bytes = vec![19, 0, 0];
    bytes.extend(lengths(0..2).chain([0, 0]).chain(lengths(2..5)));
    bytes.extend(b"\x01\x01g".iter().copied().chain(lengths(5..8)).chain([1]).chain(pending_id));
    bytes.extend(numbers[8].to_le_bytes().into_iter().chain(lengths(9..10)));
    bytes.extend(b"\x01\x01c".iter().copied().chain(numbers[10].to_le_bytes()).chain([1]));
    bytes.extend(pending_id.into_iter().chain([10, 0]).chain([0; 8]));
    bytes
}

#[test]
fn restored_stream_with_extreme_counters_serves_every_command() {
    let commands = "XINFO STREAM s FULL, XINFO CONSUMERS s g, XPENDING s g IDLE 1 - + 9, \
        XADD s 1-1 f v, XREADGROUP GROUP g c STREAMS s 0, XADD s * f v, XADD s * f v, \
        XADD s * f v, XREADGROUP GROUP g c STREAMS s >, XINFO GROUPS s, XCLAIM s g d 0 1-1, \
        XAUTOCLAIM s g e 0 0, XTRIM s MAXLEN 1, XINFO STREAM s FULL";
    let server = TestServer::start(&DEBUG);
    let mut client = server.client();
    assert!(client.run("DEBUG SET-SKIP-CHECKSUM-VALIDATION 1").is_ok());
    for (place, extreme) in (0..11).flat_map(|place| EXTREMES.map(|extreme| (place, extreme))) {
        let mut numbers = [1, 0, 0, 0, 1, 1, 0, 1, 1, 1, 1];
        numbers[place] = extreme;
        let payload = stream_payload(numbers);
        let reply = client.call(&[&b"RESTORE"[..], b"s", b"0", &payload, b"REPLACE"]);
        assert!(reply.is_ok(), "{numbers:?}: {reply}");
        exercise(&mut client, commands);
    }
}

#[test]
fn stream_whose_last_id_was_lowered_below_a_deleted_entry_is_read_and_reloaded() {
    let server = TestServer::start(&DEBUG);
    let mut client = server.client();
    exercise(&mut client, "XADD s 1 f v, XADD s 5 f v, XDEL s 5, XSETID s 5 MAXDELETEDID 1");
    exercise(&mut client, "XSETID s 2");
    exercise(&mut client, "XADD s 3 f v, XADD s 5 f v");
    assert_eq!(client.run("XRANGE s - 4").items().len(), 2);
    assert_eq!(client.run("XREVRANGE s 4 -").items().len(), 2);
    assert_eq!(client.run("XDEL s 5").int(), 1);
    exercise(&mut client, "XTRIM s MINID 3");
    assert_eq!(client.run("XLEN s").int(), 1);
}

#[test]
fn snapshot_with_extreme_times_and_hints_is_served() {
    let text = |text: &str| [&[text.len() as u8][..], text.as_bytes()].concat();
    let mut file = b"REDIS0010".to_vec();
    let mut commands = vec!["INFO everything".to_owned()];
    for number in EXTREMES {
        for name in ["used-mem", "ctime", "repl-offset", "repl-stream-db"] {
            file.extend([vec![0xfa], text(name), text(&number.to_string())].concat());
        }
        file.extend([vec![0xfb], length(number), length(number)].concat());
        file.extend(
            [vec![0xfc], number.to_le_bytes().to_vec(), vec![0xf8], length(number)].concat(),
        );
        file.extend([vec![0], text(&number.to_string()), text("value")].concat());
        for command in ["TTL", "PTTL", "EXPIRETIME", "PEXPIRETIME", "OBJECT IDLETIME", "DUMP"] {
            commands.push(format!("{command} {number}"));
        }
        commands.push(format!("COPY {number} copy{number}, EXPIRE {number} 10000 GT"));
    }
    file.extend([0xff, 0, 0, 0, 0, 0, 0, 0, 0]);
    let mut server = TestServer::stopped(Kind::Redpoll, &DEBUG);
    fs::write(server.directory().join("dump.rdb"), file).expect("written");
    server.restart();
    let mut client = server.client();
    exercise(&mut client, &commands.join(", "));
    assert_eq!(client.run("PEXPIRETIME 9223372036854775807").int(), i64::MAX);
}

#[test]
fn file_that_a_manifest_lists_as_base_and_as_history_is_kept() {
    let mut server = TestServer::stopped(Kind::Redpoll, &["--appendonly", "yes"]);
    let directory = server.directory().join("appendonlydir");
    fs::create_dir(&directory).expect("a directory");
    let manifest = "file base seq 2 type b\nfile base seq 1 type h\nfile old seq 1 type h\n";
    let set = "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n";
    for (name, content) in [("appendonly.aof.manifest", manifest), ("base", set), ("old", "")] {
        fs::write(directory.join(name), content).expect("written");
    }
    server.restart();
    eventually("the history is removed", || !directory.join("old").exists());
    assert!(directory.join("base").exists());
}

#[test]
fn replication_works_with_the_largest_settings() {
    let ttl = i64::MAX.to_string();
    let largest = ["--databases", "256", "--repl-backlog-ttl", &ttl];
    let directives = [&DEBUG[..], &largest, &["--repl-diskless-sync-delay", "0"]].concat();
    let (primary, replica) = (TestServer::start(&directives), TestServer::start(&directives));
    let (mut on_primary, mut on_replica) = (primary.client(), replica.client());
    for (client, key) in [(&mut on_primary, "new"), (&mut on_replica, "stale")] {
        assert!(client.run("SELECT 255").is_ok() && client.call(&["SET", key, "1"]).is_ok());
    }
    assert!(on_replica.run(&format!("REPLICAOF 127.0.0.1 {}", primary.port())).is_ok());
    eventually("the link is up", || on_replica.run("INFO").text().contains("link_status:up"));
    assert_eq!(on_replica.run("KEYS *").to_string(), "[\"new\"]");
    assert!(on_replica.run("INFO keyspace").text().contains("db255:keys=1,"));
    // The primary checks the backlog's age once a second when it has no replica.
    assert!(on_replica.run("REPLICAOF NO ONE").is_ok());
    assert!(on_primary.run("BLPOP none 1.5").is_null());
}
