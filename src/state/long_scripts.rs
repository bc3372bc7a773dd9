//! The way to the threads that run long scripts.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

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

/// See the module's head.
#[derive(Debug, Default)]
pub struct LongScripts {
    /// Whether there are such threads.
    are_served: AtomicBool,
    calls: Mutex<VecDeque<LongCall>>,
    news: Condvar,
}

impl LongScripts {
    #[inline]
    #[must_use]
    pub fn are_served(&self) -> bool {
        self.are_served.load(Ordering::Relaxed)
    }

    /// Says whether there are threads for them.
    pub fn serve(&self, on: bool) {
        let _calls = self.calls.lock(); // nobody is between looking and waiting
        self.are_served.store(on, Ordering::Relaxed);
        self.news.notify_all();
    }

    pub fn post(&self, call: LongCall) {
        self.calls.lock().push_back(call);
        self.news.notify_one();
    }

    /// Waits for the next call; `None` when they are no longer served.
    #[must_use]
    pub fn take(&self) -> Option<LongCall> {
        let mut calls = self.calls.lock();
        loop {
            if !self.are_served() {
                return None;
            }
            if let Some(call) = calls.pop_front() {
                return Some(call);
            }
            self.news.wait(&mut calls);
        }
    }

    /// Lets a thread wait for a moment in which it can do nothing.
    pub fn rest(&self, moment: Duration) {
        let mut calls = self.calls.lock();
        self.news.wait_for(&mut calls, moment);
    }
}
