//! An auto-reset event, on which a thread without work sleeps.

use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// The event of one thread. A notification that comes while the thread works ends its next wait.
#[derive(Debug, Default)]
pub struct Wakeup {
    is_set: Mutex<bool>,
    changed: Condvar,
}

impl Wakeup {
    #[must_use]
    pub const fn new() -> Wakeup {
        Wakeup { is_set: Mutex::new(false), changed: Condvar::new() }
    }

    pub fn notify(&self) {
        *self.is_set.lock() = true;
        self.changed.notify_one();
    }

    /// Blocks until a notification, or for `timeout` if there is one. Returns whether it was
    /// notified.
    pub fn wait(&self, timeout: Option<Duration>) -> bool {
        let mut is_set = self.is_set.lock();
        match timeout {
            _ if *is_set => {}
            Some(timeout) => drop(self.changed.wait_for(&mut is_set, timeout)),
            None => self.changed.wait(&mut is_set),
        }
        std::mem::take(&mut is_set)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notifications_before_a_wait_end_that_wait_only() {
        let wakeup = Wakeup::new();
        wakeup.notify();
        wakeup.notify();
        assert!(wakeup.wait(None));
        assert!(!wakeup.wait(Some(Duration::ZERO)));
    }
}
