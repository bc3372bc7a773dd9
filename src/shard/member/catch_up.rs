//! The catch-up before a forced election.
//!
//! While the leader takes writes, a replica that starts a campaign falls behind the members that
//! still replicate, and they reject it. So it first asks them to pause their replication, and
//! campaigns once it has reached their log positions. This changes only when it campaigns: it then
//! needs the same votes as any candidate.

use std::collections::BTreeMap;

use crate::base::{Millis, NodeId};
use crate::shard::{LogPosition, MessageKind, Term};

/// A replica that has not caught up within this time campaigns anyway.
const CATCH_UP_TIMEOUT: Millis = Millis(600);
const REQUEST_INTERVAL: Millis = Millis(50);
/// How long a member pauses its replication, unless a vote request arrives first.
const PAUSE: Millis = Millis(1200);
/// The link closes asynchronously, so a member reports its log position only after this time.
const DISCONNECT_TIME: Millis = Millis(30);

/// The state of a replica that catches up before it campaigns.
#[derive(Clone, Debug, Hash)]
pub(super) struct CatchUp {
    /// The term in which the replica replicates.
    term: Term,
    started_at: Millis,
    asked_at: Option<Millis>,
    /// The log positions at which other members have paused.
    positions: BTreeMap<NodeId, LogPosition>,
}

impl CatchUp {
    pub fn new(term: Term, now: Millis) -> CatchUp {
        CatchUp { term, started_at: now, asked_at: None, positions: BTreeMap::new() }
    }

    /// Whether the catch-up is in `term`, and the other members may still be paused for it.
    pub fn is_current(&self, term: Term, now: Millis) -> bool {
        self.term == term && (self.started_at..self.started_at + PAUSE).contains(&now)
    }

    pub fn has_timed_out(&self, now: Millis) -> bool {
        now.since(self.started_at) >= CATCH_UP_TIMEOUT
    }

    /// The members that have paused at or before `position`.
    pub fn reached(&self, position: LogPosition) -> impl Iterator<Item = NodeId> {
        self.positions.iter().filter(move |(_, it)| **it <= position).map(|(id, _)| *id)
    }

    /// The request to pause, if it is time to repeat it.
    pub fn next_request(&mut self, now: Millis) -> Option<MessageKind> {
        self.asked_at.is_none_or(|asked_at| now.since(asked_at) >= REQUEST_INTERVAL).then(|| {
            self.asked_at = Some(now);
            MessageKind::Pause { term: self.term }
        })
    }

    /// Records the log position at which another member has paused.
    pub fn on_paused(&mut self, from: NodeId, term: Term, position: LogPosition) {
        if self.term == term {
            self.positions.insert(from, position);
        }
    }
}

/// A member's latest pause for another member's catch-up: the term in which it replicated, and when
/// it stopped.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(super) struct Pause(Option<(Term, Millis)>);

impl Pause {
    pub fn begin(term: Term, now: Millis) -> Pause {
        Pause(Some((term, now)))
    }

    /// Whether the member is currently pausing its replication from the leader of `term`.
    pub fn holds(self, term: Term, now: Millis) -> bool {
        self.0.is_some_and(|(own, since)| own == term && (since..since + PAUSE).contains(&now))
    }

    /// Whether the pause is in effect, and the member's log has stopped advancing.
    pub fn has_settled(self, term: Term, now: Millis) -> bool {
        self.holds(term, now) && self.0.is_some_and(|(_, it)| now.since(it) >= DISCONNECT_TIME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_is_repeated_once_in_each_interval() {
        let term = Term::new(1, "a".repeat(40).parse().expect("an ID"));
        let mut catch_up = CatchUp::new(term, Millis::ZERO);
        let asks = [0, 49, 50, 51].map(|now| catch_up.next_request(Millis(now)).is_some());
        assert_eq!(asks, [true, false, true, false]);
    }
}
