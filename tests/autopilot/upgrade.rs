//! Rolling upgrades from the previous release under the autopilot, and rollbacks to it, under
//! writers. These are the steps of `docs/operating/upgrading.md`.
//!
//! `REDPOLL_PREVIOUS_BIN` names that release's binary, which `scripts/check --deep upgrade` builds.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use support::shards::field;
use support::{Client, StopOnDrop, binary, eventually, gateway, previous_binary};

use super::fleet::{DURABLE, Fleet};

/// A writer's requests wait for a shard, because these tests are about keys, and not about errors.
const COMMON: &str = "--maxmemory 100mb --gateway-outage-timeout 0 --min-replicas-ack-timeout 0";
/// The upgrade does not change this profile's node timeout, which a busy machine would exceed.
const CACHE: &str = "--profile cache --cluster-node-timeout 10000";

/// A client that writes new keys, whose values are their numbers.
struct Writer {
    /// The start of its keys.
    name: usize,
    database: usize,
    acknowledged: AtomicUsize,
}

impl Writer {
    fn acknowledged(&self) -> usize {
        self.acknowledged.load(Ordering::Relaxed)
    }

    fn select(&self, client: &mut Client) {
        client.check(&format!("SELECT {} => +OK", self.database));
    }

    fn write_until(&self, stop: &AtomicBool, mut client: Client) {
        self.select(&mut client);
        while !stop.load(Ordering::Relaxed) {
            let number = self.acknowledged();
            client.check(&format!("SET {}:{number} {number} => +OK", self.name));
            self.acknowledged.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn assert_keys_exist(&self, mut client: Client) {
        self.select(&mut client);
        for part in Vec::from_iter(0..self.acknowledged()).chunks(500) {
            let keys = Vec::from_iter(part.iter().map(|number| format!("{}:{number}", self.name)));
            let reply = client.run(&format!("MGET {}", keys.join(" ")));
            for ((number, key), value) in part.iter().zip(&keys).zip(reply.items()) {
                assert_eq!(value.to_string(), format!("\"{number}\""), "{key}");
            }
        }
    }
}

/// A cluster, and all writers that it has had.
struct Deployment {
    fleet: Fleet,
    shards: usize,
    replicas: usize,
    previous: String,
    writers: Vec<Writer>,
}

impl Deployment {
    /// Forms a cluster of the previous release, or skips the test.
    fn start(shards: usize, replicas: usize, directives: &str) -> Option<Deployment> {
        let previous = previous_binary()?;
        let mut fleet = Fleet::new(shards, replicas, COMMON);
        // The node timeout is among the defaults that an upgrade may change.
        fleet.directives = fleet.directives.replace("--cluster-node-timeout 3000", directives);
        fleet.nodes.iter_mut().for_each(|node| node.set_program(&previous));
        fleet.start(0..fleet.nodes.len());
        fleet.wait_for_shape(shards, replicas);
        fleet.client().check("JSON.SET document $ [7] => +OK\nBF.ADD filter item => 1");
        Some(Deployment { fleet, shards, replicas, previous, writers: Vec::new() })
    }

    fn upgrade(&mut self, database: usize) {
        self.restart_all(&binary(), database);
    }

    fn roll_back(&mut self, database: usize) {
        self.restart_all(&self.previous.clone(), database);
    }

    /// Restarts each node with `program`, while clients write to database 0 and to `database`. No
    /// key may be lost.
    fn restart_all(&mut self, program: &str, database: usize) {
        let first = self.writers.len();
        for (name, database) in (first..).zip([0, database]) {
            self.writers.push(Writer { name, database, acknowledged: AtomicUsize::new(0) });
        }
        for at in 0..self.fleet.nodes.len() {
            restart(&mut self.fleet, at, program, &self.writers[first..]);
        }
        self.fleet.wait_for_shape(self.shards, self.replicas);
        self.writers.iter().for_each(|writer| writer.assert_keys_exist(self.fleet.client()));
        self.fleet.client().check("JSON.GET document => [7]\nBF.EXISTS filter item => 1");
    }

    /// Asserts a setting's value on every node.
    fn assert_setting(&self, name: &str, value: &str) {
        for node in &self.fleet.nodes {
            node.client().check(&format!("CONFIG GET {name} => \"{value}\"]"));
        }
    }
}

/// Restarts a node with `program`. One writer uses the gateway of the node that was restarted last,
/// and the other one that of the next node, so they use both releases.
fn restart(fleet: &mut Fleet, at: usize, program: &str, writers: &[Writer]) {
    let count = fleet.nodes.len();
    let clients = [at + count - 1, at + 1].map(|it| gateway::client(&fleet.nodes[it % count]));
    let stop = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(stop);
        let mut threads = Vec::new();
        for (writer, client) in writers.iter().zip(clients) {
            threads.push(scope.spawn(move || writer.write_until(stop, client)));
        }
        fleet.nodes[at].stop();
        fleet.nodes[at].set_program(program);
        fleet.start([at]);
        eventually("the node has its shard's keys", || {
            let node = &fleet.nodes[at];
            field(node, "master_link_status") == "up" && field(node, "shard_whole") != "0"
        });
        for (writer, thread) in writers.iter().zip(&threads) {
            let before = writer.acknowledged();
            eventually("the writer proceeds", || {
                assert!(!thread.is_finished(), "the writer has failed");
                writer.acknowledged() > before + 100
            });
        }
    });
}

#[test]
#[ignore = "needs an earlier release"]
fn cache_is_upgraded_and_rolled_back_with_all_its_databases() {
    let directives = format!("{CACHE} --databases 64 --value-compression yes");
    let Some(mut cache) = Deployment::start(3, 1, &directives) else { return };
    cache.upgrade(63);
    cache.assert_setting("cluster-databases", "64");
    cache.roll_back(63);
}

#[test]
#[ignore = "needs an earlier release"]
fn cache_on_one_shard_is_upgraded_and_rolled_back() {
    let directives = format!("{CACHE} --cluster-single-shard yes");
    let Some(mut cache) = Deployment::start(1, 2, &directives) else { return };
    cache.upgrade(15);
    cache.roll_back(15);
}

#[test]
#[ignore = "needs an earlier release"]
fn durable_shard_is_upgraded_and_rolled_back() {
    let directives = format!(
        "{DURABLE} --cluster-single-shard yes --cluster-node-timeout 10000 \
         --shutdown-on-sigterm failover"
    );
    let Some(mut shard) = Deployment::start(1, 2, &directives) else { return };
    shard.upgrade(15);
    shard.roll_back(15);
}
