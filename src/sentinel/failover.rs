//! The failover state machine, from the election to the reconfiguration of the last replica.

use super::context::{Context, EPOCH_MAX, SimulatedCrash};
use super::event::Level;
use super::group::Group;
use super::instance::{Instance, InstanceId, Kind, Reconf};
use super::links::ReplyKind;
use super::selection::{select_replica, waits_for_reports};
use super::shard_votes::Candidate;
use crate::base::{Epoch, Millis};

/// How long replica selection waits for fresh INFO from the replicas.
const REPORT_TIMEOUT: Millis = Millis::from_secs(1);
/// How long a failover waits for shard votes before it logs what is missing, and the pause before a
/// failover that got none is retried.
const SHARD_VOTES_WARN_AFTER: Millis = Millis::from_secs(1);
const SHARD_VOTES_RETRY_AFTER: Millis = Millis::from_secs(1);
/// With `min-replicas-to-ack`: the timeout for each of selection, promotion and reconfiguration.
/// This sentinel cannot repair the group during these steps.
const MEMBER_STEP_TIMEOUT: Millis = Millis::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// Votes are being collected.
    WaitStart,
    SelectReplica,
    SendPromotion,
    WaitPromotion,
    /// The other replicas are being pointed to the promoted one.
    ReconfReplicas,
    UpdateConfig,
}

impl State {
    /// The name that SENTINEL MASTER shows.
    pub fn text(self) -> &'static str {
        match self {
            State::WaitStart => "wait_start",
            State::SelectReplica => "select_slave",
            State::SendPromotion => "send_slaveof_noone",
            State::WaitPromotion => "wait_promotion",
            State::ReconfReplicas => "reconf_slaves",
            State::UpdateConfig => "update_config",
        }
    }
}

/// The reason for an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    PrimaryDown,
    Operator,
    /// Sentinels name different primaries under one config epoch. The winner promotes no replica:
    /// it announces its primary under the epoch of the election.
    Tie,
}

#[derive(Clone, Debug)]
pub(super) struct Failover {
    cause: Cause,
    pub state: State,
    /// When the failover entered its current state.
    since: Millis,
    pub started_at: Millis,
    pub epoch: Epoch,
    /// An operator ordered the failover, so it needs no votes from other sentinels.
    pub is_forced: bool,
    /// The replica to promote. `Some` in the states after `SelectReplica`, and only in those.
    pub chosen: Option<InstanceId>,
    /// The server that is campaigning for the shard votes.
    pub candidate: Option<Candidate>,
    /// `+failover-waits` has been logged.
    is_wait_logged: bool,
    /// The group required shard votes when the failover started.
    needed_shard_votes: bool,
}

impl Failover {
    /// The new primary, once its promotion is confirmed.
    pub fn promoted(&self) -> Option<InstanceId> {
        self.chosen.filter(|_| matches!(self.state, State::ReconfReplicas | State::UpdateConfig))
    }
}

impl Group {
    /// Starts an election if enough sentinels report the primary down, or to break a tie.
    pub fn start_if_needed(&mut self, cx: &mut Context) {
        if self.failover.is_some() || cx.is_unsaved {
            return;
        }
        let cause = match self.odown_since {
            Some(_) => Cause::PrimaryDown,
            None if self.should_break_tie(cx) => Cause::Tie,
            None => {
                self.election.end_retries();
                return;
            }
        };
        if self.may_campaign(cx) {
            self.start(cx, cause);
        }
    }

    /// Starts a failover on an operator's command, without waiting for votes.
    pub fn force_failover(&mut self, cx: &mut Context) {
        self.start(cx, Cause::Operator);
    }

    /// Starts a failover in a new epoch, in which this sentinel votes for itself.
    fn start(&mut self, cx: &mut Context, cause: Cause) {
        if cx.epoch >= EPOCH_MAX {
            return;
        }
        let epoch = cx.epoch.next();
        let is_forced = cause == Cause::Operator;
        self.adopt(cx, epoch);
        let name = if cause == Cause::Tie { "+try-tie-break" } else { "+try-failover" };
        self.emit(cx, Level::Warning, name, self.primary);
        self.election.forget_rival();
        self.forced_epoch = is_forced.then_some(epoch).or(self.forced_epoch);
        self.postpone_failover(cx);
        let state = State::WaitStart;
        let since = cx.now;
        let started_at = cx.now;
        self.failover = Some(Failover {
            cause,
            state,
            since,
            started_at,
            epoch,
            is_forced,
            chosen: None,
            candidate: None,
            is_wait_logged: false,
            needed_shard_votes: self.needs_shard_votes,
        });
        let me = cx.my_id.to_string();
        self.vote(cx, &me, epoch);
        self.ask_others(cx, true);
        for id in self.ids(Kind::Replica) {
            self.run_periodic_tasks(cx, id); // selection needs their current offsets
        }
    }

