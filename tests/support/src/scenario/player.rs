//! The replay of a scenario on one server.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::time::Duration;

use super::barrier::{Barrier, settle};
use super::transcript::masked;
use super::{Action, Line, Transcript};
use crate::{Client, DEFAULT_TIMEOUT, Oracle, Value, encode, eventually, until};

/// A command that has no reply this long after the server has read it counts as blocked.
const REPLY_TIMEOUT: Duration = Duration::from_millis(300);
const CLOSED: &str = "closed";

/// A function that may run a command in place of its connection, and then returns the reply.
pub type Divert<'a> = &'a dyn Fn(&[String]) -> Option<Value>;

/// Plays a scenario in which each command waits for one reply, and only lines read. The transcript
/// therefore shows by which line a message has arrived.
#[must_use]
pub fn play_in_lockstep(oracle: Oracle, port: u16, lines: &[Line<'_>]) -> Transcript {
    let mut player = Player::new(oracle, port, &[], &|_| None);
    lines.iter().for_each(|line| player.play(line));
    player.transcript
}

/// Plays a scenario that continues after a short time if a command blocks. After each line, all
/// connections read. `nodes` are the ports of the nodes behind `port`, with the primary first.
#[must_use]
pub fn play_concurrently(
    oracle: Oracle,
    port: u16,
    nodes: &[u16],
    divert: Divert<'_>,
    lines: &[Line<'_>],
) -> Transcript {
    let mut player = Player::new(oracle, port, nodes, divert);
    for line in lines {
        player.play(line);
        settle(&mut player.barriers);
        player.listen(line.text, Duration::from_millis(1));
    }
    player.listen("the end", REPLY_TIMEOUT);
    player.transcript
}

struct Player<'a> {
    oracle: Oracle,
    port: u16,
    /// One for each node, or none in lockstep.
    barriers: Vec<Barrier>,
    divert: Divert<'a>,
    clients: BTreeMap<&'a str, Client>,
    ids: BTreeMap<&'a str, i64>,
    transcript: Transcript,
}

impl<'a> Player<'a> {
    fn new(oracle: Oracle, port: u16, nodes: &[u16], divert: Divert<'a>) -> Player<'a> {
        Player {
            oracle,
            port,
            barriers: nodes.iter().copied().map(Barrier::new).collect(),
            divert,
            clients: BTreeMap::new(),
            ids: BTreeMap::new(),
            transcript: Transcript::default(),
        }
    }

    fn play(&mut self, line: &Line<'a>) {
        match line.action {
            Action::Call(name, ref args) => self.call(name, args, line.text),
            Action::ReadPending(name) => {
                let messages = pending(self.client(name));
                let messages = Vec::from_iter(messages.iter().map(|it| self.comparable(it)));
                self.transcript.record(name, line.text, messages.join(", "));
            }
            Action::AwaitClose(name) => {
                let is_closed = self.client(name).is_closed_after_draining();
                self.transcript.record(name, line.text, format!("closed {is_closed}"));
            }
            Action::Close(name) => drop(self.clients.remove(name)),
            Action::Sleep(duration) => _ = until(duration, || false),
            Action::Outlive(key) => outlive(self.port, key),
        }
    }

    /// The connection with this name, with the default read limit.
    fn client(&mut self, name: &'a str) -> &mut Client {
        let client = self.clients.entry(name).or_insert_with(|| {
            let mut client = Client::connect(self.port);
            let id = client.run("CLIENT ID");
            // An unauthenticated client cannot get its ID, and no scenario needs it.
            if !id.is_error_of("NOAUTH") {
                self.ids.insert(name, id.int());
            }
            client
        });
        client.set_read_limit(DEFAULT_TIMEOUT);
        client
    }

    fn call(&mut self, name: &'a str, args: &[String], line: &str) {
        // Connect first, because an argument may be this connection's ID.
        self.client(name);
        let args: Vec<String> = args.iter().map(|arg| self.substituted(arg)).collect();
        if let Some(reply) = (self.divert)(&args) {
            return self.transcript.record("the operator", line, self.comparable(&reply));
        }
        let is_sent = args.is_empty() || self.client(name).send(&encode(&args)).is_ok();
        if self.barriers.is_empty() {
            assert!(is_sent, "the connection is closed: {line}");
            let reply = self.client(name).read().expect(line);
            self.transcript.record(name, line, self.comparable(&reply));
        } else if is_sent {
            settle(&mut self.barriers);
            let limit = if is_administrative(&args) { DEFAULT_TIMEOUT } else { REPLY_TIMEOUT };
            if let Some(reply) = self.read(name, limit) {
                self.transcript.record(name, line, reply);
            }
        }
    }

    /// Replaces an argument `$name` by the ID of that connection.
    fn substituted(&self, arg: &str) -> String {
        let id = arg.strip_prefix('$').and_then(|name| self.ids.get(name));
        id.map_or(arg.to_owned(), i64::to_string)
    }

    /// Reads the pending replies of all connections.
    fn listen(&mut self, line: &str, limit: Duration) {
        for name in Vec::from_iter(self.clients.keys().copied()) {
            while let Some(reply) = self.read(name, limit) {
                let is_closed = reply == CLOSED;
                if !is_closed || self.transcript.replies(name).last() != Some(CLOSED) {
                    self.transcript.record(name, line, reply);
                }
                if is_closed {
                    break;
                }
            }
        }
    }

    /// The next reply or message, if it arrives in time.
    fn read(&mut self, name: &'a str, limit: Duration) -> Option<String> {
        let client = self.client(name);
        client.set_read_limit(limit);
        match client.read() {
            Ok(reply) => Some(self.comparable(&reply)),
            Err(error) if error.kind() == ErrorKind::WouldBlock => None,
            Err(_) => Some(CLOSED.into()),
        }
    }

    fn comparable(&self, reply: &Value) -> String {
        self.oracle.comparable(masked(reply, &self.ids))
    }
}

/// Whether a command never blocks in a scenario, but may wait for a thread that is not a worker.
fn is_administrative(args: &[String]) -> bool {
    let command = args.join(" ");
    ["CONFIG ", "CLIENT ", "FLUSHALL"].iter().any(|name| command.starts_with(*name))
        && !command.starts_with("CLIENT REPLY")
}

/// Waits until the server's clock has passed a key's expiry time.
fn outlive(port: u16, key: &str) {
    let mut client = Client::connect(port);
    let expiry = client.call(&["PEXPIRETIME", key]).int();
    eventually("the key has expired", || {
        let time = client.run("TIME").items();
        let [seconds, micros] = [0, 1].map(|at| time[at].text().parse::<i64>().expect("a number"));
        seconds * 1000 + micros / 1000 > expiry
    });
}

/// The messages that arrive before the reply to a PING.
fn pending(client: &mut Client) -> Vec<Value> {
    let is_pong = |value: &Value| match value {
        Value::Simple(text) => text == b"PONG",
        Value::Array(parts) => parts.first() == Some(&Value::Bulk(b"pong".to_vec())),
        _ => false,
    };
    client.send(&encode(&["PING"])).expect("an open connection");
    let replies = std::iter::repeat_with(|| client.read().expect("a reply to PING"));
    replies.take_while(|value| !is_pong(value)).collect()
}
