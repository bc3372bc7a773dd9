//! Waiting for writes to be safe: on disk, or on other nodes.
//!
//! WAIT and WAITAOF wait and then tell how safe they are. With `appendfsync always` and
//! `min-replicas-to-ack` every write waits: its reply is kept back, and nothing else of the
//! connection runs meanwhile, until the gate opens or its time is over. Other connections' writes
//! become safe by the same sync and the same acknowledgements.

use smallvec::{SmallVec, smallvec};

use super::{DEMOTED, Nudge, UNBLOCKED};
use crate::base::Millis;
use crate::commands::{NO_FILE, Report};
use crate::config::Settings;
use crate::config::table::Fsync;
use crate::replication::Reach;
use crate::resp::{Encoder, Mark};
use crate::spec::CmdError;
use crate::state::Server;
use crate::state::aof::Phase;
use crate::state::durability::{Durability, Need};

/// What a write whose time is over is answered.
const NOT_ACKNOWLEDGED: &str =
    "NOACK The write was applied here, but not acknowledged by enough replicas in time";
/// What a client is told instead of where its keys have gone, if its time is over first.
const NOT_KNOWN_TO_HAVE_LEFT: &str =
    "TRYAGAIN The key has been moved, which not enough replicas have acknowledged in time";

/// A connection's wait for writes to be safe.
#[derive(Debug)]
pub(in crate::engine) struct SafetyWait {
    pub ticket: u64,
    pub deadline: Option<Millis>,
    pub need: Need,
    pub outcome: Outcome,
}

/// What happens when the wait is over.
#[derive(Debug)]
pub(in crate::engine) enum Outcome {
    /// WAIT and WAITAOF: tells how safe the writes are.
    Report(Report),
    /// The replies that were kept back are sent.
    Release(Replies),
}

/// How a wait ends.
pub(in crate::engine) enum End {
    /// Everything is safe.
    Met,
    /// Nobody waits any longer, safe or not.
    Late,
    Failed(CmdError),
}

/// What becomes of a wait when something has changed.
pub(in crate::engine) enum Next {
    /// Nothing: it goes on.
    Waits,
    /// It goes on, for this.
    Needs(Need),
    Ends(End),
}

impl SafetyWait {
    /// Whether output is kept back meanwhile.
    pub fn holds_output(&self) -> bool {
        matches!(self.outcome, Outcome::Release(_))
    }

    /// What becomes of the wait after `nudge`, at a time.
    pub fn next(
        &self,
        nudge: Option<Nudge>,
        now: Millis,
        settings: &Settings,
        gate: &Durability,
    ) -> Next {
        match nudge {
            Some(Nudge::Safe) => Next::Ends(End::Met),
            Some(Nudge::Unblock(true)) if !self.holds_output() => {
                Next::Ends(End::Failed(UNBLOCKED))
            }
            Some(Nudge::Unblock(false)) if !self.holds_output() => Next::Ends(End::Late),
            Some(Nudge::Demoted) => self.demoted(),
            _ if self.deadline.is_some_and(|deadline| deadline <= now) => Next::Ends(End::Late),
            Some(Nudge::Recheck) => self.look_again(settings, gate),
            Some(Nudge::Free | Nudge::Unblock(_)) | None => Next::Waits,
        }
    }

    /// This node is a replica from now on. No replica of its own will acknowledge what it wrote;
    /// what waits for the disk alone is written there still.
    fn demoted(&self) -> Next {
        match self.outcome {
            Outcome::Report(_) => Next::Ends(End::Failed(DEMOTED)),
            Outcome::Release(_) if self.need.replicas > 0 => Next::Ends(End::Late),
            Outcome::Release(_) => Next::Waits,
        }
    }

    /// The settings may be others: what they ask for no longer is waited for no longer.
    fn look_again(&self, settings: &Settings, gate: &Durability) -> Next {
        let mut need = self.need;
        match self.outcome {
            Outcome::Report(_) if need.on_disk && !settings.appendonly => {
                return Next::Ends(End::Failed(NO_FILE));
            }
            Outcome::Report(_) => {}
            Outcome::Release(_) => {
                need.on_disk &= settings.appendonly && settings.appendfsync == Fsync::Always;
                need.replicas = need.replicas.min(settings.min_replicas_to_ack as usize);
                need.is_kept &= need.replicas > 0;
            }
        }
        match gate.is_met(&need) {
            true => Next::Ends(End::Met),
            false if need == self.need => Next::Waits,
            false => Next::Needs(need),
        }
    }

    /// Writes what is sent when the wait is over.
    pub fn finish(self, end: End, gate: &Durability, out: &mut Encoder) {
        match (self.outcome, end) {
            (Outcome::Report(_), End::Failed(error)) => out.error(error.wire()),
            (Outcome::Report(report), _) => report.write(out, gate, self.need.reach),
            (Outcome::Release(_), End::Met) => {}
            (Outcome::Release(replies), _) => replies.refuse(out),
        }
    }
}

/// Replies that are not to be sent before the log is safe up to some point.
#[derive(Debug)]
pub(in crate::engine) struct Owed {
    pub reach: Reach,
    pub replies: Replies,
}

