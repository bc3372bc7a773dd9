//! The durability guarantee: with `min-replicas-to-ack`, an acknowledged write survives the loss of
//! the primary.
//!
//! `REDPOLL_ROUNDS` sets how many primaries are killed (a few by default). `REDPOLL_ROUNDS_SEED`
//! determines the writes and the moment of each crash (1).

mod all_kinds;
mod busy_replicas;
mod changed_files;
mod cluster;
mod confirmed_replies;
mod faults;
mod groups;
mod key_migration;
mod linearizable_reads;
mod load;
mod ownership_race;
mod problems;
mod redis_replicas;
mod replication_user;
mod restarts;
mod shard_failover;
mod shards;
mod slot_transfer;
mod upgrade;

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use support::{Client, StopOnDrop, TestServer, encode, eventually, until};

/// Connections that write at the same time.
const WRITERS: usize = 4;
/// The primary is killed, with writes in flight, after a random number of pipelines and
/// transactions below this limit.
const ANSWERS_MAX: usize = 400;
/// The maximum number of keys that a writer sets at once.
const TOGETHER_MAX: usize = 8;

pub(crate) fn variable(name: &str, otherwise: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(otherwise)
}

/// A primary and its replica, in sync.
struct Pair {
    primary: TestServer,
    replica: TestServer,
}

impl Pair {
    fn start(directives: &[&str]) -> Pair {
        let directives = [directives, &["--repl-diskless-sync-delay", "0"]].concat();
        let [primary, replica] = [(), ()].map(|()| TestServer::start(&directives));
        let pair = Pair { primary, replica };
        pair.link();
        pair
    }

    fn link(&self) {
        let follow = format!("REPLICAOF 127.0.0.1 {}", self.primary.port());
        assert!(self.replica.client().run(&follow).is_ok());
        eventually("the replica is in sync", || {
            let info = self.primary.client().run("INFO replication").text();
            info.contains("state=online")
                && self.replica.client().run("ROLE").to_string().contains("connected")
        });
    }

    /// Restarts the killed primary, empty, as a replica of the promoted node.
    fn change_roles(&mut self) {
        std::mem::swap(&mut self.primary, &mut self.replica);
        self.replica.restart();
        self.link();
        eventually("FLUSHALL is accepted", || self.primary.client().run("FLUSHALL").is_ok());
    }
}

/// Writes unique keys until the connection ends, and returns the acknowledged ones.
fn write(
    port: u16,
    writer: usize,
    stop: &AtomicBool,
    answered: &(impl Fn() + Sync),
    mut rng: fastrand::Rng,
) -> Vec<String> {
    let Ok(mut client) = Client::try_connect(port) else { return Vec::new() };
    let mut kept = Vec::new();
    for n in 0.. {
        let count = rng.usize(1..=TOGETHER_MAX);
        let keys: Vec<String> = (0..count).map(|key| format!("{writer}:{n}:{key}")).collect();
        let is_done = match rng.bool() {
            true => in_a_row(&mut client, &keys, &mut kept),
            false => in_a_transaction(&mut client, &keys, &mut kept),
        };
        answered();
        if is_done.is_err() || stop.load(Ordering::Relaxed) {
            break;
        }
    }
    kept
}

/// Sets the keys in one pipeline and records the acknowledged ones.
fn in_a_row(client: &mut Client, keys: &[String], kept: &mut Vec<String>) -> std::io::Result<()> {
    let commands = keys.iter().flat_map(|key| encode(&["SET", key, "value"]));
    client.send(&commands.collect::<Vec<u8>>())?;
    for key in keys {
        if client.read()?.is_ok() {
            kept.push(key.clone());
        }
    }
    Ok(())
}

/// Sets the keys in one transaction and records them if EXEC succeeds.
fn in_a_transaction(
    client: &mut Client,
    keys: &[String],
    kept: &mut Vec<String>,
) -> std::io::Result<()> {
    client.try_call(&["MULTI"])?;
    for key in keys {
        client.try_call(&["SET", key, "value"])?;
    }
    if !client.try_call(&["EXEC"])?.is_error() {
        kept.extend_from_slice(keys);
    }
    Ok(())
}

/// How many of these keys exist.
fn count_of(client: &mut Client, keys: &[String]) -> i64 {
    let args: Vec<&str> =
        std::iter::once("EXISTS").chain(keys.iter().map(String::as_str)).collect();
    client.call(&args).int()
}

