//! The primaries of one side of an import, and the changes between two readings of them.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::{Slot, SlotSet};
use crate::resp::Value;
use crate::tools::cluster::address::Address;
use crate::tools::cluster::discovery;
use crate::tools::cluster::error::ToolError;
use crate::tools::cluster::link::{Link, split_args};
use crate::tools::cluster::member::{Health, Member};
use crate::tools::cluster::topology::Node;

/// The fields of a node's INFO.
#[derive(Clone, Debug, Default)]
pub(super) struct Info(BTreeMap<String, String>);

impl Info {
    /// # Errors
    /// If the node does not answer, refuses INFO, or is loading its dataset.
    pub(super) fn read(link: &mut Link) -> Result<Info, ToolError> {
        let commands = [split_args("INFO"), split_args("INFO commandstats")];
        let replies = link.call_all(&commands)?;
        if let Some(text) = replies.first().and_then(|reply| reply.error()) {
            return Err(link.refusal(&commands[0], text));
        }
        let info = Info::parse(&replies);
        match info.text("loading") {
            // Its key counts would look like a loss of data.
            "1" => Err(link.refusal(&commands[0], b"LOADING the dataset")),
            _ => Ok(info),
        }
    }

    pub(super) fn parse(replies: &[Value]) -> Info {
        let mut fields = BTreeMap::new();
        for text in replies.iter().filter_map(|reply| reply.text()) {
            let text = String::from_utf8_lossy(text);
            let pairs = text.lines().filter_map(|line| line.split_once(':'));
            fields.extend(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())));
        }
        Info(fields)
    }

    /// A field's value; empty if the node has no such field.
    pub(super) fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    pub(super) fn number(&self, name: &str) -> u64 {
        self.text(name).parse().unwrap_or(0)
    }

    /// A number in a field of the form `a=1,b=2`.
    fn part(&self, name: &str, part: &str) -> u64 {
        let mut pairs = self.text(name).split(',').filter_map(|pair| pair.split_once('='));
        pairs.find(|(name, _)| *name == part).and_then(|(_, it)| it.parse().ok()).unwrap_or(0)
    }

    pub(super) fn is_replica(&self) -> bool {
        self.text("role") == "slave"
    }

    /// The number of keys in each database that has any.
    fn databases(&self) -> impl Iterator<Item = (u32, u64)> {
        let each = self.0.keys().filter_map(|name| {
            Some((name.strip_prefix("db")?.parse().ok()?, self.part(name, "keys")))
        });
        each.filter(|(_, keys)| *keys > 0)
    }

    /// The calls of FLUSHALL and of FLUSHDB.
    fn flushes(&self) -> [u64; 2] {
        ["cmdstat_flushall", "cmdstat_flushdb"].map(|name| self.part(name, "calls"))
    }

    pub(super) fn keys(&self) -> u64 {
        self.databases().map(|(_, keys)| keys).sum()
    }

    /// The number of replicas that have acknowledged this replication offset.
    pub(super) fn replicas_at(&self, offset: u64) -> usize {
        let names = (0..self.number("connected_slaves").min(1024)).map(|at| format!("slave{at}"));
        let is_online = |name: &String| self.text(name).contains("state=online");
        names.filter(is_online).filter(|name| self.part(name, "offset") >= offset).count()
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
pub(super) struct Topology {
    pub primaries: Vec<Primary>,
    /// The addresses of all nodes, at which the next reading can begin.
    pub known: BTreeSet<Address>,
}

/// The differences between two readings of a topology.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// Slots that have another owner.
    pub moved: SlotSet,
    /// Whether a primary is gone or has a new replication ID, and so may have lost writes.
    pub has_failed_over: bool,
    /// Whether the replication offsets leave it possible that it has lost writes of the import.
    pub may_lack_writes: bool,
    /// Primaries that have restarted, each with its number of keys before and after.
    pub restarted: Vec<(Address, u64, u64)>,
    /// Whether SWAPDB has run, which client tracking does not report.
    pub has_swapped: bool,
    pub has_evicted: bool,
    /// Whether FLUSHALL or FLUSHDB has run.
    pub has_flushed: bool,
}

impl Topology {
    pub(super) fn standalone(address: Address, info: Info) -> Topology {
        let (id, slots) = (address.to_string(), Slot::all().collect());
        let primary = Primary { id, address, slots, replicas: Vec::new(), info, written_offset: 0 };
        Topology { primaries: vec![primary], known: BTreeSet::new() }
    }

