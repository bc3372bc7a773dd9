//! A workload that fails on any error, and on any published message that is lost or reordered.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use support::{Client, ClusterClient, StopOnDrop, encode, until};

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
    nodes: Vec<SocketAddr>,
    client: ClusterClient,
    subscriber: Client,
    counters: BTreeMap<&'static str, i64>,
}

impl Load {
    fn new(ports: &[u16]) -> Load {
        let nodes = Vec::from_iter(ports.iter().map(|port| ([127, 0, 0, 1], *port).into()));
        let mut client = ClusterClient::without_ask(ports[0]);
        client.redirects_max = 1;
        // These connections must survive the change.
        for node in &nodes {
            client.connection(*node).expect("a connection");
        }
        let mut subscriber = Client::connect(ports[1]);
        subscriber.run("SUBSCRIBE load");
        Load { nodes, client, subscriber, counters: BTreeMap::new() }
    }

    fn round(&mut self) {
        for (key, _) in KEYS {
            self.client.node = self.nodes[0];
            let reply = self.client.call(&["INCR", key]);
            assert!(self.nodes.contains(&self.client.node), "redirected to {}", self.client.node);
            let before = self.counters.insert(key, reply.int());
            assert!(before.is_none_or(|before| reply.int() == before + 1), "{key}: {reply}");
        }
        let messages: Vec<String> = (0..MESSAGES_PER_ROUND).map(|it| it.to_string()).collect();
        let publisher = self.client.connection(self.nodes[0]).expect("a connection");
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
