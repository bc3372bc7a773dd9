//! The catch-up before a forced election.
//!
//! While the leader takes writes, a replica that starts a campaign falls behind the members that
//! still replicate, and they reject it. So it first asks them to pause their replication, and
//! campaigns once it has reached their log positions. This changes only when it campaigns: it then
//! needs the same votes as any candidate.

use std::collections::{BTreeMap, BTreeSet};

use super::{Member, Output, State};
use crate::base::{Millis, NodeId};
use crate::shard::{JointMembership, LogPosition, MessageKind, Term};

/// A replica that has not caught up within this time campaigns anyway.
const CATCH_UP_TIMEOUT: Millis = Millis(600);
const REQUEST_INTERVAL: Millis = Millis(50);
/// How long a member pauses its replication, unless a vote request arrives first.
const PAUSE: Millis = Millis(1200);
/// The link closes asynchronously, so a member reports its log position only after this time.
const DISCONNECT_TIME: Millis = Millis(30);
/// How long a leader lets a forced candidate proceed before it campaigns against that candidate.
const LEADER_BACKOFF: Millis = Millis(2000);

/// The state of a replica that catches up before it campaigns.
#[derive(Clone, Debug)]
pub(super) struct CatchUp {
    /// The term in which the replica replicates.
    term: Term,
    started_at: Millis,
    asked_at: Option<Millis>,
    /// The log positions at which other members have paused.
    positions: BTreeMap<NodeId, LogPosition>,
}

/// A member's pause of the replication from the leader of `term`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pause {
    term: Term,
    since: Millis,
}

/// The side of the replica that will campaign.
impl Member {
    /// Starts a catch-up, if this node may campaign and a live leader may be taking writes.
    /// Returns whether a catch-up is under way.
    pub(super) fn start_catch_up(&mut self) -> bool {
        let (State::Follower { term, .. }, Some(entry)) = (&self.state, &self.entry) else {
            return false;
        };
        let (term, lists) = (*term, &entry.lists);
        let mut replicas = lists.members();
        replicas.retain(|id| *id != term.leader && !self.has_failed(*id));
        let is_useful = self.environment.has_primary
            && !lists.is_off()
            && !lists.has_quorum(&BTreeSet::from([self.me]))
            && lists.has_quorum(&replicas);
        let may_start = self.version >= 2 && self.now >= self.backoff_until;
        // After a leadership transfer, this node is known to be the most up to date.
        if is_useful && may_start && !self.has_pending_transfer {
            let (started_at, positions) = (self.now, BTreeMap::new());
            self.catch_up.get_or_insert(CatchUp { term, started_at, asked_at: None, positions });
        }
        self.catch_up.is_some()
    }

    /// Takes the next step of a catch-up: give up, campaign, or ask the members to pause.
    pub(super) fn advance_catch_up(&mut self, end: u64, out: &mut Output) {
        let Some(mut catch_up) = self.catch_up.take() else { return };
        let (now, term) = (self.now, catch_up.term);
        let is_following = matches!(self.state, State::Follower { term: it, .. } if it == term);
        let is_current = is_following
            && !self.environment.is_primary
            && (catch_up.started_at..catch_up.started_at + PAUSE).contains(&now);
        let Some(lists) = self.own_lists().filter(|_| is_current) else { return };
        let mine = self.log_position(end);
        let reached = catch_up.positions.iter().filter(|(_, position)| **position <= mine);
        let voters = reached.map(|(id, _)| *id).chain(self.is_intact.then_some(self.me)).collect();
        let has_caught_up = lists.has_quorum(&voters);
        if has_caught_up || now.since(catch_up.started_at) >= CATCH_UP_TIMEOUT {
            self.start_election(now, end, true, out);
            if let State::Candidate(candidacy) = &mut self.state {
                candidacy.has_caught_up = has_caught_up;
            }
            return;
        }
        if catch_up.asked_at.is_none_or(|asked_at| now.since(asked_at) >= REQUEST_INTERVAL) {
            catch_up.asked_at = Some(now);
            let others = lists.members().into_iter().filter(|id| *id != self.me);
            others.for_each(|to| self.send(to, MessageKind::Pause { term }, out));
        }
        self.catch_up = Some(catch_up);
    }

    /// The member lists of the latest entry, if that entry is of this node's group. A node that has
    /// just left a group may still have received one of its entries.
    pub(super) fn own_lists(&self) -> Option<&JointMembership> {
        let entry = self.entry.as_ref().filter(|it| !self.is_between_shards && self.is_own(it));
        entry.map(|entry| &entry.lists)
    }

    /// Records the log position at which another member has paused.
    pub(super) fn on_paused(&mut self, from: NodeId, term: Term, position: LogPosition) {
        if let Some(catch_up) = self.catch_up.as_mut().filter(|it| it.term == term) {
            catch_up.positions.insert(from, position);
        }
    }
}

/// The side of the other members.
impl Member {
    /// Handles a request to pause. Returns this node's log position, once it has stopped advancing.
    pub(super) fn pause(&mut self, term: Term, end: u64, out: &mut Output) -> Option<LogPosition> {
        if self.version < 2 || !self.is_intact || self.hard_state.voted_term != Some(term) {
            return None;
        }
        let is_final = if self.environment.is_primary {
            !self.environment.is_ready // it has paused writes for a manual failover
        } else {
            if !self.is_paused(term) && matches!(self.state, State::Follower { .. }) {
                tracing::info!("pausing replication, so that a failover candidate can catch up");
                self.pause = Some(Pause { term, since: self.now });
                self.stop(out);
            }
            self.is_paused(term)
                && self.pause.is_some_and(|it| self.now.since(it.since) >= DISCONNECT_TIME)
        };
        is_final.then(|| self.log_position(end))
    }

    /// Whether this member does not replicate from the leader of `term` at present.
    pub(super) fn is_paused(&self, term: Term) -> bool {
        self.pause
            .is_some_and(|it| it.term == term && (it.since..it.since + PAUSE).contains(&self.now))
    }

    /// Records that this node has rejected a forced candidate. A paused member resumes. A leader
    /// that is merely ahead in its own term holds off its next campaign, since the other members
    /// may be electing the candidate.
    pub(super) fn on_forced_candidate_rejected(&mut self, term: Term, position: LogPosition) {
        self.pause = None;
        if self.leader_term().is_some_and(|own| own < term && position.term == Some(own)) {
            self.backoff_until = self.now + LEADER_BACKOFF;
        }
    }
}
