//! A round: consecutive requests of a client that are in progress together.
//!
//! Each request has any number of *parts*, each of which runs on one node. The next round begins
//! when all requests of this one have their replies.

use std::debug_assert_matches;
use std::ops::Range;

use super::effect::Effect;
use super::merge;
use super::outcome::Class;
use super::part::{Payload, Target, least};
use super::reply::{Kept, Reply, write_partial_failure};
use super::subscriptions::Change;
use crate::base::{Millis, NodeId, Slot};
use crate::resp::{Encoder, RawRequest};

/// The most requests and parts for which a worker's pool keeps storage.
const POOLED_MAX: usize = 2048;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum State {
    /// The part pushes, and is sent only once the rest of its transaction has succeeded.
    Deferred,
    Unsent,
    Sent,
    Answered(Vec<u8>),
    Skipped,
    /// The part may have run, but the client will never get its reply.
    Lost,
}

#[derive(Debug)]
pub(super) struct Part {
    /// The index of its request in the round.
    pub request: usize,
    pub target: Target,
    pub payload: Payload,
    pub traits: Traits,
    /// An earlier attempt may have run.
    pub is_repeated: bool,
    state: State,
}

impl Part {
    fn reply(&self) -> &[u8] {
        if let State::Answered(reply) = &self.state { reply } else { merge::UNEXPECTED }
    }

    /// Whether it has no effect. A transaction's class excludes WATCH, which EXEC would end.
    fn is_read(&self) -> bool {
        self.traits.is_read
            && (self.traits.class == Class::Read
                || !matches!(self.payload, Payload::Transaction(_)))
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Traits {
    pub class: Class,
    pub may_write: bool,
    /// The request reads or writes keys, so its reply shows that the node serves its slots.
    pub uses_data: bool,
    /// The request is a plain read, so a second run costs no more than a large reply.
    pub is_read: bool,
    /// CLIENT CACHING precedes the request.
    pub is_caching: bool,
    /// The client's watches have moved to the part's node, whose session must take them over.
    pub adopts_watches: bool,
}

/// What the plan of a round assumes about the placement. Once that no longer holds, the requests
/// that have not run are planned again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Basis {
    #[default]
    Nothing,
    /// The database is whole. All parts then take one link, so those that have run come first.
    Undivided,
    Version(u64),
    /// The node of the client's watches has refused its EXEC, as the database has moved or is
    /// moving.
    RefusedWatch,
}

/// What the requests of a round have in common. A request of another kind starts the next round,
/// and so runs after all of these.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Requests with keys. Those for different shards may run in any order.
    Slots,
    First,
    Home,
    /// Reads that this replica serves under its read lease.
    Local,
    /// A single request, which must not overtake earlier ones or be overtaken.
    Alone,
    /// The same for a request that may wait until the client's own timeout.
    Blocking,
}

/// The stage of a round whose replies may lack memory: see `Router::measure`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Run {
    #[default]
    First,
    /// Replies are discarded. Once none is in flight, the oldest request waits for its grant.
    Measuring,
    /// That request has its grant, and has yet to be sent.
    Granted,
    /// The request with this index runs again. The later ones are unsent.
    Second(usize),
}

/// The slots to which a round has written what may be the payloads of jobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Payloads {
    #[default]
    None,
    In(Slot),
    Spread,
}

impl Payloads {
    /// Adds a write to one slot, or with `None` to several.
    #[inline]
    pub fn add(&mut self, slot: Option<Slot>) {
        *self = match (*self, slot) {
            (Payloads::None, Some(slot)) => Payloads::In(slot),
            (Payloads::In(known), Some(slot)) if known == slot => *self,
            _ => Payloads::Spread,
        };
    }

    /// Whether a push to this slot could overtake one of the writes.
    #[inline]
    pub fn may_be_overtaken_by(self, slot: Slot) -> bool {
        self != Payloads::None && self != Payloads::In(slot)
    }
}