    /// Advances the failover until it has to wait.
    pub fn proceed(&mut self, cx: &mut Context) {
        while let Some(state) = self.failover.as_ref().map(|failover| failover.state) {
            match state {
                State::WaitStart => self.wait_for_votes(cx),
                // A promotion waits for the outcome of a save; see `abort_unsaved`.
                State::SelectReplica | State::SendPromotion
                    if (cx.must_save || cx.is_unsaved) && self.must_announce_promotion() => {}
                State::SelectReplica => self.choose(cx),
                State::SendPromotion => self.send_promotion(cx),
                State::WaitPromotion => self.wait_for_promotion(cx),
                State::ReconfReplicas => self.reconfigure_replicas(cx),
                State::UpdateConfig => self.end_failover(cx),
            }
            if self.failover.as_ref().is_none_or(|failover| failover.state == state) {
                return;
            }
        }
    }

    fn failover(&self) -> &Failover {
        self.failover.as_ref().expect("a failover is under way")
    }

    fn enter(&mut self, cx: &Context, state: State) {
        let failover = self.failover.as_mut().expect("a failover is under way");
        failover.state = state;
        failover.since = cx.now;
    }

    fn has_waited(&self, cx: &Context, limit: Millis) -> bool {
        cx.now.since(self.failover().since) > limit
    }

    /// Whether the group requires shard votes, or did so when the failover started.
    fn has_guarantee(&self) -> bool {
        self.needs_shard_votes || self.failover().needed_shard_votes
    }

    /// Ends the attempt. With the durability guarantee, the next one may start soon, because shard
    /// votes make an early retry harmless.
    fn abort(&mut self, cx: &mut Context, reason: &'static str) {
        self.emit(cx, Level::Warning, reason, self.primary);
        if self.has_guarantee() {
            self.try_after(cx, SHARD_VOTES_RETRY_AFTER);
        }
        self.failover = None;
    }

    /// Whether this sentinel is collecting votes.
    pub fn is_campaigning(&self) -> bool {
        self.failover.as_ref().is_some_and(|it| it.state == State::WaitStart && !it.is_forced)
    }

    /// Aborts this sentinel's failover in favor of the candidate of a later epoch, unless an
    /// operator ordered the failover or a replica has been chosen already.
    pub fn step_down(&mut self, cx: &mut Context) {
        if self.failover.as_ref().is_some_and(|it| it.chosen.is_none() && !it.is_forced) {
            self.abort(cx, "-failover-abort-not-elected");
        }
    }

    /// Whether other sentinels monitor the group. Unless they learn of a promotion, they promote
    /// another replica, and this sentinel announces only what it has saved.
    pub fn must_announce_promotion(&self) -> bool {
        !self.ids(Kind::Sentinel).is_empty()
    }

    /// Handles a failed save: aborts a failover whose promotion could not be announced.
    pub fn abort_unsaved(&mut self, cx: &mut Context) {
        if !self.must_announce_promotion() {
            return;
        }
        let Some(Failover { state, epoch, is_forced, .. }) = self.failover else { return };
        if matches!(state, State::SelectReplica | State::SendPromotion)
            || (state == State::WaitStart && is_forced)
        {
            self.forced_epoch.take_if(|forced| *forced == epoch);
            self.abort(cx, "-failover-abort-not-elected");
            self.let_others_try(cx);
        }
    }

    /// Handles the restart of a server. If it is the chosen replica, it may have lost its data, so
    /// the failover ends without pointing further servers to it.
    pub fn record_restart_in_failover(&mut self, cx: &mut Context, id: InstanceId) {
        let Some(failover) = self.failover.as_ref().filter(|it| it.chosen == Some(id)) else {
            return;
        };
        if failover.promoted().is_some() {
            self.emit(cx, Level::Warning, "+failover-end", self.primary);
            self.switch(cx, id, false);
        } else {
            self.abort(cx, "-failover-abort-slave-timeout");
            self.try_after(cx, Millis::ZERO);
        }
    }

    fn wait_for_votes(&mut self, cx: &mut Context) {
        let me = cx.my_id.to_string();
        let Failover { cause, epoch, .. } = *self.failover();
        if self.leader_of(epoch) != Some(&me) && cause != Cause::Operator {
            let limit = cx.timing.election_timeout.min(self.options.failover_timeout);
            if self.has_lost(cx, epoch) || self.has_waited(cx, limit) {
                self.abort(cx, "-failover-abort-not-elected");
                self.retry_election(cx);
            }
            return;
        }
        self.election.end_retries();
        self.emit(cx, Level::Warning, "+elected-leader", self.primary);
        if cause == Cause::Tie {
            self.config_epoch = epoch;
            self.failover = None;
            self.election.end_delay();
            cx.save_config();
            return self.broadcast_hello(cx);
        }
        cx.crash_if_wanted(SimulatedCrash::AfterElection);
        self.enter(cx, State::SelectReplica);
        self.emit(cx, Level::Warning, "+failover-state-select-slave", self.primary);
    }

