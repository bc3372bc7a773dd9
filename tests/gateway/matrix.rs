//! Every command that the gateway accepts, with each node in each kind of trouble. A request must
//! fail if it needs an unavailable shard, and only then.

use redpoll::commands::{Registered, Table};
use redpoll::spec::{Arg, ArgFlags, ArgKind, Flags, Route};
use support::formation::{add_replica, wait_for_full_sync};
use support::gateway::{self, client};
use support::shards::{SINGLE, directives, field};
use support::{TestServer, eventually, set_node_timeout};

use super::keyless::CACHE;
use super::{number, on_all, send};

/// A key of each shard.
const KEYS: [&str; 3] = ["b", "c", "a"];

/// The shards that a command needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Needs {
    Nothing,
    OwnerOfKeys,
    /// The owner of slot 0, where a scan begins.
    OwnerOfCursor,
    FirstPrimary,
    /// All that are not marked FAIL.
    LiveShards,
    AllShards,
}

/// `None` for a command that the gateway refuses, and for a container.
fn needs(command: &Registered) -> Option<Needs> {
    Some(match command.route {
        Route::Refused => return None,
        _ if !command.subcommands.is_empty() && !command.spec.arity.accepts(1) => return None,
        Route::Keys | Route::Split(_) | Route::Watch | Route::ChannelOwners(_) => {
            Needs::OwnerOfKeys
        }
        Route::Scan => Needs::OwnerOfCursor,
        Route::First => Needs::FirstPrimary,
        // With an outage timeout, the gateway subscribes on a node once that is available.
        Route::Subscribe | Route::Unsubscribe => Needs::Nothing,
        Route::AllShards(_) if command.spec.container() == "script" => Needs::LiveShards,
        Route::AllShards(_) | Route::AllSlots(_) => Needs::AllShards,
        // The client that these name may be on any node.
        Route::EveryNode if command.spec.name == "client|kill" => Needs::AllShards,
        Route::EveryNode if command.spec.name == "client|unblock" => Needs::LiveShards,
        Route::Any
        | Route::Answering(_)
        | Route::EveryNode
        | Route::Monitor
        | Route::ClientId
        | Route::Home
        | Route::Session
        | Route::Ignored
        | Route::Ping
        | Route::Reset
        | Route::Reply
        | Route::Info
        | Route::Wait
        | Route::Multi
        | Route::Exec
        | Route::Discard
        | Route::Unwatch
        | Route::Tracking
        | Route::TrackingState
        | Route::Caching => Needs::Nothing,
    })
}

/// Appends the required arguments of a grammar, and an optional key or shard channel.
fn append(grammar: &[Arg], key: &'static str, args: &mut Vec<&'static str>) {
    for arg in grammar {
        let is_key = matches!(arg.kind, ArgKind::Key(_)) || arg.name == "shardchannel";
        if arg.flags.contains(ArgFlags::OPTIONAL) && !is_key {
            continue;
        }
        args.extend(arg.token);
        match arg.kind {
            _ if is_key => args.push(key),
            ArgKind::PureToken => {}
            ArgKind::OneOf => append(&arg.children[..1], key, args),
            ArgKind::Block => append(arg.children, key, args),
            ArgKind::Double => args.push("0.001"),
            _ => args.push("1"),
        }
    }
}

/// Whether a new connection's command is served, which includes an ordinary error, or fails, as
/// `is_served` says.
fn behaves(entry: &TestServer, command: &Registered, key: &'static str, is_served: bool) -> bool {
    const UNAVAILABLE: [&str; 7] =
        ["LOADING", "NOACK", "MASTERDOWN", "CLUSTERDOWN", "TRYAGAIN", "MOVED", "READONLY"];
    let mut args: Vec<_> = command.spec.name.split('|').collect();
    match command.spec.name {
        // A pattern without a wildcard needs only one shard.
        "keys" => args.push("*"),
        _ => append(command.spec.args, key, &mut args),
    }
    while !command.spec.arity.accepts(args.len()) {
        assert!(args.len() < 20, "the grammar contradicts the arity: {args:?}");
        args.push(key);
    }
    match client(entry).try_call(&args) {
        Err(_) => !is_served,
        // If the other shards reject the arguments, their error may come first.
        Ok(reply) if !is_served && needs(command) == Some(Needs::AllShards) => reply.is_error(),
        Ok(reply) => UNAVAILABLE.iter().any(|code| reply.is_error_of(code)) != is_served,
    }
}

/// Sends each command for which `expect` says whether it must be served.
#[track_caller]
fn check(
    entry: &TestServer,
    key: &'static str,
    expect: impl Fn(&Registered, Needs) -> Option<bool>,
) {
    let wrong = Table::get().all().iter().filter_map(|command| {
        let expected = expect(command, needs(command)?)?;
        (!behaves(entry, command, key, expected)).then_some((command.spec.name, expected))
    });
    let wrong: Vec<_> = wrong.collect();
    assert!(wrong.is_empty(), "with the key {key}, whether these must be served: {wrong:?}");
}

