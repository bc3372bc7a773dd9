//! Detects whether the target cluster may have lost writes that it acknowledged.

use std::collections::BTreeMap;
use std::time::Duration;

use super::offsets::Lineage;
use crate::base::error::with_causes;
use crate::base::{NodeId, SlotSet};
use crate::cluster::placement::Placement;
use crate::tools::client::{
    Address, Health, Info, Poll, STALL_LIMIT, ToolError, Topology, wait_for,
};
use crate::tools::cluster::Session;
use crate::tools::cluster::backup::refetch_topology;

/// A replica whose offset does not advance for this long is reported instead of awaited.
const REPLICA_STALL_LIMIT: Duration = Duration::from_secs(10);

/// The primaries of the target cluster at one time.
pub(super) struct Target {
    pub topology: Topology,
    /// The INFO of each primary. It is empty if the user may not run that command.
    primaries: BTreeMap<NodeId, Info>,
}

impl Target {
    /// Observes the cluster of an earlier topology. Waits for a failover that is under way.
    ///
    /// # Errors
    /// If a primary with slots does not answer for a minute.
    pub(super) fn observe(session: &Session, earlier: &Topology) -> Result<Target, ToolError> {
        wait_for("all primaries to answer", STALL_LIMIT, || {
            let reason = match Target::try_observe(session, earlier) {
                Ok(target) => return Ok(Poll::Done(target)),
                Err(ToolError::Unhealthy(reason)) => reason,
                Err(error) if error.is_temporary() => with_causes(&error),
                Err(error) => return Err(error),
            };
            Ok(Poll::Pending { progress: 0, reason })
        })
    }

    fn try_observe(session: &Session, earlier: &Topology) -> Result<Target, ToolError> {
        let topology = refetch_topology(session, earlier)?;
        let owners = topology.owners();
        if let Some(silent) = topology.silent.iter().find(|it| owners.contains(&Some(it.seen.id))) {
            let reason = format!("{} does not answer: {}", silent.seen.address, silent.why);
            let awaits_failover =
                !silent.why.is_refusal() && topology.replicas(silent.seen.id).count() > 0;
            return Err(if awaits_failover {
                ToolError::Unhealthy(reason)
            } else {
                ToolError::Failed(reason)
            });
        }
        // Wait for the failover of a primary marked FAIL: it may still acknowledge writes, which
        // would be lost.
        let mut views = topology.nodes.iter().flat_map(|node| &node.others);
        if let Some(failed) = views.find(|seen| {
            let is_replaceable = || topology.replicas(seen.id).count() > 0;
            seen.health == Health::Failed && owners.contains(&Some(seen.id)) && is_replaceable()
        }) {
            return Err(ToolError::Unhealthy(format!("{} is marked as failed", failed.address)));
        }
        let mut primaries = BTreeMap::new();
        for member in topology.primaries() {
            primaries.insert(member.id, info(session, &member.address)?);
        }
        Ok(Target { topology, primaries })
    }

    /// Whether no primary has been restarted, promoted or added since `earlier`.
    pub(super) fn has_primaries_of(&self, earlier: &Target) -> bool {
        self.primaries.iter().all(|(id, primary)| {
            earlier.primaries.get(id).is_some_and(|it| incarnation(it) == incarnation(primary))
        })
    }

    pub(super) fn placement(&self) -> Placement {
        self.primaries.values().map(Info::placement).max_by_key(|it| it.version).unwrap_or_default()
    }

    /// Whether all primaries have answered INFO.
    pub(super) fn has_info(&self) -> bool {
        self.primaries.values().all(|it| !it.text("run_id").is_empty())
    }

    /// The slots of each shard that has any.
    pub(super) fn shards(&self) -> Vec<SlotSet> {
        self.topology.primaries().map(|it| it.slots.clone()).filter(|it| !it.is_empty()).collect()
    }

    /// Whether keys may have moved to another shard since `earlier`.
    pub(super) fn has_moved_slots_since(&self, earlier: &Target) -> bool {
        let shards = self.shards();
        let earlier_shards = earlier.shards();
        // A primary that has lost a slot and regained it has a new config epoch.
        let has_new_epoch = self.topology.primaries().any(|now| {
            earlier
                .topology
                .primaries()
                .any(|it| it.id == now.id && it.config_epoch != now.config_epoch)
        });
        has_new_epoch
            || !self.placement().has_same_moves(&earlier.placement())
            || shards.len() != earlier_shards.len()
            || shards.iter().any(|slots| !earlier_shards.contains(slots))
            || self
                .topology
                .primaries()
                .chain(earlier.topology.primaries())
                .any(|it| !it.open.is_empty())
    }

    /// The lineage of the primary that owns `slots`, unless it has restarted since `earlier`.
    pub(super) fn lineage(&self, slots: &SlotSet, earlier: &Target) -> Option<Lineage> {
        let id = self.topology.primaries().find(|it| it.slots == *slots)?.id;
        let info = self.primaries.get(&id)?;
        if earlier.primaries.get(&id).is_some_and(|it| it.text("run_id") != info.text("run_id")) {
            return None;
        }
        let field = |name| Some(info.text(name).to_owned()).filter(|it| !it.is_empty());
        let previous = field("master_replid2").zip(info.reported("second_repl_offset"));
        Some(Lineage { id: field("master_replid")?, previous })
    }

    /// The number of keys that the primaries have evicted since `earlier`.
    pub(super) fn evicted_since(&self, earlier: &Target) -> u64 {
        let evicted = |(id, primary): (&NodeId, &Info)| {
            let before = earlier.primaries.get(id).map_or(0, |it| it.number("evicted_keys"));
            let now = primary.number("evicted_keys");
            // CONFIG RESETSTAT may have cleared the counter.
            now.checked_sub(before).unwrap_or(now)
        };
        self.primaries.iter().map(evicted).fold(0, u64::saturating_add)
    }

    /// Waits until the replicas have the writes from before this observation. Returns those that
    /// do not get them.
    pub(super) fn await_replicas(&self, session: &Session) -> Vec<Address> {
        let mut lagging = Vec::new();
        for replica in self.topology.all_members() {
            let Some(primary) = replica.primary.and_then(|id| self.primaries.get(&id)) else {
                continue;
            };
            let poll = || {
                let info = info(session, &replica.address)?;
                let is_linked = info.text("master_link_status") != "down";
                let offset = info.number("master_repl_offset");
                let loaded = info.number("master_sync_read_bytes");
                if is_linked && offset >= primary.number("master_repl_offset") {
                    return Ok(Poll::Done(()));
                }
                Ok(Poll::Pending { progress: offset ^ loaded, reason: String::new() })
            };
            let answers = self.topology.node(replica.id).is_some();
            if !answers || wait_for("a replica", REPLICA_STALL_LIMIT, poll).is_err() {
                lagging.push(replica.address.clone());
            }
        }
        lagging
    }
}

fn info(session: &Session, node: &Address) -> Result<Info, ToolError> {
    let mut link = session.link(node)?;
    match link.text("INFO") {
        Err(error @ ToolError::Refused { .. }) if !error.is_temporary() => Ok(Info::default()),
        text => Ok(Info::parse(&text?)),
    }
}

/// The fields that a restart or a promotion changes.
fn incarnation(info: &Info) -> [&str; 2] {
    [info.text("run_id"), info.text("master_replid")]
}
