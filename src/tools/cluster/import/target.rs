//! Detection of data loss in the target, which must not be mistaken for writes of applications.

use std::collections::{BTreeMap, BTreeSet};

use super::merge_state::MergeState;
use super::primaries::{Changes, Primaries, Primary};

/// The replication offsets of the target's primaries at one moment, by node ID.
pub(super) struct Checkpoint(BTreeMap<String, u64>);

impl Checkpoint {
    pub(super) fn of(primaries: &Primaries) -> Checkpoint {
        let offset = |it: &Primary| (it.id.clone(), it.info.number("master_repl_offset"));
        Checkpoint(primaries.all.iter().map(offset).collect())
    }

    /// Whether all replicas have the writes that were made before this checkpoint.
    pub(super) fn is_replicated(&self, now: &Primaries) -> bool {
        now.all.iter().all(|primary| {
            let offset = self.0.get(&primary.id).copied().unwrap_or(0);
            primary.replicas_at(offset) >= primary.replicas.len()
        })
    }
}

/// The import's knowledge of which of its writes the target may have lost.
pub(super) struct TargetHealth {
    checkpoint: Checkpoint,
    /// The nodes that have every write for which the merge state no longer keeps the old value.
    up_to_date: BTreeSet<String>,
    /// Set, with the reason, if the target may have lost keys that the merge state cannot identify.
    pub possible_loss: Option<String>,
    /// Set when keys were evicted; a live import then looks for imported ones among them.
    pub has_evicted: bool,
}

impl TargetHealth {
    pub(super) fn new(primaries: &Primaries) -> TargetHealth {
        let checkpoint = Checkpoint::of(primaries);
        let up_to_date = node_ids(primaries);
        TargetHealth { checkpoint, up_to_date, possible_loss: None, has_evicted: false }
    }

    /// Takes a new reading of the target. Returns a reason to compare all keys again, if any.
    pub(super) fn update(
        &mut self,
        changes: &Changes,
        now: &Primaries,
        merge_state: &mut MergeState,
    ) -> Option<&'static str> {
        if changes.has_evicted {
            self.possible_loss = Some("the cluster has evicted keys (see maxmemory)".to_owned());
            self.has_evicted = true;
        }
        if changes.has_flushed {
            self.possible_loss = Some("FLUSHALL or FLUSHDB has run in the cluster".to_owned());
        }
        if let Some((node, ..)) = changes.restarted.first() {
            self.possible_loss = Some(format!("{node} has restarted"));
        }
        let mut owners = now.all.iter().filter(|primary| !primary.slots.is_empty());
        if changes.may_lack_writes || !changes.restarted.is_empty() {
            let are_up_to_date = owners.all(|primary| self.up_to_date.contains(&primary.id));
            if !merge_state.target_failed_over() || !are_up_to_date {
                let reason = "a replica that was far behind has been promoted".to_owned();
                self.possible_loss.get_or_insert(reason);
            }
            // Offsets of the former primary say nothing about the new one.
            self.checkpoint = Checkpoint::of(now);
            return Some("a primary of the cluster has changed, and may lack the latest writes");
        }
        if changes.has_failed_over {
            // The failover lost none of the import's writes, so do not report it to the merge
            // state.
            self.up_to_date.extend(owners.map(|primary| primary.id.clone()));
            self.checkpoint = Checkpoint::of(now);
            return Some("a primary of the cluster has changed");
        }
        if self.checkpoint.is_replicated(now) {
            merge_state.checkpoint();
            self.checkpoint = Checkpoint::of(now);
            self.up_to_date = node_ids(now);
        }
        changes.has_flushed.then_some("the cluster was flushed")
    }
}

fn node_ids(primaries: &Primaries) -> BTreeSet<String> {
    let shards = primaries.all.iter();
    shards.flat_map(|primary| primary.replicas.iter().chain([&primary.id])).cloned().collect()
}
