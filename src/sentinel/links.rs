//! Connections to instances: what was asked on them, and how long they have been silent.
//!
//! A link is what a sentinel has to one process: a connection for commands and, to a server, one
//! that hears messages. Groups that know the same other sentinel share its link.

use std::collections::{BTreeMap, VecDeque};

use super::exchange::ConnectionId;
use super::instance::InstanceId;
use super::timing::Timing;
use crate::base::{Epoch, Millis};

/// Questions without an answer on one connection, for each group that uses it.
const QUESTIONS_MAX: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LinkId(pub u64);

/// What the next answer is about: answers are told apart by their order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Question {
    Ping,
    Info,
    /// Whether the primary of that group is down, and who leads its failover.
    Opinion {
        group: String,
        /// The primary in question: the reply may arrive after the group has got another.
        primary: InstanceId,
        /// The epoch of the vote that was requested, if any.
        election: Option<Epoch>,
    },
    /// The id of the sentinel at the other end.
    Identity,
    /// What a server has to say as a member of its group.
    Errand,
    /// Whether another sentinel asks members whom they let lead.
    Manners,
    /// Nobody reads the answer.
    Other,
}

/// Who a link leads to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    /// A primary or a replica of that group.
    Node { group: String },
    /// The sentinel with that id, in all groups.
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
    begun: Millis,
    /// When something last came.
    pub heard: Millis,
    asked: VecDeque<Question>,
}

impl Connection {
    fn new(id: ConnectionId, now: Millis) -> Connection {
        Connection { id, is_open: false, begun: now, heard: now, asked: VecDeque::new() }
    }

    /// Takes the question that an answer which has come now is for.
    pub fn answered(&mut self, now: Millis) -> Option<Question> {
        self.heard = now;
        self.asked.pop_front()
    }
}

#[derive(Clone, Debug)]
pub(super) struct Link {
    pub owner: Owner,
    /// How many instances it serves: the same sentinel is one in each group.
    pub users: usize,
    pub commands: Option<Connection>,
    pub messages: Option<Connection>,
    /// This end's address, which is where others find this sentinel.
    pub local_ip: String,
    /// The host that was last dialled, and the address at which it answered.
    pub host: String,
    pub peer_ip: String,
    /// A ping has been answered, and the latest was not refused for lack of a valid login.
    pub is_accepted: bool,
    /// Of another sentinel: it promotes nobody whom the group's members do not let lead.
    pub asks_members: Option<bool>,
    /// The latest attempt to connect.
    tried: Option<Millis>,
    /// The first ping without an answer, or when the connection was lost.
    pub unanswered: Option<Millis>,
    pinged: Option<Millis>,
    /// The latest answer to a ping, and the latest that says all is well.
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
            asks_members: None,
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

    /// Whether it takes several commands that belong together.
    pub fn has_room(&self) -> bool {
        const TOGETHER: usize = 10;
        self.is_open() && self.questions() + TOGETHER <= QUESTIONS_MAX
    }

    pub fn questions(&self) -> usize {
        self.commands.as_ref().map_or(0, |connection| connection.asked.len())
    }

    /// Whether an answer to such a question is still to come.
    pub fn is_asked(&self, question: &Question) -> bool {
        let commands = self.commands.as_ref();
        commands.is_some_and(|connection| connection.asked.contains(question))
    }

    /// How long nothing has said that all is well although something should have.
    pub fn silence(&self, now: Millis) -> Millis {
        match self.unanswered {
            Some(since) => now.since(since),
            None if !self.is_open() => now.since(self.available),
            None => Millis::ZERO,
        }
    }

    /// The process answered a ping; whether it is well.
    pub fn ponged(&mut self, now: Millis, is_well: bool) {
        self.answered = now;
        if is_well {
            self.available = now;
            self.unanswered = None;
        }
    }

    /// Whether a ping is due.
    pub fn wants_ping(&self, now: Millis, period: Millis) -> bool {
        now.since(self.answered) > period
            && self.pinged.is_none_or(|pinged| now.since(pinged) > Millis(period.0 / 2))
    }

    /// Whether it may be tried to connect.
    pub fn may_connect(&self, now: Millis, timing: &Timing) -> bool {
        self.tried.is_none_or(|tried| now.since(tried) >= timing.ping_period)
    }

    /// Which of its connections are open and look dead.
    pub fn dead(&self, now: Millis, down_after: Millis, timing: &Timing) -> Vec<ConnectionId> {
        let half = Millis(down_after.0 / 2);
        let is_old = |connection: &&Connection| {
            now.since(connection.begun) > timing.min_link_reconnect_period
        };
        let is_silent = self.unanswered.is_some_and(|since| now.since(since) > half)
            && now.since(self.answered) > half;
        let commands = self.commands.as_ref().filter(is_old).filter(|_| is_silent);
        let patience = Millis(timing.publish_period.0.saturating_mul(3));
        let messages = self.messages.as_ref().filter(is_old);
        let messages = messages.filter(|connection| now.since(connection.heard) > patience);
        commands.into_iter().chain(messages).map(|connection| connection.id).collect()
    }
}

/// All links of a sentinel.
#[derive(Clone, Debug, Default)]
pub(super) struct Links {
    links: BTreeMap<LinkId, Link>,
    by_connection: BTreeMap<ConnectionId, (LinkId, Channel)>,
    /// The links to other sentinels, by their ids.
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

    /// The link that an instance has.
    pub fn get(&self, id: LinkId) -> &Link {
        self.links.get(&id).expect("an instance has its link for life")
    }

    pub fn get_mut(&mut self, id: LinkId) -> &mut Link {
        self.links.get_mut(&id).expect("an instance has its link for life")
    }

    pub fn find(&self, connection: ConnectionId) -> Option<(LinkId, Channel)> {
        self.by_connection.get(&connection).copied()
    }

    /// An instance no longer uses it. Returns the connections to close.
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

    /// Forgets the connections of a link, which are to be closed.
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

    /// Names the connections that a link lacks and that are to be opened now.
    pub fn connect(&mut self, id: LinkId, host: &str, now: Millis) -> Vec<ConnectionId> {
        let link = self.links.get_mut(&id).expect("an instance has its link for life");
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

    /// A connection is gone. With it went what was asked on it.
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

    /// Notes a question; the connection that it goes to, unless there is none or it has too many.
    pub fn ask(&mut self, id: LinkId, question: Question, now: Millis) -> Option<ConnectionId> {
        let link = self.links.get_mut(&id)?;
        let connection = link.commands.as_mut().filter(|connection| connection.is_open)?;
        if connection.asked.len() >= QUESTIONS_MAX * link.users {
            return None;
        }
        if question == Question::Ping {
            link.pinged = Some(now);
            link.unanswered.get_or_insert(now);
        }
        connection.asked.push_back(question);
        Some(connection.id)
    }
}
