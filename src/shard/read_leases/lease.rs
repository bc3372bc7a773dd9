//! A replica's own lease, on one link to its primary.

use std::collections::VecDeque;

use super::{GRANT_TIME, Grant, LEASE_TIME};
use crate::base::Millis;
use crate::config::shared::Version;

/// The most requests, and the most grants, that may be pending. A lease outlasts four renewals.
const PENDING_MAX: usize = 16;
/// How often a replica asks again at once, before it leaves that to its renewals.
const REPEATS_MAX: u8 = 3;

/// The terms of a lease whose grant is settled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usable {
    /// The end of the lease.
    pub until: Millis,
    /// The primary's Unix time stays below this until then. Only the primary can tell whether a key
    /// that expires earlier still exists.
    pub horizon: Millis,
}

/// The requests, the grants and the lease of a replica. It must not outlive its link, because a
/// full sync can lower the offsets.
#[derive(Clone, Debug, Default)]
pub struct Lease {
    next_request: u64,
    /// The numbers of the unanswered requests, each with the time at which it was sent.
    requests: VecDeque<(u64, Millis)>,
    /// The grants that are not settled yet, each with its offset.
    granted: VecDeque<(u64, Usable)>,
    usable: Usable,
    settled: u64,
    repeats_left: u8,
}

impl Lease {
    /// `random` keeps a grant for an earlier link or process from matching a request of this one.
    #[must_use]
    pub fn new(random: u64) -> Lease {
        Lease { next_request: random, ..Lease::default() }
    }

    /// Records a request, and returns its number. Call it before the request is sent.
    pub fn request(&mut self, now: Millis) -> u64 {
        self.repeats_left = REPEATS_MAX;
        self.add_request(now)
    }

    /// Like [`Lease::request`], but only if the replica has a grant and no usable lease. The answer
    /// to a further request announces that the grant is settled.
    pub fn repeat_request(&mut self, now: Millis) -> Option<u64> {
        let is_due = now >= self.usable.until
            && !self.granted.is_empty()
            && self.requests.is_empty()
            && self.repeats_left > 0;
        is_due.then(|| {
            self.repeats_left -= 1;
            self.add_request(now)
        })
    }

    fn add_request(&mut self, now: Millis) -> u64 {
        self.next_request = self.next_request.wrapping_add(1);
        push_bounded(&mut self.requests, (self.next_request, now));
        self.next_request
    }

    /// Takes a grant for this replica from the primary's stream. `users` is the version of this
    /// replica's shared configuration. If that is older than the grant's, a user may have been
    /// revoked, so the lease ends.
    pub fn on_grant(&mut self, grant: &Grant, users: Version) {
        let Some(at) = self.requests.iter().position(|it| it.0 == grant.request) else { return };
        // The grant was made after the request, so its time on any other node ends later.
        let until = self.requests[at].1 + LEASE_TIME;
        self.requests.drain(..=at);
        if users < grant.users {
            self.granted.clear();
            self.usable = Usable::default();
            return;
        }
        let terms = Usable { until, horizon: grant.unix_time + GRANT_TIME };
        push_bounded(&mut self.granted, (grant.offset, terms));
    }

    /// Takes the settled offset that the primary has announced. A settled grant is committed, so
    /// every later primary knows it, and a deposed primary cannot give a usable lease.
    pub fn on_settled(&mut self, offset: u64) {
        self.settled = self.settled.max(offset);
        while let Some((_, terms)) = self.granted.pop_front_if(|it| it.0 < offset) {
            self.usable = terms;
        }
    }

    /// The latest lease, which may have ended.
    #[must_use]
    pub fn usable(&self) -> Usable {
        self.usable
    }

    /// The offset up to which writes are committed, and applied by every holder.
    #[must_use]
    pub fn settled(&self) -> u64 {
        self.settled
    }
}

/// Appends an item, and drops the oldest one if the queue is full.
fn push_bounded<T>(queue: &mut VecDeque<T>, item: T) {
    if queue.len() == PENDING_MAX {
        queue.pop_front();
    }
    queue.push_back(item);
}
