//! Routing tests: the checks of `decide`, in order, and each error text.

use super::*;
use crate::base::{Millis, Rng};
use crate::cluster::io::Input;
use crate::cluster::machine::Machine;
use crate::cluster::nodes_conf;
use crate::cluster::settings::{EndpointType, Settings};
use crate::cluster::state::Why;

const WRITE: RoutingFlags = RoutingFlags::WRITE;
const READ: RoutingFlags = RoutingFlags::empty();
const SHARD: RoutingFlags = RoutingFlags::PUBSUB_SHARD;
const MIGRATE: RoutingFlags = RoutingFlags::MIGRATE.union(WRITE);
const PLAIN: ClientRouting =
    ClientRouting { asking: false, readonly: false, audience: Audience::internal(false) };
const ASKING: ClientRouting = ClientRouting { asking: true, ..PLAIN };
const READONLY: ClientRouting = ClientRouting { readonly: true, ..PLAIN };

/// This node (a) is a primary and owns 0-99, b owns 100-199, c replicates b, and 200 is unassigned.
/// 5 is migrating to b, and 105 is importing from b.
fn primary() -> ClusterView {
    view("myself,master", "-", "0-99 [5->-{b}] [105-<-{b}]", &Settings::default())
}

/// This node replicates b, the owner of 100-199.
fn replica() -> ClusterView {
    view("myself,slave", "{b}", "", &Settings::default())
}

fn view(flags: &str, primary: &str, slots: &str, settings: &Settings) -> ClusterView {
    let text = format!(
        "{{a}} 10.0.0.1:6379@16379 {flags} {primary} 0 0 1 connected {slots}\n\
         {{b}} 10.0.0.2:6380@16380,b.example,tls-port=7380 master - 0 0 2 connected 100-199\n\
         {{c}} ::1:6381@16381 slave {{b}} 0 0 2 connected\n\
         {{d}} 10.0.0.4:6382@16382 master - 0 0 3 connected 300\n"
    );
    let text = ["a", "b", "c", "d"]
        .iter()
        .fold(text, |text, name| text.replace(&format!("{{{name}}}"), &name.repeat(40)));
    let saved = nodes_conf::parse(&text, Millis(1), false).expect("a valid file");
    let settings = Settings { require_full_coverage: false, ..settings.clone() };
    let mut machine = Machine::new(settings, saved, Rng::from_seed(1), Millis(1));
    for now in [1, 2_002] {
        machine.step(Millis(now), Input::Tick, &mut Vec::new());
    }
    machine.view()
}

fn down(mut view: ClusterView) -> ClusterView {
    view.state = State::Down(Why::Uncovered);
    view
}

fn keys(present: usize, missing: usize) -> KeyPresence {
    KeyPresence { distinct: present + missing, present, missing }
}

/// The decision as the text a client sees; `serve` if it is served.
fn reply(
    view: &ClusterView,
    slots: &[u16],
    command: RoutingFlags,
    client: ClientRouting,
    keys: KeyPresence,
) -> String {
    let slots = slots.iter().map(|number| Slot::new(*number).expect("a slot"));
    match decide(view, slots, command, client, || keys) {
        Ok(()) => "serve".to_owned(),
        Err(refusal) => refusal.to_string(),
    }
}

#[test]
fn keys_owners_and_slots() {
    let view = primary();
    let none = KeyPresence::default();
    assert_eq!(reply(&view, &[], WRITE, PLAIN, none), "serve");
    assert_eq!(reply(&down(view.clone()), &[], WRITE, PLAIN, none), "serve");
    assert_eq!(reply(&view, &[200], READ, PLAIN, none), "CLUSTERDOWN Hash slot not served");
    assert_eq!(reply(&view, &[200, 1], READ, PLAIN, none), "CLUSTERDOWN Hash slot not served");
    let cross = "CROSSSLOT Keys in request don't hash to the same slot";
    assert_eq!(reply(&view, &[1, 1, 2], READ, PLAIN, none), cross);
    assert_eq!(reply(&view, &[1, 200], READ, PLAIN, none), cross);
    assert_eq!(reply(&down(view), &[1, 2], READ, PLAIN, none), cross);
}

#[test]
fn a_cluster_that_is_down() {
    let none = KeyPresence::default();
    let mut strict = down(primary());
    let mut lenient = down(primary());
    strict.allow_pubsubshard_when_down = false;
    lenient.allow_reads_when_down = true;
    let is_down = "CLUSTERDOWN The cluster is down";
    assert_eq!(reply(&strict, &[1], SHARD, PLAIN, none), is_down);
    assert_eq!(reply(&down(primary()), &[1], SHARD, PLAIN, none), "serve");
    assert_eq!(reply(&down(primary()), &[1], READ, PLAIN, none), is_down);
    assert_eq!(reply(&down(primary()), &[1], WRITE, PLAIN, none), is_down);
    assert_eq!(reply(&lenient, &[1], READ, PLAIN, none), "serve");
    let reads_only = "CLUSTERDOWN The cluster is down and only accepts read commands";
    assert_eq!(reply(&lenient, &[1], WRITE, PLAIN, none), reads_only);
    // EXEC has no write flag of its own, so writes queued before the cluster went down still run.
    assert_eq!(reply(&lenient, &[1], RoutingFlags::QUEUED_WRITE, PLAIN, none), "serve");
}

