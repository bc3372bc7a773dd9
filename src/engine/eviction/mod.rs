//! Key eviction for `maxmemory`. After it has sent the replies to writes, a worker evicts a few
//! keys to refill a small *reserve* below the limit, so most writes find room. Before a batch that
//! does not fit, the worker evicts until it does.
//!
//! Workers see each other's memory growth at once (see [`crate::keyspace::MemoryAccounting`]). Near
//! the limit they also sample the allocator periodically. `maxmemory-eviction-tenacity` bounds the
//! duration of one eviction round. The next batch or the background thread evicts the remainder.
//! Writers that outpace eviction ignore that bound: see [`EvictionDriver::ceiling`].

mod allowance;
mod kept;
mod limits;
mod sink;

use std::time::{Duration, Instant};

pub(super) use allowance::Allowance;
use kept::KeptWatch;
use sink::{Sink, warn_of_possible_job};

use super::Clock;
use crate::base::{Millis, Rng};
use crate::config::Settings;
use crate::config::table::MaxmemoryPolicy;
use crate::keyspace::{Criteria, Eviction, Evictor, Order, Reservation};
use crate::replication::Journal;
use crate::resp::Encoder;
use crate::state::conditions::Condition;
use crate::state::memory::sampler::growth_per_sample;
use crate::state::{Client, ClientFlags, Server};

/// The interval between allocator samples near the limit, while memory grows fast. It is short
/// enough that little memory can escape the accounting in between.
const READ_EVERY: Millis = Millis(5);
/// The interval is at least this multiple of a sample's duration, so that samples delay fewer
/// requests than the 99th percentile would show.
const READ_SHARE: u32 = 500;
/// The maximum age of a sample on which a command is refused with OOM, whatever a new sample costs.
/// A sample taken while FLUSHALL was freeing its tables still includes them.
const READ_BEFORE_REFUSAL: Millis = Millis(1);
/// The limit is near when less than `1 / NEAR` of it is free.
const NEAR: u64 = 32;
/// The most that is evicted in advance for several requests. Their size overstates what they need
/// if they also delete or overwrite values.
const EVICTED_AHEAD_MAX: u64 = 128 * 1024;
/// Writers keep `1 / RESERVE` of the limit free, up to [`RESERVE_MAX`]: see [`reserve`].
const RESERVE: u64 = 1024;
const RESERVE_MAX: u64 = 1024 * 1024;
/// The reserve is refilled once it lacks the bytes of this many keys. One key alone would cost
/// several times as much, because the code and its data would have left the processor's caches.
/// More keys would delay the requests that arrive meanwhile.
const REFILL_KEYS: u64 = 16;
/// A batch that does not fit refills the reserve by at most this multiple of the bytes that it
/// needs.
const REFILL_FACTOR: u64 = 2;
/// Usage may exceed the limit by `1 / SLACK` of it before writers ignore a round's time limit.
const SLACK: u64 = 64;
/// A round continues past its time limit only up to this many keys. That frees about 16 MB even if
/// the keys are small.
const OVERTIME_KEYS_MAX: usize = 256 * 1024;
/// The number of keys evicted between two clock readings.
const STRIDE: usize = 16;
/// The number of unsuccessful searches for a victim that ends a round.
const MISSES_MAX: usize = 8;
/// The same while writers outpace eviction. A million jobs can hide a few large values.
const URGENT_MISSES_MAX: usize = 512;
/// The duration of one eviction round on the background thread.
const BACKGROUND_ROUND: Duration = Duration::from_millis(25);

/// The number of slots whose keys the background thread enqueues per round after the policy has
/// changed to S3-FIFO.
const ADOPTED_AT_A_TIME: usize = 256;

/// How much memory is available below `maxmemory` for a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Headroom {
    Enough,
    /// Less than the batch may need, so its requests run one at a time.
    Little,
    /// The limit is exceeded, and nothing can be evicted.
    None,
}