#[derive(Debug)]
struct Request {
    reply: Reply,
    parts: Range<usize>,
    /// The number of its parts that are neither answered nor skipped.
    missing: usize,
    /// The number of its parts in [`State::Sent`].
    in_flight: usize,
    /// The bytes of its parts' replies.
    held: usize,
    /// The pushes that follow its reply. They stay when a measured reply is discarded.
    pushes: Vec<u8>,
}

#[derive(Debug, Default)]
pub(super) struct Round {
    /// `None` while no request needs a node.
    pub kind: Option<Kind>,
    pub effect: Option<Effect>,
    pub began: Millis,
    /// The connection's database, which no request of a round can change for a later one.
    pub db: u8,
    /// When the round began, its database was whole among several shards.
    pub is_undivided: bool,
    pub basis: Basis,
    /// The bytes of the round's requests, including the copies in its parts.
    pub request_bytes: usize,
    /// Whether a part has a [`Target::Optional`] and may still be in flight.
    pub has_optional: bool,
    /// The start of the wait for the optional parts.
    pub optional_since: Millis,
    /// The unavailable nodes that [`Target::Any`] no longer means.
    pub passed_over: Vec<NodeId>,
    /// The round has sent nothing yet, and waits until this time for the answer to a probe.
    pub probe_end: Option<Millis>,
    /// The round's single request changes each node that replies OK, even if it writes no keys.
    pub changes_nodes: bool,
    /// A part of that request has replied OK. Optional parts count too.
    has_changed_node: bool,
    /// A merged read asks its slots for sets, or for several keys each, so their nodes may need
    /// grants.
    pub has_bulk_read: bool,
    /// A request may read its keys again in a later phase, so only reads may follow it.
    pub has_phases: bool,
    pub payloads: Payloads,
    /// Some parts are [`State::Deferred`].
    has_deferred: bool,
    pub run: Run,
    /// The NOACK replies that the router has made of other replies, and must count.
    pub own_noacks: u32,
    /// The sizes of the discarded replies, by request.
    sizes: Box<[usize]>,
    requests: Vec<Request>,
    pub parts: Vec<Part>,
    /// The number of requests whose replies are written.
    written: usize,
    /// The number of parts in [`State::Sent`].
    in_flight: usize,
    /// The number of unfinished parts whose class has an effect.
    open_effects: usize,
    /// The bytes of the replies and pushes that wait for an earlier reply.
    held: usize,
}

/// The storage of a worker's finished rounds, so that a new round allocates nothing.
#[derive(Debug, Default)]
pub(crate) struct RoundPool {
    free: Vec<(Vec<Request>, Vec<Part>)>,
    /// The capacity of all vectors in `free`.
    capacity: usize,
}

impl Round {
    /// Begins this round, which must be empty.
    #[inline]
    pub fn begin(&mut self, now: Millis, db: u8, pool: &mut RoundPool) {
        let (requests, parts) = pool.free.pop().unwrap_or_default();
        pool.capacity -= requests.capacity() + parts.capacity();
        *self = Round { requests, parts, db, began: now, optional_since: now, ..Round::default() };
    }

    #[inline]
    pub fn recycle(self, pool: &mut RoundPool) {
        let Round { mut requests, mut parts, .. } = self;
        let capacity = pool.capacity + requests.capacity() + parts.capacity();
        if capacity <= POOLED_MAX {
            requests.clear();
            parts.clear();
            pool.free.push((requests, parts));
            pool.capacity = capacity;
        }
    }

    /// Whether a request of this kind may join. If so, the round has that kind afterwards.
    #[inline]
    pub fn admits(&mut self, kind: Kind) -> bool {
        *self.kind.get_or_insert(kind) == kind
    }

    /// Whether a request with this effect may join. If so, the round has that effect afterwards.
    pub fn admits_effect(&mut self, effect: Effect) -> bool {
        let is_admitted = self.admits(Kind::Alone);
        self.effect = is_admitted.then_some(effect);
        is_admitted
    }

    #[inline]
    pub fn is_full(&self) -> bool {
        matches!(self.kind, Some(Kind::Alone | Kind::Blocking))
    }

