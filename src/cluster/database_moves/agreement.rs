//! The agreement on the next version of the placement: one instance of Paxos for each version.
//!
//! Any node may propose. The quorum depends on the version that is to be replaced:
//!
//! - Without an open move, it is every primary and most known nodes.
//! - With one, it is most of the move's acceptors, so that a hold ends without the failed nodes.
//!   Once too many of those are forgotten, it is every known node.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::{Millis, NodeId};
use crate::cluster::context::Context;
use crate::cluster::gossip::Bus;
use crate::cluster::placement::{Ballot, Message, Placement, Promise, Vote};

/// The interval at which a proposer repeats its unanswered messages.
const REPEAT: Millis = Millis(200);
/// The longest pause after a rejection. It is random, so that two proposers fall out of step.
const PAUSE_MAX: Millis = Millis(200);

/// After this long, a proposer is taken to have abandoned the value that this node has accepted.
const ABANDONED_AFTER: Millis = Millis(1000);

/// What a message has achieved.
pub(super) enum Progress {
    None,
    /// A quorum has promised, and has accepted nothing. The caller must [`Agreement::propose`].
    Promised {
        promises: BTreeMap<NodeId, Promise>,
        is_majority: bool,
    },
    /// This node's proposal is chosen.
    Chosen(Placement),
    Learned(Placement),
}

#[derive(Clone, Debug)]
enum Phase {
    Preparing(BTreeMap<NodeId, Promise>),
    Accepting(Placement, BTreeSet<NodeId>),
}

#[derive(Clone, Debug)]
struct Proposal {
    ballot: Ballot,
    phase: Phase,
    sent_at: Millis,
}

/// This node's state as acceptor and as proposer, for the version after its placement.
#[derive(Clone, Debug, Default)]
pub(super) struct Agreement {
    vote: Vote,
    /// The number of the save that makes `vote` durable.
    save: u64,
    voted_at: Millis,
    /// The latest reply to each proposer, until the vote is durable.
    replies: BTreeMap<NodeId, Message>,
    proposal: Option<Proposal>,
    /// The database of the latest proposal.
    db: u8,
    /// The highest round that this node has used, or has been rejected for.
    round: Option<u64>,
    paused_until: Millis,
    /// A message of this node to itself.
    own: Option<Message>,
}

impl Agreement {
    pub fn open(vote: Vote) -> Agreement {
        Agreement { vote, ..Agreement::default() }
    }

    pub fn vote(&self) -> &Vote {
        &self.vote
    }

    pub fn database(&self) -> u8 {
        self.db
    }

    /// A database for which to propose, if this node has to finish another's proposal. That would
    /// otherwise take effect with the next wish, however much later.
    pub fn abandoned(&self, cx: &Context) -> Option<u8> {
        let is_due = self.proposal.is_some() || cx.now.since(self.voted_at) > ABANDONED_AFTER;
        (self.vote.accepted.is_some() && is_due).then_some(self.db)
    }

    pub fn rewind(&mut self, now: Millis) {
        self.voted_at = self.voted_at.min(now);
        self.paused_until = self.paused_until.min(now + PAUSE_MAX);
        self.proposal.iter_mut().for_each(|it| it.sent_at = it.sent_at.min(now));
    }

    /// Sends the replies whose vote has become durable. Returns a message for this node itself.
    pub fn release(&mut self, cx: &mut Context, bus: &Bus) -> Option<Message> {
        if self.own.is_some() || self.replies.is_empty() || !cx.persisted.has_synced(self.save) {
            return self.own.take();
        }
        let own = self.replies.remove(&cx.my_id());
        for (to, reply) in std::mem::take(&mut self.replies) {
            bus.send_placement(cx, to, &reply);
        }
        own
    }

    /// Whether [`Agreement::release`] has a message that waits for no save.
    pub fn has_own_message(&self) -> bool {
        self.own.is_some()
    }

