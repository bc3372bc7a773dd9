//! Rounds: pieces of the replication stream, split into partitions that can be applied in parallel.
//!
//! A partition has the writes of one range of slots, in the stream's order. A write with keys in
//! several partitions goes to the round's *tail*, which runs after the partitions. So does every
//! later write that shares a slot with a write in the tail. Each slot therefore gets its writes in
//! the stream's order.

use bytes::Bytes;
use smallvec::SmallVec;

use crate::base::number::parse_i64;
use crate::base::{Slot, SlotSet};
use crate::commands::admission::{self, Latest};
use crate::commands::{Registered, Table};
use crate::keyspace::Key;
use crate::resp::{Batch, RawRequest};
use crate::spec::{DatabaseUse, Flags, Plan, Route};
use crate::state::Server;
use crate::types::compact::prefetch;

/// The number of partitions. More partitions than threads help the threads finish together.
pub(super) const PARTITIONS: usize = 16;
/// The most bytes of a request that are prefetched.
const PREFETCH_MAX: usize = 256;
const CACHE_LINE: usize = 64;
/// The key range of a command whose only key is its first argument.
const ONE_KEY: Option<(u16, i16, u16)> = Some((1, 0, 1));

/// One request of a round.
#[derive(Clone, Copy)]
pub(super) struct Item {
    pub command: &'static Registered,
    /// The request's number in the round.
    pub index: u32,
    /// The request's offset in [`Round::bytes`], and its size there. Both only guide prefetching.
    start: u32,
    len: u16,
    /// The slot of the first argument, if that is the only key.
    pub slot: Option<Slot>,
    pub db: u8,
}

/// Complete commands and transactions of the stream, ready to be applied.
pub(super) struct Round {
    /// The part of the stream that the round covers.
    pub bytes: Bytes,
    requests: Batch,
    /// The number of requests.
    pub len: usize,
    pub partitions: [Vec<Item>; PARTITIONS],
    pub tail: Vec<Item>,
    /// MULTI, EXEC and SELECT. They are interpreted during the split, and are not executed.
    pub framing: Vec<Item>,
    /// The selected database at the end.
    pub db: u8,
    /// The round ends before a request that only a session can run.
    pub is_cut_short: bool,
}

/// What a round may hold.
#[derive(Clone, Copy)]
pub(super) struct Bounds {
    pub requests: usize,
    /// Whether it may hold writes that [amplify](crate::spec::CommandSpec::amplifies). A round
    /// cannot stop halfway, so those could take the node past its container's limit.
    pub may_amplify: bool,
}

/// The state of the stream during a split.
struct Splitter<'a> {
    server: &'a Server,
    db: u8,
    in_transaction: bool,
    /// The slots of the writes in the tail.
    in_tail: SlotSet,
}

/// The list that a request belongs to.
enum Destination {
    Partition(usize),
    Tail,
    Framing,
}

impl Round {
    /// Splits the requests at the start of `input`, where `db` is selected. The round ends
    /// outside any transaction, and before a request that is incomplete, has a big argument or is
    /// not a plain write.
    pub(super) fn split(
        server: &Server,
        table: &'static Table,
        input: &[u8],
        db: u8,
        bounds: Bounds,
    ) -> Round {
        let requests = Batch::of_whole_requests(input, bounds.requests);
        let expected = requests.len() / PARTITIONS * 3 / 2;
        let mut partitions = std::array::from_fn(|_| Vec::with_capacity(expected));
        let mut tail = Vec::new();
        let mut framing = Vec::new();
        let mut splitter =
            Splitter { server, db, in_transaction: false, in_tail: SlotSet::empty() };
        let mut latest = None;
        let mut position = 0;
        let mut complete = (0, 0, db);
        let mut is_cut_short = false;
        for (index, request) in requests.iter(input).enumerate() {
            let command = admission::look_up(table, request, latest).ok();
            let command = command.filter(|it| bounds.may_amplify || !it.spec.amplifies);
            let placed = command.and_then(|command| splitter.place(command, request));
            let (Some(command), Some((destination, slot))) = (command, placed) else {
                is_cut_short = true;
                break;
            };
            latest = Some(Latest { name: request.arg(0), command });
            let list: &mut Vec<Item> = match destination {
                Destination::Partition(number) => &mut partitions[number],
                Destination::Tail => &mut tail,
                Destination::Framing => &mut framing,
            };
            let wire_len = requests.wire_len(index) as usize;
            let start = position as u32;
            let len = wire_len.min(PREFETCH_MAX) as u16;
            list.push(Item { command, index: index as u32, start, len, slot, db: splitter.db });
            position += wire_len;
            if !splitter.in_transaction {
                complete = (index + 1, position, splitter.db);
            }
        }
        let (len, end, db) = complete;
        for list in partitions.iter_mut().chain([&mut tail, &mut framing]) {
            list.truncate(list.partition_point(|item| (item.index as usize) < len));
        }
        // The log keeps this copy, and the input buffer stays in the CPU cache for the next read.
        let bytes = Bytes::copy_from_slice(&input[..end]);
        Round { bytes, requests, len, partitions, tail, framing, db, is_cut_short }
    }

