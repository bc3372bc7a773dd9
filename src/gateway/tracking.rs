//! The options of CLIENT TRACKING. One session checks them, and the router repeats them on each
//! link that needs them.

use std::collections::BTreeSet;

use crate::base::NodeId;
use crate::commands::connection::tracking::{AFTER_GAP, RELAY};
use crate::resp::encode_command;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Mode {
    #[default]
    Off,
    On,
    OptIn,
    OptOut,
    Broadcast,
}

/// The connection that gets the invalidations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Recipient {
    #[default]
    Direct,
    /// The client has redirected them to its own connection.
    Own,
    /// Another client of a gateway, whose home session is on this node. Each primary sends the
    /// invalidations to that client's link.
    Other(NodeId),
    /// The client has named a connection to the own port of a single shard's primary, or any
    /// connection beside `Release::V0_7`. Until tracking is turned off, that primary checks the
    /// options, and no other node can track.
    OnFirst,
}

/// The result of the search for a gateway's client with a certain ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Search {
    Missing,
    Found(NodeId),
}

#[derive(Debug, Default)]
pub(super) struct Options {
    pub mode: Mode,
    pub recipient: Recipient,
    /// The ID after REDIRECT, or 0.
    pub redirect: u64,
    /// The connection with that ID has closed.
    pub is_redirect_broken: bool,
    /// The client's request, without REDIRECT and PREFIX.
    pub args: Vec<Vec<u8>>,
    pub prefixes: BTreeSet<Vec<u8>>,
    /// The node whose session has accepted the request.
    pub accepted_by: Option<NodeId>,
}

impl Options {
    /// The request that applies these options to a link. If it `ends_gap`, the node makes the
    /// recipient drop its cache.
    pub fn request(&self, ends_gap: bool) -> Vec<u8> {
        let id = self.redirect.to_string();
        let mut args: Vec<&[u8]> = self.args.iter().map(Vec::as_slice).collect();
        if let Recipient::Other(_) = self.recipient {
            args.extend([RELAY, id.as_bytes()]);
            args.extend(ends_gap.then_some(AFTER_GAP));
        }
        for prefix in &self.prefixes {
            args.extend([&b"PREFIX"[..], &prefix[..]]);
        }
        encode_command(&args)
    }

    /// The request that asks a node for the client to which these options redirect.
    pub fn search_request(&self) -> Vec<u8> {
        encode_command(&["PEER", "TARGET", &self.redirect.to_string()])
    }

    /// Adds the prefixes of earlier requests, which stay in effect. No prefix means all keys.
    pub fn inherit(&mut self, earlier: Options) {
        match self.prefixes.is_empty() || earlier.prefixes.is_empty() {
            true => self.prefixes.clear(),
            false => self.prefixes.extend(earlier.prefixes),
        }
    }
}
