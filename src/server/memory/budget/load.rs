//! The check that stops a load before it takes resident memory past the container's limit.

use super::super::resources::{self, ResidentSize};
use crate::state::Server;

/// A load stops this far below the limit, plus 1% of it for the kernel's page tables. The loading
/// threads may still add the batches in their queue.
const MARGIN: u64 = 4 << 20;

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
pub(in crate::server) struct LoadBudget {
    resident: ResidentSize,
}

impl LoadBudget {
    pub(in crate::server) fn new() -> LoadBudget {
        LoadBudget { resident: ResidentSize::open() }
    }

    /// Called after each `bytes` of input. Blocks while a dictionary is trained.
    ///
    /// # Errors
    /// If the load must stop.
    pub(in crate::server) fn advance(&self, server: &Server, bytes: usize) -> Result<(), NoRoom> {
        let compressor = server.keyspace.compressor();
        if compressor.is_on() {
            compressor.note_loaded(bytes);
            compressor.learn();
        }
        let Some(limit) = server.settings.load().memory_base.cgroup_limit else { return Ok(()) };
        let fits = || self.resident.read() + MARGIN + limit / 100 <= limit;
        if fits() {
            return Ok(());
        }
        while server.garbage.free_one() {}
        resources::purge();
        if fits() { Ok(()) } else { Err(NoRoom { limit, is_compressing: compressor.is_on() }) }
    }
}
