//! The record of what a scenario's connections have read, and the comparison of two records.

use std::collections::{BTreeMap, BTreeSet};

use crate::Value;

/// The replies that each connection received, each with the current line of the scenario.
#[derive(Default)]
pub struct Transcript(BTreeMap<String, Vec<(String, String)>>);

impl Transcript {
    pub fn record(&mut self, connection: &str, line: &str, reply: String) {
        self.0.entry(connection.into()).or_default().push((line.into(), reply));
    }

    /// A connection's replies, in order.
    pub fn replies(&self, connection: &str) -> impl Iterator<Item = &str> {
        self.0.get(connection).into_iter().flatten().map(|(_, reply)| reply.as_str())
    }

    /// The names of the connections that have received a reply.
    pub fn connections(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Each connection's first reply that differs from the reference's.
    #[must_use]
    pub fn difference(&self, reference: &Transcript) -> Option<String> {
        let mut report = String::new();
        for name in BTreeSet::from_iter(self.connections().chain(reference.connections())) {
            if self.replies(name).eq(reference.replies(name)) {
                continue;
            }
            let pairs = self.replies(name).zip(reference.replies(name));
            let at = pairs.take_while(|(ours, theirs)| ours == theirs).count();
            let [ours, theirs] = [self, reference].map(|it| it.0.get(name)?.get(at));
            report += &format!("{name} read\n  reference {theirs:?}\n  redpoll   {ours:?}\n");
        }
        (!report.is_empty()).then_some(report)
    }
}

/// A reply without the parts that differ between any two servers. `ids` has the connections' IDs.
pub fn masked(reply: &Value, ids: &BTreeMap<&str, i64>) -> String {
    if matches!(reply, Value::Map(_) | Value::Array(_))
        && let Some(protocol) = reply.field("proto")
    {
        return format!("the reply to HELLO, with protocol {protocol}");
    }
    let mut text = reply.to_string();
    // Remove the time and the client's address from a MONITOR line.
    let seen = text.split_once(" [").filter(|(time, _)| time.starts_with("+1"));
    if let Some((place, command)) = seen.and_then(|(_, rest)| rest.split_once("] ")) {
        return format!("seen in {}: {command}", place.split(' ').next().unwrap_or_default());
    }
    for (name, id) in ids {
        for before in ["redirect\": (integer)", "redirect\", (integer)", "broken\", (integer)"] {
            for after in [",", "]"] {
                text = text.replace(&format!("{before} {id}{after}"), &format!("{before} ${name}"));
            }
        }
    }
    text
}
