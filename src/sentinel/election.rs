//! Leader election: the sentinels choose the one that performs a failover, by a majority of votes
//! in one epoch.
//!
//! All groups share one current epoch, but votes are per group, as terms are in Raft. A sentinel
//! therefore grants a vote even if elections in other groups have moved the current epoch on.
//! `redis-sentinel` refuses such a request; the candidate then tries again in a new epoch.
//!
//! A candidate repeats its request every ask period until its failover ends. The others treat these
//! requests as its heartbeat, and start no election of their own while they arrive.

use std::collections::BTreeMap;

use super::address::Address;
use super::context::{Context, EPOCH_MAX};
use super::event::Level;
use super::group::Group;
use super::instance::{Instance, InstanceId, Kind};
use super::links::ReplyKind;
use super::selection::select_replica;
use crate::base::id::ID_TEXT_LEN;
use crate::base::{Epoch, Millis};
use crate::resp::Value;

/// Maximum random delay before an election, in milliseconds. It makes split votes rare.
const DESYNC_MAX: u64 = 1000;

/// Another sentinel's report expires after this many ask periods.
const REPORT_PERIODS: u64 = 5;
/// Ask periods without a request or a reply after which another sentinel counts as silent.
const SILENT_PERIODS: u64 = 3;
/// The number of consecutive lost elections at which exponential backoff starts.
const QUICK_RETRIES: u32 = 20;

/// A peer can raise the epoch to this value with one message, and beyond it only by `EPOCH_STEP`
/// for each message. Using up the epochs that remain would take 2^41 messages.
const EPOCH_JUMP_MAX: Epoch = Epoch(1 << 62);
const EPOCH_STEP: u64 = 1 << 20;

fn silence_limit(cx: &Context) -> Millis {
    Millis(cx.timing.ask_period.0.saturating_mul(SILENT_PERIODS)) + cx.stall
}

/// This sentinel's part in the elections of one group.
#[derive(Clone, Debug, Default)]
pub(super) struct Election {
    /// The candidate of this sentinel's latest vote. Unknown after a restart.
    leader: Option<String>,
    /// The epoch of that vote. A sentinel votes once in each epoch.
    leader_epoch: Epoch,
    /// When this sentinel may try to replace the primary again.
    not_before: Option<Millis>,
    /// When another sentinel was last seen campaigning or leading a failover.
    rival_seen: Option<Millis>,
    /// Elections that this sentinel has lost in a row.
    lost_elections: u32,
}

impl Election {
    /// The state of a sentinel that may have voted in `epoch`, and knows nothing else.
    pub fn after(epoch: Epoch) -> Election {
        Election { leader_epoch: epoch, ..Election::default() }
    }

    pub fn leader_epoch(&self) -> Epoch {
        self.leader_epoch
    }

    /// Records that this sentinel is a candidate itself.
    pub fn forget_rival(&mut self) {
        self.rival_seen = None;
    }

    /// Records that this sentinel has won, or that no election is needed.
    pub fn end_retries(&mut self) {
        self.lost_elections = 0;
    }

    /// Allows the next attempt at once.
    pub fn end_delay(&mut self) {
        self.not_before = None;
    }
}

/// A sentinel's answer to IS-MASTER-DOWN-BY-ADDR.
#[derive(Debug, Default)]
pub(super) struct Verdict {
    pub is_down: bool,
    /// The latest vote, if one was requested.
    pub leader: Option<String>,
    pub leader_epoch: Epoch,
}

