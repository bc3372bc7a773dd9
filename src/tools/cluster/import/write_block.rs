//! The write block: stopping writes at the source for a cut-over.
//!
//! While the import drains, the write block is a short `CLIENT PAUSE WRITE` that is renewed, so the
//! source recovers by itself if the tool dies. A paused write runs when the pause ends, and would
//! then be acknowledged and lost. So a finished import makes the source reject writes, by requiring
//! more replicas than it has. Where CONFIG is refused, it leaves a long pause instead.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use super::endpoint::{Endpoint, is_transient};
use crate::tools::client::{Address, Links, ToolError};

/// The length of the renewed pause.
pub(super) const LEASE: Duration = Duration::from_secs(10);
/// The length of the final pause on a node that refuses CONFIG.
pub(super) const FINAL_PAUSE: Duration = Duration::from_secs(3600);
const MIN_REPLICAS: &str = "min-replicas-to-write";
const UNREACHABLE_REPLICAS: &str = "1000000";

/// What the source does with a write; in ascending order of safety.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Writes {
    Accepted,
    Paused,
    Rejected,
}

/// The state of the write block on all nodes of the source.
#[derive(Default)]
pub(super) struct WriteBlock {
    /// Whether the write block is to outlast the tool.
    pub is_final: bool,
    nodes: BTreeMap<Address, Writes>,
    /// The former `min-replicas-to-write` of the nodes on which it was changed.
    settings: BTreeMap<Address, String>,
    /// Why some primary is not paused.
    pub refusal: Option<String>,
}

impl WriteBlock {
    /// Blocks writes on every primary of the source, or renews its pause.
    ///
    /// # Errors
    /// If a node does not answer. A refusal is only recorded.
    pub(super) fn apply(&mut self, source: &mut Endpoint) -> Result<(), ToolError> {
        let links = source.router.links();
        for primary in &source.primaries.all {
            let node = &primary.address;
            if primary.info.is_replica() {
                self.refusal = Some(format!("{node} is a replica"));
                continue;
            }
            let writes = if self.is_final && permitted(self.reject(links, node))? == Ok(true) {
                Writes::Rejected
            } else {
                let length = if self.is_final { FINAL_PAUSE } else { LEASE };
                let millis = length.as_millis().to_string();
                match permitted(links.query(node, &["CLIENT", "PAUSE", &millis, "WRITE"]))? {
                    Ok(_) => Writes::Paused,
                    Err(refusal) => {
                        self.refusal = Some(refusal);
                        Writes::Accepted
                    }
                }
            };
            self.nodes.insert(node.clone(), writes);
        }
        Ok(())
    }

    /// Makes a node reject writes. Returns false if its settings do not allow that.
    fn reject(&mut self, to: &mut Links, node: &Address) -> Result<bool, ToolError> {
        let mut get = |name| to.setting(node, name);
        // A maximum lag of 0 turns the requirement off.
        let (Some(1..), Some(before)) = (get("min-replicas-max-lag")?, get(MIN_REPLICAS)?) else {
            return Ok(false);
        };
        self.settings.entry(node.clone()).or_insert(before.to_string());
        to.query(node, &["CONFIG", "SET", MIN_REPLICAS, UNREACHABLE_REPLICAS])?;
        Ok(true)
    }

    /// The state of the least protected primary.
    pub(super) fn writes(&self, source: &Endpoint) -> Writes {
        let each = source.primaries.all.iter().map(|it| self.nodes.get(&it.address).copied());
        each.min().flatten().unwrap_or(Writes::Accepted)
    }

    /// Whether any node has stopped writes.
    pub(super) fn has_effect(&self) -> bool {
        self.nodes.values().any(|writes| *writes != Writes::Accepted)
    }

    /// The commands that make a primary of the source accept writes again.
    pub(super) fn undo_commands(&self) -> String {
        let before = self.settings.values().find(|it| *it != UNREACHABLE_REPLICAS);
        let setting = format!("`CONFIG SET {MIN_REPLICAS} {}`", before.map_or("0", String::as_str));
        match self.nodes.values().all(|writes| *writes == Writes::Rejected) {
            true => setting,
            false if self.is_final && self.settings.is_empty() => "`CLIENT UNPAUSE`".to_owned(),
            false => format!("{setting} and `CLIENT UNPAUSE`"),
        }
    }

    /// Completes a cut-over. Replicas reject writes too, in case they are promoted, and the paused
    /// writes get their error. A node that cannot be reached changes nothing about the result.
    pub(super) fn complete(&mut self, source: &mut Endpoint) {
        if self.writes(source) == Writes::Rejected {
            for node in &source.primaries.known {
                let _ = self.reject(source.router.links(), node);
            }
        }
        for (node, _) in self.nodes.iter().filter(|(_, writes)| **writes == Writes::Rejected) {
            let _ = source.router.links().query(node, &["CLIENT", "UNPAUSE"]);
        }
    }

    /// Removes the write block after a failure. Returns the nodes that remain blocked, and whether
    /// a node stays paused for the rest of its [`LEASE`].
    pub(super) fn release(&self, source: &mut Endpoint) -> (Vec<Address>, bool) {
        let mut blocked = Vec::new();
        let mut is_paused = false;
        for (node, writes) in self.nodes.iter().filter(|(_, writes)| **writes != Writes::Accepted) {
            let links = source.router.links();
            // Restore the setting before unpausing, so that the paused writes succeed.
            let before = self.settings.get(node).filter(|_| *writes == Writes::Rejected);
            let is_restored =
                before.map(|it| links.query(node, &["CONFIG", "SET", MIN_REPLICAS, it]).is_ok());
            let is_unpaused = links.query(node, &["CLIENT", "UNPAUSE"]).is_ok();
            let is_open = is_restored.unwrap_or(is_unpaused || !self.is_final);
            blocked.extend((!is_open).then(|| node.clone()));
            is_paused |= is_open && !is_unpaused;
        }
        (blocked, is_paused)
    }
}

/// Separates a node's refusal, as the inner error, from errors that call for a retry.
fn permitted<T>(result: Result<T, ToolError>) -> Result<Result<T, String>, ToolError> {
    match result {
        Err(error) if is_transient(&error) => Err(error),
        result => Ok(result.map_err(|error| error.to_string())),
    }
}