    /// Proposes the commit of the open move. Only its home's process does that, so the first
    /// attempt needs no promises.
    pub fn commit(&mut self, cx: &mut Context, bus: &Bus, db: u8) {
        if self.round.is_some() {
            return self.pursue(cx, bus, Some(db));
        }
        self.begin(cx, bus, 0, Phase::Accepting(cx.placement().ending(Ok(())), BTreeSet::new()));
    }

    /// Keeps a proposal about this database going, or drops the proposal.
    pub fn pursue(&mut self, cx: &mut Context, bus: &Bus, db: Option<u8>) {
        let Some(db) = db else { return self.proposal = None };
        match &self.proposal {
            Some(proposal) if cx.now.since(proposal.sent_at) >= REPEAT => self.send(cx, bus),
            None if cx.now >= self.paused_until => {
                self.db = db;
                let round = self.round.unwrap_or(0).max(self.vote.promised.round);
                self.begin(cx, bus, round.saturating_add(1), Phase::Preparing(BTreeMap::new()));
            }
            _ => {}
        }
    }

    /// Begins the second phase with this value, or pauses without one.
    pub fn propose(&mut self, cx: &mut Context, bus: &Bus, value: Option<Placement>) {
        match (value, self.round) {
            (Some(value), Some(round)) => {
                self.begin(cx, bus, round, Phase::Accepting(value, BTreeSet::new()));
            }
            _ => self.pause(cx),
        }
    }

    fn begin(&mut self, cx: &mut Context, bus: &Bus, round: u64, phase: Phase) {
        self.round = Some(round);
        let ballot = Ballot { round, node: cx.my_id() };
        // A ballot is on this node's disk before another node accepts a value in it, because this
        // node is in each quorum of its first phases. So a restart cannot use it for another value.
        self.proposal = Some(Proposal { ballot, phase, sent_at: cx.now });
        self.send(cx, bus);
    }

    fn pause(&mut self, cx: &mut Context) {
        self.proposal = None;
        self.paused_until = cx.now + Millis(cx.rng.below(PAUSE_MAX.0));
    }

    /// Sends the proposal's message to the nodes that have not answered it.
    fn send(&mut self, cx: &mut Context, bus: &Bus) {
        let Some(proposal) = &mut self.proposal else { return };
        proposal.sent_at = cx.now;
        let (base, ballot) = (cx.placement().version, proposal.ballot);
        let (message, answered) = match &proposal.phase {
            Phase::Preparing(promises) => {
                (Message::Prepare { base, ballot, db: self.db }, promises.keys().copied().collect())
            }
            Phase::Accepting(value, nodes) => {
                (Message::Accept { base, ballot, value: value.clone() }, nodes.clone())
            }
        };
        for id in known_nodes(cx).difference(&answered) {
            if *id != cx.my_id() {
                bus.send_placement(cx, *id, &message);
            }
        }
        // Its own answer makes this node count again, in case it has forgotten a silent node.
        self.own = Some(message);
    }

    /// Handles a message. `promise` describes this node and one of its databases.
    pub fn receive(
        &mut self,
        cx: &mut Context,
        bus: &Bus,
        from: NodeId,
        message: Message,
        promise: impl FnOnce(u8) -> Promise,
    ) -> Progress {
        let current = cx.placement().version;
        match message {
            Message::Chosen(placement) => return Progress::Learned(placement),
            Message::Prepare { base, .. } | Message::Accept { base, .. } if base < current => {
                let chosen = Message::Chosen(Placement::clone(cx.placement()));
                bus.send_placement(cx, from, &chosen);
            }
            Message::Prepare { base, ballot, db } if base == current => {
                let promise = Promise { accepted: self.vote.accepted.clone(), ..promise(db) };
                self.answer(cx, from, ballot, None, Message::Promise { base, ballot, promise });
            }
            Message::Accept { base, ballot, value } if base == current && value.version > base => {
                self.answer(cx, from, ballot, Some(value), Message::Accepted { base, ballot });
            }
            Message::Promise { base, ballot, promise } if self.is_own(cx, base, ballot) => {
                return self.on_promise(cx, bus, from, promise);
            }
            Message::Accepted { base, ballot } if self.is_own(cx, base, ballot) => {
                return self.on_accepted(cx, from);
            }
            Message::Rejected { base, promised }
                if base == current
                    && self.proposal.as_ref().is_some_and(|it| it.ballot < promised) =>
            {
                self.round = Some(promised.round);
                self.pause(cx);
            }
            _ => {}
        }
        Progress::None
    }

