//! Diagnosis of a cluster: its problems and their remedies. Except for [`stranded`], pure
//! functions of what the nodes reported.

mod autopilot;
mod cache;
mod compression;
mod databases;
pub(super) mod drift;
mod finding;
#[cfg(test)]
mod layout_tests;
pub(super) mod placement;
mod redundancy;
pub(super) mod refusals;
mod remedy;
mod replication;
mod shape;
pub(super) mod sharding;
mod silent;
mod stalls;
pub(super) mod stranded;
#[cfg(test)]
mod tests;
mod topology;
mod zones;

pub(super) use self::finding::Finding;
pub use self::finding::Kind;
pub(super) use self::remedy::Remedy;
use super::outlook::Outlook;
use super::status::{Status, Statuses};
use crate::tools::client::{Info, Member, Topology};

/// What the nodes have reported.
struct Evidence<'a> {
    topology: &'a Topology,
    /// May be empty.
    statuses: &'a Statuses,
    /// `None` if the rule by which the cluster fails over is unknown.
    outlook: Option<Outlook>,
}

impl<'a> Evidence<'a> {
    fn new(topology: &'a Topology, statuses: &'a Statuses) -> Evidence<'a> {
        Evidence { topology, statuses, outlook: Outlook::of(topology, statuses) }
    }

    fn info(&self, node: &Member) -> Option<&'a Info> {
        self.statuses.get(&node.id)?.info()
    }

    /// The nodes that have a status.
    fn nodes(&self) -> impl Iterator<Item = drift::Subject<'a>> {
        let nodes = self.topology.nodes.iter();
        nodes.filter_map(|node| Some((&node.me, self.statuses.get(&node.me.id)?)))
    }
}

/// The problems that CLUSTER NODES shows, worst first. Only these can prevent slot moves.
pub(super) fn examine(topology: &Topology) -> Vec<Finding> {
    examine_with(topology, &Statuses::new())
}

/// The same problems, with the remedies that suit the nodes' settings and their autopilot.
pub(super) fn examine_with(topology: &Topology, statuses: &Statuses) -> Vec<Finding> {
    let mut found = topology::examine(&Evidence::new(topology, statuses));
    autopilot::adapt_remedies(&mut found, statuses);
    found
}

/// All problems, errors first.
pub(super) fn examine_all(topology: &Topology, statuses: &Statuses) -> Vec<Finding> {
    let evidence = Evidence::new(topology, statuses);
    let mut found = topology::examine(&evidence);
    let is_down_explained =
        found.iter().any(|it| it.blocks_moves || it.kind == Kind::IsolatedPrimary);
    found.extend(redundancy::examine(&evidence));
    found.extend(replication::examine(topology, statuses, is_down_explained));
    let nodes: Vec<_> = evidence.nodes().collect();
    found.extend(stalls::examine(&nodes));
    found.extend(databases::examine(&nodes));
    found.extend(placement::examine(&nodes));
    found.extend(compression::examine(topology, statuses));
    found.extend(drift::examine(&nodes));
    found.extend(zones::examine(&evidence));
    autopilot::adapt_remedies(&mut found, statuses);
    found.extend(autopilot::examine(statuses));
    found.extend(shape::examine(statuses));
    found.extend(autopilot::examine_shared(statuses));
    found.sort_by_key(|finding| !finding.is_error);
    found
}

/// Why the shard of a primary refuses writes, and the remedy.
pub(super) fn write_obstacle(
    topology: &Topology,
    primary: &Member,
    status: &Status,
) -> Option<String> {
    let finding = replication::examine_shard(topology, primary, status)?;
    finding.is_error.then(|| format!("{}: {}", finding.what, finding.remedy))
}

/// Whether no error is left that gossip could still resolve. Errors about silent nodes are ignored.
pub(super) fn is_settled(topology: &Topology) -> bool {
    let errors = examine(topology).into_iter().filter(|finding| finding.is_error);
    errors.count() == topology.silent.len()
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
