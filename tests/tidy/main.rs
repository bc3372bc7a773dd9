//! Lint rules that the compiler and clippy cannot check: which module may import which, and what
//! may not be called where.
//!
//! Works on text: comments and literals are blanked first, so a rule never fires on prose. Every
//! rule has a test in `violations.rs`.

mod docs;
mod scripts;
mod settings;
mod source;
mod stale_rules;
mod structure;
mod terms;
mod threads;
mod violations;

use std::fs;
use std::path::{Path, PathBuf};

use source::{Source, words};

/// Files that may break a rule, as `(rule, path)`. May only shrink: an entry that is no longer
/// needed fails the test too.
const EXCEPTIONS: &[(&str, &str)] = &[];

/// The layers: a module imports modules of lower layers, and itself.
const LAYERS: &[(&str, u8)] = &[
    ("base", 0),
    ("spec", 1),
    ("resp", 2),
    ("types", 2),
    ("config", 2),
    ("keyspace", 3),
    ("acl", 3),
    ("script", 3),
    ("shard", 3),
    ("persist", 4),
    ("replication", 4),
    ("cluster", 4),
    ("sentinel", 4),
    ("state", 5),
    ("commands", 6),
    ("engine", 7),
    ("gateway", 7),
    ("server", 8),
    ("tools", 9),
];

/// The directories that may read clocks, start threads and ask the system for randomness.
const DRIVERS: &[&str] = &["src/engine", "src/server", "src/tools", "src/main.rs"];

/// Calls that make a run impossible to replay, and what to use instead.
const DRIVERS_ONLY: &[(&str, &str)] = &[
    ("Instant::now", "take the time as an argument"),
    ("SystemTime", "take the time as an argument"),
    ("thread::Builder", "return an action and let the server perform it"),
    ("tokio::spawn", "return an action and let the server perform it"),
    ("RandomState", "use base::KeyHasher"),
    ("HashMap::new", "its order is random: use base::KeyHasher, or a BTreeMap"),
    ("HashSet::new", "its order is random: use base::KeyHasher, or a BTreeSet"),
    ("thread_rng", "use base::Rng"),
];

/// Ways to lock slots that ignore the locks that a command holds already.
const NOT_IN_COMMANDS: &[&str] = &[
    "LockedSlots::new",
    "LockedSlots::lock",
    "LockedSlots::exclusive",
    "LockedSlots::in_background",
];

/// Where `unsafe` may be written.
const UNSAFE_FILES: &[&str] = &[
    "src/base/checked.rs",
    "src/server/memory/arenas.rs",
    "src/server/process/crash/allocator.rs",
    "src/server/process/crash/signals.rs",
    "src/server/process/syscalls.rs",
    "src/server/memory/resources.rs",
    "src/script/lua",
    "src/keyspace/cells",
    "src/keyspace/compression/codec.rs",
    "src/keyspace/entry",
    "src/types/blocks",
    "src/types/compact.rs",
    "src/types/packed",
];

/// The only directory that may name socket types, so that other code works on any transport.
const TRANSPORT: &str = "src/server/net/";
const SOCKETS: &[&str] = &[
    "TcpStream",
    "TcpListener",
    "TcpSocket",
    "UdpSocket",
    "UnixStream",
    "UnixListener",
    "UnixDatagram",
    "socket2",
];

/// The engine's modules: each imports only those that come before it.
const ENGINE: &[&str] = &[
    "clock",
    "wait",
    "requests",
    "clients",
    "eviction",
    "expiry",
    "stage",
    "worker",
    "plan",
    "command_stats",
    "session",
    "flow_control",
    "serve",
    "apply",
    "batch",
    "turn",
    "coroutines",
    "replay",
];

/// The fields of the settings from which a deployment follows, and the files that may read them.
const DEPLOYMENT_INPUTS: &[&str] = &["profile", "autopilot_give_up_lost"];
const DEPLOYMENT_FILES: &[&str] = &["src/config/deployment.rs", "src/config/profile.rs"];

const COLUMNS_MAX: usize = 100;

/// One breach: the rule, where, and what was found.
#[derive(Debug, PartialEq)]
struct Breach {
    rule: &'static str,
    path: String,
    line: usize,
    what: String,
}

