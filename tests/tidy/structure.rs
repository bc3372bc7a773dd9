//! Rules on the structure inside the cluster module: the order of its parts, and the one writer of
//! each field of its `Standing`.

use crate::Breach;
use crate::source::{Source, words};
use crate::violations::rules_broken;

/// The parts of the cluster module: each imports only those that come before it.
const CLUSTER: &[&str] = &[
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
    "migration",
    "admin",
    "machine",
    "balance",
    "autopilot",
];

/// Each field of the cluster's `Standing`, and the only place outside `context/` that may name it.
const STANDING: &[(&str, &str)] = &[
    ("state", "src/cluster/failover/health.rs"),
    ("step_down", "src/cluster/failover/manual.rs"),
    ("is_unconfirmed", "src/cluster/failover/lease.rs"),
    ("given", "src/cluster/jobs.rs"),
    ("slot_state", "src/cluster/ownership/by_log/"),
    ("member", "src/cluster/shard_bridge/"),
];

/// The parts of the cluster module that a statement in `module` names, by `crate` or by `super`. A
/// name that the cluster module re-exports counts as a part that is not in `CLUSTER`.
fn named_parts<'a>(statement: &'a str, module: &[&str]) -> Vec<&'a str> {
    let to_root = vec!["super"; module.len() - 1].join("::");
    let starts = ["crate::cluster", to_root.as_str()].into_iter().flat_map(|prefix| {
        let found = statement.match_indices(prefix);
        found.filter(|(at, _)| !statement[..*at].ends_with("::")).map(|(at, it)| at + it.len())
    });
    starts.flat_map(|at| crate::roots(&statement[at..])).filter(|name| *name != "super").collect()
}

pub fn check(source: &Source) -> Vec<Breach> {
    let module = source.module_path();
    let ["cluster", own, ..] = module[..] else { return Vec::new() };
    let place = |name: &str| CLUSTER.iter().position(|known| *known == name);
    let product: String = source.product_lines().map(|(_, line)| line).collect();
    let parts = product.split(';').flat_map(|statement| named_parts(statement, &module));
    let mut breaches: Vec<Breach> = parts
        .filter(|name| place(name).is_none() || place(name) > place(own))
        .map(|name| format!("{own} may not import {name}, which is not before it in CLUSTER"))
        .map(|what| source.breach("cluster", 1, what))
        .collect();
    for (number, line) in source.product_lines().filter(|_| own != "context") {
        let names: Vec<&str> = words(line).map(|(_, word)| word).collect();
        for (field, writer) in STANDING.iter().filter(|(_, writer)| !source.is_under(&[writer])) {
            if names.windows(2).any(|pair| pair == ["standing", field]) {
                let what = format!("{field} belongs to {writer}: read it through the context");
                breaches.push(source.breach("standing", number, what));
            }
        }
    }
    breaches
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
fn a_second_writer_of_the_standing_is_found() {
    let broken = |path| rules_broken(path, "cx.standing.given.clear();");
    assert_eq!(broken("src/cluster/jobs.rs"), [""; 0]);
    assert_eq!(broken("src/cluster/migration/grant.rs"), ["standing"]);
}
