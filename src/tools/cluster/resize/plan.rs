//! The plan of a resize: the new shape with its coupled settings, the stages that lead there, and
//! the reasons to refuse.

use super::inspection::{InspectedNode, Inspection};
use super::room;
use crate::config::deployment::Deployment;
use crate::config::shape::Shape;
use crate::tools::client::ToolError;
use crate::tools::cluster::settings::PAUSED;

#[derive(Debug)]
pub(super) struct Plan {
    pub from: Shape,
    pub to: Shape,
    /// Invariant: the last one has the shape `to`.
    pub stages: Vec<Stage>,
}

/// A shape that the cluster must reach before the next stage begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stage {
    pub shape: Shape,
    /// False if all nodes want this shape already.
    pub is_edit: bool,
    /// False if `min-replicas-to-ack` stays each node's own setting.
    pub sets_acks: bool,
}

/// The plan for `shards` shards.
///
/// # Errors
/// The first reason why the cluster cannot take that shape now.
pub(super) fn plan(
    inspection: &Inspection,
    shards: u16,
    replicas: Option<u16>,
) -> Result<Plan, ToolError> {
    check_autopilots(inspection)?;
    let Some(coordinator) = inspection.coordinator() else {
        let cause = silence(inspection).unwrap_or_else(|| {
            inspection.nodes.iter().take(1).map(InspectedNode::reason).collect()
        });
        return Err(ToolError::Unhealthy(format!("no node that answers has slot 0: {cause}")));
    };
    let from = coordinator.shape;
    let is_durable = is_durable(coordinator);
    let to = target(from, is_durable, shards, replicas)?;
    let sets_acks = shares_acks(coordinator) || (!is_durable && (from.shards == 1 || shards == 1));
    // Slots cannot move under `cluster-single-shard`, so that setting comes last.
    let draining = Shape { is_single_shard: false, ..to };
    let is_drained_first = to.is_single_shard && !from.is_single_shard;
    let stage = |shape| Stage {
        shape,
        is_edit: inspection.nodes.iter().any(|node| node.shape != shape),
        sets_acks,
    };
    let stages = match is_drained_first {
        true => vec![stage(draining), Stage { is_edit: true, ..stage(to) }],
        false => vec![stage(to)],
    };
    let plan = Plan { from, to, stages };
    // Without an edit the tool only watches, which a failure during the resize must not prevent.
    if plan.stages[0].is_edit {
        check_nodes(inspection, coordinator, to)?;
        check_guarantee(inspection, from, to, sets_acks)?;
        room::check(inspection, coordinator, to)?;
    }
    Ok(plan)
}

/// Whether the cluster keeps its guarantee in every shape. A plain cluster that a resize has shrunk
/// to one shard has the settings of a durable one, but a resize may take back what it has added.
fn is_durable(coordinator: &InspectedNode) -> bool {
    let is_added_by_resize = coordinator.shape.shards == 1 && shares_acks(coordinator);
    coordinator.deployment().is_durable_when_sharded() && !is_added_by_resize
}

fn shares_acks(node: &InspectedNode) -> bool {
    node.info.text("shared_settings").split(',').any(|name| name == Shape::ACKS)
}

fn target(
    from: Shape,
    is_durable: bool,
    shards: u16,
    replicas: Option<u16>,
) -> Result<Shape, ToolError> {
    let (acks, usual_replicas) = match shards {
        _ if is_durable => (from.acks, from.replicas),
        1 => (Deployment::acks_on_one_shard(from.acks), from.replicas.max(2)),
        _ if from.shards == 1 => (0, 1),
        _ => (0, from.replicas),
    };
    let replicas = replicas.unwrap_or(usual_replicas);
    let to = Shape { shards, replicas, is_single_shard: shards == 1, acks };
    let Some(conflict) = to.conflicts().next() else { return Ok(to) };
    Err(ToolError::Usage(match conflict.setting {
        Shape::REPLICAS => format!(
            "{to} would stop taking writes when one node fails, because min-replicas-to-ack is \
             {acks}: use --replicas {} or more",
            acks.saturating_add(1)
        ),
        _ => format!("{}: use one shard, or at least three", conflict.reason),
    }))
}

fn check_autopilots(inspection: &Inspection) -> Result<(), ToolError> {
    let refusal = |node: &InspectedNode| {
        let name = &node.address;
        Some(match node.shape_source() {
            _ if !node.info.has_autopilot() => ToolError::Usage(format!(
                "{name} has no autopilot: give all nodes autopilot-seeds, or change the cluster \
                 with add-node, rebalance and del-node"
            )),
            "fixed" => ToolError::Usage(format!(
                "{name} has REDPOLL_FIXED_SHAPE, as the chart's pods do: change the chart's values \
                 with `helm upgrade` instead"
            )),
            _ if node.settings.is_on(PAUSED) => ToolError::Unhealthy(format!(
                "the autopilot is paused on {name}: run CONFIG SET autopilot-paused no first"
            )),
            _ => return None,
        })
    };
    inspection.nodes.iter().find_map(refusal).map_or(Ok(()), Err)
}

fn silence(inspection: &Inspection) -> Option<String> {
    inspection.silent.first().map(|(node, why)| format!("{node} does not answer ({why})"))
}

fn check_nodes(
    inspection: &Inspection,
    coordinator: &InspectedNode,
    to: Shape,
) -> Result<(), ToolError> {
    if let Some(silence) = silence(inspection) {
        return Err(ToolError::Unhealthy(format!(
            "{silence}: start it, or wait until the autopilot has forgotten it"
        )));
    }
    let (found, needed) = (inspection.nodes.len(), to.nodes());
    if found < needed {
        return Err(ToolError::Usage(format!(
            "the cluster has {found} nodes, and needs {needed} for {to}: start {} more, with a \
             running node among their seeds. A surplus node that was stopped less than a minute \
             ago joins only after that minute",
            needed - found
        )));
    }
    // Another shape is a way out of a resize that has blocked the autopilot.
    if coordinator.state() == "blocked" && !inspection.needs_moves(coordinator.shape.shards) {
        let reason = coordinator.reason();
        return Err(ToolError::Unhealthy(format!("the autopilot is blocked: {reason}")));
    }
    Ok(())
}

/// Checks that every shard can have the guarantee of the new shape.
fn check_guarantee(
    inspection: &Inspection,
    from: Shape,
    to: Shape,
    sets_acks: bool,
) -> Result<(), ToolError> {
    if let Some(node) =
        inspection.nodes.iter().find(|node| !sets_acks && node.shape.acks != to.acks)
    {
        return Err(ToolError::Unhealthy(format!(
            "{} has min-replicas-to-ack {}, but the primary of slot 0 has {}: give all nodes the \
             same value, also in their files",
            node.address, node.shape.acks, to.acks
        )));
    }
    // A new shard's primary has its replicas before its first slot.
    let is_alone =
        |owner: &&InspectedNode| inspection.nodes.iter().all(|it| it.primary != Some(owner.id));
    match inspection.owners().find(is_alone).filter(|_| to.acks > from.acks) {
        Some(owner) => Err(ToolError::Usage(format!(
            "{} has no replica, so it would refuse writes while it shrinks to one shard: first \
             resize with --shards {} --replicas 1",
            owner.address, from.shards
        ))),
        None => Ok(()),
    }
}
