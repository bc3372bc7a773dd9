//! Nodes that do not answer, and the quorums that the cluster lacks without them.

use super::cache::Shape;
use super::{Evidence, Finding, Kind, Remedy, refusals};
use crate::cluster::survival::{Cause, Outcome, Repair};
use crate::tools::client::{FailureKind, Info, Member, Silent};
use crate::tools::cluster::outlook::Outlook;
use crate::tools::cluster::promotion;

pub(super) fn examine(evidence: &Evidence<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    for silent in &evidence.topology.silent {
        let missing_quorum = missing_quorum(evidence, &silent.seen);
        found.push(describe(evidence, silent, missing_quorum.is_some()));
        found.extend(missing_quorum.map(|problem| {
            let what = format!("the shard of {} {problem}", silent.seen.name());
            let remedy = "no failover succeeds: see the error about its primary";
            Kind::NoElectionQuorum.error(what, remedy)
        }));
    }
    if let Some(outlook) = &evidence.outlook {
        found.extend(node_minority(outlook));
        let primaries = evidence.topology.primaries();
        found.extend(primaries.filter_map(|primary| isolation(evidence, outlook, primary)));
    }
    found
}

/// Why the shard of a silent primary can elect none of its replicas.
fn missing_quorum(evidence: &Evidence<'_>, primary: &Member) -> Option<String> {
    let info = |node: &Member| evidence.info(node).cloned();
    (evidence.topology.replicas(primary.id).filter(|_| !primary.slots.is_empty()))
        .map(|replica| promotion::missing_quorum(evidence.topology, evidence.info(replica)?, info))
        .reduce(Option::and)
        .flatten()
}

fn describe(evidence: &Evidence<'_>, silent: &Silent, lacks_quorum: bool) -> Finding {
    let Silent { seen, why } = silent;
    let address = seen.name();
    let owns = match seen.slots.len() {
        0 => String::new(),
        count => format!(", which owns {count} slots,"),
    };
    let what = match why.is_refusal() {
        true => format!("{address}{owns} {why}"),
        false => format!("{address}{owns} does not answer: {why}"),
    };
    let finding = |remedy: Remedy| match seen.slots.is_empty() {
        true => Kind::SilentNode.error(what, remedy),
        false => Kind::SilentNode.blocker(what, remedy),
    };
    // A cache's autopilot finds new addresses through its seeds.
    if let Some(remedy) = remedy_for_refusal(why.kind).or_else(|| remedy_in_cache(evidence, seen)) {
        return finding(remedy);
    }
    let remedy = manual_remedy(evidence, seen, lacks_quorum);
    let autopilot_remedy = match remedy {
        Remedy::StartOrRemove => {
            Some("start it, or an empty node with its name, which the autopilot adds")
        }
        Remedy::Promote => Some(
            "start it, or promote its replica with `failover --force`, even if its keys are \
             outdated",
        ),
        _ => None,
    };
    let remedy = remedy_for_new_address(evidence, seen, &remedy).unwrap_or(remedy);
    Finding { autopilot_remedy, ..finding(remedy) }
}

/// The remedy for a node that runs, but does not give the tool its view.
fn remedy_for_refusal(kind: FailureKind) -> Option<Remedy> {
    let steps = match kind {
        FailureKind::Loading => "wait until it has loaded its dataset",
        FailureKind::Busy => "wait for its script, or send it SCRIPT KILL",
        FailureKind::MaxClients => refusals::CLIENTS_REMEDY,
        FailureKind::Tls => "check its TLS settings, the certificates and the CAs",
        FailureKind::Denied | FailureKind::Refused => {
            "all nodes must know the same user and password: --user, -a"
        }
        FailureKind::Pending | FailureKind::NoReply | FailureKind::AddressReused => return None,
    };
    Some(steps.into())
}

