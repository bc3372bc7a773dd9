//! The gateway's INFO: the replies of several nodes, combined by each field's [`Rule`].
//!
//! The nodes send their ordinary text, so they may run other releases. A field that this release
//! does not declare has no rule, and is left out.
//!
//! A cumulative field is also left out unless every primary that was asked has reported it. The
//! value would otherwise fall and return, which monitoring systems take for a reset and a burst.

mod number;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use self::number::Number;
use super::field::{Field, Lines, Source, Value};
use super::rule::Rule;
use super::{SECTIONS, nodes};
use crate::commands::gateway::is_internal;
use crate::config::kind::Choices;
use crate::config::table::MaxmemoryPolicy;

/// One node's names and values: the lines of a section, or the subfields of a line.
type Pairs<'a> = Vec<(&'a str, &'a str)>;

/// One node's reply, as the title and the lines of each section.
struct Parsed<'a>(Vec<(&'a str, Pairs<'a>)>);

impl<'a> Parsed<'a> {
    fn new(text: &'a str) -> Parsed<'a> {
        let mut sections: Vec<(&str, Pairs<'_>)> = Vec::new();
        for line in text.lines() {
            if let Some(title) = line.strip_prefix("# ") {
                sections.push((title, Vec::new()));
            } else if let Some((_, pairs)) = sections.last_mut() {
                pairs.extend(line.split_once(':'));
            }
        }
        // The gateway's role is `master`, so a replica's Replication section would contradict it.
        for (_, pairs) in &mut sections {
            if value(pairs, "role") == Some("slave") {
                pairs.clear();
            }
        }
        Parsed(sections)
    }

    fn section(&self, title: &str) -> Option<&Pairs<'a>> {
        self.0.iter().find(|section| section.0 == title).map(|section| &section.1)
    }

    fn is_loading(&self) -> bool {
        self.section("Persistence").and_then(|pairs| value(pairs, "loading")) == Some("1")
    }
}

/// Whether a node's reply to a gateway has none of the sections that a client can ask for.
#[must_use]
pub fn has_only_figures(text: &str) -> bool {
    text.lines().next().is_none_or(|line| line.strip_prefix("# ") == Some(nodes::TITLE))
}

/// Combines the replies of the `primaries` that have answered, out of `asked`, and the figures of
/// `spares`. `home` is the reply of the gateway's own node, which stands in if no primary answers.
#[must_use]
pub fn combine(primaries: &[String], asked: usize, spares: &[String], home: &str) -> Vec<u8> {
    let home = Parsed::new(home);
    let mut primaries: Vec<_> = primaries.iter().map(|text| Parsed::new(text)).collect();
    // Describe a primary that is not loading: clients wait for `loading:0` before their first
    // request, although it may be for another shard.
    primaries.sort_by_key(Parsed::is_loading);
    let nodes = if primaries.is_empty() { std::slice::from_ref(&home) } else { &primaries };
    // A later line of a node replaces an earlier one, and those of the own node are the newest.
    let spares: Vec<_> = spares.iter().map(|text| Parsed::new(text)).collect();
    let all = nodes.iter().chain(&spares).chain([&home]);
    let figures: BTreeMap<&str, &str> =
        all.filter_map(|node| node.section(nodes::TITLE)).flatten().copied().collect();
    let mut lines = Lines::new();
    for section in SECTIONS {
        let nodes: Vec<_> = nodes.iter().filter_map(|node| node.section(section.title)).collect();
        if nodes.is_empty() {
            continue;
        }
        let home = home.section(section.title);
        let answers = Answers { nodes, home, figures: &figures, asked, answered: primaries.len() };
        lines.head(section.title);
        for field in section.fields {
            answers.write(field, Rule::of(section, field), &mut lines);
        }
    }
    lines.into_bytes()
}

/// A combined reply for a client whose database has this eviction policy. The clients that share a
/// reply may have selected different databases.
#[must_use]
pub fn with_policy(text: &[u8], policy: MaxmemoryPolicy) -> Vec<u8> {
    const FIELD: &[u8] = b"\nmaxmemory_policy:";
    let Some(start) = text.windows(FIELD.len()).position(|it| it == FIELD) else {
        return text.to_vec();
    };
    let (head, rest) = text.split_at(start + FIELD.len());
    let tail = &rest[rest.iter().position(|&byte| byte == b'\r').unwrap_or(rest.len())..];
    [head, policy.keyword().as_bytes(), tail].concat()
}

/// The nodes' versions of one section, or of one line with subfields.
struct Answers<'a> {
    /// The first is the node that [`Rule::OnePrimary`] describes.
    nodes: Vec<&'a Pairs<'a>>,
    home: Option<&'a Pairs<'a>>,
    /// Each node's line of the section [`nodes::TITLE`].
    figures: &'a BTreeMap<&'a str, &'a str>,
    asked: usize,
    answered: usize,
}

