//! Active defragmentation: the `defrag` thread, and the help of writers when it falls behind.
//!
//! `policy.rs` decides, `driver.rs` performs one action at a time, and this file says which thread
//! does so and when. The driver's mutex is taken before the keyspace lock.
//!
//! Resident memory grows only when a thread allocates. Under `maxmemory`, writers therefore share
//! an allowance: the bytes that they may allocate before the next watermark can be reached. The
//! writer that uses it up reads the resident size, and wakes the thread or helps.

mod driver;
mod pace;
mod policy;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use driver::{Driver, Turn};
use pace::{Pace, Pause};
use parking_lot::{Mutex, MutexGuard};
use policy::Watermarks;

use super::resources::{ResidentSize, ThreadCache};
use crate::state::defrag::DefragHelper;
use crate::state::{Lane, Server, Wakeup};
use crate::types::blocks;

/// The interval between attempts while a pass waits for a slot reservation to end.
const BLOCKED_INTERVAL: Duration = Duration::from_millis(1);
/// The most allocated bytes for which a writer helps at one time.
const CHARGE_MAX: u64 = 4 << 20;
/// The smallest allowance, which also applies when there is nothing to reclaim.
const ALLOWANCE_MIN: u64 = 512 << 10;
/// The largest allowance, so that writers soon notice a lower `maxmemory`.
const ALLOWANCE_MAX: u64 = 8 << 20;
/// A writer wakes the thread if resident memory has grown by this much since the latest check.
const GROWTH_MIN: u64 = 128 << 10;
/// How long a writer waits for its turn: long enough for a queue of a hundred writers. There is a
/// limit because the thread that has the driver may itself be waiting for a slow command.
const TURN_TIMEOUT: Duration = Duration::from_millis(250);

/// The state that the thread shares with writers.
#[derive(Debug)]
struct Shared {
    driver: Mutex<Driver>,
    resident: ResidentSize,
    allowance: AtomicI64,
    /// The resident size at the latest check of a writer.
    checked: AtomicU64,
    wakeup: Wakeup,
    is_stopped: AtomicBool,
}

/// A handle to the defragmentation thread.
pub(in crate::server) struct DefragThread {
    shared: Arc<Shared>,
    thread: JoinHandle<()>,
}

impl DefragThread {
    /// Starts the thread, and installs the hook for writers.
    ///
    /// # Errors
    /// If the thread cannot be created.
    pub(in crate::server) fn start(server: &Arc<Server>) -> io::Result<DefragThread> {
        let shared = Arc::new(Shared {
            driver: Mutex::new(Driver::new()),
            resident: ResidentSize::open(),
            allowance: AtomicI64::new(0),
            checked: AtomicU64::new(0),
            wakeup: Wakeup::new(),
            is_stopped: AtomicBool::new(false),
        });
        let own = Arc::clone(&shared);
        let own_server = Arc::clone(server);
        let thread =
            thread::Builder::new().name("defrag".to_owned()).spawn(move || own.run(&own_server))?;
        server.defrag.helper.get_or_init(|| Arc::<Shared>::clone(&shared));
        Ok(DefragThread { shared, thread })
    }

    /// Wakes the thread if the latest sample gives it work. The control loop calls this on each
    /// tick.
    pub(in crate::server) fn wake_if_due(&self, server: &Server) {
        if self.shared.driver.try_lock().is_some_and(|it| it.has_work(server)) {
            self.shared.wakeup.notify();
        }
    }

    /// Ends the thread.
    pub(in crate::server) fn stop(self) {
        self.shared.is_stopped.store(true, Ordering::Release);
        self.shared.wakeup.notify();
        drop(self.thread.join());
    }
}

impl Shared {
    fn run(&self, server: &Server) {
        let mut thread_cache = ThreadCache::default();
        let mut pace = Pace::default();
        while !self.is_stopped.load(Ordering::Acquire) {
            let mut driver = self.driver.lock();
            let turn = driver.turn(server, server.lane(Lane::Defrag), pace.step_units());
            MutexGuard::unlock_fair(driver);
            match turn {
                Turn::Idle => self.sleep(&mut thread_cache),
                Turn::Blocked => thread::sleep(BLOCKED_INTERVAL),
                Turn::Purged | Turn::Started => {}
                Turn::Stepped { took, effort } => {
                    let cycle = server.settings.load().active_defrag_cycle_us;
                    match pace.after_step(took, effort, Duration::from_micros(cycle.into())) {
                        Pause::None => {}
                        Pause::Yield => {
                            let started = Instant::now();
                            thread::yield_now();
                            pace.note_yielded(started.elapsed());
                        }
                        Pause::Sleep(time) => thread::sleep(time),
                    }
                }
            }
        }
    }

    fn sleep(&self, thread_cache: &mut ThreadCache) {
        while !self.wakeup.wait(thread_cache.tick()) {}
    }

    /// Runs on a writer that has used up the allowance by allocating `allocated` bytes. Returns the
    /// next allowance.
    #[cold]
    fn check_resident(&self, server: &Server, lane: usize, allocated: u64) -> u64 {
        let settings = server.settings.load();
        let marks = Watermarks::of(settings.maxmemory);
        // Writers do not pay for memory that is exempt, such as the log for a lagging replica.
        let exempt = server.memory.load().not_counted;
        let read_resident = || self.resident.anonymous().saturating_sub(exempt);
        let resident = read_resident();
        if resident <= marks.low {
            return (marks.low - resident).clamp(ALLOWANCE_MIN, ALLOWANCE_MAX);
        }
        // A full cache allocates all the time without growing. The control loop's samples suffice
        // for that.
        if resident >= self.checked.swap(resident, Ordering::Relaxed) + GROWTH_MIN {
            self.wakeup.notify();
        }
        let debt = marks.debt(resident, allocated.min(CHARGE_MAX));
        if debt == 0 {
            return ALLOWANCE_MIN;
        }
        // Flush the thread cache now: this writer cannot do so while it waits for the driver, and
        // each cached block would keep its slab from being freed.
        blocks::flush_thread_cache();
        for _ in 0..debt.div_ceil(driver::step_units(&settings)) {
            let Some(mut driver) = self.driver.try_lock_for(TURN_TIMEOUT) else { break };
            match driver.turn(server, lane, u64::MAX) {
                Turn::Idle | Turn::Blocked => return ALLOWANCE_MIN,
                Turn::Started => self.wakeup.notify(),
                Turn::Purged if read_resident() <= marks.high => {
                    break;
                }
                _ => {}
            }
        }
        0
    }
}

impl DefragHelper for Shared {
    fn help(&self, server: &Server, lane: usize, allocated: u64) {
        let charge = allocated.min(ALLOWANCE_MAX) as i64;
        if self.allowance.fetch_sub(charge, Ordering::Relaxed) <= charge {
            let allowance = self.check_resident(server, lane, allocated);
            self.allowance.store(allowance as i64, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests;
