//! The router's handling of the frames that nodes send.

use super::stream::UNLIMITED;
use super::{Closure, HOME, Router, Transport};
use crate::base::Millis;
use crate::commands::gateway::refusals::{is_busy, is_retryable};
use crate::gateway::effect::Effect;
use crate::gateway::link::Event;
use crate::gateway::part::{Payload, Target};
use crate::gateway::pushes::{self, Push};
use crate::gateway::reply::ABORTED;
use crate::gateway::retry::{Cause, Refusal};
use crate::gateway::round::{Kind, State};
use crate::resp::Proto;
use crate::resp::scanner::{self, Malformed};

impl<T: Transport> Router<T> {
    /// Takes bytes from the node of the link at this index.
    ///
    /// # Errors
    /// If the link is unusable. The driver must then report [`super::LinkFailure::Ended`].
    pub fn receive(&mut self, at: usize, bytes: &[u8], now: Millis) -> Result<(), Malformed> {
        let buffers_all = self.portion == UNLIMITED
            && self.stream.is_none()
            && self.links[at].framer.unbuffered.is_none();
        match buffers_all {
            true => self.receive_frames(at, bytes, now),
            false => self.cut_through(at, bytes, now),
        }
    }

    /// Handles the frames that `bytes` complete, and buffers the rest.
    pub(super) fn receive_frames(
        &mut self,
        at: usize,
        bytes: &[u8],
        now: Millis,
    ) -> Result<(), Malformed> {
        if !self.links[at].has_answered {
            self.on_first_answer(at);
        }
        let mut framer = std::mem::take(&mut self.links[at].framer);
        let mut scratch = Vec::new();
        self.partial_bytes -= framer.buffered();
        framer.feed(bytes, |frame| {
            match self.links[at].interpret(frame, &mut scratch)? {
                Some(Event::Reply(part, reply)) => self.on_reply(at, part, reply),
                Some(Event::Refused(part, refusal)) => self.on_refusal(at, part, refusal, now),
                Some(Event::Push(push)) => self.on_push(at, push),
                Some(Event::TrackingBegan) => self.on_tracking_began(),
                Some(Event::Resubscribed) => self.on_resubscribed(now),
                Some(Event::StateFailed) => self.close(Closure::LostLink),
                Some(Event::Revoked) => _ = self.lost_trunks.remove(&self.links[at].node),
                None => {}
            }
            Ok(())
        })?;
        self.partial_bytes += framer.buffered();
        self.links[at].framer = framer;
        Ok(())
    }

    /// Handles a part's reply, which is empty if it has streamed.
    #[inline(always)]
    pub(super) fn on_reply(&mut self, at: usize, index: usize, mut reply: &[u8]) {
        let link = &mut self.links[at];
        let part = &self.round.parts[index];
        link.answered = link.answered.max(Some(part.request));
        if part.traits.may_write {
            link.remote.has_written = true;
            self.modes.wait_limit.note_write();
        }
        let is_error = reply.first() == Some(&b'-');
        if is_error && reply.starts_with(b"-NOACK") {
            link.remote.acks = Some(0);
        }
        if part.traits.uses_data {
            self.outages.borrow_mut().end(link.node);
            if !self.failing_since.is_empty() {
                self.failing_since.remove(&link.node);
            }
        }
        if is_error && reply.starts_with(b"-NOREPLICAS ") {
            return self.relay_lack_of_replicas(index, reply);
        }
        self.burst_has_effect |= part.traits.class.has_effect();
        match self.round.effect.filter(|_| !is_error) {
            Some(Effect::Watch) => {
                link.watches = true;
                self.modes.add_watch(part, link.node, self.round.db, &self.layout);
            }
            Some(Effect::WatchedExec) => link.watches = false,
            Some(Effect::Subscription(_)) => self.on_changed(at, index),
            Some(Effect::Tracking) => {
                self.on_tracking_accepted(at);
                // The next round sends the OK.
                reply = b"";
            }
            Some(Effect::Monitor) => link.remote.monitors = true,
            Some(Effect::Search | Effect::Spread) => self.on_search_reply(at, reply),
            _ => {}
        }
        self.deliver(index, reply);
    }