    #[inline(always)]
    pub fn add(
        &mut self,
        reply: Reply,
        traits: Traits,
        parts: impl IntoIterator<Item = (Target, Payload)>,
    ) {
        let request = self.requests.len();
        let first = self.parts.len();
        for part in parts {
            self.push_part(request, part, traits);
        }
        let parts = first..self.parts.len();
        let missing = parts.len();
        let pushes = Vec::new();
        self.requests.push(Request { reply, parts, missing, in_flight: 0, held: 0, pushes });
    }

    #[inline(always)]
    fn push_part(&mut self, request: usize, (target, payload): (Target, Payload), traits: Traits) {
        let traits = match target {
            Target::Optional(_) => Traits::default(),
            // Nodes let no script write that could move: see `check_script_call`.
            Target::Any => Traits { may_write: false, ..traits },
            _ => traits,
        };
        self.has_optional |= matches!(target, Target::Optional(_));
        self.request_bytes += payload.heap_bytes();
        self.open_effects += usize::from(traits.class.has_effect());
        let state = State::Unsent;
        self.parts.push(Part { request, target, payload, traits, is_repeated: false, state });
    }

    /// Gives each part that refers to the round's only request a copy of that request.
    pub fn encode_payloads(&mut self, request: RawRequest<'_>) {
        for part in self.parts.iter_mut().filter(|it| matches!(it.payload, Payload::Request(_))) {
            let mut encoded = Encoder::default();
            encoded.request(request.args());
            part.payload = Payload::Encoded(encoded.into_bytes());
            self.request_bytes += part.payload.heap_bytes();
        }
    }

    /// Keeps the reply of the last request from the client, for [`Round::take_kept_reply`].
    pub fn keep_last_reply(&mut self) {
        let reply = &mut self.requests.last_mut().expect("the round has a request").reply;
        let rule = std::mem::replace(reply, Reply::Relayed);
        *reply = Reply::Kept(Box::new(Kept { rule, result: Vec::new() }));
    }

    /// Defers the blocks of the last request that push.
    pub fn defer_pushes(&mut self) {
        let parts = self.requests.last().expect("the round has a request").parts.clone();
        for part in &mut self.parts[parts] {
            if matches!(&part.payload, Payload::Transaction(block) if block.pushes) {
                part.state = State::Deferred;
                self.has_deferred = true;
            }
        }
    }

    /// Once the oldest request's other parts have their replies, makes its deferred ones unsent, or
    /// fails them if another has failed. Returns whether it did.
    #[inline]
    pub fn release_pushes(&mut self, out: &mut Encoder) -> bool {
        let parts = self.oldest_parts();
        if !self.has_deferred || self.next_unsent(parts.clone()).is_some() {
            return false;
        }
        self.has_deferred = false;
        let has_failed =
            |part: &Part| matches!(&part.state, State::Answered(reply) if reply[0] == b'-');
        let failed = self.parts[parts.clone()].iter().find(|part| has_failed(part));
        let error = failed.map(|part| part.reply().to_vec());
        for index in parts {
            if self.parts[index].state == State::Deferred {
                self.parts[index].state = State::Unsent;
                error.iter().for_each(|error| self.answer(index, error, out));
            }
        }
        true
    }

    /// Lets the parts of the last request take over the client's watches.
    pub fn adopt_watches(&mut self) {
        let parts = self.requests.last().expect("the round has a request").parts.clone();
        self.parts[parts].iter_mut().for_each(|part| part.traits.adopts_watches = true);
    }

    /// The number of its requests.
    pub fn len(&self) -> usize {
        self.requests.len()
    }

    /// The index of the oldest unanswered request.
    pub fn oldest(&self) -> usize {
        self.written
    }

    /// Whether the reply of the oldest unanswered request is dropped.
    pub fn is_oldest_suppressed(&self) -> bool {
        matches!(&self.requests[self.written].reply, Reply::Replaced(reply) if reply.is_empty())
    }

    /// Whether no part from this index on has run or may have.
    pub fn is_unsent_from(&self, index: usize) -> bool {
        self.parts[index..].iter().all(|part| matches!(part.state, State::Deferred | State::Unsent))
    }

