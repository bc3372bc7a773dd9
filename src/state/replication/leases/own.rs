//! The replica's side of read leases: its own lease, and the grants in its primary's stream.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

use parking_lot::Mutex;

use super::ReadLeases;
use crate::base::{Millis, Slot};
use crate::shard::read_leases::{Grant, Holders, Lease};
use crate::state::Server;

/// The lease, with copies of its terms that workers read without a lock.
#[derive(Debug, Default)]
pub(super) struct OwnLease {
    lease: Mutex<Lease>,
    /// The end of the lease. It is zero soon after that end.
    until: AtomicU64,
    horizon: AtomicU64,
    settled: AtomicU64,
}

/// What a batch may read under the lease.
#[derive(Clone, Copy, Debug)]
pub struct ReadLimits {
    /// The highest write offset of a slot.
    pub settled: u64,
    /// The Unix time up to which no key that it reads may expire.
    pub horizon: Millis,
}

impl ReadLeases {
    fn with_own<R>(&self, work: impl FnOnce(&mut Lease, Millis) -> R) -> R {
        let own = &self.own;
        let mut lease = own.lease.lock();
        let now = self.now();
        let result = work(&mut lease, now);
        let usable = lease.usable();
        own.settled.store(lease.settled(), Release);
        own.horizon.store(usable.horizon.0, Relaxed);
        own.until.store(if now < usable.until { usable.until.0 } else { 0 }, Release);
        result
    }

    /// Drops the lease and its requests, at the start and the end of a link to the primary.
    pub fn reset_own(&self, random: u64) {
        self.with_own(|lease, _| *lease = Lease::new(random));
    }

    /// Takes the settled offset from the primary's stream.
    pub fn on_settled(&self, offset: u64) {
        self.with_own(|lease, _| lease.on_settled(offset));
    }

    pub(super) fn expire_own(&self) {
        if self.may_be_usable() {
            self.with_own(|_, _| {});
        }
    }

    /// Whether this replica probably has a usable lease. This reads no clock.
    #[inline]
    #[must_use]
    pub fn may_be_usable(&self) -> bool {
        self.own.until.load(Relaxed) != 0
    }

    /// The limits of the lease, if it is usable now. They hold for as long as the caller keeps the
    /// slot locks that it has already.
    #[inline]
    #[must_use]
    pub fn read_limits(&self) -> Option<ReadLimits> {
        let own = &self.own;
        if self.now().0 >= own.until.load(Acquire) {
            self.expire_own();
            return None;
        }
        let horizon = Millis(own.horizon.load(Relaxed));
        Some(ReadLimits { settled: own.settled.load(Acquire), horizon })
    }
}

impl Server {
    /// The number of the request that this replica's next acknowledgement must carry, if any.
    #[must_use]
    pub fn next_lease_request(&self) -> Option<u64> {
        let leases = &self.leases;
        let is_wanted = leases.demand.take();
        if !(is_wanted || leases.is_active()) || leases.is_leaving.load(Relaxed) {
            return None;
        }
        let request = leases.with_own(|lease, now| match is_wanted {
            true => Some(lease.request(now)),
            false => lease.repeat_request(now),
        })?;
        self.with_holders(Holders::on_own_grant);
        Some(request)
    }

    /// Applies a grant from the primary's stream.
    #[cold]
    pub fn apply_grant(&self, grant: &Grant) {
        let Some(view) = &self.cluster else { return };
        self.leases.written.prepare(Slot::COUNT);
        if grant.holder == view.load().my_id() {
            self.with_holders(Holders::on_own_grant);
            let users = self.autopilot.shared_version();
            self.leases.with_own(|lease, _| lease.on_grant(grant, users));
        } else {
            self.with_holders(|holders, now| holders.on_grant(now, grant));
        }
    }
}
