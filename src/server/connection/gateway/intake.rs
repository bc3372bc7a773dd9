//! The admission of a gateway connection's large input, in a container with a memory limit.
//!
//! A forwarded request evicts no keys, and the gateway holds two copies of it. So while the
//! container has no room, further large requests wait in their sockets.

use std::pin::Pin;
use std::task::Context;
use std::time::{Duration, Instant};

use tokio::time::Sleep;

use super::Gateway;
use crate::server::connection::USUAL_INPUT;
use crate::state::metrics::memory::OutputShare;

/// The interval at which a waiting connection checks for room.
const CHECK_EVERY: Duration = Duration::from_millis(2);
/// The most that a request reserves before its bytes arrive, so that a client that only announces
/// a huge value delays no other.
const RESERVED_MAX: usize = 2 << 20;

/// The state of the large request that is arriving.
#[derive(Default)]
pub(super) enum Intake {
    #[default]
    None,
    Waiting {
        since: Instant,
        _timer: Pin<Box<Sleep>>,
        /// The request's buffer takes no room yet, or waiting requests could block each other.
        _unfilled: OutputShare,
    },
    /// The request is read to its end, or admitted requests could block each other.
    Admitted,
}

impl Gateway {
    /// Whether the connection may read from its client now.
    #[inline]
    pub(super) fn may_read(&mut self, cx: &mut Context<'_>) -> bool {
        if self.router.parser.announced_capacity() <= 2 * USUAL_INPUT {
            self.intake = Intake::None;
            return true;
        }
        self.admit(cx)
    }

    #[cold]
    fn admit(&mut self, cx: &mut Context<'_>) -> bool {
        let mut worker = self.home.context.worker.borrow_mut();
        let (server, settings, _) = worker.parts();
        let (has_room, wait_max) = (server.memory.has_room(), settings.gateway_timeout);
        drop(worker);
        // Some clients send a whole pipeline before they read.
        let has_backpressure = self.home.has_backpressure();
        if has_backpressure || self.router.is_busy() {
            self.intake = Intake::None;
            return has_room || has_backpressure;
        }
        let since = match self.intake {
            Intake::Admitted => return true,
            Intake::Waiting { since, .. } => since,
            Intake::None => Instant::now(),
        };
        if has_room || since.elapsed() >= wait_max.to_duration() {
            self.intake = Intake::Admitted;
            return true;
        }
        let mut timer = Box::pin(tokio::time::sleep(CHECK_EVERY));
        self.turn.must_repeat |= timer.as_mut().poll(cx).is_ready();
        let mut unfilled = self.home.context.worker.borrow().server.memory.unfilled_share();
        unfilled.set(self.router.input_bytes() as u64);
        self.intake = Intake::Waiting { since, _timer: timer, _unfilled: unfilled };
        false
    }

    /// The bytes that requests will soon take in addition, for the copy that is forwarded.
    #[inline]
    pub(super) fn reserved_bytes(&self) -> usize {
        match self.intake {
            Intake::None | Intake::Waiting { .. } => 0,
            Intake::Admitted => RESERVED_MAX.min(self.router.parser.announced_capacity()),
        }
    }
}
