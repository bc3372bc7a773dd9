//! A model client: it sends random pipelines, and has their replies checked.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use bytes::BytesMut;

use super::cache::Cache;
use super::checker::{Checker, Expected, Operation, Outcome};
use super::cluster::TAGS;
use super::placement::{ACROSS, UNDECLARED};
use super::steps::{Kind, SCRIPT, Stepwise};
use super::subscriber::{CHANNEL, Subscriber};
use super::sweeps;
use super::world::Scenario;
use crate::base::Rng;
use crate::resp::{ReplyDecoder, Value, encode_command};
use crate::script::hex_digest;

/// The length of a large value.
pub const LARGE: usize = 20_000;

/// The key of an operation, such as `{b} 3 17 0`. The last number is the length of its value.
fn key(operation: Operation, len: usize) -> String {
    let Operation { client, number, tag } = operation;
    format!("{} {client} {number} {len}", tag.map_or("-", |tag| TAGS[tag]))
}

/// The operation that a key names, and the key's value.
pub fn parse_key(key: &[u8]) -> (Operation, Value) {
    let fields: Vec<_> = std::str::from_utf8(key).expect("a key").split(' ').collect();
    let [client, number, len] = [1, 2, 3].map(|at| fields[at].parse().expect("a number"));
    let tag = TAGS.iter().position(|tag| *tag == fields[0]);
    (Operation { client, number, tag }, Value::bulk(&[key, &vec![0; len]].concat()))
}

pub fn is_read(command: &[u8]) -> bool {
    matches!(command, b"GET" | b"MGET" | b"WATCH")
}

pub fn digest(script: &[u8]) -> [u8; 40] {
    hex_digest(&<sha1::Sha1 as sha1::Digest>::digest(script).into())
}

pub struct Client {
    pub id: usize,
    pub cache: Option<Cache>,
    /// The requests that the gateway has not read.
    pub unsent: Vec<u8>,
    expected: VecDeque<Expected>,
    input: BytesMut,
    decoder: ReplyDecoder,
    operations: usize,
    /// The number of AUTH requests so far.
    pub logins: usize,
    has_sent_script: bool,
    /// The client also sends requests that run in steps.
    uses_steps: bool,
    /// The client also suppresses replies, and sends requests for all slots.
    is_extended: bool,
    /// The client also sends requests that need a whole database, and no WATCH.
    needs_whole: bool,
    /// The number of pipelines that it has yet to send.
    pub pipelines: usize,
    /// The client sends nothing but its subscriptions.
    pub is_dedicated: bool,
    pub subscriber: Option<Subscriber>,
    pub answered: usize,
}

impl Client {
    pub fn new(id: usize, scenario: Scenario, rng: &mut Rng) -> Client {
        let is_dedicated = rng.chance(0.2);
        let mut client = Client {
            id,
            cache: None,
            unsent: Vec::new(),
            expected: VecDeque::new(),
            input: BytesMut::new(),
            decoder: ReplyDecoder::new(),
            operations: 0,
            logins: 0,
            has_sent_script: false,
            uses_steps: scenario.has_steps,
            is_extended: scenario.is_extended,
            needs_whole: scenario.has_moves,
            pipelines: if is_dedicated { 0 } else { 8 },
            is_dedicated,
            subscriber: None,
            answered: 0,
        };
        if is_dedicated || rng.chance(0.2) {
            client.subscribe(rng);
        }
        client
    }

    fn subscribe(&mut self, rng: &mut Rng) {
        if !self.is_dedicated {
            self.send_setting(&["HELLO", "3"]);
        }
        self.subscriber = Some(Subscriber::default());
        let shard_channel = rng.chance(0.5).then(|| ("SSUBSCRIBE", TAGS[rng.index(TAGS.len())]));
        for (command, name) in [("SUBSCRIBE", CHANNEL)].into_iter().chain(shard_channel) {
            self.unsent.extend(encode_command(&[command, name]));
            self.expected.push_back(Expected::Confirmation(name));
        }
    }

    pub fn is_done(&self) -> bool {
        self.pipelines == 0 && self.expected.is_empty() && self.unsent.is_empty()
    }

    /// Whether the next reply is that of a request in steps.
    pub fn awaits_steps(&self) -> bool {
        matches!(self.expected.front(), Some(Expected::Steps(_)))
    }

    /// Sends the next pipeline, usually once the previous one is answered. Returns the numbers of
    /// its operations.
    pub fn send(&mut self, rng: &mut Rng, checker: &mut Checker) -> Option<RangeInclusive<usize>> {
        if self.pipelines == 0 || !(self.expected.is_empty() || rng.chance(0.002)) {
            return None;
        }
        let first = self.operations + 1;
        self.pipelines -= 1;
        if rng.chance(0.05) {
            let user = self.next_operation(None).number;
            self.logins += 1;
            checker.logins.insert((self.id, user));
            self.send_setting(&["AUTH", &user.to_string(), "password"]);
        }
        if self.cache.is_none() && rng.chance(0.1) {
            self.start_tracking(rng.chance(0.5));
        }
        if rng.chance(0.04) {
            for _ in 0..60 {
                let outcome = self.keyed("GET", 1, (None, LARGE), rng);
                self.expected.push_back(Expected::One(outcome));
            }
        }
        for _ in 0..=rng.below(8) {
            match self.uses_steps && rng.chance(0.25) {
                true if rng.chance(0.3) => self.send_flush(rng, checker),
                true => self.send_stepwise(rng, checker),
                false if self.is_extended && rng.chance(0.1) => self.send_sweep(rng),
                false if self.is_extended && rng.chance(0.1) => self.send_suppressed(rng, checker),
                false if self.needs_whole && rng.chance(0.1) => self.send_across(rng, checker),
                false => self.send_request(rng),
            }
        }
        Some(first..=self.operations)
    }

