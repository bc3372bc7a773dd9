//! The gateway, on clusters of processes.

mod all_slots;
mod changes;
mod clients;
mod containment;
mod failures;
mod flushes;
mod incompatible;
mod info;
mod keyless;
mod limits;
mod local_reads;
mod matrix;
mod messages;
mod outages;
mod queues;
mod redirects;
mod relay;
mod renames;
mod replies;
mod routing;
mod splitting;
mod state;
mod steps;
mod stops;
mod tracking;
mod transactions;
mod trunks;
mod upgrade;
mod users;

use support::shards::info_number as number;
use support::shards::{field, tool};
use support::{Client, TestServer, encode, eventually};

#[track_caller]
fn wait_for(node: &TestServer, name: &str, value: u64) {
    eventually(&format!("{name} is {value}"), || number(node, name) == value);
}

/// Sends the commands of these lines in one write, and reads nothing.
fn send(client: &mut Client, lines: &str) {
    let commands = lines.lines().map(|line| encode(&line.split_whitespace().collect::<Vec<_>>()));
    client.send(&commands.collect::<Vec<_>>().concat()).expect("an open connection");
}

fn on_all(nodes: &[TestServer], command: &str) {
    for node in nodes {
        node.client().check(&format!("{command} => +OK"));
    }
}

/// Promotes a replica by a planned failover.
#[track_caller]
fn fail_over(replica: &TestServer) {
    let (is_done, output) = tool(&format!("failover --yes {}", replica.address()));
    assert!(is_done, "{output}");
    assert_eq!(field(replica, "role"), "master");
}

#[track_caller]
fn move_slots(range: &str, to: &TestServer, protocol: &str) {
    let to = to.address();
    let (is_done, output) =
        tool(&format!("reshard {to} --yes --to {to} --range {range} --protocol {protocol}"));
    assert!(is_done, "{output}");
}

/// The slot of the key `a`.
const SLOT_A: &str = "15495";
