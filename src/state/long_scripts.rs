//! The way to the threads that run long scripts.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, Thread};
use std::time::Duration;

use parking_lot::Mutex;

use super::Client;
use crate::keyspace::Work;
use crate::resp::OwnedRequest;

/// A request that is to run where nobody waits for its end but its client.
#[derive(Debug)]
pub struct LongCall {
    /// A stand-in for the connection, with what EXEC is to run.
    pub client: Client,
    pub request: OwnedRequest,
    /// Of the answer that the connection waits for.
    pub ticket: u64,
    pub work: Work,
}

/// Calls that wait for a thread, and threads that wait for a call.
#[derive(Debug, Default)]
struct Queue {
    calls: VecDeque<LongCall>,
    /// The last gets the next call: what that needs is still in its core's caches.
    idle: Vec<Thread>,
}

/// See the module's head.
#[derive(Debug, Default)]
pub struct LongScripts {
    /// Whether there are such threads.
    are_served: AtomicBool,
    queue: Mutex<Queue>,
}

impl LongScripts {
    #[inline]
    #[must_use]
    pub fn are_served(&self) -> bool {
        self.are_served.load(Ordering::Relaxed)
    }

    /// Says whether there are threads for them.
    pub fn serve(&self, on: bool) {
        let mut queue = self.queue.lock(); // nobody is between looking and waiting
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

    /// Waits for the next call; `None` when they are no longer served.
    #[must_use]
    pub fn take(&self) -> Option<LongCall> {
        let me = thread::current();
        loop {
            let mut queue = self.queue.lock();
            // A thread may wake without a reason.
            queue.idle.retain(|idle| idle.id() != me.id());
            if !self.are_served() {
                return None;
            }
            if let Some(call) = queue.calls.pop_front() {
                return Some(call);
            }
            queue.idle.push(me.clone());
            drop(queue);
            thread::park();
        }
    }

    /// Lets a thread wait for a moment in which it can do nothing.
    pub fn rest(&self, moment: Duration) {
        thread::park_timeout(moment);
    }
}
