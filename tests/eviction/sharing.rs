//! Applications that share a cache: the default for small databases, and `maxmemory-databases`.

use std::ops::Range;

use support::formation::{add_replica, wait_for_full_sync};
use support::shards::{directives, info_number, tool};
use support::{Client, TestServer, Value, call_pipelined, eventually, gateway};

use super::MIB;

const MAXMEMORY: u64 = 32 * MIB;
pub(super) const CACHE: [&str; 6] =
    ["--maxmemory", "32mb", "--maxmemory-policy", "allkeys-adaptive", "--repl-backlog-size", "1mb"];
const QUEUE: &str = "0 policy=noeviction limit=20%";
const OVER_LIMIT: &str = "OOM command not allowed when database 0 is over its limit.";
const BACKLOG: &str = "OOM command not allowed when database 0 has too many waiting jobs.";

pub(super) fn cache(shares: &str) -> TestServer {
    TestServer::start(&[&CACHE[..], &["--maxmemory-databases", shares, "--save", ""]].concat())
}

pub(super) fn select(mut client: Client, db: u8) -> Client {
    client.check(&format!("SELECT {db} => +OK"));
    client
}

/// Sends `command` with a key of each number and a value of 1 KB. Returns the error replies.
pub(super) fn write(
    client: &mut Client,
    command: &str,
    key: fn(u64) -> String,
    numbers: Range<u64>,
) -> Vec<Value> {
    let mut value = [0; 1000];
    redpoll::base::Rng::from_seed(1).fill(&mut value);
    let keys: Vec<String> = numbers.map(key).collect();
    let send = |keys: &[String]| {
        let commands = keys.iter().map(|key| vec![command.as_bytes(), key.as_bytes(), &value]);
        call_pipelined(client, &commands.collect::<Vec<_>>())
    };
    keys.chunks(50).flat_map(send).filter(Value::is_error).collect()
}

/// Writes cache entries of about `megabytes`, of which none may be refused.
#[track_caller]
pub(super) fn flood(client: &mut Client, megabytes: u64) {
    assert_eq!(write(client, "SET", |number| format!("page:{number}"), 0..megabytes * 1000), []);
}

/// Pushes jobs. Returns the number that was accepted.
#[track_caller]
fn push(client: &mut Client, count: u64) -> i64 {
    let refusals = write(client, "RPUSH", |_| "{a}jobs".to_owned(), 0..count);
    assert!(refusals.iter().all(|it| it.to_string().contains(BACKLOG)), "{}", refusals[0]);
    count as i64 - refusals.len() as i64
}

/// A value of a database's line in `INFO dbstats`.
#[track_caller]
pub(super) fn stat(client: &mut Client, db: u8, name: &str) -> u64 {
    let info = client.run("INFO dbstats").text();
    let line = info.lines().find_map(|line| line.strip_prefix(&format!("dbstat_db{db}:")));
    let mut pairs = line.expect("the database is listed").split(',');
    let value = pairs.find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
    value.expect("the name is listed").parse().expect("a number")
}

pub(super) fn percent(client: &mut Client, db: u8) -> f64 {
    100.0 * stat(client, db, "used_memory") as f64 / MAXMEMORY as f64
}

#[test]
fn small_database_is_spared_by_default() {
    let server = cache("");
    let [mut small, mut cache] = [0, 1].map(|db| select(server.client(), db));
    flood(&mut small, 2);
    flood(&mut cache, 64);
    small.check("DBSIZE => 2000");
    assert_eq!([0, 1].map(|db| stat(&mut small, db, "spared")), [1, 0]);

    flood(&mut small, 8);
    flood(&mut cache, 64);
    assert!(percent(&mut small, 0) < 10.1, "{}", percent(&mut small, 0));
}

#[test]
fn queue_gets_oom_below_its_limit_while_reserves_and_other_limits_hold() {
    let server = cache(&format!("{QUEUE} 2 reserve=30% 3 limit=10%"));
    let [mut queue, mut cache, mut idle, mut limited] =
        [0, 1, 2, 3].map(|db| select(server.client(), db));
    flood(&mut idle, 16);
    flood(&mut limited, 16);
    assert!((9.5..=10.1).contains(&percent(&mut queue, 3)), "{}", percent(&mut queue, 3));
    let jobs = push(&mut queue, 8000);
    assert!((14.5..15.5).contains(&percent(&mut queue, 0)), "{}", percent(&mut queue, 0));
    flood(&mut cache, 64);
    assert!(percent(&mut queue, 2) >= 29.0, "{}", percent(&mut queue, 2));
    assert_eq!(stat(&mut queue, 0, "rejected_writes") as i64, 8000 - jobs);
    let evicted: u64 = (0..4).map(|db| stat(&mut queue, db, "evicted_keys")).sum();
    assert_eq!(evicted, info_number(&server, "evicted_keys"));

    let refusals = write(&mut queue, "SET", |number| format!("session:{number}"), 0..2000);
    assert!(refusals[0].to_string().contains(OVER_LIMIT), "{}", refusals[0]);
    assert!((19.5..20.5).contains(&percent(&mut queue, 0)), "{}", percent(&mut queue, 0));
    cache.check(
        "SET moved 1 => +OK\nMOVE moved 0 => -OOM\nCOPY moved copy DB 0 => -OOM
         MULTI => +OK\nSELECT 0 => QUEUED\nSET a 1 => -OOM\nEXEC => -EXECABORT",
    );
    queue
        .check(&format!("LLEN {{a}}jobs => {jobs}\nLTRIM {{a}}jobs 100 -1 => +OK\nSET a 1 => +OK"));
}

