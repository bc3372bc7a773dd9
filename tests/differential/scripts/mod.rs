//! Lua scripts and functions on both servers: results, errors, and the conversion of command
//! replies.

pub mod random;

use std::time::Instant;

use support::script::How;
use support::{Oracle, Value};

use crate::differential::compare::{comparable, equal, rule};
use crate::differential::gateway::{self, Filter, without_remedies};
use crate::differential::generator;
use crate::differential::known::is_left_out;
use crate::differential::pair::{Pair, Start};
use redpoll::base::tokens;

/// The lines of a file without blank lines and comments, and without those for the other oracle.
fn lines(text: &str, oracle: Oracle) -> impl Iterator<Item = &str> {
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with("# "));
    lines.filter_map(move |line| oracle.select(line))
}

/// A reply with memory addresses masked, because they differ between any two servers.
pub fn show(value: &Value) -> String {
    let text = value.to_string();
    let mut parts = text.split("0x");
    let mut shown = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let digits = part.bytes().take_while(u8::is_ascii_hexdigit).count();
        let rest = if digits > 6 { &part[digits..] } else { part };
        shown = [&shown, "0x", rest].concat();
    }
    shown
}

/// The pairs that run the listed scripts and commands.
fn pairs() -> [(&'static str, Start, Oracle); 3] {
    [
        ("a node", Pair::start_with, Oracle::newest()),
        ("a node", Pair::start_with, Oracle::Redis70),
        ("a gateway", gateway::on_replica, Oracle::newest()),
    ]
}

/// Sends the same commands to both servers and lists the differing replies.
pub fn compare(start: Start, oracle: Oracle, commands: &[Vec<Vec<u8>>]) -> Vec<String> {
    let mut found = Vec::new();
    for protocol in ["2", "3"] {
        // Random state and library settings persist, so each protocol gets new servers.
        let Some(pair) = start(oracle) else { return found };
        let endpoints = pair.endpoints();
        let mut filter = Filter::of(&pair, false);
        let [mut reference, mut subject] = endpoints.each_ref().map(|it| it.client());
        reference.call(&["HELLO", protocol]);
        subject.call(&["HELLO", protocol]);
        for args in commands.iter().filter(|args| filter.as_mut().is_none_or(|it| it.offers(args)))
        {
            let ours = show(&endpoints[1].call(&mut subject, args).expect("a reply"));
            let theirs = show(&endpoints[0].call(&mut reference, args).expect("a reply"));
            let is_corrected = oracle == Oracle::Previous && pair.known.covers_request(args);
            if !is_corrected && oracle.comparable(theirs.clone()) != oracle.comparable(ours.clone())
            {
                let line = args.join(&b' ').escape_ascii().to_string();
                found.push(format!("{line}\n  reference {theirs}\n  redpoll   {ours}"));
            }
        }
    }
    found
}

/// An EVAL for each of this oracle's scripts in `lines.txt`.
pub fn listed_scripts(oracle: Oracle) -> Vec<Vec<Vec<u8>>> {
    let script = |line: &str| line.replace('¶', "\n").into_bytes();
    let command = |line| vec![b"EVAL".to_vec(), script(line), b"0".to_vec()];
    lines(include_str!("lines.txt"), oracle).map(command).collect()
}

/// This oracle's requests in `commands.txt`.
pub fn scripting_commands(oracle: Oracle) -> Vec<Vec<Vec<u8>>> {
    requests(include_str!("commands.txt"), oracle)
}

/// This oracle's requests in a file whose arguments are quoted as in a configuration file.
pub fn requests(text: &str, oracle: Oracle) -> Vec<Vec<Vec<u8>>> {
    let args = |line: &str| tokens::split(line.as_bytes()).expect("balanced quotes");
    lines(text, oracle).map(args).collect()
}

#[test]
fn listed_scripts_have_equal_replies() {
    for (subject, start, oracle) in pairs() {
        let found = compare(start, oracle, &listed_scripts(oracle));
        assert!(found.is_empty(), "{subject} and {oracle:?}: {}", found.join("\n"));
    }
}

#[test]
fn scripting_commands_have_equal_replies() {
    for (subject, start, oracle) in pairs() {
        let found = compare(start, oracle, &scripting_commands(oracle));
        assert!(found.is_empty(), "{subject} and {oracle:?}: {}", found.join("\n"));
    }
}

/// Scripts that return a command's reply, in either protocol, or inspect it.
const RELAYS: [&str; 3] = [
    "return redis.pcall(unpack(ARGV))",
    "redis.setresp(3) return redis.pcall(unpack(ARGV))",
    "local r = redis.pcall(unpack(ARGV)) return {type(r), type(r) == 'table' and #r or r}",
];

/// Whether a command can wait, and is refused in the scripts of Redis 7.0 for that reason.
fn needs_newer_scripts(args: &[Vec<u8>]) -> bool {
    let is = |arg: &[u8], name: &str| arg.eq_ignore_ascii_case(name.as_bytes());
    let names = ["blpop", "brpop", "brpoplpush", "blmove", "bzpopmin", "bzpopmax", "wait"];
    names.iter().any(|name| is(&args[0], name)) || args.iter().any(|arg| is(arg, "block"))
}

#[test]
fn commands_called_from_scripts_have_equal_replies() {
    compare_calls(Pair::start(), 12);
}

#[test]
fn commands_called_from_scripts_have_equal_replies_through_gateways() {
    compare_calls(gateway::on_replica(Oracle::newest()), 2);
    compare_calls(gateway::on_three_shards(Oracle::newest()), 2);
}

pub fn compare_calls(pair: Option<Pair>, scripts: u64) {
    let Some(mut pair) = pair else { return };
    let mut generator = generator(&pair);
    let mut found = Vec::new();
    for seed in 1..=scripts {
        let [mut reference, mut subject] = pair.endpoints().map(|it| it.client());
        reference.run("FLUSHALL");
        subject.run("FLUSHALL");
        let began = Instant::now();
        for (index, step) in pair.script(&mut generator, seed).into_iter().enumerate() {
            let is_random = step.how != How::Once || step.is_lex_range();
            let is_refused = pair.oracle == Oracle::Redis70 && needs_newer_scripts(&step.args);
            if is_random
                || pair.known.covers(&step)
                || is_refused
                || Filter::of(&pair, true)
                    .is_some_and(|mut it| !it.admits(&step.args, &mut reference))
                || is_left_out(pair.oracle, &step)
            {
                continue;
            }
            // Lua's tables do not keep the order of a map, and XINFO has fields that vary.
            let is_info = step.args[0].eq_ignore_ascii_case(b"XINFO");
            let relay = RELAYS[if is_info { 0 } else { index % RELAYS.len() }].as_bytes().to_vec();
            let keys = Vec::from_iter(pair.tag().map(Vec::from));
            let mut args = vec![b"EVAL".to_vec(), relay, keys.len().to_string().into()];
            args.extend(keys);
            args.extend(step.args.iter().cloned());
            let [mut theirs, ours] = [&mut reference, &mut subject].map(|it| it.call(&args));
            // On a gateway, a relay cannot hide a command that sharding has refused. It must fail
            // with the error that the reference has let it catch.
            let is_refusal = ours.is_error() && ours.to_string().to_lowercase().contains("cluster");
            if pair.tag().is_some() && is_refusal && !theirs.is_error() {
                args[1] = RELAYS[0].into();
                theirs = reference.call(&args);
            }
            let [theirs, ours] = [theirs, ours]
                .map(|reply| if pair.tag().is_some() { without_remedies(reply) } else { reply })
                .map(|reply| comparable(pair.oracle, &pair.known, &step, &reply));
            if !equal(rule(pair.oracle, &step, began.elapsed()), &theirs, &ours, || false) {
                let line = step.show();
                found.push(format!("{seed}: {line}\n  reference {theirs}\n  redpoll   {ours}"));
            }
        }
    }
    assert!(found.is_empty(), "{} differ\n{}", found.len(), found.join("\n"));
}
