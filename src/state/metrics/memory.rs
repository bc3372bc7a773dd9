//! Memory and CPU usage of the process: the latest sample, and how long `maxmemory` was exceeded.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use crate::base::Millis;
use crate::keyspace::Keyspace;
use crate::replication::Log;
use crate::state::LazyFree;

/// A sample is unreliable if more bytes than this were allocated or freed while it was taken,
/// because it may or may not include them.
const MOVED_MAX: u64 = 256 * 1024;
/// The maximum number of attempts to take a reliable sample.
const ATTEMPTS: usize = 5;

/// Resource usage as reported by the allocator and the system, in bytes and seconds.
#[derive(Clone, Copy, Debug, Default)]
pub struct Resources {
    pub allocated: u64,
    pub active: u64,
    pub resident: u64,
    pub rss: u64,
    /// Allocated when the node had started and held no key.
    pub startup: u64,
    /// Memory of the machine.
    pub system: u64,
    pub cpu_user_seconds: f64,
    pub cpu_system_seconds: f64,
}

/// The latest resource sample. The control plane refreshes it on every tick, and other threads do
/// when they need a newer one.
#[derive(Debug, Default)]
pub struct MemorySampler {
    latest: Mutex<Resources>,
    /// Queries the allocator for the allocated bytes. Unset if no such query is available.
    probe: OnceLock<fn() -> u64>,
    read_at: AtomicU64,
    /// The duration of the latest sample between ticks, in microseconds.
    cost_micros: AtomicU64,
    exceeded: Exceeded,
    /// [`Resources::system`] of the latest sample, readable without the mutex.
    system: AtomicU64,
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

    /// Takes a sample with `read` and corrects the memory accounting. Garbage that awaits freeing
    /// and log data retained for readers do not count as used. Evicting keys would not free them
    /// any sooner, and would add to the log.
    pub fn update(
        &self,
        now: Millis,
        keyspace: &Keyspace,
        (garbage, log): (&LazyFree, &Log),
        mut read: impl FnMut(&Resources) -> Resources,
    ) -> Resources {
        let mut latest = self.latest.lock();
        let meter = keyspace.accounting();
        for attempt in 1..=ATTEMPTS {
            let (believed, pending) = (meter.raw_estimate(), garbage.pending_bytes());
            *latest = read(&latest);
            let (believed_now, pending_now) = (meter.raw_estimate(), garbage.pending_bytes());
            let moved = believed.abs_diff(believed_now) + pending.abs_diff(pending_now);
            if moved <= MOVED_MAX || attempt == ATTEMPTS {
                let uncounted = pending_now + log.beyond_backlog();
                meter.correct(believed, latest.allocated.saturating_sub(uncounted));
                break;
            }
        }
        self.read_at.store(now.0, Ordering::Relaxed);
        self.system.store(latest.system, Ordering::Relaxed);
        *latest
    }

    /// The most that one client's replies may take whatever the settings say: a quarter of the
    /// machine's memory, because a growing buffer briefly needs twice its size, and 1 GiB at least.
    #[inline]
    #[must_use]
    pub fn reply_bytes_max(&self) -> u64 {
        (self.system.load(Ordering::Relaxed) / 4).max(1 << 30)
    }

    /// Installs the function that queries the allocator between ticks.
    pub fn set_probe(&self, probe: fn() -> u64) {
        self.probe.get_or_init(|| probe);
    }

    /// Queries the allocator unless the latest sample is younger than `age`. Returns whether it
    /// did.
    pub fn read_if_older(
        &self,
        age: Millis,
        now: Millis,
        keyspace: &Keyspace,
        (garbage, log): (&LazyFree, &Log),
    ) -> bool {
        let read_at = self.read_at.load(Ordering::Relaxed);
        let Some(probe) = self.probe.get().filter(|_| now.since(Millis(read_at)) >= age) else {
            return false;
        };
        // If several threads find the sample old, only one refreshes it.
        let reservation = |at| (at == read_at).then_some(now.0);
        let is_claimed =
            self.read_at.fetch_update(Ordering::Relaxed, Ordering::Relaxed, reservation).is_ok();
        if is_claimed {
            let read = |latest: &Resources| Resources { allocated: probe(), ..*latest };
            self.update(now, keyspace, (garbage, log), read);
        }
        is_claimed
    }

    /// The duration of a sample. With many cores, the allocator has many counters to sum.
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
            since.fetch_update(Ordering::Relaxed, Ordering::Relaxed, start).ok();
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
