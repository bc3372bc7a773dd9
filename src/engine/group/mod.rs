//! A group: consecutive requests of one connection that run under one set of locks.
//!
//! Planning ([`super::plan`]) looks up commands and keys and stops before anything that must run
//! alone. Entering ([`super::stage`]) takes the locks of all slots in ascending order and
//! prefetches. The steps run in the client's order ([`steps`]). Settling writes down what ran, and
//! what the connection waits for now. So the order is the client's, whatever is grouped, and a
//! group costs one gate, one lock per slot and two clock readings however many requests it has.

mod detours;
mod logins;
mod steps;

use steps::Ran;

use super::account::{self, Question};
use super::plan::{Group, Scene, prefetch_elements, take_execution};
use super::serve;
use super::session::Session;
use super::stage::{self, Caller, Locks};
use super::wait::{Outcome, Owed, Wait};
use super::worker::Worker;
use crate::commands::{Account, Anew, Effects, Ready, Registered, reply_limit};
use crate::spec::CmdError;
use crate::state::transaction::Execution;
use crate::state::{Client, ClientFlags, Server};

/// Runs the next group of the session's parsed requests; returns how many it took.
pub(super) fn run(session: &mut Session, worker: &mut Worker) -> usize {
    if !session.client.is_let_in() && !logins::may_go_on(session, worker) {
        return 0;
    }
    let mut terms = Terms::default();
    loop {
        match run_once(session, worker, &terms) {
            Ok(taken) => return taken,
            Err(Anew::Alone) => terms.alone = true,
            Err(Anew::Apart { work }) => {
                detours::leave(session, &worker.server, work);
                return 1;
            }
            // Perhaps only a later request wants what is claimed.
            Err(Anew::After(_)) if !terms.one_by_one => terms.one_by_one = true,
            Err(Anew::After(claim)) => {
                let refusal = detours::wait(session, worker, &claim);
                if refusal.is_none() {
                    return 0;
                }
                terms = Terms { alone: false, one_by_one: true, refusal };
            }
        }
    }
}

/// On what terms a group runs, if it could not before.
#[derive(Default)]
struct Terms {
    /// It has the keyspace to itself.
    alone: bool,
    /// It is the first request alone.
    one_by_one: bool,
    /// What that is told instead.
    refusal: Option<CmdError>,
}

impl Terms {
    #[inline]
    fn apply(&self, group: &mut Group<'_>) {
        group.exclusive |= self.alone;
        if self.one_by_one {
            group.keep_first();
        }
        if let Some(error) = &self.refusal {
            group.refuse(error.clone());
        }
    }
}

/// As [`run`], on these terms. The group is filled in place, and dropped there: moving one copies
/// ten kilobytes.
///
/// # Errors
/// If the first request cannot run so. Then nothing has come of it.
fn run_once(session: &mut Session, worker: &mut Worker, terms: &Terms) -> Result<usize, Anew> {
    let Session { client, requests, out, tickets, feed, question, .. } = session;
    let execution = take_execution(client, requests, worker.table);
    let (bailiff, mut lent) = worker.lend();
    let stage::Lent { lane, server, table, settings, clock, .. } = lent;
    let effects = &mut Effects::default();

    let outcome = {
        let mut group = Group::default();
        let scene = Scene { server, table, settings, execution: execution.as_ref() };
        group.plan(scene, client, requests);
        if group.hostile {
            close_hostile(client);
        }
        if group.steps.is_empty() {
            return Ok(0);
        }
        terms.apply(&mut group);
        group.make_room(client, out, bailiff, &mut lent);

        let Group { steps, keys, exclusive, has_elements, .. } = &mut group;
        let caller = Caller { client, out, tickets, execution: execution.as_ref(), effects };
        let locks = Locks { keys, exclusive: *exclusive };
        let entered = stage::enter(lent, caller, locks, |cx, keys| {
            if *has_elements {
                prefetch_elements(steps, keys, &cx.db);
            }
            let ran = steps::run(cx, steps, keys, clock);
            if let Some(feed) = feed
                && cx.effects.anew.is_none()
            {
                feed.advance(requests.wire_len(ran.taken), server, cx.client);
            }
            ran
        });

        let outcome = entered.map_err(Anew::After);
        let outcome = outcome.and_then(|ran| effects.anew.map_or(Ok(ran), Err));
        if let Ok(ran) = &outcome
            && ran.taken > 0
        {
            let elapsed = clock.read().saturating_duration_since(ran.began);
            *question = effects.awaiting.and_then(|_| Question::of(&steps[0], ran.began));
            let (stats, client) = (server.stats.worker(lane), &*client.shared);
            let account = Account { server, settings, stats, now: ran.now, client };
            let is_answered = ran.blocked.is_none() && question.is_none();
            account::write_down(&account, &steps[..ran.taken], elapsed, is_answered);
            account::write_down_slots(&account, steps, keys, elapsed, (requests, &execution));
        }
        outcome
    };
    match outcome {
        Ok(ran) => Ok(conclude(session, worker, execution, ran, effects)),
        Err(anew) => {
            put_back(&mut session.client, execution);
            session.out.set_limit(usize::MAX);
            Err(anew)
        }
    }
}