    fn choose(&mut self, cx: &mut Context) {
        if waits_for_reports(self, cx) && !self.has_waited(cx, REPORT_TIMEOUT) {
            return;
        }
        let failover = self.failover();
        let is_back = !self.seems_down(cx, self.primary());
        if failover.needed_shard_votes && !failover.is_forced && is_back {
            return self.abort(cx, "-failover-abort-no-good-slave");
        }
        let found =
            if self.needs_shard_votes { self.find_elected(cx) } else { select_replica(self, cx) };
        let Some(chosen) = found.filter(|found| *found != self.primary) else {
            return self.on_no_replica(cx, found.is_some());
        };
        self.emit(cx, Level::Warning, "+selected-slave", chosen);
        self.failover.as_mut().expect("a failover is under way").chosen = Some(chosen);
        self.enter(cx, State::SendPromotion);
        self.emit(cx, Level::Notice, "+failover-state-send-slaveof-noone", chosen);
    }

    /// Handles the case that no replica can be promoted. `has_primary` is set if the old primary
    /// has won the shard votes.
    fn on_no_replica(&mut self, cx: &mut Context, has_primary: bool) {
        if has_primary && self.is_demoted(cx) {
            self.send_replicaof(cx, self.primary, None);
        }
        let is_late = self.has_waited(cx, self.options.failover_timeout)
            || self.has_waited(cx, MEMBER_STEP_TIMEOUT);
        if !self.needs_shard_votes || is_late || has_primary {
            self.abort(cx, "-failover-abort-no-good-slave");
            if self.needs_shard_votes && is_late {
                self.let_others_try(cx); // they may know or reach more members
            }
            return;
        }
        let is_stuck =
            self.has_waited(cx, SHARD_VOTES_WARN_AFTER) && !self.failover().is_wait_logged;
        if let Some(missing) = self.missing_shard_votes().filter(|_| is_stuck) {
            self.failover.as_mut().expect("a failover is under way").is_wait_logged = true;
            self.emit_with(cx, Level::Warning, "+failover-waits", self.primary, &missing);
        }
    }

    fn chosen(&self) -> InstanceId {
        self.failover().chosen.expect("a replica is chosen before it is promoted")
    }

    fn send_promotion(&mut self, cx: &mut Context) {
        let chosen = self.chosen();
        if !self.send_replicaof(cx, chosen, None) {
            return self.wait_for_promotion(cx);
        }
        self.enter(cx, State::WaitPromotion);
        self.emit(cx, Level::Notice, "+failover-state-wait-promotion", chosen);
    }

    /// Gives up a promotion that is not confirmed in time. `MEMBER_STEP_TIMEOUT` also applies
    /// before the durability guarantee is on, because a pending promotion keeps a live primary from
    /// turning it on.
    fn wait_for_promotion(&mut self, cx: &mut Context) {
        let has_votes = self.has_guarantee();
        let delays_guarantee =
            self.primary().member.is_some() && !self.seems_down(cx, self.primary());
        let is_late = (has_votes || delays_guarantee) && self.has_waited(cx, MEMBER_STEP_TIMEOUT);
        if is_late || self.has_waited(cx, self.options.failover_timeout) {
            self.abort(cx, "-failover-abort-slave-timeout");
        }
    }

    /// Handles the chosen replica reporting the primary role. From now on it is the group's
    /// primary.
    pub fn promoted(&mut self, cx: &mut Context, id: InstanceId) {
        self.config_epoch = self.failover().epoch;
        cx.save_config();
        self.enter(cx, State::ReconfReplicas);
        self.emit(cx, Level::Warning, "+promoted-slave", id);
        cx.crash_if_wanted(SimulatedCrash::AfterPromotion);
        self.emit(cx, Level::Warning, "+failover-state-reconf-slaves", self.primary);
        let from = self.primary().address.clone();
        self.call_client_script(cx, true, &from);
        self.broadcast_hello(cx);
        // Demote the old primary at once. If it is alive, it accepts writes that would be lost.
        if self.send_replicaof(cx, self.primary, Some(id)) {
            self.emit(cx, Level::Notice, "+convert-to-slave", self.primary);
        }
    }

