//! The replica's side of the replication handshake, as a state machine without socket or clock.
//!
//! ```text
//! PING → AUTH, CLUSTER MYID, REPLCONF ... (pipelined) → their replies → PSYNC → its reply
//! ```
//!
//! The driver feeds in reply lines and the time, and performs the resulting actions. The handshake
//! is complete after [`Action::PartialResync`] or [`Action::FullSync`]. After [`Action::Fail`] the
//! driver closes the connection and retries.
//!
//! In a cluster, another node may have taken the primary's address. The replica therefore neither
//! accepts a term nor sends PSYNC until CLUSTER MYID or the cluster bus has identified the peer.

use super::journal::encode;
use super::origin::ServerKind;
use super::replid::is_offset;
use crate::base::{Millis, NodeId, ReplId};
use crate::shard::{HandshakeReply, Identity};

/// Timeout for each reply before the reply to PSYNC.
pub const REPLY_LIMIT: Millis = Millis(5_000);

/// The Valkey version whose RDB format this server reads. A Valkey primary sends an older format to
/// replicas that do not announce it, and that format cannot hold hashes with expiring fields.
const VALKEY_VERSION: &[u8] = b"9.0.0";

/// The parameters of a handshake: what the replica announces and requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HandshakeParams {
    /// The optional user name, and the password.
    pub auth: Option<(Option<Vec<u8>>, Vec<u8>)>,
    pub port: u16,
    pub ip: Option<Vec<u8>>,
    /// The replica's replication ID and offset. `None` requests a full sync.
    pub cached_position: Option<(ReplId, u64)>,
    /// Send `PSYNC ... FAILOVER`, which asks the peer to become the primary.
    pub is_failover: bool,
    /// The replica saves a snapshot to a file, so the primary should compress it.
    pub saves_file: bool,
    /// The replica accepts compressed values as the primary stores them.
    pub takes_stored_form: bool,
    /// This node's identity as a shard member.
    pub member: Option<Identity>,
    /// In a cluster, the node ID that the peer must have.
    pub primary: Option<NodeId>,
    /// In a cluster, this node's ID, so that a primary that shuts down can ask it to take over.
    pub node: Option<NodeId>,
    /// How long the primary may send nothing.
    pub timeout: Millis,
}

/// An event for [`Handshake::step`].
#[derive(Clone, Copy, Debug)]
pub enum Input<'a> {
    /// A reply line, without its line ending.
    Line(&'a [u8]),
    Tick,
}

/// An effect that the driver performs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    Send(Vec<u8>),
    /// The cluster bus must confirm the peer's node ID before any further action is performed.
    ConfirmPrimary,
    /// The shard member must accept this primary before any further action is performed.
    Bind(HandshakeReply),
    /// Partial resync: the stream continues where it stopped, under a new replication ID if there
    /// is one.
    PartialResync {
        id: Option<ReplId>,
    },
    /// Full sync: a snapshot follows, then the stream from `offset`. Without a replication ID, no
    /// partial resync will be possible later.
    FullSync {
        id: Option<ReplId>,
        offset: u64,
        is_legacy: bool,
    },
    /// Discard the cached replication ID and offset, which this primary cannot use.
    DiscardCachedId,
    Fail(Failure),
}

/// The reason why a handshake failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    #[error("error reply to PING from the primary: {0}")]
    Ping(String),
    #[error("the primary has reached maxclients")]
    Full,
    #[error("unable to AUTH to the primary: {0}")]
    Auth(String),
    #[error("the node at this address is not this replica's primary: its ID is {0}")]
    OtherNode(String),
    #[error("the server at this address is not this replica's primary: it is not in cluster mode")]
    Standalone,
    #[error("the cluster bus has not confirmed that the primary still has this address")]
    Unconfirmed,
    #[error("the primary is not the leader of the current term (an election may be running)")]
    NotLeading,
    #[error("the primary is currently unable to PSYNC: {0}")]
    TryLater(String),
    #[error("the failover target rejected PSYNC FAILOVER: {0}")]
    Refused(String),
    #[error("timeout waiting for the primary's reply")]
    Timeout,
}

/// The reply that the handshake is waiting for. ROLE and INFO show all stages as `handshake`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Ping,
    /// `left` replies to AUTH and REPLCONF are outstanding. `auth` says whether the next one is
    /// AUTH's.
    Greeting {
        left: u8,
        auth: bool,
    },
    Sync,
    Done,
}

/// How far the peer has been identified as the expected cluster node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PeerIdentity {
    /// Only the cluster bus can identify the peer.
    Unknown,
    /// The next reply after AUTH's is that to CLUSTER MYID.
    Requested,
    /// The reply to CLUSTER MYID is a bulk string, and the next line is the ID.
    Arriving,
    /// The peer has the expected ID, or this node is not in a cluster.
    Accepted,
}

