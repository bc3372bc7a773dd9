//! Configuration drift: settings, users, functions and versions that differ between nodes.

use std::collections::{BTreeMap, BTreeSet};

use super::{Finding, Kind, list};
use crate::tools::client::Member;
use crate::tools::cluster::databases;
use crate::tools::cluster::settings::{SINGLE_SHARD, Settings};
use crate::tools::cluster::status::{Named, Probed, Status};

/// Parts of the names of settings that are not compared.
const NOT_COMPARED: &[&str] = &[
    // Addresses, paths and hardware, which belong to one node.
    "announce",
    "bind",
    "unixsocket",
    "cpulist",
    "filename",
    "dirname",
    "-file",
    "-dir",
    "syslog-",
    "-threads",
    "rdma-",
    "proc-title",
    // Aliases of settings that are compared.
    "slave",
    "ziplist",
];
/// Full names of settings that are not compared.
const NOT_COMPARED_NAMES: &[&str] = &[
    // Per node.
    "port",
    "tls-port",
    "cluster-port",
    "gateway-port",
    "gateway-tls-port",
    "http-port",
    "http-allowed-hosts",
    "dir",
    "aclfile",
    "logfile",
    "pidfile",
    "daemonize",
    "supervised",
    "availability-zone",
    "autopilot-host",
    "autopilot-seeds",
    "replicaof",
    "replica-priority",
    "socket-mark-id",
    "cluster-replica-no-failover",
    // Compared as the password of the default user.
    "requirepass",
    // Compared by the settings that it selects.
    "profile",
    // A difference is an error, and has its own finding.
    super::databases::SHARES,
    // Aliases.
    "primaryauth",
    "primaryuser",
    "lua-time-limit",
    "commandlog-execution-slower-than",
    "commandlog-slow-execution-max-len",
];
/// Parts of the names of settings whose defaults depend on the product. They are compared only
/// between nodes of one product.
const PRODUCT_SPECIFIC: &[&str] = &[
    "lazy",
    "log-format",
    "hide-user-data",
    "repl-backlog-size",
    "jemalloc",
    "locale-collate",
    "defrag",
    "tls-auto-reload-interval",
];
/// Parts of the names of settings whose values are never printed, including those of modules.
const SECRET: &[&str] = &["auth", "pass", "secret", "token", "seed", "credential"];

/// A node and its status.
pub(in crate::tools::cluster) type Subject<'a> = (&'a Member, &'a Status);