/// Kills a primary under load and promotes its replica. Returns the number of acknowledged writes
/// and how many of them the replica lacks.
fn crash(pair: &mut Pair, rng: &mut fastrand::Rng) -> (usize, usize) {
    let port = pair.primary.port();
    let stop = AtomicBool::new(false);
    let answers = AtomicUsize::new(0);
    let enough = rng.usize(1..ANSWERS_MAX);
    let count = || {
        answers.fetch_add(1, Ordering::Relaxed);
    };
    let kept: Vec<String> = std::thread::scope(|scope| {
        let writers: Vec<_> = (0..WRITERS)
            .map(|writer| {
                scope.spawn({
                    let stop = &stop;
                    let count = &count;
                    let rng = rng.fork();
                    move || write(port, writer, stop, count, rng)
                })
            })
            .collect();
        let enough = || answers.load(Ordering::Relaxed) >= enough;
        let ending = StopOnDrop(&stop);
        let was_enough = until(Duration::from_secs(120), enough);
        pair.primary.kill();
        drop(ending);
        assert!(was_enough, "too few writes were acknowledged");
        writers.into_iter().flat_map(|writer| writer.join().expect("a writer")).collect()
    });
    let mut client = pair.replica.client();
    assert!(client.run("REPLICAOF NO ONE").is_ok());
    let found: i64 = kept.chunks(500).map(|keys| count_of(&mut client, keys)).sum();
    (kept.len(), kept.len() - found as usize)
}

/// Runs all rounds, passing each to `check`. Returns the totals of acknowledged and lost writes.
fn crashes(directives: &[&str], check: impl Fn(usize, usize, usize)) -> (usize, usize) {
    let mut pair = Pair::start(directives);
    let mut rng = fastrand::Rng::with_seed(variable("REDPOLL_ROUNDS_SEED", 1));
    let mut sum = (0, 0);
    let rounds = variable("REDPOLL_ROUNDS", 3) as usize;
    for round in 0..rounds {
        let (answered, missing) = crash(&mut pair, &mut rng);
        check(round, answered, missing);
        sum = (sum.0 + answered, sum.1 + missing);
        pair.change_roles();
    }
    println!("{rounds} rounds, {directives:?}: {} of {} acknowledged writes lost", sum.1, sum.0);
    sum
}

#[test]
fn acknowledged_writes_survive_with_min_replicas_to_ack() {
    let always = ["--min-replicas-to-ack", "1", "--min-replicas-ack-timeout", "0"];
    let (answered, _) = crashes(&always, |round, answered, missing| {
        assert_eq!(missing, 0, "round {round}: of {answered} acknowledged writes");
    });
    assert!(answered > 0);
}

/// A measurement only: prints how many acknowledged writes the crashes lose without the setting.
#[test]
fn acknowledged_writes_may_be_lost_without_min_replicas_to_ack() {
    let (answered, missing) = crashes(&[], |_, _, _| {});
    assert!(missing <= answered);
}

/// Without a replica the write is applied, and its client gets NOACK.
#[test]
fn write_without_replicas_times_out_with_noack() {
    let directives = ["--min-replicas-to-ack", "1", "--min-replicas-ack-timeout", "0"];
    let Pair { primary, mut replica } = Pair::start(&directives);
    let mut client = primary.client();
    assert!(client.run("SET a 1").is_ok());
    replica.kill();
    assert!(client.run("CONFIG SET min-replicas-ack-timeout 100").is_ok());
    let refused = client.run("SET a 2");
    assert!(refused.is_error_of("NOACK"), "{refused}");
    assert_eq!(client.run("GET a").text(), "2", "it was applied");
}

#[test]
fn errors_that_end_a_wait_are_counted() {
    let server =
        TestServer::start(&["--min-replicas-to-ack", "1", "--min-replicas-ack-timeout", "10"]);
    let mut client = server.client();
    assert!(client.run("CONFIG RESETSTAT").is_ok());
    assert!(client.run("SET a 1").is_error_of("NOACK"));
    assert!(client.run("CONFIG REWRITE").is_error_of("ERR"), "the server has no file");
    for command in ["BLPOP list 0", "WAIT 1 0"] {
        let mut blocked = server.client();
        let unblock = format!("CLIENT UNBLOCK {} ERROR", blocked.run("CLIENT ID").int());
        let reply = std::thread::spawn(move || blocked.run(command));
        eventually("the client is unblocked", || client.run(&unblock).int() == 1);
        assert!(reply.join().expect("a reply").is_error_of("UNBLOCKED"));
    }
    let info = client.run("INFO stats errorstats").text();
    for line in [
        "errorstat_NOACK:count=1",
        "errorstat_ERR:count=1",
        "errorstat_UNBLOCKED:count=2",
        "total_error_replies:4",
    ] {
        assert!(info.lines().any(|it| it == line), "{line}: {info}");
    }
}
