//! The parser of scenarios.

use std::time::Duration;

use crate::Oracle;

pub struct Line<'a> {
    pub text: &'a str,
    pub action: Action<'a>,
}

/// The meaning of a line. A variant that concerns one connection starts with its name.
pub enum Action<'a> {
    /// Without arguments, the connection only reads.
    Call(&'a str, Vec<String>),
    ReadPending(&'a str),
    AwaitClose(&'a str),
    Close(&'a str),
    Sleep(Duration),
    Outlive(&'a str),
}

/// The lines of a scenario that apply to this oracle.
///
/// # Panics
/// If a line is malformed.
#[must_use]
pub fn parse(oracle: Oracle, scenario: &str) -> Vec<Line<'_>> {
    let lines = scenario.lines().filter_map(|line| oracle.select(line.trim()));
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|text| Line { text, action: action(text) }).collect()
}

fn action(line: &str) -> Action<'_> {
    if let Some(seconds) = line.strip_prefix("sleep ") {
        return Action::Sleep(Duration::from_secs_f64(seconds.parse().expect(line)));
    }
    if let Some(key) = line.strip_prefix("outlive ") {
        return Action::Outlive(key);
    }
    match line.split_at(line.find([':', '?', '!']).expect(line)) {
        (name, "?") => Action::ReadPending(name),
        (name, "!") => Action::AwaitClose(name),
        (name, ": close") => Action::Close(name),
        (name, rest) => Action::Call(name, split_args(rest.strip_prefix(':').expect(line))),
    }
}

/// Splits a line at spaces, except inside quotes.
fn split_args(line: &str) -> Vec<String> {
    let mut args = Vec::new();
    let mut quoted = false;
    let mut arg = None::<String>;
    for c in line.chars() {
        match c {
            '"' => {
                quoted = !quoted;
                arg.get_or_insert_default();
            }
            ' ' if !quoted => args.extend(arg.take()),
            other => arg.get_or_insert_default().push(other),
        }
    }
    args.extend(arg);
    args
}
