//! The walk over all stored keys that KEYSAMPLES requests, in short steps.
//!
//! The walk has the guarantee of SCAN, and changes nothing. It counts an expired key that is still
//! stored, because that key takes memory.

use std::time::{Duration, Instant};

use crate::engine::monotonic_millis;
use crate::keyspace::LockedSlots;
use crate::keyspace::samples::StoredSampler;
use crate::server::snapshot::iter::yield_core;
use crate::state::Server;
use crate::state::metrics::key_walk::FinishedWalk;

/// The keys of one step. A slot's lock is held for at most that long: about 15 microseconds.
const KEYS_PER_STEP: usize = 128;
/// The time after which the walk is interrupted for the thread's other jobs.
const TIME_SLICE: Duration = Duration::from_millis(1);

/// The position of a walk in progress.
#[derive(Default)]
pub(super) struct KeyWalk {
    db: u8,
    cursor: u64,
    sampler: StoredSampler,
    work: Duration,
}

impl KeyWalk {
    /// Continues the requested walk for a short time. Returns whether work remains.
    pub(super) fn advance(&mut self, server: &Server, lane: usize) -> bool {
        if !server.key_walks.is_running() {
            return false;
        }
        let until = Instant::now() + TIME_SLICE;
        while self.step(server, lane) {
            yield_core();
            if Instant::now() >= until {
                return true;
            }
        }
        let KeyWalk { sampler, work, .. } = std::mem::take(self);
        let samples = sampler.finish();
        server.key_walks.finish(FinishedWalk { samples, ended: monotonic_millis(), work });
        false
    }

    /// Visits some keys. Returns whether more may follow.
    fn step(&mut self, server: &Server, lane: usize) -> bool {
        let keyspace = &server.keyspace;
        let _guard = keyspace.keyspace_lock().enter(lane, false);
        let began = Instant::now();
        self.cursor = LockedSlots::in_background(keyspace, self.db, |all| {
            all.scan(
                self.cursor,
                KEYS_PER_STEP,
                |entry| self.sampler.visit(self.db, entry),
                |_, _| (),
            )
        });
        self.work += began.elapsed();
        if self.cursor == 0 {
            let Some(next) = keyspace.allocated_numbers().find(|db| *db > self.db) else {
                return false;
            };
            self.db = next;
        }
        true
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::base::Millis;
    use crate::engine::testing::Local;

    #[test]
    fn walk_counts_the_keys_of_all_databases_as_memory_usage_does() {
        let mut local = Local::default();
        local.check("SELECT 3 => +OK");
        local.run(&["EVAL", "for i = 100, 599 do redis.call('SET', 'a' .. i, 'value') end", "0"]);
        let plain = local.run(&["MEMORY", "USAGE", "a100"]).as_int().expect("a size") as u64;
        local.check("SELECT 15 => +OK\nRPUSH list a b c => :3\nEXPIRE list 9000 => :1");
        let list = local.run(&["MEMORY", "USAGE", "list"]).as_int().expect("a size") as u64;

        let server = &local.server;
        let mut walk = KeyWalk::default();
        assert!(!walk.advance(server, 3), "no walk was requested");
        assert!(matches!(server.key_walks.request(Millis::ZERO), (None, true)));
        while walk.advance(server, 3) {}
        let (finished, is_running) = server.key_walks.request(Millis::ZERO);
        assert!(!is_running);
        let columns = finished.expect("a walk").samples.columns(1024);
        assert_eq!((columns.keys.step, columns.keys.samples.len()), (1, 501));
        for (column, bytes) in
            [(columns.bytes_without_ttl, 500 * plain), (columns.bytes_with_ttl, list)]
        {
            let estimate = column.step * column.samples.len() as u64;
            assert!(estimate.abs_diff(bytes) <= 2 * column.step, "{estimate} of {bytes} bytes");
        }
    }
}
