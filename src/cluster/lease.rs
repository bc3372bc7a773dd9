//! The write lease: how long this primary may accept writes without hearing from other voters.
//!
//! A primary that is paused or partitioned for longer than the node timeout may be replaced without
//! learning of it. It therefore accepts writes only while a majority of the voters, itself
//! included, have answered pings that it sent within the node timeout. The workers compare the
//! lease's expiry time with the clock themselves, so the limit holds even if this state machine
//! does not run.
//!
//! A PONG or a vote grants a lease. Until that grant expires, the voter grants no other node a
//! lease for the same slots, see [`super::lease_grant`].
//!
//! The old and the new primary each count themselves, so both could have a majority: with three
//! shards, each needs only one other voter. An election winner must therefore be *confirmed* once:
//! more than half of the other voters must answer pings that carry its new claim. Until then it
//! grants no leases.
//!
//! After a lease has expired, PONGs alone do not prove that no failover happened. But an election
//! raises the current epoch on a majority. So if a majority answers and none of them has a newer
//! epoch, there was no election. Otherwise this node waits until its replicas have answered, or
//! have had time to.

use tracing::{info, warn};

use super::machine::{CRON_PERIOD, Machine};
use super::node::{Node, UNANSWERED_MAX};
use crate::base::{Epoch, Millis, NodeId};

/// The most lease grants that a renewal needs. This suffices in a large cluster: a partitioned
/// group of nodes is either smaller than this, or detects that it has lost the majority.
const GRANTS_NEEDED_MAX: usize = 8;
/// How long writes wait after the lease has expired, before clients get CLUSTERDOWN.
const WRITE_WAIT_MAX: Millis = Millis(1000);

/// The state after lease expiry, in which this node does not know whether it has been replaced.
#[derive(Clone, Copy, Debug)]
struct LeaseExpired {
    since: Millis,
    /// The current epoch when the lease expired.
    epoch: Epoch,
    asked_at: Option<Millis>,
}

/// An election that this node has won, but whose result too few voters are known to have seen.
#[derive(Clone, Copy, Debug)]
struct UnconfirmedElection {
    over: NodeId,
    /// When this node first announced its new claim.
    claimed_at: Option<Millis>,
}

/// This primary's write lease: its expiry time, and whether it awaits renewal or confirmation.
#[derive(Clone, Debug)]
pub(super) struct Lease {
    until: Millis,
    /// Voters have granted a lease since this node came to need one.
    was_granted: bool,
    expired: Option<LeaseExpired>,
    unconfirmed: Option<UnconfirmedElection>,
}

impl Lease {
    /// A lease that never expires, for a node that no election can replace.
    pub fn endless() -> Lease {
        Lease { until: Millis::MAX, was_granted: false, expired: None, unconfirmed: None }
    }

    pub fn rewind(&mut self, now: Millis, timeout: Millis) {
        if self.until != Millis::MAX {
            self.until = self.until.min(now + timeout);
        }
        if let Some(expired) = &mut self.expired {
            expired.since = expired.since.min(now);
            expired.asked_at = expired.asked_at.map(|at| at.min(now));
        }
        if let Some(election) = &mut self.unconfirmed {
            election.claimed_at = election.claimed_at.map(|at| at.min(now));
        }
    }
}

impl Machine {
    /// The time until which this node may accept writes, on the clock passed to [`Machine::step`].
    #[must_use]
    pub fn lease(&self) -> Millis {
        self.lease.until
    }

    /// Detects lease expiry. It runs before this step's input is processed, so it records the epoch
    /// from before any frame that arrived meanwhile.
    pub(super) fn detect_lease_expiry(&mut self, now: Millis) {
        if now >= self.lease.until && self.lease.expired.is_none() {
            let epoch = self.current_epoch;
            self.lease.expired = Some(LeaseExpired { since: now, epoch, asked_at: None });
        }
    }

    pub(super) fn is_lease_expired(&self) -> bool {
        self.lease.expired.is_some()
    }

    /// Whether the lease has been expired for so long that waiting clients should get CLUSTERDOWN.
    pub(super) fn is_lease_long_expired(&self) -> bool {
        let is_long = |since| self.now.since(since) >= WRITE_WAIT_MAX;
        self.lease.expired.is_some_and(|expired| is_long(expired.since))
    }

    /// Whether this node has won an election that too few voters have confirmed yet.
    pub(super) fn is_unconfirmed(&self) -> bool {
        self.lease.unconfirmed.is_some()
    }

    /// Records that this node has won the election to replace the primary `over`.
    pub(super) fn await_confirmation(&mut self, over: NodeId) {
        self.lease.unconfirmed = Some(UnconfirmedElection { over, claimed_at: None });
    }

    /// Starts the lease after this node has announced its takeover. The votes, if there were any,
    /// may already be too old to count as lease grants.
    pub(super) fn begin_lease(&mut self) {
        if let Some(election) = &mut self.lease.unconfirmed {
            election.claimed_at = Some(self.now);
        }
        self.renew_lease();
        self.detect_lease_expiry(self.now);
        if self.is_lease_expired() {
            self.renew_lease();
        }
    }

    /// Drops the lease when this node becomes a replica. Voters that learn of the new role may at
    /// once grant a lease to another node.
    pub(super) fn end_lease(&mut self) {
        self.lease = Lease::endless();
        for node in self.table.iter_mut() {
            node.lease_granted_at = Millis::ZERO;
            node.unanswered.fill(Millis::ZERO);
        }
    }