/// The state machine of one replication handshake, on the replica's side.
#[derive(Clone, Debug)]
pub struct Handshake {
    params: HandshakeParams,
    stage: Stage,
    identity: PeerIdentity,
    /// The number of REPLCONF replies after that to `version`, which follows `redpoll-types`.
    replies_after_version: u8,
    primary_kind: ServerKind,
    /// When the last line was received.
    last_received: Millis,
}

fn command(args: &[&[u8]]) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(&mut bytes, args.iter().copied());
    bytes
}

impl Handshake {
    /// Starts the handshake on a new connection.
    pub fn start(now: Millis, params: HandshakeParams, out: &mut Vec<Action>) -> Handshake {
        out.push(Action::Send(command(&[b"PING"])));
        let identity = match (params.primary, &params.auth) {
            (None, _) => PeerIdentity::Accepted,
            // Skip CLUSTER MYID: a replication user usually may not run it, and the primary's ACL
            // LOG would record each attempt.
            (Some(_), Some((Some(_), _))) => PeerIdentity::Unknown,
            (Some(_), _) => PeerIdentity::Requested,
        };
        Handshake {
            params,
            stage: Stage::Ping,
            identity,
            replies_after_version: 0,
            primary_kind: ServerKind::Redis,
            last_received: now,
        }
    }

    /// The kind of the primary, as far as its replies have shown it.
    #[must_use]
    pub fn primary_kind(&self) -> ServerKind {
        self.primary_kind
    }

    /// Handles one input and appends the resulting actions to `out`.
    pub fn step(&mut self, now: Millis, input: Input<'_>, out: &mut Vec<Action>) {
        match input {
            Input::Tick => {
                let limit = match self.stage {
                    Stage::Sync => self.params.timeout,
                    _ => self.params.timeout.min(REPLY_LIMIT),
                };
                if self.stage != Stage::Done && now.since(self.last_received) > limit {
                    self.fail(Failure::Timeout, out);
                }
            }
            Input::Line(line) => {
                self.last_received = now;
                self.line(line, out);
            }
        }
    }

    fn line(&mut self, line: &[u8], out: &mut Vec<Action>) {
        let text = || String::from_utf8_lossy(line).into_owned();
        if let (Stage::Greeting { left, .. }, b"+OK") = (self.stage, line) {
            // Redis refuses both options, and Valkey only redpoll's.
            match left.checked_sub(self.replies_after_version + 1) {
                Some(1) => self.primary_kind = ServerKind::Redpoll,
                Some(0) if self.primary_kind == ServerKind::Redis => {
                    self.primary_kind = ServerKind::Valkey;
                }
                _ => {}
            }
        }
        match self.stage {
            Stage::Ping => {
                // A primary with a full disk still serves replicas, so that one can take over.
                let refusals: [&[u8]; 4] =
                    [b"-NOAUTH", b"-NOPERM", b"-ERR operation not permitted", b"-MISCONF"];
                let is_alive = line.first() == Some(&b'+')
                    || refusals.iter().any(|refusal| line.starts_with(refusal));
                if is_alive {
                    self.send_replconf(out)
                } else if line.starts_with(b"-ERR max number of clients") {
                    self.fail(Failure::Full, out)
                } else {
                    self.fail(Failure::Ping(text()), out)
                }
            }
            Stage::Greeting { auth: true, .. } if line.first() == Some(&b'-') => {
                self.fail(Failure::Auth(text()), out);
            }
            Stage::Greeting { auth: false, left }
                if matches!(self.identity, PeerIdentity::Requested | PeerIdentity::Arriving) =>
            {
                self.on_node_id_line(line, left, out);
            }
            // Errors are ignored here, because a primary may reject REPLCONF options that it does
            // not know.
            Stage::Greeting { left: 1, .. } => self.on_last_replconf_reply(line, out),
            Stage::Greeting { left, .. } => {
                self.stage = Stage::Greeting { left: left - 1, auth: false };
            }
            Stage::Sync if line.is_empty() => {}
            Stage::Sync => self.on_psync_reply(line, out),
            Stage::Done => {}
        }
    }