impl Answers<'_> {
    fn write(&self, field: &Field, rule: Rule, lines: &mut Lines) {
        if field.is_cumulative && !self.is_complete(field, rule) {
            return;
        }
        if let Source::Each(_) = field.source {
            return self.write_family(field, rule, lines);
        }
        let Some(text) = self.apply(rule, field.name) else { return };
        match (&field.source, rule, text.parse()) {
            (Source::Bytes(_), _, Ok(bytes)) => lines.size(field.name, bytes),
            (_, Rule::Human(_), Ok(bytes)) => lines.field(field.name, &Value::Human(bytes)),
            _ => lines.field(field.name, &Value::Text(text)),
        }
    }

    fn is_complete(&self, field: &Field, rule: Rule) -> bool {
        match (rule, &field.source) {
            (Rule::Home, _) => true,
            _ if self.answered < self.asked => false,
            // A node has no line for a command that it has never run.
            (Rule::OnePrimary, _) | (_, Source::Each(_)) => true,
            _ => self.values(field.name).count() == self.nodes.len(),
        }
    }

    /// Writes the lines of a field such as `db<n>`.
    fn write_family(&self, field: &Field, rule: Rule, lines: &mut Lines) {
        let only = match rule {
            Rule::Omitted => None,
            Rule::Home => self.home,
            Rule::OnePrimary => self.nodes.first().copied(),
            _ => return self.write_subfields(field, rule, lines),
        };
        let own = only.into_iter().flatten().filter(|line| field.item_of(line.0).is_some());
        own.for_each(|(name, text)| lines.put(name, text));
    }

    /// Combines lines such as `db0:keys=2,expires=1`, subfield by subfield.
    fn write_subfields(&self, field: &Field, usual: Rule, lines: &mut Lines) {
        let mut items: BTreeMap<_, Vec<Pairs<'_>>> = BTreeMap::new();
        for &(name, text) in self.nodes.iter().copied().flatten() {
            let Some(item) = field.item_of(name).filter(|it| !is_internal(it.as_bytes())) else {
                continue;
            };
            let subfields = text.split(',').filter_map(|subfield| subfield.split_once('='));
            // The number sorts `db2` before `db10`.
            items.entry((item.parse::<u32>().ok(), name)).or_default().push(subfields.collect());
        }
        for ((_, name), versions) in &items {
            let line = Answers { nodes: versions.iter().collect(), ..*self };
            let subfields = versions[0].iter().filter_map(|&(name, _)| {
                let own = field.subfield_rules.iter().find(|own| own.0 == name);
                Some(format!("{name}={}", line.apply(own.map_or(usual, |own| own.1), name)?))
            });
            lines.put(name, subfields.collect::<Vec<_>>().join(","));
        }
    }

    fn values(&self, name: &str) -> impl Iterator<Item = &str> {
        self.nodes.iter().filter_map(move |pairs| value(pairs, name))
    }

    /// The combined value of a field or subfield, if it has one.
    fn apply(&self, rule: Rule, name: &str) -> Option<String> {
        let numbers = self.values(name).filter_map(Number::parse);
        let first = || self.values(name).next().map(str::to_owned);
        // Without any number, keep the text, such as `unknown`.
        let shown = |number: Option<Number>| number.map(|it| it.to_string()).or_else(first);
        match rule {
            Rule::Sum => shown(numbers.reduce(Number::plus)),
            Rule::EveryNode => {
                let pairs = self.figures.values().flat_map(|line| line.split(','));
                let parts = pairs.filter_map(|it| it.strip_prefix(name)?.strip_prefix('='));
                let sum = parts.filter_map(|it| it.parse().ok()).fold(0, u64::saturating_add);
                Some(sum.to_string())
            }
            Rule::Max => shown(numbers.max()),
            Rule::Min => shown(numbers.min()),
            Rule::Mean(weights) => shown(self.mean(name, weights)),
            Rule::Estimate { compared, weights } => {
                let knows = |pairs, name| value(pairs, name).and_then(Number::parse).is_some();
                match self.nodes.iter().all(|it| knows(it, name) || !knows(it, compared)) {
                    true => self.apply(Rule::Mean(weights), name),
                    false => Some("unknown".to_owned()),
                }
            }
            Rule::Worst(good) => self.values(name).min_by_key(|it| *it == good).map(str::to_owned),
            Rule::Human(bytes) => self.apply(Rule::Sum, bytes),
            Rule::OnePrimary => value(self.nodes.first()?, name).map(str::to_owned),
            Rule::Home => value(self.home?, name).map(str::to_owned),
            Rule::Fixed(text) => Some(text.to_owned()),
            Rule::Omitted => None,
            Rule::Asked => Some(self.asked.to_string()),
            Rule::Answered => Some(self.answered.to_string()),
        }
    }

    fn mean(&self, name: &str, weights: &[&str]) -> Option<Number> {
        let weighted = self.nodes.iter().filter_map(|pairs| {
            let weights = weights.iter().filter_map(|weight| value(pairs, weight)?.parse().ok());
            Some((Number::parse(value(pairs, name)?)?, weights.fold(0, u64::saturating_add)))
        });
        Number::mean(&weighted.collect::<Vec<_>>())
    }
}

fn value<'a>(pairs: &[(&str, &'a str)], name: &str) -> Option<&'a str> {
    pairs.iter().find(|pair| pair.0 == name).map(|pair| pair.1)
}