    #[inline]
    pub(super) fn request(&self, item: &Item) -> RawRequest<'_> {
        self.requests.request(&self.bytes, item.index as usize)
    }

    /// Prefetches requests. They lie far apart, in the cache of the thread that split the round, so
    /// reading them one after the other would wait for each.
    #[inline]
    pub(super) fn prefetch(&self, items: &[Item]) {
        for item in items {
            let start = item.start as usize;
            let len = usize::from(item.len);
            let first = self.bytes.as_ptr().wrapping_add(start);
            (0..len).step_by(CACHE_LINE).for_each(|at| prefetch(first.wrapping_add(at)));
            prefetch(first.wrapping_add(len.saturating_sub(1)));
        }
        items.iter().for_each(|item| prefetch(self.requests.first_span(item.index as usize)));
    }

    /// The size of a request in the stream.
    pub(super) fn wire_len(&self, item: &Item) -> u64 {
        self.requests.wire_len(item.index as usize)
    }

    /// Whether most of the round can run in parallel.
    pub(super) fn is_spread(&self) -> bool {
        let writes = self.len - self.framing.len();
        let largest = self.partitions.iter().map(Vec::len).max().unwrap_or(0);
        4 * (largest + self.tail.len()) <= 3 * writes
    }
}

impl Splitter<'_> {
    /// Where a request belongs, and the value of [`Item::slot`]. `None` if it ends the round.
    #[inline]
    fn place(
        &mut self,
        command: &'static Registered,
        request: RawRequest<'_>,
    ) -> Option<(Destination, Option<Slot>)> {
        if !command.spec.arity.accepts(request.len()) {
            return None;
        }
        if !is_plain_write(command) {
            if changes_only_named_keys(command, request) {
                return self.place_by_keys(command, request).map(|destination| (destination, None));
            }
            return self.frame(command, request).map(|()| (Destination::Framing, None));
        }
        if command.key_range != ONE_KEY {
            return self.place_by_keys(command, request).map(|destination| (destination, None));
        }
        let slot = Slot::of(request.get(1)?);
        let destination = match self.in_tail.contains(slot) {
            true => Destination::Tail,
            false => Destination::Partition(partition_of(slot)),
        };
        Some((destination, Some(slot)))
    }

    #[inline(never)]
    fn place_by_keys(
        &mut self,
        command: &'static Registered,
        request: RawRequest<'_>,
    ) -> Option<Destination> {
        let mut keys = SmallVec::<Key<'_>, 8>::new();
        admission::add_keys(command, request, &self.server.keyspace, &mut keys);
        let partition = partition_of(keys.first()?.slot);
        let fits =
            |key: &Key<'_>| partition_of(key.slot) == partition && !self.in_tail.contains(key.slot);
        if keys.iter().all(fits) {
            return Some(Destination::Partition(partition));
        }
        keys.iter().for_each(|key| self.in_tail.insert(key.slot));
        Some(Destination::Tail)
    }

    /// Performs a valid MULTI, EXEC or SELECT. Returns `None` for any other request.
    #[inline(never)]
    fn frame(&mut self, command: &Registered, request: RawRequest<'_>) -> Option<()> {
        if command.flags.contains(Flags::SELECTS) {
            let db = u8::try_from(parse_i64(request.get(1)?)?).ok()?;
            self.db = (usize::from(db) < self.server.loadable_databases()).then_some(db)?;
            return Some(());
        }
        let is_expected = match self.in_transaction {
            true => command.spec.plan == Plan::Transaction,
            false => command.route == Route::Multi,
        };
        is_expected.then(|| self.in_transaction = !self.in_transaction)
    }
}

/// Whether a command changes only the keys that it names, and completes at once.
#[inline]
fn is_plain_write(command: &Registered) -> bool {
    const EXCLUDED: Flags = Flags::BLOCKING.union(Flags::MIGRATES).union(Flags::NO_MULTI);
    command.flags.intersection(Flags::WRITE.union(EXCLUDED)) == Flags::WRITE
        && matches!(
            command.spec.plan,
            Plan::Batch | Plan::BySize | Plan::ByData | Plan::ByPath | Plan::Alone
        )
}

/// Whether a request is like a plain write although its command is not one: PFCOUNT, COPY without
/// DB, and SORT without patterns.
#[inline(never)]
fn changes_only_named_keys(command: &Registered, request: RawRequest<'_>) -> bool {
    match (command.spec.plan, command.spec.databases) {
        (Plan::BySize, _) => command.flags.contains(Flags::READONLY.union(Flags::MAY_REPLICATE)),
        // The request is too short to contain `DB <index>`.
        (Plan::TwoDatabases, DatabaseUse::DbOptionFrom(first)) => request.len() < first + 2,
        (Plan::Patterns, _) => {
            command.flags.contains(Flags::WRITE) && !command.has_patterns(request)
        }
        _ => false,
    }
}

/// Partitions are ranges, so that two threads rarely write the same word of a bitmap of slots.
fn partition_of(slot: Slot) -> usize {
    slot.index() / (Slot::COUNT / PARTITIONS)
}
