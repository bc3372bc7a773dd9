//! The values of the INFO fields that redis_exporter's dashboard shows. After each workload, a
//! primary and its replica must report the same values as those of Redis 8.8.

use std::collections::BTreeMap;

use support::{
    Client, DEFAULT_TIMEOUT, Kind, Oracle, TestServer, Value, encode, eventually, until,
};

use crate::differential::info_fields::parse;
use crate::replication::nodes::{replicate_from, start, wait_until_in_sync};

const EXACT_FIELDS: &[&str] = &[
    "connected_clients",
    "blocked_clients",
    "maxmemory",
    "keyspace_hits",
    "keyspace_misses",
    "expired_keys",
    "expired_subkeys",
    "evicted_keys",
    "total_error_replies",
];

/// The commands that the test and the replication link send at their own pace.
const UNCOUNTED: &[&str] = &["cmdstat_info", "cmdstat_replconf", "cmdstat_ping"];

/// Each workload's name, its commands for the primary, and those for the replica. Each workload
/// starts with the keys that the one before has left.
const WORKLOADS: &[(&str, &str, &str)] = &[
    ("reads", "SET a 1; GET a; GET b; MGET a b; EXISTS a b; INCR a; DEL b", "GET a; TTL b"),
    (
        "writes that read",
        "SET b 1 IFEQ 1; SET b 1 IFEQ 1 GET; HSETEX h FIELDS 2 a 1 b 2; HGETEX h FIELDS 1 a; \
         HGETDEL h FIELDS 1 a; HGETDEL none FIELDS 1 a; XNACK none g FAIL IDS 1 1-1",
        "HGET h b",
    ),
    (
        "expiry",
        "SET b 1 PX 1; SET c 1 EX 9999; SET d 1; EXPIRE d -1; SET d 1 PXAT 1; INCREX e PXAT 1; \
         HSETEX h PX 1 FIELDS 1 a 1; HSETEX h PXAT 1 FIELDS 1 c 1; HSET h d 1 e 1; \
         HEXPIRE h 0 FIELDS 1 d; HGETEX h PXAT 1 FIELDS 1 e; HEXPIRE h 9999 FIELDS 1 b",
        "",
    ),
    ("errors", "LPUSH a 1; LLEN a; GET; NONSENSE; SET a b c; EXEC", "SET a 1"),
    (
        "scripts",
        "EVAL return(redis.call(unpack(ARGV))) 0 GET a; EVAL return(redis.call(ARGV[1])) 0 GET; \
         EVAL redis.pcall(unpack(ARGV)) 0 LPUSH a 1; EVAL syntax( 0",
        "EVAL return(redis.call(unpack(ARGV))) 0 GET none",
    ),
    ("transactions", "MULTI; GET a; LPUSH a 1; EXEC; MULTI; GET; GET a; EXEC", ""),
    ("timeouts", "BLPOP none 0.01; XREAD BLOCK 1 STREAMS none $; WAIT 2 1", ""),
    (
        "eviction",
        "CONFIG SET maxmemory-policy allkeys-lru maxmemory 1; SET b 1; CONFIG SET maxmemory 1gb",
        "",
    ),
];

/// A primary and its replica, each with a client.
struct Shard {
    clients: [Client; 2],
    primary: TestServer,
    _replica: TestServer,
}

impl Shard {
    fn start(kind: Kind) -> Shard {
        let primary = start(kind, &[]);
        let replica = start(kind, &[]);
        replicate_from(&replica, primary.port());
        wait_until_in_sync(&primary, &[&replica]);
        let clients = [primary.client(), replica.client()];
        Shard { clients, primary, _replica: replica }
    }

    /// Resets the statistics and runs a workload.
    fn run(&mut self, on_primary: &str, on_replica: &str) {
        self.clients.iter_mut().for_each(|client| assert!(client.run("CONFIG RESETSTAT").is_ok()));
        for (client, lines) in self.clients.iter_mut().zip([on_primary, on_replica]) {
            lines.split_terminator(';').for_each(|line| drop(client.run(line)));
            // The replica's reads must see the primary's writes.
            drop(client.run("WAIT 1 0"));
        }
    }

    /// The comparable values of the primary and of the replica.
    fn values(&mut self) -> [BTreeMap<String, String>; 2] {
        let [primary, replica] = &mut self.clients;
        let mut values = [comparable(primary), comparable(replica)];
        // A replica also counts the propagated commands, whose form differs.
        values[1].retain(|name, _| !name.starts_with("cmdstat_"));
        values
    }
}

