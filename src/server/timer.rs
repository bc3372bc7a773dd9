//! A timer that wakes its thread exactly once.
//!
//! Tokio's timer wheel also wakes the thread when a deadline moves to a finer level of the wheel,
//! which doubles the wake-ups of a tick of 100 ms. On Linux, this timer is a `timerfd` instead.

use std::time::{Duration, Instant};

#[cfg(target_os = "linux")]
use self::linux::Descriptor;
#[cfg(not(target_os = "linux"))]
use self::portable::Descriptor;

/// A one-shot timer on the calling thread's runtime. A new one has already expired.
pub(super) struct Timer {
    deadline: Instant,
    /// Without one, the runtime's timer serves.
    descriptor: Option<Descriptor>,
}

impl Timer {
    pub(super) fn new() -> Timer {
        Timer { deadline: Instant::now(), descriptor: Descriptor::open() }
    }

    /// Makes the timer expire after `delay`, which must not be zero.
    pub(super) fn set(&mut self, delay: Duration) {
        self.deadline = Instant::now() + delay;
        self.descriptor.take_if(|descriptor| !descriptor.arm(delay));
    }

    /// Waits until the timer has expired. It is cancel safe.
    pub(super) async fn expired(&self) {
        while Instant::now() < self.deadline {
            match &self.descriptor {
                Some(descriptor) if descriptor.fired().await => {}
                _ => tokio::time::sleep_until(self.deadline.into()).await,
            }
        }
    }
}

#[cfg(target_os = "linux")]
mod linux {
    use std::os::fd::OwnedFd;
    use std::time::Duration;

    use rustix::time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
        timerfd_settime,
    };
    use tokio::io::unix::AsyncFd;

    use crate::server::process::register_readable;

    pub(super) struct Descriptor(AsyncFd<OwnedFd>);

    impl Descriptor {
        pub(super) fn open() -> Option<Descriptor> {
            let flags = TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK;
            let fd = timerfd_create(TimerfdClockId::Monotonic, flags).ok()?;
            register_readable(fd).ok().map(Descriptor)
        }

        /// Returns whether that has succeeded.
        pub(super) fn arm(&self, delay: Duration) -> bool {
            Timespec::try_from(delay).is_ok_and(|it_value| {
                let once = Itimerspec { it_interval: Timespec::default(), it_value };
                timerfd_settime(self.0.get_ref(), TimerfdTimerFlags::empty(), &once).is_ok()
            })
        }

        /// Waits for an expiry, which may be an earlier one. Returns false on an error. The
        /// descriptor needs no read, because arming it resets its count.
        pub(super) async fn fired(&self) -> bool {
            self.0.readable().await.map(|mut guard| guard.clear_ready()).is_ok()
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod portable {
    use std::time::Duration;

    pub(super) enum Descriptor {}

    impl Descriptor {
        pub(super) fn open() -> Option<Descriptor> {
            None
        }

        pub(super) fn arm(&self, _: Duration) -> bool {
            match *self {}
        }

        pub(super) async fn fired(&self) -> bool {
            match *self {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn timer_expires_after_each_delay_with_and_without_a_descriptor() {
        for mut timer in [Timer::new(), Timer { descriptor: None, ..Timer::new() }] {
            timer.expired().await;
            for delay in [3, 1, 2].map(Duration::from_millis) {
                let started_at = Instant::now();
                timer.set(delay);
                timer.expired().await;
                assert!(started_at.elapsed() >= delay);
            }
        }
    }
}
