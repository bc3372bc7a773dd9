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
const CACHE: &str = "--profile cache --repl-diskless-sync-delay 0";
/// The file that marks the directory of a cache's node. It has the numbers of primaries and of
/// replicas per primary, because the autopilot would reshape a cache that restarts with others.
const CACHE_MARKER: &str = "profile-cache";
/// The percentage of the machine's memory that the nodes of a cache divide among themselves.
const CACHE_MEMORY_PERCENT: usize = 75;

/// The kind of cluster that the options ask for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Plain,
    SingleShard,
    /// `profile cache`, with the autopilot.
    Cache,
}

/// The number of primaries, and of replicas per primary.
#[derive(Clone, Copy)]
pub(super) struct Shape {
    pub masters: u16,
    pub replicas: u16,
    pub kind: Kind,
    pub splits_transactions: bool,
}

impl Shape {
    /// The shape that the options ask for. An existing single shard or cache in `dir` keeps its
    /// shape even without the options.
    ///
    /// # Errors
    /// If a single shard or a cache is wanted and `dir` has other nodes, or if a cache would have
    /// too few primaries.
    pub(super) fn choose(
        masters: u16,
        replicas: u16,
        wanted: Kind,
        dir: &Path,
    ) -> Result<Shape, LocalError> {
        let existing = existing_nodes(dir).unwrap_or_default();
        let has = |marker| existing.iter().any(|node| node.dir().join(marker).exists());
        let kind = match () {
            () if existing.is_empty() => wanted,
            () if has(SINGLE_SHARD_MARKER) => Kind::SingleShard,
            () if has(CACHE_MARKER) => Kind::Cache,
            () => Kind::Plain,
        };
        let dir = dir.display().to_string();
        match (wanted, kind) {
            (Kind::SingleShard, Kind::Plain | Kind::Cache) => Err(LocalError::NotSingleShard(dir)),
            (Kind::Cache, Kind::Plain | Kind::SingleShard) => Err(LocalError::NotCache(dir)),
            (_, Kind::SingleShard) => {
                Ok(Shape { masters: 1, replicas: 2, kind, splits_transactions: false })
            }
            (_, Kind::Cache) => {
                let recorded = existing.iter().find_map(recorded_cache);
                let (masters, replicas) = recorded.unwrap_or((masters, replicas));
                if masters < 3 {
                    return Err(LocalError::SmallCache);
                }
                Ok(Shape { masters, replicas, kind, splits_transactions: true })
            }
            (_, Kind::Plain) => {
                let splits_transactions = (existing.is_empty() && masters > 1) || has(SPLIT_MARKER);
                Ok(Shape { masters, replicas, kind, splits_transactions })
            }
        }
    }

    /// The arguments that each of the cluster's `nodes` starts with.
    pub(super) fn directives(self, nodes: &[Node]) -> String {
        match self.kind {
            Kind::Plain if self.splits_transactions => format!("{CLUSTER} {SPLIT}"),
            Kind::Plain => CLUSTER.to_owned(),
            Kind::SingleShard => format!("{CLUSTER} {SINGLE_SHARD}"),
            Kind::Cache => {
                let Shape { masters, replicas, .. } = self;
                let percent = (CACHE_MEMORY_PERCENT / nodes.len()).max(1);
                let seeds: Vec<_> = nodes.iter().map(|node| node.address().to_string()).collect();
                format!(
                    "{CLUSTER} {CACHE} --maxmemory {percent}% --autopilot-shards {masters} \
                     --autopilot-replicas {replicas} --autopilot-seeds {}",
                    seeds.join(",")
                )
            }
        }
    }

    /// Marks the directory of a node that has been started, for [`Shape::choose`].
    pub(super) fn record(self, node: &Node) -> Result<(), LocalError> {
        let (marker, text) = match self.kind {
            Kind::Plain if self.splits_transactions => (SPLIT_MARKER, String::new()),
            Kind::Plain => return Ok(()),
            Kind::SingleShard => (SINGLE_SHARD_MARKER, String::new()),
            Kind::Cache => (CACHE_MARKER, format!("{} {}\n", self.masters, self.replicas)),
        };
        let path = node.dir().join(marker);
        fs::write(&path, text)
            .map_err(|cause| failed(format!("could not write {}", path.display()), cause))
    }
}

/// Whether the node belongs to a cache.
pub(super) fn is_cache(node: &Node) -> bool {
    node.dir().join(CACHE_MARKER).exists()
}

/// The numbers in the node's [`CACHE_MARKER`].
fn recorded_cache(node: &Node) -> Option<(u16, u16)> {
    let text = fs::read_to_string(node.dir().join(CACHE_MARKER)).ok()?;
    let (masters, replicas) = text.trim().split_once(' ')?;
    Some((masters.parse::<u8>().ok()?.into(), replicas.parse::<u8>().ok()?.into()))
}