/// The remedy if a cache's autopilot takes care of the node.
fn remedy_in_cache(evidence: &Evidence<'_>, silent: &Member) -> Option<Remedy> {
    if silent.slots.is_empty() {
        return Shape::of(evidence)?.remedy_for_surplus();
    }
    let outlook = evidence.outlook.as_ref().filter(|it| it.replaces_primaries())?;
    match outlook.outcome_of(silent.id)? {
        Outcome::Elects | Outcome::NeedsAutopilot(Repair::Takeover) => Some(Remedy::AwaitFailover),
        // Only the operator can promote a replica with `cluster-replica-no-failover`.
        _ if has_replica_with_copy(evidence, silent) => None,
        Outcome::NeedsAutopilot(Repair::EmptyShard) => Some(Remedy::AwaitEmptyShard),
        Outcome::Stops(Cause::LostShard) => Some(Remedy::StartAnyNode),
        Outcome::Serves | Outcome::Stops(_) => None,
    }
}

fn has_replica_with_copy(evidence: &Evidence<'_>, primary: &Member) -> bool {
    evidence.topology.replicas(primary.id).any(|replica| {
        evidence.info(replica).is_none_or(|it| promotion::has_copy(evidence.topology, replica, it))
    })
}

fn manual_remedy(evidence: &Evidence<'_>, silent: &Member, lacks_quorum: bool) -> Remedy {
    let topology = evidence.topology;
    let has_loaded_keys =
        |node| evidence.info(node).is_some_and(|it: &Info| it.keys() > 0 && it.never_synced());
    if silent.slots.is_empty() {
        Remedy::StartOrRemove
    } else if lacks_quorum {
        Remedy::RestoreQuorum
    } else if has_replica_with_copy(evidence, silent) {
        match &evidence.outlook {
            Some(outlook) if outlook.can_elect(silent.id) => Remedy::Promote,
            Some(_) => Remedy::TakeOver,
            None if Outlook::by_primaries(topology).has_majority() => Remedy::Promote,
            None => Remedy::TakeOverUnlessReplaced,
        }
    } else if topology.silent.iter().any(|it| it.seen.primary == Some(silent.id)) {
        Remedy::StartReplicas
    } else if topology.replicas(silent.id).any(has_loaded_keys) {
        Remedy::PromoteFromFiles
    } else {
        Remedy::GiveUpKeys
    }
}

/// The remedy for a silent node that may run at an unknown address. A node announces a new address
/// to its peers' old ones, so nodes lose each other only if they move together.
fn remedy_for_new_address(
    evidence: &Evidence<'_>,
    silent: &Member,
    otherwise: &Remedy,
) -> Option<Remedy> {
    let topology = evidence.topology;
    if topology.is_reached(silent.id) || topology.nodes.len() > topology.silent.len() {
        return None;
    }
    let entry = &topology.nodes.first()?.me;
    let meet = format!(
        "if it runs at a new address, send `CLUSTER MEET NEW-IP NEW-PORT` to {}",
        entry.address
    );
    // A node that has received nothing since it started has not seen its peers fail.
    let received =
        evidence.info(entry).and_then(|it| it.reported("cluster_stats_messages_received"));
    Some(Remedy::Other(match received {
        Some(0) => format!(
            "{meet}; otherwise start it. If its data is lost, see `redpoll cluster fix --help`"
        ),
        _ => format!("{meet}. Otherwise, {otherwise}"),
    }))
}

/// An error if only the node majority rule keeps a majority of the primaries from serving.
fn node_minority(outlook: &Outlook) -> Option<Finding> {
    let Cause::NodeMinority { live, all } = outlook.cluster.outcome().cause()? else { return None };
    Some(Kind::NodeMinority.error(
        format!(
            "only {live} of {all} nodes answer: the cache needs half of them, or all primaries"
        ),
        "start the missing primaries; if they are lost, run `fix --give-up-lost`",
    ))
}

/// An error for a primary that has stopped because it cannot tell whether it has been replaced.
fn isolation(evidence: &Evidence<'_>, outlook: &Outlook, primary: &Member) -> Option<Finding> {
    let is_down = evidence.info(primary)?.text("cluster_state") == "fail";
    (is_down && outlook.may_be_replaced(primary.id)).then(|| {
        Kind::IsolatedPrimary.error(
            format!(
                "cluster_state is fail on {}: the members that do not answer could have elected \
                 another primary",
                primary.address
            ),
            "start them, or repair the network; if they are lost, remove them with `del-node`, \
             and run `fix --give-up-lost`",
        )
    })
}
