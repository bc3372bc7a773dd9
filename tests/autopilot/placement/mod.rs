//! Whole databases: gathering on demand, `redpoll cluster place`, and the tools.

mod faults;
mod gathering;
mod tools;

use support::shards::{info_number, tool};
use support::{Client, eventually};

use super::fleet::Fleet;

/// No node fails by itself, however slow the machine is.
const CACHE: &str = "--profile cache --maxmemory 100mb --gateway-outage-timeout 0 \
    --shutdown-timeout 0 --shutdown-on-sigterm default --cluster-node-timeout 15000";

fn client_in(fleet: &Fleet, database: u8) -> Client {
    let mut client = fleet.client();
    client.check(&format!("SELECT {database} => +OK"));
    client
}

#[track_caller]
fn place(fleet: &Fleet, database: u8, placement: &str) {
    let node = fleet.running().next().expect("a node runs").address();
    let (is_done, text) = tool(&format!("place {node} {database} {placement}"));
    assert!(is_done, "{text}");
}

/// A database's line of INFO, which is empty if it has never been placed.
fn placement(fleet: &Fleet, database: u8) -> String {
    let text = fleet.client().run("INFO placement").text();
    let prefix = format!("placement_db{database}:");
    text.lines().find_map(|line| line.strip_prefix(&prefix)).unwrap_or_default().to_owned()
}

fn is_whole(fleet: &Fleet, database: u8) -> bool {
    placement(fleet, database).starts_with("placement=whole,moving=0")
}

/// Stores the keys `k0`, `k1` and so on, each with its number.
fn fill(client: &mut Client, count: usize) {
    let pairs = (0..count).flat_map(|at| [format!("k{at}"), at.to_string()]);
    let command = Vec::from_iter(["MSET".to_owned()].into_iter().chain(pairs));
    assert!(client.call(&command).is_ok());
}

/// Waits until only the home shard stores keys of a database, hidden ones included.
#[track_caller]
fn wait_until_only_at_home(fleet: &Fleet, database: u8) {
    let name = format!("dbstat_db{database}:");
    eventually("the other shards have deleted their keys", || {
        fleet.shards()[1..].iter().flatten().all(|at| {
            let text = fleet.nodes[*at].client().run("INFO dbstats").text();
            let has_bytes =
                text.contains(&name) && !text.contains(&format!("{name}used_memory=0,"));
            !has_bytes && info_number(&fleet.nodes[*at], "placement_whole_databases") > 0
        })
    });
}
