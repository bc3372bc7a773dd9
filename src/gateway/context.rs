//! The server state that a router is lent.

use std::time::Duration;

use super::round::RoundPool;
use crate::base::Millis;
use crate::commands::Table;
use crate::commands::gateway::gathering;
use crate::commands::scripting::stepwise::RunningScripts;
use crate::config::Settings;
use crate::resp::{BufferPool, Parsed};
use crate::state::metrics::incompatible::Conflict;
use crate::state::{Client, Server};

/// The server state that the I/O driver passes to a router for one step.
pub(crate) struct Context<'a> {
    pub server: &'a Server,
    pub settings: &'a Settings,
    pub table: &'static Table,
    /// The client of the home session, which has the user, the database and the protocol.
    pub client: &'a mut Client,
    /// Appends a request to those that the home session has parsed. If that returns false, the
    /// request goes to the output of the home session's link instead.
    pub pass_home: &'a mut dyn FnMut(Parsed<'_>, &Client, &mut BufferPool) -> bool,
    pub buffers: &'a mut BufferPool,
    pub rounds: &'a mut RoundPool,
    /// The scripts that the worker runs in steps.
    pub scripts: &'a RunningScripts,
    pub rng: &'a mut crate::base::Rng,
    pub now: Millis,
    pub read_unix_clock: fn() -> Duration,
}

impl Context<'_> {
    /// Counts an error reply that the router writes itself.
    pub(super) fn count_error(&self, text: &str) {
        let worker = self.client.shared.worker();
        self.server.stats.count_error(worker, text);
    }

    /// Asks for the gathering that a refused request needs, so that the client's next one succeeds.
    #[cold]
    pub(super) fn request_gathering(&self, conflict: &Conflict) {
        gathering::request(self.server, self.client, conflict);
    }

    /// Records a request that sharding refuses, or that it would refuse if this single shard grew.
    #[cold]
    pub(super) fn record_refusal(&self, conflict: Conflict) {
        self.server.stats.incompatible.record(conflict, self.client, self.settings, self.now);
    }
}