/// The differences between these nodes, all of them warnings.
pub(in crate::tools::cluster) fn examine(nodes: &[Subject<'_>]) -> Vec<Finding> {
    let mut found = versions(nodes);
    settings(nodes, &mut found);
    let remedy = "users are not replicated: run ACL SETUSER on every node, for example with \
                  `call`, or under the autopilot once on a gateway";
    definitions("user", "users", &probed(nodes, |status| &status.users), remedy, &mut found);
    // Replicas get their functions from their primaries.
    let primaries: Vec<Subject<'_>> =
        nodes.iter().filter(|(member, _)| member.is_primary()).copied().collect();
    let libraries = probed(&primaries, |status| &status.functions);
    let remedy = "run FUNCTION LOAD REPLACE on every primary, for example with `call`";
    definitions("function library", "functions", &libraries, remedy, &mut found);
    found
}

/// Lists the nodes of each version if they run different products. Mixed clusters are supported,
/// so this is a note and not a finding.
pub(in crate::tools::cluster) fn mixed_products(nodes: &[Subject<'_>]) -> Option<String> {
    let products: BTreeSet<&str> = nodes.iter().filter_map(product).collect();
    let versions = by_value(nodes.iter().filter_map(version));
    (products.len() > 1).then(|| format!("versions differ between products: {}", show(&versions)))
}

fn product((_, status): &Subject<'_>) -> Option<&'static str> {
    Some(status.info.as_ref().ok()?.product().0)
}

fn version((member, status): &Subject<'_>) -> Option<(String, String)> {
    let (product, version) = status.info.as_ref().ok()?.product();
    Some((member.name(), format!("{product} {version}")))
}

fn versions(nodes: &[Subject<'_>]) -> Vec<Finding> {
    let differences = by_product(nodes).into_iter().filter_map(|nodes| {
        let holders = by_value(nodes.iter().filter_map(version));
        let what = format!("versions differ: {}", show(&holders));
        (holders.len() > 1).then(|| Kind::Drift.warning(what, "complete the upgrade"))
    });
    differences.collect()
}

fn by_product<'a>(nodes: &[Subject<'a>]) -> Vec<Vec<Subject<'a>>> {
    let mut products: BTreeMap<_, Vec<Subject<'a>>> = BTreeMap::new();
    nodes.iter().for_each(|node| products.entry(product(node)).or_default().push(*node));
    products.into_values().collect()
}

fn settings(nodes: &[Subject<'_>], found: &mut Vec<Finding>) {
    let all = probed(nodes, |status| &status.settings);
    found.extend(not_checked("settings", &all));
    let together = vec![nodes.to_vec()];
    let apart = by_product(nodes);
    let known = || nodes.iter().filter_map(|(_, status)| status.settings());
    let has_databases = known().any(|settings| settings.is_on(SINGLE_SHARD));
    let names: BTreeSet<&str> = known().flat_map(Settings::names).collect();
    for name in names.into_iter().filter(|name| *name != "databases" || has_databases) {
        let is_in = |parts: &[&str]| parts.iter().any(|part| name.contains(part));
        if is_in(NOT_COMPARED) || NOT_COMPARED_NAMES.contains(&name) {
            continue;
        }
        for nodes in if is_in(PRODUCT_SPECIFIC) { &apart } else { &together } {
            // Nodes that do not have the setting are left out of the comparison.
            let holders = by_value(nodes.iter().filter_map(|(member, status)| {
                Some((member.name(), setting_value(name, status.settings()?.get(name)?)))
            }));
            if holders.len() > 1 {
                let is_secret = is_in(SECRET) || name.ends_with("key");
                let values =
                    if is_secret { show_masked("value", &holders) } else { show(&holders) };
                let remedy = match name {
                    databases::SETTING => {
                        "give all nodes the same value: a node refuses requests and migrations \
                         for a database that it does not serve"
                    }
                    "cluster-bus-port-protected-mode" => {
                        "give all nodes `yes`: `no` leaves the bus open to hosts that prove no \
                         secret or certificate"
                    }
                    _ => "if that is not intended, use CONFIG SET and CONFIG REWRITE",
                };
                found
                    .push(Kind::Drift.warning(format!("setting {name} differs: {values}"), remedy));
            }
        }
    }
}

/// A value in a form that does not depend on the product.
fn setting_value(name: &str, value: &str) -> String {
    match name {
        _ if value.is_empty() => NOT_SET.to_owned(),
        "notify-keyspace-events" => value.chars().collect::<BTreeSet<_>>().into_iter().collect(),
        "client-output-buffer-limit" => value.replace("slave", "replica"),
        _ => value.to_owned(),
    }
}

/// Compares users or function libraries, without printing their definitions.
fn definitions(
    noun: &str,
    aspect: &str,
    nodes: &[(String, &Probed<Named>)],
    remedy: &str,
    found: &mut Vec<Finding>,
) {
    found.extend(not_checked(aspect, nodes));
    for name in names(nodes) {
        let holders = by_value(nodes.iter().filter_map(|(node, named)| {
            let definition = named.as_ref().ok()?.get(name).map_or(MISSING, String::as_str);
            Some((node.clone(), definition.to_owned()))
        }));
        if holders.len() > 1 {
            let what = format!("{noun} {name} differs: {}", show_masked("definition", &holders));
            found.push(Kind::Drift.warning(what, remedy));
        }
    }
}

pub(super) const NOT_SET: &str = "not set";
const MISSING: &str = "missing";

fn probed<'a, T>(
    nodes: &[Subject<'a>],
    part: fn(&Status) -> &Probed<T>,
) -> Vec<(String, &'a Probed<T>)> {
    nodes.iter().map(|&(member, status)| (member.name(), part(status))).collect()
}

fn names<'a>(nodes: &[(String, &'a Probed<Named>)]) -> BTreeSet<&'a str> {
    let known = nodes.iter().filter_map(|&(_, named)| named.as_ref().ok());
    known.flat_map(|named| named.keys().map(String::as_str)).collect()
}

fn not_checked<T>(aspect: &str, nodes: &[(String, &Probed<T>)]) -> Option<Finding> {
    let failures =
        nodes.iter().filter_map(|(node, named)| Some((node.clone(), named.as_ref().err()?)));
    Finding::not_checked(aspect, failures)
}

/// Each value with the nodes that have it, the most common value first.
type NodesByValue = Vec<(String, Vec<String>)>;

pub(super) fn by_value(values: impl Iterator<Item = (String, String)>) -> NodesByValue {
    let mut holders = NodesByValue::new();
    for (node, value) in values {
        match holders.iter_mut().find(|(known, _)| *known == value) {
            Some((_, nodes)) => nodes.push(node),
            None => holders.push((value, vec![node])),
        }
    }
    holders.sort_by_key(|(_, nodes)| std::cmp::Reverse(nodes.len()));
    holders
}

pub(super) fn show(holders: &NodesByValue) -> String {
    let parts = holders.iter().map(|(value, nodes)| format!("{value} on {}", list(nodes)));
    parts.collect::<Vec<_>>().join("; ")
}

/// Like [`show`], with a number in place of each value.
fn show_masked(noun: &str, holders: &NodesByValue) -> String {
    let mut numbers = 1..;
    let masked = holders.iter().map(|(value, nodes)| match value.as_str() {
        NOT_SET | MISSING => (value.clone(), nodes.clone()),
        _ => (format!("{noun} {}", numbers.next().unwrap_or(0)), nodes.clone()),
    });
    show(&masked.collect())
}