#[test]
fn script_that_deletes_first_exceeds_a_limit_by_a_tenth_at_most() {
    let server = cache(QUEUE);
    let mut client = server.client();
    let script = "redis.call('DEL', 'none') return redis.call('SET', KEYS[1], ARGV[1])";
    let job = "j".repeat(50_000);
    let run = |key: u32| client.call(&["EVAL", script, "1", &key.to_string(), &job]);
    let refusal = (0..200).map(run).find(Value::is_error);
    assert!(refusal.is_some_and(|it| it.to_string().contains(OVER_LIMIT)));
    assert!((21.5..22.1).contains(&percent(&mut client, 0)), "{}", percent(&mut client, 0));
    client.check("EVAL return(redis.call('STRLEN','1')) 0 => 50000");
    client.check("EVAL return(redis.call('DEL','1')) 0 => 1");
}

#[test]
fn lowered_limit_evicts_in_the_background_and_a_wrong_value_changes_nothing() {
    let server = cache("");
    let mut client = server.client();
    flood(&mut client, 16);
    let mut set = |value| client.call(&["CONFIG", "SET", "maxmemory-databases", value]).to_string();
    assert_eq!(set("0 limit=10%"), "+OK");
    assert!(set("0 limit=0%").contains("database 0 has a limit of 0%"));
    client.check(
        "CONFIG GET maxmemory-databases => 0 limit=10%
         CONFIG SET maxmemory-policy allkeys-s3fifo => maxmemory-databases",
    );
    eventually("the database fits", || percent(&mut client, 0) <= 10.1);
    assert!(percent(&mut client, 0) > 9.0);
}

#[test]
fn gateway_gives_each_client_the_policy_of_its_database() {
    let shares = format!("{QUEUE} 2 policy=volatile limit=10%");
    let more = [&CACHE[..], &["--profile", "cache", "--maxmemory-databases", &shares]].concat();
    let nodes = gateway::primaries(&more).nodes;
    for (db, policy) in [(0, "noeviction"), (1, "allkeys-"), (2, "volatile-"), (0, "noeviction")] {
        let mut client = select(gateway::client(&nodes[0]), db);
        let info = client.run("INFO memory").text();
        assert!(info.contains(&format!("\nmaxmemory_policy:{policy}")), "{db}: {info}");
        assert!(info.contains("\nnode_maxmemory_policy:allkeys-"), "{info}");
        client.check("SET a 1 => +OK");
        assert_eq!(
            client.run("RENAME a b").is_ok(),
            db == 1,
            "only an evictable key changes shards"
        );
    }
}

#[test]
#[ignore = "slow"]
fn queue_keeps_its_jobs_and_its_limit_through_a_failover_and_a_migration() {
    let more = [&CACHE[..], &["--profile", "cache", "--maxmemory-databases", QUEUE]].concat();
    let nodes = gateway::primaries(&more).nodes;
    let replica =
        gateway::node(&directives(&[&more[..], &["--min-replicas-to-ack", "0"]].concat()));
    add_replica(&replica, &nodes[2]);
    wait_for_full_sync(&replica, &nodes[2]);
    let [mut queue, mut cache] = [0, 1].map(|db| select(gateway::client(&nodes[0]), db));
    let mut jobs = push(&mut queue, 8000);
    let to = nodes[1].address();
    let changes = [
        (format!("failover --yes {}", replica.address()), &replica),
        (format!("reshard {to} --yes --to {to} --range 15495"), &nodes[1]),
    ];
    for (command, owner) in changes {
        let (is_done, output) = tool(&command);
        assert!(is_done, "{output}");
        flood(&mut cache, 128);
        jobs += push(&mut queue, 1000);
        queue.check(&format!("LLEN {{a}}jobs => {jobs}"));
        let used = percent(&mut owner.client(), 0);
        assert!((14.5..15.5).contains(&used), "{used}");
    }

    let check = || tool(&format!("check {to}"));
    assert!(check().1.contains("kept keys of database 0"), "{}", check().1);
    let groups = tool(&format!("key-groups {to}")).1;
    assert!(groups.contains("db1 page:*") && groups.contains("of limit"), "{groups}");
    assert!(nodes[0].client().call(&["CONFIG", "SET", "maxmemory-databases", ""]).is_ok());
    let (is_healthy, output) = check();
    assert!(!is_healthy && output.contains("setting maxmemory-databases differs"), "{output}");
}
