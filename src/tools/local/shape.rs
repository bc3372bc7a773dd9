//! The shape of a local cluster, and the directives that its nodes need.

use std::fs;
use std::path::Path;

use super::node::{Node, failed};
use super::{LocalError, existing_nodes};

const CLUSTER: &str = "--cluster-enabled yes --cluster-node-timeout 5000";
/// With `appendfsync always`, the shard also resumes after all its nodes were killed.
const SINGLE_SHARD: &str = "--cluster-single-shard yes --cluster-shard-failover yes \
    --min-replicas-to-ack 1 --appendonly yes --appendfsync always --repl-diskless-sync-delay 0";
/// The empty file that marks the directory of a single shard's node.
const MARKER: &str = "single-shard";

/// The number of primaries, and of replicas per primary.
#[derive(Clone, Copy)]
pub(super) struct Shape {
    pub masters: u16,
    pub replicas: u16,
    pub is_single_shard: bool,
}

impl Shape {
    /// The shape that the options ask for. An existing single shard in `dir` keeps its shape even
    /// without `--single-shard`.
    ///
    /// # Errors
    /// If a single shard is wanted, and `dir` has other nodes.
    pub(super) fn choose(
        masters: u16,
        replicas: u16,
        wants_single_shard: bool,
        dir: &Path,
    ) -> Result<Shape, LocalError> {
        let existing = existing_nodes(dir).unwrap_or_default();
        let is_marked = existing.iter().any(|node| node.dir().join(MARKER).exists());
        if wants_single_shard && !is_marked && !existing.is_empty() {
            return Err(LocalError::NotSingleShard(dir.display().to_string()));
        }
        Ok(match wants_single_shard || is_marked {
            true => Shape { masters: 1, replicas: 2, is_single_shard: true },
            false => Shape { masters, replicas, is_single_shard: false },
        })
    }

    pub(super) fn directives(self) -> Vec<&'static str> {
        let more = SINGLE_SHARD.split(' ').filter(|_| self.is_single_shard);
        CLUSTER.split(' ').chain(more).collect()
    }

    /// Marks the directory of a node that has been started, for [`Shape::choose`].
    pub(super) fn record(self, node: &Node) -> Result<(), LocalError> {
        if !self.is_single_shard {
            return Ok(());
        }
        let path = node.dir().join(MARKER);
        fs::write(&path, "")
            .map_err(|cause| failed(format!("could not write {}", path.display()), cause))
    }
}