/// The eviction driver: one thread's eviction state.
#[derive(Default)]
pub struct EvictionDriver {
    evictor: Evictor,
    /// The state of the evictions within one database, whose candidates differ from the node's.
    database_evictor: Evictor,
    pub(super) kept: KeptWatch,
    /// The deletions whose slots are still locked.
    journal: Journal,
    /// The limit that this thread last enforced, or zero.
    limit: u64,
    /// The lowest usage that this thread has seen under that limit.
    lowest: u64,
    /// After a write near the limit, the usage above which the reserve is refilled.
    refill_above: Option<u64>,
}

/// The reason why an eviction round ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RoundOutcome {
    Sufficed,
    OutOfTime,
    NothingLeft,
}

/// The context of the thread that runs an eviction round.
pub struct EvictionContext<'a> {
    pub server: &'a Server,
    pub settings: &'a Settings,
    /// The thread's lane of the keyspace lock.
    pub lane: usize,
    pub clock: &'a Clock,
    pub rng: &'a mut Rng,
}

impl EvictionDriver {
    /// Evicts keys until a batch fits. Costs a few atomic loads if it already fits. `needed` gets
    /// the size above which the batch should be cut down to one request. It returns the bytes that
    /// the batch needs, or `None` if the batch does not write.
    #[inline]
    pub(super) fn evict_for(
        &mut self,
        turn: EvictionContext<'_>,
        needed: impl FnOnce(u64) -> Option<u64>,
    ) -> Headroom {
        let limit = turn.settings.maxmemory;
        if limit == 0 || !may_evict(turn.server, turn.settings) {
            self.limit = 0;
            return Headroom::Enough;
        }
        if postponed_by(turn.server, turn.settings).is_some() {
            return Headroom::Enough; // the batch waits instead if memory is full
        }
        let Server { keyspace, garbage, memory, .. } = turn.server;
        let used = keyspace.accounting().used();
        self.lowest = if self.limit == limit { self.lowest.min(used) } else { used };
        self.limit = limit;
        let needed = needed(limit.saturating_sub(used).max(EVICTED_AHEAD_MAX));
        let claimed = used + garbage.pending_bytes() + needed.unwrap_or(0);
        if claimed + limit / NEAR <= limit {
            return Headroom::Enough;
        }
        if needed.is_some() {
            self.refill_above = Some(limit - reserve(limit) + self.refill_bytes(limit));
        }
        // The control plane's samples suffice unless memory grows fast.
        if claimed <= limit && memory.growth() < 2 * growth_per_sample(limit) {
            return Headroom::Enough;
        }
        self.near_limit(turn, limit, needed)
    }

    /// The bytes that one refill of the reserve evicts.
    fn refill_bytes(&self, limit: u64) -> u64 {
        (REFILL_KEYS * self.evictor.victim_bytes()).min(reserve(limit) / 2)
    }

    /// Whether this thread's writes have taken so much of the reserve that
    /// [`EvictionDriver::refill_reserve`] is worth its cost.
    #[inline]
    pub(super) fn is_refill_due(&self, server: &Server) -> bool {
        self.refill_above.is_some_and(|bytes| server.keyspace.accounting().used() > bytes)
    }

    /// Evicts one small batch of keys to refill the reserve. A worker calls this after it has sent
    /// its replies. Later writes refill the rest, so that no request waits for long.
    pub(super) fn refill_reserve(&mut self, mut turn: EvictionContext<'_>) {
        let EvictionContext { server, settings, .. } = turn;
        let limit = settings.maxmemory;
        // The usage may have been due only to a buffer, which its connection has returned since.
        if !self.is_refill_due(server) {
            return;
        }
        self.refill_above = None;
        if limit == 0 || postponed_by(server, settings).is_some() {
            return;
        }
        let meter = server.keyspace.accounting();
        let most = self.refill_bytes(limit).max(1);
        let target = (limit - reserve(limit)).max(meter.used().saturating_sub(most));
        let started = turn.clock.read();
        let now = turn.clock.unix(started);
        let until = started + round_duration(settings.maxmemory_eviction_tenacity);
        let excess = || meter.used().saturating_sub(target);
        self.evict(&mut turn, None, (now, until), excess, || false);
        server.record_latency("eviction-cycle", now, turn.clock.read() - started);
    }

