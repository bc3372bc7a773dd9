//! The order of the parts of the cluster, gateway and server modules.

use crate::Breach;
use crate::source::Source;
use crate::violations::rules_broken;

/// The parts of the cluster module: each imports only those that come before it.
const CLUSTER: &[&str] = &[
    "survival",
    "succession",
    "placement",
    "link",
    "frame",
    "error",
    "topology",
    "security",
    "settings",
    "io",
    "context",
    "gossip",
    "jobs",
    "ownership",
    "shard_bridge",
    "failover",
    "database_moves",
    "migration",
    "admin",
    "machine",
    "balance",
    "autopilot",
];

/// The parts of the gateway module, likewise.
const GATEWAY: &[&str] = &[
    "layout",
    "outages",
    "part",
    "remote",
    "outcome",
    "retry",
    "wait_limit",
    "tracking",
    "pushes",
    "gap",
    "subscriptions",
    "effect",
    "element_set",
    "merge",
    "info",
    "every_node",
    "intersection",
    "scoped",
    "reply",
    "round",
    "framer",
    "link",
    "links",
    "context",
    "steps",
    "plan",
    "router",
    "trunk",
];

/// The parts of the server module, likewise.
const SERVER: &[&str] = &[
    "ticks",
    "process",
    "timer",
    "files",
    "descriptors",
    "net",
    "peer",
    "readiness",
    "memory",
    "snapshot",
    "background",
    "bus_link",
    "replication",
    "snapshot_load",
    "aof",
    "membership",
    "migration",
    "migrate_client",
    "bus",
    "sentinel",
    "autopilot",
    "connection",
    "workers",
    "accept",
    "http",
    "listeners",
    "control",
    "boot",
    "dry_run",
];

/// The parts of its top-level module that a statement in `module` names, by `crate` or by `super`.
/// A name that the top-level module re-exports counts as a part that has no place in the order.
fn named_parts<'a>(statement: &'a str, module: &[&str]) -> Vec<&'a str> {
    let to_root = vec!["super"; module.len() - 1].join("::");
    let from_crate = format!("crate::{}", module[0]);
    let starts = [from_crate.as_str(), to_root.as_str()].into_iter().flat_map(|prefix| {
        let found = statement.match_indices(prefix);
        found.filter(|(at, _)| !statement[..*at].ends_with("::")).map(|(at, it)| at + it.len())
    });
    starts.flat_map(|at| crate::roots(&statement[at..])).filter(|name| *name != "super").collect()
}

pub fn check(source: &Source) -> Vec<Breach> {
    let module = source.module_path();
    let (rule, order, own) = match module[..] {
        ["cluster", own, ..] => ("cluster", CLUSTER, own),
        // The simulator is a test, which drives the whole module.
        ["gateway", own, ..] if own != "simulator" => ("gateway", GATEWAY, own),
        ["server", own, ..] => ("server", SERVER, own),
        _ => return Vec::new(),
    };
    let place = |name: &str| order.iter().position(|known| *known == name);
    let product: String = source.product_lines().map(|(_, line)| line).collect();
    let parts = product.split(';').flat_map(|statement| named_parts(statement, &module));
    parts
        .filter(|name| place(name).is_none() || place(name) > place(own))
        .map(|name| {
            format!("{own} may not import {name}, which is not before it in {rule}'s order")
        })
        .map(|what| source.breach(rule, 1, what))
        .collect()
}

#[test]
fn imports_against_the_order_of_the_cluster_are_found() {
    let broken = |text| rules_broken("src/cluster/gossip/send.rs", text);
    assert_eq!(broken("use super::Bus;\nuse crate::cluster::{context, frame::Body};"), [""; 0]);
    assert_eq!(broken("use crate::cluster::{\n    frame,\n    failover,\n};"), ["cluster"]);
    assert_eq!(broken("use super::super::machine::Machine;"), ["cluster"]);
    assert_eq!(broken("use crate::cluster::Machine;"), ["cluster"]);
    assert_eq!(rules_broken("src/cluster/jobs.rs", "use super::ownership::ByLog;"), ["cluster"]);
}

#[test]
fn imports_against_the_order_of_the_gateway_are_found() {
    let broken = |text| rules_broken("src/gateway/reply.rs", text);
    assert_eq!(
        broken("use super::{merge, part::Payload};\nuse crate::commands::gateway;"),
        [""; 0]
    );
    assert_eq!(broken("use super::round::Round;"), ["gateway"]);
    assert_eq!(broken("use crate::gateway::Context;"), ["gateway"]);
}

#[test]
fn imports_against_the_order_of_the_server_are_found() {
    let broken = |text| rules_broken("src/server/replication/link/mod.rs", text);
    assert_eq!(broken("use super::Order;\nuse crate::server::{net, snapshot::iter};"), [""; 0]);
    assert_eq!(broken("use crate::server::control::ControlLoop;"), ["server"]);
    assert_eq!(broken("fn f() { super::super::bus::open(); }"), ["server"]);
    assert_eq!(broken("use crate::server::DryRun;"), ["server"]);
    assert_eq!(rules_broken("src/server/unlisted.rs", "use super::ticks;"), ["server"]);
}
