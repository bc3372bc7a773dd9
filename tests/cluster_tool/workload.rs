//! Seeded writers that know every acknowledged value, and disturbances of a cluster.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread::JoinHandle;

use parking_lot::{Mutex, MutexGuard};
use redpoll::base::{Rng, Slot};
use support::formation::{meet, replicate};
use support::{ClusterClient, Kind, TestCluster, TestServer, Value, eventually, nodes_seen_by};

/// The writers use this many hash tags, so each slot that moves has several keys.
const TAGS: usize = 8;
const WRITERS: usize = 2;

/// The errors after which a [`RetryingClient`] repeats a command, as it does if a connection fails.
const RETRIED: [&str; 6] = ["MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN", "LOADING", "READONLY"];

/// A client that retries through failovers. Commands must be idempotent.
pub struct RetryingClient {
    ports: Vec<u16>,
    client: ClusterClient,
}

impl RetryingClient {
    /// `ports` are the nodes of a cluster, or one standalone server.
    pub fn new(ports: &[u16]) -> RetryingClient {
        let mut client = ClusterClient::new(ports[0]);
        client.redirects_max = 3;
        RetryingClient { ports: ports.to_vec(), client }
    }

    #[track_caller]
    pub fn call<A: AsRef<[u8]>>(&mut self, command: &[A]) -> Value {
        let mut reply = None;
        eventually("the cluster serves a key", || {
            reply = self.client.try_call(command).ok();
            if reply.is_none() {
                self.ports.rotate_left(1);
                self.client.node.set_port(self.ports[0]);
            }
            reply.as_ref().is_some_and(|it| !RETRIED.iter().any(|code| it.is_error_of(code)))
        });
        reply.expect("a reply")
    }

    /// [`RetryingClient::call`] with the arguments of one line.
    #[track_caller]
    pub fn run(&mut self, line: &str) -> Value {
        self.call(&line.split(' ').collect::<Vec<_>>())
    }
}

/// A logical time of [`Writers`].
pub type Moment = u64;

/// An acknowledged SET or DEL.
struct Write {
    value: Option<String>,
    sent: Moment,
    acknowledged: Moment,
}

/// The writes of each key, in order.
#[derive(Default)]
pub struct History(BTreeMap<String, Vec<Write>>);

#[derive(Default)]
struct Shared {
    clock: AtomicU64,
    stop: AtomicBool,
    /// Each writer holds its lock during a write.
    histories: [Mutex<History>; WRITERS],
}

/// Threads that set and delete string keys. Every value is unique. A third of the keys is written
/// only once.
pub struct Writers {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Writers {
    /// Sets `keys` keys whose names start with `prefix`, and then starts the threads.
    pub fn start(seed: u64, ports: &[u16], prefix: &str, keys: usize) -> Writers {
        let shared = Arc::new(Shared::default());
        let mut rng = Rng::from_seed(seed);
        let start = |writer: usize| {
            let shared = shared.clone();
            let mut rng = rng.fork();
            let mut client = RetryingClient::new(ports);
            let name = |key| format!("{prefix}{{{}}}{key}", key / WRITERS % TAGS);
            let keys: Vec<String> = (writer..keys).step_by(WRITERS).map(name).collect();
            keys.iter().for_each(|key| shared.write(writer, &mut client, key, false));
            std::thread::spawn(move || {
                // The pause between polls keeps the load light.
                support::until(std::time::Duration::from_secs(3600), || {
                    for _ in 0..8 {
                        let key = &keys[rng.index(keys.len() * 2 / 3)];
                        shared.write(writer, &mut client, key, rng.chance(0.25));
                    }
                    shared.stop.load(SeqCst)
                });
            })
        };
        Writers { threads: (0..WRITERS).map(start).collect(), shared }
    }

    pub fn now(&self) -> Moment {
        self.shared.tick()
    }

    /// Waits for the writes in flight, and holds back further ones until the result is dropped.
    pub fn pause(&self) -> Vec<MutexGuard<'_, History>> {
        self.shared.histories.iter().map(Mutex::lock).collect()
    }

    pub fn stop(mut self) -> History {
        self.shared.stop.store(true, SeqCst);
        self.threads.drain(..).for_each(|thread| thread.join().expect("the writer has succeeded"));
        History(self.pause().iter_mut().flat_map(|it| std::mem::take(&mut it.0)).collect())
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.shared.stop.store(true, SeqCst);
    }
}

impl Shared {
    fn tick(&self) -> Moment {
        self.clock.fetch_add(1, SeqCst)
    }