    /// The usage above which a writer evicts past the round's time limit. One large value displaces
    /// more small keys than a round evicts, so usage would otherwise grow without bound. After the
    /// limit was lowered, writers only keep usage from rising again, so they do not stall.
    fn ceiling(&self) -> u64 {
        self.lowest.max(self.limit).saturating_add(self.limit / SLACK)
    }

    #[cold]
    fn near_limit(
        &mut self,
        mut turn: EvictionContext<'_>,
        limit: u64,
        needed: Option<u64>,
    ) -> Headroom {
        let (ceiling, needed) = needed.map_or((u64::MAX, 0), |bytes| (self.ceiling(), bytes));
        let EvictionContext { server, settings, .. } = turn;
        let started = turn.clock.read();
        let now = turn.clock.unix(started);
        if server.memory.growth() >= 2 * growth_per_sample(limit) {
            let cost = server.memory.cost() * READ_SHARE;
            self.read_memory(&turn, READ_EVERY.max(Millis(cost.as_millis() as u64)));
        }
        let meter = server.keyspace.accounting();
        let reserve =
            criteria(settings).map_or(0, |_| reserve_to_keep(limit, meter.used(), needed));
        let excess = || (meter.used() + needed + reserve).saturating_sub(limit);
        if excess() > 0 {
            let until = started + round_duration(settings.maxmemory_eviction_tenacity);
            let is_urgent = || meter.used() + needed > ceiling;
            let ended = self.evict(&mut turn, None, (now, until), excess, is_urgent);
            server.record_latency("eviction-cycle", now, turn.clock.read() - started);
            server.memory.note_exceeded(meter.used() > limit, now);
            let is_full = || ended == RoundOutcome::NothingLeft && meter.used() > limit;
            if is_full() {
                self.read_memory(&turn, READ_BEFORE_REFUSAL);
            }
            if ended != RoundOutcome::Sufficed {
                return if is_full() { Headroom::None } else { Headroom::Little };
            }
        }
        // Values that await lazy freeing also count. Free them now if their memory is needed.
        while meter.used() + server.garbage.pending_bytes() + needed > limit {
            if !server.garbage.free_one() {
                break;
            }
        }
        Headroom::Enough
    }

    /// Samples the allocator if the latest sample is older than `age`.
    fn read_memory(&self, turn: &EvictionContext<'_>, age: Millis) {
        let memory = &turn.server.memory;
        let started = turn.clock.read();
        if memory.read_if_older(age, turn.clock.unix(started), turn.server) {
            memory.note_cost(turn.clock.read() - started);
        }
    }

    /// Runs one round on the background thread: maintains the S3-FIFO queues, and evicts if a
    /// limit is exceeded. Returns whether work remains.
    pub fn evict_in_background(&mut self, mut turn: EvictionContext<'_>) -> bool {
        let limit = turn.settings.maxmemory;
        let guard = turn.server.keyspace.keyspace_lock().enter(turn.lane, false);
        let is_more = turn.server.keyspace.maintain_queues(ADOPTED_AT_A_TIME);
        drop(guard);
        if is_recount_due(turn.server) {
            turn.server.keyspace.recount_bytes();
        }
        let is_more = self.enforce_limits(&mut turn) || is_more;
        let meter = turn.server.keyspace.accounting();
        let excess = || meter.used().saturating_sub(limit);
        if limit == 0 || excess() == 0 || postponed_by(turn.server, turn.settings).is_some() {
            return is_more;
        }
        let started = turn.clock.read();
        let now = turn.clock.unix(started);
        let ended =
            self.evict(&mut turn, None, (now, started + BACKGROUND_ROUND), excess, || false);
        turn.server.record_latency("eviction-cycle", now, turn.clock.read() - started);
        ended == RoundOutcome::OutOfTime || is_more
    }

