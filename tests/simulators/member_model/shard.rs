//! A state of the model: three nodes with their links and messages, and the actions that change it.

use std::rc::Rc;

use protocols::shard::{HandshakeReply, Log, Term};

use super::cache::Cache;
use super::hashed::Hashed;
use super::log::Entries;
use super::node::{Effects, Envelope, Event, NODES, Node, Restart, Settings};

/// The most messages in flight from one node to another. A further message displaces the oldest.
const IN_FLIGHT_MAX: usize = 2;

#[derive(Clone, Copy, Debug)]
pub enum Action {
    Timeout(usize),
    Campaign(usize),
    /// The cluster gives the slots to a replica that may lead.
    Promote(usize),
    /// Any message in flight may arrive next. One that never arrives is lost.
    Deliver(usize),
    LoseMessages,
    /// A node becomes a replica of `primary`, if it is not yet, and tries a handshake.
    Connect {
        node: usize,
        primary: usize,
    },
    /// A replica receives its full sync or its next entry, and acknowledges it.
    Replicate(usize),
    Write(usize),
    Restart(usize, Restart),
}

#[derive(Clone, Hash)]
pub struct Link {
    reply: Hashed<HandshakeReply>,
    awaits_full_sync: bool,
}

#[derive(Clone, Hash)]
pub struct Shard {
    pub nodes: [Hashed<Node>; NODES],
    /// Each replica's link to its primary.
    pub links: [Option<Link>; NODES],
    /// Sorted by sender and receiver, so that independent actions commute.
    pub messages: Vec<Hashed<Envelope>>,
    /// The node that the cluster promoted last.
    pub owner: usize,
    /// The longest log that a leader has committed, with that leader's term.
    pub committed: Option<Hashed<(Term, Entries)>>,
    /// Two leaders have committed logs of which neither extends the other.
    pub has_diverged: bool,
}

impl Shard {
    pub fn new(settings: Settings) -> Shard {
        Shard {
            nodes: std::array::from_fn(|node| Hashed::new(Node::new(node, settings))),
            links: Default::default(),
            messages: Vec::new(),
            owner: 0,
            committed: None,
            has_diverged: false,
        }
    }

    /// All possible actions, except for restarts and explicit losses.
    pub fn actions(&self) -> Vec<Action> {
        let mut actions: Vec<Action> = (0..self.messages.len()).map(Action::Deliver).collect();
        for (node, state) in self.nodes.iter().enumerate() {
            let is_replica = !state.is_primary();
            let may_reconnect = is_replica && self.links[node].is_none();
            let candidates = [
                (true, Action::Timeout(node)),
                (is_replica, Action::Campaign(node)),
                (is_replica && state.may_lead, Action::Promote(node)),
                (may_reconnect, Action::Connect { node, primary: state.primary }),
                (state.primary != self.owner, Action::Connect { node, primary: self.owner }),
                (self.lags(node), Action::Replicate(node)),
                (state.member.leader_term().is_some(), Action::Write(node)),
            ];
            actions.extend(candidates.iter().filter(|(applies, _)| *applies).map(|(_, it)| it));
        }
        actions
    }

    /// Whether a replica's link has something to deliver.
    pub fn lags(&self, node: usize) -> bool {
        let replica = &self.nodes[node];
        let is_behind = replica.log.end() < self.nodes[replica.primary].log.end();
        self.links[node].as_ref().is_some_and(|link| link.awaits_full_sync || is_behind)
    }

    /// Returns the replica that the action asks to start a failover, if any.
    pub fn perform(&mut self, cache: &mut Cache, action: Action) -> Option<usize> {
        let envelope;
        let (node, event) = match action {
            Action::Timeout(node) => (node, Event::Timeout),
            Action::Campaign(node) => (node, Event::Campaign),
            Action::Write(node) => (node, Event::Write),
            Action::Restart(node, kind) => (node, Event::Restart(kind)),
            Action::Promote(node) => {
                self.owner = node;
                (node, Event::SetPrimary(node))
            }
            Action::Deliver(index) => {
                envelope = self.messages.remove(index);
                (envelope.to, Event::Message(&envelope))
            }
            Action::LoseMessages => {
                self.messages.clear();
                return None;
            }
            Action::Connect { node, primary } => {
                self.connect(cache, node, primary);
                return None;
            }
            Action::Replicate(node) => {
                self.replicate(cache, node);
                return None;
            }
        };
        self.handle(cache, node, &event).starts_failover.then_some(node)
    }

