//! The primaries of one side of an import, and the changes between two readings of them.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::{Slot, SlotSet};
use crate::cluster::placement::Placement;
use crate::resp::Value;
use crate::tools::client::{
    Address, Info, Link, Links, Node, ToolError, discovery, property, split_args,
};

/// A node's INFO, with its command statistics.
///
/// # Errors
/// If the node does not answer, refuses INFO, or is loading its dataset.
pub(super) fn read_info(link: &mut Link) -> Result<Info, ToolError> {
    let commands = [split_args("INFO"), split_args("INFO commandstats")];
    let replies = link.call_all(&commands)?;
    let info = Info::of(&replies);
    // Treat loading as an error, because the partial key counts would look like data loss.
    let loading = info.is_loading().then_some(b"LOADING the dataset".as_slice());
    match replies.first().and_then(Value::error).or(loading) {
        Some(text) => Err(link.refusal(&commands[0], text)),
        None => info.with_database_limits(link),
    }
}

/// A primary of a cluster, or a server outside cluster mode.
#[derive(Clone, Debug)]
pub(super) struct Primary {
    /// The node ID; outside cluster mode, the address.
    pub id: String,
    pub address: Address,
    pub slots: SlotSet,
    /// The node IDs of its replicas, including those that are down.
    pub replicas: Vec<String>,
    pub info: Info,
    /// Its replication offset after the import's last write to it, if that came after `info`.
    pub written_offset: u64,
}

impl Primary {
    /// Stands for a [`Primary::written_offset`] that could not be read.
    pub(super) const UNKNOWN_OFFSET: u64 = u64::MAX;

    /// The number of its replicas that have acknowledged this replication offset.
    pub(super) fn replicas_at(&self, offset: u64) -> usize {
        let reached = |line| property(line, "offset").and_then(|it| it.parse().ok()).unwrap_or(0);
        let online = self.info.numbered("slave").filter(|line| line.contains("state=online"));
        online.filter(|line| offset <= reached(line)).count()
    }

    /// Whether this node has replicated all that the import has read from or written to `former`.
    fn has_writes_of(&self, former: &Primary) -> bool {
        let replid = former.info.text("master_replid");
        let offset = former.info.number("master_repl_offset").max(former.written_offset);
        let is_continued = self.info.text("master_replid2") == replid
            && self.info.number("second_repl_offset") > offset;
        let is_same = self.info.text("master_replid") == replid
            && self.info.number("master_repl_offset") >= offset;
        !replid.is_empty() && (is_continued || is_same)
    }
}

/// The primaries at one moment. No two of them have the same slot.
#[derive(Clone, Debug, Default)]
pub(super) struct Primaries {
    pub all: Vec<Primary>,
    /// The addresses of all nodes, at which the next reading can begin.
    pub known: BTreeSet<Address>,
}

/// The differences between two readings.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// Slots whose owner has changed.
    pub moved: SlotSet,
    /// Whether a primary is gone or has a new replication ID, and so may have lost writes.
    pub has_failed_over: bool,
    /// Whether, judging by replication offsets, a failover may have lost the import's writes.
    pub may_lack_writes: bool,
    /// Primaries that have restarted, each with its number of keys before and after.
    pub restarted: Vec<(Address, u64, u64)>,
    /// Whether SWAPDB has run, which client tracking does not report.
    pub has_swapped: bool,
    pub has_evicted: bool,
    /// Whether FLUSHALL or FLUSHDB has run.
    pub has_flushed: bool,
}

impl Primaries {
    pub(super) fn standalone(address: Address, info: Info) -> Primaries {
        let id = address.to_string();
        let slots = Slot::all().collect();
        let primary = Primary { id, address, slots, replicas: Vec::new(), info, written_offset: 0 };
        Primaries { all: vec![primary], known: BTreeSet::new() }
    }