    /// The number of other voters whose lease grants this node needs.
    fn grants_needed(&self) -> usize {
        let size = self.table.size();
        if self.is_unconfirmed() { size.div_ceil(2).min(size.saturating_sub(1)) } else { size / 2 }
    }

    /// Marks the election as confirmed once enough voters have answered the new claim, or the old
    /// primary has become a replica.
    pub(super) fn check_confirmation(&mut self) {
        let Some(UnconfirmedElection { over, claimed_at: Some(since) }) = self.lease.unconfirmed
        else {
            return;
        };
        let wanted = self.grants_needed().min(GRANTS_NEEDED_MAX);
        let has_yielded = self.table.get(over).is_none_or(Node::is_replica);
        if has_yielded || wanted == 0 || self.lease_granted_at(wanted) >= since {
            self.lease.unconfirmed = None;
        }
    }

    /// Renews the lease from the grants received, and pings for more grants before it expires.
    pub(super) fn renew_lease(&mut self) {
        if self.persisted.is_taking_over() {
            return; // this node does not serve yet, and the voters have not seen its claim
        }
        self.check_confirmation();
        let others = self.grants_needed();
        if !self.table.me().is_voter() || others == 0 {
            self.lease = Lease::endless();
            return;
        }
        if let Some(expired) = self.lease.expired {
            self.pending.state = true;
            if !self.may_renew_expired(expired, others) {
                self.ping_after_expiry();
                return;
            }
            let how = if self.lease.was_granted { "renewed" } else { "acquired" };
            info!(after_ms = self.now.since(expired.since).0, "lease {how}: writes resumed");
            self.lease.expired = None;
        }
        let wanted = others.min(GRANTS_NEEDED_MAX);
        let granted_at = self.lease_granted_at(wanted);
        self.lease.until = granted_at + self.lease_duration();
        self.lease.was_granted |= self.lease.until > self.now;
        if self.is_unconfirmed() || self.now.since(granted_at) > self.settings.half_timeout() {
            self.ping_for_grants(wanted);
        }
    }

    /// The duration of a lease grant. It is slightly shorter than the node timeout, so that a
    /// voter's grant has expired, and it may vote, by the time it detects the primary's failure.
    pub(super) fn lease_duration(&self) -> Millis {
        let timeout = self.settings.node_timeout.0;
        Millis(timeout - timeout / 8)
    }

    fn other_voters(&self) -> impl Iterator<Item = &Node> {
        self.table.iter().filter(|node| node.is_voter() && !node.is_me())
    }

    /// The latest time such that `wanted` other voters granted a lease for a request sent at or
    /// after it.
    fn lease_granted_at(&self, wanted: usize) -> Millis {
        let mut times: Vec<Millis> =
            self.other_voters().map(|node| node.lease_granted_at).collect();
        if times.len() < wanted {
            return Millis::ZERO;
        }
        *times.select_nth_unstable_by(wanted - 1, |one, other| other.cmp(one)).1
    }

    fn may_renew_expired(&self, expired: LeaseExpired, others: usize) -> bool {
        if self.lease_granted_at(others) < expired.since {
            return false;
        }
        let has_answered = |node: &Node| node.lease_granted_at >= expired.since;
        self.current_epoch == expired.epoch
            || self.table.replicas_of(self.my_id()).all(has_answered)
            || self.now.since(expired.since) >= self.rejoin_delay()
    }

    /// Pings the voters and this node's replicas after lease expiry, and repeats that for those
    /// whose answer granted no lease. A node without a link is pinged when it connects.
    fn ping_after_expiry(&mut self) {
        let now = self.now;
        const CONFIRMED: &str = "a majority of the primaries confirms this node as primary";
        let is_due = |expired: &&mut LeaseExpired| {
            expired.asked_at.is_none_or(|at| now.since(at) >= CRON_PERIOD)
        };
        let Some(expired) = self.lease.expired.as_mut().filter(is_due) else { return };
        if expired.asked_at.replace(now).is_none() {
            if self.lease.was_granted {
                warn!("lease expired: writes paused until {CONFIRMED}");
            } else {
                info!("requesting the first lease: writes paused until {CONFIRMED}");
            }
        }
        let since = expired.since;
        let me = self.my_id();
        let knows = |node: &&Node| (node.is_voter() && !node.is_me()) || node.primary == Some(me);
        let is_asked = |node: &Node| {
            let is_enough = node.unanswered.len() == UNANSWERED_MAX;
            is_enough
                || node.lease_granted_at >= since
                || node.unanswered.iter().any(|at| *at >= since)
        };
        let nodes = self.table.iter().filter(knows).filter(|node| !is_asked(node));
        for id in nodes.map(|node| node.id).collect::<Vec<NodeId>>() {
            if let Some(link) = self.table.get(id).and_then(|node| node.outbound) {
                self.greet(id, link);
            }
        }
    }

    /// Pings up to `wanted` voters. Regular pings may not renew the lease, since gossip replaces
    /// many of them.
    fn ping_for_grants(&mut self, wanted: usize) {
        let is_free = |node: &&Node| node.outbound.is_some() && node.ping_sent.is_none();
        let free: Vec<NodeId> = self.other_voters().filter(is_free).map(|node| node.id).collect();
        let first = self.rng.index(free.len().max(1));
        free.iter().cycle().skip(first).take(wanted.min(free.len())).for_each(|id| self.ping(*id));
    }
}