impl Source {
    fn breach(&self, rule: &'static str, line: usize, what: impl Into<String>) -> Breach {
        Breach { rule, path: self.path.clone(), line, what: what.into() }
    }
}

/// The top-level modules that one line of code names by `crate::` or by `super::`.
fn imported_modules<'a>(line: &'a str, own: &[&'a str]) -> Vec<&'a str> {
    let mut found = Vec::new();
    for (at, word) in words(line) {
        let rest = &line[at + word.len()..];
        match word {
            "crate" => found.extend(roots(rest)),
            "super" if !line[..at].trim_end().ends_with("super::") => {
                let ups = 1 + rest.matches("::super").count();
                let path = rest.trim_start_matches("::super");
                match own.len().cmp(&ups) {
                    std::cmp::Ordering::Greater => {}
                    _ => found.extend(roots(path)),
                }
            }
            _ => {}
        }
    }
    found
}

/// The first names of `::name…` or `::{name…, name…}`.
fn roots(path: &str) -> Vec<&str> {
    let Some(path) = path.strip_prefix("::") else { return Vec::new() };
    let Some(group) = path.strip_prefix('{') else {
        return words(path).next().map(|(_, word)| word).into_iter().collect();
    };
    let mut depth = 0;
    let mut start = 0;
    let mut names = Vec::new();
    for (index, c) in group.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth > 0 => depth -= 1,
            ',' | '}' if depth == 0 => {
                names.extend(words(&group[start..index]).next().map(|(_, word)| word));
                start = index + 1;
            }
            _ => {}
        }
        if c == '}' && start > index {
            break;
        }
    }
    names
}

fn check_layers(source: &Source) -> Vec<Breach> {
    let layer = |name: &str| LAYERS.iter().find(|(known, _)| *known == name).map(|known| known.1);
    let own = source.module_path();
    let Some(own_layer) = own.first().and_then(|name| layer(name)) else {
        let listed = own.is_empty() || !source.path.starts_with("src/");
        let what = "a module without a layer: add it to LAYERS";
        return if listed { Vec::new() } else { vec![source.breach("layers", 1, what)] };
    };
    // Check whole statements, because a `use crate::{` can span several lines.
    let product: String = source
        .code_lines()
        .map(|(n, line)| if source.test_lines[n - 1] { "\n".into() } else { format!("{line}\n") })
        .collect();
    let mut breaches = Vec::new();
    let mut line = 1;
    for statement in product.split_inclusive(';') {
        for name in imported_modules(&statement.replace(['\n', ' '], " "), &own) {
            let too_high = layer(name).is_some_and(|theirs| theirs >= own_layer);
            if too_high && own[0] != name {
                let what = format!("{} may not import {name}: it is not a lower layer", own[0]);
                breaches.push(source.breach("layers", line, what));
            }
        }
        line += statement.matches('\n').count();
    }
    breaches
}

/// Imports inside the engine that go against its order.
fn check_engine(source: &Source) -> Vec<Breach> {
    let place = |name: &str| ENGINE.iter().position(|known| *known == name);
    let ["engine", own, deeper @ ..] = &source.module_path()[..] else { return Vec::new() };
    let Some(own_place) = place(own) else { return Vec::new() };
    let mut breaches = Vec::new();
    for (number, line) in source.product_lines() {
        let sibling = line.strip_prefix("use super").filter(|_| deeper.is_empty());
        let Some(path) = line.strip_prefix("use crate::engine").or(sibling) else { continue };
        for name in roots(path).into_iter().filter(|name| place(name) > Some(own_place)) {
            let what = format!("{own} may not import {name}, which comes after it in ENGINE");
            breaches.push(source.breach("engine", number, what));
        }
    }
    breaches
}

fn check_columns(source: &Source) -> Vec<Breach> {
    let mut breaches = Vec::new();
    let lines: Vec<&str> = source.code.lines().collect();
    for (index, line) in source.text.lines().enumerate() {
        let columns = line.chars().count();
        // A literal in a test may exceed the limit, so that sample output need not be wrapped.
        let is_comment = line.trim_start().starts_with("//");
        let code = lines.get(index).map_or("", |line| line.trim_end());
        let sample = source.test_lines[index] && !is_comment && code.len() <= COLUMNS_MAX;
        if columns > COLUMNS_MAX && !sample {
            let what =
                format!("{columns} columns, at most {COLUMNS_MAX}: scripts/fix wraps comments");
            breaches.push(source.breach("line length", index + 1, what));
        }
    }
    breaches
}

