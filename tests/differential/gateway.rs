//! Servers under test (subjects) behind a gateway. The routes in the command table decide which
//! requests can be compared with the oracle.

use std::io;

use redpoll::base::Slot;
use redpoll::base::number::parse_i64;
use redpoll::commands::{Registered, Table};
use redpoll::spec::{Flags, Route};
use support::formation::{add_replica, wait_for_full_sync};
use support::{Client, Oracle, TestCluster, TestServer, Value, gateway, shards};

use crate::differential::pair::Pair;

/// A hash tag for each of three shards.
pub const TAGS: [&str; 3] = ["{b}", "{c}", "{a}"];
const DEBUG: [&str; 2] = ["--enable-debug-command", "yes"];

/// The cluster of a subject whose clients use its gateway port.
pub struct Cluster {
    /// The other nodes, beginning with the first primary.
    pub others: Vec<TestServer>,
    /// With several shards, the hash tag of the current script's transactions.
    pub tag: Option<&'static str>,
    /// If clients use the reference's gateway too, that cluster's other nodes.
    pub reference_others: Vec<TestServer>,
}

/// The primary and the replica of a declared single shard.
pub fn single_shard(start: impl Fn(&[&str]) -> TestServer) -> Vec<TestServer> {
    let plain = ["--min-replicas-to-ack", "0"];
    let directives =
        shards::directives(&[shards::SINGLE, &plain, &DEBUG, &["--worker-threads", "1"]].concat());
    let [primary, replica] = [(); 2].map(|()| start(&directives));
    assert!(primary.client().run("CLUSTER ADDSLOTSRANGE 0 16383").is_ok());
    add_replica(&replica, &primary);
    wait_for_full_sync(&replica, &primary);
    support::wait_until_up(&[&primary, &replica]);
    vec![primary, replica]
}

/// A standalone oracle, and the gateway of a replica in a declared single shard.
pub fn on_replica(oracle: Oracle) -> Option<Pair> {
    let reference = oracle.start(&DEBUG)?;
    let mut others = single_shard(gateway::node);
    let mut pair = Pair::of(oracle, reference, others.remove(1));
    pair.cluster = Some(Cluster { others, tag: None, reference_others: Vec::new() });
    Some(pair)
}

/// An oracle that is a cluster of one node, and the gateway of the second of three primaries.
pub fn on_three_shards(oracle: Oracle) -> Option<Pair> {
    drop(oracle.start(&[])?);
    let reference = TestCluster::of(&[oracle.kind()]).nodes.remove(0);
    let mut others = gateway::primaries(&[]).nodes;
    let mut pair = Pair::of(oracle, reference, others.remove(1));
    pair.cluster = Some(Cluster { others, tag: Some(TAGS[0]), reference_others: Vec::new() });
    Some(pair)
}

/// One side of a pair: the port for clients, and the own ports of the nodes behind it.
#[derive(Clone)]
pub struct Endpoint {
    pub port: u16,
    /// The first primary comes first, and the node with `port` last.
    pub nodes: Vec<u16>,
    /// Whether either side of the pair is a gateway. Its restrictions then apply to both sides.
    pub is_restricted: bool,
}

impl Endpoint {
    pub fn client(&self) -> Client {
        Client::connect(self.port)
    }

    /// Whether a request must go to the nodes' own ports, as CONFIG SET must.
    pub fn is_for_nodes<A: AsRef<[u8]>>(&self, args: &[A]) -> bool {
        self.is_restricted && command(args).is_some_and(|it| it.route == Route::Refused)
    }

    /// Sends a request through `client`, or to every node if the gateway refuses the command.
    /// Returns the first reply.
    pub fn call<A: AsRef<[u8]>>(&self, client: &mut Client, args: &[A]) -> io::Result<Value> {
        if self.is_for_nodes(args) { self.call_nodes(args) } else { client.try_call(args) }
    }

    /// Sends a request to every node, and returns the first reply.
    pub fn call_nodes<A: AsRef<[u8]>>(&self, args: &[A]) -> io::Result<Value> {
        let replies = self.nodes.iter().map(|port| Client::try_connect(*port)?.try_call(args));
        Ok(replies.collect::<io::Result<Vec<_>>>()?.remove(0))
    }
}

fn command<A: AsRef<[u8]>>(args: &[A]) -> Option<&'static Registered> {
    let table = Table::get();
    let name = args.first()?.as_ref();
    let found = table.find(name)?;
    args.get(1).and_then(|name| table.find_subcommand(found, name.as_ref())).or(Some(found))
}

/// Whether a request selects a database that only a standalone server has by default.
fn selects_unserved_database<A: AsRef<[u8]>>(command: &Registered, args: &[A]) -> bool {
    let number = args.get(1).and_then(|number| parse_i64(number.as_ref()));
    command.flags.contains(Flags::SELECTS) && matches!(number, Some(1..16))
}