    fn write(&self, writer: usize, client: &mut RetryingClient, key: &str, deletes: bool) {
        let mut history = self.histories[writer].lock();
        let sent = self.tick();
        let value = (!deletes).then(|| format!("{key}@{sent}"));
        let reply = match &value {
            Some(value) => client.call(&["SET", key, value]),
            None => client.call(&["DEL", key]),
        };
        assert!(!reply.is_error(), "{key}: {reply}");
        let write = Write { value, sent, acknowledged: self.tick() };
        history.0.entry(key.to_owned()).or_default().push(write);
    }
}

impl History {
    /// Asserts that each key at `ports` is in a state that it had at some moment of `window`.
    /// Returns the number of keys that exist.
    #[track_caller]
    pub fn assert_state_within(&self, window: RangeInclusive<Moment>, ports: &[u16]) -> i64 {
        let mut client = RetryingClient::new(ports);
        let mut existing = 0;
        for (key, writes) in &self.0 {
            let first = writes.iter().rposition(|write| write.acknowledged < *window.start());
            let possible = writes[first.unwrap_or(0)..].iter().filter(|it| it.sent < *window.end());
            let possible: Vec<_> = possible.map(|write| &write.value).collect();
            let found = Some(client.call(&["GET", key])).filter(|it| !it.is_null());
            let found = found.map(|value| value.text());
            assert!(possible.contains(&&found), "{key} is {found:?}, not one of {possible:?}");
            existing += i64::from(found.is_some());
        }
        existing
    }

    /// [`History::assert_state_within`] for the last acknowledged state.
    #[track_caller]
    pub fn assert_final_state(&self, ports: &[u16]) -> i64 {
        self.assert_state_within(Moment::MAX..=Moment::MAX, ports)
    }
}

/// A change of a cluster that loses no acknowledged write of [`Writers`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Disturbance {
    /// Moves a slot of the writers by atomic migration; on Redis 7.0, key by key.
    AtomicMove,
    /// Moves a slot of the writers by MIGRATE, a few keys at a time.
    KeyByKeyMove,
    /// CLUSTER FAILOVER.
    Failover,
    /// Kills a primary, promotes its replica, and restarts it as a replica.
    Crash,
}

/// Three primaries, of which one has a replica.
pub struct Shards {
    pub cluster: TestCluster,
    /// The indexes of the primaries in `cluster`. The first has the replica.
    pub primaries: [usize; 3],
    pub replica: usize,
}

impl Shards {
    pub fn start(kind: Kind) -> Shards {
        let mut cluster = TestCluster::of(&[kind; 3]);
        let replica = TestCluster::unjoined(&[kind]).nodes.remove(0);
        cluster.nodes.iter().for_each(|node| meet(&replica, node));
        cluster.nodes.push(replica);
        cluster.wait_until_up();
        replicate(&cluster.nodes[3], &cluster.nodes[0]);
        let shards = Shards { cluster, primaries: [0, 1, 2], replica: 3 };
        shards.await_replica();
        shards
    }

    pub fn ports(&self) -> Vec<u16> {
        self.cluster.ports()
    }

    /// The address of a node that no disturbance kills.
    pub fn entry(&self) -> String {
        crate::cluster_tool::address(self.primary(1))
    }

    pub fn primary(&self, shard: usize) -> &TestServer {
        &self.cluster.nodes[self.primaries[shard]]
    }

    /// The total number of keys on the primaries.
    pub fn keys(&self) -> i64 {
        (0..3).map(|shard| self.primary(shard).client().run("DBSIZE").int()).sum()
    }

    /// Carries out one disturbance, and waits until the cluster has settled.
    pub fn disturb(&mut self, disturbance: Disturbance, writers: &Writers, rng: &mut Rng) {
        match disturbance {
            Disturbance::AtomicMove | Disturbance::KeyByKeyMove => {
                let slot = Slot::of(rng.index(TAGS).to_string().as_bytes()).number();
                let from = (0..3).find(|it| owns(self.primary(*it), slot)).expect("an owner");
                let (from, to) = (self.primary(from), self.primary((from + 1 + rng.index(2)) % 3));
                if disturbance == Disturbance::AtomicMove && from.kind() != Kind::Redis {
                    move_atomically(slot, from, to);
                } else {
                    open_slot(slot, from, to);
                    eventually("the slot is empty", || migrate_keys(slot, from, to, 4) == 0);
                    close_slot(slot, from, to);
                }
                let is_known = |node| owner_port(node, slot) == Some(to.port());
                eventually("all nodes know the owner", || self.cluster.nodes.iter().all(is_known));
            }
            Disturbance::Failover => self.promote_replica("CLUSTER FAILOVER", |_| {}),
            Disturbance::Crash => {
                let paused = writers.pause();
                self.await_replica();
                self.cluster.nodes[self.primaries[0]].kill();
                self.promote_replica("CLUSTER FAILOVER TAKEOVER", TestServer::restart);
                drop(paused);
            }
        }
    }