fn check_calls(source: &Source) -> Vec<Breach> {
    let mut breaches = Vec::new();
    let in_driver = source.is_under(DRIVERS);
    for (number, line) in source.product_lines() {
        for (call, instead) in DRIVERS_ONLY.iter().filter(|_| !in_driver) {
            if contains_word(line, call) {
                let what = format!("{call} outside the shell: {instead}");
                breaches.push(source.breach("banned call", number, what));
            }
        }
        for call in NOT_IN_COMMANDS.iter().filter(|_| source.is_under(&["src/commands"])) {
            if contains_word(line, call) {
                let what = format!("{call} in a command can deadlock: use cx.db.all_slots");
                breaches.push(source.breach("banned call", number, what));
            }
        }
        if line.contains("fastrand::") && source.path != "src/base/rng.rs" {
            breaches.push(source.breach("banned call", number, "fastrand: use base::Rng"));
        }
    }
    for (number, line) in source.code_lines() {
        for unfinished in ["todo!", "unimplemented!", "dbg!"] {
            if line.contains(unfinished) {
                breaches.push(source.breach("unfinished", number, unfinished));
            }
        }
        let is_unsafe = words(line).any(|(_, word)| word == "unsafe");
        if is_unsafe && !source.is_under(UNSAFE_FILES) {
            breaches.push(source.breach("unsafe", number, "unsafe outside the listed files"));
        }
        let waits_by_guess = line.contains("thread::sleep") || line.contains("time::sleep");
        let allowed = source.path == "tests/support/src/wait.rs" || !source.test_lines[number - 1];
        if waits_by_guess && !allowed {
            breaches.push(source.breach("sleep", number, "a sleep in a test: use eventually()"));
        }
    }
    breaches
}

fn check_sockets(source: &Source) -> Vec<Breach> {
    if !source.path.starts_with("src/") || source.path.starts_with(TRANSPORT) {
        return Vec::new();
    }
    let mut breaches = Vec::new();
    for (number, line) in source.product_lines() {
        for socket in SOCKETS.iter().filter(|socket| contains_word(line, socket)) {
            let what = format!("{socket} outside the transport: use what {TRANSPORT} has");
            breaches.push(source.breach("socket", number, what));
        }
    }
    breaches
}

/// Finds code that infers the deployment from its inputs, instead of asking for a rule.
fn check_deployment(source: &Source) -> Vec<Breach> {
    if !source.path.starts_with("src/") || source.is_under(DEPLOYMENT_FILES) {
        return Vec::new();
    }
    let mut breaches = Vec::new();
    for (number, line) in source.product_lines() {
        // Scripts have a field `profile` too.
        let owner = if source.is_under(&["src/commands/scripting"]) { "settings." } else { "." };
        let is_read = |at: usize| line[..at].ends_with(owner);
        let inputs = words(line).filter(|(at, it)| DEPLOYMENT_INPUTS.contains(it) && is_read(*at));
        for (_, input) in inputs {
            let what = format!("{input} outside config: ask settings.deployment() for a rule");
            breaches.push(source.breach("deployment", number, what));
        }
    }
    breaches
}

/// Finds code that treats a command specially because of its name.
fn check_command_names(source: &Source) -> Vec<Breach> {
    let texts: Vec<&str> = source.text.lines().collect();
    let mut breaches = Vec::new();
    for (number, code) in source.product_lines().filter(|_| source.path.starts_with("src/")) {
        let is_tested = |name: &&str| {
            let Some((before, after)) = code.split_once(*name) else { return false };
            let literal = texts[number - 1].split_once(*name).map_or("", |it| it.1);
            let is_compared = [" == \"", " != \""].iter().any(|it| literal.starts_with(it));
            let is_matched = (before.contains("match ") && after == " {")
                || (before.contains("matches!(") && after.starts_with(','));
            !before.ends_with("setting.") && (is_compared || is_matched)
        };
        if ["spec.name", "spec.container()", "spec.subcommand()"].iter().any(is_tested) {
            let what = "a test of a command's name: declare one of its Properties".to_owned();
            breaches.push(source.breach("command-name", number, what));
        }
    }
    breaches
}

