//! A blocking confirmation of this primary's term, for threads that serve no connection.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Wake, Waker};
use std::thread::Thread;
use std::time::Instant;

use crate::base::Millis;
use crate::replication::WritePosition;
use crate::shard::ReadIndex;
use crate::state::clients::client::Origin;
use crate::state::replication::durability::{Requirement, Tenure};
use crate::state::{ClientShared, Server};

/// A client ID that no connection has. The durability tracker tells such waits apart by their
/// tickets.
const NO_CLIENT: u64 = 0;

struct Unparker(Thread);

impl Wake for Unparker {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Appends a barrier and waits for its commit in `tenure`. Returns false if that takes too long.
pub(super) fn confirm(server: &Server, tenure: Tenure, timeout: Millis) -> bool {
    let settings = server.settings();
    let limit = settings.ack_timeout();
    let timeout = if limit > Millis::ZERO { timeout.min(limit) } else { timeout }.to_duration();
    let need = Requirement {
        position: WritePosition::in_log(ReadIndex::barrier(server.log.end())),
        replicas: settings.min_replicas_to_ack as usize,
        is_committed: true,
        tenure: Some(tenure),
        ..Requirement::default()
    };
    // A manual failover fixes its offset only after a running MIGRATE, so the log may still grow.
    server.log.request_ack(need.position.offset);
    let origin = Origin { worker: usize::MAX, ..Origin::here() };
    let mailbox = Arc::new(ClientShared::new(NO_CLIENT, origin, Millis::ZERO));
    let waker = Waker::from(Arc::new(Unparker(std::thread::current())));
    let durability = &server.durability;
    let ticket = Arc::as_ptr(&mailbox).addr() as u64;
    durability.enter(need, &mailbox, ticket);
    let began = Instant::now();
    let is_confirmed = loop {
        let mut mail = VecDeque::new();
        mailbox.collect(&waker, &mut mail);
        let left = timeout.saturating_sub(began.elapsed());
        if durability.is_met(&need) {
            break true;
        } else if left.is_zero() || durability.has_failed(&need) {
            break false;
        } else if mail.is_empty() {
            std::thread::park_timeout(left);
        }
    };
    durability.leave(NO_CLIENT, ticket);
    is_confirmed
}