/// Selects the requests that one connection may send. The default is for a single shard.
#[derive(Default)]
pub struct Filter {
    /// As in [`Cluster`].
    tag: Option<&'static str>,
    is_nested: bool,
    /// The reference is a gateway too, so requests that span slots can be compared.
    spans_slots: bool,
}

impl Filter {
    /// The filter for a new connection, or for the calls of a script. `None` without a gateway.
    pub fn of(pair: &Pair, is_script: bool) -> Option<Filter> {
        pair.cluster.as_ref().map(|cluster| Filter {
            tag: cluster.tag,
            is_nested: is_script,
            spans_slots: !cluster.reference_others.is_empty(),
        })
    }

    /// Whether the gateway offers the connection's next request, whatever its keys.
    pub fn offers<A: AsRef<[u8]>>(&mut self, args: &[A]) -> bool {
        let Some(command) = command(args) else { return true };
        match (command.route, args.len()) {
            (Route::Multi, 1) => self.is_nested = true,
            (Route::Exec, _) | (Route::Discard | Route::Reset, 1) => self.is_nested = false,
            _ => {}
        }
        let is_nested = self.is_nested && !command.flags.contains(Flags::NOT_QUEUED);
        match command.route {
            // `Endpoint::call` takes these to the nodes.
            Route::Refused => command.flags.contains(Flags::ADMIN) && !is_nested,
            Route::AllShards(_)
            | Route::AllSlots(_)
            | Route::Answering(_)
            | Route::ChannelOwners(_)
            | Route::Scan
            | Route::Info => !is_nested || self.tag.is_none(),
            // The oracle would stay in database 0, but the gateway's client would have none.
            Route::Session if self.tag.is_some() && selects_unserved_database(command, args) => {
                false
            }
            Route::Session
            | Route::Subscribe
            | Route::Unsubscribe
            | Route::Tracking
            | Route::Reply
            | Route::Monitor => !is_nested,
            // The oracle has no replica to count.
            Route::Wait | Route::Ignored => false,
            _ => true,
        }
    }

    /// Like [`Filter::offers`], but with several shards it also rejects transactions and split
    /// commands that span slots. The `oracle` finds the keys.
    pub fn admits(&mut self, args: &[Vec<u8>], oracle: &mut Client) -> bool {
        if !self.offers(args) {
            return false;
        }
        let (Some(tag), Some(command)) = (self.tag, command(args)) else { return true };
        let needs_tag = self.is_nested || command.route == Route::Watch;
        if self.spans_slots
            || !command.has_keys
            || !(needs_tag
                || matches!(command.route, Route::Split(_) | Route::Subscribe | Route::Unsubscribe))
        {
            return true;
        }
        let mut slots = Vec::from_iter(needs_tag.then(|| Slot::of(tag.as_bytes())));
        match oracle.call(&[&[b"COMMAND".to_vec(), b"GETKEYS".to_vec()], args].concat()) {
            Value::Array(keys) => slots.extend(keys.iter().map(|key| match key {
                Value::Bulk(key) => Slot::of(key),
                other => panic!("{other} is no key"),
            })),
            _ if matches!(command.route, Route::Subscribe | Route::Unsubscribe) => {
                slots.extend(args[1..].iter().map(|channel| Slot::of(channel)));
            }
            // A shard channel, or the first key of a malformed request.
            _ => slots.extend(args.get(1).map(|key| Slot::of(key))),
        }
        slots.iter().all(|slot| *slot == slots[0])
    }
}

/// Normalizes the cross-slot and database errors, to which a multi-shard gateway adds advice.
pub fn without_remedies(reply: Value) -> Value {
    const CROSS_SLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";
    const DATABASE: [&str; 5] = [
        "ERR This cluster has only database 0",
        "ERR DB index is out of range",
        "ERR SELECT is not allowed in cluster mode",
        "ERR SWAPDB is not allowed in cluster mode",
        "ERR MOVE is not allowed in cluster mode",
    ];
    match reply {
        Value::Array(items) => Value::Array(items.into_iter().map(without_remedies).collect()),
        _ if reply.is_error_of(CROSS_SLOT) => Value::Error(CROSS_SLOT.into()),
        _ if DATABASE.iter().any(|it| reply.is_error_of(it)) => Value::Error(DATABASE[0].into()),
        _ => reply,
    }
}

#[test]
fn filter_leaves_out_only_what_the_gateway_refuses() {
    let lines = "SELECT 0,DBSIZE,MULTI,CLIENT REPLY OFF,GET a,SELECT 1,KEYS *,SAVE,EXEC,SELECT 2";
    let left_out = |tag| {
        let mut filter = Filter { tag, ..Filter::default() };
        let lines = lines.split(',').filter(|it| !filter.offers(&Vec::from_iter(it.split(' '))));
        lines.collect::<Vec<_>>()
    };
    assert_eq!(left_out(None), ["CLIENT REPLY OFF", "SELECT 1", "SAVE"]);
    assert_eq!(
        left_out(Some(TAGS[0])),
        ["CLIENT REPLY OFF", "SELECT 1", "KEYS *", "SAVE", "SELECT 2"]
    );
}
