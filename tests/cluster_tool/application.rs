//! An application that notices every wrong answer: it knows what each of its keys must hold, and
//! follows redirects as client libraries do.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use support::{Client, Value};

/// A client that is the only writer of the keys with its hash tag.
pub struct Application {
    tag: String,
    port: u16,
    clients: BTreeMap<u16, Client>,
    /// The number of rounds so far.
    pub rounds: i64,
}

/// Parses a redirect: whether it is ASK rather than MOVED, and the target port.
fn redirect(reply: &Value) -> Option<(bool, u16)> {
    let text = reply.is_error().then(|| reply.text())?;
    let asks = text.starts_with("ASK ");
    let port = text.rsplit(':').next()?.parse().ok();
    port.filter(|_| asks || text.starts_with("MOVED ")).map(|port| (asks, port))
}

impl Application {
    pub fn new(tag: impl Into<String>, port: u16) -> Application {
        Application { tag: tag.into(), port, clients: BTreeMap::new(), rounds: 0 }
    }

    fn client(&mut self, port: u16) -> &mut Client {
        self.clients.entry(port).or_insert_with(|| Client::connect(port))
    }

    /// Runs one command, or several as a transaction. Follows redirects and retries on TRYAGAIN.
    #[track_caller]
    fn run(&mut self, commands: &[String]) -> Vec<Value> {
        let (mut port, mut asks) = (self.port, false);
        loop {
            let client = self.client(port);
            if asks {
                assert!(client.run("ASKING").is_ok());
            }
            let mut replies: Vec<Value> = match commands {
                [one] => vec![client.run(one)],
                many => {
                    assert!(client.run("MULTI").is_ok());
                    let mut all: Vec<Value> = many.iter().map(|one| client.run(one)).collect();
                    let done = client.run("EXEC");
                    // The slot may have moved since the commands were queued.
                    if !done.is_error() {
                        all.clear();
                    }
                    all.push(done);
                    all
                }
            };
            let elsewhere = replies.iter().find_map(redirect);
            let again = replies.iter().any(|reply| reply.is_error_of("TRYAGAIN"));
            match elsewhere {
                Some((only_now, there)) => {
                    (port, asks) = (there, only_now);
                    if !only_now {
                        self.port = there;
                    }
                }
                None if again => (port, asks) = (self.port, false),
                None => {
                    return if commands.len() > 1 { replies.remove(0).items() } else { replies };
                }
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
        let (tag, n) = (self.tag.clone(), self.rounds);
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
