//! An inspection: the settings, INFO and role of each node at one moment.

use std::time::Instant;

use crate::base::{NodeId, Slot};
use crate::config::deployment::Deployment;
use crate::config::shape::Shape;
use crate::tools::client::{Address, Failure, Info, Login, Node, ToolError, Topology, discovery};
use crate::tools::cluster::settings::Settings;
use crate::tools::cluster::status::Status;

#[derive(Debug, Default)]
pub(super) struct Inspection {
    pub nodes: Vec<InspectedNode>,
    /// The names of the nodes that have not reported, each with the reason.
    pub silent: Vec<(String, Failure)>,
    /// Milliseconds since the first inspection.
    pub at: u64,
}

/// A node that has reported.
#[derive(Clone, Debug)]
pub(super) struct InspectedNode {
    pub id: NodeId,
    pub address: Address,
    pub primary: Option<NodeId>,
    pub slots: usize,
    pub has_slot_zero: bool,
    /// The node is sending slots.
    pub is_migrating: bool,
    /// The shape in force on this node.
    pub shape: Shape,
    pub settings: Settings,
    pub info: Info,
}

impl Inspection {
    /// The primary of slot 0, whose autopilot changes the cluster.
    pub(super) fn coordinator(&self) -> Option<&InspectedNode> {
        self.nodes.iter().find(|node| node.has_slot_zero)
    }

    /// The primaries with slots.
    pub(super) fn owners(&self) -> impl Iterator<Item = &InspectedNode> {
        self.nodes.iter().filter(|node| node.slots > 0)
    }

    /// Whether slots have to move before the cluster has this number of shards.
    pub(super) fn needs_moves(&self, shards: u16) -> bool {
        self.owners().count() != usize::from(shards)
    }
}

impl InspectedNode {
    fn new(node: &Node, status: Status) -> Result<InspectedNode, Failure> {
        let settings = status.settings?;
        Ok(InspectedNode {
            id: node.me.id,
            address: node.me.address.clone(),
            primary: node.me.primary,
            slots: node.me.slots.len(),
            has_slot_zero: node.me.slots.iter().next() == Slot::new(0),
            is_migrating: status.migrations.is_ok_and(|jobs| jobs.iter().any(|it| !it.is_paused)),
            shape: settings.shape(),
            settings,
            info: status.info?,
        })
    }

    /// INFO's `autopilot_shape_source`.
    pub(super) fn shape_source(&self) -> &str {
        self.info.text("autopilot_shape_source")
    }

    pub(super) fn deployment(&self) -> Deployment {
        self.info.deployment().unwrap_or_else(|| self.settings.deployment())
    }

    pub(super) fn state(&self) -> &str {
        self.info.text("autopilot_state")
    }

    pub(super) fn reason(&self) -> &str {
        self.info.text("autopilot_reason")
    }
}

/// Takes inspections through any node that still answers.
pub(super) struct Inspector<'a> {
    topology: Topology,
    login: &'a Login,
    began: Instant,
}

impl<'a> Inspector<'a> {
    pub(super) fn new(topology: &Topology, login: &'a Login) -> Inspector<'a> {
        Inspector { topology: topology.clone(), login, began: Instant::now() }
    }

    /// The inspection of the topology that the inspector was given.
    ///
    /// # Errors
    /// If no node has reported, as when the user may not read the settings.
    pub(super) fn first(&self) -> Result<Inspection, ToolError> {
        let inspection = self.read();
        match inspection.silent.first().filter(|_| inspection.nodes.is_empty()) {
            Some((node, why)) => Err(ToolError::Failed(format!("{node}: {why}"))),
            None => Ok(inspection),
        }
    }

    pub(super) fn next(&mut self) -> Inspection {
        let fetch = |node: &Node| discovery::fetch_topology(&node.me.address, self.login).ok();
        // A node that has restarted without its files knows no other node for a moment.
        let is_in_cluster = |topology: &Topology| !topology.assigned_slots().is_empty();
        if let Some(topology) = self.topology.nodes.iter().filter_map(fetch).find(is_in_cluster) {
            self.topology = topology;
        }
        self.read()
    }

    fn read(&self) -> Inspection {
        let is_unneeded = |command: &str| ["acl|list", "function|list"].contains(&command);
        let read = |node: &Node| {
            let status = Status::fetch_unless(&node.me.address, self.login, is_unneeded);
            InspectedNode::new(node, status).map_err(|why| (node.me.name(), why))
        };
        let mut inspection = Inspection::default();
        for result in discovery::in_parallel(&self.topology.nodes, read) {
            match result {
                Ok(node) => inspection.nodes.push(node),
                Err(silent) => inspection.silent.push(silent),
            }
        }
        inspection
            .silent
            .extend(self.topology.silent.iter().map(|it| (it.seen.name(), it.why.clone())));
        inspection.at = self.began.elapsed().as_millis() as u64;
        inspection
    }
}
