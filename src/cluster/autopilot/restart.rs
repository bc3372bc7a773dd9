//! `autopilot-give-up-lost` on a single shard: an empty restart, if the shard cannot elect a
//! primary because its members have lost their data. `shard/member/restart.rs` has their side.
//!
//! Such a shard has no coordinator. So every node runs this plan, and the candidate for the new
//! term sends the steps.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::poll::Poll;
use super::reason::Reason;
use super::status::{Entry, Membership, Status};
use super::step::{Plan, Step};
use super::verdict::{State, Verdict};
use crate::base::{Millis, NodeId};
use crate::cluster::survival::ShardQuorum;
use crate::shard::Term;

const CAUSE: &str = "the shard cannot elect a primary, because its members have lost their data";

/// An answering node of the shard.
#[derive(Clone, Copy)]
struct Voter<'a> {
    node: &'a Status,
    state: &'a Membership,
}

impl Voter<'_> {
    /// The generation of the node's latest vote.
    fn generation(&self) -> u64 {
        self.state.vote.map_or(0, |vote| vote.generation)
    }
}

/// A shard that has lost its election quorum, and may restart empty.
pub(super) struct LostQuorum<'a> {
    group: &'a str,
    /// Invariant: they are enough for a write.
    voters: Vec<Voter<'a>>,
    /// The known nodes that do not answer. Invariant: they are too few for a write.
    absent: BTreeMap<NodeId, &'a Entry>,
}

impl<'a> LostQuorum<'a> {
    /// `None` if the shard can recover with its keys, or if only an operator can help.
    pub fn of(poll: &'a Poll) -> Option<Self> {
        let in_shard = poll.all().filter(|node| node.is_in_shard_with_slots());
        let groups: BTreeSet<_> = in_shard.filter_map(Status::group).collect();
        let group = groups.first().copied().filter(|_| groups.len() == 1)?;
        let is_voter = |node: &&Status| match node.group() {
            Some(own) => own == group,
            None => node.is_in_shard_with_slots(),
        };
        let voter = |node: &'a Status| Some(Voter { node, state: node.membership.as_ref()? });
        let voters = poll.all().filter(is_voter).map(voter).collect::<Option<_>>()?;
        // The member list is lost with the data, so any known node may be a member.
        let known = poll.all().flat_map(Status::entries);
        let absent = known.filter(|it| poll.get(it.id).is_none()).map(|it| (it.id, it)).collect();
        let shard = LostQuorum { group, voters, absent };
        (shard.may_restart(poll) && !shard.has_leader() && !shard.can_elect()).then_some(shard)
    }

