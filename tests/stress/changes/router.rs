//! A cluster client for one slot. It accepts no errors but those of a slot that moves.

use std::sync::atomic::{AtomicU64, Ordering};

use fastrand::Rng;
use support::{ClusterClient, Redirect, Value, eventually};

use crate::stress::{Run, pipeline};

pub struct Router<'r> {
    pub rng: Rng,
    pub client: ClusterClient,
    commands: &'r AtomicU64,
}

impl<'r> Router<'r> {
    pub fn new(run: &Run, actor: u64, commands: &'r AtomicU64) -> Router<'r> {
        Router { rng: run.rng(actor), client: ClusterClient::new(run.port), commands }
    }

    /// Sends a pipeline, and returns its last reply, unless a request was refused. Only a single
    /// command or transaction follows a redirect, because it is refused as a whole.
    pub fn attempt(&mut self, lines: &[String]) -> Option<Value> {
        let is_transaction = lines[0] == "MULTI"
            && lines.iter().position(|line| line == "EXEC") == Some(lines.len() - 1);
        self.send(lines, usize::from(lines.len() == 1 || is_transaction))
    }

    /// Like [`Router::attempt`], with a given limit on redirects.
    pub fn send(&mut self, lines: &[String], redirects_max: usize) -> Option<Value> {
        self.client.redirects_max = redirects_max;
        let replies = self.client.exchange(|client, node| {
            let replies = pipeline(client, lines);
            for (line, reply) in lines.iter().zip(&replies) {
                let is_accepted = match reply {
                    Value::Array(items) => !items.iter().any(Value::is_error),
                    Value::Error(_) => {
                        Redirect::parse(reply).is_some()
                            || reply.is_error_of("TRYAGAIN ")
                            || reply.is_error_of("EXECABORT ")
                    }
                    _ => true,
                };
                assert!(is_accepted, "{line} on {node}: {reply}");
            }
            Ok(replies)
        });
        let mut replies = replies.expect("a connection");
        let served = replies.iter().filter(|reply| !reply.is_error()).count();
        self.commands.fetch_add(served as u64, Ordering::Relaxed);
        replies.pop().filter(|_| served == lines.len())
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
}
