//! Crash rounds as in [`super::aof_crash`], with every kind of write. After kill -9 the server must
//! have all acknowledged writes, plus a prefix of the unacknowledged ones.
//!
//! Meanwhile the AOF is rewritten and turned off and on, and snapshots are saved.

use std::time::Duration;

use fastrand::Rng;
use support::{Client, Sent, TestServer, WriteVerifier, contents, eventually, start_oracle, until};

use super::aof_crash::variable;

const ROUNDS: u64 = 3;
const WRITERS: u8 = 4;
/// The maximum number of events injected before a crash.
const EVENTS_MAX: usize = 5;

/// Turns the AOF off and on. Writes are durable again once the first base is complete.
fn toggle(client: &mut Client, rng: &mut Rng) {
    assert!(client.run("CONFIG SET appendonly no").is_ok());
    wait(rng);
    assert!(client.run("CONFIG SET appendonly yes").is_ok());
    // Read all fields from one INFO reply.
    let complete = ["aof_rewrite_in_progress:0\r", "aof_rewrite_scheduled:0\r"];
    let mut output = String::new();
    eventually("the file is complete", || {
        output = client.run("INFO persistence").text();
        complete.iter().all(|field| output.contains(field))
    });
    assert!(output.contains("aof_last_bgrewrite_status:ok\r"), "{output}");
}

fn wait(rng: &mut Rng) {
    until(Duration::from_millis(rng.u64(..40)), || false);
}

/// Injects one random event that must not lose a write.
fn inject_event(client: &mut Client, rng: &mut Rng) {
    let commands = [
        "BGREWRITEAOF",
        "BGSAVE",
        "BGSAVE SCHEDULE",
        "CONFIG SET aof-use-rdb-preamble no",
        "CONFIG SET aof-use-rdb-preamble yes",
        "CONFIG SET aof-timestamp-enabled yes",
    ];
    match rng.usize(..commands.len() + 2) {
        // The server may reject the command while another snapshot is in progress.
        at if at < commands.len() => drop(client.run(commands[at])),
        _ => toggle(client, rng),
    }
    wait(rng);
}

/// Runs writers, injects random events, and kills the server.
fn crash(server: &mut TestServer, verifier: &WriteVerifier, rng: &mut Rng) -> Vec<Sent> {
    verifier.write_until(server.port(), WRITERS, rng, |rng| {
        let mut client = server.client();
        (0..rng.usize(..=EVENTS_MAX)).for_each(|_| inject_event(&mut client, rng));
        wait(rng);
        server.kill();
    })
}

#[test]
fn every_kind_of_acknowledged_write_survives_a_crash() {
    let Some(reference) = start_oracle(&[]) else { return };
    let verifier = WriteVerifier::with_grammars_of(&reference);
    drop(reference);
    let always = ["--appendonly", "yes", "--appendfsync", "always", "--worker-threads", "3"];
    let more = ["--enable-debug-command", "yes", "--auto-aof-rewrite-min-size", "50kb"];
    let mut server = TestServer::start(&[&always[..], &more].concat());
    let first = variable("REDPOLL_CRASH_SEED", 1);
    let mut answered = 0;
    let rounds = variable("REDPOLL_CRASH_ROUNDS", ROUNDS);
    for seed in first..first + rounds {
        println!("seed {seed}");
        let sent = crash(&mut server, &verifier, &mut Rng::with_seed(seed));
        server.restart();
        for (db, sent) in (0..).zip(&sent) {
            let settled = verifier.verify(&mut server.client(), db, sent);
            assert!(settled.is_ok(), "seed {seed}: {}", settled.unwrap_err());
            answered += sent.acknowledged;
        }
    }
    println!("{rounds} crashes, {answered} acknowledged commands");
    assert!(answered > 0, "nothing was tested");
}

#[test]
fn comparison_of_sorted_sets_ignores_only_the_sign_of_zero() {
    let server = TestServer::start(&["--enable-debug-command", "yes"]);
    let mut client = server.client();
    assert!(client.run("CONFIG SET zset-max-listpack-entries 0").is_ok());
    let mut describe = |members: &str| {
        client.run("DEL z");
        client.run(&format!("ZADD z {members}"));
        contents(0..1, &mut client)
    };
    let expected = describe("0 a 1 b inf c");
    assert_eq!(describe("-0 a 1 b inf c"), expected);
    for other in
        ["0 x 1 b inf c", "0 a 1.0000000000000002 b inf c", "0 a 1 b", "1e-300 a 1 b inf c"]
    {
        assert_ne!(describe(other), expected, "{other}");
    }
}
