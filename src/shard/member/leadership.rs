//! The state that a member has only while it leads a term.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::{Millis, NodeId};
use crate::shard::Term;

/// A leader's state for its term.
#[derive(Clone, Debug, Hash)]
pub(super) struct Leadership {
    pub term: Term,
    /// The offset just after the membership entry that started the term, or that turned the
    /// guarantee on in this term.
    pub first_entry_end: Option<u64>,
    /// The offset just after the latest membership entry.
    pub last_entry_end: Option<u64>,
    /// The offset just after this term's first entry that names the group.
    pub proposal_end: Option<u64>,
    /// When the leader learned that a replica has voted in a higher term.
    pub stale_since: Option<Millis>,
    /// The guarantee was off before this term.
    pub is_first: bool,
    /// Replicas in whose name a client has reported a vote in a higher term. The next tick asks
    /// them.
    pub to_ask: BTreeSet<NodeId>,
    /// The leader has asked a replica for its vote since the election.
    pub has_asked: bool,
    /// Replicas that cannot connect, because they have voted in a generation that never started,
    /// and whether each is intact.
    pub voted_ahead: BTreeMap<NodeId, bool>,
    pub leavers: BTreeMap<NodeId, Leaver>,
}

/// A leader's record of a replica that wants to leave.
#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Leaver {
    pub request: u64,
    /// An operator moves the replica.
    pub is_forced: bool,
    pub repeated_at: Millis,
    /// The offset just after an entry that the leader appended when the request arrived. Its commit
    /// shows that no later term had won by then.
    pub confirmed_at: u64,
}

impl Leadership {
    pub fn new(term: Term, is_first: bool) -> Leadership {
        Leadership {
            term,
            first_entry_end: None,
            last_entry_end: None,
            proposal_end: None,
            stale_since: None,
            is_first,
            to_ask: BTreeSet::new(),
            has_asked: false,
            voted_ahead: BTreeMap::new(),
            leavers: BTreeMap::new(),
        }
    }

    /// All timestamps.
    pub fn times(&mut self) -> impl Iterator<Item = &mut Millis> {
        let requests = self.leavers.values_mut().map(|leaver| &mut leaver.repeated_at);
        requests.chain(&mut self.stale_since)
    }
}
