//! The spread of the facts for [`may_lead`]: primaries' floors, and replicas' replication IDs.
//!
//! Both travel in ping extensions, which only redpoll nodes get. A primary's floor is in all its
//! heartbeats, so every node that has granted it a lease has a recent one, and checks a candidate
//! against that. In a cache, a node also relays the floor to the nodes of the primary's shard,
//! which may not reach the primary, or have restarted. Floors are not saved.

use super::{Incoming, KEY, failure};
use crate::base::{Millis, NodeId};
use crate::cluster::context::Context;
use crate::cluster::frame::{Contents, Extension, NodeFlags};
use crate::cluster::succession::{Data, Floor, Objection, Occasion, may_lead};
use crate::cluster::topology::{KnownFloor, Node, ReportedReplid};

/// Adds what `peer` needs to know to a heartbeat for it.
pub(super) fn add_extensions(cx: &Context, peer: Option<NodeId>, extensions: &mut Vec<Extension>) {
    let is_redpoll = |node: &&Node| node.gossip.contents != Contents::Unreported;
    let Some(peer) = peer.and_then(|id| cx.table.get(id)).filter(is_redpoll) else { return };
    let me = cx.table.me();
    if me.is_replica() {
        extensions.push(Extension::Replid(me.gossip.replid.known()));
    }
    let theirs = cx.table.primary_of(peer);
    let may_miss_it = peer.is_replica() || peer.gossip.healthy_at.is_none();
    let is_relayed = cx.settings.deployment.enforces_floor() && may_miss_it && !theirs.is_me();
    for primary in [me].into_iter().chain(is_relayed.then_some(theirs)) {
        if let Some(known) = primary.gossip.floor.as_ref().filter(|_| primary.is_voter()) {
            let (age, floor) = (cx.now.since(known.at), known.floor.clone());
            extensions.push(Extension::Floor { primary: primary.id, age, floor });
        }
    }
}

/// Applies a heartbeat's extensions. `is_answer` says that it answers a ping of this process, so
/// that its sender knows this node for a redpoll node.
pub fn read_extensions(cx: &mut Context, incoming: Incoming<'_>, is_answer: bool) {
    let Incoming { header, heartbeat, .. } = incoming;
    let mut replid = is_answer.then_some(ReportedReplid::Never);
    let mut has_floor = false;
    for extension in &heartbeat.extensions {
        match extension {
            Extension::Replid(id) => replid = Some(ReportedReplid::of(*id)),
            Extension::Floor { primary, age, floor } => {
                has_floor |= *primary == header.sender;
                let at = cx.now.since(*age);
                if *primary == header.sender || !has_served_since(cx, *primary, at) {
                    record(cx, *primary, floor.clone(), at);
                }
            }
            _ => {}
        }
    }
    let Some(node) = cx.table.gossip_mut(header.sender, KEY) else { return };
    node.replid = replid.unwrap_or(node.replid);
    // A cache's floor outlasts its primary's restart.
    let is_current = header.cluster_ok || !cx.settings.deployment.enforces_floor();
    if is_current && header.primary.is_none() && !has_floor {
        node.floor = None;
    }
}

/// Whether this node knows first-hand that a primary has served after `at`. A floor that another
/// node relays from that time is then obsolete.
fn has_served_since(cx: &Context, primary: NodeId, at: Millis) -> bool {
    match cx.table.get(primary) {
        Some(node) if node.is_me() => !cx.dataset.is_from_start,
        node => node.is_some_and(|node| node.gossip.healthy_at > Some(at)),
    }
}

/// Records that `floor` was in force at the time `at`, unless a later one is known.
fn record(cx: &mut Context, primary: NodeId, floor: Floor, at: Millis) {
    let Some(node) = cx.table.gossip_mut(primary, KEY) else { return };
    let heard = KnownFloor { floor, at };
    let latest = match node.floor.take() {
        Some(known) => known.or_later(heard),
        None => heard,
    };
    node.floor = Some(Box::new(latest));
}

/// Replaces this node's own floor.
pub fn set_own(cx: &mut Context, floor: Option<KnownFloor>) {
    cx.table.own_gossip_mut(KEY).floor = floor.map(Box::new);
}

/// Sets the replication ID that this node reports. Returns whether it has changed.
pub fn set_own_replid(cx: &mut Context, replid: ReportedReplid) -> bool {
    std::mem::replace(&mut cx.table.own_gossip_mut(KEY).replid, replid) != replid
}

/// Gives a cache's new primary the floor of the one that it replaces, until it announces its own.
pub fn inherit(cx: &mut Context, primary: NodeId, replaced: Option<NodeId>) {
    let replaced = replaced
        .filter(|_| cx.settings.deployment.enforces_floor())
        .and_then(|id| cx.table.get(id));
    let floor = replaced.and_then(|node| node.gossip.floor.clone());
    if let Some(node) = cx.table.gossip_mut(primary, KEY) {
        node.floor = floor;
    }
}

/// The floor that a primary's successor must reach. Outside a cache, old data is better than none,
/// so a floor counts only while its restarted primary asks to be replaced.
pub fn in_force<'a>(cx: &Context, primary: &'a Node) -> Option<&'a Floor> {
    let counts = cx.settings.deployment.enforces_floor()
        || primary.is_me()
        || failure::has_announced_own_failure(cx, primary);
    primary.gossip.floor.as_ref().filter(|_| counts && primary.is_voter()).map(|known| &known.floor)
}

/// A node's data, as its frames describe it.
pub fn data_of(node: &Node) -> Data {
    let (replid, offset) = (node.gossip.replid.known(), node.gossip.replication_offset);
    Data { replid, offset, is_too_old: false }
}

/// Checks a replica's data against its primary's floor.
pub fn check_replica(cx: &Context, replica: &Node) -> Result<(), Objection> {
    let primary = replica.primary.and_then(|id| cx.table.get(id));
    may_lead(data_of(replica), Occasion::Failure(primary.and_then(|it| in_force(cx, it))))
}

/// Whether all reachable nodes have answered the pings that this node had sent by the time `at`.
pub fn have_peers_answered(cx: &Context, at: Millis) -> bool {
    let mut reachable = cx.table.iter().filter(|node| !node.has(NodeFlags::FAILING));
    reachable.all(|node| node.gossip.unanswered.first().is_none_or(|sent| *sent > at))
}