    #[inline(always)]
    pub(super) fn deliver(&mut self, index: usize, reply: &[u8]) {
        match self.discards_replies() {
            true => self.round.set(index, State::Lost),
            false if self.round.is_measuring() => {
                self.round.count_discarded(Some(index), reply.len());
                self.round.set(index, State::Unsent);
            }
            false => self.round.answer(index, reply, &mut self.out),
        }
    }

    #[cold]
    fn on_refusal(&mut self, at: usize, index: usize, frame: &[u8], now: Millis) {
        if self.round.kind == Some(Kind::Local) {
            return self.round.set(index, State::Unsent);
        }
        let node = self.links[at].node;
        let mut refusal = Refusal::of_frame(frame, node);
        // BUSY is no outage, because the node may still serve its other slots.
        let is_busy = is_busy(refusal.reason.as_bytes());
        let moves =
            is_busy && self.round.parts[index].target == Target::Any && self.pass_over(node);
        match &mut self.round.parts[index].payload {
            _ if moves => {}
            // A refusal may carry a request to send instead of the original. A blocked XREAD uses
            // this to continue from the ID that its `$` stood for.
            payload if is_retryable(refusal.reason.as_bytes()) => {
                if let Some(request) = scanner::elements(frame).nth(2) {
                    *payload = Payload::Encoded(request.to_vec());
                }
            }
            Payload::Call { was_missing: was_missing @ false, .. } if !is_busy => {
                *was_missing = true;
                refusal.cause = Cause::Removable;
            }
            // No retry would succeed, as when MULTI is denied or no node has the script.
            payload => {
                let start = if matches!(payload, Payload::Transaction(_)) { ABORTED } else { b"-" };
                let error = [start, refusal.reason.as_bytes(), b"\r\n"].concat();
                return self.round.answer(index, &error, &mut self.out);
            }
        }
        match refusal.cause {
            Cause::Outage(node) => self.outages.borrow_mut().confirm(node, now, now),
            Cause::Redirect(_) => self.outages.borrow_mut().end(node),
            Cause::Gathering => self.on_gathering(at, index),
            Cause::Change | Cause::Removable => {}
        }
        self.refuse(index, || refusal);
        self.round.write_replies(&mut self.out);
    }

    fn on_push(&mut self, at: usize, frame: &[u8]) {
        if self.discards_replies() {
            return;
        }
        let is_holder = self.is_holder(at);
        let takes_invalidations = self.takes_invalidations();
        let link = &mut self.links[at];
        let is_resp2 = self.out.proto() == Proto::Resp2;
        let mut translates = self.modes.translates_pushes;
        match pushes::read(frame, &mut link.remote, is_holder) {
            Push::Duplicate => return,
            Push::Line => return self.on_monitor_line(frame),
            Push::Confirmation => {
                if self.round.subscribes() {
                    self.deferred.get_or_insert_default();
                }
                if !link.is_resubscribing() {
                    self.restoration.request();
                }
                return;
            }
            Push::TargetLost => return self.lose_redirect_target(),
            Push::RedirectBroken => {
                self.modes.tracking.iter_mut().for_each(|it| it.is_redirect_broken = true);
                self.restoration.request();
                if is_resp2 {
                    return;
                }
            }
            Push::Tracking | Push::Redirected => {
                // On a replica, the home session repeats the invalidations of its primary.
                let is_repeated =
                    at == HOME && !link.remote.tracks && !self.layout.is_primary(link.node);
                if is_repeated || !takes_invalidations {
                    return;
                }
                translates = is_resp2;
            }
            Push::Message => {}
        }
        let translated = translates.then(|| pushes::to_resp2(frame));
        let body = &translated.as_deref().unwrap_or(frame)[1..];
        let start: &[u8] = if is_resp2 { b"*" } else { b">" };
        if let Some(deferred) = &mut self.deferred {
            deferred.extend_from_slice(start);
            deferred.extend_from_slice(body);
        } else if !(self.round.effect == Some(Effect::Reset) && self.round.is_done()) {
            self.round.push(link.answered, &[start, body], &mut self.out);
        }
    }
}
