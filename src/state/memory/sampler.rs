//! Memory and CPU usage of the process: the latest sample, and how long `maxmemory` was exceeded.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;

use super::account::ACCOUNT;
use super::allowance::OutputShare;
use super::exempt::{Corrector, Exempt, Sample};
use super::growth::GROWTH;
use crate::base::{CachePadded, Millis};
use crate::config::Settings;
use crate::state::Server;
use crate::state::leaks::{Leaks, Resource};
use crate::types::memory::allocated;

/// A sample is unreliable if more bytes than this were allocated or freed while it was taken,
/// because it may or may not include them.
const MOVED_MAX: u64 = 256 * 1024;
/// The maximum number of attempts to take a reliable sample.
const ATTEMPTS: usize = 5;

/// Resource usage as reported by the allocator and the system, in bytes and seconds.
#[derive(Clone, Copy, Debug, Default)]
pub struct Resources {
    /// Allocated and in use.
    pub allocated: u64,
    /// The part of `allocated` that does not count toward `maxmemory`.
    pub not_counted: u64,
    /// Free memory in the threads' caches and buffer pools. It is not part of `allocated`.
    pub cached: u64,
    pub active: u64,
    pub resident: u64,
    /// The slabs that defragmentation could free.
    pub reclaimable: u64,
    /// Free pages that the allocator has not yet returned to the system.
    pub dirty: u64,
    pub rss: u64,
    /// The part of `rss` that is not mapped from files.
    pub anonymous: u64,
    /// Allocated when the node had started and held no key.
    pub startup: u64,
    /// Memory of the machine.
    pub system: u64,
    pub cpu_user_seconds: f64,
    pub cpu_system_seconds: f64,
}

/// The latest resource sample, which all threads share. The control plane refreshes it when memory
/// may have grown and otherwise once a second. Other threads do when they need a newer one.
#[derive(Debug, Default)]
pub struct MemorySampler {
    latest: Mutex<Resources>,
    corrector: Mutex<Corrector>,
    /// Each snapshot that still holds memory has a clone.
    snapshots: Arc<()>,
    /// The sum of the connections' [`OutputShare`]s of unsent output.
    unsent_output: Arc<CachePadded<AtomicU64>>,
    expected_input: Arc<CachePadded<AtomicU64>>,
    /// Takes the sample that follows a given one. Unset if no such query is available.
    probe: OnceLock<fn(Resources) -> Resources>,
    read_at: AtomicU64,
    /// The total of [`GROWTH`] before the latest sample.
    growth: AtomicU64,
    /// The duration of the latest sample between ticks, in microseconds.
    cost_micros: AtomicU64,
    exceeded: Exceeded,
    /// [`Resources::system`] of the latest sample, readable without the mutex. Every batch reads
    /// it.
    system: CachePadded<AtomicU64>,
}

/// A guard that exempts the old values that a snapshot holds from `maxmemory`.
#[derive(Debug)]
pub struct SnapshotExemption {
    _shared: Arc<()>,
}

/// The growth after which the control plane samples the allocator on its next tick. It bounds the
/// memory that can escape the accounting for longer than that.
#[inline]
#[must_use]
pub fn growth_per_sample(maxmemory: u64) -> u64 {
    const GROWTH_MAX: u64 = 1 << 20;
    if maxmemory == 0 { GROWTH_MAX } else { (maxmemory / 64).clamp(1, GROWTH_MAX) }
}

impl Server {
    /// Whether a value of this size would exceed `maxmemory` even if all keys were evicted.
    #[inline]
    #[must_use]
    pub fn can_never_fit(&self, bytes: usize, maxmemory: u64) -> bool {
        // Smaller values get OOM only from a node that is full, as in Redis.
        bytes > 64 * 1024 && maxmemory > 0 && {
            let backlog = self.log.end().saturating_sub(self.log.first());
            let backlog = backlog.saturating_sub(self.log.beyond_backlog());
            allocated(bytes) as u64 + backlog + self.memory.load().startup > maxmemory
        }
    }

