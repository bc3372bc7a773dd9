//! The text format of `nodes.conf` and CLUSTER NODES.
//!
//! The file has one line per node that is not in handshake, then `vars currentEpoch <n>
//! lastVoteEpoch <n>`:
//!
//! ```text
//! <id> <ip>:<port>@<bus port>[,<hostname>[,<key>=<value>…]] <flags> <primary id|->
//!      <ping sent> <pong received> <config epoch> <connected|disconnected> [slots…]
//! ```
//!
//! Slots are `n`, `a-b`, and on this node's own line `[n->-id]` (migrating) and `[n-<-id]`
//! (importing). The parser reads files of Redis 7.0 (no keys), Redis 7.2 and Valkey 8. The output
//! has the keys of Redis 7.2, and Valkey's for a node with addresses or a zone for clients. Further
//! `vars` lines may follow, see [`in_place`]. This module does no I/O: the driver reads and writes
//! the file.

mod in_place;
mod parse;
#[cfg(test)]
mod round_trip;
#[cfg(test)]
mod tests;

use std::fmt::{self, Write as _};

use super::import_state::{self, ImportStates};
use super::node::{Address, Node};
use super::node_table::NodeTable;
use crate::base::{ConfigEpoch, Epoch, Millis, NodeId, Slot, SlotSet};
use crate::cluster::frame::NodeFlags;
use crate::cluster::placement::{Placement, Vote};
use crate::cluster::succession::Lineage;
use crate::shard::{HardState, format_optional};

pub use in_place::{BaseFile, Place};
pub use parse::{BUS_PORT_OFFSET, ConfError, parse};

/// Everything that survives a restart.
#[derive(Clone, Debug)]
pub struct Saved {
    pub table: NodeTable,
    pub current_epoch: Epoch,
    pub last_vote_epoch: Epoch,
    /// The hard state of this node's shard member.
    pub hard_state: HardState,
    /// Slots that this node granted to a migration's target, which has not claimed them yet.
    pub grants: ImportStates,
    /// The bus port to keep, see `Settings::keeps_bus_port`.
    pub bus_port: Option<u16>,
    pub lineage: Lineage,
    pub placement: Placement,
    /// This node's vote on the next placement.
    pub placement_vote: Vote,
}

/// Renders the file. As in Redis 7.2, a node's address has its plain port, and `tls-port=` its TLS
/// port.
#[must_use]
pub fn render(table: &NodeTable, current: Epoch, last_vote: Epoch) -> String {
    let mut text = String::with_capacity(table.node_count() * 160 + 64);
    for node in table.iter().filter(|node| !node.is_handshake()) {
        push_line(&mut text, table, node);
    }
    let _ = writeln!(text, "vars currentEpoch {current} lastVoteEpoch {last_vote}");
    text
}

/// Appends the shard member's hard state as one more variable, which Redis and Valkey skip. Appends
/// nothing if the durability guarantee was never used.
pub fn add_hard_state(text: &mut String, hard_state: &HardState) {
    if *hard_state != HardState::default() {
        add_variable(text, HARD_STATE, hard_state);
    }
}

/// The variable that holds the shard member's hard state.
const HARD_STATE: &str = "redpoll-shard";

/// Appends the state of atomic slot migrations: one variable for imports and one for grants.
pub fn add_moves(text: &mut String, arrivals: &ImportStates, grants: &ImportStates) {
    for (name, moves) in [(ARRIVALS, arrivals), (GRANTS, grants)] {
        if !moves.is_empty() {
            add_variable(text, name, import_state::Text(moves.clone()));
        }
    }
}

/// The variables that hold the imports and grants of atomic slot migrations.
const ARRIVALS: &str = "redpoll-arriving";
const GRANTS: &str = "redpoll-granted";

/// Appends the variable for a bus port that must survive a change of `tls-cluster`.
pub fn add_bus_port(text: &mut String, bus_port: Option<u16>) {
    if let Some(port) = bus_port {
        add_variable(text, BUS_PORT, port);
    }
}

/// The variable that holds the bus port to keep across restarts.
const BUS_PORT: &str = "redpoll-bus-port";

/// Appends the replication IDs that this node's dataset has had. One alone says nothing.
pub fn add_lineage(text: &mut String, lineage: &Lineage) {
    let replids = Vec::from_iter(lineage.replids().iter().map(ToString::to_string));
    if replids.len() > 1 {
        add_variable(text, LINEAGE, replids.join(","));
    }
}

const LINEAGE: &str = "redpoll-replids";

/// Appends, for each primary that has said so, whether it applies the node majority rule:
/// `<id>:<true|false>,…`.
pub fn add_node_majorities(text: &mut String, table: &NodeTable) {
    let entry = |node: &Node| Some(format!("{}:{}", node.id, node.gossip.has_node_majority?));
    let node_majorities =
        Vec::from_iter(table.iter().filter(|node| node.is_voter()).filter_map(entry));
    if !node_majorities.is_empty() {
        add_variable(text, NODE_MAJORITIES, node_majorities.join(","));
    }
}

/// Files keep the name under which `Release::V0_7` reads it.
const NODE_MAJORITIES: &str = "redpoll-fences";

