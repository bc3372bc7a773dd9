//! Confirming over the bus that the node at a replica's replication address is its primary.
//!
//! Another node can take over a dead primary's address, and a full sync from it would replace the
//! replica's data. If the replication handshake cannot read the peer's node ID, the replica asks
//! for this check after it has connected. The check succeeds when the primary answers a PING that
//! was sent after the request: it then still holds the address, so it is the connection's peer.

use super::bus_link::LinkId;
use super::frame::Header;
use super::io::Action;
use super::machine::Machine;
use super::node::UNANSWERED_MAX;
use crate::base::NodeId;

/// The node that a replica expects at the address that it has connected to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpectedPrimary {
    pub node: NodeId,
    pub ip: String,
    pub port: u16,
}

/// An identity check in progress.
#[derive(Clone, Debug)]
pub(super) struct IdentityCheck {
    expected: ExpectedPrimary,
    /// The number of PONGs that may still answer earlier pings. The primary may have sent them
    /// just before it died.
    stale_pongs: usize,
}

impl Machine {
    /// Starts a check, which replaces any earlier one.
    pub(super) fn check_primary_identity(&mut self, expected: ExpectedPrimary) {
        let id = expected.node;
        if self.table.get(id).is_some_and(|node| node.unanswered.len() == UNANSWERED_MAX) {
            self.close_outbound(id); // the number of unanswered pings on this link is unknown
        }
        let stale_pongs = self.table.get(id).map_or(0, |node| node.unanswered.len());
        self.identity_check = Some(IdentityCheck { expected, stale_pongs });
        // Without a link, the cron connects and sends the PING.
        if let Some(link) = self.table.get(id).and_then(|node| node.outbound) {
            self.greet(id, link);
        }
    }

    /// Advances the check with a PONG that arrived on its sender's outbound link.
    pub(super) fn confirm_primary_identity(&mut self, link: LinkId, header: &Header) {
        let Some(mut check) =
            self.identity_check.take_if(|check| check.expected.node == header.sender)
        else {
            return;
        };
        if check.stale_pongs > 0 {
            check.stale_pongs -= 1;
            self.identity_check = Some(check);
            // A primary does not answer pings while it loads, so those PONGs may never come.
            self.greet(header.sender, link);
            return;
        }
        let ExpectedPrimary { node, ip, port } = check.expected;
        let has_ip = self.table.get(node).is_some_and(|node| node.address.ip == ip);
        if has_ip && [header.port, header.other_port].contains(&port) {
            self.outbox.push(Action::PrimaryConfirmed);
        }
    }
}