fn check_trouble_of(victim: usize) {
    let mut nodes = gateway::primaries(CACHE).nodes;
    set_node_timeout(3_600_000, &nodes);
    let healthy = KEYS[(victim + 1) % 3];
    nodes.rotate_left(victim);
    let check_all = |entry: &TestServer, is_marked: bool| {
        check(entry, KEYS[victim], |_, needs| (needs == Needs::OwnerOfKeys).then_some(false));
        check(entry, healthy, |_, needs| {
            Some(match needs {
                Needs::Nothing | Needs::OwnerOfKeys => true,
                Needs::OwnerOfCursor => victim != 0,
                Needs::FirstPrimary => victim != 0 || is_marked,
                Needs::LiveShards => is_marked,
                Needs::AllShards => false,
            })
        });
    };
    println!("the primary hangs");
    nodes[0].pause();
    check_all(&nodes[2], false);
    println!("the primary is dead");
    nodes[0].kill();
    check_all(&nodes[2], false);
    println!("the primary is marked FAIL");
    set_node_timeout(1000, &nodes[1..]);
    eventually("it is FAIL", || nodes[1..].iter().all(|it| field(it, "cluster_slots_fail") != "0"));
    set_node_timeout(3_600_000, &nodes[1..]);
    check_all(&nodes[2], true);
}

#[test]
fn trouble_of_the_first_primary_fails_only_the_requests_that_need_it() {
    check_trouble_of(0);
}

#[test]
#[ignore = "slow"]
fn trouble_of_the_second_primary_fails_only_the_requests_that_need_it() {
    check_trouble_of(1);
}

#[test]
#[ignore = "slow"]
fn trouble_of_the_third_primary_fails_only_the_requests_that_need_it() {
    check_trouble_of(2);
}

#[test]
#[ignore = "slow"]
fn trouble_of_the_gateways_own_node_fails_no_request() {
    let nodes = gateway::primaries(CACHE).nodes;
    let own = "--min-replicas-to-ack 0 --replica-serve-stale-data no \
        --repl-diskless-load swapdb --repl-timeout 3600 --primaryuser nobody --primaryauth wrong";
    let replica = gateway::node(&directives(&[CACHE, &Vec::from_iter(own.split(' '))].concat()));
    add_replica(&replica, &nodes[2]);
    eventually("the replica knows all slots", || field(&replica, "cluster_slots_ok") == "16384");
    replica.client().check("PING => MASTERDOWN");
    check(&replica, "a", |_, _| Some(true));

    // The primary begins the full sync, and then stalls.
    nodes[2]
        .client()
        .check("SET a 1 => +OK\nCONFIG SET rdb-key-save-delay 2000000000 repl-timeout 3600 => +OK");
    let login =
        ["CONFIG", "SET", "primaryuser", "", "primaryauth", "", "replica-serve-stale-data", "yes"];
    assert!(replica.client().call(&login).is_ok());
    eventually("the replica loads", || number(&replica, "loading") == 1);
    // A flush may end the full sync, so the writes to all shards come last.
    for is_last in [false, true] {
        replica.client().check("PING => LOADING");
        check(&replica, "b", |command, needs| {
            let may_flush = needs == Needs::AllShards && command.flags.contains(Flags::WRITE);
            (may_flush == is_last).then_some(true)
        });
    }
    on_all(&nodes[2..], "CONFIG SET rdb-key-save-delay 0");
}

#[test]
fn replica_of_a_dead_single_shard_serves_the_requests_that_need_no_shard() {
    let plain = ["--min-replicas-to-ack", "0"];
    let [mut primary, replica] =
        [(); 2].map(|()| gateway::node(&directives(&[SINGLE, CACHE, &plain].concat())));
    primary.client().check("CLUSTER ADDSLOTSRANGE 0 16383 => +OK");
    add_replica(&replica, &primary);
    wait_for_full_sync(&replica, &primary);
    replica
        .client()
        .check("CONFIG SET gateway-outage-timeout 1 cluster-node-timeout 3600000 => +OK");
    primary.kill();
    // Only a primary can count replicas.
    check(&replica, "a", |command, needs| {
        Some(needs == Needs::Nothing && command.route != Route::Wait)
    });
    let mut client = client(&replica);
    client.check("ROLE => master\nMULTI => +\nPUBLISH news 1 => +\nEXEC => [(integer) 0]");
    send(&mut client, "PUBLISH news 1\nSET a 1\nPUBLISH news 2\nEVAL return(1) 0");
    for _ in 0..2 {
        client.check("=> (integer) 0\n=> -NOACK This request has had no effect");
    }
    // The replica has flushed its own scripts.
    client.check("SCRIPT FLUSH => -NOACK\nMULTI => +\nSCRIPT FLUSH => +\nEXEC => -NOACK");
    client.check("SCRIPT FLUSH nonsense => -LOADING\nSLOWLOG RESET => -LOADING");
}

#[test]
fn only_these_commands_without_keys_need_a_shard() {
    let names = |wanted: &[Needs]| {
        let all = Table::get().all().iter();
        let found = all.filter(|command| needs(command).is_some_and(|it| wanted.contains(&it)));
        let mut names: Vec<_> = found.map(|command| command.spec.name).collect();
        names.sort_unstable();
        names.join(" ")
    };
    assert_eq!(names(&[Needs::FirstPrimary]), "swapdb");
    assert_eq!(
        names(&[Needs::LiveShards, Needs::AllShards]),
        "client|kill client|unblock commandlog|reset dbsize flushall flushdb function|delete \
         function|flush function|kill function|load function|restore keys memory|purge \
         pubsub|shardchannels randomkey script|flush script|kill slowlog|reset"
    );
}
