//! The differential test. Generated scripts run on the oracle and on redpoll; all replies, the
//! stored data and the command metadata must be equal. The oracle is Redis 8.8 if it is installed.
//!
//! By default every machine runs the same scripts, however long they take.
//! `REDPOLL_DIFF_SECONDS` sets the duration and lifts the limit on their number.
//! `REDPOLL_DIFF_SEED` sets the first seed (1). The grammar comes from the reference's COMMAND
//! DOCS, restricted to the commands that the server under test lists.

mod compare;
mod corrected;
mod coverage;
mod data;
mod encodings;
mod gateway;
mod info_fields;
mod info_values;
pub mod known;
mod metadata;
mod pair;
mod restore;
mod run;
mod scripts;
mod stories;
mod upgrade;
mod waiting;

use std::collections::{BTreeMap, HashSet};
use std::time::{Duration, Instant};

use pair::{Mismatch, Mode, Pair};
use redpoll::base::tokens;
use support::script::{self, Generator, Step};
use support::{Oracle, grammar};

/// The default run has a fixed length, so that a busy machine tests as much as an idle one.
const DEFAULT_SCRIPTS: u64 = 60;
/// In a run of at least this many scripts, every command must be accepted at least once.
const SCRIPTS_ENOUGH: u64 = 300;

/// The limits of one run.
#[derive(Clone, Copy)]
struct Limits {
    /// New scripts start until this time or the script count is reached.
    time: Duration,
    scripts: u64,
    /// The run ends after this many differences.
    findings: usize,
    /// The time spent shrinking a failing script.
    shrink_time: Duration,
    in_cluster: bool,
}

impl Limits {
    /// Limits for a run of this duration. More than 15 findings would mostly be repeats.
    fn seconds(seconds: u64) -> Limits {
        let time = Duration::from_secs(seconds);
        let time_limit = Duration::from_secs(5);
        Limits { time, scripts: u64::MAX, findings: 15, shrink_time: time_limit, in_cluster: false }
    }

    /// The duration from the environment, or the default limits.
    fn wanted() -> Limits {
        match number_of("REDPOLL_DIFF_SECONDS") {
            Some(seconds) => Limits::seconds(seconds),
            None => Limits { scripts: DEFAULT_SCRIPTS, ..Limits::seconds(u32::MAX.into()) },
        }
    }
}

struct Finding {
    seed: u64,
    mode: Mode,
    mismatch: Mismatch,
    shortest: Vec<Step>,
}

#[test]
fn generated_scripts_have_equal_replies() {
    let Some(mut pair) = Pair::start() else { return };
    let first = number_of("REDPOLL_DIFF_SEED").unwrap_or(1);
    let (scripts, findings) = explore(&mut pair, first, Limits::wanted());
    println!("{scripts} scripts of {} steps, accepted:", script::STEPS);
    println!("{}", pair.coverage.table());
    assert!(findings.is_empty(), "{}", report(&findings));
    let never = pair.coverage.never(&pair.names);
    assert!(scripts < SCRIPTS_ENOUGH || never.is_empty(), "never accepted: {never:?}");
}

/// Redis 7.0 checks the encodings and the digests, and restores redpoll's payloads.
#[test]
fn generated_scripts_have_equal_replies_on_redis_7_0() {
    let Some(mut pair) = Pair::start_with(Oracle::Redis70) else { return };
    let first = number_of("REDPOLL_DIFF_SEED").unwrap_or(1);
    let wanted = Limits::wanted();
    let limits = Limits { time: wanted.time / 2, scripts: wanted.scripts / 2, ..wanted };
    let (_, findings) = explore(&mut pair, first, limits);
    assert!(findings.is_empty(), "{}", report(&findings));
}

#[test]
fn generated_scripts_have_equal_replies_in_clusters() {
    let Some(mut pair) = Pair::start_clusters() else { return };
    let first = number_of("REDPOLL_DIFF_SEED").unwrap_or(1);
    let wanted = Limits::wanted();
    let limits =
        Limits { in_cluster: true, time: wanted.time / 2, scripts: wanted.scripts / 2, ..wanted };
    let (scripts, findings) = explore(&mut pair, first, limits);
    println!("{scripts} scripts of {} steps", script::STEPS);
    assert!(findings.is_empty(), "{}", report(&findings));
}

#[test]
fn a_declared_single_shard_has_the_replies_of_a_standalone_server() {
    let Some(mut pair) = Pair::start_single_shard() else { return };
    let first = number_of("REDPOLL_DIFF_SEED").unwrap_or(1);
    let wanted = Limits::wanted();
    let limits = Limits { time: wanted.time / 4, scripts: wanted.scripts / 4, ..wanted };
    let (_, findings) = explore(&mut pair, first, limits);
    assert!(findings.is_empty(), "{}", report(&findings));
}

#[test]
fn the_gateway_of_a_replica_has_the_replies_of_a_standalone_server() {
    explore_gateway(gateway::on_replica(Oracle::newest()));
}

#[test]
fn the_gateway_of_three_shards_has_equal_replies_within_a_slot() {
    explore_gateway(gateway::on_three_shards(Oracle::newest()));
}

