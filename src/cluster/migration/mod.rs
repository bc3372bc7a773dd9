//! Atomic slot migration: the state machine of migration jobs.
//!
//! The source sends a snapshot of the slots while it keeps serving them, then streams the writes
//! made since. When little is left to send, it pauses writes to the slots. The target receives the
//! rest, requests the slots and takes them in one step. Until then clients cannot see the keys on
//! the target. After any earlier failure, the target drops them and the source keeps serving.
//!
//! # Slot ownership
//! - The source transfers the slots with one message, the grant. It then serves no command for them
//!   until it knows the outcome: [`grant`] has the rules.
//! - The target claims the slots only if the grant arrives soon after its request, and if it
//!   persists the claim soon after that: see [`import`].
//! - The target's replicas receive the keys too, and record the job in an [`ImportState`]. A
//!   promoted replica claims the slots that were granted and drops the keys of the others.
//! - With the durability guarantee, the two shards' logs decide instead: see [`transfer`].
//!
//! The control messages between the nodes are those of Valkey 9.

mod admin;
mod error;
mod export;
mod grant;
mod import;
pub mod import_state;
mod order;
mod report;
mod task;
#[cfg(test)]
mod tests;
pub(super) mod transfer;

use std::collections::VecDeque;

pub use admin::{Block, Command, Fields, ImportEvent, SourceMessage, all_of};
pub use error::JobError;
pub use import_state::ImportState;
pub use order::{ExportCommand, ExportEvent, Order, PausedSlots, Route, TargetMessage};
pub use transfer::CommandReply;
pub use transfer::message::TransferMessage;

use super::Action;
use super::machine::Machine;
use crate::base::{ConfigEpoch, JobId, Millis, NodeId, Slot, SlotSet};
use crate::shard::slots::{SlotLogId, TransferId};

/// The state of a migration job. [`Stage::name`] gives the name that clients see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    // At the source, in this order.
    Connecting,
    SendingEstablish,
    WaitingToSnapshot,
    Snapshotting,
    Replicating,
    /// The target has the snapshot, but too many changes are still unsent to pause writes.
    WaitingToPause,
    /// Writes to the slots are paused.
    Paused,
    /// On the source: the target may take the slots. On the target: it has taken them, and
    /// announces that once it is persisted.
    Granted,
    /// The target has failed and may have taken the slots. No node serves them until that is known.
    Unsettled,
    /// The slots were not claimed in time. They return to the source once that is persisted.
    TakingBack,
    // At the target.
    WaitingForAck,
    ReceivingSnapshot,
    /// The target has the snapshot, but its durability guarantee is still starting.
    WaitingForGuarantee,
    WaitingForPaused,
    Requested,
    /// The entry that takes the slots is in the target's log, and waits for its commit.
    Acquiring,
    // At both.
    Success,
    Failed,
    Cancelled,
}

impl Stage {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Stage::Connecting => "connecting",
            Stage::SendingEstablish => "reading-establish-response",
            Stage::WaitingToSnapshot => "waiting-to-snapshot",
            Stage::Snapshotting => "snapshotting",
            Stage::Replicating => "replicating",
            Stage::WaitingToPause => "waiting-to-pause",
            Stage::Paused => "failover-paused",
            Stage::Granted | Stage::Unsettled | Stage::TakingBack | Stage::Acquiring => {
                "failover-granted"
            }
            Stage::WaitingForAck => "waiting-for-ack",
            Stage::ReceivingSnapshot | Stage::WaitingForGuarantee => "receiving-snapshot",
            Stage::WaitingForPaused => "waiting-for-paused",
            Stage::Requested => "failover-requested",
            Stage::Success => "success",
            Stage::Failed => "failed",
            Stage::Cancelled => "cancelled",
        }
    }

    /// Whether the source has granted the slots and the outcome is still open.
    fn is_granted(self) -> bool {
        matches!(self, Stage::Granted | Stage::Unsettled | Stage::TakingBack | Stage::Acquiring)
    }

    #[must_use]
    pub fn is_over(self) -> bool {
        matches!(self, Stage::Success | Stage::Failed | Stage::Cancelled)
    }
}

/// The progress of an export.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    pub keys_done: u64,
    pub keys_total: u64,
    pub bytes_done: u64,
    /// The size of the data in memory, which differs slightly from the bytes sent.
    pub bytes_total: u64,
    pub bytes_per_second: u64,
    /// Bytes of the replication log that the export has not yet read.
    pub bytes_behind: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Export,
    /// An import on the connection with this client ID.
    Import {
        client: u64,
    },
}

