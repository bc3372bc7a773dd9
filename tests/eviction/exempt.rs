//! Memory that evictions cannot free, or that they create, causes no evictions.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use support::{Client, DEFAULT_TIMEOUT, TestServer, call_pipelined, eventually};

use crate::eviction::{MIB, info_field, used};

fn start(directives: &[&str]) -> TestServer {
    let usual = ["--maxmemory-policy", "allkeys-lru", "--worker-threads", "2"];
    TestServer::start(&[&usual, directives].concat())
}

/// Runs `verb KEY arguments` for all keys, in pipelines.
fn for_keys(client: &mut Client, keys: &[String], verb: &str, arguments: &[&[u8]]) {
    for keys in keys.chunks(200) {
        let commands: Vec<Vec<&[u8]>> = keys
            .iter()
            .map(|key| [&[verb.as_bytes(), key.as_bytes()], arguments].concat())
            .collect();
        assert!(call_pipelined(client, &commands).iter().all(|reply| !reply.is_error()));
    }
}

fn names(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{prefix}{number}")).collect()
}

fn set_limit(client: &mut Client, bytes: u64) {
    assert!(client.call(&["CONFIG", "SET", "maxmemory", &bytes.to_string()]).is_ok());
}

fn leave_room(client: &mut Client, bytes: u64) {
    let limit = used(client) + bytes;
    set_limit(client, limit);
}

fn evicted(client: &mut Client) -> u64 {
    info_field(client, "stats", "evicted_keys")
}

fn not_counted(client: &mut Client) -> u64 {
    info_field(client, "memory", "mem_not_counted_for_evict")
}

/// Waits until the counted memory has stayed within `limit` for several periodic samples.
fn wait_until_settled(client: &mut Client, limit: u64) {
    let mut since = std::time::Instant::now();
    eventually("the counted memory stays within the limit", || {
        if used(client).saturating_sub(not_counted(client)) > limit + MIB / 4 {
            since = std::time::Instant::now();
        }
        since.elapsed().as_millis() > 300
    });
}

/// A connection whose full sync has begun, and which reads no further.
fn stalled_replica(server: &TestServer) -> TcpStream {
    let mut replica = TcpStream::connect(server.address()).expect("the server listens");
    replica.set_read_timeout(Some(DEFAULT_TIMEOUT)).expect("a timeout");
    for (request, reply) in [("REPLCONF capa eof\r\n", "+OK"), ("PSYNC ? -1\r\n", "+FULLRESYNC")] {
        replica.write_all(request.as_bytes()).expect("the server reads");
        let mut lines = BufReader::new(&replica).lines().map_while(Result::ok);
        assert!(lines.find(|line| !line.is_empty()).is_some_and(|line| line.starts_with(reply)));
    }
    replica
}

#[test]
fn log_for_a_stalled_replica_evicts_nothing() {
    let server = start(&["--repl-backlog-size", "16384", "--repl-diskless-sync-delay", "0"]);
    let client = &mut server.client();
    let keys = names("key:", 1000);
    let _replica = stalled_replica(&server);
    for_keys(client, &keys, "SET", &[&[b'a'; 1000]]);
    leave_room(client, 2 * MIB);
    for size in [1000, 40_000, 300_000] {
        let same = vec![keys[0].clone(); 15_000_000 / size];
        for_keys(client, &same, "SET", &[&vec![b'b'; size]]);
        assert_eq!(evicted(client), 0, "{size}");
    }
    assert!(not_counted(client) > 30 * MIB);
}

#[test]
#[ignore = "slow"]
fn stalled_snapshot_evicts_only_as_much_as_is_written() {
    let directives = ["--rdbcompression", "no", "--repl-diskless-sync-delay", "0"];
    for (size, count) in [(200_000, 300), (4000, 10_000)] {
        let server = start(&directives);
        let client = &mut server.client();
        let value = vec![b'v'; size];
        for_keys(client, &names("old:", count), "SET", &[&value]);
        leave_room(client, 2 * MIB);
        let _replica = stalled_replica(&server);
        for_keys(client, &names("new:", count / 3), "SET", &[&value]);
        let limit = info_field(client, "memory", "maxmemory");
        wait_until_settled(client, limit);
        let left = client.run("DBSIZE").int() as usize;
        assert!((count * 95 / 100..count * 110 / 100).contains(&left), "{left} of {count}");
    }
}

