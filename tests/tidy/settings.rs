//! A check of the settings table: the code reads each setting that has an effect, and a test names
//! it.

use std::collections::BTreeSet;
use std::fs;

use crate::source::{Source, words};
use crate::{repository_files, root};

/// Tests that name settings without looking at their effects.
const NOT_EFFECTS: &[&str] = &["src/config/", "tests/config/extremes.rs", "tests/tidy/"];

/// The fields and directives of the settings that a page of the table declares with an effect.
fn declared(page: &Source) -> Vec<(String, String)> {
    let Some((_, entries)) = page.text.split_once("collect! {") else { return Vec::new() };
    let is_code = |line: &&str| !line.trim_start().starts_with("//");
    let code: String = entries.lines().skip(1).filter(is_code).collect();
    let entries = code.replace("; 3]", "]");
    let has_effect = |entry: &&str| {
        entry.contains(", At") && !entry.contains("NO_EFFECT") && !entry.contains("RefusedLine")
    };
    let names = |entry: &str| {
        let field = words(entry).next().expect("a field").1;
        let given = entry.split_once(" as \"").and_then(|(_, rest)| rest.split('"').next());
        (field.to_owned(), given.unwrap_or(field).replace('-', "_"))
    };
    entries.split(';').filter(has_effect).map(names).collect()
}

#[test]
fn every_setting_with_an_effect_is_read_and_tested() {
    let mut settings = Vec::new();
    let mut read = BTreeSet::new();
    let mut tested = BTreeSet::new();
    for path in repository_files().iter().filter(|path| path.ends_with(".rs")) {
        let source = Source::new(path, &fs::read_to_string(root().join(path)).unwrap());
        if source.is_under(&["src/config/table/"]) {
            settings.extend(declared(&source));
        }
        for (_, line) in source.product_lines() {
            let fields = words(line).filter(|(at, _)| line[..*at].ends_with('.'));
            read.extend(fields.map(|(_, word)| word.to_owned()));
        }
        let tests = source.text.lines().zip(&source.test_lines).filter(|(_, is_test)| **is_test);
        for (line, _) in tests.filter(|_| !source.is_under(NOT_EFFECTS)) {
            let line = line.replace("--", " ").replace('-', "_");
            tested.extend(words(&line).map(|(_, word)| word.to_owned()));
        }
    }
    assert!(settings.len() > 150, "only {} settings were found", settings.len());
    let unread: Vec<_> = settings.iter().filter(|(field, _)| !read.contains(field)).collect();
    assert!(unread.is_empty(), "nothing reads these, so flag them NO_EFFECT: {unread:?}");
    settings.retain(|(field, name)| !tested.contains(field) && !tested.contains(name));
    let mut untested: Vec<&str> = settings.iter().map(|(field, _)| field.as_str()).collect();
    untested.sort_unstable();
    assert!(untested.is_empty(), "no test names these settings: {untested:?}");
}
