//! The admission of a gateway connection's large input, in a container with a memory limit.
//!
//! A forwarded request evicts no keys, and the gateway holds several copies of it. So while other
//! large requests fill their part of the container's room, a further one waits in its socket.

use std::pin::Pin;
use std::task::Context;
use std::time::{Duration, Instant};

use tokio::time::Sleep;

use super::Gateway;
use crate::server::connection::USUAL_INPUT;
use crate::state::metrics::memory::OutputShare;

/// The interval at which a waiting connection checks for room.
const CHECK_EVERY: Duration = Duration::from_millis(2);
/// Input up to this size needs no admission.
const SMALL_MAX: usize = 2 * USUAL_INPUT;
/// The most that a request reserves before its bytes arrive, so that a client that only announces
/// a huge value delays no other.
const RESERVED_MAX: usize = 2 << 20;

/// The state of a connection's large input.
#[derive(Default)]
pub(super) struct Intake {
    arrival: Arrival,
    /// The connection's part of the admitted bytes, unless its input is small or waits.
    admitted: Option<OutputShare>,
}

/// The state of the large request that is arriving.
#[derive(Default)]
enum Arrival {
    #[default]
    None,
    Waiting {
        since: Instant,
        _timer: Pin<Box<Sleep>>,
    },
    /// The request is read to its end, or admitted requests could block each other.
    Admitted,
}

impl Gateway {
    /// Whether the connection may read from its client now.
    #[inline]
    pub(super) fn may_read(&mut self, cx: &mut Context<'_>) -> bool {
        if self.router.parser.announced_capacity() <= SMALL_MAX {
            self.intake.arrival = Arrival::None;
            return true;
        }
        self.admit(cx)
    }

    #[cold]
    fn admit(&mut self, cx: &mut Context<'_>) -> bool {
        let mut worker = self.home.context.worker.borrow_mut();
        let (server, settings, _) = worker.parts();
        let has_room = server.memory.admits_request();
        let wait_max = settings.gateway_timeout;
        drop(worker);
        // Some clients send a whole pipeline before they read.
        let has_backpressure = self.home.has_backpressure();
        if has_backpressure || self.router.is_busy() {
            self.intake.arrival = Arrival::None;
            return has_room || has_backpressure;
        }
        let since = match self.intake.arrival {
            Arrival::Admitted => return true,
            Arrival::Waiting { since, .. } => since,
            Arrival::None => Instant::now(),
        };
        // A large transaction releases its memory only at its end.
        let is_in_transaction = self.router.queued_bytes() > SMALL_MAX;
        if has_room || is_in_transaction || since.elapsed() >= wait_max.to_duration() {
            self.intake.arrival = Arrival::Admitted;
            return true;
        }
        let mut timer = Box::pin(tokio::time::sleep(CHECK_EVERY));
        self.turn.must_repeat |= timer.as_mut().poll(cx).is_ready();
        self.intake.arrival = Arrival::Waiting { since, _timer: timer };
        false
    }

    /// Reports the `held` bytes of requests, and those that an admitted request will soon add.
    #[inline]
    pub(super) fn count_admitted(&mut self, held: usize) {
        let bytes = match self.intake.arrival {
            Arrival::None => held,
            Arrival::Waiting { .. } => 0,
            Arrival::Admitted => held + RESERVED_MAX.min(self.router.parser.announced_capacity()),
        };
        if bytes <= SMALL_MAX {
            self.intake.admitted = None;
            return;
        }
        let new = || self.home.context.worker.borrow().server.memory.admitted_share();
        self.intake.admitted.get_or_insert_with(new).set(bytes as u64);
    }
}
