//! Snapshots that redis-server 7.0 wrote are loaded here, and the other way round.

use std::fs;

use support::{Client, Kind, TestServer, eventually, reference, run_to_end, start_oracle};

use crate::persistence::aof_dataset::{digest, fill};

const DEBUG: [&str; 2] = ["--enable-debug-command", "yes"];

fn start(kind: Kind, more: &[&str]) -> Option<TestServer> {
    let directives = [&DEBUG, more].concat();
    match kind {
        Kind::Redis => start_oracle(&directives),
        _ => kind.is_installed().then(|| TestServer::start_kind(kind, &directives)),
    }
}

/// Values too large to be packed, and keys of other databases.
fn add_large(client: &mut Client) {
    for number in 0..3000 {
        let (field, value) = (format!("field {number}"), "value ".repeat(number % 20));
        client.call(&["HSET", "large hash", &field, &value]);
        client.call(&["SADD", "large set", &value, &field]);
        client.call(&["ZADD", "large zset", &(number as f64 / 7.0).to_string(), &field]);
        client.call(&["RPUSH", "large list", &value]);
    }
    client.call(&["SET", "large string", &"compressible ".repeat(50_000)]);
    client.run("SELECT 7");
    client.run("SET elsewhere 1 PX 99999999");
    client.run("SELECT 0");
}

/// A small and a large hash of which some fields expire.
fn add_timed(client: &mut Client) {
    client.run("HSET timed a 1 b 2 c 3");
    client.run("HPEXPIREAT timed 4102444800000 FIELDS 2 a c");
    for number in 0..600 {
        let at = (4_102_444_800_000_u64 + number).to_string();
        client.run(&format!("HSET many field{number} value"));
        if number % 3 == 0 {
            client.run(&format!("HPEXPIREAT many {at} FIELDS 1 field{number}"));
        }
    }
}

/// When the fields that [`add_timed`] made expire.
fn times(client: &mut Client) -> String {
    let small = client.run("HPEXPIRETIME timed FIELDS 4 a b c d").to_string();
    let large = client.run("HPEXPIRETIME many FIELDS 4 field0 field1 field3 field597");
    format!("{small} {large}")
}

/// As [`transfer_snapshot`], with fields that expire.
fn transfer_snapshot_with_field_expiry(from: Kind, to: Kind) {
    let (Some(mut one), Some(mut other)) = (start(from, &[]), start(to, &[])) else { return };
    let mut client = one.client();
    add_timed(&mut client);
    let before = (times(&mut client), support::portable_digest(&mut client));
    assert!(client.run("SAVE").is_ok());
    one.stop();
    other.stop();
    let (from, to) = (one.directory().join("dump.rdb"), other.directory().join("dump.rdb"));
    fs::copy(from, to).expect("a copy");
    other.restart();
    let mut client = other.client();
    assert_eq!((times(&mut client), support::portable_digest(&mut client)), before);
}

#[test]
fn expiring_fields_are_loaded() {
    transfer_snapshot_with_field_expiry(Kind::Redis88, Kind::Redpoll);
    transfer_snapshot_with_field_expiry(Kind::Redpoll, Kind::Redis88);
    transfer_snapshot_with_field_expiry(Kind::Redpoll, Kind::Redpoll);
}

fn transfer_snapshot(from: Kind, to: Kind, more: &[&str]) {
    let (Some(mut one), Some(mut other)) = (start(from, more), start(to, &[])) else { return };
    let mut client = one.client();
    fill(&mut client);
    add_large(&mut client);
    client.run("DEL gone");
    let before = digest(&mut client);
    assert!(client.run("SAVE").is_ok());
    one.stop();
    other.stop();
    let file = one.directory().join("dump.rdb");
    let name = file.to_str().expect("a path");
    let (is_valid, output) = run_to_end(&reference("check-rdb"), &[name]);
    assert!(is_valid && output.contains("RDB looks OK"), "{output}");
    let (is_valid, output) = run_to_end(env!("CARGO_BIN_EXE_redpoll"), &["check-rdb", name]);
    assert!(is_valid && output.contains("RDB looks OK"), "{output}");
    fs::copy(&file, other.directory().join("dump.rdb")).expect("a copy");
    other.restart();
    let mut client = other.client();
    assert_eq!(digest(&mut client), before);
    // Also reload the data from a snapshot that this server wrote.
    assert!(client.run("DEBUG RELOAD").is_ok());
    assert_eq!(digest(&mut client), before);
}

#[test]
fn redis_loads_a_snapshot_from_redpoll() {
    transfer_snapshot(Kind::Redpoll, Kind::Redis, &[]);
    transfer_snapshot(
        Kind::Redpoll,
        Kind::Redis,
        &["--rdbcompression", "no", "--rdbchecksum", "no"],
    );
    transfer_snapshot(Kind::Redpoll, Kind::Redis, &["--maxmemory-policy", "allkeys-lfu"]);
}

#[test]
fn redpoll_loads_a_snapshot_from_redis() {
    transfer_snapshot(Kind::Redis, Kind::Redpoll, &[]);
    transfer_snapshot(Kind::Redis, Kind::Redpoll, &["--maxmemory-policy", "allkeys-lru"]);
}

#[test]
fn libraries_of_functions_are_loaded() {
    let Some(mut one) = start(Kind::Redis, &["--appendonly", "yes"]) else { return };
    let mut client = one.client();
    let source = "#!lua name=l\nredis.register_function('f', function() return 1 end)";
    assert_eq!(client.call(&["FUNCTION", "LOAD", source]).text(), "l");
    client.run("SET k v");
    assert!(client.run("SAVE").is_ok());
    client.run("BGREWRITEAOF");
    eventually("there is a base", || {
        let output = client.run("INFO persistence").text();
        output.contains("aof_rewrites:1") && output.contains("aof_rewrite_in_progress:0")
    });
    one.stop();
    let file = one.directory().join("dump.rdb");
    let name = file.to_str().expect("a path");
    let (is_valid, output) = run_to_end(env!("CARGO_BIN_EXE_redpoll"), &["check-rdb", name]);
    assert!(is_valid && output.contains("1 function libraries"), "{output}");
    for appendonly in ["no", "yes"] {
        let mut other = TestServer::start(&["--appendonly", appendonly]);
        other.stop();
        if appendonly == "yes" {
            let (from, to) = (one.directory(), other.directory());
            fs::remove_dir_all(to.join("appendonlydir")).expect("a directory");
            fs::rename(from.join("appendonlydir"), to.join("appendonlydir")).expect("a directory");
        } else {
            fs::copy(&file, other.directory().join("dump.rdb")).expect("a copy");
        }
        other.restart();
        eventually("the dataset is loaded", || other.client().run("GET k").to_string() == "\"v\"");
        assert_eq!(other.client().run("FCALL f 0").int(), 1);
    }
}
