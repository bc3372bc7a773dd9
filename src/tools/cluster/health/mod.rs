//! Diagnosis of a cluster: its problems and their remedies. Pure functions of what the nodes
//! reported.

pub(super) mod drift;
mod replication;
#[cfg(test)]
mod tests;
mod topology;

use serde::Serialize;

use super::picture::Picture;
use super::status::Statuses;

/// A problem and its remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Finding {
    /// True for an error, which makes `check` exit with 3; false for a warning.
    pub trouble: bool,
    /// Whether slots must not be moved while the problem exists.
    #[serde(skip)]
    pub in_the_way: bool,
    pub what: String,
    /// The remedy.
    pub mend: String,
}

impl Finding {
    fn warning(what: String, remedy: impl Into<String>) -> Finding {
        Finding { trouble: false, in_the_way: false, what, mend: remedy.into() }
    }

    fn error(what: String, remedy: impl Into<String>) -> Finding {
        Finding { trouble: true, ..Finding::warning(what, remedy) }
    }

    /// An error that also prevents slot moves.
    fn blocker(what: String, remedy: impl Into<String>) -> Finding {
        Finding { in_the_way: true, ..Finding::error(what, remedy) }
    }

    /// A warning that an aspect is unknown for some nodes, each given with the reason.
    fn not_checked(aspect: &str, failures: &[(String, &String)]) -> Option<Finding> {
        let (first, why) = failures.first()?;
        let nodes = list(failures.iter().map(|(node, _)| node));
        let remedy = match why.contains("NOPERM") {
            true => "use a user that may run this command: --user, -a",
            false => "check again when the nodes answer this command",
        };
        Some(Finding::warning(format!("{aspect} not checked on {nodes} ({first}: {why})"), remedy))
    }
}

/// The problems that CLUSTER NODES shows, worst first. Only these can prevent slot moves.
pub(super) fn examine(picture: &Picture) -> Vec<Finding> {
    topology::examine(picture)
}

/// All problems, errors first.
pub(super) fn examine_all(picture: &Picture, statuses: &Statuses) -> Vec<Finding> {
    let mut found = examine(picture);
    let has_blocker = found.iter().any(|finding| finding.in_the_way);
    found.extend(replication::examine(picture, statuses, has_blocker));
    let nodes =
        picture.nodes.iter().filter_map(|node| Some((&node.me, statuses.get(&node.me.id)?)));
    found.extend(drift::examine(&nodes.collect::<Vec<_>>()));
    found.sort_by_key(|finding| !finding.trouble);
    found
}

/// Whether no error is left that gossip could still resolve. It does not revive a silent node.
pub(super) fn is_settled(picture: &Picture) -> bool {
    let errors = examine(picture).into_iter().filter(|finding| finding.trouble);
    errors.count() == picture.silent.len()
}

/// Joins names with commas, and abbreviates a long list.
fn list(names: impl IntoIterator<Item = impl ToString>) -> String {
    const MAX_SHOWN: usize = 6;
    let names: Vec<String> = names.into_iter().map(|name| name.to_string()).collect();
    match names.split_at_checked(MAX_SHOWN) {
        Some((shown, rest)) if !rest.is_empty() => {
            format!("{} and {} more", shown.join(", "), rest.len())
        }
        _ => names.join(", "),
    }
}
