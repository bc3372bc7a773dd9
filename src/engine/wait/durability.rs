//! Waiting for writes to become durable, on disk or on replicas.
//!
//! WAIT and WAITAOF wait, then report how many nodes have the writes. With `appendfsync always` or
//! `min-replicas-to-ack`, every write waits. Its reply is held, and the connection runs no other
//! request, until the write is durable or the wait times out. One fsync or acknowledgement covers
//! the writes of many connections.
//!
//! With `min-replicas-to-ack`, a reply that reports state without changing it waits for the byte
//! after the log's end. Its commit confirms that the state is durable and was not outdated.

use super::{DEMOTED, Replies, UNBLOCKED, Wakeup};
use crate::base::Millis;
use crate::commands::{AOF_DISABLED, Report};
use crate::config::Settings;
use crate::config::table::Fsync;
use crate::resp::Encoder;
use crate::spec::CmdError;
use crate::state::Server;
use crate::state::persistence::aof::Phase;
use crate::state::replication::durability::{Durability, Requirement};

/// The time after which a wait for busy replicas checks again whether they still are.
const BUSY_RECHECK: Millis = Millis(100);

/// A connection's wait for its writes to become durable.
#[derive(Debug)]
pub(in crate::engine) struct DurabilityWait {
    pub ticket: u64,
    pub deadline: Option<Millis>,
    /// The time by which busy replicas have postponed the deadline.
    pub postponed_by: Millis,
    pub need: Requirement,
    pub outcome: Outcome,
}

/// What happens when the wait is over.
#[derive(Debug)]
pub(in crate::engine) enum Outcome {
    /// WAIT and WAITAOF: report how many nodes have the writes.
    Report(Report),
    /// Send the held replies.
    Release(Replies),
}

/// How a wait ends.
pub(in crate::engine) enum End {
    /// The durability requirement is met.
    Met,
    /// The wait timed out or was cancelled before the requirement was met.
    TimedOut,
    Failed(CmdError),
}

/// The next state of a wait after an event.
pub(in crate::engine) enum Next {
    /// The wait continues unchanged.
    Waits,
    /// The wait continues with this new requirement.
    Needs(Requirement),
    /// The wait continues, and its deadline is later by this time.
    Postponed(Millis),
    Ends(End),
}

impl DurabilityWait {
    /// Whether output is held during the wait.
    pub fn holds_output(&self) -> bool {
        matches!(self.outcome, Outcome::Release(_))
    }

    /// Decides the next state of the wait, given the wake-up reason and the current time.
    pub fn next(
        &self,
        wakeup: Option<Wakeup>,
        now: Millis,
        settings: &Settings,
        durability: &Durability,
    ) -> Next {
        let is_late = self.deadline.is_some_and(|deadline| deadline <= now);
        let postponement = is_late.then(|| self.postponement(now, settings, durability)).flatten();
        match wakeup {
            Some(Wakeup::Durable) => Next::Ends(End::Met),
            Some(Wakeup::Unblock(true)) if !self.holds_output() => {
                Next::Ends(End::Failed(UNBLOCKED))
            }
            Some(Wakeup::Unblock(false)) if !self.holds_output() => Next::Ends(End::TimedOut),
            Some(Wakeup::Demoted) => self.demoted(),
            _ if is_late && postponement.is_none() => Next::Ends(End::TimedOut),
            Some(Wakeup::Recheck) => self.on_settings_changed(settings, durability),
            Some(Wakeup::Unblock(_)) | None => postponement.map_or(Next::Waits, Next::Postponed),
        }
    }

    /// The time to add to a deadline that has passed, if the missing replicas are applying a long
    /// command. On one server, a write would have waited for that command too.
    fn postponement(
        &self,
        now: Millis,
        settings: &Settings,
        durability: &Durability,
    ) -> Option<Millis> {
        let applies = self.holds_output()
            && settings.min_replicas_ack_timeout.is_none()
            && durability.awaits_busy_replicas(&self.need);
        let left = settings.gateway_timeout.since(settings.ack_timeout() + self.postponed_by);
        let overdue = now.since(self.deadline?);
        (applies && overdue < left).then(|| left.min(overdue + BUSY_RECHECK))
    }