#[test]
#[ignore = "slow"]
fn eviction_notices_evict_no_further_keys() {
    const KEYS: usize = 3000;
    let listeners: [&[&str]; 3] = [
        &["HELLO 3", "CLIENT TRACKING ON"],
        &["HELLO 3", "CLIENT TRACKING ON BCAST"],
        &["PSUBSCRIBE __key*"],
    ];
    for setup in listeners {
        let server = start(&["--notify-keyspace-events", "KEe"]);
        let client = &mut server.client();
        let keys = names(&"k".repeat(2000), KEYS);
        for_keys(client, &keys, "SET", &[b"v"]);
        let mut listeners: Vec<Client> = (0..4).map(|_| server.client()).collect();
        for listener in &mut listeners {
            setup.iter().for_each(|line| assert!(!listener.run(line).is_error()));
            if setup.ends_with(&["CLIENT TRACKING ON"]) {
                for_keys(listener, &keys, "GET", &[]);
            }
        }
        // Half of the keys must be evicted. The notifications take more memory than those keys.
        let limit = used(client) - KEYS as u64 * 1024;
        set_limit(client, limit);
        wait_until_settled(client, limit);
        let gone = evicted(client) as usize;
        assert!((KEYS / 10..KEYS * 6 / 10).contains(&gone), "{setup:?}: {gone}");
    }
}

#[test]
#[ignore = "slow"]
fn pipeline_that_deletes_large_values_evicts_nothing() {
    let server = start(&[]);
    let client = &mut server.client();
    let value = vec![b'v'; 1_000_000];
    for_keys(client, &names("key:", 1000), "SET", &[&[b'v'; 1000]]);
    leave_room(client, 3 * MIB);
    let writes: [(Vec<&[u8]>, usize); 2] =
        [(vec![b"SETRANGE", b"big", b"1000000", b"x"], 1000), (vec![b"SET", b"big", &value], 100)];
    for (write, count) in writes {
        let pair: [Vec<&[u8]>; 2] = [write, vec![b"DEL", b"big"]];
        call_pipelined(client, &pair.iter().cycle().take(2 * count).cloned().collect::<Vec<_>>());
        assert_eq!(evicted(client), 0, "{count}");
    }
}

#[test]
fn memory_of_a_running_script_evicts_nothing() {
    let server = start(&[]);
    let client = &mut server.client();
    for_keys(client, &names("key:", 1000), "SET", &[&[b'v'; 1000]]);
    leave_room(client, 2 * MIB);
    let script = "local big = string.rep('x', 2e7) for _ = 1, 5e7 do end return #big";
    assert_eq!(client.call(&["EVAL", script, "0"]).int(), 20_000_000);
    assert_eq!(evicted(client), 0);
}

#[test]
fn the_backlog_is_reported_as_overhead() {
    let server = start(&["--repl-backlog-size", "8mb", "--repl-diskless-sync-delay", "0"]);
    assert!(server.client().run("PSYNC ? -1").text().starts_with("FULLRESYNC "));
    let mut client = server.client();
    for_keys(&mut client, &vec!["key".to_owned(); 9000], "SET", &[&[b'x'; 1000]]);
    assert!(info_field(&mut client, "memory", "used_memory_overhead") > 7 * MIB);
    let stats = client.run("MEMORY STATS");
    for name in ["replication.backlog", "overhead.total"] {
        assert!(stats.field(name).is_some_and(|it| it.int() as u64 > 7 * MIB), "{name}: {stats}");
    }
    eventually("one key is a small dataset", || {
        info_field(&mut client, "memory", "used_memory_dataset") < 3 * MIB
    });
}
