//! One worker's knowledge of how far the kept keys are from their bounds.
//!
//! Computing that reads each thread's counts. So a worker does it only when the kept keys may have
//! grown, and a cache without any costs a batch two loads.

use crate::config::Settings;
use crate::config::kind::DatabasePolicy;
use crate::keyspace::kept::KeptRules;
use crate::keyspace::{Keyspace, Sharing};

/// A batch of less than this many bytes cannot take a cache without queues to a bound.
const SMALL_BATCH: u64 = 64 * 1024;
/// A bound is near from `1 / MARGIN` of `maxmemory` below it.
const MARGIN: u64 = 64;

#[derive(Default)]
pub(in crate::engine) struct KeptWatch {
    /// The settings, and the measure of growth, for which `headroom` was computed.
    sharing: Sharing,
    growth: u64,
    headroom: u64,
}

impl KeptWatch {
    /// Whether `bytes` more could take kept keys near a bound, so that each command must be
    /// checked. The margin lets the checks see which clients take jobs, before one puts a job back.
    #[inline]
    pub fn is_near_bound(&mut self, keyspace: &Keyspace, settings: &Settings, bytes: u64) -> bool {
        let is_plain = keyspace.queue_growth() == 0 && settings.maxmemory_databases.is_empty();
        !(is_plain && bytes < SMALL_BATCH)
            && self.headroom(keyspace, settings) <= bytes + settings.maxmemory / MARGIN
    }

    #[inline(never)]
    fn headroom(&mut self, keyspace: &Keyspace, settings: &Settings) -> u64 {
        let shares = settings.maxmemory_databases.iter();
        let protected = shares.filter(|(db, share)| {
            !DatabasePolicy::lets_evict(share.policy, false)
                && usize::from(*db) < keyspace.databases()
        });
        let sizes = protected.map(|(db, _)| keyspace.rough_bytes(db));
        let growth = sizes.fold(keyspace.queue_growth(), u64::wrapping_add);
        let is_current = self.sharing.follows(settings);
        if !is_current {
            self.sharing = Sharing::of(settings);
        }
        // At a bound, a worker's pops make room without any growth.
        if !is_current || growth != self.growth || self.headroom <= settings.maxmemory / MARGIN {
            self.growth = growth;
            self.headroom = KeptRules::of(settings).headroom(keyspace);
        }
        self.headroom
    }
}