/// Appends the placement and this node's vote on the next one. It must be the last call.
pub fn add_placement(text: &mut String, placement: &Placement, vote: &Vote) {
    if placement.version > 0 || *vote != Vote::default() {
        add_variable(text, PLACEMENT, placement.to_json());
        add_variable(
            text,
            PLACEMENT_VOTE,
            serde_json::to_string(vote).expect("its keys are numbers"),
        );
    }
    if placement.is_in_use() {
        let _ = writeln!(text, "vars {WHOLE_DATABASES}");
    }
}

const PLACEMENT: &str = "redpoll-placement";
const PLACEMENT_VOTE: &str = "redpoll-placement-vote";
/// A name without a value. `Release::V0_7` refuses the file for it, as that release would serve a
/// whole database as a spread one.
const WHOLE_DATABASES: &str =
    "a-database-is-whole:run-redpoll-cluster-place-spread-before-a-rollback";

/// Appends a pair to the `vars` line, which ends `text`.
fn add_variable(text: &mut String, name: &str, value: impl fmt::Display) {
    text.truncate(text.trim_end().len());
    let _ = writeln!(text, " {name} {value}");
}

/// The fields of a node's line between its address and its slots. `Display` is their text.
#[derive(Clone, Copy, Debug)]
pub(super) struct NodeStatus {
    pub flags: NodeFlags,
    pub primary: Option<NodeId>,
    ping_sent: Millis,
    pong_received: Millis,
    config_epoch: ConfigEpoch,
    is_connected: bool,
}

impl NodeStatus {
    pub(super) fn of(table: &NodeTable, node: &Node) -> NodeStatus {
        NodeStatus {
            flags: node.flags(),
            primary: node.primary,
            ping_sent: node.gossip.ping_sent.unwrap_or(Millis::ZERO),
            pong_received: node.gossip.pong_received,
            config_epoch: table.primary_of(node).config_epoch,
            is_connected: node.gossip.outbound.is_some() || node.is_me(),
        }
    }
}

impl fmt::Display for NodeStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.flags.to_text(), format_optional(self.primary))?;
        let link = if self.is_connected { "connected" } else { "disconnected" };
        write!(f, " {} {} {} {link}", self.ping_sent.0, self.pong_received, self.config_epoch)
    }
}

/// Appends a node's line of the file, ended by LF.
fn push_line(out: &mut String, table: &NodeTable, node: &Node) {
    let Address { ip, port, tls_port, bus_port } = &node.gossip.address;
    let _ = write!(out, "{} {ip}:{port}@{bus_port},{}", node.id, node.gossip.hostname);
    node.gossip.announcement.push_fields(out);
    let _ = write!(out, ",tls-port={tls_port}");
    if !node.gossip.nodename.is_empty() {
        let _ = write!(out, ",nodename={}", node.gossip.nodename);
    }
    if let Some(shard) = node.shard {
        let _ = write!(out, ",shard-id={shard}");
    }
    let _ = write!(out, " {}", NodeStatus::of(table, node));
    if node.slot_count > 0 {
        // Omit slots that the node no longer claims. After a restart they would count as claimed
        // with its latest config epoch.
        push_ranges(out, &ranges(&node.slots.without(table.not_claimed())));
    }
    if node.is_me() {
        push_open_slots(out, table);
    }
    out.push('\n');
}

pub(super) fn push_ranges(out: &mut String, ranges: &[(Slot, Slot)]) {
    for (first, last) in ranges {
        let _ =
            if first == last { write!(out, " {first}") } else { write!(out, " {first}-{last}") };
    }
}

pub(super) fn push_open_slots(out: &mut String, table: &NodeTable) {
    let migrating = table.open.migrating.iter().map(|(slot, id)| (*slot, "->-", *id));
    let importing = table.open.importing.iter().map(|(slot, id)| (*slot, "-<-", *id));
    let mut open: Vec<(Slot, &str, NodeId)> = migrating.chain(importing).collect();
    open.sort_unstable_by_key(|(slot, ..)| *slot);
    for (slot, arrow, id) in open {
        let _ = write!(out, " [{slot}{arrow}{id}]");
    }
}

/// Ranges as text, each in the form `first-last`.
pub(in crate::cluster) fn join_ranges(ranges: &[(Slot, Slot)], separator: &str) -> String {
    Vec::from_iter(ranges.iter().map(|(first, last)| format!("{first}-{last}"))).join(separator)
}

/// The maximal runs of a slot set, as (first, last), in ascending order.
///
/// It scans 64 slots at a time: sets consist mostly of long runs, and each save calls it for every
/// node.
#[must_use]
pub fn ranges(slots: &SlotSet) -> Vec<(Slot, Slot)> {
    let mut runs = Vec::new();
    let mut start: Option<u16> = None;
    let slot = |number| Slot::new(number).expect("a bit of the set");
    let words = slots.as_bytes().as_chunks::<8>().0.iter();
    for (first, bytes) in (0u16..).step_by(64).zip(words) {
        let word = u64::from_le_bytes(*bytes);
        let mut at = 0;
        while at < 64 {
            // Find the end of the current run or gap.
            let rest = (if start.is_some() { !word } else { word }) >> at;
            if rest == 0 {
                break;
            }
            at += rest.trailing_zeros() as u16;
            match start.take() {
                None => start = Some(first + at),
                Some(begun) => runs.push((slot(begun), slot(first + at - 1))),
            }
        }
    }
    runs.extend(start.map(|begun| (slot(begun), slot(Slot::COUNT as u16 - 1))));
    runs
}
