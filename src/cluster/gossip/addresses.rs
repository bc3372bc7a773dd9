//! Address discovery: how this node learns its own IP, and finds nodes whose address has changed.
//!
//! A gossiped address may be stale or wrong, and the source IP of a node's connections need not be
//! the one it listens on. This node therefore probes such an address while it keeps the known one.
//! It switches only after the node itself has answered at the new address.

use tracing::{debug, info};

use super::{AddressProbe, Bus, KEY};
use crate::base::NodeId;
use crate::cluster::context::Context;
use crate::cluster::frame::{Header, HeartbeatKind, NodeFlags};
use crate::cluster::io::{Action, OldData};
use crate::cluster::link::{Direction, LinkId};
use crate::cluster::topology::{Address, Node};

/// Whether `ip` is a loopback address.
fn is_loopback(ip: &str) -> bool {
    ip.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

impl Bus {
    /// Updates this node's own entry from the settings, and announces any change to the other
    /// nodes.
    pub fn announce(&mut self, cx: &mut Context) {
        let settings = &cx.settings;
        let mut address = cx.table.me().gossip.address.clone();
        if !settings.announce_ip.is_empty() {
            address.ip.clone_from(&settings.announce_ip);
        }
        let public = |announced: u16, real: u16| if announced == 0 { real } else { announced };
        address.port = public(settings.announce_port, settings.port);
        address.tls_port = public(settings.announce_tls_port, settings.tls_port);
        address.bus_port = public(settings.announce_bus_port, settings.bus_port);
        let me = cx.table.own_gossip_mut(KEY);
        let announced = std::mem::replace(&mut me.announcement, settings.announcement.clone());
        let before = (me.address.clone(), me.hostname.clone(), me.nodename.clone(), me.flags);
        me.flags.set(NodeFlags::NOFAILOVER, settings.replica_no_failover);
        me.address = address;
        me.hostname.clone_from(&settings.announce_hostname);
        me.nodename.clear();
        let after = (&me.address, &me.hostname, &me.nodename, me.flags);
        if after == (&before.0, &before.1, &before.2, before.3) && announced == me.announcement {
            return;
        }
        cx.save();
        // Peers accept a new address only from a PING.
        cx.table.ids().into_iter().for_each(|id| self.greet_node(cx, id));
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
    pub(super) fn learn_own_ip(&self, cx: &mut Context, link: LinkId, kind: HeartbeatKind) {
        if !cx.settings.announce_ip.is_empty() {
            return;
        }
        let Some(link) = self.links.get(&link) else { return };
        let ip = &link.local_ip;
        let known = &cx.table.me().gossip.address.ip;
        if ip.is_empty() || ip == known || link.direction == Direction::Outbound {
            return;
        }
        let members = cx.table.iter().filter_map(|node| self.links.get(&node.gossip.inbound?));
        let is_reached = members.into_iter().any(|link| link.local_ip == *known);
        let is_better = is_loopback(known) && !is_loopback(ip);
        let is_worse = !is_loopback(known) && is_loopback(ip);
        // A MEET shows that an operator or a new node has just used this IP.
        let is_wanted = kind == HeartbeatKind::Meet && !is_worse;
        let from_member = link.node.is_some() || known.is_empty();
        if is_wanted || (from_member && (!is_reached || is_better)) {
            let ip = ip.clone();
            info!(ip, "own IP address updated");
            cx.table.own_gossip_mut(KEY).address.ip = ip;
            cx.save();
        }
    }

    /// Handles a PING whose sender address differs from the stored one.
    pub fn update_address(&mut self, cx: &mut Context, link: LinkId, header: &Header) {
        let sender = header.sender;
        let Some(address) = self.address_of(link, header) else { return };
        let Some(node) = cx.table.get(sender) else { return };
        if node.is_handshake()
            || node.gossip.outbound == Some(link)
            || address == node.gossip.address
        {
            return;
        }
        let is_announced = !header.ip.is_empty();
        if is_announced || node.has(NodeFlags::NOADDR) || node.gossip.address.is_same_bus(&address)
        {
            self.move_node(cx, sender, address);
        } else {
            // The node still answers at the known IP, so new client ports apply there.
            let answers = node.gossip.outbound.is_some() && !node.has(NodeFlags::FAILING);
            if answers && node.gossip.address.bus_port == address.bus_port {
                let ip = node.gossip.address.ip.clone();
                store_address(cx, sender, Address { ip, ..address.clone() });
            }
            self.probe_address(cx, sender, address);
        }
    }

    /// Stores a node's new address. If its bus address changed, the cron reconnects.
    pub(super) fn move_node(&mut self, cx: &mut Context, id: NodeId, address: Address) {
        let Some(node) = cx.table.get(id) else { return };
        if !node.gossip.address.is_same_bus(&address) {
            self.close_outbound(cx, id);
        }
        store_address(cx, id, address);
    }

    /// Starts a probe for a node at an address that may be its new one.
    pub(super) fn probe_address(&mut self, cx: &mut Context, id: NodeId, address: Address) {
        let is_taken = cx.table.iter().any(|node| {
            let answers = node.gossip.outbound.is_some() && !node.has(NodeFlags::FAILING);
            node.id != id && (node.is_me() || answers) && node.gossip.address.is_same_bus(&address)
        });
        if is_taken || self.probes.values().any(|probe| probe.node == id) {
            return;
        }
        let attempt = NodeId::random(&mut cx.rng);
        debug!(node = %id, ip = address.ip, bus_port = address.bus_port, "probing node address");
        self.probes.insert(attempt, AddressProbe { node: id, since: cx.now, link: None });
        let Address { ip, bus_port, .. } = address;
        cx.emit(Action::Connect { node: attempt, ip, bus_port });
    }

    /// Ends probes that have timed out.
    pub fn expire_probes(&mut self, cx: &mut Context) {
        let timeout = cx.settings.handshake_timeout();
        let late = |probe: &AddressProbe| cx.now.since(probe.since) > timeout;
        let links = Vec::from_iter(self.probes.values().filter(|it| late(it)).map(|it| it.link));
        self.probes.retain(|_, probe| !late(probe));
        links.into_iter().flatten().for_each(|link| self.close_link(cx, link));
    }

    /// Handles the first frame on a probe's link. Returns whether the expected node answered; the
    /// link then becomes its outbound link. Returns `None` if the link does not belong to a probe.
    pub(super) fn finish_probe(
        &mut self,
        cx: &mut Context,
        link: LinkId,
        header: &Header,
    ) -> Option<bool> {
        let attempt = self.probes.iter().find(|(_, probe)| probe.link == Some(link));
        let (attempt, id) = attempt.map(|(attempt, probe)| (*attempt, probe.node))?;
        self.probes.remove(&attempt);
        let address = self.address_of(link, header);
        let is_known = cx.table.get(id).is_some();
        let Some(address) = address.filter(|_| is_known && header.sender == id) else {
            debug!(node = %id, found = %header.sender, "address probe reached a different node");
            self.close_link(cx, link);
            return Some(false);
        };
        self.close_outbound(cx, id);
        let node = cx.table.gossip_mut(id, KEY)?;
        node.outbound = Some(link);
        if let Some(link) = self.links.get_mut(&link) {
            link.node = Some(id);
        }
        store_address(cx, id, address);
        Some(true)
    }

    /// Probes unreachable nodes by hostname. If all nodes get new IPs at once, gossip cannot spread
    /// them, and only the hostnames still work.
    pub fn probe_hostnames(&mut self, cx: &mut Context) {
        let is_lost = |node: &&Node| {
            node.gossip.outbound.is_none()
                && node.has(NodeFlags::FAILING)
                && !node.gossip.hostname.is_empty()
        };
        let lost = cx.table.iter().filter(is_lost);
        let lost: Vec<(NodeId, Address)> = lost
            .map(|node| {
                (
                    node.id,
                    Address { ip: node.gossip.hostname.clone(), ..node.gossip.address.clone() },
                )
            })
            .filter(|(_, address)| address.bus_port != 0)
            .collect();
        lost.into_iter().for_each(|(id, address)| self.probe_address(cx, id, address));
    }
}

fn store_address(cx: &mut Context, id: NodeId, address: Address) {
    let Some(node) = cx.table.gossip_mut(id, KEY) else { return };
    if node.address == address {
        return;
    }
    info!(node = %id, ip = address.ip, bus_port = address.bus_port, "node address updated");
    // Replication uses the TLS port or the plain port. A change of the unused one keeps its link.
    let tls = cx.settings.tls_replication;
    let has_moved = !node.address.is_same_bus(&address)
        || node.address.client_port(tls) != address.client_port(tls);
    node.address = address;
    node.flags -= NodeFlags::NOADDR;
    if has_moved && cx.table.me().primary == Some(id) {
        cx.replicate_from(id, OldData::SameShard);
    }
    // Persist this: a node whose own address changed, and that loses its peers' new addresses,
    // can never rejoin them.
    cx.save_soon();
}