    /// # Errors
    /// As [`discovery::fetch_primaries`].
    pub(super) fn of_cluster(entry: &Address, links: &mut Links) -> Result<Primaries, ToolError> {
        let mut infos = BTreeMap::new();
        let mut read = Primaries::default();
        let topology = discovery::fetch_primaries(entry, |address| {
            let (node, info) =
                links.with(address, |it| Ok((discovery::ask(it)?, read_info(it)?)))?;
            infos.insert(node.me.id, info);
            Ok(node)
        })?;
        for Node { me, others } in topology.nodes {
            read.known.extend(others.iter().chain([&me]).map(|it| it.address.clone()));
            if let Some(info) = infos.remove(&me.id).filter(|_| me.is_primary()) {
                let replicas = others.iter().filter(|it| it.primary == Some(me.id));
                let replicas = replicas.map(|it| it.id.to_string()).collect();
                let id = me.id.to_string();
                let address = me.address;
                let slots = me.slots;
                read.all.push(Primary { id, address, slots, replicas, info, written_offset: 0 });
            }
        }
        read.all.sort_by(|one, other| one.id.cmp(&other.id));
        Ok(read)
    }

    pub(super) fn owner(&self, slot: Slot) -> Option<&Primary> {
        self.all.iter().find(|primary| primary.slots.contains(slot))
    }

    pub(super) fn placement(&self) -> Placement {
        self.all
            .iter()
            .map(|it| it.info.placement())
            .max_by_key(|it| it.version)
            .unwrap_or_default()
    }

    /// The slots that are assigned to no node.
    pub(super) fn unassigned(&self) -> SlotSet {
        Slot::all().filter(|slot| self.owner(*slot).is_none()).collect()
    }

    pub(super) fn primary(&self, id: &str) -> Option<&Primary> {
        self.all.iter().find(|primary| primary.id == id)
    }

    /// The number of keys in each database that has any.
    pub(super) fn databases(&self) -> BTreeMap<u32, u64> {
        let mut databases = BTreeMap::new();
        for (database, keys) in self.all.iter().flat_map(|it| it.info.databases()) {
            *databases.entry(database).or_default() += keys;
        }
        databases.retain(|_, keys| *keys > 0);
        databases
    }

    pub(super) fn changes_since(&self, before: &Primaries) -> Changes {
        let mut changes = Changes::default();
        for new in &self.all {
            let old = before.primary(&new.id).map(|old| old.slots.clone()).unwrap_or_default();
            new.slots.without(&old).iter().for_each(|slot| changes.moved.insert(slot));
        }
        let placement = self.placement();
        let has_moved_home = placement.is_in_use() && changes.moved.contains(Slot::HOME);
        if has_moved_home || !placement.has_same_moves(&before.placement()) {
            changes.moved = Slot::all().collect();
        }
        for old in before.all.iter().filter(|old| !old.slots.is_empty()) {
            let Some(new) = self.primary(&old.id).filter(|new| !new.slots.is_empty()) else {
                let promoted = old.slots.iter().next().and_then(|slot| self.owner(slot));
                changes.has_failed_over = true;
                changes.may_lack_writes |= !promoted.is_some_and(|it| it.has_writes_of(old));
                continue;
            };
            let differs = |name| old.info.text(name) != new.info.text(name);
            changes.has_failed_over |= differs("master_replid");
            changes.may_lack_writes |= differs("master_replid") && !new.has_writes_of(old);
            // A count that has dropped to zero means CONFIG RESETSTAT, not a flush.
            changes.has_flushed |= ["cmdstat_flushall", "cmdstat_flushdb"].iter().any(|name| {
                ![0, old.info.count(name, "calls")].contains(&new.info.count(name, "calls"))
            });
            changes.has_evicted |= differs("evicted_keys") && new.info.number("evicted_keys") > 0;
            changes.has_swapped |= differs("cmdstat_swapdb");
            if differs("run_id") {
                changes.restarted.push((new.address.clone(), old.info.keys(), new.info.keys()));
            }
        }
        changes
    }
}
