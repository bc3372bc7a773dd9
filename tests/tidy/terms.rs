//! Retired terms: names that the project once used where a standard term exists.
//!
//! The rule applies to identifiers, comments, strings, file names and docs. It lists only terms
//! without another meaning here.

use std::fs;

use crate::{repository_files, root};

/// Each retired term, with its replacement. A plural in -s is rejected too.
const RETIRED: &[(&str, &str)] = &[
    ("anew", "again, restart, retry"),
    ("answered write", "acknowledged write"),
    ("are in step", "have caught up"),
    ("bailiff", "eviction driver"),
    ("by chance", "random"),
    ("courier", "MIGRATE client, key writer"),
    ("errand", "request"),
    ("fence of the node majority", "node majority rule"),
    ("fenced session", "halted session"),
    ("folder", "directory"),
    ("full copies", "full syncs"),
    ("full copy", "full sync"),
    ("head of this file", "a description of the item"),
    ("hoard", "thread cache"),
    ("in step with", "in sync with"),
    ("is in step", "has caught up"),
    ("its word", "its vote"),
    ("janitor", "background thread"),
    ("ledger", "merge state, persisted state, write verifier"),
    ("mend", "repair"),
    ("mended", "repaired"),
    ("module s head", "a description of the item"),
    ("parcel", "key write"),
    ("patience", "timeout"),
    ("registrar", "nodes.conf writer"),
    ("roster", "node index, member list"),
    ("scribe", "file writer"),
    ("setback", "backoff"),
    ("sign of life", "keepalive"),
    ("signs of life", "keepalives"),
    ("spoilt", "corrupt"),
    ("survey", "fetch the topology"),
    ("unsteady", "flaky"),
    ("whereabouts", "address discovery"),
    ("whoever", "the actor's name: the client, the thread"),
];

/// Texts that peers and programs read, so they cannot change: a REPLCONF option, a JSON field of
/// `cluster check`, and the line of `cluster import --live` that scripts wait for.
const PROTOCOL_NAMES: &[&str] = &[
    "shard-errand",
    "SHARD-errand",
    "SHARD-ERRAND",
    "\"mend\"",
    "`mend`",
    "in step with the source",
];

/// The lowercase words of a line, split at case changes and punctuation, with a space around each.
fn normalized(line: &str) -> String {
    let mut words = String::from(" ");
    let mut previous = ' ';
    for c in line.chars() {
        let starts_word = c.is_uppercase() && previous.is_lowercase();
        if (starts_word || !c.is_alphanumeric()) && !words.ends_with(' ') {
            words.push(' ');
        }
        words.extend(c.to_lowercase().filter(|c| c.is_alphanumeric()));
        previous = c;
    }
    words + " "
}

fn retired_terms(line: &str) -> Vec<&'static (&'static str, &'static str)> {
    let mut line = line.to_owned();
    for name in PROTOCOL_NAMES {
        line = line.replace(name, "");
    }
    let words = normalized(&line);
    let occurs = |term: &str| {
        words.match_indices(term).any(|(at, _)| {
            let rest = &words[at + term.len()..];
            words[..at].ends_with(' ') && (rest.starts_with(' ') || rest.starts_with("s "))
        })
    };
    RETIRED.iter().filter(|(term, _)| occurs(term)).collect()
}

#[test]
fn no_file_uses_a_retired_term() {
    let is_checked = |file: &String| file.ends_with(".rs") || file.ends_with(".md");
    let mut found = Vec::new();
    for file in repository_files().into_iter().filter(is_checked).filter(|file| file != file!()) {
        let text = fs::read_to_string(root().join(&file)).unwrap();
        // Line 0 is the file's name.
        for (number, line) in [file.as_str()].into_iter().chain(text.lines()).enumerate() {
            for (term, instead) in retired_terms(line) {
                found.push(format!("{file}:{number}: {term:?}: use {instead}"));
            }
        }
    }
    assert!(found.is_empty(), "{} retired terms\n{}", found.len(), found.join("\n"));
}

#[test]
fn retired_terms_are_found_in_prose_and_identifiers() {
    for line in ["a Full Copy", "fn begin_anew()", "struct PoolOfCouriers;", "thread `scribe`"] {
        assert_eq!(retired_terms(line).len(), 1, "{line}");
    }
    for line in ["SUBSCRIBE", "recommend", "a new key", "REPLCONF shard-errand", "for a in steps"] {
        assert_eq!(retired_terms(line).len(), 0, "{line}");
    }
}
