//! The exchange of the nodes' releases in a ping extension.
//!
//! Only a redpoll node gets the extension, because Redis 7.0 logs each one that it does not know.

use super::{Incoming, KEY};
use crate::base::Release;
use crate::cluster::context::Context;
use crate::cluster::frame::Extension;

/// Records the sender's release. `is_answer` says that the heartbeat answers a ping of this node.
/// Such a heartbeat lacks the extension only if its sender announces no release, as after a
/// rollback.
pub fn read_extensions(cx: &mut Context, incoming: Incoming<'_>, is_answer: bool) {
    let announced = incoming.heartbeat.extensions.iter().find_map(|extension| match extension {
        Extension::Release(release) => Some(*release),
        _ => None,
    });
    let Some(release) = announced.or(is_answer.then_some(Release::V0_7)) else { return };
    let sender = incoming.header.sender;
    if cx.table.get(sender).is_some_and(|node| node.gossip.release == Some(release)) {
        return;
    }
    let oldest = cx.table.oldest_release();
    let Some(node) = cx.table.gossip_mut(sender, KEY) else { return };
    node.release = Some(release);
    // Avoid needless views: a starting node learns the release of every peer.
    if cx.table.oldest_release() != oldest {
        cx.refresh_view();
    }
}
