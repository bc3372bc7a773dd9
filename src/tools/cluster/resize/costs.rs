//! The costs of a resize, as sentences for the question.

use super::inspection::InspectedNode;
use super::inspection::Inspection;
use super::plan::Plan;
use super::progress;
use super::room::{self, Shortfall};
use crate::cluster::survival::{Cluster, Node, Outcome, Repair, Rule, Shard};
use crate::config::deployment::Deployment;
use crate::config::shape::Shape;
use crate::tools::cluster::show::bytes;
use std::collections::BTreeSet;

pub(super) fn of(inspection: &Inspection, plan: &Plan) -> Vec<String> {
    let Plan { from, to, .. } = *plan;
    let mut costs = Vec::new();
    let slots = progress::slots_to_move(inspection, to.shards);
    if inspection.needs_moves(to.shards) && slots > 0 {
        costs.push(format!("{slots} slots move with their keys, while the cluster keeps serving."));
    }
    if let Some(Shortfall { data, room, .. }) = room::shortfall(inspection, to) {
        let (evicted, data) = (bytes(data - room), bytes(data));
        costs.push(format!("The cache evicts about {evicted} of its {data} of data."));
    }
    if from.is_single_shard && !to.is_single_shard {
        costs.push(
            "In a spread database, MSET, transactions and scripts are then atomic only \
             within a slot."
                .to_owned(),
        );
    }
    if from.acks > 0 && to.acks == 0 {
        costs.extend(lost_guarantee(inspection));
    }
    if from.acks == 0 && to.acks > 0 {
        costs.push(
            "Each write then waits for a replica. Until the resize ends, a shard that has lost \
             its only replica refuses writes, and a lost shard is not replaced. A write may get \
             NOACK while that wait begins."
                .to_owned(),
        );
    }
    if to.replicas < from.replicas {
        costs.extend(loss_of_a_primary(inspection, to).map(str::to_owned));
    }
    if inspection.coordinator().is_some_and(|node| node.shape_source() == "own") {
        costs.push("From now on, the shape overrides the nodes' files.".to_owned());
    }
    costs
}

/// A sentence for each database that stays on one shard when the cluster grows.
pub(super) fn of_whole(inspection: &Inspection, plan: &Plan, whole: &BTreeSet<u8>) -> Vec<String> {
    let guarantee = match plan.from.acks > 0 && plan.to.acks == 0 {
        true => " It loses min-replicas-to-ack, so a crash can lose its latest jobs.",
        false => "",
    };
    let sentence = |database: &u8| {
        let size =
            |node: &InspectedNode| node.info.count(&format!("dbstat_db{database}"), "used_memory");
        let size = bytes(inspection.owners().map(size).sum());
        format!(
            "Database {database} ({size}) stays whole on one shard, because its applications \
             need their keys together.{guarantee}"
        )
    };
    whole.iter().map(sentence).collect()
}

fn lost_guarantee(inspection: &Inspection) -> Vec<String> {
    let mut costs = vec!["A failover can then undo the latest writes.".to_owned()];
    costs.extend(room::protected(inspection).iter().map(|it| {
        format!(
            "Database {} ({}) loses its guarantee too: it stays safe from eviction, but a crash \
             can lose its acknowledged writes, such as queued jobs.",
            it.database, it.policy
        )
    }));
    if inspection.owners().count() < 3 {
        costs.push("No primary can fail over until the new shards have slots.".to_owned());
    }
    costs
}

/// The harm that the loss of one primary does to the new shape, unless an election repairs it.
fn loss_of_a_primary(inspection: &Inspection, to: Shape) -> Option<&'static str> {
    let gives_up_data = to.acks == 0 && inspection.coordinator()?.deployment().gives_up_data;
    let rule = Rule::of(Deployment::of_cluster(to.acks, gives_up_data));
    let shard = |index| Shard {
        primary: Node::new((), index > 0),
        replicas: vec![Node::new((), true); to.replicas.into()],
    };
    let cluster = Cluster { rule, shards: (0..to.shards).map(shard).collect(), spares: Vec::new() };
    match cluster.outcome() {
        Outcome::Serves | Outcome::Elects | Outcome::NeedsAutopilot(Repair::Takeover) => None,
        Outcome::NeedsAutopilot(Repair::EmptyShard) => {
            Some("The loss of one node can then lose a shard's keys.")
        }
        Outcome::Stops(_) => Some("The loss of one node can then stop a shard."),
    }
}
