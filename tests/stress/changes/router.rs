//! A cluster client for one slot. It follows redirects, and accepts no other error.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use fastrand::Rng;
use support::{Client, Value, eventually};

use crate::stress::{Run, pipeline};

pub struct Router<'r> {
    pub rng: Rng,
    connections: BTreeMap<u16, Client>,
    /// The node that gets the next attempt.
    pub owner: u16,
    /// The node that an ASK has named in reply to the latest pipeline.
    asked: Option<u16>,
    commands: &'r AtomicU64,
}

impl<'r> Router<'r> {
    pub fn new(run: &Run, actor: u64, commands: &'r AtomicU64) -> Router<'r> {
        let (rng, connections) = (run.rng(actor), BTreeMap::new());
        Router { rng, connections, owner: run.port, asked: None, commands }
    }

    /// Sends a pipeline and follows ASK. Returns its last reply, unless a request was refused.
    pub fn attempt(&mut self, lines: &[String]) -> Option<Value> {
        let reply = self.send(lines, None);
        // ASK is valid only for the request that got it: another one could create a key on the
        // target that the source still has. ASKING covers one command or one transaction.
        let is_transaction = lines[0] == "MULTI"
            && lines.iter().position(|line| line == "EXEC") == Some(lines.len() - 1);
        match self.asked.filter(|_| lines.len() == 1 || is_transaction) {
            Some(target) => self.send(lines, Some(target)),
            None => reply,
        }
    }

    /// Sends a pipeline to the owner, or with ASKING to the node `asked`, and follows no redirect.
    pub fn send(&mut self, lines: &[String], asked: Option<u16>) -> Option<Value> {
        self.asked = None;
        let port = asked.unwrap_or(self.owner);
        let client = self.connections.entry(port).or_insert_with(|| Client::connect(port));
        if asked.is_some() {
            assert!(client.run("ASKING").is_ok());
        }
        let mut replies = pipeline(client, lines);
        let mut refused = 0;
        for (line, reply) in lines.iter().zip(&replies) {
            if let Value::Array(items) = reply {
                assert!(!items.iter().any(Value::is_error), "{line} on {port}: {reply}");
            }
            if reply.is_error() {
                refused += 1;
                self.follow(&reply.text(), line, port);
            }
        }
        self.commands.fetch_add(lines.len() as u64 - refused, Ordering::Relaxed);
        replies.pop().filter(|_| refused == 0)
    }

    /// Repeats a command or a transaction until it has run.
    pub fn run(&mut self, lines: &[String]) -> Value {
        let mut reply = None;
        eventually("a node serves the request", || {
            reply = self.attempt(lines).or_else(|| self.attempt(lines));
            reply.is_some()
        });
        reply.expect("just seen")
    }

    fn follow(&mut self, error: &str, line: &str, port: u16) {
        let named = || error.rsplit(':').next().and_then(|it| it.parse().ok()).expect("a port");
        match error.split(' ').next() {
            Some("MOVED") => self.owner = named(),
            Some("ASK") => self.asked = Some(named()),
            Some("TRYAGAIN" | "EXECABORT") => {}
            _ => panic!("{line} on {port}: {error}"),
        }
    }
}
