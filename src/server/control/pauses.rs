//! Client pauses: one for CLIENT PAUSE and one for a shutdown, which end independently.
//!
//! FAILOVER and CLUSTER FAILOVER hold writes with a condition of their own.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::base::Millis;
use crate::resp::Value;
use crate::server::process::side_thread;
use crate::state::conditions::Condition;
use crate::state::control::{Pause, ReplyHandle};
use crate::state::{Mail, Server};

/// The pauses in force.
#[derive(Debug, Default)]
pub(in crate::server) struct Pauses {
    client: Option<Pause>,
    /// The final snapshot is being saved: all commands wait.
    shutdown: bool,
}

/// Replies to CLIENT PAUSE once the commands that began before the pause have ended, so that the
/// replication offset is final.
pub(super) fn confirm(server: &Arc<Server>, waiting: Option<ReplyHandle>) {
    let Some(waiting) = waiting else { return };
    let on_thread = waiting.clone();
    if side_thread::after_writes("pause", server, |_| on_thread.reply(Ok(Value::ok()))).is_err() {
        waiting.reply(Ok(Value::ok()));
    }
}

impl Pauses {
    /// CLIENT PAUSE. As in Redis, the later end and the stricter mode of two pauses apply.
    pub(super) fn extend(&mut self, server: &Server, pause: Pause, now: Millis) {
        let current = self.client.filter(|current| current.until > now).unwrap_or(pause);
        self.client = Some(Pause {
            until: current.until.max(pause.until),
            writes_only: current.writes_only && pause.writes_only,
        });
        self.apply(server);
    }

    /// CLIENT UNPAUSE.
    pub(super) fn unpause(&mut self, server: &Server) {
        self.client = None;
        self.apply(server);
    }

    /// Ends the pause of CLIENT PAUSE when its time is over.
    pub(super) fn tick(&mut self, server: &Server, now: Millis) {
        if self.client.is_some_and(|pause| pause.until <= now) {
            self.unpause(server);
        }
    }

    /// Begins or ends the pause of a shutdown.
    pub(in crate::server) fn hold_for_shutdown(&mut self, server: &Server, holds: bool) {
        self.shutdown = holds;
        self.apply(server);
    }

    /// Publishes the pauses to the workers, and wakes the clients if a pause has ended.
    fn apply(&self, server: &Server) {
        let until = self.client.map_or(0, |pause| pause.until.0);
        server.stats.paused_until.store(until, Ordering::Relaxed);
        let mut wanted = Condition::empty();
        wanted.set(Condition::PAUSE_WRITES, self.client.is_some());
        let pauses_reads = self.client.is_some_and(|pause| !pause.writes_only);
        wanted.set(Condition::PAUSE_ALL, self.shutdown || pauses_reads);
        let both = Condition::PAUSE_WRITES.union(Condition::PAUSE_ALL);
        let ended = server.conditions.load().intersection(both).difference(wanted);
        // Set the new conditions before clearing the old, so that no write runs between two pauses.
        server.conditions.set(wanted, true);
        server.conditions.set(ended, false);
        if !ended.is_empty() {
            server.clients.all().iter().for_each(|client| client.post(Mail::Wake));
        }
    }
}
