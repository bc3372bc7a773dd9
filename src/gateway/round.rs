//! A round: consecutive requests of a client that are in progress together.
//!
//! Each request has any number of *parts*, each of which runs on one node. The next round begins
//! when all requests of this one have their replies.

use std::borrow::Cow;
use std::ops::Range;

use super::{info, merge};
use crate::base::{Millis, NodeId, Slot};
use crate::resp::Encoder;
use crate::spec::Merge;

/// The node that runs a part. Each attempt resolves it with the latest layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Home,
    First,
    Slot(Slot),
    /// This primary. If it no longer has slots, as after a failover, the current owner of the given
    /// slot, which used to be one of them.
    Shard(NodeId, Slot),
    /// Only this node. If it refuses, the round's kind decides what happens: see `Router::refuse`.
    Node(NodeId),
}

#[derive(Debug)]
pub(super) enum Payload {
    /// The client's request with this index in the parsed batch.
    Request(usize),
    /// Encoded requests, and their number. The reply to the last one is the part's reply.
    Encoded(Vec<u8>, usize),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum State {
    Unsent,
    Sent,
    Answered(Vec<u8>),
    Skipped,
    /// The part may have run, but its reply will never arrive.
    Lost,
}

#[derive(Debug)]
pub(super) struct Part {
    /// The index of its request in the round.
    pub request: usize,
    pub target: Target,
    pub payload: Payload,
    pub traits: Traits,
    state: State,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Traits {
    pub may_write: bool,
    /// CLIENT CACHING precedes the request.
    pub is_caching: bool,
}

/// How a request's reply follows from those of its parts.
#[derive(Debug)]
pub(super) enum Reply {
    /// The encoded reply, which is already known.
    Ready(Cow<'static, [u8]>),
    /// The reply of the only part, or a nil array if it was skipped.
    Relayed,
    Merged(Merge),
    /// An array with one element per key. The vector has, for each key, the index of the part whose
    /// reply supplies that element.
    ByKey(Vec<usize>),
    Info,
    /// For WAIT and WAITAOF: the minimum of the nodes' counts, or zero if a write may be lost.
    Wait {
        is_lost: bool,
    },
}

/// What the requests of a round have in common. A request of another kind starts the next round,
/// and so runs after all of these.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Requests with keys. Those for different shards may run in any order.
    Slots,
    First,
    Home,
    /// A round of this kind, or of any kind below, has a single request.
    Barrier,
    Blocking,
    Info,
    Wait,
    Session,
    Reset,
    Watch,
    WatchedExec,
    Subscribe,
    Unsubscribe,
    Tracking(Tracking),
}

/// The mode of CLIENT TRACKING.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Tracking {
    #[default]
    Off,
    On,
    OptIn,
    OptOut,
    Broadcast,
}

#[derive(Debug)]
struct Request {
    reply: Reply,
    parts: Range<usize>,
    /// The number of its parts that are neither answered nor skipped.
    missing: usize,
    /// The pushes that follow its reply.
    pushes: Vec<u8>,
}

#[derive(Debug, Default)]
pub(super) struct Round {
    /// `None` while no request needs a node.
    pub kind: Option<Kind>,
    pub began: Millis,
    requests: Vec<Request>,
    pub parts: Vec<Part>,
    /// The number of requests whose replies are written.
    written: usize,
    /// The number of parts in [`State::Sent`].
    in_flight: usize,
    /// The bytes of the replies and pushes that wait for an earlier reply.
    held: usize,
}

impl Round {
    pub fn new(capacity: usize, began: Millis) -> Round {
        let (requests, parts) = (Vec::with_capacity(capacity), Vec::with_capacity(capacity));
        Round { requests, parts, began, ..Round::default() }
    }

    /// Whether a request of this kind may join. If so, the round has that kind afterwards.
    #[inline]
    pub fn admits(&mut self, kind: Kind) -> bool {
        *self.kind.get_or_insert(kind) == kind
    }

    #[inline]
    pub fn is_full(&self) -> bool {
        !matches!(self.kind, None | Some(Kind::Slots | Kind::First | Kind::Home))
    }

    #[inline(always)]
    pub fn add(
        &mut self,
        reply: Reply,
        traits: Traits,
        parts: impl IntoIterator<Item = (Target, Payload)>,
    ) {
        let (request, first) = (self.requests.len(), self.parts.len());
        for (target, payload) in parts {
            self.parts.push(Part { request, target, payload, traits, state: State::Unsent });
        }
        let parts = first..self.parts.len();
        self.requests.push(Request { reply, missing: parts.len(), parts, pushes: Vec::new() });
    }

    pub fn is_done(&self) -> bool {
        self.written == self.requests.len()
    }

    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Whether some replies are written, and others are on their way.
    pub fn is_half_written(&self) -> bool {
        self.written > 0 && self.in_flight > 0
    }