    pub fn postpone(&mut self, by: Millis) {
        self.deadline = self.deadline.map(|deadline| deadline + by);
        self.postponed_by = self.postponed_by + by;
    }

    /// Handles this node becoming a replica. No replica will acknowledge its writes any more, but
    /// writes that wait only for the disk will still be fsynced.
    fn demoted(&self) -> Next {
        match self.outcome {
            Outcome::Report(_) => Next::Ends(End::Failed(DEMOTED)),
            Outcome::Release(_) if self.need.replicas > 0 => Next::Ends(End::TimedOut),
            Outcome::Release(_) => Next::Waits,
        }
    }

    /// Handles a change of settings: drops the requirements that they no longer impose.
    fn on_settings_changed(&self, settings: &Settings, durability: &Durability) -> Next {
        let mut need = self.need;
        match self.outcome {
            Outcome::Report(_) if need.on_disk && !settings.appendonly => {
                return Next::Ends(End::Failed(AOF_DISABLED));
            }
            // An import waits for the durability of a normal write.
            Outcome::Report(Report::ControlRequest(_))
                if need.is_committed && self.deadline.is_none() =>
            {
                need.replicas = need.replicas.min(settings.min_replicas_to_ack as usize);
                // It must not continue while the guarantee ends: the source would wait for a
                // confirmation that the shard may be unable to commit.
                if need.replicas == 0 {
                    return Next::Ends(End::TimedOut);
                }
            }
            Outcome::Report(_) => {}
            Outcome::Release(_) => {
                need.on_disk &= settings.appendonly && settings.appendfsync == Fsync::Always;
                need.replicas = need.replicas.min(settings.min_replicas_to_ack as usize);
                need.is_committed &= need.replicas > 0;
                need.is_linearizable &= settings.linearizable_reads;
            }
        }
        if durability.has_failed(&need) || (need.is_linearizable && !need.is_committed) {
            return Next::Ends(End::TimedOut);
        }
        match durability.is_met(&need) {
            true => Next::Ends(End::Met),
            false if need == self.need => Next::Waits,
            false => Next::Needs(need),
        }
    }

    /// Writes the replies at the end of the wait, and passes the errors among them to `count`.
    pub fn finish(
        self,
        end: End,
        durability: &Durability,
        out: &mut Encoder,
        count: impl Fn(&str),
    ) {
        let mut fail = |error: CmdError| {
            count(&error.to_string());
            out.error(error.wire());
        };
        match (self.outcome, end) {
            (Outcome::Report(_), End::Failed(error)) => fail(error),
            (Outcome::Report(Report::ControlRequest(_)), _) => fail(CmdError::FewReplicas),
            (Outcome::Report(report), _) => report.write(out, durability, self.need.position),
            (Outcome::Release(_), End::Met) => {}
            (Outcome::Release(replies), _) => replies.refuse(out, count),
        }
    }
}

/// The durability requirement of every write on this node, or `None` if there is none. `is_logged`
/// is whether writes are propagated at all.
#[inline]
pub(in crate::engine) fn need_of_writes(
    is_logged: bool,
    server: &Server,
    settings: &Settings,
) -> Option<Requirement> {
    let need = Requirement {
        // No write can be made durable on disk until the first AOF base is complete.
        on_disk: server.aof.phase() == Phase::On && settings.appendfsync == Fsync::Always,
        replicas: settings.min_replicas_to_ack as usize,
        is_committed: settings.min_replicas_to_ack > 0,
        ..Requirement::default()
    };
    if !is_logged || need == Requirement::default() {
        return None;
    }
    // Replica-local writes never reach other replicas.
    let replicas = if server.log.is_local() { 0 } else { need.replicas };
    let need = Requirement { replicas, is_committed: replicas > 0, ..need };
    (need != Requirement::default()).then_some(need)
}