#[test]
fn a_migrating_slot() {
    let view = primary();
    let again = "TRYAGAIN Multiple keys request during rehashing of slot";
    assert_eq!(reply(&view, &[5], MIGRATE, PLAIN, keys(0, 1)), "serve");
    assert_eq!(reply(&view, &[5, 5], WRITE, PLAIN, keys(1, 1)), again);
    assert_eq!(reply(&view, &[5], WRITE, PLAIN, keys(0, 1)), "ASK 5 10.0.0.2:6380");
    assert_eq!(reply(&view, &[5, 5], READ, PLAIN, keys(0, 2)), "ASK 5 10.0.0.2:6380");
    assert_eq!(reply(&view, &[5, 5], READ, PLAIN, keys(2, 0)), "serve");
    assert_eq!(reply(&view, &[5], SHARD, PLAIN, keys(0, 1)), "serve");
    // Only the slot that is marked MIGRATING gets an ASK redirect.
    assert_eq!(reply(&view, &[6], READ, PLAIN, keys(0, 1)), "serve");
}

#[test]
fn an_importing_slot() {
    let view = primary();
    let again = "TRYAGAIN Multiple keys request during rehashing of slot";
    let moved = "MOVED 105 10.0.0.2:6380";
    assert_eq!(reply(&view, &[105], MIGRATE, PLAIN, keys(0, 1)), "serve");
    assert_eq!(reply(&view, &[105, 105], READ, ASKING, keys(1, 1)), again);
    assert_eq!(reply(&view, &[105], READ, ASKING, keys(0, 1)), "serve");
    assert_eq!(reply(&view, &[105, 105], READ, ASKING, keys(2, 0)), "serve");
    let same_key_twice = KeyPresence { distinct: 1, present: 0, missing: 2 };
    assert_eq!(reply(&view, &[105, 105], READ, ASKING, same_key_twice), "serve");
    assert_eq!(reply(&view, &[105], RoutingFlags::ASKING | WRITE, PLAIN, keys(0, 1)), "serve");
    assert_eq!(reply(&view, &[105], SHARD, ASKING, keys(0, 1)), "serve");
    assert_eq!(reply(&view, &[105], WRITE, PLAIN, keys(1, 0)), moved);
    // ASKING has no effect on a slot that is not IMPORTING.
    assert_eq!(reply(&view, &[106], READ, ASKING, keys(1, 0)), "MOVED 106 10.0.0.2:6380");
}

#[test]
fn slots_of_this_node_its_primary_and_other_nodes() {
    let none = KeyPresence::default();
    let view = replica();
    let moved = "MOVED 100 10.0.0.2:6380";
    assert_eq!(reply(&view, &[100], READ, READONLY, none), "serve");
    assert_eq!(reply(&view, &[100], READ, PLAIN, none), moved);
    assert_eq!(reply(&view, &[100], WRITE, READONLY, none), moved);
    assert_eq!(reply(&view, &[100], RoutingFlags::QUEUED_WRITE, READONLY, none), moved);
    assert_eq!(reply(&view, &[100], SHARD, PLAIN, none), "serve");
    assert_eq!(reply(&view, &[300], READ, READONLY, none), "MOVED 300 10.0.0.4:6382");

    assert_eq!(reply(&primary(), &[7], WRITE, PLAIN, none), "serve");
    assert_eq!(reply(&primary(), &[100], READ, READONLY, none), moved);
}

#[test]
fn keys_are_looked_up_only_while_a_slot_is_open() {
    let untouched = || -> KeyPresence { panic!("looked up") };
    let slot = |number| Slot::new(number).expect("a slot");
    assert!(decide(&primary(), [slot(7)], WRITE, ASKING, untouched).is_ok());
    assert!(decide(&primary(), [slot(100)], WRITE, ASKING, untouched).is_err());
    let simply: Vec<u16> = [5, 7, 100, 105, 200]
        .into_iter()
        .filter(|number| primary().is_simply_mine(slot(*number)))
        .collect();
    assert_eq!(simply, [7]);
}

#[test]
fn endpoints_follow_the_preference_and_ports_the_client() {
    let of = |preferred| {
        let settings = Settings { preferred_endpoint_type: preferred, ..Settings::default() };
        view("myself,master", "-", "0-99", &settings)
    };
    let none = KeyPresence::default();
    let tls = ClientRouting { audience: Audience::internal(true), ..PLAIN };
    let host = of(EndpointType::Hostname);
    assert_eq!(reply(&host, &[100], READ, PLAIN, none), "MOVED 100 b.example:6380");
    assert_eq!(reply(&host, &[300], READ, PLAIN, none), "MOVED 300 ?:6382");
    assert_eq!(reply(&of(EndpointType::Unknown), &[100], READ, PLAIN, none), "MOVED 100 :6380");
    assert_eq!(reply(&of(EndpointType::Ip), &[100], READ, tls, none), "MOVED 100 10.0.0.2:7380");
    // A redirect to a node without a TLS port names its plain port.
    assert_eq!(reply(&of(EndpointType::Ip), &[300], READ, tls, none), "MOVED 300 10.0.0.4:6382");
}