    /// Sends `command` to the replica. Calls `then` with the old primary once all primaries know of
    /// the promotion.
    pub fn promote_replica(&mut self, command: &str, then: impl FnOnce(&mut TestServer)) {
        std::mem::swap(&mut self.primaries[0], &mut self.replica);
        ok(self.primary(0), command);
        let is_promoted = |shard| {
            let mut views = nodes_seen_by(self.primary(shard)).into_iter();
            views.any(|view| view.port == self.primary(0).port() && !view.slots.is_empty())
        };
        eventually("the replica is promoted", || (0..3).all(is_promoted));
        then(&mut self.cluster.nodes[self.replica]);
        self.await_replica();
    }

    /// Waits until all nodes know the replica, and it has the writes made before this call.
    pub fn await_replica(&self) {
        let offset = |info: &str| -> Option<u64> {
            info.lines().find_map(|line| line.strip_prefix("master_repl_offset:")?.parse().ok())
        };
        let replication = |node: &TestServer| node.client().run("INFO replication").text();
        let replica = &self.cluster.nodes[self.replica];
        let written = replication(self.primary(0));
        let knows_replica = |node| {
            nodes_seen_by(node).iter().any(|it| it.port == replica.port() && it.has_flag("slave"))
        };
        eventually("the replica has caught up", || {
            let info = replication(replica);
            info.contains("master_link_status:up")
                && offset(&info) >= offset(&written)
                && self.cluster.nodes.iter().all(knows_replica)
        });
    }
}

#[track_caller]
pub fn ok(node: &TestServer, command: &str) {
    let reply = node.client().run(command);
    assert!(!reply.is_error(), "{command}: {reply}");
}

/// The port of a slot's owner in the view of `node`.
fn owner_port(node: &TestServer, slot: u16) -> Option<u16> {
    let contains = |range: &String| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        first.parse().is_ok_and(|it: u16| it <= slot)
            && last.parse().is_ok_and(|it: u16| slot <= it)
    };
    nodes_seen_by(node).iter().find(|view| view.slots.iter().any(contains)).map(|view| view.port)
}

pub fn owns(node: &TestServer, slot: u16) -> bool {
    owner_port(node, slot) == Some(node.port())
}

/// Starts a key-by-key migration.
pub fn open_slot(slot: u16, from: &TestServer, to: &TestServer) {
    ok(to, &format!("CLUSTER SETSLOT {slot} IMPORTING {}", from.id()));
    ok(from, &format!("CLUSTER SETSLOT {slot} MIGRATING {}", to.id()));
}

/// Moves up to `count` keys of an open slot; returns how many it found.
pub fn migrate_keys(slot: u16, from: &TestServer, to: &TestServer, count: usize) -> usize {
    let keys = from.client().run(&format!("CLUSTER GETKEYSINSLOT {slot} {count}")).items();
    let port = to.port().to_string();
    let mut command =
        ["MIGRATE", "127.0.0.1", &port, "", "0", "60000", "KEYS"].map(String::from).to_vec();
    command.extend(keys.iter().map(Value::text));
    if !keys.is_empty() {
        let reply = from.client().call(&command);
        assert!(!reply.is_error(), "MIGRATE: {reply}");
    }
    keys.len()
}

/// Ends a key-by-key migration whose keys have all moved.
pub fn close_slot(slot: u16, from: &TestServer, to: &TestServer) {
    let command = format!("CLUSTER SETSLOT {slot} NODE {}", to.id());
    ok(to, &command);
    ok(from, &command);
}

fn move_atomically(slot: u16, from: &TestServer, to: &TestServer) {
    let (node, command) = match from.kind() {
        Kind::Redis88 => (to, format!("CLUSTER MIGRATION IMPORT {slot} {slot}")),
        _ => (from, format!("CLUSTER MIGRATESLOTS SLOTSRANGE {slot} {slot} NODE {}", to.id())),
    };
    // The command is refused while this or an earlier migration runs. It restarts a failed one.
    eventually("the slot has moved", || {
        owns(to, slot) || {
            node.client().run(&command);
            false
        }
    });
}