    /// Reads a cluster's topology: asks `entry`, and every primary that an asked node knows.
    ///
    /// # Errors
    /// If `entry` does not answer, or a slot has an owner that does not.
    pub(super) fn of_cluster(
        entry: &Address,
        mut ask: impl FnMut(&Address) -> Result<NodeReading, ToolError>,
    ) -> Result<Topology, ToolError> {
        let (mut topology, mut claims) = (Topology::default(), Vec::new());
        let (mut assigned, mut asked, mut failure) = (SlotSet::empty(), BTreeSet::new(), None);
        let mut readings = vec![ask(entry)?];
        while let Some(NodeReading { node, info }) = readings.pop() {
            asked.insert(node.me.id);
            topology.known.insert(node.me.address.clone());
            let is_member =
                |it: &&Member| !matches!(it.health, Health::Unknown | Health::Handshake);
            for other in node.others.iter().filter(is_member) {
                topology.known.insert(other.address.clone());
                other.slots.without(&assigned).iter().for_each(|slot| assigned.insert(slot));
                // A node that is marked as failed may take long to refuse a connection.
                if other.is_primary() && other.health != Health::Failed && asked.insert(other.id) {
                    match ask(&other.address) {
                        Ok(reading) => readings.push(reading),
                        Err(error) => failure = Some(error),
                    }
                }
            }
            if node.me.is_primary() {
                let replicas = node.others.iter().filter(|it| it.primary == Some(node.me.id));
                let replicas = replicas.map(|it| it.id.to_string()).collect();
                let (id, address, slots) = (node.me.id.to_string(), node.me.address, node.me.slots);
                let primary = Primary { id, address, slots, replicas, info, written_offset: 0 };
                claims.push((node.me.config_epoch, primary));
            }
        }
        // As in the cluster protocol, the slot claim with the highest config epoch wins.
        claims.sort_by(|(a, one), (b, other)| b.cmp(a).then_with(|| one.id.cmp(&other.id)));
        for (_, mut primary) in claims {
            if topology.primaries.iter().all(|other| other.id != primary.id) {
                let rest = |slots: SlotSet, other: &Primary| slots.without(&other.slots);
                primary.slots = topology.primaries.iter().fold(primary.slots.clone(), rest);
                assigned = assigned.without(&primary.slots);
                topology.primaries.push(primary);
            }
        }
        topology.primaries.sort_by(|one, other| one.id.cmp(&other.id));
        match assigned.iter().next() {
            Some(slot) => Err(failure.unwrap_or_else(|| {
                ToolError::Unhealthy(format!("slot {slot} of the cluster of {entry} is not served"))
            })),
            None => Ok(topology),
        }
    }

    pub(super) fn owner(&self, slot: Slot) -> Option<&Primary> {
        self.primaries.iter().find(|primary| primary.slots.contains(slot))
    }

    /// The slots that are assigned to no node.
    pub(super) fn unassigned(&self) -> SlotSet {
        Slot::all().filter(|slot| self.owner(*slot).is_none()).collect()
    }

    pub(super) fn primary(&self, id: &str) -> Option<&Primary> {
        self.primaries.iter().find(|primary| primary.id == id)
    }

    /// The number of keys in each database that has any.
    pub(super) fn databases(&self) -> BTreeMap<u32, u64> {
        let mut databases = BTreeMap::new();
        for (database, keys) in self.primaries.iter().flat_map(|it| it.info.databases()) {
            *databases.entry(database).or_default() += keys;
        }
        databases
    }

    pub(super) fn changes_since(&self, before: &Topology) -> Changes {
        let mut changes = Changes::default();
        for new in &self.primaries {
            let old = before.primary(&new.id).map(|old| old.slots.clone()).unwrap_or_default();
            new.slots.without(&old).iter().for_each(|slot| changes.moved.insert(slot));
        }
        for old in before.primaries.iter().filter(|old| !old.slots.is_empty()) {
            let Some(new) = self.primary(&old.id).filter(|new| !new.slots.is_empty()) else {
                let promoted = old.slots.iter().next().and_then(|slot| self.owner(slot));
                changes.has_failed_over = true;
                changes.may_lack_writes |= !promoted.is_some_and(|it| it.has_writes_of(old));
                continue;
            };
            let differs = |name| old.info.text(name) != new.info.text(name);
            changes.has_failed_over |= differs("master_replid");
            changes.may_lack_writes |= differs("master_replid") && !new.has_writes_of(old);
            // CONFIG RESETSTAT sets the numbers to zero.
            let mut flushes = old.info.flushes().into_iter().zip(new.info.flushes());
            changes.has_flushed |= flushes.any(|(before, now)| now != before && now > 0);
            changes.has_evicted |= differs("evicted_keys") && new.info.number("evicted_keys") > 0;
            changes.has_swapped |= differs("cmdstat_swapdb");
            if differs("run_id") {
                changes.restarted.push((new.address.clone(), old.info.keys(), new.info.keys()));
            }
        }
        changes
    }
}

/// One node's view of its cluster, and its INFO.
pub(super) struct NodeReading {
    node: Node,
    info: Info,
}

impl NodeReading {
    /// # Errors
    /// If the node does not answer, or is in no cluster.
    pub(super) fn read(link: &mut Link) -> Result<NodeReading, ToolError> {
        Ok(NodeReading { node: discovery::ask(link)?, info: Info::read(link)? })
    }
}