/// One migration, as one of its two nodes sees it.
#[derive(Clone, Debug)]
pub struct Job {
    pub id: JobId,
    pub side: Side,
    pub source: NodeId,
    pub target: NodeId,
    /// The slot ranges as the operator gave them.
    pub ranges: Vec<(Slot, Slot)>,
    pub slots: SlotSet,
    pub stage: Stage,
    /// When the job entered its current stage.
    pub since: Millis,
    pub created: Millis,
    /// When the last message from the other node arrived. On a source after the grant: since when
    /// this node has been able to receive the target's claim.
    pub last_received: Millis,
    /// On the target: when its shard could last acknowledge writes.
    last_writable: Millis,
    pub message: String,
    /// An operator has paused the export.
    pub is_paused: bool,
    pub progress: Progress,
    /// How long writes were paused.
    pub write_pause: Millis,
    /// The source's config epoch when it granted the slots.
    pub granted_in: ConfigEpoch,
    /// The ownership transfer in the source's log. The target knows it only if its log decides.
    transfer: Option<TransferId>,
    /// On the source: the log in which the target keeps its slots.
    target_log: Option<SlotLogId>,
    /// This node has appended the job's `Release` or `Acquire`.
    is_logged: bool,
    /// The slots were granted although one of the two shards keeps no slots in its log.
    pub is_outside_guarantee: bool,
}

impl Job {
    /// A job in its initial stage.
    fn new(
        id: JobId,
        side: Side,
        (source, target): (NodeId, NodeId),
        ranges: Vec<(Slot, Slot)>,
        now: Millis,
    ) -> Job {
        Job {
            id,
            side,
            source,
            target,
            slots: all_of(&ranges),
            ranges,
            stage: if side == Side::Export { Stage::Connecting } else { Stage::WaitingForAck },
            since: now,
            created: now,
            last_received: now,
            last_writable: now,
            message: String::new(),
            is_paused: false,
            progress: Progress::default(),
            write_pause: Millis::ZERO,
            granted_in: ConfigEpoch(0),
            transfer: None,
            target_log: None,
            is_logged: false,
            is_outside_guarantee: false,
        }
    }

    fn is_import(&self) -> bool {
        matches!(self.side, Side::Import { .. })
    }

    /// Whether this is an export whose slots the target may have taken.
    fn is_granted(&self) -> bool {
        !self.is_import() && self.stage.is_granted()
    }
}

/// The running and recently finished migration jobs of a node.
#[derive(Clone, Debug, Default)]
pub struct Jobs {
    /// The newest first.
    list: VecDeque<Job>,
    /// The imports requested with Redis' `CLUSTER MIGRATION IMPORT`.
    tasks: VecDeque<task::Task>,
    /// The paused slots last sent to the data plane.
    paused: PausedSlots,
    /// When keepalives were last sent to the sources.
    keepalive_sent: Millis,
}

impl Jobs {
    pub fn iter(&self) -> impl Iterator<Item = &Job> {
        self.list.iter()
    }

    fn running(&self) -> impl Iterator<Item = &Job> {
        self.list.iter().filter(|job| !job.stage.is_over())
    }

    pub(super) fn is_running(&self, id: JobId) -> bool {
        self.running().any(|job| job.id == id)
    }

    fn get_mut(&mut self, id: JobId) -> Option<&mut Job> {
        self.list.iter_mut().find(|job| job.id == id && !job.stage.is_over())
    }

    /// The running import on a client's connection.
    fn by_client(&self, client: u64) -> Option<&Job> {
        self.running().find(|job| job.side == Side::Import { client })
    }

    pub(super) fn rewind(&mut self, now: Millis) {
        self.keepalive_sent = self.keepalive_sent.min(now);
        self.tasks.iter_mut().for_each(|task| task.rewind(now));
        for job in &mut self.list {
            let Job { since, last_received, last_writable, created, .. } = job;
            for time in [since, last_received, last_writable, created] {
                *time = (*time).min(now);
            }
        }
    }

    /// The slots that must be paused in the jobs' current stages.
    fn slots_to_pause(&self) -> PausedSlots {
        let mut paused = PausedSlots::default();
        for job in self.running() {
            match job.stage {
                Stage::Paused => job.slots.iter().for_each(|slot| paused.writes.insert(slot)),
                Stage::Granted | Stage::TakingBack => {
                    job.slots.iter().for_each(|slot| paused.all.insert(slot))
                }
                _ => {}
            }
        }
        paused
    }
}

impl Machine {
    /// The migrations of slots that this node knows of.
    #[must_use]
    pub fn jobs(&self) -> &Jobs {
        &self.jobs
    }

