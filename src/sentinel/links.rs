//! Links to instances: their connections, pending replies and ping times.
//!
//! A link leads to one process. It has a connection for commands and, if the process is a server, a
//! pub/sub connection. Groups that know the same other sentinel share the link to it.

use std::collections::{BTreeMap, VecDeque};

use super::exchange::ConnectionId;
use super::instance::InstanceId;
use super::timing::Timing;
use crate::base::{Epoch, Millis};

/// Maximum number of pending replies on one connection, for each group that uses it.
const PENDING_MAX: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LinkId(pub u64);

/// The kind of a pending reply. Replies are matched to commands by their order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ReplyKind {
    Ping,
    Info,
    /// IS-MASTER-DOWN-BY-ADDR: whether the group's primary is down, and the sentinel's vote.
    DownReport {
        group: String,
        /// The primary that was asked about. The group may have another one when the reply arrives.
        primary: InstanceId,
        /// The epoch of the vote that was requested, if any.
        election: Option<Epoch>,
    },
    /// SENTINEL MYID: the ID of the sentinel at the other end.
    Identity,
    /// `REPLCONF shard-errand`: a server's status as a shard member.
    MemberStatus,
    /// `INFO sentinel`: whether another sentinel requires shard votes for a promotion.
    Capabilities,
    /// A command in the transaction that changes a server's role. Only an error matters.
    Reconfiguration,
    /// The reply is ignored.
    Other,
}

/// The process at the other end of a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    /// A primary or a replica of that group.
    Node { group: String },
    /// The sentinel with that ID, shared by all groups.
    Sentinel { id: String },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Channel {
    Commands,
    Messages,
}

#[derive(Clone, Debug)]
pub(super) struct Connection {
    pub id: ConnectionId,
    pub is_open: bool,
    started_at: Millis,
    /// When something was last received.
    pub last_received: Millis,
    pending: VecDeque<ReplyKind>,
}

impl Connection {
    fn new(id: ConnectionId, now: Millis) -> Connection {
        Connection {
            id,
            is_open: false,
            started_at: now,
            last_received: now,
            pending: VecDeque::new(),
        }
    }

    /// Records that a reply has arrived, and returns its kind.
    pub fn answered(&mut self, now: Millis) -> Option<ReplyKind> {
        self.last_received = now;
        self.pending.pop_front()
    }
}

#[derive(Clone, Debug)]
pub(super) struct Link {
    pub owner: Owner,
    /// The number of instances that share the link. Another sentinel is an instance in each group.
    pub users: usize,
    pub commands: Option<Connection>,
    pub messages: Option<Connection>,
    /// The local IP address, at which other sentinels can reach this one.
    pub local_ip: String,
    /// The host that was last dialled, and the address at which it answered.
    pub host: String,
    pub peer_ip: String,
    /// A ping has been answered, and the latest was not refused for lack of a valid login.
    pub is_accepted: bool,
    /// For another sentinel: whether it promotes only a replica that has won the shard votes.
    pub requires_shard_votes: Option<bool>,
    /// The latest attempt to connect.
    tried: Option<Millis>,
    /// When the oldest unanswered ping was sent, or the connection was lost.
    pub unanswered: Option<Millis>,
    pinged: Option<Millis>,
    /// The time of the latest reply to a ping. `available` is that of the latest valid reply.
    pub answered: Millis,
    pub available: Millis,
}

impl Link {
    fn new(owner: Owner, now: Millis) -> Link {
        Link {
            owner,
            users: 1,
            commands: None,
            messages: None,
            local_ip: String::new(),
            host: String::new(),
            peer_ip: String::new(),
            is_accepted: false,
            requires_shard_votes: None,
            tried: None,
            unanswered: None,
            pinged: None,
            answered: now,
            available: now,
        }
    }

    pub fn is_connected(&self) -> bool {
        let is_open = |connection: &Option<Connection>| {
            connection.as_ref().is_some_and(|connection| connection.is_open)
        };
        let is_subscribed = self.is_to_sentinel() || is_open(&self.messages);
        is_open(&self.commands) && is_subscribed && self.is_accepted
    }

