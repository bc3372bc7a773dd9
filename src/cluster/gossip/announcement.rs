//! The exchange of the nodes' addresses for clients in ping extensions.
//!
//! Valkey's extension for the IPv4 address has the type number of Redis 8's internal secret, which
//! Redis would replace by the address. A node therefore withholds its announcement from a peer
//! until that peer has sent its shard ID without such a secret, and says so in the header.

use super::{Bus, KEY};
use crate::base::NodeId;
use crate::cluster::context::Context;
use crate::cluster::frame::{Extension, Header, HeartbeatKind, MessageFlags};
use crate::cluster::topology::Announcement;

fn has_shard_id(extensions: &[Extension]) -> bool {
    extensions.iter().any(|extension| matches!(extension, Extension::ShardId(_)))
}

/// Adds this node's announcement to a heartbeat for `peer`, or flags it as withheld.
pub(super) fn add_announcement(
    cx: &Context,
    peer: Option<NodeId>,
    header: &mut Header,
    extensions: &mut Vec<Extension>,
) {
    let announcement = &cx.table.me().gossip.announcement;
    if peer.and_then(|id| cx.table.get(id)).is_some_and(|node| node.gossip.reads_announcements) {
        extensions.extend(announcement.extensions());
    } else if !announcement.is_empty() || matches!(extensions[..], [Extension::Hostname(_)]) {
        header.message_flags |= MessageFlags::ANNOUNCEMENT_WITHHELD;
    }
}

/// Learns from a heartbeat whether its sender reads announcements, and if that is new, sends it
/// this node's announcement.
pub fn classify_peer(cx: &mut Context, bus: &mut Bus, sender: NodeId, extensions: &[Extension]) {
    let Some(node) = cx.table.gossip_mut(sender, KEY).filter(|_| has_shard_id(extensions)) else {
        return;
    };
    let reads = !extensions.contains(&Extension::RedisSecret);
    let did_read = std::mem::replace(&mut node.reads_announcements, reads);
    if let Some(link) = node.outbound.filter(|_| reads && !did_read)
        && !cx.table.me().gossip.announcement.is_empty()
    {
        bus.send_heartbeat(cx, link, HeartbeatKind::Pong);
    }
}

/// Applies the announcement in a heartbeat. Values that it lacks are cleared, unless the sender
/// has left them out because it has just started, and does not know this node's abilities.
pub fn read_announcement(cx: &mut Context, header: &Header, extensions: &[Extension]) {
    let announcement = Announcement::from_extensions(extensions);
    let flags = header.message_flags;
    let is_left_out = flags.contains(MessageFlags::ANNOUNCEMENT_WITHHELD)
        || (flags.contains(MessageFlags::EXT_DATA) && !has_shard_id(extensions));
    let Some(node) = cx.table.gossip_mut(header.sender, KEY) else { return };
    if node.announcement != announcement && !(announcement.is_empty() && is_left_out) {
        node.announcement = announcement;
        cx.save();
    }
}