    /// Drops the unanswered requests, none of whose parts may be in flight. Their pushes are
    /// written.
    pub fn drop_unanswered(&mut self, out: &mut Encoder) {
        assert_eq!(self.in_flight, 0, "a reply would find no part");
        self.requests.drain(self.written..).for_each(|request| out.raw(&request.pushes));
        self.held = 0;
        self.effect = None;
    }

    /// Drops the reply of the last request.
    pub fn suppress_last_reply(&mut self) {
        let request = self.requests.last_mut().expect("the round has a request");
        request.reply = Reply::Replaced(Vec::new());
    }

    /// The kept reply of a round that is done.
    pub fn take_kept_reply(&mut self) -> Vec<u8> {
        let Some(Request { reply: Reply::Kept(kept), .. }) = self.requests.last_mut() else {
            unreachable!("each round of a request in steps ends with a step")
        };
        self.held -= kept.result.len();
        std::mem::take(&mut kept.result)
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

    pub fn open_effects(&self) -> usize {
        self.open_effects
    }

    /// The number of parts that may have had an effect, and whose replies the client lacks.
    #[cold]
    pub fn started_effects(&self) -> usize {
        let is_waiting = |state: &State| matches!(state, State::Deferred | State::Unsent);
        let open = self.parts.iter().filter(|part| !self.is_written(part.request));
        open.filter(|part| part.traits.class.has_effect() && !is_waiting(&part.state)).count()
    }

    /// Whether the round begins subscriptions.
    pub fn subscribes(&self) -> bool {
        self.change().is_some_and(|change| change.begins)
    }

    /// The change of subscriptions that the round makes.
    pub fn change(&self) -> Option<Change> {
        if let Some(Effect::Subscription(change)) = self.effect { Some(change) } else { None }
    }

    pub fn held(&self) -> usize {
        self.held
    }

    /// The part of [`Round::held`] that is not the oldest unanswered request's own reply.
    pub fn held_behind_oldest(&self) -> usize {
        self.requests.get(self.written).map_or(0, |oldest| self.held - oldest.held)
    }

    /// The parts of the oldest unanswered request.
    pub fn oldest_parts(&self) -> Range<usize> {
        self.requests.get(self.written).map_or(0..0, |oldest| oldest.parts.clone())
    }

    /// Whether the oldest unanswered request has no part in flight, so that no reply will help it.
    #[inline]
    pub fn is_stalled(&self) -> bool {
        self.requests.get(self.written).is_some_and(|oldest| oldest.in_flight == 0)
    }

    pub fn is_finished(&self, index: usize) -> bool {
        !matches!(self.parts[index].state, State::Deferred | State::Unsent | State::Sent)
    }

    /// The first unsent part in a range.
    #[inline]
    pub fn next_unsent(&self, mut range: Range<usize>) -> Option<usize> {
        range.find(|&index| self.parts[index].state == State::Unsent)
    }

    /// Whether the reply to a part would be the client's next reply, unchanged.
    pub fn is_relayed_next(&self, index: usize) -> bool {
        let Part { request, target, .. } = self.parts[index];
        let Request { reply, parts, .. } = &self.requests[request];
        request == self.written
            && parts.len() == 1
            && matches!(reply, Reply::Relayed)
            && !matches!(target, Target::Optional(_))
    }

    pub fn is_written(&self, request: usize) -> bool {
        request < self.written
    }

    /// Changes the state of an unfinished part.
    #[inline(always)]
    pub fn set(&mut self, index: usize, state: State) {
        let part = &mut self.parts[index];
        debug_assert_matches!(part.state, State::Unsent | State::Sent, "it finishes once");
        let request = &mut self.requests[part.request];
        if part.state == State::Sent {
            self.in_flight -= 1;
            request.in_flight -= 1;
        }
        match &state {
            State::Sent => {
                self.in_flight += 1;
                request.in_flight += 1;
            }
            State::Answered(reply) => {
                self.held += reply.len();
                request.held += reply.len();
                request.missing -= 1;
            }
            State::Skipped => request.missing -= 1,
            State::Deferred | State::Unsent | State::Lost => {}
        }
        if matches!(state, State::Answered(_) | State::Skipped) {
            self.open_effects -= usize::from(part.traits.class.has_effect());
        }
        part.state = state;
    }

    /// Records the reply to a part, and writes the replies that are now complete.
    #[inline(always)]
    pub fn answer(&mut self, index: usize, frame: &[u8], out: &mut Encoder) {
        let Part { request, target, .. } = self.parts[index];
        let Request { reply, parts, pushes, .. } = &self.requests[request];
        let is_relayed = parts.len() == 1 && matches!(reply, Reply::Relayed);
        if matches!(target, Target::Optional(_)) && !reply.uses_optional_parts() {
            self.note_change(frame);
            self.set(index, State::Skipped);
        } else if request == self.written && is_relayed && pushes.is_empty() {
            out.raw(frame);
            self.set(index, State::Skipped);
            self.written += 1;
        } else {
            self.hold_reply(index, frame);
        }
        self.write_replies(out);
    }

    /// Records a reply that does not go to the client at once.
    fn hold_reply(&mut self, index: usize, mut frame: &[u8]) {
        if let Payload::Scoped(scoped) = &mut self.parts[index].payload {
            let rest;
            (frame, rest) = scoped.settle(frame);
            self.extend_last(self.parts[index].traits, rest);
        }
        if matches!(self.requests[self.parts[index].request].reply.rule(), Reply::Replaced(_)) {
            return self.set(index, State::Skipped);
        }
        self.note_change(frame);
        self.set(index, State::Answered(frame.to_vec()));
    }

    /// Adds unsent parts to the last request.
    fn extend_last(&mut self, traits: Traits, parts: Vec<(Target, Payload)>) {
        let request = self.requests.len() - 1;
        self.requests[request].parts.end += parts.len();
        self.requests[request].missing += parts.len();
        for part in parts {
            self.push_part(request, part, traits);
        }
    }

    #[inline]
    fn note_change(&mut self, frame: &[u8]) {
        if self.changes_nodes && frame.starts_with(b"+OK") {
            self.has_changed_node = true;
        }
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

    /// Writes the replies that are complete, up to the first that is not.
    #[inline]
    pub fn write_replies(&mut self, out: &mut Encoder) {
        while self.requests.get(self.written).is_some_and(|request| request.missing == 0) {
            self.write_next(out);
        }
    }

    /// Makes parts of the oldest request unsent, if it is an intersection that needs another phase.
    /// Returns whether it does.
    #[cold]
    fn begin_phase(&mut self) -> bool {
        let request = &mut self.requests[self.written];
        let Reply::Intersection(intersection) = &mut request.reply else { return false };
        let parts = &mut self.parts[request.parts.clone()];
        let replies: Vec<_> = parts.iter().map(Part::reply).collect();
        for (at, hint) in intersection.next_phase(&replies) {
            let part = &mut parts[at];
            let Payload::Narrowed(narrowed) = &part.payload else { continue };
            part.payload = narrowed.next(hint);
            self.request_bytes += part.payload.heap_bytes();
            self.held -= part.reply().len();
            request.held -= part.reply().len();
            request.missing += 1;
            part.state = State::Unsent;
        }
        intersection.has_new_phase = request.missing > 0;
        intersection.has_new_phase
    }

    /// Whether the oldest request has begun a phase since the last call.
    pub fn take_new_phase(&mut self) -> bool {
        match &mut self.requests[self.written].reply {
            Reply::Intersection(intersection) => std::mem::take(&mut intersection.has_new_phase),
            _ => false,
        }
    }

    fn write_next(&mut self, out: &mut Encoder) {
        if matches!(self.requests[self.written].reply, Reply::Intersection(_)) && self.begin_phase()
        {
            return;
        }
        let request = &mut self.requests[self.written];
        let parts = &mut self.parts[request.parts.clone()];
        let mut frames = smallvec::SmallVec::<Vec<u8>, 1>::new();
        for part in parts.iter_mut() {
            if let State::Answered(frame) = std::mem::replace(&mut part.state, State::Skipped) {
                self.held -= frame.len();
                frames.push(frame);
            }
        }
        let may_write = parts.first().is_some_and(|part| part.traits.may_write);
        self.own_noacks += u32::from(request.reply.is_own_noack(&frames, may_write));
        if self.has_changed_node
            && let Some(error) = merge::error(&frames).filter(|it| !merge::may_have_run(it))
        {
            self.own_noacks += u32::from(!request.reply.is_own_noack(&frames, may_write));
            write_partial_failure(error, out);
        } else if let Reply::Kept(kept) = &mut request.reply {
            kept.complete(&mut frames, may_write);
            self.held += kept.result.len();
        } else {
            request.reply.write(&frames, may_write, out);
        }
        self.held -= request.pushes.len();
        out.raw(&std::mem::take(&mut request.pushes));
        self.written += 1;
    }

    /// Whether all unanswered requests may run again.
    pub fn has_only_reads(&self) -> bool {
        matches!(self.kind, Some(Kind::Slots | Kind::Alone))
            && !self.is_done()
            && self.parts[self.oldest_parts().start..].iter().all(Part::is_read)
    }

    /// Discards the replies that are held, and makes their parts unsent.
    pub fn begin_measuring(&mut self) {
        self.run = Run::Measuring;
        self.sizes = self.requests.iter().map(|request| request.held).collect();
        for part in &mut self.parts {
            if let State::Answered(reply) = &part.state {
                let request = &mut self.requests[part.request];
                self.held -= reply.len();
                request.held -= reply.len();
                request.missing += 1;
                part.state = State::Unsent;
            }
        }
    }

    #[inline]
    pub fn is_measuring(&self) -> bool {
        self.run == Run::Measuring
    }

    /// Whether the reply to a part is discarded as it arrives.
    pub fn discards(&self, index: usize) -> bool {
        self.is_measuring()
            || matches!(self.requests[self.parts[index].request].reply.rule(), Reply::Replaced(_))
    }

    /// Replaces the reply of the oldest request with an encoded error, which is written once none
    /// of its parts is in flight. Returns false unless that request is a read.
    pub fn refuse_oldest(&mut self, error: Vec<u8>, out: &mut Encoder) -> bool {
        let parts = self.oldest_parts();
        if parts.is_empty() || !self.parts[parts.clone()].iter().all(Part::is_read) {
            return false;
        }
        let request = &mut self.requests[self.written];
        match &mut request.reply {
            Reply::Replaced(_) => {}
            Reply::Kept(kept) => kept.rule = Reply::Replaced(error),
            reply => *reply = Reply::Replaced(error),
        }
        self.held -= std::mem::take(&mut request.held);
        for index in parts {
            match self.parts[index].state {
                State::Unsent => self.set(index, State::Skipped),
                State::Answered(_) => self.parts[index].state = State::Skipped,
                State::Deferred | State::Sent | State::Skipped | State::Lost => {}
            }
        }
        self.write_replies(out);
        true
    }

    /// Counts bytes of a part's reply, if it is being measured.
    pub fn count_discarded(&mut self, index: Option<usize>, bytes: usize) {
        if let Some(index) = index.filter(|_| self.is_measuring())
            && let Some(part) = self.parts.get(index)
        {
            self.sizes[part.request] += bytes;
        }
    }

    /// The bytes that the oldest request must merge, if it waits for its grant.
    #[inline]
    pub fn measured(&self) -> Option<usize> {
        if !self.is_measuring() || self.in_flight > 0 {
            return None;
        }
        let is_relayed = matches!(self.requests.get(self.written)?.reply, Reply::Relayed);
        Some(if is_relayed { 0 } else { self.sizes[self.written] })
    }

    /// Makes this round's WAIT report at most `acks` replicas.
    pub fn limit_wait(&mut self, acks: u32) {
        if let Some(Request { reply: Reply::Wait { closed_acks }, .. }) = self.requests.last_mut() {
            *closed_acks = least(*closed_acks, Some(acks));
        }
    }
}