    fn may_restart(&self, poll: &Poll) -> bool {
        let agrees = |Voter { node, .. }: &Voter<'_>| {
            let members = self.voters.len() + self.absent.len();
            let quorum = ShardQuorum { members, acks: node.local.replicas_to_ack as usize };
            node.local.deployment().restarts_empty() && quorum.may_restart_empty(self.voters.len())
        };
        // The rules of `founding` restart a shard that has only its first slot.
        let is_formed = poll.all().any(|node| node.owned_slot_count() > 1);
        is_formed
            && self.voters.iter().all(agrees)
            && !poll.all().any(|node| node.local.is_paused)
            && !self.absent.keys().any(|id| poll.reaches(*id))
    }

    /// The latest generation in which a node has voted. That node follows no earlier leader, so a
    /// restart that has begun must be finished, unless [the others can replace
    /// it](Self::lacks_one).
    fn generation(&self) -> u64 {
        self.voters.iter().map(Voter::generation).max().unwrap_or(0)
    }

    /// Whether a primary has its votes, or needs none after an operator's GIVE-UP-DATA.
    fn has_leader(&self) -> bool {
        let is_current =
            |it: &Voter<'_>| it.state.group.is_none() || it.generation() == self.generation();
        let can_replace = |leader: &Voter<'_>| {
            let ahead = self.voters.iter().filter(|it| it.generation() > leader.generation());
            self.lacks_one(leader.state, ahead.count())
        };
        self.voters.iter().any(|it| it.state.is_elected && (is_current(it) || can_replace(it)))
    }

    /// Whether the members can start a generation without the `lacking` nodes, which have voted for
    /// a restart. That takes the vote of each other member, so a second loss may block it for good.
    fn lacks_one(&self, Membership { listed, needed, .. }: &Membership, lacking: usize) -> bool {
        lacking <= 1
            && listed.len() > needed + 1
            && !listed.iter().any(|id| self.absent.contains_key(id))
    }

    fn intact(&self) -> impl Iterator<Item = &Voter<'a>> {
        self.voters.iter().filter(|voter| voter.state.is_intact)
    }

    /// Whether the intact nodes are an election quorum, by the latest member list among them.
    fn can_elect(&self) -> bool {
        let latest = self.intact().map(|voter| voter.state).max_by_key(|it| it.log_term);
        latest.is_some_and(|state @ Membership { log_term, listed, needed, .. }| {
            let votes = self.intact().filter(|voter| listed.contains(&voter.node.me.id)).count();
            let quorum = ShardQuorum { members: listed.len(), acks: *needed };
            let can_replace = self.lacks_one(state, listed.len().saturating_sub(votes));
            log_term.is_some_and(|term| term.generation >= self.generation() || can_replace)
                && (listed.is_empty() || votes >= quorum.to_elect())
        })
    }

    /// The next step, or the reason to wait. The shard has been in this state for `lost_for`.
    pub fn plan(&self, me: NodeId, lost_for: Millis, node_timeout: Millis) -> Option<Plan> {
        let (candidate, term) = self.running_restart().or_else(|| self.new_restart())?;
        if let Some(event) = self.awaited_event(lost_for, node_timeout) {
            let reason = format!("{CAUSE}: it restarts empty unless {event}");
            return Some(State::Waiting.because(Reason::Activity(reason)).into());
        }
        let doing =
            format!("{CAUSE}: restarting it empty, with {} as primary", candidate.me.name());
        Some(match self.next_step(candidate, term).filter(|_| candidate.me.id == me) {
            Some((node, step)) => Plan::step(node, step, doing),
            None => Verdict::working(doing).into(),
        })
    }

    /// The event that could still save the keys, while there is time for it.
    fn awaited_event(&self, lost_for: Millis, node_timeout: Millis) -> Option<String> {
        if let Some(absent) = self.absent.values().next() {
            let has_time = lost_for.0 / 2 < node_timeout.0;
            return has_time.then(|| format!("{} returns with the keys", absent.name()));
        }
        // Recovering members may vote for an intact one that has all that they have lost.
        let holder = self.intact().next().filter(|_| lost_for < node_timeout)?;
        Some(format!("{} is elected", holder.node.me.name()))
    }

    /// The candidate and the term of a restart that has begun, and that all voters can still join.
    fn running_restart(&self) -> Option<(&'a Status, Term)> {
        let can_join = |it: &Voter<'_>, term: Term| {
            it.state.vote == Some(term) || it.generation() < term.generation
        };
        self.voters.iter().find_map(|candidate| {
            let term = candidate.state.pending_restart?;
            self.voters.iter().all(|it| can_join(it, term)).then_some((candidate.node, term))
        })
    }

    /// The candidate and the term of a new restart. The candidate's function libraries and queues
    /// become the shard's. A replica is preferred, because a restarted primary has marked itself as
    /// failing.
    fn new_restart(&self) -> Option<(&'a Status, Term)> {
        let able = self.voters.iter().filter(|it| !it.node.refuses_failover);
        let best = able.max_by_key(|Voter { node, state }| {
            let has_functions = node.local.functions != 0;
            let is_member = state.group.is_some();
            (
                has_functions,
                node.local.kept_bytes > 0,
                is_member,
                state.log_term,
                node.me.is_replica,
                Reverse(node.me.id),
            )
        })?;
        let votes = self.voters.iter().filter_map(|voter| voter.state.vote);
        let term = Term {
            generation: self.generation().saturating_add(1),
            number: votes.map(|vote| vote.number).max().unwrap_or(0).saturating_add(1),
            leader: best.node.me.id,
        };
        Some((best.node, term))
    }

    /// The next step and its node, or `None` while a node has yet to finish an earlier one. The
    /// candidate's vote is saved first: the other votes could otherwise elect its old log.
    fn next_step(&self, candidate: &'a Status, term: Term) -> Option<(&'a Status, Step)> {
        let mut voters = self.voters.clone();
        voters.sort_by_key(|voter| voter.node.me.id != term.leader);
        for Voter { node, state } in &voters {
            if state.vote != Some(term) {
                let step = Step::DiscardData { group: self.group.to_owned(), term };
                return (!node.local.is_loading).then_some((*node, step));
            }
            if !state.is_saved || node.may_have_keys() {
                return None;
            }
        }
        let is_in_shard =
            |id: &NodeId| candidate.entry(*id).is_some_and(|it| it.is_replica || it.has_slots());
        let absent = self.absent.keys().copied().filter(is_in_shard).collect();
        let voters = voters.iter().map(|voter| voter.node.me.id).collect();
        Some((candidate, Step::RestartEmpty { term, voters, absent }))
    }
}