    pub fn in_flight(&self) -> usize {
        self.in_flight
    }

    pub fn held(&self) -> usize {
        self.held
    }

    #[inline]
    pub fn next_unsent(&self, from: usize) -> Option<usize> {
        (from..self.parts.len()).find(|&index| self.parts[index].state == State::Unsent)
    }

    /// Changes the state of an unfinished part.
    #[inline(always)]
    pub fn set(&mut self, index: usize, state: State) {
        let part = &mut self.parts[index];
        debug_assert!(matches!(part.state, State::Unsent | State::Sent), "it finishes once");
        self.in_flight -= usize::from(part.state == State::Sent);
        match &state {
            State::Sent => self.in_flight += 1,
            State::Answered(reply) => {
                self.held += reply.len();
                self.requests[part.request].missing -= 1;
            }
            State::Skipped => self.requests[part.request].missing -= 1,
            State::Unsent | State::Lost => {}
        }
        part.state = state;
    }

    /// Records the reply to a part that was sent, and writes the replies that are now complete.
    #[inline(always)]
    pub fn answer(&mut self, index: usize, frame: &[u8], out: &mut Encoder) {
        let request = self.parts[index].request;
        if request == self.written && matches!(self.requests[request].reply, Reply::Relayed) {
            out.raw(frame);
            self.set(index, State::Skipped);
            self.written += 1;
        } else {
            self.set(index, State::Answered(frame.to_vec()));
        }
        self.write_replies(out);
    }

    /// Writes a push after the reply of the request `after`.
    pub fn push(&mut self, after: Option<usize>, pieces: &[&[u8]], out: &mut Encoder) {
        for piece in pieces {
            match after.filter(|&request| request >= self.written) {
                Some(request) => {
                    self.held += piece.len();
                    self.requests[request].pushes.extend_from_slice(piece);
                }
                None => out.raw(piece),
            }
        }
    }

    /// Fails the requests that have unsent parts, because their shard has not served them in time.
    pub fn time_out(&mut self, reason: &str) {
        for request in self.requests.iter_mut().filter(|request| request.missing > 0) {
            let has_written = |part: &Part| {
                part.traits.may_write && matches!(&part.state, State::Answered(it) if it[0] != b'-')
            };
            let mut error = Encoder::default();
            let text = match self.parts[request.parts.clone()].iter().any(has_written) {
                true => "NOACK Only a part of the request has run",
                false => "LOADING The request has not run",
            };
            error.error(format!(
                "{text}, because a shard was unavailable for gateway-timeout ({reason}). Try \
                 again, or run redpoll cluster check"
            ));
            (request.reply, request.missing) = (Reply::Ready(error.into_bytes().into()), 0);
        }
    }

    /// Writes the replies that are complete, up to the first that is not.
    #[inline]
    pub fn write_replies(&mut self, out: &mut Encoder) {
        while self.requests.get(self.written).is_some_and(|request| request.missing == 0) {
            self.write_next(out);
        }
    }

    fn write_next(&mut self, out: &mut Encoder) {
        let request = &mut self.requests[self.written];
        let parts = &mut self.parts[request.parts.clone()];
        let mut frames = smallvec::SmallVec::<[Vec<u8>; 1]>::new();
        for part in parts.iter_mut() {
            if let State::Answered(frame) = std::mem::replace(&mut part.state, State::Skipped) {
                self.held -= frame.len();
                frames.push(frame);
            }
        }
        match &request.reply {
            Reply::Ready(reply) => out.raw(reply),
            Reply::Relayed if frames.is_empty() => out.null_array(),
            Reply::Relayed => out.raw(&frames[0]),
            Reply::Merged(how) => match merge::first_error(&frames) {
                // Some parts of the write have succeeded, so reply NOACK. The plain error, such as
                // OOM, would imply that nothing has changed.
                Some(error)
                    if parts[0].traits.may_write && frames.iter().any(|it| it[0] != b'-') =>
                {
                    out.raw(b"-NOACK Only a part of the request has run. The rest got: ");
                    out.raw(&error[1..]);
                }
                _ => merge::merge(*how, &frames, out),
            },
            Reply::ByKey(order) => merge::by_key(order, &frames, out),
            Reply::Info => info::merge(&frames, out),
            Reply::Wait { is_lost: false } => merge::merge(Merge::Min, &frames, out),
            Reply::Wait { is_lost: true } => merge::zero(&frames, out),
        }
        self.held -= request.pushes.len();
        out.raw(&std::mem::take(&mut request.pushes));
        self.written += 1;
    }

    /// Makes this round's WAIT report zero.
    pub fn lose_writes(&mut self) {
        if let Some(Request { reply: Reply::Wait { is_lost }, .. }) = self.requests.last_mut() {
            *is_lost = true;
        }
    }
}