    pub fn handle(&mut self, cache: &mut Cache, node: usize, event: &Event<'_>) -> Rc<Effects> {
        let (next, effects) = cache.handle(&self.nodes[node], event);
        self.nodes[node] = next;
        self.links[node].take_if(|_| effects.closes_link);
        for (link, replica) in self.links.iter_mut().zip(&self.nodes) {
            link.take_if(|_| effects.drops_replicas && replica.primary == node);
        }
        effects.messages.iter().for_each(|envelope| self.send(envelope));
        if let Some(commit) = &effects.committed {
            self.record_commit(commit);
        }
        effects
    }

    fn record_commit(&mut self, commit: &Hashed<(Term, Entries)>) {
        let known = self.committed.get_or_insert_with(|| commit.clone());
        if known != commit && !known.1.extends(&commit.1) {
            self.has_diverged |= !commit.1.extends(&known.1);
            *known = commit.clone();
        }
    }

    fn send(&mut self, envelope: &Hashed<Envelope>) {
        if self.messages.contains(envelope) {
            return;
        }
        let route = (envelope.from, envelope.to);
        let first = self.messages.partition_point(|it| (it.from, it.to) < route);
        let end = self.messages.partition_point(|it| (it.from, it.to) <= route);
        self.messages.insert(end, envelope.clone());
        if end - first == IN_FLIGHT_MAX {
            self.messages.remove(first);
        }
    }

    fn connect(&mut self, cache: &mut Cache, node: usize, primary: usize) {
        if self.nodes[node].primary != primary {
            self.handle(cache, node, &Event::SetPrimary(primary));
        }
        if self.links[node].is_some() || !self.nodes[primary].is_primary() {
            return;
        }
        let identity = self.nodes[node].member.handshake_identity(true).expect("it is wanted");
        let effects = self.handle(cache, primary, &Event::Handshake(&Hashed::new(identity)));
        let Some(reply) = effects.reply.clone() else { return };
        if self.handle(cache, node, &Event::Accept(&reply)).closes_link {
            return;
        }
        let log = &self.nodes[node].log;
        let awaits_full_sync = log.end() == 0 || !self.nodes[primary].log.extends(log);
        self.links[node] = Some(Link { reply, awaits_full_sync });
        if !awaits_full_sync {
            self.handle(cache, node, &Event::PartialResync);
            self.handle(cache, primary, &Event::StreamStarted);
        }
        if !self.lags(node) {
            self.replicate(cache, node); // it only acknowledges
        }
    }

    fn replicate(&mut self, cache: &mut Cache, node: usize) {
        let link = self.links[node].as_mut().expect("the replica is connected");
        let reply = link.reply.clone();
        let primary = self.nodes[node].primary;
        if std::mem::take(&mut link.awaits_full_sync) {
            let source = self.nodes[primary].clone();
            let has_state = source.member.requires_quorum();
            if self
                .handle(cache, node, &Event::FullSync { log: &source.log, has_state })
                .closes_link
            {
                return;
            }
            self.handle(cache, primary, &Event::StreamStarted);
        }
        // A leader repeats its entry for each new link. Those repetitions travel together.
        let source = self.nodes[primary].clone();
        let stream = &source.log.0[self.nodes[node].log.0.len()..];
        let entries = stream.chunk_by(PartialEq::eq).next().unwrap_or_default();
        if !self.handle(cache, node, &Event::Apply(entries)).closes_link {
            let offset = self.nodes[node].log.end();
            self.handle(cache, primary, &Event::Acknowledged { from: node, link: &reply, offset });
        }
    }
}