/// Where a reply begins in the output, and what is sent instead if it may not be sent in time.
#[derive(Debug)]
struct Start {
    at: Mark,
    otherwise: Option<&'static str>,
}

/// The replies of a group.
#[derive(Debug, Default)]
pub(in crate::engine) struct Replies {
    starts: SmallVec<[Start; 1]>,
    end: Option<Mark>,
}

impl Replies {
    /// One reply, of a command that wrote.
    pub fn one(at: Mark) -> Replies {
        Replies { starts: smallvec![Start { at, otherwise: Some(NOT_ACKNOWLEDGED) }], end: None }
    }

    /// The last one ends where the output does, unless its end is known already.
    pub fn up_to(mut self, out: &Encoder) -> Replies {
        self.end.get_or_insert(out.mark());
        self
    }

    /// The next command's reply begins here.
    pub fn begin(&mut self, out: &Encoder) {
        self.starts.push(Start { at: out.mark(), otherwise: None });
    }

    /// The command that began last has written.
    pub fn wrote(&mut self) {
        if let Some(start) = self.starts.last_mut() {
            start.otherwise = Some(NOT_ACKNOWLEDGED);
        }
    }

    /// The client of the command that began last is sent after keys that have left.
    pub fn sends_after_keys(&mut self) {
        if let Some(start) = self.starts.last_mut() {
            start.otherwise = Some(NOT_KNOWN_TO_HAVE_LEFT);
        }
    }

    /// Replaces the replies that may not be sent by errors.
    fn refuse(self, out: &mut Encoder) {
        let rest = self.end.map(|end| out.split_off(end));
        let mut parts: Vec<(Encoder, Option<&str>)> = Vec::new();
        for start in self.starts.into_iter().rev() {
            parts.push((out.split_off(start.at), start.otherwise));
        }
        for (part, otherwise) in parts.into_iter().rev() {
            match otherwise.filter(|_| !part.is_empty()) {
                Some(error) => out.error(error),
                None => out.append(part),
            }
        }
        if let Some(rest) = rest {
            out.append(rest);
        }
    }
}

/// What every write of this node needs before it is answered; `None` if nothing. `is_logged`:
/// whether somebody wants what they bring about.
#[inline]
pub(in crate::engine) fn need_of_writes(
    is_logged: bool,
    server: &Server,
    settings: &Settings,
) -> Option<Need> {
    let need = Need {
        // While the first base is being written nothing can be made safe.
        on_disk: server.aof.phase() == Phase::On && settings.appendfsync == Fsync::Always,
        replicas: settings.min_replicas_to_ack as usize,
        is_kept: settings.min_replicas_to_ack > 0,
        ..Need::default()
    };
    if !is_logged || need == Need::default() {
        return None;
    }
    // No replica gets what is kept aside.
    let replicas = if server.log.is_aside() { 0 } else { need.replicas };
    let need = Need { replicas, is_kept: replicas > 0, ..need };
    (need != Need::default()).then_some(need)
}

/// When a write's reply turns into an error.
pub(in crate::engine) fn deadline_of_writes(
    settings: &Settings,
    need: &Need,
    now: Millis,
) -> Option<Millis> {
    let timeout = settings.min_replicas_ack_timeout;
    (need.replicas > 0 && timeout > Millis::ZERO).then(|| Millis(now.0.saturating_add(timeout.0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wait(outcome: Outcome) -> SafetyWait {
        let reach = Reach::in_log(10);
        let need = Need { reach, replicas: 1, on_disk: true, ..Need::default() };
        SafetyWait { ticket: 1, deadline: Some(Millis(50)), need, outcome }
    }

    /// What becomes of waits before their time is over: of WAIT, and of a reply that is kept back.
    #[test]
    fn others_can_end_a_wait_that_reports_but_not_send_what_is_not_safe() {
        let (settings, gate) = (Settings::default(), Durability::new(0));
        let [reports, releases] =
            [Outcome::Report(Report::Replicas), Outcome::Release(Replies::default())].map(wait);
        for (nudge, of_report, of_release) in [
            (None, "waits", "waits"),
            (Some(Nudge::Safe), "met", "met"),
            (Some(Nudge::Unblock(false)), "late", "waits"),
            (Some(Nudge::Unblock(true)), "failed", "waits"),
            (Some(Nudge::Demoted), "failed", "late"),
            // The settings ask for nothing any more.
            (Some(Nudge::Recheck), "failed", "met"),
        ] {
            let named = |wait: &SafetyWait, now| match wait.next(nudge, now, &settings, &gate) {
                Next::Waits => "waits",
                Next::Needs(_) => "needs",
                Next::Ends(End::Met) => "met",
                Next::Ends(End::Late) => "late",
                Next::Ends(End::Failed(_)) => "failed",
            };
            let told = [&reports, &releases].map(|wait| named(wait, Millis(49)));
            assert_eq!(told, [of_report, of_release], "{nudge:?}");
            let over = named(&releases, Millis(50));
            assert_eq!(over, if nudge == Some(Nudge::Safe) { "met" } else { "late" }, "{nudge:?}");
        }
    }
}
