//! The memory budget: a full cache stays within its container's limit.

use std::sync::atomic::{AtomicBool, Ordering};

use support::shards::{field, info_number};
use support::{Client, StopOnDrop, TestServer, encode, eventually};

use super::{MIB, containers};

const LIMIT: u64 = 192 * MIB;

/// Writes a megabyte under new keys.
fn write(client: &mut Client, round: u64) {
    let value = "v".repeat(4000);
    let request = |key| encode(&["SET", &format!("{round}:{key}"), &value]);
    client.send(&(0..256).flat_map(request).collect::<Vec<_>>()).expect("sent");
    (0..256).for_each(|_| client.check("=> +OK"));
}

fn full_cache(more: &str) -> TestServer {
    let directives = format!(
        "--maxmemory 50% --maxmemory-policy allkeys-lru --rdbcompression no --worker-threads 2 \
         --repl-diskless-sync-delay 0 {more}"
    );
    let directives: Vec<_> = directives.split_whitespace().collect();
    let server = containers::start("memory.max", &LIMIT.to_string(), &directives);
    let mut client = server.client();
    (0..90).for_each(|round| write(&mut client, round));
    server
}

/// Runs `work` while a client writes as fast as it may.
fn under_writes(server: &TestServer, work: impl FnOnce()) {
    let stop = AtomicBool::new(false);
    let mut client = server.client();
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        let rounds = (1000..).take_while(|_| !stop.load(Ordering::Relaxed));
        scope.spawn(move || rounds.for_each(|round| write(&mut client, round)));
        work();
    });
    assert!(server.peak_resident_bytes() <= LIMIT, "{}", server.peak_resident_bytes());
}

#[test]
#[ignore = "slow"]
fn slow_full_sync_slows_writers_and_finishes() {
    let primary = full_cache("--rdb-key-save-delay 400");
    let replica = TestServer::start(&["--replicaof", "127.0.0.1", &primary.port().to_string()]);
    under_writes(&primary, || {
        eventually("writers are slowed", || info_number(&primary, "memory_budget_slowing") == 1);
        primary.client().check("CONFIG SET rdb-key-save-delay 0 => +OK");
        eventually("it is in sync", || field(&replica, "master_link_status") == "up");
    });
    assert_eq!(info_number(&primary, "sync_full"), 1);
    assert!(primary.log().contains("memory budget: slowing writers"));
    assert!(info_number(&primary, "memory_budget_write_slowdowns") > 0);
}

#[test]
#[ignore = "slow"]
fn stuck_replica_is_dropped() {
    let primary = full_cache("--repl-flow-control-timeout 500");
    let mut stuck = primary.client();
    stuck.check("REPLCONF capa eof => +OK");
    stuck.send(b"PSYNC ? -1\r\n").expect("sent");
    under_writes(&primary, || {
        eventually("it is dropped", || {
            info_number(&primary, "memory_budget_dropped_replicas") == 1
        });
        eventually("writers are free", || info_number(&primary, "memory_budget_slowing") == 0);
    });
    assert_eq!(info_number(&primary, "connected_slaves"), 0);
}

#[test]
#[ignore = "slow"]
fn abandoned_save_is_retried_without_misconf() {
    let server = full_cache("--rdb-key-save-delay 100000000");
    let mut client = server.client();
    assert!(client.call(&["CONFIG", "SET", "save", "3600 1"]).is_ok());
    client.check("BGSAVE => started");
    eventually("it has begun", || info_number(&server, "current_save_keys_processed") > 0);
    (100..115).for_each(|round| write(&mut client, round));
    let lower = (server.resident_bytes() / 10 * 9).to_string();
    client.check("CONFIG SET maxmemory 96mb => +OK");
    std::fs::write(server.directory().join("cgroup/memory.max"), lower).expect("written");
    eventually("it is abandoned", || {
        info_number(&server, "memory_budget_abandoned_snapshots") == 1
    });
    std::fs::write(server.directory().join("cgroup/memory.max"), "max").expect("written");
    client.check("CONFIG SET rdb-key-save-delay 0 => +OK");
    eventually("it is saved", || {
        client.check("SET k v => +OK");
        server.log().contains("DB saved on disk")
    });
    assert!(client.call(&["CONFIG", "SET", "save", ""]).is_ok());
}

#[test]
#[ignore = "slow"]
fn load_near_the_limit_continues_only_within_maxmemory() {
    let primary = TestServer::start(&["--repl-diskless-sync-delay", "0"]);
    let mut client = primary.client();
    (0..40).for_each(|round| write(&mut client, round));
    let maxmemory = info_number(&primary, "used_memory") + 2 * MIB;
    let limit = (maxmemory + 2 * MIB + 1).to_string();
    let replica = |maxmemory: u64| {
        let directives =
            format!("--replicaof 127.0.0.1 {} --maxmemory {maxmemory}", primary.port());
        containers::start("memory.max", &limit, &directives.split(' ').collect::<Vec<_>>())
    };
    let unlimited = replica(0);
    eventually("it stops loading", || unlimited.log().contains("does not fit"));
    drop(unlimited);
    let cache = replica(maxmemory);
    eventually("it is in sync", || {
        assert!(!cache.log().contains("does not fit"));
        field(&cache, "master_link_status") == "up"
    });
}

#[test]
fn value_that_can_never_fit_evicts_nothing() {
    let server = TestServer::start(&["--maxmemory", "16mb", "--maxmemory-policy", "allkeys-lru"]);
    let mut client = server.client();
    let huge = "v".repeat(17 << 20);
    (0..8).for_each(|round| write(&mut client, round));
    let script = ["EVAL", "return redis.call('SET', 'k', ARGV[1])", "0", &huge];
    for request in [&["SET", "k", &huge][..], &["RPUSH", "k", "small", &huge], &script] {
        client.send(&[encode(&["GET", "none"]), encode(request)].concat()).expect("sent");
        client.check("=> null\n=> OOM");
    }
    client.check("SETRANGE k 20000000 v => -OOM\nSETBIT k 160000000 1 => -OOM\nSET k v => +OK");
    assert_eq!(info_number(&server, "evicted_keys"), 0);
    assert!(client.call(&["SET", "k", &huge[..10 << 20]]).is_ok(), "this one displaces keys");
}

#[test]
fn waiting_value_that_can_never_fit_evicts_nothing() {
    let server = TestServer::start(&["--maxmemory", "16mb", "--maxmemory-policy", "allkeys-lru"]);
    let mut client = server.client();
    client.check("SET kept v => +OK\nCLIENT PAUSE 3600000 WRITE => +OK");
    client.send(&encode(&["SET", "k", &"v".repeat(17 << 20)])).expect("sent");
    eventually("the request waits", || info_number(&server, "blocked_clients") == 1);
    let since = std::time::Instant::now();
    eventually("later samples exempt the request", || {
        info_number(&server, "mem_not_counted_for_evict") > 15 * MIB
            && since.elapsed().as_millis() > 100
    });
    server.client().check("CLIENT UNPAUSE => +OK");
    client.check("=> OOM\nEXISTS kept => 1");
}
