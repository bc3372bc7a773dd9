//! A workload that fails on any error, and on any published message that is lost or reordered.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use support::{Client, StopOnDrop, encode, until};

use super::KEYS;

const MESSAGES_PER_ROUND: usize = 200;

/// Runs `change` while a client that starts at `ports[0]` writes to every shard, and publishes to a
/// subscriber at `ports[1]`. The client must be redirected only to `ports`.
pub fn under_load(ports: &[u16], change: impl FnOnce()) {
    let is_over = AtomicBool::new(false);
    let mut load = Load::new(ports);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            until(Duration::from_secs(3600), || {
                let is_last = is_over.load(Ordering::SeqCst);
                load.round();
                is_last
            })
        });
        let _stop = StopOnDrop(&is_over);
        change();
    });
}

struct Load {
    first: u16,
    clients: BTreeMap<u16, Client>,
    subscriber: Client,
    counters: BTreeMap<&'static str, i64>,
}

impl Load {
    fn new(ports: &[u16]) -> Load {
        let clients = ports.iter().map(|port| (*port, Client::connect(*port))).collect();
        let mut subscriber = Client::connect(ports[1]);
        subscriber.run("SUBSCRIBE load");
        Load { first: ports[0], clients, subscriber, counters: BTreeMap::new() }
    }

    fn client(&mut self, port: u16) -> &mut Client {
        self.clients.get_mut(&port).expect("a port of the client's kind")
    }

    fn round(&mut self) {
        for (key, _) in KEYS {
            let mut reply = self.client(self.first).call(&["INCR", key]);
            if reply.is_error_of("MOVED") {
                let port = reply.to_string().rsplit(':').next().and_then(|port| port.parse().ok());
                reply = self.client(port.expect("a port")).call(&["INCR", key]);
            }
            let before = self.counters.insert(key, reply.int());
            assert!(before.is_none_or(|before| reply.int() == before + 1), "{key}: {reply}");
        }
        let messages: Vec<String> = (0..MESSAGES_PER_ROUND).map(|it| it.to_string()).collect();
        let publisher = self.client(self.first);
        let requests: Vec<_> = messages.iter().map(|it| encode(&["PUBLISH", "load", it])).collect();
        publisher.send(&requests.concat()).expect("the publisher's connection");
        for _ in &messages {
            assert!(!publisher.read().expect("the publisher's connection").is_error());
        }
        for message in messages {
            assert_eq!(self.subscriber.read().expect("a message").items()[2].text(), message);
        }
    }
}