    /// Whether the container has room for so many bytes, besides all that is charged to the
    /// account. A small part stays free for the writes that follow.
    #[must_use]
    pub fn has_room_for(&self, bytes: u64, settings: &Settings) -> bool {
        settings.memory_base.budget_limit.is_none_or(|limit| {
            let sample = self.memory.load();
            let accounting = self.keyspace.accounting();
            let grown = match accounting.is_on() {
                true => accounting.used().saturating_sub(sample.allocated),
                false => self.memory.growth(),
            };
            sample.rss + grown + ACCOUNT.charged() as u64 + bytes <= limit - limit / 64
        })
    }
}

/// When and for how long more than `maxmemory` was used, in milliseconds.
#[derive(Debug, Default)]
struct Exceeded {
    /// When the limit was exceeded, or zero if it is not exceeded now.
    since: AtomicU64,
    before: AtomicU64,
}

impl MemorySampler {
    #[must_use]
    pub fn load(&self) -> Resources {
        *self.latest.lock()
    }

    /// Takes a sample with `read` and corrects the memory accounting.
    pub fn update(
        &self,
        now: Millis,
        server: &Server,
        mut read: impl FnMut(&Resources) -> Resources,
    ) -> Resources {
        let mut latest = self.latest.lock();
        self.growth.store(GROWTH.total(), Ordering::Relaxed);
        let accounting = server.keyspace.accounting();
        for attempt in 1..=ATTEMPTS {
            let exempt = Exempt::of(server, now);
            let estimate = accounting.raw_estimate();
            *latest = read(&latest);
            if estimate.abs_diff(accounting.raw_estimate()) <= MOVED_MAX || attempt == ATTEMPTS {
                let sample = Sample {
                    allocated: latest.allocated,
                    exempt: exempt.or(Exempt::of(server, now)),
                    estimate: accounting.is_on().then_some(estimate.max(0) as u64),
                };
                let correction = self.corrector.lock().step(now, sample);
                accounting.correct(estimate, correction.estimate);
                latest.not_counted = correction.not_counted;
                break;
            }
        }
        self.read_at.store(now.0, Ordering::Relaxed);
        self.system.store(latest.system, Ordering::Relaxed);
        *latest
    }

    /// The most that memory has grown since the latest sample.
    #[inline]
    #[must_use]
    pub fn growth(&self) -> u64 {
        GROWTH.total().saturating_sub(self.growth.load(Ordering::Relaxed))
    }

    /// Whether the latest sample has shown a rise that only a further sample can confirm.
    #[must_use]
    pub fn needs_confirmation(&self) -> bool {
        self.corrector.lock().is_confirming()
    }

    /// Exempts the memory of a snapshot. Drop the result after the snapshot's values.
    #[must_use]
    pub fn exempt_snapshot(&self) -> SnapshotExemption {
        SnapshotExemption { _shared: Arc::clone(&self.snapshots) }
    }

    /// An empty share of [`MemorySampler::unsent_output`].
    #[must_use]
    pub fn output_share(&self) -> OutputShare {
        OutputShare::of(&self.unsent_output)
    }

    /// The bytes that wait for clients to read them.
    #[must_use]
    pub fn unsent_output(&self) -> u64 {
        self.unsent_output.load(Ordering::Relaxed)
    }

    /// An empty share of the bytes that exempt requests may allocate before their connections next
    /// report. Those bytes are exempt too, but do not count toward the output allowance.
    #[must_use]
    pub fn expected_input_share(&self) -> OutputShare {
        OutputShare::of(&self.expected_input)
    }

    pub(super) fn expected_input(&self) -> u64 {
        self.expected_input.load(Ordering::Relaxed)
    }

    pub(in crate::state) fn find_leaks(&self, leaks: &mut Leaks) {
        leaks.expect_zero(Resource::Budget, "bytes of expected input", self.expected_input());
        leaks.expect_zero(Resource::Budget, "bytes of unsent output", self.unsent_output());
        leaks.expect_zero(Resource::Budget, "exempt snapshots", self.has_snapshot());
    }