    pub fn is_to_sentinel(&self) -> bool {
        matches!(self.owner, Owner::Sentinel { .. })
    }

    /// The open connection for commands. One connection leads to one process for its whole life.
    pub fn connection(&self) -> Option<ConnectionId> {
        self.commands.as_ref().filter(|open| open.is_open).map(|open| open.id)
    }

    /// Whether commands can be sent.
    pub fn is_open(&self) -> bool {
        self.commands.as_ref().is_some_and(|connection| connection.is_open)
    }

    /// Whether the connection can take all the commands of one reconfiguration.
    pub fn has_room(&self) -> bool {
        const TOGETHER: usize = 10;
        self.is_open() && self.pending_replies() + TOGETHER <= PENDING_MAX
    }

    pub fn pending_replies(&self) -> usize {
        self.commands.as_ref().map_or(0, |connection| connection.pending.len())
    }

    /// Whether a reply of this kind is pending.
    pub fn is_asked(&self, reply_kind: &ReplyKind) -> bool {
        let commands = self.commands.as_ref();
        commands.is_some_and(|connection| connection.pending.contains(reply_kind))
    }

    /// How long a valid reply to a ping has been outstanding.
    pub fn silence(&self, now: Millis) -> Millis {
        match self.unanswered {
            Some(since) => now.since(since),
            None if !self.is_open() => now.since(self.available),
            None => Millis::ZERO,
        }
    }

    /// Records a reply to a ping. `is_valid` says whether it shows the instance as available.
    pub fn on_ping_reply(&mut self, now: Millis, is_valid: bool) {
        self.answered = now;
        if is_valid {
            self.available = now;
            self.unanswered = None;
        }
    }

    /// Whether a ping is due.
    pub fn wants_ping(&self, now: Millis, period: Millis) -> bool {
        now.since(self.answered) > period
            && self.pinged.is_none_or(|pinged| now.since(pinged) > Millis(period.0 / 2))
    }

    /// Whether enough time has passed since the last attempt to connect.
    pub fn may_connect(&self, now: Millis, timing: &Timing) -> bool {
        self.tried.is_none_or(|tried| now.since(tried) >= timing.ping_period)
    }

    /// The connections that have been silent for so long that they should be reopened.
    pub fn dead(&self, now: Millis, down_after: Millis, timing: &Timing) -> Vec<ConnectionId> {
        let half = Millis(down_after.0 / 2);
        let is_old = |connection: &&Connection| {
            now.since(connection.started_at) > timing.min_link_reconnect_period
        };
        let is_silent = self.unanswered.is_some_and(|since| now.since(since) > half)
            && now.since(self.answered) > half;
        let commands = self.commands.as_ref().filter(is_old).filter(|_| is_silent);
        let timeout = Millis(timing.publish_period.0.saturating_mul(3));
        let messages = self.messages.as_ref().filter(is_old);
        let messages = messages.filter(|connection| now.since(connection.last_received) > timeout);
        commands.into_iter().chain(messages).map(|connection| connection.id).collect()
    }
}

/// All links of a sentinel.
#[derive(Clone, Debug, Default)]
pub(super) struct Links {
    links: BTreeMap<LinkId, Link>,
    by_connection: BTreeMap<ConnectionId, (LinkId, Channel)>,
    /// The links to other sentinels, by sentinel ID.
    sentinels: BTreeMap<String, LinkId>,
    next: u64,
}

impl Links {
    pub fn add(&mut self, owner: Owner, now: Millis) -> LinkId {
        self.next += 1;
        let id = LinkId(self.next);
        self.links.insert(id, Link::new(owner, now));
        id
    }

