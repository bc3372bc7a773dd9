//! Confirming over the bus that the node at a replica's replication address is its primary.
//!
//! Another node can take over a dead primary's address, and a full sync from it would replace the
//! replica's data. If the replication handshake cannot read the peer's node ID, the replica asks
//! for this check after it has connected. The check succeeds when the primary answers a PING that
//! was sent after the request: it then still holds the address, so it is the connection's peer.

use super::Bus;
use crate::cluster::context::Context;
use crate::cluster::frame::Header;
use crate::cluster::io::{Action, ExpectedPrimary};
use crate::cluster::link::LinkId;
use crate::cluster::topology::UNANSWERED_MAX;

/// An identity check in progress.
#[derive(Clone, Debug)]
struct Check {
    expected: ExpectedPrimary,
    /// The number of PONGs that may still answer earlier pings. The primary may have sent them
    /// just before it died.
    stale_pongs: usize,
}

/// The latest check that the driver has asked for, until it ends.
#[derive(Clone, Debug, Default)]
pub struct IdentityCheck {
    current: Option<Check>,
}

impl IdentityCheck {
    /// Starts a check, which replaces any earlier one.
    pub fn start(&mut self, cx: &mut Context, bus: &mut Bus, expected: ExpectedPrimary) {
        let id = expected.node;
        if cx.table.get(id).is_some_and(|node| node.gossip.unanswered.len() == UNANSWERED_MAX) {
            bus.close_outbound(cx, id); // the number of unanswered pings on this link is unknown
        }
        let stale_pongs = cx.table.get(id).map_or(0, |node| node.gossip.unanswered.len());
        self.current = Some(Check { expected, stale_pongs });
        // Without a link, the cron connects and sends the PING.
        bus.greet_node(cx, id);
    }

    /// Advances the check with a PONG that arrived on its sender's outbound link.
    pub fn on_pong(&mut self, cx: &mut Context, bus: &mut Bus, link: LinkId, header: &Header) {
        let Some(mut check) = self.current.take_if(|check| check.expected.node == header.sender)
        else {
            return;
        };
        if check.stale_pongs > 0 {
            check.stale_pongs -= 1;
            self.current = Some(check);
            // A primary does not answer pings while it loads, so those PONGs may never come.
            bus.greet(cx, header.sender, link);
            return;
        }
        let ExpectedPrimary { node, ip, port } = check.expected;
        let has_ip = cx.table.get(node).is_some_and(|node| node.gossip.address.ip == ip);
        if has_ip && [header.port, header.other_port].contains(&port) {
            cx.emit(Action::PrimaryConfirmed);
        }
    }
}