fn comparable(client: &mut Client) -> BTreeMap<String, String> {
    let is_compared = |section: &str, name: &str| match section {
        "Commandstats" => !UNCOUNTED.contains(&name),
        "Errorstats" | "Keyspace" => true,
        _ => EXACT_FIELDS.contains(&name),
    };
    let is_count = |part: &&str| !["usec", "slowlog", "avg_ttl"].iter().any(|it| part.contains(it));
    let fields = parse(&client.run("INFO everything").text()).into_iter();
    let fields = fields.filter(|(section, name, _)| is_compared(section, name));
    let counts = |value: &str| value.split(',').filter(is_count).collect::<Vec<_>>().join(",");
    fields.map(|(_, name, value)| (name, counts(&value))).collect()
}

/// The value of a numeric field or subfield. `label` is the text before it.
fn number(client: &mut Client, label: &str) -> u64 {
    let text = client.run("INFO").text();
    let (_, rest) = text.split_once(label).unwrap_or_else(|| panic!("no {label}"));
    rest.split([',', '\r']).next().and_then(|it| it.parse().ok()).expect("a number")
}

#[track_caller]
fn expect_same_values([reference, subject]: &mut [Shard; 2], workload: &str) {
    if !until(DEFAULT_TIMEOUT, || subject.values() == reference.values()) {
        assert_eq!(subject.values(), reference.values(), "{workload}");
    }
}

/// Starts a subscriber, a tracking client and a blocked client. Returns them in that order.
fn observers(shard: &mut Shard) -> [Client; 3] {
    let [mut subscriber, mut tracking, mut blocked] = [(); 3].map(|()| shard.primary.client());
    drop(subscriber.run("SUBSCRIBE news"));
    for line in ["HELLO 3", "CLIENT TRACKING ON", "GET tracked"] {
        drop(tracking.run(line));
    }
    blocked.send(&encode(&["BLPOP", "list", "0"])).expect("the server reads");
    eventually("the client is blocked", || number(&mut shard.clients[0], "blocked_clients:") == 1);
    [subscriber, tracking, blocked]
}

#[test]
fn dashboard_fields_have_the_same_values_as_on_redis() {
    if Oracle::newest() != Oracle::Redis88 {
        return support::skip("Redis 8.8 is not installed");
    }
    let mut shards = [Kind::Redis88, Kind::Redpoll].map(Shard::start);
    for (name, on_primary, on_replica) in WORKLOADS {
        shards.iter_mut().for_each(|shard| shard.run(on_primary, on_replica));
        expect_same_values(&mut shards, name);
    }
    let mut clients = Vec::new();
    for shard in &mut shards {
        shard.run("", "");
        clients.extend(observers(shard));
        for line in ["PUBLISH news hello", "SET tracked 1", "RPUSH list 1"] {
            drop(shard.clients[0].run(line));
        }
    }
    expect_same_values(&mut shards, "pub/sub, tracking and blocking");
}

#[test]
fn totals_and_estimates_have_the_same_meaning_as_on_redis() {
    const SIZE: u64 = 1 << 20;
    for kind in [Kind::Redis88, Kind::Redpoll].into_iter().filter(|kind| kind.is_installed()) {
        let mut shard = Shard::start(kind);
        shard.run(&format!("SET large {} EX 9000", "x".repeat(SIZE as usize)), "");
        let [primary, replica] = &mut shard.clients;
        eventually("the write is sent", || number(primary, "total_net_repl_output_bytes:") > SIZE);
        assert_eq!(number(primary, "total_net_output_bytes:") / SIZE, 1, "{kind:?}");
        assert_eq!(number(replica, "total_net_input_bytes:") / SIZE, 1, "{kind:?}");
        eventually("the TTL is estimated", || {
            (8_000_000..=9_000_000).contains(&number(primary, "avg_ttl="))
        });
    }
}

#[test]
fn key_that_a_command_finds_or_stores_expired_is_counted() {
    for kind in [Kind::Redis88, Kind::Redpoll].into_iter().filter(|kind| kind.is_installed()) {
        let server = start(kind, &[]);
        let mut client = server.client();
        client.check("DEBUG SET-ACTIVE-EXPIRE 0 => OK\nSET source 1 => OK");
        let Value::Bulk(payload) = client.run("DUMP source") else { panic!("no payload") };
        for key in ["renamed", "restored", "clock"] {
            assert!(client.call(&["SET", key, "1", "PX", "1"]).is_ok());
        }
        eventually("the keys have expired", || client.run("GET clock").is_null());
        assert!(client.run("RENAME source renamed").is_ok());
        for (key, ttl, option) in [("restored", "0", "REPLACE"), ("past", "1", "ABSTTL")] {
            let [name, key, ttl, option] = ["RESTORE", key, ttl, option].map(str::as_bytes);
            assert!(client.call(&[name, key, ttl, payload.as_slice(), option]).is_ok());
        }
        assert_eq!(number(&mut client, "expired_keys:"), 4, "{kind:?}");
    }
}
