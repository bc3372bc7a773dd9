//! The retry policy of a round.
//!
//! An attempt starts only when nothing is in flight. After a refusal it has one part: the first
//! that was refused. Each attempt without a refusal then doubles the number, so a pipeline into a
//! migrating slot is not sent again in full for each of its requests.

use crate::base::{Millis, NodeId};
use crate::resp::scanner;

/// This many redirects in a row are followed without a pause: MOVED, then ASK.
const IMMEDIATE_MAX: u32 = 2;
const PAUSE_MAX: Millis = Millis(100);
/// A blocking request that a node has kept for this long was waiting for data, not for its shard.
const BLOCKED_MIN: Millis = Millis(500);

/// The reason why a part has not run.
#[derive(Clone, Debug, Default)]
pub(super) struct Refusal {
    reason: String,
    redirect: Option<Redirect>,
    /// The node may have been serving a blocking request until it refused it, for example because
    /// it lost the slot. False for TRYAGAIN, and for a part that reached no node.
    ends_service: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Redirect {
    pub node: NodeId,
    pub is_ask: bool,
}

impl Refusal {
    /// The refusal of a part that has not reached a node.
    pub fn local(reason: String) -> Refusal {
        Refusal { reason, ..Refusal::default() }
    }

    pub fn of_frame(frame: &[u8]) -> Refusal {
        let mut fields = scanner::elements(frame).map(scanner::text);
        let reason = String::from_utf8_lossy(fields.next().unwrap_or_default()).into_owned();
        let node = fields.next().and_then(|id| NodeId::from_text(id).ok());
        let redirect = node.map(|node| Redirect { node, is_ask: reason.starts_with("ASK ") });
        Refusal { ends_service: !reason.starts_with("TRYAGAIN "), reason, redirect }
    }
}

pub(super) enum Decision {
    /// Send this many parts. The redirect applies to the first.
    Send(usize, Option<Redirect>),
    Pause,
    TimeOut(String),
}

#[derive(Debug, Default)]
pub(super) struct Retry {
    /// The first part that the latest attempt left refused.
    refused: Option<(usize, Refusal)>,
    /// The part that waits for its shard, since when, and its number of refusals.
    waiting: Option<(usize, Millis, u32)>,
    pause_end: Option<Millis>,
    sent_at: Millis,
    window: usize,
}

impl Retry {
    pub fn record(&mut self, part: usize, refusal: impl FnOnce() -> Refusal) {
        if self.refused.as_ref().is_none_or(|(first, _)| part < *first) {
            self.refused = Some((part, refusal()));
        }
    }

    pub fn pause_end(&self) -> Option<Millis> {
        self.pause_end
    }

    /// Whether a part was refused more often than the redirects of a moved slot can explain.
    pub fn is_waiting(&self) -> bool {
        self.waiting.is_some_and(|(_, _, refusals)| refusals > IMMEDIATE_MAX)
    }

    /// Decides on the next attempt, when nothing is in flight.
    pub fn decide(&mut self, now: Millis, timeout: Millis, is_blocking: bool) -> Decision {
        let Some((part, refusal)) = &self.refused else {
            (self.waiting, self.window) = (None, self.window.saturating_mul(2).max(1));
            return Decision::Send(self.window, None);
        };
        if self.pause_end.is_none() {
            let was_served =
                is_blocking && refusal.ends_service && now.since(self.sent_at) >= BLOCKED_MIN;
            self.waiting.take_if(|waiting| waiting.0 != *part || was_served);
            let (_, since, refusals) = self.waiting.get_or_insert((*part, now, 0));
            *refusals = refusals.saturating_add(1);
            if refusal.redirect.is_none() || *refusals > IMMEDIATE_MAX {
                if now.since(*since) >= timeout {
                    return Decision::TimeOut(refusal.reason.clone());
                }
                self.pause_end = Some(now + Millis(1 << (*refusals).min(8)).min(PAUSE_MAX));
            }
        }
        // A remaining pause above the maximum means that the clock was set back.
        if self.pause_end.is_some_and(|end| now < end && end.since(now) <= PAUSE_MAX) {
            return Decision::Pause;
        }
        (self.pause_end, self.sent_at, self.window) = (None, now, 1);
        Decision::Send(1, self.refused.take().and_then(|(_, refusal)| refusal.redirect))
    }
}
