//! CLIENT TRACKING with REDIRECT to a client of another gateway.

use support::gateway::{self, client};
use support::{Client, TestServer, eventually};

use super::steps::{cache, replica_of};
use super::{SLOT_A, move_slots};

const MESSAGE: &str = r#"=> ["message", "__redis__:invalidate", "#;

/// A RESP2 subscriber of invalidations, with its ID.
fn subscriber(node: &TestServer) -> (Client, i64) {
    let mut target = client(node);
    let id = target.run("CLIENT ID").int();
    target.check("SUBSCRIBE __redis__:invalidate => 1");
    (target, id)
}

fn reader(node: &TestServer, id: i64, options: &str) -> Client {
    let mut reader = client(node);
    reader.check(&format!("CLIENT TRACKING on REDIRECT {id} {options} => +OK"));
    reader
}

/// Reads the target's messages up to the invalidation of a key, behind any of the whole cache.
fn expect_after_gap(target: &mut Client, key: &str) {
    let mut messages = std::iter::repeat_with(|| target.read().expect("a message").items());
    let keys = messages.find_map(|mut message| message.pop().filter(|keys| !keys.is_null()));
    assert_eq!(keys.expect("a key").to_string(), format!("[\"{key}\"]"));
}

#[test]
fn target_gets_each_shards_invalidations_once_on_any_gateway() {
    let mut nodes = cache(&[]);
    nodes.push(replica_of(&nodes[0]));
    gateway::wait_for_releases(&nodes);
    let mut writer = client(&nodes[2]);
    for (at_target, at_reader, options) in
        [(0, 1, ""), (3, 0, "BCAST"), (3, 3, "BCAST"), (1, 3, "")]
    {
        let (mut target, id) = subscriber(&nodes[at_target]);
        let mut reader = reader(&nodes[at_reader], id, &format!("NOLOOP {options}"));
        reader.check(&format!("CLIENT GETREDIR => {id}\nSET c own => +OK\nMGET a b c => ["));
        for key in ["a", "b", "c"] {
            writer.check(&format!("SET {key} 1 => +OK"));
            target.check(&format!(r#"{MESSAGE}["{key}"]]"#));
        }
        reader.check("MGET a b c => [\nCLIENT TRACKING off => +OK");
        writer.check("MSET a 2 b 2 c 2 => +OK");
        target.check(r#"PING => ["pong", ""]"#);
    }
}

#[test]
fn target_gets_pushes_in_resp3_and_nothing_in_resp2_without_a_subscription() {
    let nodes = cache(&[]);
    let [mut target, mut writer] = [(); 2].map(|()| client(&nodes[0]));
    let mut reader = reader(&nodes[1], target.run("CLIENT ID").int(), "");
    reader.check("GET a => null");
    writer.check("SET a 1 => +OK");
    target.check("GET a => 1\nHELLO 3 => proto");
    reader.check("GET a => 1");
    writer.check("SET a 2 => +OK");
    target.check(r#"=> ["invalidate", ["a"]]"#);
    reader.check("CLIENT TRACKING on GATEWAY-REDIRECT 5 => -ERR syntax");
}

#[test]
fn target_drops_its_cache_after_each_gap() {
    let mut nodes = cache(&[]);
    let mut writer = client(&nodes[0]);
    for options in ["", "BCAST"] {
        let (mut target, id) = subscriber(&nodes[0]);
        let mut reader = reader(&nodes[1], id, options);
        reader.check("GET {a}1 => ");
        nodes[2].kill();
        target.check(&format!("{MESSAGE}(null bulk)]"));
        nodes[2].restart();
        target.check(&format!("{MESSAGE}(null bulk)]"));
        eventually("the shard serves again", || !reader.run("GET {a}1").is_error());
        writer.check("SET {a}1 1 => +OK");
        expect_after_gap(&mut target, "{a}1");
    }
    gateway::wait_for_releases(&nodes);
    let (mut target, id) = subscriber(&nodes[0]);
    let mut staying = reader(&nodes[1], id, "");
    staying.check("GET a => null");
    move_slots(SLOT_A, &nodes[1], "atomic");
    target.check(&format!("{MESSAGE}(null bulk)]"));
    staying.check("GET a => null");
    writer.check("SET a 1 => +OK");
    expect_after_gap(&mut target, "a");

    let (mut target, id) = subscriber(&nodes[0]);
    reader(&nodes[1], id, "").check("GET a => 1");
    target.check(&format!("{MESSAGE}(null bulk)]"));
}

#[test]
fn reader_closes_with_its_targets_gateway_and_stays_if_the_target_leaves() {
    let mut nodes = cache(&[]);
    let (target, id) = subscriber(&nodes[1]);
    let [mut old, mut new] = [(); 2].map(|()| reader(&nodes[0], id, ""));
    new.check("HELLO 3 => proto");
    drop(target);
    new.check(&format!(r#"=> ["tracking-redir-broken", (integer) {id}]"#));
    eventually("the redirect is broken", || {
        old.run("CLIENT TRACKINGINFO").to_string().contains("broken_redirect")
    });
    old.check(&format!("GET b => null\nCLIENT TRACKING on REDIRECT {id} => does not exist"));

    // The gateway closes a subscriber whose channels were on a lost primary.
    let (mut target, id) = subscriber(&nodes[1]);
    let mut reading = reader(&nodes[2], id, "");
    nodes[0].kill();
    assert!(target.is_closed_after_draining() && reading.is_closed_after_draining());

    let mut target = client(&nodes[1]);
    let mut reading = reader(&nodes[2], target.run("CLIENT ID").int(), "");
    nodes[1].kill();
    assert!(reading.is_closed_after_draining());
}
