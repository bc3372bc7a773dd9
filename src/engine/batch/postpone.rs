//! Handling of requests that cannot run now. Such a request waits for reserved slots, gets a BUSY
//! error, or moves to a long-script thread.

use std::sync::Arc;

use crate::base::Millis;
use crate::commands::admission;
use crate::engine::session::Session;
use crate::engine::wait::Wait;
use crate::engine::worker::Worker;
use crate::keyspace::{Reservation, Work};
use crate::spec::{CmdError, Flags};
use crate::state::{ClientFlags, LongCall, Mail, Server};

/// The error for clients whose keys a long script has reserved.
const BUSY_SCRIPT: CmdError = CmdError::text(
    "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.",
);
const BUSY_FUNCTION: CmdError = CmdError::text(
    "BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE.",
);

/// Handles a next request that needs reserved slots. Returns the BUSY error to reply with, or
/// `None` if the connection now waits or may retry.
#[cold]
pub(super) fn wait(
    session: &mut Session,
    worker: &mut Worker,
    reservation: &Reservation,
) -> Option<CmdError> {
    let threshold = worker.settings().busy_reply_threshold;
    let now = worker.clock.time().0;
    let until = reservation.since + threshold;
    let command = admission::look_up(worker.table, session.requests.first(), None).ok()?;
    let is_told = reservation.work != Work::Transfer
        && threshold > Millis::ZERO
        && !session.client.is_trusted();
    let waits_on = command.flags.contains(Flags::ALLOW_BUSY);
    if is_told && now >= until && !waits_on {
        return Some(if reservation.work == Work::Functions { BUSY_FUNCTION } else { BUSY_SCRIPT });
    }
    let until = is_told.then(|| until.max(now + Millis(1)));
    wait_for_end(session, &worker.server, reservation, until);
    None
}

fn wait_for_end(
    session: &mut Session,
    server: &Server,
    reservation: &Reservation,
    until: Option<Millis>,
) {
    session.client.set(ClientFlags::POSTPONED, true);
    session.wait_for(Wait::Reservation(until));
    let client = Arc::clone(&session.client.shared);
    let wake = Box::new(move || client.post(Mail::ReservationEnded));
    if !server.keyspace.keyspace_lock().reservations().notify_on_end(reservation, wake) {
        session.stop_waiting();
    }
}

/// Offloads the next request to a long-script thread. The connection waits for the reply.
#[cold]
pub(super) fn offload(session: &mut Session, server: &Server, work: Work) {
    let request = session.requests.first().into();
    session.requests.advance(1);
    session.muted = session.client.is_muted();
    let client = session.client.detach_for_next_command();
    session.tickets += 1;
    let ticket = session.tickets;
    session.wait_for(Wait::Reply(ticket));
    server.long_scripts.post(LongCall { client, request, ticket, work });
}
