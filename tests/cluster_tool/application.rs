//! An application that notices every wrong answer: it knows what each of its keys must hold, and
//! follows redirects as client libraries do.

use std::sync::atomic::{AtomicBool, Ordering};

use support::{Client, ClusterClient, Value};

/// A client that is the only writer of the keys with its hash tag.
pub struct Application {
    tag: String,
    client: ClusterClient,
    /// The number of rounds so far.
    pub rounds: i64,
}

/// Runs one command, or several as a transaction. Returns the last reply, unless that is an error:
/// then it returns all replies.
fn send(client: &mut Client, commands: &[String]) -> Vec<Value> {
    if let [one] = commands {
        return vec![client.run(one)];
    }
    assert!(client.run("MULTI").is_ok());
    let mut replies: Vec<Value> = commands.iter().map(|one| client.run(one)).collect();
    let done = client.run("EXEC");
    // The slot may have moved since the commands were queued.
    if !done.is_error() {
        replies.clear();
    }
    replies.push(done);
    replies
}

impl Application {
    pub fn new(tag: impl Into<String>, port: u16) -> Application {
        Application { tag: tag.into(), client: ClusterClient::new(port), rounds: 0 }
    }

    /// Runs one command, or several as a transaction. Follows redirects and retries on TRYAGAIN.
    #[track_caller]
    fn run(&mut self, commands: &[String]) -> Vec<Value> {
        loop {
            let replies = self.client.exchange(|client, _| Ok(send(client, commands)));
            let replies = replies.expect("a connection");
            if !replies.iter().any(|reply| reply.is_error_of("TRYAGAIN")) {
                return if commands.len() > 1 { replies[0].items() } else { replies };
            }
        }
    }

    /// The number of rounds according to the stored counter.
    pub fn count(&mut self) -> i64 {
        let count = self.run(&[format!("GET {{{}}}:count", self.tag)]);
        if count[0].is_null() { 0 } else { count[0].text().parse().expect("a number") }
    }

    /// Updates each key once, and checks every reply.
    #[track_caller]
    pub fn round(&mut self) {
        self.rounds += 1;
        let tag = self.tag.clone();
        let n = self.rounds;
        let count = self.run(&[format!("INCR {{{tag}}}:count")]);
        assert_eq!(count, [Value::Int(n)], "{tag}: a lost or doubled increment");
        let length = self.run(&[format!("RPUSH {{{tag}}}:list {n}")]);
        assert_eq!(length, [Value::Int(n)], "{tag}: a lost or doubled element");
        let both = self.run(&[format!("INCR {{{tag}}}:a"), format!("INCR {{{tag}}}:b")]);
        assert_eq!(both, [Value::Int(n), Value::Int(n)], "{tag}: half a transaction");
        let both = self.run(&[format!("MGET {{{tag}}}:a {{{tag}}}:b")])[0].items();
        assert_eq!(both, vec![Value::Bulk(n.to_string().into()); 2], "{tag}: an old value");
    }

    /// Repeats [`Application::round`] until `stop` is set.
    pub fn work(mut self, stop: &AtomicBool) -> Application {
        while !stop.load(Ordering::SeqCst) {
            self.round();
        }
        self
    }
}
