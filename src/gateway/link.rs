//! A link: a gateway connection's protocol state with its session on one node.

use std::collections::VecDeque;
use std::ops::Range;

use super::framer::Framer;
use super::outcome::Class;
use super::part::{END_OF_HINT, Payload, least};
use super::remote::Remote;
use super::reply::ABORTED;
use crate::base::{Millis, NodeId};
use crate::commands::gateway::peer::ADOPT_WATCHES;
use crate::commands::gateway::refusals::is_busy;
use crate::resp::scanner::{self, KILLED, Malformed, REFUSAL};
use crate::resp::{Batch, Encoder, Parsed, Proto, encode_command};
use crate::state::scripting::scripts::CachedScript;
use crate::state::{Client, ClientFlags};

/// The capacity that an idle link's queue keeps.
const AWAITED_KEPT: usize = 16;

/// The arguments of PEER NEXT.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Hints {
    pub is_asking: bool,
    pub is_caching: bool,
    pub unwatches: bool,
    /// The session takes over the watches that have moved to its node, in place of its own.
    pub adopts_watches: bool,
    /// The time that earlier attempts have taken, for a request that is alone in its round.
    pub waited: Millis,
}

/// The meaning of a frame from the node.
pub(super) enum Event<'a> {
    Push(&'a [u8]),
    /// The reply of the part with this index.
    Reply(usize, &'a [u8]),
    Refused(usize, &'a [u8]),
    TrackingBegan,
    /// The node has taken a request that restores subscriptions.
    Resubscribed,
    /// The node has rejected subscriptions that the client relies on, tracks with other options
    /// than the client's, or runs a request without tracking.
    StateFailed,
    /// The node runs no further request of the lost trunks.
    Revoked,
}

/// The purpose of a CLIENT TRACKING that the router sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TrackingRequest {
    /// Turns tracking on with the client's options. The node may have them already, because the
    /// router repeats this request behind each halt.
    Start,
    /// The same, if the node itself reports the gap that ends with this request.
    Resume,
    /// Replaces the options that the node may have.
    Change,
    Stop,
}

/// A reply that is expected from the node.
#[derive(Debug)]
enum Awaited {
    /// The reply to a PEER command that must succeed.
    Peer,
    /// The reply to PEER SCRIPT. If it is an error, the script's call reports the failure.
    Script,
    /// The reply to PEER NARROW. If it is an error, the node runs the request without the hint.
    Hint,
    /// The reply to PEER ACKS.
    Acks,
    /// The reply to the router's CLIENT TRACKING.
    Tracking(TrackingRequest),
    /// The reply to a request that restores subscriptions.
    Resubscription,
    /// The reply to PEER REVOKE. Only another process than the one that named the trunks rejects
    /// it.
    Revocation,
    /// The reply to a part of this class that the router has given up.
    Late(Class),
    /// The replies to MULTI and to the queued commands, of which this many remain.
    Queued(u32),
    Part(u32),
}

#[derive(Debug)]
pub(crate) struct Link<T> {
    pub node: NodeId,
    pub(super) created: Millis,
    /// The node is silent, so the link takes no requests. See `Router::set_silent`.
    pub(super) is_silent: bool,
    /// The node has sent something, so it has the client's session.
    pub(super) has_answered: bool,
    /// The driver's connection to the node.
    pub transport: T,
    /// The requests that the driver must send.
    pub out: Encoder,
    pub(super) framer: Framer,
    pub(super) remote: Remote,
    /// The node's session may have watched keys.
    pub(super) watches: bool,
    /// The latest request of this round that the node has answered. The node's pushes follow that
    /// request's reply.
    pub(super) answered: Option<usize>,
    /// The version of the client's state that was last sent to the node.
    state_version: u64,
    is_halted: bool,
    has_hints: bool,
    awaited: VecDeque<Awaited>,
    /// The number of [`Awaited::Resubscription`] in `awaited`.
    resubscriptions: u32,
    /// The frame that has made the current transaction fail.
    failure: Vec<u8>,
    /// The error with which the node has rejected the client's state.
    rejection: Vec<u8>,
}

impl<T: Default> Link<T> {
    pub(super) fn new(node: NodeId, created: Millis) -> Link<T> {
        Link {
            node,
            created,
            is_silent: false,
            has_answered: false,
            transport: T::default(),
            out: Encoder::default(),
            framer: Framer::default(),
            remote: Remote::default(),
            watches: false,
            answered: None,
            state_version: 0,
            is_halted: false,
            has_hints: false,
            awaited: VecDeque::new(),
            resubscriptions: 0,
            failure: Vec::new(),
            rejection: Vec::new(),
        }
    }

    /// The indexes of the parts in flight.
    pub(super) fn parts(&self) -> impl DoubleEndedIterator<Item = usize> {
        self.awaited.iter().filter_map(|awaited| match awaited {
            Awaited::Part(index) => Some(*index as usize),
            _ => None,
        })
    }

    pub fn has_parts(&self) -> bool {
        self.parts().next().is_some()
    }

    /// Whether a part of the round's oldest unanswered request is in flight.
    ///
    /// The parts in flight are those of one attempt in ascending order, followed by retries of the
    /// oldest request. So only the first and the last need a look.
    pub(super) fn has_oldest(&self, oldest: &Range<usize>) -> bool {
        let is_oldest = |part: usize| oldest.contains(&part);
        self.parts().next_back().is_some_and(is_oldest)
            || self.parts().next().is_some_and(is_oldest)
    }

    /// The part whose reply is the node's next frame, unless that frame is a push or a refusal.
    pub(super) fn next_part(&self) -> Option<usize> {
        match self.awaited.front()? {
            Awaited::Part(index) if self.failure.is_empty() => Some(*index as usize),
            _ => None,
        }
    }

    /// Records the end of a reply that was not buffered. Returns the part that still awaits it.
    pub(super) fn end_reply(&mut self) -> Option<usize> {
        let part = self.next_part();
        self.awaited.pop_front();
        self.failure.clear();
        part
    }

    /// Stops waiting for the parts for which `class_of` returns a class. Their replies and refusals
    /// are discarded.
    pub(super) fn give_up(&mut self, class_of: impl Fn(usize) -> Option<Class>) {
        for awaited in &mut self.awaited {
            if let Awaited::Part(index) = *awaited
                && let Some(class) = class_of(index as usize)
            {
                *awaited = Awaited::Late(class);
            }
        }
    }

    /// Sends an encoded CLIENT TRACKING. If the node refuses it, the halt also stops the requests
    /// behind it.
    #[cold]
    pub(super) fn track(&mut self, request: &[u8], purpose: TrackingRequest) {
        self.resume();
        self.out.raw(request);
        self.awaited.push_back(Awaited::Tracking(purpose));
        self.remote.will_track = purpose != TrackingRequest::Stop;
    }

    /// Whether the node tracks for the client, or a request in flight could make it do so.
    pub(super) fn may_track(&self) -> bool {
        self.remote.tracks || self.awaited.iter().any(|it| matches!(it, Awaited::Tracking(_)))
    }

    #[cold]
    fn on_tracking_reply(
        &mut self,
        purpose: TrackingRequest,
        frame: &[u8],
    ) -> Option<Event<'static>> {
        if frame[0] == b'+' {
            let is_on = purpose != TrackingRequest::Stop;
            let has_tracked = std::mem::replace(&mut self.remote.tracks, is_on);
            let has_begun = is_on && !has_tracked && purpose != TrackingRequest::Resume;
            return has_begun.then_some(Event::TrackingBegan);
        }
        self.remote.will_track = false;
        let has_parts = self.has_parts();
        if frame[0] == REFUSAL && has_parts && self.failure.is_empty() {
            self.failure = frame.to_vec();
        }
        let is_change = matches!(purpose, TrackingRequest::Change | TrackingRequest::Stop);
        let has_old_options = self.remote.tracks && is_change;
        (has_old_options || (frame[0] != REFUSAL && has_parts)).then_some(Event::StateFailed)
    }

    /// Whether the node has yet to answer a part that the router has given up.
    pub(super) fn is_late(&self) -> bool {
        self.awaited.iter().any(|awaited| matches!(awaited, Awaited::Late(_)))
    }

    /// Whether the node may still run a write that the router has given up.
    pub(super) fn has_late_write(&self) -> bool {
        self.awaited.iter().any(|awaited| matches!(awaited, Awaited::Late(Class::Write)))
    }

    /// Whether the node's next frame is a reply that the router discards, unless it is a push.
    pub(super) fn is_next_late(&self) -> bool {
        matches!(self.awaited.front(), Some(Awaited::Late(_)))
    }

    pub fn is_silent(&self) -> bool {
        self.is_silent
    }

    /// Makes the node refuse the remaining requests of these trunks, before this link's requests.
    pub(super) fn revoke(&mut self, trunks: &[i64]) {
        let mut args = vec!["PEER".to_owned(), "REVOKE".to_owned()];
        args.extend(trunks.iter().map(i64::to_string));
        self.out.request(args.iter().map(String::as_bytes));
        self.awaited.push_back(Awaited::Revocation);
    }

    /// Sends a request that restores subscriptions.
    pub(super) fn resubscribe(&mut self, command: &str, names: &[&[u8]]) {
        self.resume();
        self.out.raw(&encode_command(&[&[command.as_bytes()], names].concat()));
        self.awaited.push_back(Awaited::Resubscription);
        self.resubscriptions += 1;
    }

    pub(super) fn unsubscribe_all(&mut self) {
        self.remote.is_outdated = false;
        if self.remote.channels > 0 {
            self.resubscribe("UNSUBSCRIBE", &[]);
            self.resubscribe("PUNSUBSCRIBE", &[]);
        }
        if self.remote.shard_channels > 0 {
            self.resubscribe("SUNSUBSCRIBE", &[]);
        }
    }

    pub(super) fn is_resubscribing(&self) -> bool {
        self.resubscriptions > 0
    }

    #[cold]
    fn on_resubscription_reply(&mut self, frame: &[u8]) -> Option<Event<'static>> {
        self.resubscriptions -= 1;
        if frame[0] == REFUSAL || is_busy(&frame[1..]) {
            self.remote.is_outdated = true;
            return None;
        }
        Some(if frame[0] == b'-' { Event::StateFailed } else { Event::Resubscribed })
    }

    /// Records that the link delivers no further replies.
    pub(super) fn end(&mut self) {
        self.awaited.clear();
        self.resubscriptions = 0;
    }

    pub(super) fn is_idle(&self) -> bool {
        self.awaited.is_empty()
    }

    /// Whether the node has neither requests nor subscriptions of the client.
    pub fn is_quiet(&self) -> bool {
        self.is_idle()
            && !self.remote.is_subscribed()
            && !self.remote.tracks
            && !self.remote.monitors
    }

    pub(super) fn is_rejected(&self) -> bool {
        !self.rejection.is_empty()
    }

    pub(super) fn end_round(&mut self) {
        self.answered = None;
        if self.awaited.capacity() > AWAITED_KEPT {
            self.awaited.shrink_to(AWAITED_KEPT);
        }
    }

    /// Sends the client's state, unless the node has this version.
    #[inline]
    pub(super) fn update_state(&mut self, client: &Client, version: u64, proto: Proto) {
        if std::mem::replace(&mut self.state_version, version) == version {
            return;
        }
        self.resume();
        let details = client.shared.details.lock();
        let db = client.db.to_string();
        self.command(&[
            b"STATE",
            db.as_bytes(),
            if proto == Proto::Resp3 { b"3" } else { b"2" },
            digit(client.flags.contains(ClientFlags::NO_EVICT)),
            digit(client.flags.contains(ClientFlags::NO_TOUCH)),
            &details.name,
            &details.lib_name,
            &details.lib_version,
        ]);
    }

    /// Sends PEER RESUME if the session is halted, that is, refuses all requests since an earlier
    /// refusal. A session that has rejected the client's state stays halted, because requests could
    /// otherwise run in the wrong database.
    #[inline]
    fn resume(&mut self) {
        if self.is_halted && !self.is_rejected() {
            self.is_halted = false;
            self.command(&[b"RESUME"]);
        }
    }

    /// Sends a script, which the node caches unless it has it already.
    #[cold]
    pub(super) fn supply(&mut self, script: &CachedScript) {
        let digest = crate::script::hex_digest(&script.sha);
        self.out.request([b"PEER", &b"SCRIPT"[..], &digest, &script.text].into_iter());
        self.awaited.push_back(Awaited::Script);
    }

    /// Prepares for a write, while the gateway's own `min-replicas-to-ack` is `own`. Before the
    /// first write, the link asks another node for its value. That value may fall later, so the
    /// gateway's own value, which normally changes with it, is a limit too.
    #[inline]
    pub(super) fn before_write(&mut self, own: u32, is_home: bool) {
        if self.remote.acks.is_none() && own > 0 && !is_home {
            self.out.request([b"PEER", &b"ACKS"[..]].into_iter());
            self.awaited.push_back(Awaited::Acks);
        }
        self.remote.acks = least(self.remote.acks, Some(own));
    }

    /// Sends a part. `pass` may take a client's request that no output of the link precedes.
    #[inline]
    pub(super) fn send(
        &mut self,
        (index, payload): (usize, &Payload),
        hints: Hints,
        (batch, input): (&Batch, &[u8]),
        pass: impl FnOnce(Parsed<'_>) -> bool,
    ) {
        self.resume();
        // PEER NEXT must be the last command ahead of the request.
        match payload {
            Payload::Narrowed(narrowed) => self.narrow(&narrowed.hint),
            Payload::Scoped(scoped) => self.narrow(&scoped.hint),
            _ => {}
        }
        let has_hints = hints != Hints::default();
        if std::mem::replace(&mut self.has_hints, has_hints) || has_hints {
            let [asking, caching, unwatch] =
                [hints.is_asking, hints.is_caching, hints.unwatches].map(digit);
            let unwatch =
                if hints.adopts_watches { &[b'0' + ADOPT_WATCHES as u8][..] } else { unwatch };
            self.command(&[
                b"NEXT",
                asking,
                caching,
                unwatch,
                hints.waited.0.to_string().as_bytes(),
            ]);
            self.watches = hints.adopts_watches || (self.watches && !hints.unwatches);
        }
        match payload {
            Payload::Request(request) | Payload::Call { request, .. } => {
                if !(self.out.is_empty() && pass(Parsed { batch, input, index: *request })) {
                    match batch.encoded(input, *request) {
                        Some(encoded) => self.out.raw(encoded),
                        None => self.out.request(batch.request(input, *request).args()),
                    }
                }
            }
            Payload::Encoded(bytes) => self.out.raw(bytes),
            Payload::Transaction(block) => {
                self.out.raw(block.encoded.whole().expect("a block copies its requests"));
                self.awaited.push_back(Awaited::Queued(block.count as u32 - 1));
            }
            Payload::Narrowed(narrowed) => return self.send_hinted(index, &narrowed.request),
            Payload::Scoped(scoped) => return self.send_hinted(index, &scoped.request),
        }
        self.awaited.push_back(Awaited::Part(index as u32));
    }

    #[cold]
    fn send_hinted(&mut self, index: usize, request: &[u8]) {
        self.out.raw(request);
        self.awaited.push_back(Awaited::Part(index as u32));
        self.narrow(END_OF_HINT);
    }

    /// Sends a request without any effect, so that the node shows that it has the session.
    #[cold]
    pub(super) fn probe(&mut self) {
        self.command(&[b"ACKS"]);
    }

    #[cold]
    fn narrow(&mut self, request: &[u8]) {
        self.out.raw(request);
        self.awaited.push_back(Awaited::Hint);
    }

    #[cold]
    fn command(&mut self, args: &[&[u8]]) {
        self.out.raw(&encode_command(&[&[&b"PEER"[..]], args].concat()));
        self.awaited.push_back(Awaited::Peer);
    }

    /// Interprets the node's next frame. The event may borrow `scratch`.
    ///
    /// # Errors
    /// If the session was killed, or the frame answers no request.
    #[inline]
    pub(super) fn interpret<'a>(
        &mut self,
        frame: &'a [u8],
        scratch: &'a mut Vec<u8>,
    ) -> Result<Option<Event<'a>>, Malformed> {
        match frame[0] {
            b'>' => return Ok(Some(Event::Push(frame))),
            kind if kind == KILLED[0] => return Err(Malformed),
            REFUSAL => {
                self.is_halted = true;
                // The halt also stops a CLIENT TRACKING in flight, so it must follow PEER RESUME.
                self.remote.will_track &= self.remote.tracks;
            }
            _ => {}
        }
        match (self.awaited.pop_front().ok_or(Malformed)?, frame[0]) {
            (Awaited::Part(index), kind) if kind != REFUSAL && self.failure.is_empty() => {
                return Ok(Some(Event::Reply(index as usize, frame)));
            }
            (Awaited::Part(index), _) => {
                *scratch = self.explain(frame);
                let event = if scratch[0] == REFUSAL { Event::Refused } else { Event::Reply };
                return Ok(Some(event(index as usize, scratch)));
            }
            (Awaited::Peer, b'-') => self.rejection = frame.to_vec(),
            (Awaited::Queued(count), kind) => {
                if count > 1 {
                    self.awaited.push_front(Awaited::Queued(count - 1));
                }
                if matches!(kind, b'-' | REFUSAL) && self.failure.is_empty() {
                    self.failure = frame.to_vec();
                }
            }
            (Awaited::Tracking(purpose), _) => return Ok(self.on_tracking_reply(purpose, frame)),
            (Awaited::Resubscription, _) => return Ok(self.on_resubscription_reply(frame)),
            (Awaited::Revocation, _) => return Ok(Some(Event::Revoked)),
            (Awaited::Late(_), _) => self.failure.clear(),
            (Awaited::Acks, _) => {
                let acks = scanner::integer(frame).and_then(|it| u32::try_from(it).ok());
                self.remote.acks = least(self.remote.acks, Some(acks.unwrap_or(0)));
            }
            (Awaited::Peer | Awaited::Script | Awaited::Hint, _) => {}
        }
        Ok(None)
    }

    /// The frame to report for a part that has not run. `last` is the part's final reply; if an
    /// earlier error or refusal caused it, that cause is reported instead.
    #[cold]
    fn explain(&mut self, last: &[u8]) -> Vec<u8> {
        let failure = std::mem::take(&mut self.failure);
        match (&failure[..], last[0]) {
            (_, REFUSAL) if self.is_rejected() => self.rejection.clone(),
            ([REFUSAL, ..], REFUSAL) => failure,
            ([b'-', cause @ ..], b'-') => [ABORTED, cause].concat(),
            _ => last.to_vec(),
        }
    }
}

fn digit(is_set: bool) -> &'static [u8] {
    if is_set { b"1" } else { b"0" }
}