    /// Adds a user to the link to another sentinel, and creates the link for its first user.
    pub fn share(&mut self, sentinel: &str, now: Millis) -> LinkId {
        if let Some(id) = self.sentinels.get(sentinel).copied() {
            self.get_mut(id).users += 1;
            return id;
        }
        let id = self.add(Owner::Sentinel { id: sentinel.to_owned() }, now);
        self.sentinels.insert(sentinel.to_owned(), id);
        id
    }

    /// An instance's link.
    pub fn get(&self, id: LinkId) -> &Link {
        self.links.get(&id).expect("a link outlives its instances")
    }

    pub fn get_mut(&mut self, id: LinkId) -> &mut Link {
        self.links.get_mut(&id).expect("a link outlives its instances")
    }

    pub fn find(&self, connection: ConnectionId) -> Option<(LinkId, Channel)> {
        self.by_connection.get(&connection).copied()
    }

    /// Removes a user from a link, and the link with its last user. Returns the connections to
    /// close.
    pub fn release(&mut self, id: LinkId) -> Vec<ConnectionId> {
        let link = self.get_mut(id);
        link.users -= 1;
        if link.users > 0 {
            return Vec::new();
        }
        let closed = self.disconnect(id);
        if let Some(Link { owner: Owner::Sentinel { id }, .. }) = self.links.remove(&id) {
            self.sentinels.remove(&id);
        }
        closed
    }

    /// Removes a link's connections, and returns them for the caller to close.
    pub fn disconnect(&mut self, id: LinkId) -> Vec<ConnectionId> {
        let link = self.get_mut(id);
        let open = [link.commands.as_ref(), link.messages.as_ref()];
        let open: Vec<_> = open.into_iter().flatten().map(|connection| connection.id).collect();
        for connection in &open {
            self.lost(*connection, None);
        }
        self.get_mut(id).tried = None;
        open
    }

    /// Creates the connections that a link lacks, and returns them for the caller to open.
    pub fn connect(&mut self, id: LinkId, host: &str, now: Millis) -> Vec<ConnectionId> {
        let link = self.links.get_mut(&id).expect("a link outlives its instances");
        let mut missing = Vec::new();
        if link.commands.is_none() {
            missing.push(Channel::Commands);
            host.clone_into(&mut link.host);
        }
        if link.messages.is_none() && !link.is_to_sentinel() {
            missing.push(Channel::Messages);
        }
        if !missing.is_empty() {
            link.tried = Some(now);
            link.unanswered.get_or_insert(now);
        }
        let mut opened = Vec::new();
        for channel in missing {
            self.next += 1;
            let connection = ConnectionId(self.next);
            let place = match channel {
                Channel::Commands => &mut link.commands,
                Channel::Messages => &mut link.messages,
            };
            *place = Some(Connection::new(connection, now));
            self.by_connection.insert(connection, (id, channel));
            opened.push(connection);
        }
        opened
    }

    /// Removes a closed connection, together with its pending replies.
    pub fn lost(&mut self, connection: ConnectionId, now: Option<Millis>) {
        let Some((id, channel)) = self.by_connection.remove(&connection) else { return };
        let Some(link) = self.links.get_mut(&id) else { return };
        match channel {
            Channel::Messages => link.messages = None,
            Channel::Commands => {
                link.commands = None;
                link.pinged = None;
                if let Some(now) = now {
                    link.unanswered.get_or_insert(now);
                }
            }
        }
    }

    /// Registers a pending reply. Returns the connection on which to send the command, unless none
    /// is open or it has too many pending replies.
    pub fn ask(&mut self, id: LinkId, reply_kind: ReplyKind, now: Millis) -> Option<ConnectionId> {
        let link = self.links.get_mut(&id)?;
        let connection = link.commands.as_mut().filter(|connection| connection.is_open)?;
        if connection.pending.len() >= PENDING_MAX * link.users {
            return None;
        }
        if reply_kind == ReplyKind::Ping {
            link.pinged = Some(now);
            link.unanswered.get_or_insert(now);
        }
        connection.pending.push_back(reply_kind);
        Some(connection.id)
    }
}
