//! Node and message flags of the cluster bus, and their names in `nodes.conf` and CLUSTER NODES.

use bitflags::bitflags;

bitflags! {
    /// A node's role and health, as carried in headers and gossip entries. Unknown bits are
    /// dropped.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct NodeFlags: u16 {
        const PRIMARY = 1;
        const REPLICA = 2;
        /// Possibly failed: the reporting node has not heard from it within the node timeout.
        const PFAIL = 4;
        /// Failed, as agreed by a majority of the primaries.
        const FAIL = 8;
        const MYSELF = 16;
        const HANDSHAKE = 32;
        const NOADDR = 64;
        /// Local: the first frame to this node has to be a MEET.
        const MEET = 128;
        /// A target for replica migration: a primary that has replicas, or replaced one that had.
        const MIGRATE_TO = 256;
        const NOFAILOVER = 512;
        /// Local: the peer has shown that it reads ping extensions.
        const EXTENSIONS = 1024;
        /// Local: the peer understands shard messages.
        const SHARD_MESSAGES = 2048;
    }
}

impl NodeFlags {
    /// Flags for a node's local bookkeeping. They are meaningless when received from a peer.
    pub const LOCAL: NodeFlags = NodeFlags::MYSELF
        .union(NodeFlags::HANDSHAKE)
        .union(NodeFlags::MEET)
        .union(NodeFlags::EXTENSIONS)
        .union(NodeFlags::SHARD_MESSAGES);

    /// Either kind of failure.
    pub const FAILING: NodeFlags = NodeFlags::PFAIL.union(NodeFlags::FAIL);

    /// The flag names of the text form, in output order.
    const WORDS: [(&'static str, NodeFlags); 8] = [
        ("myself", NodeFlags::MYSELF),
        ("master", NodeFlags::PRIMARY),
        ("slave", NodeFlags::REPLICA),
        ("fail?", NodeFlags::PFAIL),
        ("fail", NodeFlags::FAIL),
        ("handshake", NodeFlags::HANDSHAKE),
        ("noaddr", NodeFlags::NOADDR),
        ("nofailover", NodeFlags::NOFAILOVER),
    ];

    /// The role flag for a new node with these flags. It is a primary unless they say otherwise.
    pub(in crate::cluster) fn role(self) -> NodeFlags {
        if self.contains(NodeFlags::REPLICA) { NodeFlags::REPLICA } else { NodeFlags::PRIMARY }
    }

    /// The comma-separated list of CLUSTER NODES; `noflags` if no named flag is set.
    #[must_use]
    pub fn to_text(self) -> String {
        let tokens: Vec<&str> = NodeFlags::WORDS
            .iter()
            .filter(|(_, flag)| self.contains(*flag))
            .map(|(token, _)| *token)
            .collect();
        if tokens.is_empty() { "noflags".to_owned() } else { tokens.join(",") }
    }

    /// Parses the comma-separated list, also with Valkey's `primary` and `replica`. Returns `None`
    /// for an unknown name.
    #[must_use]
    pub fn from_text(text: &str) -> Option<NodeFlags> {
        if text == "noflags" {
            return Some(NodeFlags::empty());
        }
        let mut flags = NodeFlags::empty();
        for token in text.split(',') {
            flags |= match token {
                "primary" => NodeFlags::PRIMARY,
                "replica" => NodeFlags::REPLICA,
                _ => NodeFlags::WORDS.iter().find(|(name, _)| *name == token)?.1,
            };
        }
        Some(flags)
    }
}

bitflags! {
    /// A header's three bytes of message flags. The low byte is the first on the wire and the high
    /// byte is the third; the second is always zero.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct MessageFlags: u16 {
        /// The sending primary has paused its clients for a manual failover.
        const PAUSED = 1;
        /// A vote request that voters should grant although the primary is not marked FAIL.
        const FORCE_ACK = 2;
        /// Extensions follow the gossip, or the sender is able to read them.
        const EXT_DATA = 4;
        /// The sender understands shard messages. A redpoll flag, in a byte that Redis and Valkey
        /// leave unused.
        const SHARD_MESSAGES = 1 << 15;
        /// The sender's shard keeps its slots in its log, and understands transfer messages.
        const SLOT_LOG = 1 << 12;
        /// The sender applies the node majority rule. A redpoll
        /// flag.
        const NODE_MAJORITY = 1 << 13;
        /// The heartbeat omits the addresses or zone that the sender announces for clients. Also
        /// set if the hostname is the only extension, so that the sender is not mistaken for Redis
        /// 7.0. A redpoll flag.
        const ANNOUNCEMENT_WITHHELD = 1 << 8;
        /// The sending replica is applying a long command. A redpoll flag, which release 0.7.0
        /// ignores.
        const BUSY = 1 << 14;
        /// The sending replica's full sync is making progress. A redpoll flag, which only a PONG
        /// may have: release 0.7.0 gives it another meaning in a FAIL message.
        const SYNCING = 1 << 9;
        /// With [`MessageFlags::HAS_DATA`], the sender's [`Contents`]. Both are redpoll flags.
        const NO_KEYS = 1 << 10;
        const HAS_DATA = 1 << 11;
    }
}

/// What a node's dataset contains, in ascending order. A node reports less than `Keys` only while
/// that matters to a primary that has restarted empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Contents {
    Nothing,
    /// Function libraries, or the queues that remain of outdated data, but no other keys.
    Functions,
    /// The node may have keys.
    Keys,
    /// The node is another server.
    #[default]
    Unreported,
}

impl Contents {
    #[must_use]
    pub fn has_no_keys(self) -> bool {
        self < Contents::Keys
    }

    pub(in crate::cluster) fn from_flags(flags: MessageFlags) -> Contents {
        match (flags.contains(MessageFlags::NO_KEYS), flags.contains(MessageFlags::HAS_DATA)) {
            (true, false) => Contents::Nothing,
            (true, true) => Contents::Functions,
            (false, true) => Contents::Keys,
            (false, false) => Contents::Unreported,
        }
    }

    pub(in crate::cluster) fn to_flags(self) -> MessageFlags {
        match self {
            Contents::Nothing => MessageFlags::NO_KEYS,
            Contents::Functions => MessageFlags::NO_KEYS | MessageFlags::HAS_DATA,
            Contents::Keys => MessageFlags::HAS_DATA,
            Contents::Unreported => MessageFlags::empty(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flag_names_round_trip_and_unknown_names_are_rejected() {
        for bits in 0..1024u16 {
            let named =
                NodeFlags::from_bits_truncate(bits) - NodeFlags::MEET - NodeFlags::MIGRATE_TO;
            assert_eq!(NodeFlags::from_text(&named.to_text()), Some(named));
        }
        assert_eq!(NodeFlags::from_text("myself,primary"), NodeFlags::from_text("myself,master"));
        assert_eq!(NodeFlags::from_text("noflags"), Some(NodeFlags::empty()));
        for bad in ["", "master,", "boss", "Master", "noflags,master"] {
            assert_eq!(NodeFlags::from_text(bad), None, "{bad:?}");
        }
    }
}
