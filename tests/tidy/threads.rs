//! Calls that panic if the system refuses a thread. Tests may use them, so `clippy.toml` cannot
//! ban them.

use crate::source::Source;
use crate::{Breach, contains_word};

/// The banned calls. They include tokio's files, standard streams and name lookups, which start
/// threads in its blocking pool.
const PANICKING: &[&str] = &[
    "thread::spawn",
    "scope.spawn",
    "spawn_blocking",
    "block_in_place",
    "new_multi_thread",
    "lookup_host",
    "tokio::fs",
    "tokio::io::stdin",
    "tokio::io::stdout",
    "tokio::io::stderr",
];

pub fn check(source: &Source) -> Vec<Breach> {
    let mut breaches = Vec::new();
    for (number, line) in source.product_lines().filter(|_| source.is_under(&["src/"])) {
        for call in PANICKING.iter().filter(|call| contains_word(line, call)) {
            let what = format!("{call} panics at the limit on threads: use thread::Builder");
            breaches.push(source.breach("thread", number, what));
        }
        if line.contains("thread::scope(") && !line.contains("|scope|") {
            let what = "name the parameter `scope`, so that its calls are checked";
            breaches.push(source.breach("thread", number, what));
        }
    }
    breaches
}

#[test]
fn calls_that_panic_without_a_thread_are_found() {
    let count = |path, code| check(&Source::new(path, code)).len();
    for code in ["thread::spawn(f)", "scope.spawn(f)", "spawn_blocking(f)", "thread::scope(|s| f)"]
    {
        assert_eq!(
            (count("src/server/boot.rs", code), count("tests/a.rs", code)),
            (1, 0),
            "{code}"
        );
    }
    assert_eq!(count("src/server/boot.rs", "thread.spawn_scoped(scope, f)"), 0);
}
