//! The primary's side of the shard handshake (`REPLCONF shard-member`).
//!
//! The replica sends its node ID and the highest term in which it has voted. A higher term than the
//! leader's forces an election, and any client that may replicate can send any ID and term. So the
//! leader does not act on such a report from an untrusted client. It asks the named replica with a
//! shard message, which only the cluster bus or a sentinel delivers, and only to a node that it
//! knows.

use super::candidate::Rejection;
use super::leader::Link;
use super::{Member, Output, State};
use crate::base::{Millis, NodeId};
use crate::shard::{Exit, Group, Groups, HandshakeReply, Identity, LogPosition, MessageKind, Term};

/// Size of the link table at which links of unknown nodes are dropped. No real primary has this
/// many replicas.
const LINKS_MAX: usize = 1000;
/// The leader asks an unknown node for its vote only while fewer nodes than this are queued for the
/// next tick.
const UNKNOWN_MAX: usize = 16;
/// Elections happen less than once per millisecond, so a real term stays below the Unix time in
/// milliseconds. A reported term is ignored if it exceeds both that time plus this slack and the
/// highest term seen.
const REPORTED_TERM_SLACK: u64 = 1 << 20;

impl Member {
    /// Handles a replica's handshake. A client `is_trusted` if it may change this node's role
    /// anyway. `end` is the log's end offset. Returns `None` while it is not known whether this
    /// node leads.
    pub fn on_handshake(
        &mut self,
        now: Millis,
        identity: Identity,
        is_trusted: bool,
        end: u64,
    ) -> Option<HandshakeReply> {
        let version = identity.version.min(self.version);
        let (theirs, own) = (identity.group.and_then(Group::active), &self.hard_state.group);
        // A node that wants the guarantee and has never had a term cannot be the group's successor.
        let is_new = self.environment.wanted > 0 && self.hard_state.voted_term.is_none();
        let exit = own.former(theirs).map(|former| former.exit);
        let exit = exit.or(theirs.filter(|_| is_new).map(|_| Exit::Left));
        let groups =
            if version < 2 { Groups::default() } else { Groups { own: own.current, exit } };
        let vote = match theirs {
            Some(id) if Some(id) == own.id() => identity.voted_term,
            // A vote in another group says nothing about this one.
            Some(_) if self.hard_state.requires_quorum => None,
            _ => identity.voted_term.map(Term::without_generation),
        };
        if !self.admit(now, (identity.id, vote), is_trusted) {
            return None;
        }
        let term = self.leader_term();
        // A version 1 replica gets the data of an active group, but never counts. The term in the
        // reply makes it wait for shard votes, which it cannot get. No member can be of version 1,
        // so a handshake in a member's name leaves that member's link alone.
        if let Some(term) = term.filter(|_| version < 2 && self.hard_state.group.active().is_some())
        {
            if !self.lists(identity.id) {
                self.links.remove(&identity.id);
            }
            let term = term.without_generation();
            return Some(HandshakeReply::Leads(vote.map_or(term, |it| it.max(term)), end, groups));
        }
        self.link(identity.id, Link::new(term, end, version));
        let off = HandshakeReply::GuaranteeOff(self.hard_state.voted_term, groups);
        Some(term.map_or(off, |term| HandshakeReply::Leads(term, end, groups)))
    }

    /// Handles the vote that a replica reports. Returns whether the replica may connect.
    fn admit(
        &mut self,
        now: Millis,
        (from, vote): (NodeId, Option<Term>),
        is_trusted: bool,
    ) -> bool {
        let (credible, is_known) = (self.credible(now, vote), self.knows(from));
        let number = credible.map_or(0, |vote| vote.number);
        let State::Leader(leadership) = &mut self.state else {
            // Without a leader the report forces nothing: the next term is merely higher.
            self.seen.number = self.seen.number.max(number);
            // The guarantee was ended here, which holds whichever replica campaigned meanwhile.
            // A node that has only lost its saved state lacks that entry, and is not trusted.
            let has_ended = self.entry.as_ref().is_some_and(|entry| entry.lists.is_off());
            if has_ended && !self.hard_state.requires_quorum {
                self.hard_state.voted_term = self.hard_state.voted_term.max(credible);
            }
            return !self.hard_state.requires_quorum;
        };
        if vote <= Some(leadership.term) {
            return true;
        }
        // For a later generation, the leader needs the replica's log position too.
        if is_trusted && credible.is_some_and(|it| it.generation == leadership.term.generation) {
            self.seen.number = self.seen.number.max(number);
            leadership.stale_since.get_or_insert(now);
        } else if is_known || leadership.to_ask.len() < UNKNOWN_MAX {
            leadership.to_ask.insert(from);
        }
        false
    }

    /// The reported vote, if elections can have reached its term.
    fn credible(&self, now: Millis, vote: Option<Term>) -> Option<Term> {
        let highest = self.seen.number.max(now.0.saturating_add(REPORTED_TERM_SLACK));
        vote.filter(|vote| vote.number <= highest)
    }

    /// Whether the cluster, the sentinels or the member list name this node as part of the shard.
    pub(super) fn knows(&self, id: NodeId) -> bool {
        self.peer(id).is_some() || self.environment.electable.contains(&id) || self.lists(id)
    }

    /// Adds a link. When the table is full, the links of unknown nodes are dropped, so that they
    /// cannot keep a member out.
    fn link(&mut self, from: NodeId, link: Link) {
        if self.links.len() >= LINKS_MAX {
            let mut links = std::mem::take(&mut self.links);
            links.retain(|id, _| self.knows(*id));
            self.links = links;
        }
        self.links.insert(from, link);
    }

    /// Asks replicas for the votes that clients have reported. The request names an empty log, so
    /// it wins no new vote: a replica that has voted in a higher term rejects it and names that
    /// term.
    pub(super) fn ask_for_reported_votes(&mut self, out: &mut Output) {
        let State::Leader(leadership) = &mut self.state else { return };
        let position = LogPosition { term: None, offset: 0 };
        let kind = MessageKind::RequestVote { term: leadership.term, position, is_forced: false };
        let nodes = std::mem::take(&mut leadership.to_ask);
        leadership.has_asked |= !nodes.is_empty();
        nodes.into_iter().for_each(|to| self.send(to, kind.clone(), out));
    }

    /// Makes a leader campaign again soon, if `term` is above its own in the same generation.
    pub(super) fn on_higher_term(&mut self, term: Term) {
        let State::Leader(leadership) = &mut self.state else { return };
        if term > leadership.term && term.generation == leadership.term.generation {
            self.seen.number = self.seen.number.max(term.number);
            leadership.stale_since.get_or_insert(self.now);
        }
    }

    /// Handles a replica's rejection of the leader's own `term`.
    pub(super) fn confirm_vote(
        &mut self,
        (from, term): (NodeId, Term),
        rejection: Rejection,
        out: &mut Output,
    ) {
        let is_superseded = self.is_superseded();
        let State::Leader(leadership) = &mut self.state else { return };
        let Some(vote) = rejection.voted_term.filter(|vote| *vote > term) else { return };
        if !leadership.has_asked || leadership.term != term {
            return;
        }
        if is_superseded {
            tracing::warn!(node = %from, "this primary was replaced in a later shard generation");
            self.give_way(from, out);
        } else if vote.generation == term.generation {
            leadership.stale_since.get_or_insert(self.now);
        } else {
            leadership.voted_ahead.insert(from, rejection.is_intact);
        }
    }
}
