//! Address discovery: how this node learns its own IP, and finds nodes whose address has changed.
//!
//! A gossiped address may be stale or wrong, and the source IP of a node's connections need not be
//! the one it listens on. This node therefore probes such an address while it keeps the known one.
//! It switches only after the node itself has answered at the new address.

use std::collections::BTreeMap;

use tracing::{debug, info};

use super::bus_link::{Direction, LinkId, Opened};
use super::flags::NodeFlags;
use super::frame::{Header, HeartbeatKind};
use super::io::Action;
use super::machine::Machine;
use super::node::{Address, Node};
use crate::base::{Millis, NodeId};

/// An address probe: an attempt to reach a known node at a possible new address.
#[derive(Clone, Debug)]
pub(super) struct AddressProbe {
    node: NodeId,
    since: Millis,
    link: Option<LinkId>,
}

impl AddressProbe {
    pub(super) fn is_on(&self, link: LinkId) -> bool {
        self.link == Some(link)
    }

    pub(super) fn rewind(&mut self, now: Millis) {
        self.since = self.since.min(now);
    }
}

/// The probes in progress, keyed by the random node ID used in their [`Action::Connect`].
pub(super) type AddressProbes = BTreeMap<NodeId, AddressProbe>;

/// Every this many cron runs, unreachable nodes are probed by their hostnames.
const NAMES_EVERY: u64 = 10;

impl Machine {
    /// Updates this node's own entry from the settings, and announces any change to the other
    /// nodes.
    pub(super) fn announce(&mut self) {
        let settings = &self.settings;
        let mut address = self.table.me().address.clone();
        if !settings.announce_ip.is_empty() {
            address.ip.clone_from(&settings.announce_ip);
        }
        address.port = settings.public_port();
        address.tls_port = settings.public_tls_port();
        address.bus_port = settings.public_bus_port();
        let (hostname, nodename) =
            (settings.announce_hostname.clone(), settings.announce_human_nodename.clone());
        let no_failover = settings.replica_no_failover;
        let me = self.table.me_mut();
        let announced = std::mem::replace(&mut me.announcement, settings.announcement.clone());
        let before = (me.address.clone(), me.hostname.clone(), me.nodename.clone(), me.flags);
        me.flags.set(NodeFlags::NOFAILOVER, no_failover);
        (me.address, me.hostname, me.nodename) = (address, hostname, nodename);
        let after = (&me.address, &me.hostname, &me.nodename, me.flags);
        if after == (&before.0, &before.1, &before.2, before.3) && announced == me.announcement {
            return;
        }
        self.save();
        // Peers accept a new address only from a PING.
        let links = self.table.iter().filter_map(|node| Some((node.id, node.outbound?)));
        let links: Vec<(NodeId, LinkId)> = links.collect();
        links.into_iter().for_each(|(id, link)| self.greet(id, link));
    }

    /// The sender's address: the ports in its header, with its announced IP or else the link's peer
    /// IP.
    pub(super) fn address_of(&self, link: LinkId, header: &Header) -> Option<Address> {
        let ip = match header.ip.as_str() {
            "" => self.links.get(&link)?.peer_ip.clone(),
            announced => announced.to_owned(),
        };
        let tls = self.is_tls(link);
        Some(Address::from_wire(ip, header.port, header.other_port, header.bus_port, tls))
    }

    /// Learns this node's own IP from the local end of an inbound link that carried a PING or MEET.
    ///
    /// An IP at which cluster members reach this node is kept, although other peers may use a
    /// different one. The exception is a loopback IP: any other IP replaces it, and it never
    /// replaces one that is in use.
    pub(super) fn learn_own_ip(&mut self, link: LinkId, kind: HeartbeatKind) {
        if !self.settings.announce_ip.is_empty() {
            return;
        }
        let Some(link) = self.links.get(&link) else { return };
        let (ip, known) = (&link.local_ip, &self.table.me().address.ip);
        if ip.is_empty() || ip == known || link.direction == Direction::Outbound {
            return;
        }
        let members = self.table.iter().filter_map(|node| self.links.get(&node.inbound?));
        let is_reached = members.into_iter().any(|link| link.local_ip == *known);
        let is_better = is_loopback(known) && !is_loopback(ip);
        let is_worse = !is_loopback(known) && is_loopback(ip);
        // A MEET shows that an operator or a new node has just used this IP.
        let is_wanted = kind == HeartbeatKind::Meet && !is_worse;
        let from_member = link.node.is_some() || known.is_empty();
        if is_wanted || (from_member && (!is_reached || is_better)) {
            let ip = ip.clone();
            info!(ip, "own IP address updated");
            self.table.me_mut().address.ip = ip;
            self.save();
        }
    }

    /// Handles a PING whose sender address differs from the stored one.
    pub(super) fn update_address(&mut self, link: LinkId, sender: NodeId, header: &Header) {
        let Some(address) = self.address_of(link, header) else { return };
        let Some(node) = self.table.get(sender) else { return };
        if node.is_handshake() || node.outbound == Some(link) || address == node.address {
            return;
        }
        let is_announced = !header.ip.is_empty();
        if is_announced || node.has(NodeFlags::NOADDR) || is_same_place(&node.address, &address) {
            self.move_node(sender, address);
        } else {
            // The node still answers at the known IP, so new client ports apply there.
            let answers = node.outbound.is_some() && !node.has(NodeFlags::FAILING);
            if answers && node.address.bus_port == address.bus_port {
                let ip = node.address.ip.clone();
                self.store_address(sender, Address { ip, ..address.clone() });
            }
            self.probe_address(sender, address);
        }
    }