/// When a write's reply turns into an error.
pub(in crate::engine) fn deadline_of_writes(
    settings: &Settings,
    need: &Requirement,
    now: Millis,
) -> Option<Millis> {
    let timeout = settings.ack_timeout();
    (need.replicas > 0 && timeout > Millis::ZERO).then(|| Millis(now.0.saturating_add(timeout.0)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replication::WritePosition;

    fn wait(outcome: Outcome) -> DurabilityWait {
        let position = WritePosition::in_log(10);
        let need = Requirement { position, replicas: 1, on_disk: true, ..Requirement::default() };
        let deadline = Some(Millis(50));
        DurabilityWait { ticket: 1, deadline, postponed_by: Millis::ZERO, need, outcome }
    }

    /// The time at which a wait times out, if one replica is busy until `busy_until`.
    fn end_of(mut wait: DurabilityWait, settings: &Settings, busy_until: u64) -> u64 {
        let durability = Durability::new(0);
        wait.deadline = Some(settings.ack_timeout());
        loop {
            let now = wait.deadline.expect("a deadline");
            durability.set_busy_replicas(usize::from(now.0 < busy_until));
            let Next::Postponed(by) = wait.next(None, now, settings, &durability) else {
                return now.0;
            };
            wait.postpone(by);
        }
    }

    #[test]
    fn held_reply_waits_for_a_busy_replica_until_the_gateway_timeout() {
        let held = || wait(Outcome::Release(Replies::default()));
        let unset = Settings { gateway_timeout: Millis(5050), ..Settings::default() };
        let ends = [0, 1000, 1001, u64::MAX].map(|busy_until| end_of(held(), &unset, busy_until));
        assert_eq!(ends, [1000, 1000, 1100, 5050]);
        let set = Settings { min_replicas_ack_timeout: Some(Millis(1000)), ..unset.clone() };
        assert_eq!(end_of(held(), &set, u64::MAX), 1000);
        assert_eq!(end_of(wait(Outcome::Report(Report::Replicas)), &unset, u64::MAX), 1000);
        let mut needs_two = held();
        needs_two.need.replicas = 2;
        assert_eq!(end_of(needs_two, &unset, u64::MAX), 1000, "the other replica is not busy");
    }

    /// Compares the wait of WAIT with that of a held reply, before and at the deadline.
    #[test]
    fn client_unblock_ends_wait_but_never_releases_held_replies() {
        let settings = Settings::default();
        let durability = Durability::new(0);
        let [reports, releases] =
            [Outcome::Report(Report::Replicas), Outcome::Release(Replies::default())].map(wait);
        for (wakeup, of_report, of_release) in [
            (None, "waits", "waits"),
            (Some(Wakeup::Durable), "met", "met"),
            (Some(Wakeup::Unblock(false)), "late", "waits"),
            (Some(Wakeup::Unblock(true)), "failed", "waits"),
            (Some(Wakeup::Demoted), "failed", "late"),
            // The settings no longer require durability.
            (Some(Wakeup::Recheck), "failed", "met"),
        ] {
            let named =
                |wait: &DurabilityWait, now| match wait.next(wakeup, now, &settings, &durability) {
                    Next::Waits => "waits",
                    Next::Needs(_) => "needs",
                    Next::Postponed(_) => "postponed",
                    Next::Ends(End::Met) => "met",
                    Next::Ends(End::TimedOut) => "late",
                    Next::Ends(End::Failed(_)) => "failed",
                };
            let replies = [&reports, &releases].map(|wait| named(wait, Millis(49)));
            assert_eq!(replies, [of_report, of_release], "{wakeup:?}");
            let over = named(&releases, Millis(50));
            assert_eq!(
                over,
                if wakeup == Some(Wakeup::Durable) { "met" } else { "late" },
                "{wakeup:?}"
            );
        }
    }
}