    pub(super) fn order(&mut self, order: Order) {
        self.outbox.push(Action::Migration(order));
    }

    fn propagate_import_event(&mut self, record: &ImportEvent, message: &str) {
        self.order(Order::Propagate(record.to_args(message)));
    }

    fn add_job(&mut self, job: Job) {
        tracing::info!(job = %job.id, source = %job.source, target = %job.target,
            slots = job.slots.len(), "slot migration started");
        self.jobs.list.push_front(job);
        self.pending.view = true;
    }

    /// Moves a running job to another stage.
    fn enter_stage(&mut self, id: JobId, stage: Stage) {
        let now = self.now;
        let Some(job) = self.jobs.get_mut(id) else { return };
        if job.stage == Stage::Paused || job.stage.is_granted() {
            job.write_pause = job.write_pause + now.since(job.since);
        }
        tracing::debug!(job = %id, from = job.stage.name(), to = stage.name(), "slot migration");
        (job.stage, job.since) = (stage, now);
    }

    /// Ends a job with the final `stage`: success, failure or cancellation.
    fn end_job(&mut self, id: JobId, stage: Stage, message: &str) {
        let Some(job) = self.jobs.get_mut(id) else { return };
        message.clone_into(&mut job.message);
        let (side, transfer) = (job.side, job.transfer);
        // A successor may still claim slots that the log has taken without a transfer.
        let may_be_taken = job.is_logged && transfer.is_none();
        if job.is_granted() {
            self.save_soon();
        }
        let reason = (!message.is_empty()).then_some(message);
        tracing::info!(job = %id, state = stage.name(), reason, "slot migration ended");
        self.enter_stage(id, stage);
        self.pending.view = true;
        match side {
            Side::Export => {
                self.order(Order::Export(id, ExportCommand::Stop));
                transfer.into_iter().for_each(|transfer| self.close_inferred(transfer, stage));
            }
            Side::Import { client } => {
                if stage != Stage::Success && !may_be_taken {
                    // The source must learn that it keeps the slots, even if it is about to grant
                    // them.
                    self.order(Order::Refuse { client, reason: message.to_owned() });
                }
                self.order(Order::Close { client });
                self.propagate_import_event(&ImportEvent::Finish { job: id, stage }, message);
            }
        }
        self.forget_old_jobs();
    }

    fn forget_old_jobs(&mut self) {
        let max = self.settings.jobs_remembered;
        let mut over = 0;
        self.jobs.list.retain(|job| {
            over += usize::from(job.stage.is_over());
            !job.stage.is_over() || over <= max
        });
    }

    /// Updates the jobs after a change of slot ownership or role. Must be called before the change
    /// is published to the data plane.
    pub(super) fn review_jobs(&mut self) {
        self.follow_slot_log();
        let running: Vec<(JobId, bool)> =
            self.jobs.running().map(|job| (job.id, job.is_import())).collect();
        for (id, is_import) in running {
            if is_import { self.review_import(id) } else { self.review_export(id) }
        }
        self.drop_orphans();
    }

    /// Updates the paused slots in the data plane. New pauses go to `out`, ahead of the new view,
    /// so that taken slots are paused before they appear as local. Pauses are lifted after it, so
    /// that granted slots stay paused until they appear as another node's.
    pub(super) fn update_paused_slots(&mut self, out: &mut Vec<Action>) {
        let is_idle = self.jobs.running().next().is_none() && self.jobs.paused.is_empty();
        if is_idle && self.transfers.paused().next().is_none() {
            return;
        }
        let mut paused = self.jobs.slots_to_pause();
        self.transfers.paused().for_each(|slot| paused.all.insert(slot));
        if paused == self.jobs.paused {
            return;
        }
        self.pending.view |= self.slot_state().is_some(); // see `unserved_slots`
        let both = paused.union(&self.jobs.paused);
        if both != self.jobs.paused {
            out.push(Action::Migration(Order::PauseSlots(both.clone())));
        }
        if both != paused {
            self.order(Order::PauseSlots(paused.clone()));
        }
        self.jobs.paused = paused;
    }

    /// Periodic work: timeouts, retries and keepalives.
    pub(super) fn tick_jobs(&mut self) {
        let running: Vec<(JobId, bool)> =
            self.jobs.running().map(|job| (job.id, job.is_import())).collect();
        for (id, is_import) in running {
            if is_import { self.tick_import(id) } else { self.tick_export(id) }
        }
        self.tick_transfers();
        self.tick_tasks();
        self.send_import_keepalives();
    }
}
