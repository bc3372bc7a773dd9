//! Per-thread state of a worker.

use std::sync::Arc;
use std::time::Instant;

use arc_swap::{ArcSwap, Cache};

use super::expiry::{self, ExpiryAssist};
use super::stage::{View, WorkerRefs};
use super::{Clock, EvictionContext, EvictionDriver, evict_clients};
use crate::base::Rng;
use crate::cluster::ClusterView;
use crate::commands::{CommandRecorder, Table};
use crate::config::Settings;
use crate::resp::Encoder;
use crate::spec::CmdError;
use crate::state::conditions::Condition;
use crate::state::{ClientShared, Server};

/// One worker's state. It reloads the shared settings and cluster view once per batch.
pub struct Worker {
    /// The worker's number, which selects its lane of the keyspace lock and its counters.
    pub index: usize,
    pub server: Arc<Server>,
    /// The command table.
    pub table: &'static Table,
    pub clock: Clock,
    pub rng: Rng,
    eviction: EvictionDriver,
    expiry: ExpiryAssist,
    settings: Cache<Arc<ArcSwap<Settings>>, Arc<Settings>>,
    view: Option<View>,
}

impl Worker {
    /// Creates a worker with this process's command table.
    #[must_use]
    pub fn new(index: usize, server: Arc<Server>, rng: Rng) -> Worker {
        Worker {
            index,
            table: Table::get(),
            clock: Clock::new(),
            rng,
            eviction: EvictionDriver::default(),
            expiry: ExpiryAssist::default(),
            settings: Cache::new(Arc::clone(&server.settings)),
            view: server.cluster.as_ref().map(|view| Cache::new(Arc::clone(view))),
            server,
        }
    }

    /// The settings in force.
    #[inline]
    pub fn settings(&mut self) -> &Arc<Settings> {
        self.settings.load()
    }

    /// The latest cluster view.
    #[inline]
    pub fn view(&mut self) -> Option<&Arc<ClusterView>> {
        self.view.as_mut().map(Cache::load)
    }

    /// The server, the settings in force and the random number generator, borrowed together.
    #[inline]
    pub fn parts(&mut self) -> (&Server, &Settings, &mut Rng) {
        (&self.server, self.settings.load(), &mut self.rng)
    }

    /// Borrows the eviction driver and the state that a batch's commands need.
    #[inline]
    pub(super) fn lend(&mut self) -> (&mut EvictionDriver, WorkerRefs<'_>) {
        let refs = WorkerRefs {
            lane: self.index,
            server: &self.server,
            table: self.table,
            settings: self.settings.load(),
            view: self.view.as_mut(),
            clock: &self.clock,
            rng: &mut self.rng,
            conditions: Condition::empty(),
            suspender: None,
        };
        (&mut self.eviction, refs)
    }

    /// Whether [`Worker::refill_reserve`] has work.
    #[inline]
    #[must_use]
    pub fn is_refill_due(&self) -> bool {
        self.eviction.is_refill_due(&self.server)
    }

    /// Evicts a few keys, so that the next writes find room. Call it after replies were sent.
    pub fn refill_reserve(&mut self) {
        let (driver, WorkerRefs { server, settings, lane, clock, rng, .. }) = self.lend();
        driver.refill_reserve(EvictionContext { server, settings, lane, clock, rng });
    }

    /// Helps with the backlog of active expiry, if any, after a batch that began at `began`.
    #[inline]
    pub(super) fn assist_expiry(&mut self, began: Instant) {
        if let Some(growth) = self.expiry.report(&self.server, self.index) {
            expiry::assist(&self.server, self.index, &self.clock, began, growth);
        }
    }

    /// Whether the current cluster view differs from `seen`.
    #[inline]
    pub(super) fn view_has_changed(&mut self, seen: *const ClusterView) -> bool {
        self.view.as_mut().is_some_and(|view| Arc::as_ptr(view.load()) != seen)
    }

    /// The statistics recorder for a connection's commands, at the current time.
    pub(super) fn account<'a>(&'a mut self, client: &'a ClientShared) -> CommandRecorder<'a> {
        let now = self.clock.unix_now();
        let clock_offset = self.clock.offset();
        let (_, WorkerRefs { lane, server, settings, .. }) = self.lend();
        let stats = server.stats.worker(lane);
        CommandRecorder { server, settings, stats, now, clock_offset, client }
    }

    /// Counts an error reply that is written outside a batch, at the end of a wait.
    #[cold]
    pub(super) fn count_error(&self, text: &str) {
        self.server.stats.count_error(self.index, text);
    }

    /// Writes an error reply outside a batch, and counts it.
    #[cold]
    pub(super) fn write_error(&self, out: &mut Encoder, error: &CmdError) {
        self.count_error(&error.to_string());
        out.error(error.wire());
    }

    /// Updates a connection's memory usage, and evicts clients if `maxmemory-clients` is exceeded.
    /// Its output buffers have `retained` bytes, some of which may have been sent. With
    /// `is_exempt`, the change is one of unsent output, which does not count toward `maxmemory`.
    pub fn update_client_memory(
        &mut self,
        client: &ClientShared,
        retained: usize,
        is_exempt: bool,
    ) {
        let grown = self.server.clients.update_memory(client);
        // Output with invalidations for evicted keys is exempt from `maxmemory` too. The next
        // allocator sample accounts for any other replies in that output.
        if !self.server.clients.eviction_notices.settle(client, retained as u64) && !is_exempt {
            self.server.keyspace.accounting().add_external(grown);
        }
        evict_clients(&self.server, self.settings.load());
    }
}
