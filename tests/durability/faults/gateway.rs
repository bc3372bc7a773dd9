//! Clients that know only gateway ports. They send pipelines, and never send a request again.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use fastrand::Rng;
use parking_lot::Mutex;
use support::{Client, StopOnDrop, Value, encode, until};

use super::history::{Outcome, Request, check};
use crate::durability::load::{Router, TAGS, tag};

const CLIENTS: usize = 6;
/// The pause after each pipeline, which keeps the CPU mostly idle.
const PAUSE: Duration = Duration::from_millis(40);
/// Longer than the nodes' `gateway-timeout`, so that clients get LOADING.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// The lists of one round, one for each tag, and the requests on them.
#[derive(Default)]
pub struct Pipelines {
    seed: u64,
    clock: AtomicU64,
    requests: [Mutex<Vec<Request>>; TAGS],
    /// The replies that a gateway client must never get, such as redirects.
    pub unexpected: Mutex<Vec<String>>,
}

impl Pipelines {
    pub fn new(seed: u64) -> Pipelines {
        Pipelines { seed, ..Pipelines::default() }
    }

    fn key(&self, number: usize) -> String {
        format!("{}:{}:list", tag(number), self.seed)
    }

    fn tick(&self) -> u64 {
        self.clock.fetch_add(1, Ordering::SeqCst)
    }

    /// Runs `work` while the clients use the lists.
    pub fn during<R>(&self, gateways: &[SocketAddr], work: impl FnOnce() -> R) -> R {
        let stop = AtomicBool::new(false);
        let mut rng = Rng::with_seed(self.seed);
        thread::scope(|scope| {
            for _ in 0..CLIENTS {
                let stop = &stop;
                let rng = rng.fork();
                scope.spawn(move || self.run_client(gateways, rng, stop));
            }
            let _ending = StopOnDrop(&stop);
            work()
        })
    }

    fn run_client(&self, gateways: &[SocketAddr], mut rng: Rng, stop: &AtomicBool) {
        let continues = || !until(PAUSE, || stop.load(Ordering::Relaxed));
        while continues() {
            let gateway = gateways[rng.usize(..gateways.len())];
            let Ok(mut client) = Client::try_connect_to(gateway) else { continue };
            client.set_read_limit(REPLY_TIMEOUT);
            let connection = self.tick();
            while self.exchange(&mut client, connection, &mut rng) && continues() {}
        }
    }

    /// Runs a pipeline on up to three slots. Returns whether every request got a reply.
    fn exchange(&self, client: &mut Client, connection: u64, rng: &mut Rng) -> bool {
        let tags = [(); 3].map(|()| rng.usize(..TAGS));
        let mut bytes = Vec::new();
        let mut sent = Vec::new();
        for _ in 0..rng.usize(1..=16) {
            let tag = tags[rng.usize(..3)];
            let id = self.tick();
            let is_write = rng.u8(..3) > 0;
            bytes.extend(match is_write {
                true => encode(&["RPUSH", &self.key(tag), &id.to_string()]),
                false => encode(&["LINDEX", &self.key(tag), "-1"]),
            });
            sent.push((tag, id, is_write));
        }
        let mut is_open = client.send(&bytes).is_ok();
        for (tag, id, is_write) in sent {
            let reply = is_open.then(|| client.read().ok()).flatten();
            is_open = reply.is_some();
            let outcome = reply.map_or(Outcome::Unknown, |reply| self.outcome(&reply, is_write));
            self.requests[tag].lock().push(Request { connection, id, ended: self.tick(), outcome });
        }
        is_open
    }

    fn outcome(&self, reply: &Value, is_write: bool) -> Outcome {
        match (reply, is_write) {
            (Value::Int(length), true) => Outcome::Appended(*length as usize),
            (Value::Bulk(_), false) => Outcome::Saw(Some(element(reply))),
            (Value::NullBulk, false) => Outcome::Saw(None),
            _ if reply.is_error_of("LOADING") || reply.is_error_of("NOREPLICAS") => Outcome::NotRun,
            _ if reply.is_error_of("NOACK") => Outcome::Unknown,
            // With `linearizable-reads`, a standalone server has this error too.
            (_, false) if reply.is_error_of("TRYAGAIN The shard") => Outcome::Unknown,
            _ => {
                self.unexpected.lock().push(reply.to_string());
                Outcome::Unknown
            }
        }
    }

    /// Reads every list. Returns the first violations on each.
    pub fn verify(&self, router: &mut Router) -> Vec<String> {
        let violations = |tag| {
            let key = self.key(tag);
            let list = router.ask(tag, &["LRANGE", &key, "0", "-1"]).0.items();
            let list: Vec<u64> = list.iter().map(element).collect();
            let found = check(&self.requests[tag].lock(), &list);
            found.into_iter().take(5).map(move |violation| format!("{key} {violation}"))
        };
        (0..TAGS).flat_map(violations).collect()
    }

    /// Adds the numbers of requests by outcome.
    pub fn count(&self, counts: &mut BTreeMap<&str, u64>) {
        for request in self.requests.iter().flat_map(|requests| requests.lock().clone()) {
            let name = match request.outcome {
                Outcome::Appended(_) => "writes",
                Outcome::Saw(_) => "reads",
                Outcome::NotRun => "not run",
                Outcome::Unknown => "unknown",
            };
            *counts.entry(name).or_default() += 1;
        }
    }

    /// Deletes the lists.
    pub fn end(self, router: &mut Router) {
        for tag in 0..TAGS {
            router.ask(tag, &["DEL", &self.key(tag)]);
        }
    }
}

fn element(value: &Value) -> u64 {
    value.text().parse().expect("a number")
}

#[test]
fn clients_notice_lost_lists_and_unexpected_replies() {
    let server = support::TestServer::start(&[]);
    let mut router = Router::new(&[server.address()]);
    let mut client = server.client();
    let pipelines = Pipelines::new(1);
    let mut rng = Rng::with_seed(1);
    assert!((0..5).all(|_| pipelines.exchange(&mut client, 0, &mut rng)));
    assert_eq!(pipelines.verify(&mut router), [""; 0]);
    client.run("FLUSHALL");
    assert!(pipelines.verify(&mut router)[0].contains("lost"));
    assert_eq!(pipelines.outcome(&Value::Error("LOADING x".into()), true), Outcome::NotRun);
    pipelines.outcome(&Value::Error("MOVED 1 x".into()), true);
    pipelines.outcome(&Value::Int(1), false);
    assert_eq!(pipelines.unexpected.lock().len(), 2);
}
