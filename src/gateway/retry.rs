//! The retry policy of a round.
//!
//! An attempt starts when the oldest unanswered request has nothing in flight. After a refusal it
//! has one part: the first that was refused. Each attempt without a refusal then doubles the
//! number, so a pipeline into a migrating slot is not sent again in full for each of its requests.

use crate::base::{Millis, NodeId};
use crate::commands::gateway::gathering::{self, GATHERING_TEXT};
use crate::commands::gateway::refusals::HALTED_TEXT;
use crate::resp::scanner;

/// This many redirects in a row are followed without a pause: MOVED, then ASK.
const IMMEDIATE_MAX: u32 = 2;
const PAUSE_MAX: Millis = Millis(100);
/// A blocking request that a node has kept for this long was waiting for data, not for its shard.
const BLOCKED_MIN: Millis = Millis(500);

/// The reason why a part has not run.
#[derive(Clone, Debug)]
pub(super) struct Refusal {
    pub reason: String,
    pub cause: Cause,
    /// The node that has refused the part, or that is unavailable.
    pub node: Option<NodeId>,
    /// The node may have been serving a blocking request until it refused it, for example because
    /// it lost the slot. False for TRYAGAIN, and for a part that reached no node.
    ends_service: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Redirect(Redirect),
    /// The cluster is changing, as during a migration or a planned failover.
    Change,
    /// The request needs its database whole, which the node has asked for.
    Gathering,
    /// This node is unavailable. `None` stands for slots without an owner.
    Outage(Option<NodeId>),
    /// The next attempt removes the cause: it supplies a missing script, or ends the halt.
    Removable,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Redirect {
    pub node: NodeId,
    pub is_ask: bool,
}

impl Refusal {
    /// The refusal of a part that has not reached a node, or that can be retried at once.
    pub fn new(reason: String, cause: Cause) -> Refusal {
        let node = if let Cause::Outage(node) = cause { node } else { None };
        Refusal { reason, cause, node, ends_service: false }
    }

    pub fn is_outage(&self) -> bool {
        matches!(self.cause, Cause::Outage(_))
    }

    /// Reads the refusal frame of the node `from`.
    pub fn of_frame(frame: &[u8], from: NodeId) -> Refusal {
        let mut fields = scanner::elements(frame).map(scanner::text);
        let reason = String::from_utf8_lossy(fields.next().unwrap_or_default()).into_owned();
        let code = reason.split(' ').next().unwrap_or_default();
        let cause = match fields.next().and_then(|id| NodeId::from_text(id).ok()) {
            Some(node) => Cause::Redirect(Redirect { node, is_ask: code == "ASK" }),
            None if matches!(code, "LOADING" | "CLUSTERDOWN" | "MASTERDOWN") => {
                Cause::Outage(Some(from))
            }
            None if reason == HALTED_TEXT => Cause::Removable,
            None if reason == GATHERING_TEXT => Cause::Gathering,
            None => Cause::Change,
        };
        Refusal { ends_service: code != "TRYAGAIN", reason, cause, node: Some(from) }
    }
}

pub(super) enum Decision {
    /// Send this many parts. The redirect applies to the first.
    Send(usize, Option<Redirect>),
    Pause,
    /// The first unsent part has waited for too long.
    TimeOut(Refusal),
}

/// The facts about a round that a decision needs.
pub(super) struct Situation {
    pub now: Millis,
    pub first_unsent: usize,
    /// The longest wait for the part's node.
    pub timeout: Millis,
    /// The part has left a node for which it had waited, so it tries each further node once.
    pub has_moved: bool,
    pub is_blocking: bool,
}

#[derive(Debug)]
pub(super) struct Retry {
    /// The first part that has been refused since the latest attempt began.
    refused: Option<(usize, Refusal)>,
    /// The part that waits for its shard, since when, and its number of refusals.
    waiting: Option<(usize, Millis, u32)>,
    pause_end: Option<Millis>,
    sent_at: Millis,
    window: usize,
    /// No earlier part is unsent. Attempts search from here, because a request can have a part for
    /// each slot, and need an attempt for each.
    pub unsent_from: usize,
}

impl Retry {
    pub fn new(began: Millis) -> Retry {
        Retry {
            refused: None,
            waiting: None,
            pause_end: None,
            sent_at: began,
            window: 0,
            unsent_from: 0,
        }
    }

    pub fn record(&mut self, part: usize, refusal: impl FnOnce() -> Refusal) {
        self.unsent_from = self.unsent_from.min(part);
        if self.refused.as_ref().is_none_or(|(first, _)| part < *first) {
            self.refused = Some((part, refusal()));
        }
    }

    /// Starts the wait for the shard again, because the node's answer has been left unread.
    pub fn restart_wait(&mut self, now: Millis) {
        self.waiting.iter_mut().for_each(|waiting| waiting.1 = now);
    }

    pub fn pause_end(&self) -> Option<Millis> {
        self.pause_end
    }

    /// Whether the part that is to be sent next waits for the gathering of its database.
    pub fn awaits_gathering(&self) -> bool {
        self.refused.as_ref().is_some_and(|(_, refusal)| refusal.cause == Cause::Gathering)
    }

    /// The part that was refused more often than the redirects of a moved slot can explain.
    pub fn waiting_part(&self) -> Option<usize> {
        self.waiting.filter(|&(_, _, refusals)| refusals > IMMEDIATE_MAX).map(|(part, ..)| part)
    }

    /// Decides on the next attempt. `is_too_old` tells whether requests have stopped waiting for
    /// the outage of a node.
    pub fn decide(
        &mut self,
        situation: &Situation,
        is_too_old: impl FnOnce(Option<NodeId>) -> bool,
    ) -> Decision {
        let &Situation { now, first_unsent: part, timeout, has_moved, is_blocking } = situation;
        let Some((_, refusal)) = self.refused.take().filter(|refused| refused.0 == part) else {
            self.waiting = None;
            self.window = self.window.saturating_mul(2).max(1);
            return Decision::Send(self.window, None);
        };
        if self.pause_end.is_none() {
            let was_served =
                is_blocking && refusal.ends_service && now.since(self.sent_at) >= BLOCKED_MIN;
            self.waiting.take_if(|waiting| waiting.0 != part || was_served);
            let (_, since, refusals) = self.waiting.get_or_insert((part, now, 0));
            *refusals = refusals.saturating_add(1);
            let has_remedy = matches!(refusal.cause, Cause::Redirect(_) | Cause::Removable);
            if !has_remedy || *refusals > IMMEDIATE_MAX {
                let is_hopeless = matches!(refusal.cause, Cause::Outage(node) if is_too_old(node));
                let timeout =
                    if refusal.cause == Cause::Gathering { gathering::WAIT } else { timeout };
                if is_hopeless || (has_moved && !has_remedy) || now.since(*since) >= timeout {
                    self.waiting = None;
                    return Decision::TimeOut(refusal);
                }
                self.pause_end = Some(now + Millis(1 << (*refusals).min(8)).min(PAUSE_MAX));
            }
        }
        if self.pause_end.is_some_and(|end| now < end) {
            self.refused = Some((part, refusal));
            return Decision::Pause;
        }
        self.pause_end = None;
        self.sent_at = now;
        self.window = 1;
        match refusal.cause {
            Cause::Redirect(redirect) => Decision::Send(1, Some(redirect)),
            _ => Decision::Send(1, None),
        }
    }
}
