//! The work queue of the long-script threads.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, Thread};
use std::time::Duration;

use parking_lot::Mutex;

use crate::keyspace::Work;
use crate::resp::OwnedRequest;
use crate::state::Client;

/// A thread that has waited this long for a call counts as idle.
const IDLE_AFTER: Duration = Duration::from_millis(100);

/// A request that is offloaded to a long-script thread.
#[derive(Debug)]
pub struct LongCall {
    /// A stand-in for the connection, with what EXEC is to run.
    pub client: Client,
    pub request: OwnedRequest,
    /// The ticket of the reply that the connection waits for.
    pub ticket: u64,
    pub work: Work,
}

/// Calls that wait for a thread, and threads that wait for a call.
#[derive(Debug, Default)]
struct Queue {
    calls: VecDeque<LongCall>,
    /// Idle threads. The last one gets the next call, because its CPU caches are still warm.
    idle: Vec<Thread>,
}

/// The queue through which workers offload requests to the long-script threads.
#[derive(Debug, Default)]
pub struct LongScripts {
    /// Whether long-script threads are running.
    are_served: AtomicBool,
    queue: Mutex<Queue>,
}

impl LongScripts {
    #[inline]
    #[must_use]
    pub fn are_served(&self) -> bool {
        self.are_served.load(Ordering::Relaxed)
    }

    /// Opens or closes the queue, and wakes the idle threads.
    pub fn serve(&self, on: bool) {
        let mut queue = self.queue.lock(); // no thread is between its check and its wait
        self.are_served.store(on, Ordering::Relaxed);
        queue.idle.drain(..).for_each(|thread| thread.unpark());
    }

    pub fn post(&self, call: LongCall) {
        let mut queue = self.queue.lock();
        queue.calls.push_back(call);
        let idle = queue.idle.pop();
        drop(queue);
        if let Some(thread) = idle {
            thread.unpark();
        }
    }

    /// Waits for the next call. Returns `None` once the queue is closed. Calls `on_idle` once
    /// if the wait is long.
    #[must_use]
    pub fn take(&self, on_idle: fn()) -> Option<LongCall> {
        let (me, mut waits) = (thread::current(), 0_u8);
        loop {
            let mut queue = self.queue.lock();
            // Wake-ups may be spurious.
            queue.idle.retain(|idle| idle.id() != me.id());
            if !self.are_served() {
                return None;
            }
            if let Some(call) = queue.calls.pop_front() {
                return Some(call);
            }
            queue.idle.push(me.clone());
            drop(queue);
            match waits {
                0 => thread::park_timeout(IDLE_AFTER),
                1 => on_idle(),
                _ => thread::park(),
            }
            waits = waits.saturating_add(1);
        }
    }

    /// Parks the calling thread for at most `moment`.
    pub fn rest(&self, moment: Duration) {
        thread::park_timeout(moment);
    }
}
