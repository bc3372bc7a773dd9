//! The `nodes.conf` parser.

use std::collections::BTreeMap;

use super::in_place::{self, InPlaceUpdate};
use super::{ARRIVALS, BUS_PORT, GRANTS, HARD_STATE, LINEAGE, NODE_MAJORITIES, Saved};
use super::{PLACEMENT, PLACEMENT_VOTE, WHOLE_DATABASES};
use crate::base::{ConfigEpoch, Epoch, Millis, NodeId, ReplId, Slot, SlotSet};
use crate::cluster::frame::{NodeFlags, is_ip_text};
use crate::cluster::placement::{Placement, Vote};
use crate::cluster::succession::Lineage;
use crate::cluster::topology::import_state::{self, ImportStates};
use crate::cluster::topology::node::{Address, Node};
use crate::cluster::topology::node_table::NodeTable;
use crate::shard::{HardState, parse_slot};

/// The default distance from a node's client port to its bus port.
pub const BUS_PORT_OFFSET: u16 = 10_000;

/// Why the file cannot be used. Lines count from 1.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("nodes.conf, line {line}")]
pub struct ConfError {
    pub line: usize,
    #[source]
    pub problem: ConfProblem,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfProblem {
    #[error("fewer than eight fields")]
    Fields,
    #[error("not a node id")]
    Id,
    #[error("duplicate node ID")]
    Twice,
    #[error("not an address")]
    Address,
    #[error("an unknown or contradictory flag")]
    Flags,
    #[error("not a number")]
    Number,
    #[error("not a slot, slot range or open slot")]
    Slot,
    #[error("a malformed line of variables")]
    Vars,
    #[error("no line has the myself flag")]
    NoMyself,
}

/// One parsed node line, before the table is built.
struct Line {
    number: usize,
    node: Node,
    slots: Vec<(Slot, Slot)>,
    migrating: Vec<(Slot, NodeId)>,
    importing: Vec<(Slot, NodeId)>,
}

/// Parses the file. Returns `None` if it has no state, as on a node's first start.
///
/// Non-zero ping and pong times are set to `now`, because their age from before the restart is no
/// evidence about the peer. The current epoch is raised to at least every config epoch.
///
/// # Errors
/// [`ConfError`] names the first invalid line.
pub fn parse(text: &str, now: Millis, tls_bus: bool) -> Result<Option<Saved>, ConfError> {
    let mut lines: Vec<Line> = Vec::new();
    let mut vars = Vars::default();
    let mut latest: Option<InPlaceUpdate<'_>> = None;
    let mut count = 0;
    for (index, text) in text.lines().enumerate() {
        let number = index + 1;
        let fail = |problem| ConfError { line: number, problem };
        let fields: Vec<&str> = text.split_ascii_whitespace().collect();
        count = number;
        match fields.as_slice() {
            [] => {}
            ["vars", in_place::SINCE, update @ ..] => {
                let update = InPlaceUpdate::read(number, update);
                latest = latest.into_iter().chain(update).max_by_key(|it| it.number);
            }
            ["vars", WHOLE_DATABASES] => {}
            ["vars", pairs @ ..] => {
                vars.read(pairs).map_err(fail)?;
            }
            fields => {
                let line = parse_line(number, fields, now, tls_bus).map_err(fail)?;
                if lines.iter().any(|other| other.node.id == line.node.id) {
                    return Err(fail(ConfProblem::Twice));
                }
                lines.push(line);
            }
        }
    }
    if let Some(update) = latest {
        let fail = |problem| ConfError { line: update.line, problem };
        vars.read(&update.pairs).map_err(fail)?;
        apply_update(&mut lines, &update.pairs).map_err(fail)?;
    }
    if lines.is_empty() && vars.current_epoch == Epoch(0) {
        return Ok(None);
    }
    for line in &mut lines {
        line.node.gossip.has_node_majority = vars.node_majorities.get(&line.node.id).copied();
    }
    let mut table = build(lines, now, count)?;
    table.open.arriving = vars.arriving;
    let current_epoch = Epoch(table.max_epoch(vars.current_epoch));
    let Vars {
        last_vote_epoch,
        hard_state,
        grants,
        bus_port,
        lineage,
        placement,
        placement_vote,
        ..
    } = vars;
    Ok(Some(Saved {
        table,
        current_epoch,
        last_vote_epoch,
        hard_state,
        grants,
        bus_port,
        lineage,
        placement,
        placement_vote,
    }))
}

/// Applies the config epochs and slots of an in-place update to the node lines.
fn apply_update(lines: &mut [Line], pairs: &[&str]) -> Result<(), ConfProblem> {
    for pair in pairs.chunks(2) {
        let [in_place::NODE, claims] = pair else { continue };
        let parts: Vec<&str> = claims.splitn(3, ':').collect();
        let [id, config_epoch, slots] = parts[..] else { return Err(ConfProblem::Vars) };
        let id: NodeId = id.parse().map_err(|_| ConfProblem::Id)?;
        // An operator may have removed the node's line by hand.
        let Some(line) = lines.iter_mut().find(|line| line.node.id == id) else { continue };
        line.take_claims(config_epoch, slots.split(',').filter(|slot| !slot.is_empty()))?;
    }
    Ok(())
}

fn build(lines: Vec<Line>, now: Millis, count: usize) -> Result<NodeTable, ConfError> {
    let Some(me) = lines.iter().find(|line| line.node.is_me()).map(|line| line.node.id) else {
        return Err(ConfError { line: count, problem: ConfProblem::NoMyself });
    };
    let known: Vec<NodeId> = lines.iter().map(|line| line.node.id).collect();
    let mut table = NodeTable::new(me, now);
    for line in lines {
        let mut node = line.node;
        let id = node.id;
        // Drop a reference to a primary that has no line of its own.
        node.primary = node.primary.filter(|primary| known.contains(primary));
        if id == me {
            *table.me_mut() = node;
        } else if node.is_me() {
            return Err(ConfError { line: line.number, problem: ConfProblem::Flags });
        } else {
            table.insert(node);
        }
        table.assign(&table.unowned(&SlotSet::from_ranges(line.slots)), id);
        if id == me {
            table.open.migrating.extend(line.migrating);
            table.open.importing.extend(line.importing);
        }
    }
    table.restore_migration_targets();
    Ok(table)
}

/// The values from the `vars` lines.
#[derive(Default)]
struct Vars {
    current_epoch: Epoch,
    last_vote_epoch: Epoch,
    hard_state: HardState,
    arriving: ImportStates,
    grants: ImportStates,
    bus_port: Option<u16>,
    lineage: Lineage,
    node_majorities: BTreeMap<NodeId, bool>,
    placement: Placement,
    placement_vote: Vote,
}

impl Vars {
    /// Applies one `vars` line. Epochs never decrease.
    fn read(&mut self, pairs: &[&str]) -> Result<(), ConfProblem> {
        let raise = |known: &mut Epoch, value: &str| {
            *known = Epoch(value.parse().map_err(|_| ConfProblem::Vars)?).max(*known);
            Ok(())
        };
        for pair in pairs.chunks(2) {
            let [name, value] = pair else { return Err(ConfProblem::Vars) };
            match *name {
                "currentEpoch" => raise(&mut self.current_epoch, value)?,
                "lastVoteEpoch" => raise(&mut self.last_vote_epoch, value)?,
                HARD_STATE => self.hard_state = value.parse().map_err(|_| ConfProblem::Vars)?,
                HardState::GROUPS_VARIABLE => {
                    self.hard_state.group.read_records(value).map_err(|_| ConfProblem::Vars)?;
                }
                ARRIVALS => self.arriving = moves(value)?,
                GRANTS => self.grants = moves(value)?,
                BUS_PORT => self.bus_port = Some(value.parse().map_err(|_| ConfProblem::Vars)?),
                LINEAGE => {
                    let replids: Vec<_> = list(value, |replid| replid.parse().ok())?;
                    self.lineage = Lineage::of(replids);
                }
                NODE_MAJORITIES => self.node_majorities = list(value, node_majority)?,
                PLACEMENT => {
                    self.placement = serde_json::from_str(value).map_err(|_| ConfProblem::Vars)?
                }
                PLACEMENT_VOTE => {
                    self.placement_vote =
                        serde_json::from_str(value).map_err(|_| ConfProblem::Vars)?
                }
                _ => {} // written by a later version
            }
        }
        Ok(())
    }
}

/// Parses a variable's comma-separated items.
fn list<T, All: FromIterator<T>>(
    text: &str,
    item: impl Fn(&str) -> Option<T>,
) -> Result<All, ConfProblem> {
    text.split(',').map(item).collect::<Option<All>>().ok_or(ConfProblem::Vars)
}

fn node_majority(text: &str) -> Option<(NodeId, bool)> {
    let (id, has_node_majority) = text.split_once(':')?;
    Some((id.parse().ok()?, has_node_majority.parse().ok()?))
}

fn moves(text: &str) -> Result<ImportStates, ConfProblem> {
    text.parse().map(|import_state::Text(moves)| moves).map_err(|_| ConfProblem::Vars)
}

fn parse_line(
    number: usize,
    fields: &[&str],
    now: Millis,
    tls_bus: bool,
) -> Result<Line, ConfProblem> {
    let [id, address, flags, primary, ping, pong, config_epoch, _link, slots @ ..] = fields else {
        return Err(ConfProblem::Fields);
    };
    let id: NodeId = id.parse().map_err(|_| ConfProblem::Id)?;
    let flags = NodeFlags::from_text(flags).ok_or(ConfProblem::Flags)?;
    if flags.contains(NodeFlags::PRIMARY | NodeFlags::REPLICA) {
        return Err(ConfProblem::Flags);
    }
    // A node in handshake is never saved, so a node with a line has its real id.
    let mut node = Node::new(id, flags - NodeFlags::HANDSHAKE, now);
    parse_address(&mut node, address, tls_bus)?;
    if *primary != "-" {
        let primary: NodeId = primary.parse().map_err(|_| ConfProblem::Id)?;
        node.primary = (!node.is_primary() && primary != id).then_some(primary);
    }
    let ping: u64 = ping.parse().map_err(|_| ConfProblem::Number)?;
    let pong: u64 = pong.parse().map_err(|_| ConfProblem::Number)?;
    node.gossip.ping_sent = (ping != 0).then_some(now);
    node.gossip.pong_received = if pong == 0 { Millis::ZERO } else { now };
    node.gossip.data_received = node.gossip.pong_received;
    if flags.contains(NodeFlags::FAIL) {
        node.gossip.failed_at = now;
    }
    let mut line = Line { number, node, slots: vec![], migrating: vec![], importing: vec![] };
    line.take_claims(config_epoch, slots.iter().copied())?;
    Ok(line)
}

impl Line {
    fn take_claims<'a>(
        &mut self,
        config_epoch: &str,
        slots: impl Iterator<Item = &'a str>,
    ) -> Result<(), ConfProblem> {
        let config_epoch = ConfigEpoch(config_epoch.parse().map_err(|_| ConfProblem::Number)?);
        if !self.node.is_replica() {
            self.node.config_epoch = config_epoch;
        }
        self.slots = vec![];
        self.migrating = vec![];
        self.importing = vec![];
        for text in slots {
            parse_slots(self, text).ok_or(ConfProblem::Slot)?;
        }
        Ok(())
    }
}

