//! Replacing a primary, from the first attempt to the last replica that follows the new one.

use super::context::{Context, EPOCH_MAX, SimulatedCrash};
use super::event::Level;
use super::group::Group;
use super::instance::{Instance, InstanceId, Kind, Move};
use super::links::Question;
use super::words::Candidate;
use crate::base::{Epoch, Millis};

/// How long replicas may take to say how much data they have.
const REPORT_PATIENCE: Millis = Millis::from_secs(1);
/// After which it is told what servers lack to agree on one of them, and after which they are asked
/// anew if they have not.
const WORDS_PATIENCE: Millis = Millis::from_secs(1);
const WORDS_AGAIN: Millis = Millis::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// Votes are being collected.
    WaitStart,
    SelectReplica,
    SendPromotion,
    WaitPromotion,
    /// The others are told to follow it.
    MoveReplicas,
    UpdateConfig,
}

impl State {
    /// As SENTINEL MASTER shows it.
    pub fn text(self) -> &'static str {
        match self {
            State::WaitStart => "wait_start",
            State::SelectReplica => "select_slave",
            State::SendPromotion => "send_slaveof_noone",
            State::WaitPromotion => "wait_promotion",
            State::MoveReplicas => "reconf_slaves",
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
    /// Since when it is in this state.
    since: Millis,
    pub begun: Millis,
    pub epoch: Epoch,
    /// An operator wants it: nobody is asked.
    pub is_forced: bool,
    pub chosen: Option<InstanceId>,
    /// Who is to get the words of the group's members.
    pub candidate: Option<Candidate>,
    /// It was told what is missing for that.
    has_complained: bool,
    /// The members had a say when it began.
    needed_words: bool,
}

impl Failover {
    /// The new primary, once it is one.
    pub fn promoted(&self) -> Option<InstanceId> {
        self.chosen.filter(|_| matches!(self.state, State::MoveReplicas | State::UpdateConfig))
    }
}

impl Group {
    /// Starts an election if enough sentinels report the primary down, or to break a tie.
    pub fn start_if_needed(&mut self, cx: &mut Context) {
        if self.failover.is_some() || cx.is_unsaved {
            return;
        }
        let cause = match self.agreed_down {
            Some(_) => Cause::PrimaryDown,
            None if self.should_break_tie(cx) => Cause::Tie,
            None => {
                self.lost_elections = 0;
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

    /// Begins an attempt in an epoch of its own, and votes for itself.
    fn start(&mut self, cx: &mut Context, cause: Cause) {
        if cx.epoch >= EPOCH_MAX {
            return;
        }
        let (epoch, is_forced) = (cx.epoch.next(), cause == Cause::Operator);
        self.adopt(cx, epoch);
        let name = if cause == Cause::Tie { "+try-tie-break" } else { "+try-failover" };
        self.tell(cx, Level::Warning, name, self.primary);
        self.rival_seen = None;
        self.forced_epoch = is_forced.then_some(epoch).or(self.forced_epoch);
        self.put_off(cx);
        let (state, since, begun) = (State::WaitStart, cx.now, cx.now);
        self.failover = Some(Failover {
            cause,
            state,
            since,
            begun,
            epoch,
            is_forced,
            chosen: None,
            candidate: None,
            has_complained: false,
            needed_words: self.needs_words,
        });
        let me = cx.my_id.to_string();
        self.vote(cx, &me, epoch);
        self.ask_others(cx, true);
        for id in self.ids(Kind::Replica) {
            self.tend(cx, id); // whoever is chosen, it should be by what they have now
        }
    }

    /// Goes as far as possible.
    pub fn proceed(&mut self, cx: &mut Context) {
        while let Some(state) = self.failover.as_ref().map(|failover| failover.state) {
            match state {
                State::WaitStart => self.wait_for_votes(cx),
                State::SelectReplica => self.choose(cx),
                State::SendPromotion => self.send_promotion(cx),
                State::WaitPromotion => self.wait_for_promotion(cx),
                State::MoveReplicas => self.move_replicas(cx),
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
        (failover.state, failover.since) = (state, cx.now);
    }

    fn has_waited(&self, cx: &Context, limit: Millis) -> bool {
        cx.now.since(self.failover().since) > limit
    }

    fn abort(&mut self, cx: &mut Context, reason: &'static str) {
        self.tell(cx, Level::Warning, reason, self.primary);
        self.failover = None;
    }

    /// Whether this sentinel is collecting votes.
    pub fn is_campaigning(&self) -> bool {
        self.failover.as_ref().is_some_and(|it| it.state == State::WaitStart && !it.is_forced)
    }

    /// Gives way to the candidate of a later epoch, unless a replica has been chosen already.
    pub fn step_down(&mut self, cx: &mut Context) {
        if self.failover.as_ref().is_some_and(|it| it.chosen.is_none() && !it.is_forced) {
            self.abort(cx, "-failover-abort-not-elected");
        }
    }

    /// Handles the restart of a server. The chosen replica may have lost its data, so no other
    /// server is sent to it on the strength of the earlier choice.
    pub fn note_restart_in_failover(&mut self, cx: &mut Context, id: InstanceId) {
        let Some(failover) = self.failover.as_ref().filter(|it| it.chosen == Some(id)) else {
            return;
        };
        if failover.promoted().is_some() {
            self.tell(cx, Level::Warning, "+failover-end", self.primary);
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
        self.lost_elections = 0;
        self.tell(cx, Level::Warning, "+elected-leader", self.primary);
        if cause == Cause::Tie {
            (self.config_epoch, self.failover, self.not_before) = (epoch, None, None);
            cx.save_config();
            return self.greet_all(cx);
        }
        cx.crash_if_wanted(SimulatedCrash::AfterElection);
        self.enter(cx, State::SelectReplica);
        self.tell(cx, Level::Warning, "+failover-state-select-slave", self.primary);
    }

    fn choose(&mut self, cx: &mut Context) {
        if self.waits_for_reports(cx) && !self.has_waited(cx, REPORT_PATIENCE) {
            return;
        }
        let failover = self.failover();
        let is_back = !self.seems_down(cx, self.primary());
        if failover.needed_words && !failover.is_forced && is_back {
            return self.abort(cx, "-failover-abort-no-good-slave");
        }
        let found = if self.needs_words { self.find_agreed(cx) } else { self.select_replica(cx) };
        let Some(chosen) = found.filter(|found| *found != self.primary) else {
            return self.go_without(cx, found.is_some());
        };
        self.tell(cx, Level::Warning, "+selected-slave", chosen);
        self.failover.as_mut().expect("it is under way").chosen = Some(chosen);
        self.enter(cx, State::SendPromotion);
        self.tell(cx, Level::Notice, "+failover-state-send-slaveof-noone", chosen);
    }

    /// There is nobody to promote. `has_primary`: the old one may go on.
    fn go_without(&mut self, cx: &mut Context, has_primary: bool) {
        let waits = self.needs_words && !self.has_waited(cx, self.options.failover_timeout);
        if !waits || has_primary {
            self.abort(cx, "-failover-abort-no-good-slave");
            if self.needs_words {
                self.try_after(cx, WORDS_AGAIN);
            }
            return;
        }
        let is_stuck = self.has_waited(cx, WORDS_PATIENCE) && !self.failover().has_complained;
        if let Some(lacks) = self.lacks_words().filter(|_| is_stuck) {
            self.failover.as_mut().expect("it is under way").has_complained = true;
            self.tell_more(cx, Level::Warning, "+failover-waits", self.primary, &lacks);
        }
    }

    fn chosen(&self) -> InstanceId {
        self.failover().chosen.expect("a replica is chosen before it is promoted")
    }

    fn send_promotion(&mut self, cx: &mut Context) {
        let chosen = self.chosen();
        if !self.tell_to_follow(cx, chosen, None) {
            if self.has_waited(cx, self.options.failover_timeout) {
                self.abort(cx, "-failover-abort-slave-timeout");
            }
            return;
        }
        self.enter(cx, State::WaitPromotion);
        self.tell(cx, Level::Notice, "+failover-state-wait-promotion", chosen);
    }

    fn wait_for_promotion(&mut self, cx: &mut Context) {
        if self.has_waited(cx, self.options.failover_timeout) {
            self.abort(cx, "-failover-abort-slave-timeout");
        }
    }

    /// The chosen replica says that it is a primary: from now on it is the group's.
    pub fn promoted(&mut self, cx: &mut Context, id: InstanceId) {
        self.config_epoch = self.failover().epoch;
        cx.save_config();
        self.enter(cx, State::MoveReplicas);
        self.tell(cx, Level::Warning, "+promoted-slave", id);
        cx.crash_if_wanted(SimulatedCrash::AfterPromotion);
        self.tell(cx, Level::Warning, "+failover-state-reconf-slaves", self.primary);
        let from = self.primary().address.clone();
        self.call_client_script(cx, true, &from);
        self.greet_all(cx);
        // If it lives it still takes writes, which are lost.
        if self.tell_to_follow(cx, self.primary, Some(id)) {
            self.tell(cx, Level::Notice, "+convert-to-slave", self.primary);
        }
    }

    /// Has the replicas follow the new primary, a few at a time.
    fn move_replicas(&mut self, cx: &mut Context) {
        let promoted = self.chosen();
        let others: Vec<InstanceId> =
            self.ids(Kind::Replica).into_iter().filter(|id| *id != promoted).collect();
        for id in &others {
            if let Move::Told(at) = self.get(*id).moving
                && cx.now.since(at) > cx.timing.replica_reconf_timeout
            {
                self.tell(cx, Level::Notice, "-slave-reconf-sent-timeout", *id);
                self.get_mut(*id).moving = Move::Done;
            }
            if self.veto(cx, self.get(*id), self.get(promoted)).is_some() {
                self.get_mut(*id).moving = Move::Done;
            }
        }
        self.end_if_all_follow(cx, &others);
        if self.failover().state != State::MoveReplicas {
            return;
        }
        let is_under_way =
            |id: &&InstanceId| matches!(self.get(**id).moving, Move::Told(_) | Move::Begun);
        let mut under_way = others.iter().filter(is_under_way).count();
        for id in others {
            if under_way >= self.options.parallel_syncs as usize {
                return;
            }
            if self.get(id).moving == Move::None && self.tell_to_follow(cx, id, Some(promoted)) {
                under_way += 1;
                self.get_mut(id).moving = Move::Told(cx.now);
                self.tell(cx, Level::Notice, "+slave-reconf-sent", id);
            }
        }
    }

    fn end_if_all_follow(&mut self, cx: &mut Context, others: &[InstanceId]) {
        let promoted = self.chosen();
        let is_missing = |id: &InstanceId| {
            let replica = self.get(*id);
            replica.moving != Move::Done && !replica.is_down()
        };
        let is_late = self.has_waited(cx, self.options.failover_timeout);
        // One that goes down again is the group's primary nevertheless: it is replaced as such.
        let is_lost = self.get(promoted).is_down();
        if !is_late && !is_lost && others.iter().any(is_missing) {
            return;
        }
        if is_late {
            self.tell(cx, Level::Warning, "+failover-end-for-timeout", self.primary);
        }
        self.tell(cx, Level::Warning, "+failover-end", self.primary);
        self.enter(cx, State::UpdateConfig);
        for id in others.iter().filter(|_| is_late) {
            if self.get(*id).moving == Move::None && self.tell_to_follow(cx, *id, Some(promoted)) {
                self.tell(cx, Level::Notice, "+slave-reconf-sent-be", *id);
            }
        }
    }

    fn end_failover(&mut self, cx: &mut Context) {
        self.switch(cx, self.chosen(), true);
    }

    /// Has a server follow another, or none, keep to that after a restart, and send its clients
    /// away to ask where they should be. False if it cannot be told now.
    ///
    /// Every REPLICAOF is sent here, and only if both servers have identified themselves on their
    /// current connections as two different processes.
    pub fn tell_to_follow(
        &mut self,
        cx: &mut Context,
        id: InstanceId,
        primary: Option<InstanceId>,
    ) -> bool {
        let (server, primary) = (self.get(id), primary.map(|id| self.get(id)));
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
        let (client, kill) = (name_of("CLIENT"), &b"KILL"[..]);
        if !cx.links.get(link).has_room() {
            return false;
        }
        cx.ask(link, Question::Other, &[&name_of("MULTI")]);
        let (follow, config) = (name_of("SLAVEOF"), name_of("CONFIG"));
        cx.ask(link, Question::Other, &[&follow, host.as_bytes(), port.as_bytes()]);
        cx.ask(link, Question::Other, &[&config, b"REWRITE"]);
        cx.ask(link, Question::Other, &[&client, kill, b"TYPE", b"normal"]);
        cx.ask(link, Question::Other, &[&client, kill, b"TYPE", b"pubsub"]);
        cx.ask(link, Question::Other, &[&name_of("EXEC")]);
        cx.ask(link, Question::Info, &[&name_of("INFO")]);
        true
    }
}
