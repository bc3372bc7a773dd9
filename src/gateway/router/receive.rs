//! The router's handling of the frames that nodes send.

use super::stream::UNLIMITED;
use super::{Closure, Router};
use crate::base::Millis;
use crate::commands::gateway::fence::is_retryable;
use crate::gateway::link::Event;
use crate::gateway::pushes::{self, Push};
use crate::gateway::reply::ABORTED;
use crate::gateway::retry::{Cause, Refusal};
use crate::gateway::round::{Kind, Payload, State, Tracking};
use crate::resp::Proto;
use crate::resp::scanner::{self, Malformed};

impl<T: Default> Router<T> {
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
        let mut framer = std::mem::take(&mut self.links[at].framer);
        let mut scratch = Vec::new();
        self.partial_bytes -= framer.buffered();
        framer.feed(bytes, |frame| {
            match self.links[at].interpret(frame, &mut scratch)? {
                Some(Event::Reply(part, reply)) => self.on_reply(at, part, reply),
                Some(Event::Refused(part, refusal)) => self.on_refusal(at, part, refusal, now),
                Some(Event::Push(push)) => self.on_push(at, push),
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
    pub(super) fn on_reply(&mut self, at: usize, index: usize, reply: &[u8]) {
        let link = &mut self.links[at];
        let part = &self.round.parts[index];
        link.answered = link.answered.max(Some(part.request));
        link.remote.has_written |= part.traits.may_write;
        if reply.starts_with(b"-NOACK") {
            link.remote.acks = Some(0);
        }
        if part.traits.uses_data {
            self.outages.borrow_mut().end(link.node);
        }
        match self.round.kind.filter(|_| reply.first() != Some(&b'-')) {
            Some(Kind::Watch) => {
                link.watches = true;
                self.modes.add_watch(part.target, link.node);
            }
            Some(Kind::WatchedExec) => link.watches = false,
            Some(Kind::Subscribe | Kind::Unsubscribe) => self.successes += 1,
            Some(Kind::Tracking(mode)) => {
                link.remote.tracks = mode != Tracking::Off;
                self.modes.tracking = mode;
                self.successes += 1;
            }
            _ => {}
        }
        match self.discards_replies() {
            true => self.round.set(index, State::Lost),
            false => self.round.answer(index, reply, &mut self.out),
        }
    }

    #[cold]
    fn on_refusal(&mut self, at: usize, index: usize, frame: &[u8], now: Millis) {
        let node = self.links[at].node;
        let mut refusal = Refusal::of_frame(frame, node);
        match &mut self.round.parts[index].payload {
            // A refusal may carry a request to send instead of the original. A blocked XREAD uses
            // this to continue from the ID that its `$` stood for.
            payload if is_retryable(refusal.reason.as_bytes()) => {
                if let Some(request) = scanner::elements(frame).nth(2) {
                    *payload = Payload::Encoded(request.to_vec());
                }
            }
            Payload::Call { was_missing: was_missing @ false, .. } => {
                *was_missing = true;
                refusal.cause = Cause::MissingScript;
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
            Cause::Change | Cause::MissingScript => {}
        }
        self.refuse(index, || refusal);
        self.round.write_replies(&mut self.out);
    }

    fn on_push(&mut self, at: usize, frame: &[u8]) {
        if self.discards_replies() {
            return;
        }
        let link = &mut self.links[at];
        let is_resp2 = self.out.proto() == Proto::Resp2;
        let push = pushes::read(frame, &mut link.remote, self.layout.is_first(link.node));
        let after = link.answered;
        let kind = self.round.kind;
        let mut body = &frame[1..];
        let mut count = String::new();
        match push {
            Push::Duplicate => return,
            Push::Tracking if is_resp2 => return,
            // The node has unsubscribed the client because the channel's slot has moved. Close the
            // connection, because a client of a standalone server would not resubscribe otherwise.
            Push::ShardChange { is_end: true, .. } if kind != Some(Kind::Unsubscribe) => {
                return self.close(Closure::PrimaryChanged);
            }
            Push::ShardChange { count_len, .. } => {
                let counts = self.links.iter().map(|link| u64::from(link.remote.shard_channels));
                count = format!(":{}\r\n", counts.sum::<u64>());
                body = &body[..body.len() - count_len];
            }
            Push::Message | Push::Event | Push::Tracking => {}
        }
        let pieces = [if is_resp2 { &b"*"[..] } else { b">" }, body, count.as_bytes()];
        // A confirmation waits until all nodes have subscribed. The events of other nodes follow a
        // subscribe confirmation, and precede an unsubscribe confirmation.
        let is_event = matches!(push, Push::Event);
        let buffer = match kind {
            Some(Kind::Subscribe) => &mut self.deferred[usize::from(is_event)],
            Some(Kind::Unsubscribe) => &mut self.deferred[usize::from(!is_event)],
            Some(Kind::Reset) if self.round.is_done() => return,
            _ => return self.round.push(after, &pieces, &mut self.out),
        };
        pieces.iter().for_each(|piece| buffer.extend_from_slice(piece));
    }
}
