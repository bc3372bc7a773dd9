//! RENAME in steps: what it refuses before it takes a value, and the rights that it needs.

use support::gateway::{self, client};
use support::{TestServer, eventually};

use super::steps::{STEPWISE, cache, replica_of};
use super::{SLOT_A, on_all, send, wait_for};

/// Waits until a RENAME has probed its destination on this node.
fn wait_for_probe(node: &TestServer) {
    let info = || node.client().run("INFO commandstats").text();
    eventually("the destination has answered", || info().contains("cmdstat_peer|room:calls=1"));
}

#[test]
fn durability_guarantee_keeps_rename_in_one_slot() {
    let nodes = gateway::shards(2, STEPWISE).nodes;
    let mut client = client(&nodes[0]);
    client.check("MSET a 1 b 2 => +OK");
    let reply = client.run("RENAME a b");
    assert!(reply.is_error_of("CROSSSLOT") && !reply.to_string().contains("stepwise"), "{reply}");
}

/// The nodes have the settings of a cache that is shrinking to one shard.
#[test]
fn rename_keeps_its_value_if_no_replica_acknowledges_its_taking() {
    let shrinking = "--profile cache --maxmemory 100mb --autopilot-shards 1 \
        --gateway-outage-timeout 0 --shutdown-on-sigterm default";
    let nodes = gateway::shards(2, &shrinking.split(' ').collect::<Vec<_>>()).nodes;
    let mut client = client(&nodes[0]);
    client.check("SET a session => +OK");
    nodes[1].client().check("EXISTS a => 1\nCONFIG SET min-replicas-ack-timeout 50 => +OK");
    [3, 5].into_iter().for_each(|replica| nodes[replica].pause());
    client.check("RENAME a b => +OK\nGET b => session");
    [3, 5].into_iter().for_each(|replica| nodes[replica].resume());
}

#[test]
fn only_a_key_that_may_be_evicted_leaves_its_slot() {
    let nodes = cache(&[]);
    let mut client = client(&nodes[0]);
    on_all(&nodes, "CONFIG SET maxmemory-policy volatile-lru");
    client.check("SET a 1 => +OK\nRENAME a c => -CROSSSLOT\nRENAME b c => -ERR no such key");
    nodes[0].client().check("CLUSTER INCOMPATIBLE => not-evictable");
    client.check("EXPIRE a 1000 => 1\nRENAME a c => +OK");
    on_all(&nodes, "CONFIG SET maxmemory-policy noeviction");
    client.check("RENAME c a => -CROSSSLOT\nRENAME c {c}1 => +OK\nGET {c}1 => 1");
}

#[test]
fn value_that_cannot_be_carried_or_stored_stays() {
    let nodes = cache(&["--rdbcompression", "no"]);
    let [gateway, destination, source] = &nodes[..] else { panic!("three nodes") };
    let mut client = client(gateway);
    let value = "v".repeat(1_500_000);
    assert!(client.call(&["SET", "a", &value]).is_ok());
    for node in [gateway, destination, source] {
        for (limit, low, high) in [
            ("proto-max-bulk-len", "1mb", "2mb"),
            ("client-query-buffer-limit", "2mb", "4mb"),
            ("client-output-buffer-limit", "normal 1mb 0 0", "normal 4mb 0 0"),
        ] {
            assert!(node.client().call(&["CONFIG", "SET", limit, low]).is_ok());
            let reply = client.try_call(&["RENAME", "a", "c"]);
            assert!(reply.as_ref().is_ok_and(|it| it.is_error_of("OOM")), "{limit}: {reply:?}");
            assert!(node.client().call(&["CONFIG", "SET", limit, high]).is_ok());
            client.check("STRLEN a => 1500000\nRENAME a c => +OK\nRENAME c a => +OK");
        }
    }
    destination.client().check("CONFIG SET maxmemory 1 => +OK");
    client.check("RENAME a c => -OOM\nSET b small => +OK\nRENAME b c => -OOM\nGET b => small");
    assert!(client.run("GET a").text() == value);
}

#[test]
fn value_above_an_eighth_of_maxmemory_is_refused_before_it_evicts() {
    let nodes = cache(&["--maxmemory", "32mb", "--repl-backlog-size", "1mb"]);
    let mut client = client(&nodes[0]);
    // The allocator rounds these sizes up to 3.5 MiB and to 5 MiB.
    client.check("SET {c}other 1 => +OK\nSETRANGE a 3600000 x => 3600001\nRENAME a c => +OK");
    client.check("SETRANGE a 4200000 x => 4200001\nRENAME a c => -OOM RENAME must copy");
    client.check("STRLEN c => 3600001\nGET {c}other => 1");
}

