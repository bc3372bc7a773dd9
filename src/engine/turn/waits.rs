//! Completion of a session's waits: the events that end each wait, and the resulting reply.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::base::Millis;
use crate::commands::Report;
use crate::engine::serve;
use crate::engine::session::Session;
use crate::engine::wait::{DEMOTED, DurabilityWait, End, Next, Outcome, UNBLOCKED, Wait, Wakeup};
use crate::engine::worker::Worker;
use crate::state::control::ReplyHandle;
use crate::state::{ClientFlags, ControlRequest, Request, Server};

impl Session {
    /// Processes wake-ups and timeouts, and returns whether the next request must still wait.
    #[inline(always)]
    pub(super) fn is_waiting(&mut self, worker: &mut Worker) -> bool {
        let wakeup = self.wakeup.take();
        match &self.wait {
            None => false,
            Some(Wait::Reply(_) | Wait::Pause) => true,
            Some(Wait::Reservation(until)) => self.is_waiting_until(worker, *until),
            Some(Wait::Training(until)) => self.is_waiting_until(worker, Some(*until)),
            Some(Wait::Keys(_)) => self.is_waiting_for_keys(worker, wakeup),
            Some(Wait::Durability(_)) => self.is_waiting_for_durability(worker, wakeup),
        }
    }

    /// Makes an import, or a client whose previous batch has restored a string, wait while a
    /// dictionary is trained. Returns whether it waits.
    #[cold]
    pub(super) fn awaits_training(&mut self, worker: &Worker) -> bool {
        const RECHECK_AFTER: Millis = Millis(2);
        let waits = worker.server.keyspace.compressor().delays_imports();
        self.client.restores &= waits;
        if waits {
            self.wait_for(Wait::Training(worker.clock.monotonic_now() + RECHECK_AFTER));
        }
        waits
    }

    #[cold]
    fn is_waiting_until(&mut self, worker: &Worker, until: Option<Millis>) -> bool {
        let ends = until.is_some_and(|until| until <= worker.clock.monotonic_now());
        if ends {
            self.stop_waiting();
        }
        !ends
    }

    fn is_waiting_for_keys(&mut self, worker: &mut Worker, wakeup: Option<Wakeup>) -> bool {
        let Some(Wait::Keys(wait)) = &self.wait else { return false };
        let now = worker.clock.monotonic_now();
        let is_over = wait.deadline.is_some_and(|deadline| deadline <= now);
        let is_due = wait.waiter.retry.as_ref().is_some_and(|retry| retry.take_if_due(now));
        let wakeup = match wakeup.max(is_due.then_some(Wakeup::Recheck)) {
            // In a cluster the client gets MOVED: now, or when the new view is published.
            Some(Wakeup::Demoted) if worker.server.cluster.is_some() => Some(Wakeup::Recheck),
            Some(Wakeup::Demoted) if self.client.flags.contains(ClientFlags::REDIRECTS) => {
                Some(Wakeup::Recheck)
            }
            other => other,
        };
        let outcome = match wakeup {
            Some(Wakeup::Unblock(true)) => Err(UNBLOCKED),
            Some(Wakeup::Demoted) => Err(DEMOTED),
            Some(Wakeup::Unblock(false)) => Ok(wait.otherwise),
            _ if is_over => Ok(wait.otherwise),
            Some(Wakeup::Recheck | Wakeup::Durable) => {
                serve::recheck(worker, &wait.waiter);
                return true;
            }
            None => return true,
        };
        // If another thread has already served this client, the reply is in the mailbox.
        let unblocked = matches!(wakeup, Some(Wakeup::Unblock(_)));
        if !unblocked && !wait.give_up(&worker.server) {
            return true;
        }
        let Some(Wait::Keys(wait)) = self.wait.take() else { return false };
        self.stop_waiting();
        let reason = wait.reason_on_timeout().filter(|_| outcome.is_ok() && !self.muted);
        let closes = matches!(wakeup, Some(Wakeup::Demoted));
        self.client.set(ClientFlags::CLOSE_AFTER_REPLY, closes);
        let mark = self.out.mark();
        match outcome {
            Ok(reply) => reply.encode(&mut self.out),
            Err(error) => {
                self.count_failed_call(worker);
                worker.write_error(&mut self.out, &error);
            }
        }
        self.drop_unwanted_reply(mark);
        self.deferred_replies = reason.map(|reason| wait.defer(reason, None, (&self.out, mark)));
        false
    }

