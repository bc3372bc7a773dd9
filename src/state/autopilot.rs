//! The state that the autopilot's thread publishes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use super::shared_config::Overlay;
use crate::base::NodeId;
use crate::cluster::autopilot::{Shape, Verdict};
use crate::config::Settings;
use crate::config::shared::Version;

#[derive(Debug, Default)]
pub struct Autopilot {
    pub is_started: AtomicBool,
    pub is_founding: AtomicBool,
    /// In the latest round, this node had no shard's data, and no shard had a place for it.
    pub is_spare: AtomicBool,
    steps_aside: AtomicBool,
    /// The nodes that were stalling in the latest poll.
    pub stalling_nodes: Mutex<Vec<NodeId>>,
    /// The hosts that the known nodes have last reported.
    pub hosts: Mutex<BTreeMap<NodeId, String>>,
    /// The number of lost shards whose keys this node's autopilot has given up.
    pub shards_given_up: AtomicU64,
    /// The number of replicas that it has promoted without an election.
    pub takeovers: AtomicU64,
    /// The shared configuration in force. Only the control plane replaces it.
    pub overlay: ArcSwap<Overlay>,
    /// The latest verdict, and the shape for which it holds.
    verdict: Mutex<Option<(Shape, Verdict)>>,
}

/// The desired numbers of shards and replicas, if the autopilot is on.
#[must_use]
pub fn shape(settings: &Settings) -> Option<Shape> {
    let (shards, replicas) = (settings.autopilot_shards, settings.autopilot_replicas);
    settings.has_autopilot().then_some(Shape { shards, replicas })
}

/// Whether the environment forbids a shared shape. The chart sizes its StatefulSet by its values,
/// which a shared shape would override.
#[must_use]
pub fn is_shape_fixed() -> bool {
    std::env::var_os("REDPOLL_FIXED_SHAPE").is_some_and(|value| !value.is_empty())
}

impl Autopilot {
    /// The version of the shared configuration. The users in force are at least as new.
    #[must_use]
    pub fn shared_version(&self) -> Version {
        self.overlay.load().document.version
    }

    /// Whether this node is stalling, and leaves its slots and its clients to the other nodes.
    #[must_use]
    pub fn steps_aside(&self) -> bool {
        self.steps_aside.load(Ordering::SeqCst)
    }

    /// Stores [`Autopilot::steps_aside`]. Returns whether the value is new.
    pub fn publish_steps_aside(&self, steps_aside: bool) -> bool {
        self.steps_aside.swap(steps_aside, Ordering::SeqCst) != steps_aside
    }

    /// Stores the verdict for `shape`. Returns whether its state or reason is new.
    pub fn publish(&self, shape: Shape, verdict: &Verdict) -> bool {
        let before = self.verdict.lock().replace((shape, verdict.clone()));
        before.is_none_or(|(_, it)| it.state != verdict.state || it.reason() != verdict.reason())
    }

    /// The verdict for the configured shape, or `None` if the autopilot is off. An `ok` for an
    /// earlier shape is never returned, because an operator waits for `ok` before it stops nodes.
    #[must_use]
    pub fn verdict(&self, settings: &Settings) -> Option<Verdict> {
        let wanted = shape(settings)?;
        Some(match &*self.verdict.lock() {
            Some((shape, verdict)) if *shape == wanted => verdict.clone(),
            _ => Verdict::working("polling the nodes"),
        })
    }
}