#[test]
fn container_limit_bounds_the_value() {
    let nodes = cache(&["--container-memory-limit", "512mb"]);
    let mut client = client(&nodes[0]);
    let is_measured = |node| node_info(node, "memory_budget_used") != "0";
    eventually("the budgets are on", || nodes.iter().all(is_measured));
    client.check("SETRANGE a 1000000 x => 1000001\nRENAME a c => +OK");
    client.check("SETRANGE c 67108864 x => 67108865\nRENAME c a => -OOM RENAME must copy");
    client.check("STRLEN c => 67108865");
}

fn node_info(node: &TestServer, name: &str) -> String {
    let info = node.client().run("INFO memory").text();
    let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.expect("the field exists").to_owned()
}

#[test]
fn right_to_rename_covers_the_steps_and_nothing_else() {
    let nodes = cache(&[]);
    on_all(&nodes, "ACL SETUSER app on >secret %RW~a %W~b +rename +multi +exec +eval");
    let [mut app, mut admin] = [(); 2].map(|()| client(&nodes[0]));
    admin.check("SET a 1 => +OK");
    app.check("AUTH app secret => +OK\nRENAME a c => -NOPERM\nRENAME a b => +OK");
    app.check("RENAME b a => -NOPERM\nRESTORE a 0 x => -NOPERM");
    for step in ["PEER TAKE a 100", "PEER PUT a 0 x", "PEER ROOM a x"] {
        app.check(&format!("{step} => not available on the gateway"));
        nodes[2].client().check(&format!("{step} => -NOPERM PEER is for"));
    }
    admin.check("GET b => 1");
}

#[test]
fn replicas_and_subscribers_see_a_rename() {
    let nodes = gateway::primaries(STEPWISE).nodes;
    let replicas = [replica_of(&nodes[1]), replica_of(&nodes[2])];
    on_all(&nodes, "CONFIG SET notify-keyspace-events Kg");
    let [mut renaming, mut subscriber] = [(); 2].map(|()| client(&nodes[0]));
    renaming.check("SET a 1 PXAT 9999999999999 => +OK");
    subscriber.check("SUBSCRIBE __keyspace@0__:a => 1");
    renaming.check("RENAME a c => +OK");
    subscriber.check("=> rename_from");
    eventually("the replicas have followed", || {
        replicas.each_ref().map(|it| it.client().run("DBSIZE").int()) == [1, 0]
    });
    replicas[0].client().check("READONLY => +OK\nPEXPIRETIME c => 9999999999999");
}

#[test]
fn destination_that_fills_after_its_probe_still_takes_the_value() {
    let nodes = cache(&[]);
    on_all(&nodes, "CONFIG SET gateway-outage-timeout 0");
    let mut client = client(&nodes[0]);
    client.check("SET c session => +OK");
    nodes[1].pause();
    send(&mut client, "RENAME c a");
    wait_for_probe(&nodes[2]);
    on_all(&nodes[2..], "CONFIG SET maxmemory-policy noeviction maxmemory 1");
    nodes[1].resume();
    client.check("=> +OK\nGET a => session");
}

#[test]
fn rename_that_has_taken_its_value_waits_for_a_shard_although_its_client_has_left() {
    let nodes = cache(&[]);
    on_all(&nodes, "CONFIG SET gateway-outage-timeout 0");
    let [mut leaving, mut other] = [(); 2].map(|()| client(&nodes[0]));
    leaving.check("SET c session => +OK");
    nodes[1].pause();
    send(&mut leaving, "RENAME c a");
    wait_for_probe(&nodes[2]);
    on_all(&nodes[2..], &format!("CLUSTER DELSLOTS {SLOT_A}"));
    nodes[1].resume();
    wait_for(&nodes[0], "gateway_waiting_clients", 1);
    leaving.close_write().expect("an open connection");
    other.check("EXISTS c => (integer) 0");
    on_all(&nodes[2..], &format!("CLUSTER ADDSLOTS {SLOT_A}"));
    leaving.check("=> +OK");
    other.check("GET a => session");
}

/// The destination is on the client's own node in the first run, and on another in the second.
#[test]
fn client_kill_waits_until_a_rename_has_stored_its_value() {
    let nodes = cache(&[]);
    on_all(&nodes, "CONFIG SET gateway-outage-timeout 0");
    for entry in [&nodes[2], &nodes[0]] {
        let [mut victim, mut other] = [(); 2].map(|()| client(entry));
        let id = victim.run("CLIENT ID").int();
        victim.check("DEL a => (integer)\nSET c session => +OK");
        nodes[1].client().check("CLIENT PAUSE 60000 WRITE => +OK");
        send(&mut victim, "RENAME c a");
        wait_for(&nodes[1], "blocked_clients", 1);
        let mut killer = entry.client();
        send(&mut killer, &format!("CLIENT KILL ID {id}"));
        let listed = || entry.client().run(&format!("CLIENT LIST ID {id}")).text();
        eventually("the client is killed", || listed().is_empty());
        nodes[1].client().check("CLIENT UNPAUSE => +OK");
        killer.check("=> (integer) 1");
        other.check("EXISTS c => (integer) 0\nGET a => session");
    }
}
