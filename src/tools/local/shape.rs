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
const SINGLE_SHARD_MARKER: &str = "single-shard";
const SPLIT: &str = "--gateway-split-transactions yes";
/// The empty file that marks the directory of a node with [`SPLIT`]. A cluster that an earlier
/// release has created lacks it, and keeps its replies.
const SPLIT_MARKER: &str = "split-transactions";

/// The number of primaries, and of replicas per primary.
#[derive(Clone, Copy)]
pub(super) struct Shape {
    pub masters: u16,
    pub replicas: u16,
    pub is_single_shard: bool,
    pub splits_transactions: bool,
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
        let has = |marker| existing.iter().any(|node| node.dir().join(marker).exists());
        let is_marked = has(SINGLE_SHARD_MARKER);
        if wants_single_shard && !is_marked && !existing.is_empty() {
            return Err(LocalError::NotSingleShard(dir.display().to_string()));
        }
        if wants_single_shard || is_marked {
            let splits_transactions = false;
            return Ok(Shape {
                masters: 1,
                replicas: 2,
                is_single_shard: true,
                splits_transactions,
            });
        }
        let splits_transactions = (existing.is_empty() && masters > 1) || has(SPLIT_MARKER);
        Ok(Shape { masters, replicas, is_single_shard: false, splits_transactions })
    }

    pub(super) fn directives(self) -> Vec<&'static str> {
        let more = SINGLE_SHARD.split(' ').filter(|_| self.is_single_shard);
        let split = SPLIT.split(' ').filter(|_| self.splits_transactions);
        CLUSTER.split(' ').chain(more).chain(split).collect()
    }

    /// Marks the directory of a node that has been started, for [`Shape::choose`].
    pub(super) fn record(self, node: &Node) -> Result<(), LocalError> {
        let path = match (self.is_single_shard, self.splits_transactions) {
            (true, _) => node.dir().join(SINGLE_SHARD_MARKER),
            (false, true) => node.dir().join(SPLIT_MARKER),
            (false, false) => return Ok(()),
        };
        fs::write(&path, "")
            .map_err(|cause| failed(format!("could not write {}", path.display()), cause))
    }
}