    fn is_waiting_for_durability(&mut self, worker: &mut Worker, wakeup: Option<Wakeup>) -> bool {
        let Some(Wait::Durability(wait)) = &mut self.wait else { return false };
        let now = worker.clock.monotonic_now();
        let (_, refs) = worker.lend();
        let durability = &refs.server.durability;
        match wait.next(wakeup, now, refs.settings, durability) {
            Next::Waits => {}
            Next::Postponed(by) => wait.postpone(by),
            Next::Needs(need) => {
                durability.leave(self.client.shared.id, wait.ticket);
                wait.need = need;
                durability.enter(need, &self.client.shared, wait.ticket);
            }
            Next::Ends(end) => self.end_durability_wait(worker, end, wakeup),
        }
        self.wait.is_some()
    }

    fn end_durability_wait(&mut self, worker: &Worker, end: End, wakeup: Option<Wakeup>) {
        let server = &worker.server;
        let Some(Wait::Durability(wait)) = self.wait.take() else { return };
        let durability = &server.durability;
        if wakeup != Some(Wakeup::Durable) {
            durability.leave(self.client.shared.id, wait.ticket);
        }
        self.stop_waiting();
        let wait = match (wait, &end) {
            (
                DurabilityWait {
                    outcome: Outcome::Report(Report::ControlRequest(request)), ..
                },
                End::Met,
            ) => {
                return self.post_control_request(server, *request);
            }
            (wait, _) => wait,
        };
        let mark = self.out.mark();
        let reports = !wait.holds_output();
        if reports && wakeup == Some(Wakeup::Demoted) && self.out.serves_gateway() {
            // The gateway pipelines nothing after WAIT, so no later request needs refusing.
            return self.out.refusal(b"TRYAGAIN The node has become a replica", b"", None);
        }
        if reports && matches!(end, End::Failed(_)) {
            self.count_failed_call(worker);
        }
        wait.finish(end, durability, &mut self.out, |error| worker.count_error(error));
        if reports {
            // An import gets no replies, so only the closed link tells its source of the failure.
            if wakeup == Some(Wakeup::Demoted) || self.client.flags.contains(ClientFlags::IMPORTS) {
                self.client.set(ClientFlags::CLOSE_AFTER_REPLY, true);
            }
            self.drop_unwanted_reply(mark);
        }
    }

    /// Counts the command that has blocked in `failed_calls`.
    fn count_failed_call(&self, worker: &Worker) {
        let command = self.client.shared.last_command.load(Ordering::Relaxed) as usize;
        if let Some(stats) = worker.server.stats.worker(worker.index).by_command.get(command) {
            stats.failed.add(1);
        }
    }

    /// Posts a request to the control plane and makes the connection wait for the reply.
    fn post_control_request(&mut self, server: &Server, request: Request) {
        self.tickets += 1;
        let ticket = self.tickets;
        let from = Some(ReplyHandle { client: Arc::clone(&self.client.shared), ticket });
        server.control.post(ControlRequest { request, from });
        self.wait_for(Wait::Reply(ticket));
    }
}

#[cfg(test)]
mod tests {
    use crate::engine::testing::Local;
    use crate::replication::Logging;
    use crate::state::conditions::Condition;

    #[test]
    fn wait_appends_no_getack_during_a_manual_failover() {
        let mut local = Local::default();
        local.server.log.set_logging(Logging::On);
        local.check("SET k v => +OK");
        let end = |local: &Local| local.server.log.end();
        let written = end(&local);
        local.server.conditions.set(Condition::MANUAL_FAILOVER, true);
        assert!(local.feed(b"WAIT 1 0\r\n").is_empty());
        assert_eq!(end(&local), written);
        local.server.conditions.set(Condition::MANUAL_FAILOVER, false);
        assert!(local.another(1).feed(b"SET k w\r\nWAIT 1 0\r\n").len() == 1);
        assert!(end(&local) > written + 40, "replicas are asked");
    }
}
