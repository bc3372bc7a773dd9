//! Detection of data loss in the target, which must not be mistaken for writes of applications.

use std::collections::{BTreeMap, BTreeSet};

use super::ledger::Ledger;
use super::topology::{Changes, Primary, Topology};

/// The replication offsets of the target's primaries at one moment, by node ID.
pub(super) struct Checkpoint(BTreeMap<String, u64>);

impl Checkpoint {
    pub(super) fn of(topology: &Topology) -> Checkpoint {
        let offset = |it: &Primary| (it.id.clone(), it.info.number("master_repl_offset"));
        Checkpoint(topology.primaries.iter().map(offset).collect())
    }

    /// Whether all replicas have the writes that were made before this checkpoint.
    pub(super) fn is_replicated(&self, now: &Topology) -> bool {
        now.primaries.iter().all(|primary| {
            let offset = self.0.get(&primary.id).copied().unwrap_or(0);
            primary.info.replicas_at(offset) >= primary.replicas.len()
        })
    }
}

/// The import's knowledge of which of its writes the target may have lost.
pub(super) struct TargetHealth {
    checkpoint: Checkpoint,
    /// The nodes that have all writes that the ledger's journal no longer covers.
    up_to_date: BTreeSet<String>,
    /// Set, with the reason, if the target may have lost keys that the ledger cannot identify.
    pub possible_loss: Option<String>,
}

impl TargetHealth {
    pub(super) fn new(topology: &Topology) -> TargetHealth {
        let (checkpoint, up_to_date) = (Checkpoint::of(topology), node_ids(topology));
        TargetHealth { checkpoint, up_to_date, possible_loss: None }
    }

    /// Takes a new reading of the target. Returns whether all keys have to be compared again.
    pub(super) fn update(
        &mut self,
        changes: &Changes,
        now: &Topology,
        ledger: &mut Ledger,
    ) -> bool {
        if changes.has_evicted {
            self.possible_loss = Some("the cluster has evicted keys (see maxmemory)".to_owned());
        }
        if let Some((node, ..)) = changes.restarted.first() {
            self.possible_loss = Some(format!("{node} has restarted"));
        }
        if changes.has_failed_over || !changes.restarted.is_empty() {
            let mut owners = now.primaries.iter().filter(|primary| !primary.slots.is_empty());
            let are_up_to_date = owners.all(|primary| self.up_to_date.contains(&primary.id));
            if !ledger.target_failed_over() || !are_up_to_date {
                let reason = "a replica that was far behind has been promoted".to_owned();
                self.possible_loss.get_or_insert(reason);
            }
            // Offsets of the former primary say nothing about the new one.
            self.checkpoint = Checkpoint::of(now);
            return true;
        }
        if self.checkpoint.is_replicated(now) {
            ledger.checkpoint();
            (self.checkpoint, self.up_to_date) = (Checkpoint::of(now), node_ids(now));
        }
        false
    }
}

fn node_ids(topology: &Topology) -> BTreeSet<String> {
    let shards = topology.primaries.iter();
    shards.flat_map(|primary| primary.replicas.iter().chain([&primary.id])).cloned().collect()
}