/// Reports on the primary at an address, and handles a candidate's request for a vote.
///
/// The request does not name a group. If several groups have their primary at that address,
/// the vote is given in all of them or in none.
pub(super) fn verdict<'a>(
    cx: &mut Context,
    groups: impl Iterator<Item = &'a mut Group>,
    primary: &Address,
    request: Option<(&str, Epoch)>,
) -> Verdict {
    let mut groups: Vec<&mut Group> =
        groups.filter(|group| cx.names.was_same(&group.primary().address, primary)).collect();
    let is_current = |group: &&mut Group| cx.names.is_same(&group.primary().address, primary);
    if groups.iter().any(is_current) {
        groups.retain(is_current);
    }
    let is_down = cx.tilt_since.is_none() && groups.iter().any(|it| it.primary().is_down());
    let Some((candidate, epoch)) = request else {
        return Verdict { is_down, ..Verdict::default() };
    };
    let may_vote = groups.iter().all(|group| group.may_vote_in(epoch));
    for group in &mut groups {
        if group.adopt(cx, epoch) && may_vote {
            group.vote(cx, candidate, epoch);
        }
        if epoch == group.election.leader_epoch && epoch > group.config_epoch {
            group.election.rival_seen = Some(cx.now);
        }
    }
    let latest = groups.iter().max_by_key(|group| group.election.leader_epoch);
    let (leader, leader_epoch) = latest
        .map(|group| (group.election.leader.clone(), group.election.leader_epoch))
        .unwrap_or_default();
    Verdict { is_down, leader, leader_epoch }
}

impl Group {
    fn may_vote_in(&self, epoch: Epoch) -> bool {
        epoch > self.election.leader_epoch.max(self.config_epoch)
    }

    /// Casts this sentinel's vote. `epoch` must be later than that of its previous vote.
    pub fn vote(&mut self, cx: &mut Context, candidate: &str, epoch: Epoch) {
        self.election.leader = Some(candidate.to_owned());
        self.election.leader_epoch = epoch;
        cx.save_epoch(epoch);
        self.emit_text(cx, Level::Warning, "+vote-for-leader", format!("{candidate} {epoch}"));
        if candidate != cx.my_id.to_string() {
            self.step_down(cx);
            self.postpone_failover(cx);
        }
    }

    /// Raises the current epoch towards `epoch`. Returns whether it has reached that epoch.
    pub fn adopt(&mut self, cx: &mut Context, epoch: Epoch) -> bool {
        if epoch > cx.epoch && epoch <= EPOCH_MAX {
            cx.epoch = epoch.min(Epoch(cx.epoch.max(EPOCH_JUMP_MAX).0 + EPOCH_STEP));
            cx.save_epoch(cx.epoch);
            let text = cx.epoch.to_string();
            self.emit_text(cx, Level::Warning, "+new-epoch", text);
        }
        epoch <= cx.epoch
    }

    /// Delays this sentinel's next attempt by two failover timeouts, because an attempt is in
    /// progress.
    pub fn postpone_failover(&mut self, cx: &mut Context) {
        self.try_after(cx, Millis(self.options.failover_timeout.0.saturating_mul(2)));
    }

    /// Delays the next attempt until the other sentinels have noticed that this attempt has ended.
    pub fn let_others_try(&mut self, cx: &mut Context) {
        self.try_after(cx, silence_limit(cx) + Millis(DESYNC_MAX));
    }

    /// Allows the next attempt after `pause` plus a random delay.
    pub fn try_after(&mut self, cx: &mut Context, pause: Millis) {
        self.election.not_before = Some(cx.now + pause + Millis(cx.rng.below(DESYNC_MAX)));
    }

    /// The known votes of an epoch, counted by candidate.
    fn votes_in(&self, epoch: Epoch) -> BTreeMap<&str, usize> {
        let mut votes = BTreeMap::new();
        let own = (self.election.leader.as_deref(), self.election.leader_epoch);
        let others = self.of_kind(Kind::Sentinel).map(|other| &other.down_report);
        let others =
            others.map(|down_report| (down_report.leader.as_deref(), down_report.leader_epoch));
        for (leader, voted_in) in others.chain([own]) {
            if let Some(leader) = leader.filter(|_| voted_in == epoch) {
                *votes.entry(leader).or_default() += 1;
            }
        }
        votes
    }

    fn votes_needed(&self) -> usize {
        self.majority().max(self.quorum as usize)
    }

    /// The winner of an epoch: the sentinel whose votes reach both a majority and the quorum.
    pub fn leader_of(&self, epoch: Epoch) -> Option<&str> {
        let mut votes = self.votes_in(epoch).into_iter();
        votes.find(|(_, votes)| *votes >= self.votes_needed()).map(|(leader, _)| leader)
    }

