//! Manual failover (CLUSTER FAILOVER): a replica takes over from a healthy primary.
//!
//! The replica sends MFSTART. The primary pauses writes, and then sets the PAUSED flag in every
//! header, next to its final offset. The replica catches up to that offset and requests votes with
//! FORCE_ACK, which voters grant although the primary is not marked FAIL.

use tracing::{info, warn};

use super::bus_link::LinkId;
use super::frame::{Body, HeartbeatKind};
use super::io::Action;
use super::machine::Machine;
use crate::base::{Millis, NodeId};

/// The state of a manual failover, on the primary or on the replica.
#[derive(Clone, Debug, Default)]
pub(super) struct ManualFailover {
    /// When the failover times out.
    pub end: Option<Millis>,
    /// On the primary: the replica that requested the failover.
    pub replica: Option<NodeId>,
    /// On the primary: the link that carried the request. Cleared once writes are paused.
    pub asked_on: Option<LinkId>,
    /// On the primary: writes are paused.
    pub writes_paused: bool,
    /// On the replica: the offset at which the primary paused writes.
    pub target_offset: Option<u64>,
    /// On the replica: the election may start, because it has caught up or the failover is forced.
    pub can_start: bool,
    /// On the replica: take over without failover votes (TAKEOVER).
    pub skips_votes: bool,
}

impl ManualFailover {
    pub fn rewind(&mut self, latest: Millis) {
        if let Some(end) = &mut self.end {
            *end = (*end).min(latest);
        }
    }
}

/// Whether this node is a primary that has stopped writes for a manual failover.
pub(super) fn is_paused(machine: &Machine) -> bool {
    machine.table.me().is_primary() && machine.manual.writes_paused
}

/// Whether this replica may start an election although its primary is healthy.
pub(super) fn is_manual(machine: &Machine) -> bool {
    machine.manual.can_start
}

impl Machine {
    /// Starts CLUSTER FAILOVER on a replica. With `force`, the primary is not involved.
    pub(super) fn start_manual_failover(&mut self, primary: NodeId, force: bool) {
        let end = self.now + self.settings.manual_failover_timeout;
        self.manual =
            ManualFailover { end: Some(end), can_start: force, ..ManualFailover::default() };
        self.candidacy = super::candidate::Candidacy::default();
        if force {
            warn!(primary = %primary, "forced failover started, without waiting for the primary");
        } else {
            info!(primary = %primary, "manual failover requested");
            self.send_to(primary, Body::MfStart);
        }
    }

    /// On the primary: handles MFSTART from one of its replicas.
    pub(super) fn manual_failover_requested(&mut self, sender: NodeId, link: LinkId) {
        let me = self.my_id();
        let is_my_replica = self.table.get(sender).is_some_and(|node| node.primary == Some(me));
        if !self.table.me().is_primary() || !is_my_replica || !self.yield_to_manual_failover() {
            return;
        }
        let timeout = self.settings.manual_failover_timeout;
        self.manual = ManualFailover {
            end: Some(self.now + timeout),
            replica: Some(sender),
            asked_on: Some(link),
            ..ManualFailover::default()
        };
        info!(replica = %sender, "manual failover requested by replica: pausing writes");
        let until = self.now + timeout + timeout;
        self.outbox.push(Action::PauseWrites { until });
    }

    /// On the primary: writes are paused. The offset is final only now, so only now is it sent to
    /// the replica.
    pub(super) fn writes_paused(&mut self, offset: u64) {
        self.table.me_mut().replication_offset = offset;
        if self.manual.replica.is_none() {
            return;
        }
        self.manual.writes_paused = true;
        info!(offset, "manual failover: writes paused");
        if let Some(link) = self.manual.asked_on.take() {
            self.send_heartbeat(link, HeartbeatKind::Ping);
        }
    }

    /// On the replica: records that its primary has paused writes at `offset`.
    pub(super) fn primary_paused(&mut self, sender: NodeId, offset: u64) {
        let me = self.table.me();
        let mine = me.primary == Some(sender) && self.manual.end.is_some();
        if mine && self.manual.target_offset.is_none() {
            info!(offset, "manual failover: the primary has paused");
            self.manual.target_offset = Some(offset);
        }
    }

    /// Aborts a manual failover that has timed out, or allows the election once this replica has
    /// caught up.
    pub(super) fn expire_manual_failover(&mut self) {
        let Some(end) = self.manual.end else { return };
        if self.now >= end {
            warn!("manual failover timed out");
            self.end_manual_failover();
            return;
        }
        let mine = self.table.me().replication_offset;
        if self.manual.target_offset.is_some_and(|target| mine >= target) {
            self.manual.can_start = true;
        }
    }

    pub(super) fn end_manual_failover(&mut self) {
        if self.manual.replica.is_some() {
            self.resume_writes();
        }
        self.manual = ManualFailover::default();
    }

    pub(super) fn resume_writes(&mut self) {
        info!("manual failover ended: clients unpaused");
        self.outbox.push(Action::ResumeWrites);
    }
}
