//! The primary's side of read leases: its grants, and what keeps it from making one.

use std::sync::atomic::Ordering::{Acquire, Relaxed, SeqCst};

use crate::base::{Millis, NodeId, Slot};
use crate::keyspace::BatchLock;
use crate::resp::encode_command;
use crate::shard::ReadIndex;
use crate::shard::read_leases::Grant;
use crate::state::Server;
use crate::state::conditions::Condition;

/// The conditions under which the log must not grow, or this node does not serve its data.
const NO_GRANTS: Condition = Condition::FROZEN
    .union(Condition::REPLICA)
    .union(Condition::LOADING)
    .union(Condition::LEADERLESS)
    .union(Condition::CLUSTER_DOWN);

/// A guard that stops grants while a replica that would ignore them is connected.
pub struct UnawareReplica<'a>(&'a Server);

impl Drop for UnawareReplica<'_> {
    fn drop(&mut self) {
        self.0.leases.unaware_replicas.fetch_sub(1, SeqCst);
    }
}

impl Server {
    /// Answers a member's request for a lease. `lane` is the calling worker's.
    pub fn grant_lease(&self, lane: usize, holder: NodeId, request: u64, unix_time: Millis) {
        // The lane keeps the role from changing, and a manual failover from taking its last offset.
        let Ok(_lane) = BatchLock::enter(self.keyspace.keyspace_lock(), lane, false) else {
            return;
        };
        if !self.may_grant_leases() || !self.member().is_some_and(|member| member.lists(holder)) {
            return;
        }
        let leases = &self.leases;
        leases.written.prepare(Slot::COUNT);
        let decision = self.with_holders(|holders, now| {
            if leases.unaware_replicas.load(SeqCst) > 0 {
                return None;
            }
            // A batch either sees this flag before its first push, or is counted below.
            leases.is_active.store(true, SeqCst);
            holders.note_demand(now);
            let may_grant = leases.early_batches.load(SeqCst) == 0;
            may_grant.then(|| holders.on_request(now, holder, self.log.end()))
        });
        match decision {
            Some(Ok(())) => {
                let users = self.autopilot.shared_version();
                let end = self.log.append_naming_offset(|offset| {
                    let grant = Grant { holder, request, offset, unix_time, users };
                    encode_command(&["PING".to_owned(), grant.to_string()])
                });
                self.request_ack(end);
            }
            Some(Err(refusal)) => {
                tracing::trace!(replica = %holder, ?refusal, "read lease refused");
                // The answers to a barrier show whether the replica has become prompt.
                self.request_ack(ReadIndex::barrier(self.log.end()));
            }
            None => {}
        }
    }

    /// Whether this node leads the shard with all slots, and every later leader will have its
    /// committed log.
    fn may_grant_leases(&self) -> bool {
        let Some(view) = self.cluster.as_ref().map(|view| view.load()) else { return false };
        let settings = self.settings.load();
        settings.uses_read_leases()
            && self.durability.can_confirm_reads()
            && !self.conditions.load().intersects(NO_GRANTS)
            && view.has_all_slots()
            && !view.has_migration()
            && self.exports.load(Acquire) == 0
            && !self.leases.is_leaving.load(Relaxed)
    }

    /// Records a member's acknowledgement, after the shard member has counted it.
    #[inline]
    pub fn acknowledge_for_leases(&self, replica: NodeId, offset: u64) {
        if self.leases.is_active() {
            let commit = self.durability.guaranteed_offset().unwrap_or(0);
            self.with_holders(|holders, now| {
                holders.on_acknowledgement(now, replica, offset, commit);
            });
        }
    }

    /// The *settled offset*, which is committed and covered. `None` if no replica needs it.
    #[inline]
    pub(in crate::state) fn settled_offset(&self) -> Option<u64> {
        let commit = self.leases.is_active().then(|| self.durability.guaranteed_offset())??;
        Some(commit.min(self.durability.covered()))
    }

    /// Stops grants. The replica's stream may begin once the live ones have expired.
    #[must_use]
    pub fn admit_unaware_replica(&self) -> UnawareReplica<'_> {
        self.leases.unaware_replicas.fetch_add(1, SeqCst);
        UnawareReplica(self)
    }

    /// Lets a batch send pushes ahead of its append, and stops grants until
    /// [`Server::end_early_pushes`]. Returns false, and does neither, if a grant may be live.
    #[must_use]
    pub fn try_early_pushes(&self) -> bool {
        let leases = &self.leases;
        if leases.is_active() {
            return false;
        }
        leases.early_batches.fetch_add(1, SeqCst);
        let is_allowed = !leases.is_active();
        if !is_allowed {
            self.end_early_pushes();
        }
        is_allowed
    }

    /// Like [`Server::try_early_pushes`], but all output waits until the live grants have expired.
    pub fn force_early_pushes(&self) {
        self.leases.early_batches.fetch_add(1, SeqCst);
        self.with_holders(|holders, _| holders.outlast_grants());
    }

    /// Records that a batch with early pushes has been appended.
    pub fn end_early_pushes(&self) {
        self.leases.early_batches.fetch_sub(1, SeqCst);
    }
}
