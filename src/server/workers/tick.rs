//! A worker's periodic work, and the control loop's choice of the ticks that a worker gets.
//!
//! A busy worker gets every tick, one that has served anything gets one a second, and an idle one
//! gets only those that its tasks ask for.

use std::rc::Rc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::runtime::RuntimeMetrics;

use crate::base::Millis;
use crate::engine::monotonic_millis;
use crate::server::connection::WorkerContext;
use crate::server::memory::resources::{ThreadCache, thread_cpu_micros};
use crate::server::ticks::{self, EACH_SECOND, Ticks};
use crate::state::WorkerStats;
use crate::state::account::ACCOUNT;

/// A worker gets the next tick once it has been busy for this long since its latest.
const BUSY_MAX: Duration = Duration::from_millis(50);

/// What the control loop and one worker share about that worker's ticks.
pub(in crate::server) struct WorkerTicks {
    pub ticks: Ticks,
    runtime: RuntimeMetrics,
    /// [`WorkerTicks::parks`] at the worker's latest tick, and at the control loop's.
    ticked_parks: AtomicU64,
    offered_parks: AtomicU64,
}

impl WorkerTicks {
    pub(super) fn new(runtime: RuntimeMetrics) -> WorkerTicks {
        let [ticked_parks, offered_parks] = Default::default();
        WorkerTicks { ticks: Ticks::default(), runtime, ticked_parks, offered_parks }
    }

    /// How often the worker has gone to sleep or woken up. The number is odd while it sleeps.
    fn parks(&self) -> u64 {
        self.runtime.worker_park_unpark_count(0)
    }

    fn busy(&self) -> Duration {
        self.runtime.worker_total_busy_duration(0)
    }

    /// Gives the worker the control loop's current tick, if it needs it or the tick `is_forced`.
    pub(super) fn offer(&self, stats: &WorkerStats, now: Millis, is_forced: bool) {
        let parks = self.parks();
        let has_not_slept =
            self.offered_parks.swap(parks, Relaxed) == parks && parks.is_multiple_of(2);
        let has_woken = parks > self.ticked_parks.load(Relaxed) + 1;
        let busy =
            self.busy().saturating_sub(Duration::from_micros(stats.busy_micros.load(Relaxed)));
        let is_second = ticks::number().is_multiple_of(EACH_SECOND);
        self.ticks
            .offer(is_forced || has_not_slept || busy >= BUSY_MAX || (has_woken && is_second));
        // A worker that needs no tick has recently been waiting for work, so it is responsive.
        if !self.ticks.is_pending() {
            stats.ticked_at.store(now.0, Relaxed);
        }
    }
}

/// The task that does a worker's periodic work.
pub(super) async fn run(context: Rc<WorkerContext>) {
    let WorkerTicks { ticks, ticked_parks, .. } = &*context.ticks;
    let mut thread_cache = ThreadCache::default();
    let mut commands = 0;
    loop {
        ticks.receive().await;
        ticked_parks.store(context.ticks.parks(), Relaxed);
        context.worker.borrow_mut().clock.resync();
        let busy = context.ticks.busy();
        let is_loaded = context.balancer.tick(busy);
        context.sampler.tick(context.balancer.is_saturated());
        context.gateways.tick(&context);
        ACCOUNT.report();
        let stats = context.balancer.stats();
        let (user, system) = thread_cpu_micros();
        stats.busy_micros.store(busy.as_micros() as u64, Relaxed);
        stats.ticked_at.store(monotonic_millis().0, Relaxed);
        stats.cpu_user_micros.store(user, Relaxed);
        stats.cpu_system_micros.store(system, Relaxed);
        let server = &context.worker.borrow().server;
        context.caches.borrow_mut().tick(server, &mut context.buffers.borrow_mut());
        if is_loaded {
            ticks.request(ticks::EACH_TICK);
        }
        // An interpreter is freed once it has been idle for a whole second.
        if std::mem::replace(&mut commands, stats.commands.get()) != commands {
            ticks.request(EACH_SECOND);
        }
        if let Some(delay) = thread_cache.tick() {
            ticks.request_at(
                (ticks::number() + ticks::period_of(delay) + 1).next_multiple_of(EACH_SECOND),
            );
        }
    }
}
