//! The background thread: runs active expiry, lazy freeing, part of eviction and a replica's
//! background compression, off the workers.
//!
//! It takes slot locks like a worker, one slot at a time and for a bounded number of buckets, so a
//! worker never waits long for it. It sleeps until garbage arrives, KEYSAMPLES requests a walk, or
//! the control loop finds that a round of its periodic work is due.

mod active_expiry;
mod compression;
mod key_walk;
mod lost_keys;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use self::active_expiry::ActiveExpiry;
use self::compression::{BackgroundCompression, Passes};
use self::key_walk::KeyWalk;
use self::lost_keys::LostKeys;
use super::memory::resources::ThreadCache;
use super::snapshot::iter::yield_core;
use super::ticks::TICK;
use crate::base::{Millis, Rng};
use crate::engine::{EvictionContext, EvictionDriver, needs_background_eviction};
use crate::keyspace::Shrinker;
use crate::state::{Lane, Server};

/// The requests to the thread, and what the control loop needs to know of its work.
#[derive(Default)]
struct Requests {
    /// A round of the periodic work is due.
    round: AtomicBool,
    stop: AtomicBool,
    compression: Passes,
}

/// A handle to the background thread.
pub(super) struct BackgroundThread {
    server: Arc<Server>,
    requests: Arc<Requests>,
    thread: JoinHandle<()>,
}

impl BackgroundThread {
    /// Starts the thread.
    ///
    /// # Errors
    /// If the thread cannot be created.
    pub(super) fn start(server: Arc<Server>) -> io::Result<BackgroundThread> {
        let requests = Arc::new(Requests::default());
        let (own_server, own_requests) = (Arc::clone(&server), Arc::clone(&requests));
        let builder = std::thread::Builder::new().name("background".to_owned());
        let thread = builder.spawn(move || run(&own_server, &own_requests))?;
        Ok(BackgroundThread { server, requests, thread })
    }

    /// Wakes the thread for a round if it has periodic work, or `must_flush` its allocator caches.
    /// The control loop calls this on each tick, so it waits for no lock on keys.
    pub(super) fn wake_if_due(&self, now: Millis, must_flush: bool) {
        let server = &*self.server;
        count_freed(server);
        if active_expiry::is_due(server, now)
            || needs_background_eviction(server, &server.settings.load())
            || shrinker_of(server).has_work(&server.keyspace)
            || self.requests.compression.is_due(server)
            || must_flush
        {
            self.requests.round.store(true, Ordering::Release);
            server.garbage.wakeup.notify();
        }
    }

    /// Ends the thread.
    pub(super) fn stop(self) {
        self.requests.stop.store(true, Ordering::Release);
        self.server.garbage.wakeup.notify();
        drop(self.thread.join());
    }
}

/// A cluster node has only a share of the slots, so its database would never outgrow the pool.
fn shrinker_of(server: &Server) -> Shrinker {
    if server.cluster.is_some() { Shrinker::preferring_arrays() } else { Shrinker::default() }
}

fn run(server: &Server, requests: &Requests) {
    let lane = server.lane(Lane::Background);
    let mut sweep = ActiveExpiry::new(lane);
    let mut driver = EvictionDriver::default();
    let mut rng = Rng::from_entropy();
    let mut shrinker = shrinker_of(server);
    let mut lost = LostKeys::default();
    let mut compression = BackgroundCompression::new(&requests.compression, lane);
    let mut walk = KeyWalk::default();
    let mut is_behind = false;
    let mut thread_cache = ThreadCache::default();
    while !requests.stop.load(Ordering::Acquire) {
        let has_freed = run_lazy_free(server, &mut lost);
        // Lazy-free work may wake this thread often, which must not add expiry cycles.
        if requests.round.swap(false, Ordering::AcqRel) {
            shrinker.tick(&server.keyspace);
            is_behind = sweep.cycle(server, TICK);
            thread_cache.tick();
        } else if is_behind {
            yield_core();
            is_behind = sweep.catch_up(server);
        }
        let settings = server.settings.load();
        let clock = sweep.clock();
        let turn = EvictionContext { server, settings: &settings, lane, clock, rng: &mut rng };
        let is_full = driver.evict_in_background(turn);
        drop(settings);
        let is_walking = walk.advance(server, lane);
        let is_compressing = compression.step(server);
        if !(has_freed || is_behind || is_full || is_walking || is_compressing) {
            let awaits_script = !lost.is_empty() || compression.is_running();
            let timeout = if awaits_script { Some(TICK) } else { thread_cache.tick() };
            server.garbage.wakeup.wait(timeout);
        }
    }
}

/// Frees a portion of the queued garbage, and empties lost slots. Returns whether any were queued.
fn run_lazy_free(server: &Server, lost: &mut LostKeys) -> bool {
    let work = server.garbage.collect();
    let has_work = !work.is_empty();
    server.garbage.free(work.garbage);
    count_freed(server);
    lost.add(server, work.lost_slots);
    for table in lost.empty(server) {
        drop(table);
        yield_core();
    }
    has_work
}

/// Counts the freed objects, including those that other threads freed because they needed the
/// memory.
fn count_freed(server: &Server) {
    server.stats.lazyfreed_objects.fetch_add(server.garbage.take_freed(), Ordering::Relaxed);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Slot;
    use crate::cluster::{Action, ClusterView, Input, Machine, Settings, nodes_conf};
    use crate::state::LazyFree;

    /// The view of node a, where node b owns slots 100 to 199.
    fn view(me: &str, slots: &str) -> Arc<ClusterView> {
        let text = format!(
            "{{a}} 10.0.0.1:6379@16379 myself,{me} 0 0 1 connected {slots}\n\
             {{b}} 10.0.0.2:6379@16379 master - 0 0 2 connected 100-199\n"
        );
        let text = text.replace("{a}", &"a".repeat(40)).replace("{b}", &"b".repeat(40));
        let saved = nodes_conf::parse(&text, Millis(1), false).expect("a valid file");
        let mut machine = Machine::new(Settings::default(), saved, Rng::from_seed(1), Millis(1));
        let mut actions = Vec::new();
        machine.step(Millis(2), Input::Tick, &mut actions);
        let view = actions.into_iter().find_map(|action| match action {
            Action::ViewChanged(view) => Some(view),
            _ => None,
        });
        view.expect("the first view")
    }

    #[test]
    fn keys_of_slots_that_are_imported_stay() {
        let lost = |view: &Arc<ClusterView>| {
            let view = &arc_swap::ArcSwap::new(Arc::clone(view));
            let slots = [5, 100, 105, 300].map(|slot| Slot::new(slot).expect("a slot"));
            let queue = LazyFree::default();
            queue.drop_slots(slots.into_iter());
            let lost = slots.map(|slot| queue.take_lost_slot(view, slot));
            assert!(!slots.into_iter().any(|slot| queue.take_lost_slot(view, slot)), "only once");
            lost
        };
        let primary = view("master -", "0-99 [105-<-{b}]");
        assert_eq!(lost(&primary), [false, true, false, true]);
        assert_eq!(lost(&view("slave {b}", "")), [false; 4], "a replica's keys are its primary's");
    }
}
