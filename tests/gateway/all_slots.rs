//! DBSIZE, KEYS, RANDOMKEY and the flushes while slots move.

use support::gateway::{self, client};
use support::{TestServer, eventually};

use super::{SLOT_A, move_slots, on_all, send, wait_for};

/// Three primaries, whose KEYS cannot run as SCAN.
fn cluster() -> Vec<TestServer> {
    let nodes = gateway::primaries(&[]).nodes;
    on_all(&nodes, "ACL SETUSER default -scan");
    nodes
}

fn set_slot(node: &TestServer, state: &str, other: &TestServer) {
    node.client().check(&format!("CLUSTER SETSLOT {SLOT_A} {state} {} => +OK", other.id()));
}

fn migrate(key: &str, source: &TestServer, target: &TestServer) {
    source.client().check(&format!("MIGRATE 127.0.0.1 {} {key} 0 60000 => +OK", target.port()));
}

#[test]
fn flush_follows_a_slot_that_leaves_a_late_primary() {
    let nodes = cluster();
    let mut client = client(&nodes[1]);
    let [mut source, mut target] = [&nodes[2], &nodes[0]];
    for flush in ["flushdb", "flushall"] {
        client.check("SET a old => +OK");
        // The pause delays the flush as a late packet would. Meanwhile the key reaches the target.
        let mut operator = source.client();
        operator.check("CLIENT PAUSE 3600000 WRITE => +OK");
        send(&mut client, flush);
        eventually("the target has flushed", || {
            target.client().run("INFO commandstats").text().contains(&format!("cmdstat_{flush}:"))
        });
        set_slot(target, "IMPORTING", source);
        target.client().check("ASKING => +OK\nSET a old => +OK");
        set_slot(source, "MIGRATING", target);
        operator.check("CLIENT UNPAUSE => +OK");
        client.check("=> +OK\nEXISTS a => (integer) 0");
        [target, source].into_iter().for_each(|node| set_slot(node, "NODE", target));
        std::mem::swap(&mut source, &mut target);
    }
}

#[test]
fn counts_and_names_wait_for_an_open_slot_and_have_each_key_once() {
    let nodes = cluster();
    let [source, target] = [&nodes[2], &nodes[0]];
    let [mut counter, mut lister, mut other] = [(); 3].map(|()| client(&nodes[1]));
    counter.check("MSET {a}1 1 {a}2 2 => +OK");
    set_slot(target, "IMPORTING", source);
    set_slot(source, "MIGRATING", target);
    migrate("{a}1", source, target);
    send(&mut counter, "DBSIZE");
    send(&mut lister, "KEYS *");
    wait_for(&nodes[1], "gateway_waiting_clients", 2);
    let script = "EVAL return#redis.call('KEYS','{a}*') 1 {a}2";
    let refusal = other.run(script);
    assert!(refusal.to_string().contains("TRYAGAIN Script attempted to list"), "{refusal}");
    migrate("{a}2", source, target);
    other.check("KEYS {b}* => []\nRANDOMKEY => {a}");
    [target, source].into_iter().for_each(|node| set_slot(node, "NODE", target));
    counter.check("=> (integer) 2");
    assert_eq!(lister.read().expect("a reply").items().len(), 2);
    assert_eq!(other.run(script).int(), 2);
}

#[test]
#[ignore = "slow"]
fn counts_are_exact_while_slots_move_in_either_way() {
    const KEYS: usize = 3000;
    let nodes = cluster();
    let mut client = client(&nodes[1]);
    let pairs: Vec<_> = (0..KEYS).map(|number| format!("key:{number} 1")).collect();
    client.check(&format!("MSET {} => +OK", pairs.join(" ")));
    std::thread::scope(|scope| {
        let moving = scope.spawn(|| {
            move_slots("12000-16000", &nodes[0], "atomic");
            move_slots("100-5000", &nodes[2], "atomic");
            move_slots("12000-12050", &nodes[2], "classic");
        });
        while !moving.is_finished() {
            assert_eq!(client.run("DBSIZE").int(), KEYS as i64);
            assert_eq!(client.run("KEYS *").items().len(), KEYS);
        }
    });
}
