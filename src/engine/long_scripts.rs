//! Long-script threads. They run slow scripts so that the workers can keep serving other clients.

use std::sync::Arc;
use std::time::Duration;

use super::batch;
use super::session::Session;
use super::stage::LockDuration;
use super::worker::Worker;
use crate::base::Rng;
use crate::commands::reply_limit;
use crate::replication::WritePosition;
use crate::replication::journal::encode;
use crate::resp::Limits;
use crate::state::{LongCall, Mail, Server};
use crate::types::blocks;

/// How often a paused call checks whether the pause has ended.
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// Runs queued calls until the queue is closed. `lane` is this thread's shard of the keyspace lock.
///
/// Cached blocks pin their slabs, so the thread calls `flush_caches` when it becomes idle, and once
/// per defragmentation pass while it is busy.
pub fn run_long_scripts(lane: usize, server: &Arc<Server>, flush_caches: fn()) {
    let mut worker = Worker::new(lane, Arc::clone(server), Rng::from_entropy());
    let mut pass = blocks::passes_started();
    while let Some(call) = server.long_scripts.take(flush_caches) {
        if std::mem::replace(&mut pass, blocks::passes_started()) != pass {
            flush_caches();
        }
        worker.clock.resync();
        run(&mut worker, call);
    }
}

fn run(worker: &mut Worker, call: LongCall) {
    let LongCall { client, request, ticket, work } = call;
    worker.lock_duration = LockDuration::Long { work };
    let (server, shared) = (Arc::clone(&worker.server), Arc::clone(&client.shared));
    let mut session = Session::new(client);
    let mut bytes = Vec::with_capacity(request.heap_bytes());
    encode(&mut bytes, request.as_raw().args());
    session.feed(&bytes);
    session.requests.parse(&Limits::OF_DATASET, 1).expect("it was parsed before");
    while batch::run(&mut session, worker) == 0 {
        if !server.long_scripts.are_served() || shared.is_killed() {
            return; // the process or the connection ends
        }
        session.wait = None;
        server.long_scripts.rest(LOOK_EVERY);
    }
    // The reply travels in one piece, so the values that it shares are copied now.
    let limit = reply_limit::bytes_max(&server, worker.settings(), session.client.flags);
    if !session.killed && session.out.len() > limit {
        reply_limit::record_excess(&server, &shared);
        session.killed = true;
    }
    if session.killed {
        return shared.post(Mail::Kill);
    }
    let logged_to =
        Some(session.client.logged_to).filter(|position| *position != WritePosition::default());
    let reply = std::mem::take(&mut session.out).into_bytes().into();
    shared.post(Mail::Served { ticket, reply, logged_to });
}