fn explore_gateway(pair: Option<Pair>) {
    let Some(mut pair) = pair else { return };
    let first = number_of("REDPOLL_DIFF_SEED").unwrap_or(1);
    let wanted = Limits::wanted();
    let in_cluster = pair.tag().is_some();
    let limits = Limits { in_cluster, scripts: wanted.scripts / 12, ..wanted };
    let (scripts, findings) = explore(&mut pair, first, limits);
    let never = pair.coverage.never(&pair.names);
    println!("{scripts} scripts of {} steps, never accepted: {never:?}", script::STEPS);
    assert!(findings.is_empty(), "{}", report(&findings));
    assert!(never.len() < pair.names.len() / 2 || scripts < 5, "never accepted: {never:?}");
}

#[test]
fn the_reference_agrees_with_itself() {
    const DEBUG: [&str; 2] = ["--enable-debug-command", "yes"];
    let oracle = Oracle::newest();
    let pair = (oracle.start(&DEBUG), oracle.start(&DEBUG));
    let (Some(reference), Some(subject)) = pair else { return };
    let mut pair = Pair::of(oracle, reference, subject);
    let limits = Limits { scripts: DEFAULT_SCRIPTS, ..Limits::seconds(3) };
    let (_, findings) = explore(&mut pair, 1, limits);
    assert!(findings.is_empty(), "{}", report(&findings));
}

#[test]
fn a_server_that_behaves_differently_is_noticed() {
    // The same program, with one encoding threshold changed.
    let oracle = Oracle::Redis70;
    let Some(reference) = oracle.start(&["--enable-debug-command", "yes"]) else { return };
    let changed = ["--hash-max-listpack-entries", "100"];
    let Some(subject) = oracle.start(&changed) else { return };
    let mut pair = Pair::of(oracle, reference, subject);
    // Long enough for a slow machine to find a difference and to shrink its script.
    let long = Duration::from_secs(120);
    let limits = Limits { findings: 1, shrink_time: long, ..Limits::seconds(long.as_secs()) };
    let (_, findings) = explore(&mut pair, 1, limits);
    let first = findings.first().expect("a finding");
    assert!(first.shortest.len() < script::STEPS / 10, "{}", report(&findings));
}

#[test]
fn known_differences_still_differ() {
    [Oracle::Redis70, Oracle::newest()].into_iter().for_each(check_known_differences);
}

fn check_known_differences(oracle: Oracle) {
    let Some(mut pair) = Pair::start_with(oracle) else { return };
    let entries = std::mem::take(&mut pair.known.entries);
    for entry in &entries {
        let args = |line: &String| -> Vec<Vec<u8>> {
            tokens::split(line.as_bytes()).expect("balanced quotes")
        };
        let as_step = |line: &String| Step { args: args(line), how: script::How::Once };
        let steps: Vec<Step> = entry.shown_by.iter().map(as_step).collect();
        let found = pair.run(&steps, Mode { listens: true, ..Mode::plain(2) });
        let what = &entry.differs;
        let because = &entry.because;
        assert!(found.is_err(), "differs no longer, so remove its entry: {what:?} ({because})");
    }
}

/// A generator of the commands that both servers have.
fn generator(pair: &Pair) -> Generator {
    let grammars = grammar::all(&mut pair.reference.client());
    let mut known: HashSet<String> = metadata::command_list(&mut pair.subject.client()).collect();
    if pair.oracle == Oracle::Redis70 {
        // Redis 7.0 accepts arguments that later versions refuse, so the data would diverge.
        known.retain(|name| !["xsetid", "lrem"].contains(&name.as_str()));
    }
    Generator::new(&grammars, |name| known.contains(name))
}

/// Runs scripts of ascending seeds, at least one.
fn explore(pair: &mut Pair, first: u64, limits: Limits) -> (u64, Vec<Finding>) {
    let mut generator = generator(pair);
    generator.in_cluster = limits.in_cluster;
    pair.names = generator.names();
    assert!(!pair.names.is_empty(), "COMMAND LIST names no command that scripts can use");
    let deadline = Instant::now() + limits.time;
    let mut findings: BTreeMap<String, Finding> = BTreeMap::new();
    let mut seed = first;
    let continues = |seed| seed - first < limits.scripts && Instant::now() < deadline;
    while (continues(seed) || seed == first) && findings.len() < limits.findings {
        let mut mode = Mode::of(seed);
        // Comparing DUMP payloads needs DEBUG, which only the standalone reference enables.
        mode.crosses &= !limits.in_cluster;
        let steps = pair.script(&mut generator, seed);
        if let Err(mismatch) = pair.run(&steps, mode) {
            let kind = mismatch.what.split(' ').next().unwrap_or_default().to_ascii_uppercase();
            findings.entry(kind).or_insert_with(|| {
                let shortest = pair.shrink(&steps, &mismatch, mode, limits.shrink_time);
                Finding { seed, mode, mismatch, shortest }
            });
        }
        seed += 1;
    }
    (seed - first, findings.into_values().collect())
}

fn number_of(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} is no number: {text}")))
}

fn report(findings: &[Finding]) -> String {
    let mut out = format!("{} differences from the reference\n", findings.len());
    for Finding { seed, mode, mismatch, shortest } in findings {
        let Mismatch { what, reference, subject, .. } = mismatch;
        let cut = |text: &str| text.chars().take(300).collect::<String>();
        out += &format!("\nREDPOLL_DIFF_SEED={seed} ({mode:?}): {}\n", cut(what));
        out += &format!("  reference: {}\n  redpoll:   {}\n", cut(reference), cut(subject));
        out += "  shortest script:\n";
        for step in shortest.iter().take(60) {
            out += &format!("    {}\n", cut(&step.show()));
        }
    }
    out
}
