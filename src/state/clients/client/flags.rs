//! Client flags: a connection's role, state and options.

use bitflags::bitflags;

bitflags! {
    /// A connection's role, state and options.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct ClientFlags: u32 {
        /// READONLY: reads may be served from a replica.
        const READONLY = 1 << 0;
        /// The command now running may touch an importing slot.
        const ASKING = 1 << 1;
        /// CLIENT REPLY OFF.
        const REPLY_OFF = 1 << 2;
        /// CLIENT REPLY SKIP: the reply of the next command is dropped.
        const REPLY_SKIP_NEXT = 1 << 3;
        /// The reply of the command now running is dropped.
        const REPLY_SKIP = 1 << 4;
        /// CLIENT NO-EVICT ON.
        const NO_EVICT = 1 << 5;
        /// CLIENT NO-TOUCH ON: only TOUCH updates the LRU/LFU metadata of existing keys.
        const NO_TOUCH = 1 << 6;
        /// Close once the pending output is written; nothing more is executed.
        const CLOSE_AFTER_REPLY = 1 << 7;
        /// Connected through the Unix socket.
        const UNIX_SOCKET = 1 << 8;
        /// Waiting for something before its next command may run.
        const BLOCKED = 1 << 9;
        /// Inside MULTI; [`Client::transaction`] has what is queued.
        const MULTI = 1 << 10;
        /// Has a channel or pattern subscription.
        const SUBSCRIBED = 1 << 11;
        /// Runs MONITOR.
        const MONITOR = 1 << 12;
        /// Waits in a blocking command, which CLIENT UNBLOCK can end.
        const UNBLOCKABLE = 1 << 13;
        /// ASKING: the next command may touch an importing slot.
        const ASKING_NEXT = 1 << 14;
        /// The client's user has restricted permissions.
        const LIMITED = 1 << 15;
        /// A replica's connection, which receives the replication stream.
        const REPLICA = 1 << 20;
        /// The link to this node's primary, which delivers the replication stream.
        const PRIMARY = 1 << 21;
        /// With BLOCKED: the next command is postponed, for example by CLIENT PAUSE.
        const POSTPONED = 1 << 25;
        /// The wait for keys has a timeout.
        const TIMED = 1 << 27;
        /// The source of a slot migration, which sends slots that this node does not own yet.
        const IMPORTS = 1 << 28;
        /// The connection has closed, so messages to it are lost.
        const GONE = 1 << 26;
        /// CLIENT CAPA redirect: a replica outside a cluster refers the client to its primary.
        const REDIRECTS = 1 << 30;
        /// CLIENT INTERNAL-ADDRESSES ON.
        const INTERNAL_ADDRESSES = 1 << 31;
        /// The session runs the requests of a gateway client, on the gateway's node or on the node
        /// to which the gateway forwards them.
        const GATEWAY = 1 << 24;
        /// The session has refused a gateway's request, and refuses all until PEER RESUME.
        const HALTED = 1 << 29;
        /// CLIENT TRACKING ON, with its options.
        const TRACKING = 1 << 16;
        const BROADCAST = 1 << 17;
        const OPT_IN = 1 << 18;
        const OPT_OUT = 1 << 19;
        const NO_LOOP = 1 << 22;
        /// CLIENT CACHING applies to the next command that is not a CLIENT subcommand.
        const CACHING = 1 << 23;
    }
}

impl ClientFlags {
    /// Whether the output limit of the class `pubsub` applies. A gateway's monitor gets the traffic
    /// of all nodes, so it needs a limit by default.
    #[inline]
    #[must_use]
    pub fn has_pubsub_limit(self) -> bool {
        self.contains(ClientFlags::SUBSCRIBED)
            || self.contains(ClientFlags::MONITOR.union(ClientFlags::GATEWAY))
    }
}