    /// Whether another sentinel has not voted in an epoch, and is expected to.
    fn is_undecided(cx: &Context, other: &Instance, epoch: Epoch) -> bool {
        let down_report = &other.down_report;
        let is_there = cx.links.get(other.link).is_open() && !other.is_down();
        is_there && down_report.leader_epoch < epoch && down_report.answered_election < epoch
    }

    fn undecided(&self, cx: &Context, epoch: Epoch) -> usize {
        self.of_kind(Kind::Sentinel).filter(|other| Group::is_undecided(cx, other, epoch)).count()
    }

    /// Whether enough sentinels have answered this candidate to show that it cannot win.
    pub fn has_lost(&self, cx: &Context, epoch: Epoch) -> bool {
        let own = self.votes_in(epoch).get(&*cx.my_id.to_string()).copied().unwrap_or(0);
        let others = self.of_kind(Kind::Sentinel);
        let answers = others.filter(|other| other.down_report.answered_election >= epoch).count();
        let needed = self.votes_needed();
        1 + answers >= needed && own + self.undecided(cx, epoch) < needed
    }

    /// The latest epoch in which any sentinel is known to have voted for this group.
    fn latest_election(&self) -> Epoch {
        let others = self.of_kind(Kind::Sentinel).map(|other| other.down_report.leader_epoch);
        others.fold(self.election.leader_epoch, Epoch::max)
    }

    /// Whether another sentinel has won the latest election, or still can.
    fn can_rival_win(&self, cx: &Context) -> bool {
        let epoch = self.latest_election();
        let mut votes = self.votes_in(epoch);
        votes.remove(&*cx.my_id.to_string());
        let undecided = self.undecided(cx, epoch) + usize::from(self.election.leader_epoch < epoch);
        // A candidate has voted for itself, even if it can no longer report that vote.
        let has_unseen_vote = |candidate: &str| {
            let rival = self.sentinel(candidate).map(|id| self.get(id));
            rival.is_some_and(|it| {
                it.down_report.leader_epoch < epoch && !Group::is_undecided(cx, it, epoch)
            })
        };
        votes.into_iter().any(|(candidate, votes)| {
            votes + usize::from(has_unseen_vote(candidate)) + undecided >= self.votes_needed()
        })
    }

    /// Whether the latest election is a split vote: enough votes are in, but no candidate can win.
    fn is_split(&self, cx: &Context) -> bool {
        let votes: usize = self.votes_in(self.latest_election()).values().sum();
        let has_leader = self.leader_of(self.latest_election()).is_some();
        votes >= self.votes_needed() && !has_leader && !self.can_rival_win(cx)
    }

    /// Schedules the next attempt after this sentinel has not been elected.
    pub fn retry_election(&mut self, cx: &mut Context) {
        self.election.lost_elections = self.election.lost_elections.saturating_add(1);
        self.election.rival_seen = self.can_rival_win(cx).then_some(cx.now);
        if self.election.rival_seen.is_some() {
            return self.postpone_failover(cx);
        }
        let backoff = match self.election.lost_elections.checked_sub(QUICK_RETRIES) {
            Some(doublings) => Millis::from_secs(1 << doublings.min(5)),
            None => Millis::ZERO,
        };
        self.try_after(cx, backoff);
    }

    /// Whether this sentinel may start an election now. It stops waiting for another candidate
    /// that has lost or has gone silent.
    pub fn may_campaign(&mut self, cx: &mut Context) -> bool {
        if let Some(seen) = self.election.rival_seen {
            // Keep waiting if no replica can be promoted, or each sentinel in turn would win an
            // election and abort.
            let is_gone = cx.now.since(seen) > silence_limit(cx)
                && (self.odown_since.is_none() || select_replica(self, cx).is_some());
            if is_gone || self.is_split(cx) {
                let soon = cx.now + Millis(cx.rng.below(DESYNC_MAX));
                (self.election.rival_seen, self.election.not_before) =
                    (None, self.election.not_before.min(Some(soon)));
            }
        }
        // A minority does not retry. When its partition ends, it must first check the primary
        // again.
        if self.election.lost_elections > 0 && self.odown_since.is_some() && !self.has_voters(cx) {
            self.election.not_before =
                self.election.not_before.max(Some(cx.now + silence_limit(cx)));
        }
        self.election.not_before.is_none_or(|at| cx.now >= at)
    }

