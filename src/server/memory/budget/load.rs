//! The check that stops a load before it takes resident memory past the container's limit.

use super::super::resources::{self, ResidentSize};
use crate::engine::unix_millis;
use crate::state::Server;

/// A load stops this far below the limit, plus 0.5% of it for the kernel's page tables. The loading
/// threads may still add the values that they are decoding.
const MARGIN: u64 = 2 << 20;

/// The reason for stopping a load.
#[derive(Debug, thiserror::Error)]
#[error(
    "the dataset does not fit the container's memory limit of {limit} bytes: {}",
    self.remedy()
)]
pub(in crate::server) struct NoRoom {
    limit: u64,
    is_compressing: bool,
}

impl NoRoom {
    fn remedy(&self) -> &'static str {
        if self.is_compressing {
            "raise the limit, since value-compression is on already"
        } else {
            "raise the limit, or set `value-compression yes` if the node that held the data had it"
        }
    }
}

/// The memory of one load: it lets compression learn from the input, and watches the limit.
pub(in crate::server) struct LoadBudget<'a> {
    server: &'a Server,
    resident: ResidentSize,
}

impl<'a> LoadBudget<'a> {
    pub(in crate::server) fn new(server: &'a Server) -> LoadBudget<'a> {
        LoadBudget { server, resident: ResidentSize::open() }
    }

    /// Called whenever `bytes` more have been loaded. Blocks while a dictionary is trained.
    ///
    /// # Errors
    /// If the load must stop.
    pub(in crate::server) fn advance(&self, bytes: usize) -> Result<(), NoRoom> {
        let server = self.server;
        let compressor = self.server.keyspace.compressor();
        compressor.note_loaded(bytes);
        compressor.learn();
        let settings = server.settings.load();
        let Some(limit) = settings.memory_base.cgroup_limit else { return Ok(()) };
        let fits = || self.resident.read() + MARGIN + limit / 200 <= limit;
        // A full cache in a small container runs that close to the limit, and must still restart.
        let is_within_maxmemory = || {
            let allowed = settings.maxmemory.saturating_add(MARGIN);
            settings.maxmemory > 0
                && allowed < limit
                && server.read_memory(unix_millis()).allocated <= allowed
        };
        if fits() || is_within_maxmemory() {
            return Ok(());
        }
        while server.garbage.free_one() {}
        resources::purge();
        if fits() { Ok(()) } else { Err(NoRoom { limit, is_compressing: compressor.is_on() }) }
    }
}