    pub(super) fn has_snapshot(&self) -> bool {
        Arc::strong_count(&self.snapshots) > 1
    }

    /// The most that one client's replies may take whatever the settings say: a quarter of the
    /// machine's memory, because a growing buffer briefly needs twice its size, and 1 GiB at least.
    #[inline]
    #[must_use]
    pub fn reply_bytes_max(&self) -> u64 {
        (self.system.load(Ordering::Relaxed) / 4).max(1 << 30)
    }

    /// Installs the function that queries the allocator between ticks.
    pub fn set_probe(&self, probe: fn(Resources) -> Resources) {
        self.probe.get_or_init(|| probe);
    }

    /// Queries the allocator unless the latest sample is younger than `age`. Returns whether it
    /// did.
    pub fn read_if_older(&self, age: Millis, now: Millis, server: &Server) -> bool {
        let read_at = self.read_at.load(Ordering::Relaxed);
        let Some(probe) = self.probe.get().filter(|_| now.since(Millis(read_at)) >= age) else {
            return false;
        };
        // If several threads find the sample old, only one refreshes it.
        let reservation = |at| (at == read_at).then_some(now.0);
        let is_claimed =
            self.read_at.try_update(Ordering::Relaxed, Ordering::Relaxed, reservation).is_ok();
        if is_claimed {
            self.update(now, server, |latest| probe(*latest));
        }
        is_claimed
    }

    /// How long the latest sample between ticks took. With many cores, the allocator has many
    /// counters to sum.
    #[must_use]
    pub fn cost(&self) -> Duration {
        Duration::from_micros(self.cost_micros.load(Ordering::Relaxed))
    }

    pub fn note_cost(&self, cost: Duration) {
        self.cost_micros.store(cost.as_micros() as u64, Ordering::Relaxed);
    }

    /// Notes whether more than `maxmemory` is used.
    pub fn note_exceeded(&self, is_exceeded: bool, now: Millis) {
        let since = &self.exceeded.since;
        if is_exceeded {
            let start = |since| (since == 0).then_some(now.0);
            since.try_update(Ordering::Relaxed, Ordering::Relaxed, start).ok();
        } else if since.load(Ordering::Relaxed) != 0 {
            let from = since.swap(0, Ordering::Relaxed);
            let lasted = if from == 0 { Millis::ZERO } else { now.since(Millis(from)) };
            self.exceeded.before.fetch_add(lasted.0, Ordering::Relaxed);
        }
    }

    /// Resets the time for which `maxmemory` was exceeded.
    pub fn forget_exceeded(&self) {
        self.exceeded.since.store(0, Ordering::Relaxed);
        self.exceeded.before.store(0, Ordering::Relaxed);
    }

    /// How long `maxmemory` has been exceeded: in total, and in the current period.
    #[must_use]
    pub fn exceeded_for(&self, now: Millis) -> (Millis, Millis) {
        let since = self.exceeded.since.load(Ordering::Relaxed);
        let current = if since == 0 { Millis::ZERO } else { now.since(Millis(since)) };
        (Millis(self.exceeded.before.load(Ordering::Relaxed) + current.0), current)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_above_the_limit_adds_up() {
        let sampler = MemorySampler::default();
        sampler.note_exceeded(true, Millis(100));
        sampler.note_exceeded(true, Millis(150));
        assert_eq!(sampler.exceeded_for(Millis(200)), (Millis(100), Millis(100)));
        sampler.note_exceeded(false, Millis(300));
        sampler.note_exceeded(false, Millis(400));
        assert_eq!(sampler.exceeded_for(Millis(500)), (Millis(200), Millis::ZERO));
        sampler.note_exceeded(true, Millis(600));
        assert_eq!(sampler.exceeded_for(Millis(610)), (Millis(210), Millis(10)));
    }
}
