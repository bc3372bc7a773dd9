//! The settings that a node has reported.
//!
//! [`Settings`] has no default value, so settings that could not be read never pass for settings
//! that are off.

use std::collections::BTreeMap;

use crate::config::deployment::{Deployment, Inputs};
use crate::config::shape::Shape;
use crate::tools::client::reply::lossy;
use crate::tools::client::{Info, Link, ToolError};

pub(super) const SINGLE_SHARD: &str = Shape::SINGLE_SHARD;
pub(super) const ACKS: &str = Shape::ACKS;
pub(super) const PAUSED: &str = "autopilot-paused";

/// A reply to CONFIG GET. A server that lacks a setting behaves as if it were off.
#[derive(Clone, Debug)]
pub(super) struct Settings(BTreeMap<String, String>);

impl Settings {
    /// The settings whose names match one of the glob patterns.
    ///
    /// # Errors
    /// If the node does not answer or refuses CONFIG GET.
    pub(super) fn read(link: &mut Link, patterns: &[&str]) -> Result<Settings, ToolError> {
        let reply = link.query(&[&["CONFIG", "GET"], patterns].concat())?;
        let pairs = reply.items().unwrap_or_default().as_chunks::<2>().0.iter();
        Ok(Settings(pairs.map(|pair| (lossy(&pair[0]), lossy(&pair[1]))).collect()))
    }

    #[cfg(test)]
    pub(super) fn of<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Settings {
        Settings(pairs.into_iter().map(|(name, value)| (name.into(), value.into())).collect())
    }

    /// `None` if the server lacks the setting.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    pub(super) fn is_on(&self, name: &str) -> bool {
        self.get(name) == Some("yes")
    }

    pub(super) fn is_set(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| !value.is_empty())
    }

    pub(super) fn number(&self, name: &str) -> usize {
        self.get(name).and_then(|value| value.parse().ok()).unwrap_or(0)
    }

    pub(super) fn shape(&self) -> Shape {
        let number = |name| self.get(name).and_then(|it| it.parse().ok()).unwrap_or(0);
        Shape {
            shards: number(Shape::SHARDS),
            replicas: number(Shape::REPLICAS),
            is_single_shard: self.is_on(SINGLE_SHARD),
            acks: u32::try_from(self.number(ACKS)).unwrap_or(u32::MAX),
        }
    }

    /// The deployment of a node whose INFO lacks it: one of release 0.7.0, Redis or Valkey.
    pub(super) fn deployment(&self) -> Deployment {
        let shape = self.shape();
        Deployment::of(Inputs {
            is_cluster: true,
            has_autopilot: self.is_set("autopilot-seeds"),
            has_profile: self.get("profile").is_some_and(|name| name != "none"),
            asks_to_give_up: self.is_on("autopilot-give-up-lost"),
            writes_data_files: self.is_set("save") || self.is_on("appendonly"),
            is_single_shard: shape.is_single_shard,
            wants_one_shard: shape.shards == 1,
            acks: shape.acks,
        })
    }
}

/// A node's `min-replicas-to-ack`, from its settings or else from its INFO. `None` if both are
/// unknown.
pub(super) fn acks(settings: Option<&Settings>, info: Option<&Info>) -> Option<usize> {
    let shown = |info: &Info| match (info.deployment(), info.text("shard_promise")) {
        (Some(deployment), _) => deployment.acks as usize,
        // Release 0.7.0 shows only the state of the guarantee.
        (None, "" | "ending") => 0,
        (None, _) => info.shard_quorum().acks.max(1),
    };
    settings.map(|settings| settings.number(ACKS)).or_else(|| info.map(shown))
}
