//! Rules on the structure inside a module: the order of its parts, the number of files that
//! implement one type, and the one writer of each field of the cluster's `Standing`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use crate::source::{Source, words};
use crate::violations::rules_broken;
use crate::{Breach, repository_files, root};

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

/// The most files that may implement one type. A type that needs more has several responsibilities.
const IMPL_FILES_MAX: usize = 8;

/// Types in more files than that, as `(top-level module, type, files)`. A number may only fall.
const CEILINGS: &[(&str, &str, usize)] =
    &[("commands", "Ctx", 18), ("keyspace", "LockedSlots", 9), ("state", "Server", 10)];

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

/// The type that a line begins to implement, with or without a trait.
fn implemented(line: &str) -> Option<&str> {
    let mut depth = 0;
    let header = line.strip_prefix("impl").filter(|rest| rest.starts_with([' ', '<']))?;
    let end = header.find(|c| {
        depth += i32::from(c == '<') - i32::from(c == '>');
        c == ' ' && depth <= 0
    })?;
    let path = header[end..].rsplit(" for ").next()?.trim_start().split([' ', '<']).next()?;
    path.rsplit("::").next()
}

/// The types whose `impl` blocks are spread over too many files, each with the number of those
/// files. An `impl` belongs to the nearest type of its name.
fn spread_types(sources: &[Source]) -> Vec<(String, usize)> {
    let mut definitions: BTreeMap<&str, Vec<&Source>> = BTreeMap::new();
    for source in sources {
        for (_, line) in source.product_lines() {
            let mut rest = words(line).skip_while(|(_, word)| !matches!(*word, "struct" | "enum"));
            if let Some((_, name)) = rest.nth(1) {
                definitions.entry(name).or_default().push(source);
            }
        }
    }
    let mut files: BTreeMap<_, BTreeSet<&str>> = BTreeMap::new();
    for source in sources {
        let nearness = |other: &&&Source| {
            let pairs = other.module_path().into_iter().zip(source.module_path());
            pairs.take_while(|(theirs, own)| theirs == own).count()
        };
        for name in source.product_lines().filter_map(|(_, line)| implemented(line)) {
            if let Some(home) = definitions.get(name).and_then(|it| it.iter().max_by_key(nearness))
            {
                files.entry((home.module_path(), name)).or_default().insert(&source.path);
            }
        }
    }
    let excess = files.into_iter().filter(|((module, name), files)| {
        let ceiling = CEILINGS.iter().find(|it| module.first() == Some(&it.0) && it.1 == *name);
        files.len() > ceiling.map_or(IMPL_FILES_MAX, |it| it.2)
    });
    excess
        .map(|((module, name), it)| (format!("{}::{name}", module.join("::")), it.len()))
        .collect()
}

#[test]
fn at_most_eight_files_implement_one_type() {
    let paths = repository_files().into_iter();
    let paths = paths.filter(|path| path.starts_with("src/") && path.ends_with(".rs"));
    let read = |path: String| Source::new(&path, &fs::read_to_string(root().join(&path)).unwrap());
    let spread = spread_types(&paths.map(read).collect::<Vec<_>>());
    assert!(spread.is_empty(), "split these types by responsibility: {spread:?}");
}

#[test]
fn a_type_in_nine_files_is_found() {
    let spread = |last: &str| {
        let files = (0..8).map(|n| Source::new(&format!("src/a/f{n}.rs"), "impl<T> Big<T> {}"));
        let others = [
            Source::new("src/a/mod.rs", &format!("pub struct Big<T>(T);\n{last}")),
            Source::new("src/b/mod.rs", "enum Big {}\nimpl Big {}"),
        ];
        spread_types(&files.chain(others).collect::<Vec<_>>())
    };
    assert_eq!(spread("impl From<Big<u8>> for u8 {}"), []);
    assert_eq!(spread("impl<T: Copy> fmt::Display for Big<T> {}"), [("a::Big".to_owned(), 9)]);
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