/// Notes what has run, and serves those who waited for it; how many requests that were.
#[inline]
fn conclude(
    session: &mut Session,
    worker: &mut Worker,
    execution: Option<Execution>,
    ran: Ran,
    effects: &mut Effects,
) -> usize {
    let (taken, view) = (ran.taken, ran.view);
    // Messages and late answers are checked when they are sent.
    session.out.set_limit(usize::MAX);
    if session.out.is_over_limit() {
        reply_limit::record_excess(&worker.server, &session.client.shared);
        session.killed = true;
    }
    let ready = settle(session, &worker.server, execution, ran, effects);
    if view.is_some_and(|seen| worker.view_has_changed(seen)) {
        session.view_changed(&worker.server);
    }
    if !ready.is_empty() {
        serve::apart(worker, ready);
    }
    taken
}

/// Notes what has run, and what the connection waits for now; the keys that somebody waits for and
/// who could not be served under the group's locks.
#[inline]
fn settle(
    session: &mut Session,
    server: &Server,
    execution: Option<Execution>,
    ran: Ran,
    effects: &mut Effects,
) -> Ready {
    if ran.taken == 0 {
        hold_back(session, execution, ran.paused);
        return std::mem::take(&mut effects.ready);
    }
    session.requests.advance(ran.taken);
    if let Some(execution) = execution {
        server.watches.remove(&execution.watching);
    }
    session.client.logged_to = session.client.logged_to.and(effects.logged_to);
    session.gaps.open(&effects.gaps, &mut session.out);
    session.muted = effects.muted;
    let replies = ran.replies;
    session.owed = ran.need.and(effects.logged_to).map(|reach| Owed { reach, replies });
    if let Some(wait) = ran.blocked {
        session.wait_for(Wait::Keys(wait));
    } else if let Some(ticket) = effects.awaiting.or(session.gaps.first()) {
        session.wait_for(Wait::Answer(ticket));
    } else if let Some(wanted) = effects.wanted_durable.take() {
        let outcome = Outcome::Report(wanted.report);
        session.wait_for_safety(server, wanted.need, wanted.deadline, outcome);
    }
    std::mem::take(&mut effects.ready)
}

/// Closes a connection that is no client's.
#[cold]
fn close_hostile(client: &mut Client) {
    let id = client.shared.id;
    tracing::warn!(client = id, "possible cross-protocol attack: client closed");
    client.set(ClientFlags::CLOSE_AFTER_REPLY, true);
}

/// Has the connection wait until its next command may run, and puts back what EXEC was to run.
#[cold]
fn hold_back(
    session: &mut Session,
    execution: Option<Execution>,
    command: Option<&'static Registered>,
) {
    let client = &mut session.client;
    if let Some(command) = command {
        client.shared.note_command(command.index);
    }
    put_back(client, execution);
    client.set(ClientFlags::POSTPONED, true);
    session.wait_for(Wait::Pause);
}

/// What EXEC was to run is still to be run.
#[cold]
fn put_back(client: &mut Client, execution: Option<Execution>) {
    if let Some(Execution { transaction, watching }) = execution {
        client.set(ClientFlags::MULTI, true);
        (client.transaction, client.watching) = (transaction, watching);
        client.publish_queue();
    }
}
