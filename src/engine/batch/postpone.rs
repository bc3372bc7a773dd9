//! Handling of requests that cannot run now. Such a request waits for reserved slots or for an
//! older request, or gets a BUSY error.

use std::sync::Arc;

use crate::base::Millis;
use crate::commands::admission;
use crate::commands::suspension::busy_error;
use crate::engine::session::Session;
use crate::engine::wait::Wait;
use crate::engine::worker::Worker;
use crate::keyspace::{Precedence, Reservation, Work};
use crate::spec::{CmdError, Flags};
use crate::state::{ClientFlags, Mail};

/// The longest interval at which a request checks whether a script has become busy.
const INTERVAL_MAX: Millis = Millis(200);

/// Handles a next request that needs reserved slots. Returns the BUSY error to reply with, or
/// `None` if the connection now waits or may retry.
#[cold]
pub(super) fn wait(
    session: &mut Session,
    worker: &mut Worker,
    reservation: &Reservation,
) -> Option<CmdError> {
    let threshold = worker.settings().busy_reply_threshold;
    let now = worker.clock.unix_now();
    let until = reservation.since + threshold;
    let command = admission::look_up(worker.table, session.requests.first(), None).ok()?;
    let is_told = reservation.work != Work::Transfer
        && threshold > Millis::ZERO
        && !session.client.is_trusted();
    let waits_on = command.flags.contains(Flags::ALLOW_BUSY) && !command.has_keys;
    // Any busy script causes BUSY, because the reservation's holder may be waiting for it.
    if is_told && now >= until && !waits_on && worker.server.scripts.is_any_busy(threshold) {
        return Some(busy_error(reservation.work));
    }
    // After the threshold, the intervals between attempts double, up to a limit.
    let until = is_told.then(|| until.max(now + now.since(until).clamp(Millis(1), INTERVAL_MAX)));
    let reservations = worker.server.keyspace.keyspace_lock().reservations();
    park(session, worker, until, |wake| reservations.notify_on_end(reservation, wake));
    None
}

/// Makes a script wait until an older request has had its turn.
#[cold]
pub(super) fn wait_behind(session: &mut Session, worker: &Worker, older: &Precedence) {
    let queue = worker.server.keyspace.keyspace_lock().reservations().queue();
    park(session, worker, Some(older.until), |wake| queue.notify_on_leave(older, wake));
}

/// Postpones the next request, at most until this Unix time. `register` gets the callback that ends
/// the wait, and returns false if the wait is already over.
fn park(
    session: &mut Session,
    worker: &Worker,
    until: Option<Millis>,
    register: impl FnOnce(Box<dyn FnOnce() + Send>) -> bool,
) {
    session.client.set(ClientFlags::POSTPONED, true);
    session.wait_for(Wait::Reservation(until.map(|at| worker.clock.offset().monotonic(at))));
    let client = Arc::clone(&session.client.shared);
    if !register(Box::new(move || client.post(Mail::ReservationEnded))) {
        session.stop_waiting();
    }
}