    /// Whether the sentinels that reply and name the same primary are enough to elect a leader.
    fn has_voters(&self, cx: &Context) -> bool {
        let is_voter = |other: &&Instance| {
            let replies =
                other.down_report.at.is_some_and(|at| cx.now.since(at) <= silence_limit(cx));
            replies && !self.disagrees(cx, other)
        };
        1 + self.of_kind(Kind::Sentinel).filter(is_voter).count() >= self.votes_needed()
    }

    /// A majority of all known sentinels, including this one and those that are down.
    pub fn majority(&self) -> usize {
        let all = self.of_kind(Kind::Sentinel).count() + 1;
        all / 2 + 1
    }

    /// Asks the other sentinels whether the primary is down. During this sentinel's failover, the
    /// same request asks for their votes.
    pub fn ask_others(&mut self, cx: &mut Context, at_once: bool) {
        let now = cx.now;
        let period = cx.timing.ask_period;
        let lifetime = Millis(period.0.saturating_mul(REPORT_PERIODS));
        let election = self.failover.as_ref().map(|failover| failover.epoch);
        let is_wanted = self.primary().is_down() || self.is_campaigning();
        for id in self.ids(Kind::Sentinel) {
            let other = self.get_mut(id);
            let link = other.link;
            let down_report = &mut other.down_report;
            let age = down_report.at.map(|at| now.since(at));
            if age.is_some_and(|age| age > lifetime) {
                down_report.is_down = false;
                down_report.leader = None;
            }
            if !is_wanted {
                continue;
            }
            let connection = cx.links.get(link).connection();
            let is_asked =
                down_report.pending_on == connection || age.is_some_and(|age| age < period);
            if (at_once || !is_asked) && self.request_down_report(cx, id, election) {
                self.get_mut(id).down_report.pending_on = connection;
            }
        }
    }

    fn request_down_report(
        &self,
        cx: &mut Context,
        id: InstanceId,
        election: Option<Epoch>,
    ) -> bool {
        let (epoch, candidate) = match election {
            Some(epoch) => (epoch, cx.my_id.to_string()),
            // No vote is ever given in epoch 0: this request only reads the latest vote.
            None if self.election.rival_seen.is_some() => (Epoch(0), cx.my_id.to_string()),
            None => (cx.epoch, "*".to_owned()),
        };
        let primary = &self.primary().address;
        let host = cx.shown(primary);
        let port = primary.port.to_string();
        let epoch = epoch.to_string();
        let command = ["SENTINEL", "is-master-down-by-addr", &host, &port, &epoch, &candidate];
        let group = self.name.clone();
        let reply_kind = ReplyKind::DownReport { group, primary: self.primary, election };
        cx.say(self.get(id).link, reply_kind, &command.map(str::as_bytes))
    }

    /// Handles another sentinel's reply about the primary, and to the vote request in `election`.
    pub fn on_down_report(
        &mut self,
        cx: &mut Context,
        id: InstanceId,
        election: Option<Epoch>,
        reply: &Value,
    ) {
        let Some([Value::Int(is_down), leader, Value::Int(epoch)]) = reply.items() else { return };
        let leader = leader.text().filter(|text| text.len() <= ID_TEXT_LEN);
        let Some(leader) = leader.and_then(|text| std::str::from_utf8(text).ok()) else { return };
        let epoch = Epoch(u64::try_from(*epoch).unwrap_or(0));
        let is_plausible = self.adopt(cx, epoch);
        let down_report = &mut self.get_mut(id).down_report;
        down_report.at = Some(cx.now);
        down_report.is_down = *is_down == 1;
        down_report.answered_election = election.unwrap_or(down_report.answered_election);
        if leader != "*" && is_plausible {
            down_report.leader = Some(leader.to_owned());
            down_report.leader_epoch = epoch;
        }
        self.advance(cx);
    }
}
