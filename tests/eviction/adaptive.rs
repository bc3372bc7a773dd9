//! The adaptive policies on a primary and its replica.

use support::{Client, TestServer, call_pipelined, eventually};

use crate::eviction::{MIB, info_field, used};

fn write(client: &mut Client, prefix: &str, keys: usize, bytes: usize) {
    let value = vec![b'v'; bytes];
    for names in (0..keys).map(|key| format!("{prefix}{key}")).collect::<Vec<_>>().chunks(20) {
        let commands: Vec<_> =
            names.iter().map(|it| vec![&b"SET"[..], it.as_bytes(), &value]).collect();
        assert!(call_pipelined(client, &commands).iter().all(|reply| reply.is_ok()));
    }
}

#[test]
fn promoted_replica_evicts_large_keys_before_older_small_ones() {
    let settings = ["--maxmemory", "16mb", "--maxmemory-policy", "allkeys-adaptive"];
    let primary = TestServer::start(&["--repl-diskless-sync-delay", "0"]);
    let replica = TestServer::start(&[&settings[..], &["--worker-threads", "2"]].concat());
    let mut writer = primary.client();
    let mut client = replica.client();
    write(&mut writer, "small:synced:", 100, 10);
    assert!(client.run(&format!("REPLICAOF 127.0.0.1 {}", primary.port())).is_ok());
    eventually("the full sync has ended", || client.run("DBSIZE").to_string() == "(integer) 100");
    write(&mut writer, "small:streamed:", 100, 10);
    write(&mut writer, "old:", 1000, 20_000);
    eventually("the replica has all keys", || client.run("DBSIZE").to_string() == "(integer) 1200");
    assert!(client.run("REPLICAOF NO ONE").is_ok());
    write(&mut client, "new:", 1000, 20_000);
    eventually("the limit holds", || used(&mut client) < 17 * MIB);
    assert!(info_field(&mut client, "stats", "evicted_keys") > 1000);
    assert!(client.run("KEYS small:*").items().len() > 180);
}

#[test]
fn hottest_key_has_the_highest_frequency_with_and_without_a_limit() {
    for limit in ["0", "64mb"] {
        let policy = ["--maxmemory-policy", "allkeys-adaptive", "--maxmemory", limit];
        let server = TestServer::start(&policy);
        let mut client = server.client();
        (0..100).for_each(|key| client.check(&format!("SET {key} v => +OK")));
        let reads = (0..20_000).map(|at| if at % 3 == 0 { 7 } else { at % 100 });
        client
            .send(reads.map(|key| format!("GET {key}\r\n")).collect::<String>().as_bytes())
            .expect("sent");
        (0..20_000).for_each(|_| client.check("=> v"));
        let hottest = (0..100).max_by_key(|key| client.run(&format!("OBJECT FREQ {key}")).int());
        assert_eq!(hottest, Some(7), "maxmemory {limit}");
    }
}
