//! The primary's side of the shard handshake (`REPLCONF shard-member`).
//!
//! The replica sends its node ID and the highest term in which it has voted. A higher term than the
//! leader's forces an election, and any client that may replicate can send any ID and term. So the
//! leader does not act on such a report from an untrusted client. It asks the named replica with a
//! shard message, which only the cluster bus or a sentinel delivers, and only to a node that it
//! knows.

use super::leader::Link;
use super::{Member, Output, State};
use crate::base::{Millis, NodeId};
use crate::shard::{LogPosition, ShardMessage, Term};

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

/// The primary's reply to a replica's `REPLCONF shard-member`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandshakeReply {
    /// The primary leads this term, and its log ends at this offset.
    Leads(Term, u64),
    /// The primary's durability guarantee is off. The value is its voted term.
    GuaranteeOff(Option<Term>),
}

impl HandshakeReply {
    /// The term in which the link is opened.
    #[must_use]
    pub fn term(self) -> Option<Term> {
        match self {
            HandshakeReply::Leads(term, _) => Some(term),
            HandshakeReply::GuaranteeOff(_) => None,
        }
    }
}

impl Member {
    /// Handles a replica's handshake. A client `is_trusted` if it may change this node's role
    /// anyway. `end` is the log's end offset. Returns `None` while it is not known whether this
    /// node leads.
    pub fn on_handshake(
        &mut self,
        now: Millis,
        (from, vote): (NodeId, Option<Term>),
        is_trusted: bool,
        end: u64,
    ) -> Option<HandshakeReply> {
        let (credible, is_known) = (self.credible(now, vote), self.knows(from));
        if is_trusted
            && let State::Leader(leadership) = &mut self.state
            && let Some(vote) = credible.filter(|vote| *vote > leadership.term)
        {
            self.seen = self.seen.max(vote.number);
            leadership.stale_since.get_or_insert(now);
            return None;
        }
        let term = match &mut self.state {
            State::Leader(leadership) if vote > Some(leadership.term) => {
                if is_known || leadership.to_ask.len() < UNKNOWN_MAX {
                    leadership.to_ask.insert(from);
                }
                return None;
            }
            State::Leader(leadership) => Some(leadership.term),
            _ => {
                // Without a leader the report forces nothing: the next term is merely higher.
                self.seen = self.seen.max(credible.map_or(0, |vote| vote.number));
                if self.hard_state.requires_quorum {
                    return None;
                }
                // The guarantee was ended here, which holds whichever replica campaigned meanwhile.
                // A node that has only lost its saved state lacks that entry, and is not trusted.
                if self.entry.as_ref().is_some_and(|entry| entry.lists.is_off()) {
                    self.hard_state.voted_term = self.hard_state.voted_term.max(credible);
                }
                None
            }
        };
        self.link(from, Link::new(term, end));
        let off = HandshakeReply::GuaranteeOff(self.hard_state.voted_term);
        Some(term.map_or(off, |term| HandshakeReply::Leads(term, end)))
    }

    /// The reported vote, if elections can have reached its term.
    fn credible(&self, now: Millis, vote: Option<Term>) -> Option<Term> {
        let highest = self.seen.max(now.0.saturating_add(REPORTED_TERM_SLACK));
        vote.filter(|vote| vote.number <= highest)
    }

    /// Whether the cluster, the sentinels or the member list name this node as part of the shard.
    fn knows(&self, id: NodeId) -> bool {
        self.environment.peers.iter().any(|peer| peer.id == id)
            || self.environment.electable.contains(&id)
            || self.entry.as_ref().is_some_and(|entry| entry.lists.members().contains(&id))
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
        let message =
            ShardMessage::RequestVote { term: leadership.term, position, is_forced: false };
        for to in std::mem::take(&mut leadership.to_ask) {
            leadership.has_asked = true;
            out.messages.push((to, message.clone()));
        }
    }

    /// A replica has rejected a request for `term`; `vote` is the highest term it has voted in.
    pub(super) fn confirm_vote(&mut self, now: Millis, term: Term, vote: Option<Term>) {
        if let State::Leader(leadership) = &mut self.state
            && leadership.has_asked
            && leadership.term == term
            && vote > Some(term)
        {
            leadership.stale_since.get_or_insert(now);
        }
    }
}