    /// Points the other replicas to the new primary, `parallel-syncs` at a time.
    fn reconfigure_replicas(&mut self, cx: &mut Context) {
        let promoted = self.chosen();
        let others: Vec<InstanceId> =
            self.ids(Kind::Replica).into_iter().filter(|id| *id != promoted).collect();
        for id in &others {
            if let Reconf::Sent(at) = self.get(*id).reconf
                && cx.now.since(at) > cx.timing.replica_reconf_timeout
            {
                self.emit(cx, Level::Notice, "-slave-reconf-sent-timeout", *id);
                self.get_mut(*id).reconf = Reconf::Done;
            }
            if self.veto(cx, self.get(*id), self.get(promoted)).is_some() {
                self.get_mut(*id).reconf = Reconf::Done;
            }
        }
        self.end_if_reconfigured(cx, &others);
        if self.failover().state != State::ReconfReplicas {
            return;
        }
        let is_under_way = |id: &&InstanceId| {
            matches!(self.get(**id).reconf, Reconf::Sent(_) | Reconf::InProgress)
        };
        let mut under_way = others.iter().filter(is_under_way).count();
        for id in others {
            if under_way >= self.options.parallel_syncs as usize {
                return;
            }
            if self.get(id).reconf == Reconf::None && self.send_replicaof(cx, id, Some(promoted)) {
                under_way += 1;
                self.get_mut(id).reconf = Reconf::Sent(cx.now);
                self.emit(cx, Level::Notice, "+slave-reconf-sent", id);
            }
        }
    }

    fn end_if_reconfigured(&mut self, cx: &mut Context, others: &[InstanceId]) {
        let promoted = self.chosen();
        let is_missing = |id: &InstanceId| {
            let replica = self.get(*id);
            replica.reconf != Reconf::Done && !replica.is_down()
        };
        // Time out sooner with the guarantee: the new primary may need the remaining replicas for
        // writes, or new shard votes. Until the failover ends, this sentinel neither relays its
        // vote requests nor helps to replace it.
        let is_late = self.has_waited(cx, self.options.failover_timeout)
            || self.needs_shard_votes && self.has_waited(cx, MEMBER_STEP_TIMEOUT);
        // If the promoted replica goes down, it still becomes the group's primary. A new failover
        // then replaces it.
        let is_lost = self.get(promoted).is_down();
        if !is_late && !is_lost && others.iter().any(is_missing) {
            return;
        }
        if is_late {
            self.emit(cx, Level::Warning, "+failover-end-for-timeout", self.primary);
        }
        self.emit(cx, Level::Warning, "+failover-end", self.primary);
        self.enter(cx, State::UpdateConfig);
        for id in others.iter().filter(|_| is_late) {
            if self.get(*id).reconf == Reconf::None && self.send_replicaof(cx, *id, Some(promoted))
            {
                self.emit(cx, Level::Notice, "+slave-reconf-sent-be", *id);
            }
        }
    }

    fn end_failover(&mut self, cx: &mut Context) {
        self.switch(cx, self.chosen(), true);
    }

    /// Sends REPLICAOF (NO ONE if `primary` is `None`) with CONFIG REWRITE, and disconnects the
    /// server's clients so that they ask for the primary again. Returns false if the commands
    /// cannot be sent now.
    ///
    /// Every REPLICAOF is sent here, and only if both servers have identified themselves on their
    /// current connections as two different processes.
    pub fn send_replicaof(
        &mut self,
        cx: &mut Context,
        id: InstanceId,
        primary: Option<InstanceId>,
    ) -> bool {
        let server = self.get(id);
        let primary = primary.map(|id| self.get(id));
        let is_safe = |primary: &Instance| {
            primary.is_identified(cx) && self.veto(cx, server, primary).is_none()
        };
        if !server.is_identified(cx) || !primary.is_none_or(is_safe) {
            return false;
        }
        let link = server.link;
        let (host, port) = match primary {
            Some(Instance { address, .. }) => (cx.shown(address), address.port.to_string()),
            None => ("NO".to_owned(), "ONE".to_owned()),
        };
        let name_of = |command: &str| self.options.name_of(command);
        let client = name_of("CLIENT");
        let kill = &b"KILL"[..];
        if !cx.links.get(link).has_room() {
            return false;
        }
        cx.ask(link, ReplyKind::Reconfiguration, &[&name_of("MULTI")]);
        let follow = name_of("SLAVEOF");
        let config = name_of("CONFIG");
        cx.ask(link, ReplyKind::Reconfiguration, &[&follow, host.as_bytes(), port.as_bytes()]);
        cx.ask(link, ReplyKind::Reconfiguration, &[&config, b"REWRITE"]);
        cx.ask(link, ReplyKind::Reconfiguration, &[&client, kill, b"TYPE", b"normal"]);
        cx.ask(link, ReplyKind::Reconfiguration, &[&client, kill, b"TYPE", b"pubsub"]);
        cx.ask(link, ReplyKind::Other, &[&name_of("EXEC")]);
        cx.ask(link, ReplyKind::Info, &[&name_of("INFO")]);
        true
    }
}