    /// Deletes keys until the `excess` is gone, none are left, or time is up and `is_urgent` is
    /// false. With `only`, the keys are of that database.
    fn evict(
        &mut self,
        turn: &mut EvictionContext<'_>,
        only: Option<u8>,
        (now, until): (Millis, Instant),
        excess: impl Fn() -> u64,
        is_urgent: impl Fn() -> bool,
    ) -> RoundOutcome {
        let EvictionContext { server, settings, .. } = *turn;
        let Some(criteria) = criteria(settings).filter(|_| may_evict(server, settings)) else {
            return RoundOutcome::NothingLeft;
        };
        server.keyspace.recount_bytes();
        let guard = server.keyspace.keyspace_lock().enter(turn.lane, false);
        if !may_evict(server, settings) {
            return RoundOutcome::NothingLeft; // the role changed meanwhile
        }
        let journal = &mut self.journal;
        let garbage = server.garbage.hold();
        let stats = server.stats.worker(turn.lane);
        let mut sink =
            Sink { server, settings, stats, journal, garbage, count: 0, beside_queue: None };
        let evictor = if only.is_some() { &mut self.database_evictor } else { &mut self.evictor };
        evictor.share(settings, only);
        let mut misses = 0;
        let ended = loop {
            let wanted = excess();
            let before = sink.count;
            if wanted == 0 {
                break RoundOutcome::Sufficed;
            }
            let keyspace = &server.keyspace;
            match evictor.evict_batch(keyspace, (criteria, wanted), now, turn.rng, &mut sink) {
                Eviction::Done(_) => {}
                Eviction::NotFound => misses += 1,
                Eviction::NothingLeft => break RoundOutcome::NothingLeft,
            }
            let is_checked = sink.count / STRIDE > before / STRIDE || misses > 0;
            let may_stop = is_checked && (sink.count >= OVERTIME_KEYS_MAX || !is_urgent());
            let gives_up = misses >= MISSES_MAX && (misses >= URGENT_MISSES_MAX || !is_urgent());
            if gives_up || (may_stop && turn.clock.read() >= until) {
                break RoundOutcome::OutOfTime;
            }
        };
        drop(guard);
        let Sink { garbage, beside_queue, .. } = sink;
        if let Some(db) = beside_queue {
            warn_of_possible_job(server, db, super::monotonic_millis());
        }
        // Without lazy eviction, this thread frees the large values: the memory is needed now.
        if settings.lazyfree_lazy_eviction {
            garbage.enqueue();
        }
        ended
    }
}

/// The bytes that writers keep free. They make room for the next writes, and for the growth that a
/// sample of the allocator reveals all at once, for which a request would evict hundreds of keys.
fn reserve(limit: u64) -> u64 {
    (limit / RESERVE).min(RESERVE_MAX)
}

/// The bytes that should be free once a batch has taken the `needed` ones.
fn reserve_to_keep(limit: u64, used: u64, needed: u64) -> u64 {
    let free = limit.saturating_sub(used + needed);
    reserve(limit).min(free.saturating_add(REFILL_FACTOR * needed))
}

/// Whether a thread that runs batches helps defragmentation. A replica whose
/// dataset is well above its own limit does not help for its primary's stream: it would stay above
/// that limit, and only lag.
pub(super) fn helps_defragment(server: &Server, limit: u64, is_stream: bool) -> bool {
    let is_loading = server.conditions.load().contains(Condition::LOADING);
    let is_in_reach = server.keyspace.accounting().used() <= limit.saturating_add(limit / 8);
    limit > 0 && (!is_stream || (!is_loading && is_in_reach))
}