/// `ip:port@bus_port[,hostname[,key=value…]]`. The ip may hold colons, or be empty.
fn parse_address(node: &mut Node, text: &str, tls_bus: bool) -> Result<(), ConfProblem> {
    let mut parts = text.split(',');
    let place = parts.next().expect("split yields at least one part");
    let (ip, ports) = place.rsplit_once(':').ok_or(ConfProblem::Address)?;
    let (port, bus_port) = match ports.split_once('@') {
        Some((port, bus_port)) => (number(port)?, number(bus_port)?),
        None => (number(ports)?, number(ports)?.saturating_add(BUS_PORT_OFFSET)),
    };
    if !is_ip_text(ip.as_bytes()) {
        return Err(ConfProblem::Address);
    }
    node.gossip.hostname = parts.next().unwrap_or_default().to_owned();
    // A key names the other port. Redis 7.0 writes none, and its port is TLS if the bus is.
    let mut other_port = 0;
    let mut is_tls_first = tls_bus;
    for pair in parts {
        let (key, value) = pair.split_once('=').ok_or(ConfProblem::Address)?;
        match key {
            "tls-port" | "tcp-port" => {
                other_port = number(value)?;
                is_tls_first = key == "tcp-port";
            }
            "nodename" => node.gossip.nodename = value.to_owned(),
            "shard-id" => node.shard = Some(value.parse::<ReplId>().map_err(|_| ConfProblem::Id)?),
            _ => node.gossip.announcement.read_field(key, value),
        }
    }
    node.gossip.address =
        Address::from_wire(ip.to_owned(), port, other_port, bus_port, is_tls_first);
    Ok(())
}

fn number(text: &str) -> Result<u16, ConfProblem> {
    text.parse().map_err(|_| ConfProblem::Address)
}

/// `n`, `a-b`, `[n->-id]` or `[n-<-id]`.
fn parse_slots(line: &mut Line, text: &str) -> Option<()> {
    if let Some(open) = text.strip_prefix('[') {
        let open = open.strip_suffix(']')?;
        let (slot, arrow_and_id) = open.split_once('-')?;
        let (arrow, id) = arrow_and_id.split_once('-')?;
        let slot = parse_slot(slot).ok()?;
        let id = id.parse().ok()?;
        match arrow {
            ">" => line.migrating.push((slot, id)),
            "<" => line.importing.push((slot, id)),
            _ => return None,
        }
        return Some(());
    }
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last) = (parse_slot(first).ok()?, parse_slot(last).ok()?);
    if first > last {
        return None;
    }
    line.slots.push((first, last));
    Some(())
}