/// Finds markers of unfinished work, machine-specific paths, and marketing words.
fn check_words(path: &str, text: &str) -> Vec<Breach> {
    let forbidden = [
        concat!("FIX", "ME"),
        concat!("XX", "X"),
        concat!("HA", "CK"),
        concat!("/wo", "rk/"),
        concat!("/tmp/", "w/"),
        concat!("/ro", "ot/"),
        concat!("blazing", "ly"),
        concat!("lightning-", "fast"),
    ];
    let mut breaches = Vec::new();
    for (index, line) in text.lines().enumerate() {
        for word in forbidden.iter().filter(|word| contains_word(line, word)) {
            let what = format!("the text {word:?}");
            let path = path.to_string();
            let line = index + 1;
            breaches.push(Breach { rule: "forbidden text", path, line, what });
        }
    }
    breaches
}

fn contains_word(line: &str, word: &str) -> bool {
    let joins = |c: Option<char>| c.is_some_and(|c| c.is_alphanumeric() || c == '_');
    line.match_indices(word).any(|(at, _)| {
        !joins(line[..at].chars().next_back()) && !joins(line[at + word.len()..].chars().next())
            || word.contains('/')
    })
}

fn check(source: &Source) -> Vec<Breach> {
    let mut breaches = check_layers(source);
    breaches.extend(check_engine(source).into_iter().chain(structure::check(source)));
    breaches.extend(check_columns(source).into_iter().chain(check_calls(source)));
    breaches.extend(check_sockets(source).into_iter().chain(threads::check(source)));
    breaches.extend(check_deployment(source).into_iter().chain(check_command_names(source)));
    breaches
}

fn files_under(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let Ok(entries) = fs::read_dir(directory) else { return found };
    for entry in entries {
        let path = entry.expect("a readable directory").path();
        let skipped = path.file_name().is_some_and(|name| {
            matches!(name.to_str(), Some("target" | ".git" | "node_modules" | "__pycache__"))
        });
        match path.is_dir() {
            _ if skipped => {}
            true => found.extend(files_under(&path)),
            false => found.push(path),
        }
    }
    found.sort();
    found
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("tests/tidy")
}

/// The paths of the project's sources and pages, relative to the repository's root.
fn repository_files() -> Vec<String> {
    let directories = ["src", "tests", "benches", "scripts", "docs", "configs", ".ci"];
    let paths = directories.iter().flat_map(|name| files_under(&root().join(name)));
    let relative = |path: PathBuf| path.strip_prefix(root()).expect("inside").display().to_string();
    let pages =
        ["README.md", "ARCHITECTURE.md", "CONTRIBUTING.md", "SECURITY.md"].map(String::from);
    paths.map(relative).chain(pages).collect()
}

#[test]
fn every_file_passes_the_lint_rules() {
    let mut breaches = Vec::new();
    for file in repository_files() {
        let bytes = fs::read(root().join(&file)).unwrap();
        let text = String::from_utf8_lossy(&bytes);
        if file.ends_with(".rs") {
            breaches.extend(check(&Source::new(&file, &text)));
        }
        breaches.extend(check_words(&file, &text));
    }
    let excepted = |b: &Breach, e: &(&str, &str)| b.rule == e.0 && b.path == e.1;
    for exception in EXCEPTIONS {
        let used = breaches.iter().any(|breach| excepted(breach, exception));
        assert!(used, "no longer needed, take it out of EXCEPTIONS: {exception:?}");
    }
    breaches.retain(|breach| !EXCEPTIONS.iter().any(|exception| excepted(breach, exception)));
    let list: Vec<String> = breaches
        .iter()
        .map(|Breach { rule, path, line, what }| format!("{path}:{line}: {rule}: {what}"))
        .collect();
    assert!(list.is_empty(), "{} breaches\n{}", list.len(), list.join("\n"));
}
