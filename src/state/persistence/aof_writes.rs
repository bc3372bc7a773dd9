//! The wait of replies for the AOF's write, under `appendfsync everysec` and `no`.
//!
//! The kernel keeps written bytes when the process is killed. So before a worker sends replies, it
//! blocks until the AOF thread has written the commands that they acknowledge. The worker does not
//! write the file itself, because that system call has no timeout. It runs all its readable
//! connections before it sends their replies, so one wait and one write serve them all.
//!
//! A wait that times out suspends all waits, until the AOF thread has caught up.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::config::table::Fsync;
use crate::replication::WritePosition;
use crate::state::Server;

/// The longest time for which replies wait for the AOF's write.
pub const WAIT_MAX: Duration = Duration::from_millis(100);

/// The position up to which the AOF is written, and the workers that wait for it.
#[derive(Debug, Default)]
pub struct AofWrites {
    /// The two parts of the written [`WritePosition`].
    offset: AtomicU64,
    local: AtomicU64,
    /// Whether replies wait: the AOF has a base, and its disk keeps up.
    is_awaited: AtomicBool,
    /// The number of waits that have timed out.
    timeouts: AtomicU64,
    /// The position that each waiting worker needs.
    waiters: Mutex<Vec<WritePosition>>,
    /// Wakes the AOF thread.
    requested: Condvar,
    /// Wakes the workers.
    advanced: Condvar,
}

impl AofWrites {
    /// The number of bytes up to `end` that are not written yet.
    #[inline]
    #[must_use]
    pub fn behind(&self, end: WritePosition) -> u64 {
        end.offset.saturating_sub(self.offset.load(Ordering::Acquire))
            + end.local.saturating_sub(self.local.load(Ordering::Acquire))
    }

    /// Records that the AOF is written up to `position`. Returns whether a worker was waiting.
    pub fn advance(&self, position: WritePosition) -> bool {
        self.offset.store(position.offset, Ordering::Release);
        self.local.store(position.local, Ordering::Release);
        self.wake_workers()
    }

    #[inline]
    #[must_use]
    pub fn is_awaited(&self) -> bool {
        self.is_awaited.load(Ordering::Acquire)
    }

    /// Resumes or suspends the waits.
    pub fn set_awaited(&self, is_awaited: bool) {
        self.is_awaited.store(is_awaited, Ordering::Release);
        self.wake_workers();
    }

    #[must_use]
    pub fn timeouts(&self) -> u64 {
        self.timeouts.load(Ordering::Relaxed)
    }

    /// Blocks the AOF thread until a worker needs a write, or for `timeout`. Appends to the log do
    /// not wake the thread, so that it writes all of a worker's commands at once.
    pub fn wait_for_request(&self, timeout: Duration) {
        let is_idle = |waiters: &mut Vec<WritePosition>| {
            !waiters.iter().any(|&position| self.must_wait(position))
        };
        self.requested.wait_while_for(&mut self.waiters.lock(), is_idle, timeout);
    }

    /// Blocks a worker until the AOF is written up to `position`, or for `timeout`.
    fn wait(&self, position: WritePosition, timeout: Duration) {
        let mut waiters = self.waiters.lock();
        waiters.push(position);
        self.requested.notify_one();
        self.advanced.wait_while_for(&mut waiters, |_| self.must_wait(position), timeout);
        if let Some(index) = waiters.iter().position(|&other| other == position) {
            waiters.swap_remove(index);
        }
        if self.must_wait(position) {
            self.timeouts.fetch_add(1, Ordering::Relaxed);
            self.is_awaited.store(false, Ordering::Release);
            self.advanced.notify_all();
        }
    }

    #[inline]
    fn must_wait(&self, position: WritePosition) -> bool {
        self.is_awaited() && self.behind(position) > 0
    }

    /// Returns whether a worker was waiting. A worker checks its condition under the mutex, so it
    /// either sees the caller's change or gets the notification.
    fn wake_workers(&self) -> bool {
        let has_waiters = !self.waiters.lock().is_empty();
        if has_waiters {
            self.advanced.notify_all();
        }
        has_waiters
    }
}

impl Server {
    /// Blocks for at most [`WAIT_MAX`], until the AOF has the log up to `offset`, and on a replica
    /// the replica-local writes. The caller must hold no lock.
    #[inline]
    pub fn wait_for_aof_write(&self, offset: u64) {
        let writes = &self.aof.writes;
        if !writes.is_awaited() {
            return;
        }
        let mut position = match self.log.is_local() {
            true => self.log.write_position(),
            false => WritePosition::in_log(offset),
        };
        // Under `always`, replies wait for the fsync instead, which blocks no worker.
        if writes.must_wait(position) && self.settings.load().appendfsync != Fsync::Always {
            // The offset may be from before a restart of the log.
            position.offset = position.offset.min(self.log.end());
            writes.wait(position, WAIT_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A timeout that no test reaches.
    const NEVER: Duration = Duration::from_secs(3600);

    /// Runs `release` while a worker waits for offset 10, and returns when that wait has ended.
    fn with_waiting_worker(release: impl FnOnce(&AofWrites)) {
        let writes = AofWrites::default();
        writes.set_awaited(true);
        std::thread::scope(|scope| {
            scope.spawn(|| writes.wait(WritePosition::in_log(10), NEVER));
            writes.wait_for_request(NEVER);
            release(&writes);
        });
        assert_eq!(writes.timeouts(), 0);
        assert!(!writes.advance(WritePosition::in_log(20)), "no worker waits any longer");
    }

    #[test]
    fn worker_waits_until_its_position_is_written() {
        with_waiting_worker(|writes| {
            assert!(writes.advance(WritePosition::in_log(9)));
            writes.wait_for_request(NEVER);
            assert!(writes.advance(WritePosition::in_log(10)));
        });
    }

    #[test]
    fn suspension_releases_a_waiting_worker() {
        with_waiting_worker(|writes| writes.set_awaited(false));
    }

    #[test]
    fn timeout_suspends_later_waits() {
        let writes = AofWrites::default();
        writes.set_awaited(true);
        writes.wait(WritePosition { offset: 0, local: 1 }, Duration::ZERO);
        writes.wait(WritePosition::in_log(1), NEVER);
        assert_eq!((writes.is_awaited(), writes.timeouts()), (false, 1));
    }
}