    fn send_setting(&mut self, args: &[&str]) {
        self.unsent.extend(encode_command(args));
        let outcome = Outcome { reply: Value::ok(), operations: Vec::new(), is_write: false };
        self.expected.push_back(Expected::One(outcome));
    }

    fn start_tracking(&mut self, is_broadcast: bool) {
        self.send_setting(&["HELLO", "3"]);
        let option = if is_broadcast { "BCAST" } else { "NOLOOP" };
        self.unsent.extend(encode_command(&["CLIENT", "TRACKING", "ON", option]));
        self.expected.push_back(Expected::Tracking);
        self.cache = Some(Cache::new(is_broadcast));
    }

    fn send_request(&mut self, rng: &mut Rng) {
        let expected = match rng.below(20) {
            0 => Expected::One(self.publish()),
            1 => Expected::One(self.keyed("BLPOP", 1, (None, 0), rng)),
            2 => {
                self.unsent.extend(encode_command(&["INFO"]));
                Expected::Text
            }
            3..6 => {
                let tag = rng.chance(0.5).then(|| rng.index(TAGS.len()));
                Expected::Exec(self.transaction(tag, rng))
            }
            6 if !self.needs_whole => {
                let outcome = self.keyed("WATCH", 1, (None, 0), rng);
                let watch = outcome.operations[0];
                self.expected.push_back(Expected::One(outcome));
                Expected::Watched(watch, self.transaction(watch.tag, rng))
            }
            7 => {
                self.unsent.extend(encode_command(&["WAIT", "1", "0"]));
                Expected::Wait(self.next_operation(None))
            }
            _ => Expected::One(self.command(None, rng)),
        };
        self.expected.push_back(expected);
    }

    fn send_across(&mut self, rng: &mut Rng, checker: &mut Checker) {
        let (name, count) = if rng.chance(0.5) { (ACROSS, 2) } else { (UNDECLARED, 1) };
        let outcome = self.keyed(name, count, (None, 0), rng);
        checker.holds.across.insert(outcome.operations[0]);
        self.expected.push_back(Expected::One(outcome));
    }

    fn send_sweep(&mut self, rng: &mut Rng) {
        let command = sweeps::COMMANDS[rng.index(sweeps::COMMANDS.len())];
        // After WATCH, KEYS does not run as SCAN.
        let watch = rng.chance(0.7).then(|| self.keyed("WATCH", 1, (None, 0), rng));
        let has_watch = watch.is_some();
        self.expected.extend(watch.map(Expected::One));
        let pattern = (command == "KEYS").then_some("*");
        self.unsent.extend(encode_command(&Vec::from_iter([command].into_iter().chain(pattern))));
        self.expected.push_back(Expected::Sweep(self.id, command));
        if has_watch {
            self.send_setting(&["UNWATCH"]);
        }
    }

    /// Sends commands without replies, and then a request with one.
    fn send_suppressed(&mut self, rng: &mut Rng, checker: &mut Checker) {
        let (mode, count) = if rng.chance(0.5) { ("SKIP", 1) } else { ("OFF", rng.below(4)) };
        self.unsent.extend(encode_command(&["CLIENT", "REPLY", mode]));
        for _ in 0..count {
            let outcome = self.command(None, rng);
            checker.suppressed.extend(&outcome.operations);
            self.expected.push_back(Expected::Suppressed(outcome));
        }
        match mode {
            "SKIP" => self.send_request(rng),
            _ => self.send_setting(&["CLIENT", "REPLY", "ON"]),
        }
    }

    fn send_flush(&mut self, rng: &mut Rng, checker: &mut Checker) {
        let (number, request) = checker.flushes.create(rng);
        self.unsent.extend(encode_command(&request));
        self.expected.push_back(Expected::Flush(number));
    }