    fn is_own(&self, cx: &Context, base: u64, ballot: Ballot) -> bool {
        base == cx.placement().version
            && self.proposal.as_ref().is_some_and(|it| it.ballot == ballot)
    }

    /// The acceptor's rule for both phases.
    fn answer(
        &mut self,
        cx: &mut Context,
        to: NodeId,
        ballot: Ballot,
        value: Option<Placement>,
        reply: Message,
    ) {
        if ballot < self.vote.promised {
            let (base, promised) = (cx.placement().version, self.vote.promised);
            self.replies.insert(to, Message::Rejected { base, promised });
            return;
        }
        let accepted = value.map(|value| (ballot, value)).or_else(|| self.vote.accepted.clone());
        let vote = Vote { promised: ballot, accepted };
        if vote != self.vote {
            self.vote = vote;
            self.voted_at = cx.now;
            cx.sync_without_view();
            self.save = cx.persisted.next_save();
        }
        self.replies.insert(to, reply);
    }

    fn on_promise(&mut self, cx: &mut Context, bus: &Bus, from: NodeId, new: Promise) -> Progress {
        let Some(Proposal { phase: Phase::Preparing(promises), .. }) = &mut self.proposal else {
            return Progress::None;
        };
        promises.insert(from, new);
        let nodes = promises.keys().copied().collect();
        if !promises.contains_key(&cx.my_id()) || !is_quorum(cx, &nodes) {
            return Progress::None;
        }
        let accepted = promises.values().filter_map(|it| it.accepted.as_ref());
        if let Some((_, value)) = accepted.max_by_key(|(ballot, _)| *ballot).cloned() {
            self.propose(cx, bus, Some(value));
            return Progress::None;
        }
        Progress::Promised {
            promises: std::mem::take(promises),
            is_majority: is_majority(cx, &nodes),
        }
    }

    fn on_accepted(&mut self, cx: &Context, from: NodeId) -> Progress {
        let Some(Proposal { phase: Phase::Accepting(value, nodes), .. }) = &mut self.proposal
        else {
            return Progress::None;
        };
        nodes.insert(from);
        if is_quorum(cx, nodes) { Progress::Chosen(value.clone()) } else { Progress::None }
    }
}

/// The nodes of the table, without those in handshake.
pub(super) fn known_nodes(cx: &Context) -> BTreeSet<NodeId> {
    cx.table.iter().filter(|node| !node.is_handshake()).map(|node| node.id).collect()
}

/// Whether these are most of the open move's acceptors, or without one most known nodes.
pub(super) fn is_majority(cx: &Context, nodes: &BTreeSet<NodeId>) -> bool {
    let has_most = |all: &BTreeSet<NodeId>| 2 * all.intersection(nodes).count() > all.len();
    match &cx.placement().open {
        Some(open) => has_most(&open.acceptors),
        None => has_most(&known_nodes(cx)),
    }
}

fn is_quorum(cx: &Context, nodes: &BTreeSet<NodeId>) -> bool {
    match cx.placement().open {
        Some(_) => is_majority(cx, nodes) || (cx.is_ok() && known_nodes(cx).is_subset(nodes)),
        None => {
            let mut primaries = cx.table.iter().filter(|node| node.is_voter());
            is_majority(cx, nodes) && primaries.all(|node| nodes.contains(&node.id))
        }
    }
}