    /// Stores a node's new address. If its bus address changed, the cron reconnects.
    pub(super) fn move_node(&mut self, id: NodeId, address: Address) {
        let Some(node) = self.table.get(id) else { return };
        if !is_same_place(&node.address, &address) {
            self.close_outbound(id);
        }
        self.store_address(id, address);
    }

    fn store_address(&mut self, id: NodeId, address: Address) {
        let Some(node) = self.table.get_mut(id) else { return };
        if node.address == address {
            return;
        }
        info!(node = %id, ip = address.ip, bus_port = address.bus_port, "node address updated");
        // A change of only the other kind of client port leaves the replication link alone.
        let tls = self.settings.tls_replication;
        let has_moved = !is_same_place(&node.address, &address)
            || node.address.client_port(tls) != address.client_port(tls);
        node.address = address;
        node.flags -= NodeFlags::NOADDR;
        if has_moved && self.table.me().primary == Some(id) {
            self.replicate_from(id);
        }
        // Persist this: a node whose own address changed, and that loses its peers' new addresses,
        // can never rejoin them.
        self.save_soon();
    }

    /// Starts a probe for a node at an address that may be its new one.
    pub(super) fn probe_address(&mut self, id: NodeId, address: Address) {
        let is_taken = self.table.iter().any(|node| {
            let answers = node.outbound.is_some() && !node.has(NodeFlags::FAILING);
            node.id != id && (node.is_me() || answers) && is_same_place(&node.address, &address)
        });
        if is_taken || self.probes.values().any(|probe| probe.node == id) {
            return;
        }
        let attempt = NodeId::random(&mut self.rng);
        debug!(node = %id, ip = address.ip, bus_port = address.bus_port, "probing node address");
        self.probes.insert(attempt, AddressProbe { node: id, since: self.now, link: None });
        let Address { ip, bus_port, .. } = address;
        self.outbox.push(Action::Connect { node: attempt, ip, bus_port });
    }

    /// Sends a PING on a probe's new link, to identify the peer. Returns false if `attempt` is not
    /// a probe.
    pub(super) fn probe_connected(&mut self, attempt: NodeId, opened: &Opened) -> bool {
        let Some(probe) = self.probes.get_mut(&attempt) else { return false };
        probe.link = Some(opened.link);
        let Opened { link, peer_ip, local_ip, is_tls, .. } = opened.clone();
        self.open_link(Direction::Outbound, None, link, (peer_ip, local_ip), is_tls);
        self.send_heartbeat(opened.link, HeartbeatKind::Ping);
        true
    }

    /// Ends probes that have timed out, and probes unreachable nodes by hostname. If all nodes get
    /// new IPs at once, gossip cannot spread them, and only the hostnames still work.
    pub(super) fn maintain_probes(&mut self) {
        let timeout = self.handshake_timeout();
        let late = |probe: &AddressProbe| self.now.since(probe.since) > timeout;
        let late: Vec<(NodeId, Option<LinkId>)> =
            self.probes.iter().filter(|(_, it)| late(it)).map(|(id, it)| (*id, it.link)).collect();
        for (attempt, link) in late {
            self.probes.remove(&attempt);
            if let Some(link) = link {
                self.close_link(link);
            }
        }
        if !self.cron_count.is_multiple_of(NAMES_EVERY) {
            return;
        }
        let is_lost = |node: &&Node| {
            node.outbound.is_none() && node.has(NodeFlags::FAILING) && !node.hostname.is_empty()
        };
        let lost = self.table.iter().filter(is_lost);
        let lost: Vec<(NodeId, Address)> = lost
            .map(|node| (node.id, Address { ip: node.hostname.clone(), ..node.address.clone() }))
            .filter(|(_, address)| address.bus_port != 0)
            .collect();
        lost.into_iter().for_each(|(id, address)| self.probe_address(id, address));
    }

    /// Handles the first frame on a probe's link. Returns whether the expected node answered; the
    /// link then becomes its outbound link. Returns `None` if the link does not belong to a probe.
    pub(super) fn finish_probe(&mut self, link: LinkId, header: &Header) -> Option<bool> {
        let attempt = self.probes.iter().find(|(_, probe)| probe.is_on(link));
        let (attempt, id) = attempt.map(|(attempt, probe)| (*attempt, probe.node))?;
        self.probes.remove(&attempt);
        let address = self.address_of(link, header);
        let is_known = self.table.get(id).is_some();
        let Some(address) = address.filter(|_| is_known && header.sender == id) else {
            debug!(node = %id, found = %header.sender, "address probe reached a different node");
            self.close_link(link);
            return Some(false);
        };
        self.close_outbound(id);
        let node = self.table.get_mut(id)?;
        node.outbound = Some(link);
        if let Some(link) = self.links.get_mut(&link) {
            link.node = Some(id);
        }
        self.store_address(id, address);
        Some(true)
    }
}

/// Whether both addresses have the same IP and bus port.
fn is_same_place(one: &Address, other: &Address) -> bool {
    (&one.ip, one.bus_port) == (&other.ip, other.bus_port)
}

/// Whether `ip` is a loopback address.
fn is_loopback(ip: &str) -> bool {
    ip.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
}