    fn send_replconf(&mut self, out: &mut Vec<Action>) {
        let mut bytes = Vec::new();
        let mut left = 0;
        let mut send = |args: &[&[u8]]| {
            encode(&mut bytes, args.iter().copied());
            left += 1;
        };
        match &self.params.auth {
            Some((Some(user), password)) => send(&[b"AUTH", user, password]),
            Some((None, password)) => send(&[b"AUTH", password]),
            None => {}
        }
        if self.identity == PeerIdentity::Requested {
            send(&[b"CLUSTER", b"MYID"]);
        }
        let port = self.params.port.to_string();
        send(&[b"REPLCONF", b"listening-port", port.as_bytes()]);
        if let Some(ip) = &self.params.ip {
            send(&[b"REPLCONF", b"ip-address", ip]);
        }
        let mut capabilities: Vec<&[u8]> =
            vec![b"REPLCONF", b"capa", b"eof", b"capa", b"psync2", b"capa", b"redpoll"];
        if self.params.saves_file {
            capabilities.extend([&b"capa"[..], b"rdb-file"]);
        }
        if self.params.takes_stored_form {
            capabilities.extend([&b"capa"[..], b"redpoll-stored"]);
        }
        if self.params.node.is_some() {
            capabilities.extend([&b"capa"[..], b"read-leases"]);
        }
        send(&capabilities);
        send(&[b"REPLCONF", b"redpoll-types", b"json,bloom"]);
        send(&[b"REPLCONF", b"version", VALKEY_VERSION]);
        if let Some(node) = self.params.node {
            send(&[b"REPLCONF", b"set-cluster-node-id", &node.to_text()]);
        }
        if let Some(identity) = self.params.member {
            send(&[b"REPLCONF", b"shard-group", identity.group_option().as_bytes()]);
            send(&[b"REPLCONF", b"shard-member", identity.member_option().as_bytes()]);
        }
        self.replies_after_version =
            u8::from(self.params.node.is_some()) + 2 * u8::from(self.params.member.is_some());
        self.stage = Stage::Greeting { left, auth: self.params.auth.is_some() };
        out.push(Action::Send(bytes));
    }

    /// Handles a line of the reply to CLUSTER MYID, which is one of `left` outstanding replies.
    fn on_node_id_line(&mut self, line: &[u8], left: u8, out: &mut Vec<Action>) {
        if self.identity == PeerIdentity::Arriving {
            if NodeId::from_text(line).ok() != self.params.primary {
                return self.fail(Failure::OtherNode(String::from_utf8_lossy(line).into()), out);
            }
            self.identity = PeerIdentity::Accepted;
        } else if line.starts_with(b"$") {
            self.identity = PeerIdentity::Arriving;
            return;
        } else if line.ends_with(b"cluster support disabled") {
            return self.fail(Failure::Standalone, out);
        } else {
            self.identity = PeerIdentity::Unknown; // the command is forbidden or renamed
        }
        self.stage = Stage::Greeting { left: left - 1, auth: false };
    }

    /// Handles the last REPLCONF reply. If this node is a shard member, that is the reply to
    /// `shard-member`.
    fn on_last_replconf_reply(&mut self, line: &[u8], out: &mut Vec<Action>) {
        if self.identity != PeerIdentity::Accepted {
            out.push(Action::ConfirmPrimary);
        }
        if self.params.member.is_some() {
            if line.starts_with(b"-NOTLEADING") {
                return self.fail(Failure::NotLeading, out);
            }
            out.push(Action::Bind(HandshakeReply::from_line(line)));
        }
        self.send_psync(out);
    }

    fn send_psync(&mut self, out: &mut Vec<Action>) {
        self.stage = Stage::Sync;
        out.push(Action::Send(match self.params.cached_position {
            None => command(&[b"PSYNC", b"?", b"-1"]),
            Some((id, offset)) => {
                let id = id.to_text();
                let next = (offset + 1).to_string();
                let failover: &[&[u8]] = if self.params.is_failover { &[b"FAILOVER"] } else { &[] };
                command(&[&[&b"PSYNC"[..], &id, next.as_bytes()], failover].concat())
            }
        }));
    }

    /// Handles the reply to PSYNC.
    fn on_psync_reply(&mut self, line: &[u8], out: &mut Vec<Action>) {
        let tokens: Vec<&[u8]> = line.split(|&byte| byte == b' ').collect();
        let id = tokens.get(1).and_then(|id| ReplId::from_text(&id.to_ascii_lowercase()).ok());
        let temporary: [&[u8]; 2] = [b"-NOMASTERLINK", b"-LOADING"];
        if tokens[0] == b"+FULLRESYNC" {
            let offset = tokens.get(2).and_then(|offset| std::str::from_utf8(offset).ok());
            let offset = offset.and_then(|offset| offset.parse().ok()).filter(is_offset);
            let id = id.filter(|_| offset.is_some());
            self.stage = Stage::Done;
            let offset = offset.unwrap_or(0);
            out.push(Action::FullSync { id, offset, is_legacy: false });
        } else if tokens[0] == b"+CONTINUE" && self.params.cached_position.is_some() {
            self.stage = Stage::Done;
            out.push(Action::PartialResync { id });
        } else if temporary.iter().any(|prefix| line.starts_with(prefix)) {
            let text = String::from_utf8_lossy(line).into_owned();
            self.fail(Failure::TryLater(text), out);
        } else if self.params.is_failover {
            self.fail(Failure::Refused(String::from_utf8_lossy(line).into_owned()), out);
        } else {
            self.stage = Stage::Done;
            out.push(Action::DiscardCachedId);
            out.push(Action::Send(b"SYNC\r\n".to_vec()));
            out.push(Action::FullSync { id: None, offset: 0, is_legacy: true });
        }
    }

    fn fail(&mut self, failure: Failure, out: &mut Vec<Action>) {
        self.stage = Stage::Done;
        out.push(Action::Fail(failure));
    }
}

#[cfg(test)]
mod tests;