/// Whether [`EvictionDriver::evict_in_background`] has work. It takes no lock.
#[must_use]
pub fn needs_background_eviction(server: &Server, settings: &Settings) -> bool {
    let is_over = (1..server.keyspace.accounting().used()).contains(&settings.maxmemory);
    let is_any_over = is_over || limits::over_limit(server, settings).is_some();
    (is_any_over && criteria(settings).is_some() && may_evict(server, settings))
        || server.keyspace.queues_need_maintenance()
        || is_recount_due(server)
}

/// Whether the databases' sizes must be counted, which waits for the end of a load.
fn is_recount_due(server: &Server) -> bool {
    server.keyspace.needs_recount() && !server.conditions.load().contains(Condition::LOADING)
}

/// Writes the invalidations for evicted keys before the replies of the batch that caused the
/// eviction, as Redis does. In broadcasting mode they follow the replies, as in Redis.
#[inline]
pub(super) fn write_eviction_notices(client: &mut Client, out: &mut Encoder) {
    let mode = client.flags.intersection(ClientFlags::TRACKING.union(ClientFlags::BROADCAST));
    if mode == ClientFlags::TRACKING {
        for push in client.shared.take_pushes() {
            out.value(&push);
            client.revealed = u64::MAX;
        }
    }
}

/// The reservation whose end eviction waits for. While scripts hold more than half of the memory,
/// eviction could only remove all other keys, however recently they were used.
#[inline]
pub(super) fn postponed_by(server: &Server, settings: &Settings) -> Option<Reservation> {
    let reservations = server.keyspace.keyspace_lock().reservations();
    let applies = reservations.any() && settings.maxmemory > 0 && criteria(settings).is_some();
    applies.then(|| reservations.exceeding(settings.maxmemory / 2)).flatten()
}

/// Whether this node may evict now. A replica leaves eviction to its primary. Nothing is evicted
/// during a pause, or during loading, when the deletions would not be propagated.
pub(super) fn may_evict(server: &Server, settings: &Settings) -> bool {
    let conditions = server.conditions.load();
    let follows = settings.replica_ignore_maxmemory && conditions.contains(Condition::REPLICA);
    !follows && !conditions.intersects(Condition::FROZEN.union(Condition::LOADING))
}

/// The policy's criteria for choosing a victim, or `None` for `noeviction`.
fn criteria(settings: &Settings) -> Option<Criteria> {
    use MaxmemoryPolicy as Policy;
    let policy = settings.maxmemory_policy;
    let order = match policy {
        Policy::NoEviction => return None,
        _ if settings.has_shares_conflict() => Order::Random,
        Policy::AllkeysLru | Policy::VolatileLru | Policy::AllkeysLrm | Policy::VolatileLrm => {
            Order::LeastRecent
        }
        Policy::AllkeysLfu | Policy::VolatileLfu => Order::LeastFrequent,
        Policy::AllkeysRandom | Policy::VolatileRandom => Order::Random,
        Policy::VolatileTtl => Order::SoonestExpiry,
        Policy::AllkeysS3fifo => Order::Queued,
        Policy::AllkeysAdaptive | Policy::VolatileAdaptive => Order::LowestDensity,
    };
    // Cap the sample size, as newer Redis versions do, because sampling cannot be interrupted.
    let samples = settings.maxmemory_samples.min(64) as usize;
    Some(Criteria { order, volatile_only: policy.is_volatile(), samples })
}

/// The time limit of one eviction round: 50 microseconds per step of tenacity up to 10, then
/// doubling every ten steps, and practically unlimited at 100.
fn round_duration(tenacity: u32) -> Duration {
    match tenacity {
        0..=10 => Duration::from_micros(50 * u64::from(tenacity)),
        11..=99 => Duration::from_micros(500).mul_f64((f64::from(tenacity - 10) / 10.0).exp2()),
        _ => Duration::from_secs(3600),
    }
}

#[cfg(test)]
mod random_tests;
#[cfg(test)]
mod tests;
