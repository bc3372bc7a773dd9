//! The spread of the placement.
//!
//! Each header has its sender's version. A node sends its placement ahead of any frame for a peer
//! with a lower one. So a vote or a lease grant reaches its receiver only after the placement that
//! its sender knew.

use super::{Bus, send};
use crate::base::NodeId;
use crate::cluster::context::Context;
use crate::cluster::frame::{Body, Contents, Frame};
use crate::cluster::io::Action;
use crate::cluster::link::LinkId;
use crate::cluster::placement::{Message, Placement};
use crate::cluster::topology::Node;

impl Bus {
    /// Sends the placement on a link, if its peer is behind.
    pub fn send_placement_first(&self, cx: &mut Context, link: LinkId) {
        let version = cx.placement().version;
        if version == 0 {
            return;
        }
        let peer = self.links.get(&link).and_then(|it| cx.table.get(it.node?));
        if peer.is_some_and(|it| it.gossip.placement_version < version && reads_placements(it)) {
            emit(cx, link, Message::Chosen(Placement::clone(cx.placement())));
        }
    }

    /// Sends a message on the outbound link to another node, if there is one.
    pub fn send_placement(&self, cx: &mut Context, to: NodeId, message: &Message) {
        let node = cx.table.joined(to).filter(|node| !self.is_silent && reads_placements(node));
        let Some(link) = node.and_then(|node| node.gossip.outbound) else { return };
        if !matches!(message, Message::Chosen(_)) {
            self.send_placement_first(cx, link);
        }
        emit(cx, link, message.clone());
    }
}

/// Redis logs each frame of an unknown type, so only a node that may know the type gets one.
fn reads_placements(node: &Node) -> bool {
    node.gossip.contents != Contents::Unreported && !node.lacks_placements()
}

fn emit(cx: &mut Context, link: LinkId, message: Message) {
    let frame = Frame { header: send::header(cx), body: Body::Placement(Box::new(message)) };
    cx.emit(Action::Send { link, frame: frame.encode() });
}

impl Context {
    /// Whether a node would serve a whole or moving database as a spread one. It gets neither a
    /// vote nor a lease.
    pub fn ignores_placement(&self, node: &Node) -> bool {
        node.lacks_placements() && self.placement().is_in_use()
    }
}