    /// Sends a deleting script or a RENAME. The first two keys have different tags.
    fn send_stepwise(&mut self, rng: &mut Rng, checker: &mut Checker) {
        let is_script = rng.chance(0.5);
        let first = rng.index(TAGS.len());
        let mut tags = vec![first, (first + 1 + rng.index(TAGS.len() - 1)) % TAGS.len()];
        tags.extend(is_script.then(|| rng.index(TAGS.len())));
        let steps: Vec<_> = tags.into_iter().map(|tag| self.next_operation(Some(tag))).collect();
        let len = if rng.chance(0.1) { LARGE / 10 } else { 0 };
        let keys: Vec<_> = steps.iter().map(|&step| key(step, len)).collect();
        let mut args = if is_script { vec!["EVAL", SCRIPT, "3"] } else { vec!["RENAME"] };
        args.extend(keys.iter().map(String::as_str));
        self.unsent.extend(encode_command(&args));
        let kind = match is_script {
            true => Kind::Script,
            false if rng.chance(0.1) => Kind::RenameOfMissingKey,
            false => Kind::Rename,
        };
        let request = Stepwise { kind, steps, keys };
        checker.steps.on_request(&request);
        self.expected.push_back(Expected::Steps(request));
    }

    fn transaction(&mut self, tag: Option<usize>, rng: &mut Rng) -> Vec<Outcome> {
        let status = |text: &'static str| {
            let reply = Value::Simple(text.into());
            Expected::One(Outcome { reply, operations: Vec::new(), is_write: false })
        };
        self.unsent.extend(encode_command(&["MULTI"]));
        self.expected.push_back(status("OK"));
        let outcomes: Vec<_> = (0..=rng.below(4)).map(|_| self.command(tag, rng)).collect();
        self.expected.extend(outcomes.iter().map(|_| status("QUEUED")));
        self.unsent.extend(encode_command(&["EXEC"]));
        outcomes
    }

    fn command(&mut self, tag: Option<usize>, rng: &mut Rng) -> Outcome {
        let (name, count) = match rng.below(8) {
            0 => ("MGET", 3),
            1 => ("MSET", 3),
            2 if std::mem::replace(&mut self.has_sent_script, true) => ("EVALSHA", 1),
            2 => ("EVAL", 1),
            3 | 4 => ("GET", 1),
            _ => ("GETDEL", 1),
        };
        self.keyed(name, count, (tag, 0), rng)
    }

    fn next_operation(&mut self, tag: Option<usize>) -> Operation {
        self.operations += 1;
        Operation { client: self.id, number: self.operations, tag }
    }

    /// Sends a command with `count` keys, whose values have `len` bytes.
    fn keyed(
        &mut self,
        name: &str,
        count: usize,
        (tag, len): (Option<usize>, usize),
        rng: &mut Rng,
    ) -> Outcome {
        let mut next = || self.next_operation(tag.or_else(|| Some(rng.index(TAGS.len()))));
        let operations: Vec<_> = (0..count).map(|_| next()).collect();
        let keys: Vec<_> = operations.iter().map(|&operation| key(operation, len)).collect();
        let script = format!("return {}", self.id);
        let sha = String::from_utf8_lossy(&digest(script.as_bytes())).into_owned();
        let mut args = vec![name];
        match name {
            UNDECLARED => args = vec!["EVAL", UNDECLARED, "1", &keys[0]],
            "EVAL" => args.extend([&script[..], "1", &keys[0]]),
            "EVALSHA" => args.extend([&sha[..], "1", &keys[0]]),
            "MSET" | "BLPOP" => args.extend(keys.iter().flat_map(|key| [&key[..], "0"])),
            _ => args.extend(keys.iter().map(String::as_str)),
        }
        self.unsent.extend(encode_command(&args));
        let mut values: Vec<_> = keys.iter().map(|key| parse_key(key.as_bytes()).1).collect();
        let reply = match name {
            "MSET" | "WATCH" => Value::ok(),
            "MGET" => Value::Array(values),
            _ => values.remove(0),
        };
        Outcome { reply, operations, is_write: !is_read(name.as_bytes()) }
    }

    fn publish(&mut self) -> Outcome {
        let operation = self.next_operation(None);
        self.unsent.extend(encode_command(&["PUBLISH", "other", &key(operation, 0)]));
        Outcome { reply: Value::Int(0), operations: vec![operation], is_write: true }
    }

    pub fn receive(&mut self, bytes: &[u8], checker: &mut Checker) {
        self.input.extend_from_slice(bytes);
        while let Some(reply) = self.decoder.decode(&mut self.input).expect("RESP") {
            self.answered += 1;
            let items = reply.items().unwrap_or_default();
            match items.first().and_then(Value::text).unwrap_or_default() {
                b"invalidate" => self.cache.as_mut().expect("it tracks").invalidate(&items[1]),
                b"message" | b"smessage" => self.subscriber().on_message(items),
                kind if kind.ends_with(b"subscribe") => match self.expected.pop_front() {
                    Some(Expected::Confirmation(name)) => {
                        self.subscriber().on_confirmation(name, &reply, checker);
                    }
                    _ => panic!("{reply:?} was not requested"),
                },
                _ => {
                    while let Some(Expected::Suppressed(outcome)) = self.expected.front() {
                        checker.on_suppressed(outcome);
                        self.expected.pop_front();
                    }
                    let expected = self.expected.pop_front().expect("a request");
                    checker.on_reply(&expected, &reply);
                    self.cache.iter_mut().for_each(|it| it.on_reply(&expected, &reply, checker));
                }
            }
        }
    }

    fn subscriber(&mut self) -> &mut Subscriber {
        self.subscriber.as_mut().expect("the client subscribes")
    }
}
