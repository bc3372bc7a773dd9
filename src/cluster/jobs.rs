//! Migration jobs: the record of each atomic slot migration, and its start and end.
//!
//! `migration` moves a job through its stages, and so does `ownership::by_log` once the log
//! decides.

use std::collections::VecDeque;

use super::context::Context;
use super::error::JobError;
use super::frame::NodeFlags;
use super::io::{
    Action, ExportCommand, ImportEvent, Order, PausedSlots, Progress, Stage, TargetMessage, all_of,
};
use super::topology::nodes_conf::ranges;
use super::topology::writers::declare_writer;
use super::topology::{ImportState, ImportStates};
use crate::base::{ConfigEpoch, JobId, Millis, NodeId, Slot, SlotSet};
use crate::shard::slots::{SlotLogId, TransferId};

declare_writer!(Jobs);

/// The interval at which the target sends ACK to sources and repeats its imports to replicas, which
/// may have connected since.
const KEEPALIVE_INTERVAL: Millis = Millis(1000);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Side {
    #[default]
    Export,
    /// An import on the connection with this client ID.
    Import { client: u64 },
}

/// One migration, as one of its two nodes sees it.
#[derive(Clone, Debug, Default)]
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
    pub(super) last_writable: Millis,
    pub message: String,
    /// An operator has paused the export.
    pub is_paused: bool,
    pub progress: Progress,
    /// How long writes were paused.
    pub write_pause: Millis,
    /// The source's config epoch when it granted the slots.
    pub granted_in: ConfigEpoch,
    /// The ownership transfer in the source's log. A target without a slot log has `None`.
    pub(super) transfer: Option<TransferId>,
    /// On the source: the log in which the target keeps its slots.
    pub(super) target_log: Option<SlotLogId>,
    /// This node has appended the job's `Release` or `Acquire`.
    pub(super) is_logged: bool,
    /// The slots were granted although one of the two shards keeps no slots in its log.
    pub is_outside_guarantee: bool,
}

impl Job {
    /// A job in its initial stage.
    pub(super) fn new(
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
            ..Job::default()
        }
    }

    pub(super) fn is_import(&self) -> bool {
        matches!(self.side, Side::Import { .. })
    }

    /// Whether this is an export whose slots the target may have taken.
    pub(super) fn is_granted(&self) -> bool {
        !self.is_import() && self.stage.is_granted()
    }

    /// Whether this is an export that only the decision in the target's log can end.
    pub(super) fn awaits_decision(&self) -> bool {
        !self.is_import() && self.transfer.is_some() && self.target_log.is_some()
    }
}

/// The running and recently finished migration jobs of a node.
#[derive(Clone, Debug, Default)]
pub struct Jobs {
    /// The jobs, newest first. Invariant: `Standing::given` lists the slots of the granted exports.
    list: VecDeque<Job>,
    /// The paused slots last sent to the data plane.
    paused: PausedSlots,
    /// When keepalives were last sent to the sources.
    keepalive_sent: Millis,
}

impl Jobs {
    pub fn iter(&self) -> impl Iterator<Item = &Job> {
        self.list.iter()
    }

    pub(super) fn running(&self) -> impl Iterator<Item = &Job> {
        self.list.iter().filter(|job| !job.stage.is_over())
    }

    /// The IDs of the running jobs that match `wanted`.
    pub(super) fn ids(&self, wanted: impl Fn(&Job) -> bool) -> Vec<JobId> {
        self.running().filter(|job| wanted(job)).map(|job| job.id).collect()
    }

    pub(super) fn is_running(&self, id: JobId) -> bool {
        self.running().any(|job| job.id == id)
    }

    /// Whether a running job has this slot.
    pub(super) fn is_moving(&self, slot: Slot) -> bool {
        self.running().any(|job| job.slots.contains(slot))
    }

    pub(super) fn get_mut(&mut self, id: JobId) -> Option<&mut Job> {
        self.list.iter_mut().find(|job| job.id == id && !job.stage.is_over())
    }

    /// The running import on a client's connection.
    pub(super) fn by_client(&mut self, client: u64) -> Option<&mut Job> {
        self.list.iter_mut().find(|job| job.side == Side::Import { client } && !job.stage.is_over())
    }

    pub(super) fn rewind(&mut self, now: Millis) {
        self.keepalive_sent = self.keepalive_sent.min(now);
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
                Stage::Paused => paused.writes = paused.writes.union(&job.slots),
                Stage::Granted | Stage::TakingBack => paused.all = paused.all.union(&job.slots),
                _ => {}
            }
        }
        paused
    }

    pub(super) fn add(&mut self, cx: &mut Context, job: Job) {
        tracing::info!(job = %job.id, source = %job.source, target = %job.target,
            slots = job.slots.len(), "slot migration started");
        self.list.push_front(job);
        cx.standing.set_given(self.given_slots(), KEY);
        cx.refresh_view();
    }

    /// Moves a running job to another stage.
    pub(super) fn enter_stage(&mut self, cx: &mut Context, id: JobId, stage: Stage) {
        let now = cx.now;
        let Some(job) = self.get_mut(id) else { return };
        if job.stage == Stage::Paused || job.stage.is_granted() {
            job.write_pause = job.write_pause + now.since(job.since);
        }
        tracing::debug!(job = %id, from = job.stage.name(), to = stage.name(), "slot migration");
        job.stage = stage;
        job.since = now;
        cx.standing.set_given(self.given_slots(), KEY);
    }

    fn forget_old_jobs(&mut self, cx: &Context) {
        let max = cx.settings.jobs_remembered;
        let mut over = 0;
        self.list.retain(|job| {
            over += usize::from(job.stage.is_over());
            !job.stage.is_over() || over <= max
        });
    }

    /// Updates the paused slots in the data plane. New pauses go to `out`, ahead of the new view,
    /// so that taken slots are paused before they appear as local. Pauses are lifted after it, so
    /// that granted slots stay paused until they appear as another node's.
    pub(super) fn update_paused_slots(
        &mut self,
        cx: &mut Context,
        by_log: impl Iterator<Item = Slot>,
        out: &mut Vec<Action>,
    ) {
        let mut unsettled = by_log.chain(cx.slots_being_saved()).peekable();
        let is_idle = self.running().next().is_none() && self.paused.is_empty();
        if is_idle && unsettled.peek().is_none() {
            return;
        }
        let mut paused = self.slots_to_pause();
        unsettled.for_each(|slot| paused.all.insert(slot));
        if paused == self.paused {
            return;
        }
        if cx.slot_state().is_some() {
            cx.refresh_view(); // see `unserved_slots`
        }
        let both = paused.union(&self.paused);
        if both != self.paused {
            out.push(Action::Migration(Order::PauseSlots(both.clone())));
        }
        if both != paused {
            cx.order(Order::PauseSlots(paused.clone()));
        }
        self.paused = paused;
    }

    /// The exports whose slots are granted but not yet claimed by any node.
    pub(super) fn given(&self) -> impl Iterator<Item = &Job> {
        self.running().filter(|job| job.is_granted())
    }

    /// The slots that this node has granted to the shard of `subject`, which claims them in
    /// `epoch`. That claim wins, whatever this node's own config epoch is by now.
    pub(super) fn given_to(&self, cx: &Context, subject: NodeId, epoch: ConfigEpoch) -> SlotSet {
        let is_taker = |target| subject == target || cx.table.shares_shard(subject, target);
        let given = self.given().filter(|job| job.granted_in <= epoch && is_taker(job.target));
        given.flat_map(|job| job.slots.iter()).collect()
    }

    /// The unresolved grants that `nodes.conf` must store: those that are not in the shard's log.
    pub(super) fn grants(&self) -> ImportStates {
        let grant = |job: &Job| ImportState {
            peer: job.target,
            slots: job.slots.clone(),
            granted: Some(job.granted_in),
        };
        self.given().filter(|job| !job.is_logged).map(|job| (job.id, grant(job))).collect()
    }

    /// Restores the unresolved grants after a restart: another node may own these slots.
    pub(super) fn restore_grants(&mut self, cx: &mut Context, grants: ImportStates) {
        for (id, ImportState { peer, slots, granted }) in grants {
            let job = Job::new(id, Side::Export, (cx.my_id(), peer), ranges(&slots), cx.now);
            let given_in = granted.unwrap_or(job.granted_in);
            self.add(cx, Job { stage: Stage::Granted, granted_in: given_in, ..job });
        }
    }

    /// The client ID and job of each running import.
    pub(super) fn importers(&self) -> impl Iterator<Item = (u64, JobId)> {
        self.running().filter_map(|job| match job.side {
            Side::Import { client } => Some((client, job.id)),
            Side::Export => None,
        })
    }

    /// Records activity on an import connection. That includes this node's own ACKs, because a
    /// throttled source may send nothing. So it does not count while the source fails on the bus.
    pub(super) fn on_import_data(&mut self, cx: &Context, client: u64, at: Millis) {
        let is_failing = |id| cx.table.get(id).is_some_and(|node| node.has(NodeFlags::FAILING));
        if let Some(job) = self.by_client(client).filter(|job| !is_failing(job.source)) {
            job.last_received = job.last_received.max(at);
        }
    }

    pub(super) fn is_exporting(&self) -> bool {
        self.running().any(|job| !job.is_import())
    }

    /// Fails if an atomic migration is running, during which SETSLOT is not allowed.
    pub(super) fn require_none(&self) -> Result<(), JobError> {
        match self.running().next() {
            None => Ok(()),
            Some(job) if job.is_import() => Err(JobError::ImportInProgress),
            Some(_) => Err(JobError::ExportInProgress),
        }
    }

    /// Sends a keepalive to each source, and repeats the running imports to the replicas.
    pub(super) fn send_import_keepalives(&mut self, cx: &mut Context) {
        if cx.now.since(self.keepalive_sent) < KEEPALIVE_INTERVAL {
            return;
        }
        self.keepalive_sent = cx.now;
        let is_begun = |job: &&Job| job.is_import() && job.stage != Stage::WaitingForAck;
        for job in self.running().filter(is_begun).cloned() {
            if let Side::Import { client } = job.side {
                cx.order(Order::SendToSource { client, message: TargetMessage::Ack });
            }
            let record =
                ImportEvent::Establish { job: job.id, source: job.source, slots: job.slots };
            propagate_import_event(cx, &record, "");
        }
    }

    /// Ends a job with the final `stage`: success, failure or cancellation. Returns the
    /// ownership transfer of an export, which the caller must close.
    pub(super) fn end(
        &mut self,
        cx: &mut Context,
        id: JobId,
        stage: Stage,
        message: &str,
    ) -> Option<TransferId> {
        let job = self.get_mut(id)?;
        message.clone_into(&mut job.message);
        let side = job.side;
        let transfer = job.transfer;
        // If the log has acquired the slots without an ownership transfer, a promoted replica may
        // still claim them. The source then gets no refusal.
        let may_be_taken = job.is_logged && transfer.is_none();
        if job.is_granted() {
            cx.save_soon();
        }
        let reason = (!message.is_empty()).then_some(message);
        tracing::info!(job = %id, state = stage.name(), reason, "slot migration ended");
        self.enter_stage(cx, id, stage);
        cx.refresh_view();
        match side {
            Side::Export => cx.order(Order::Export(id, ExportCommand::Stop)),
            Side::Import { client } => {
                if stage != Stage::Success && !may_be_taken {
                    // The source must learn that it keeps the slots, even if it is about to grant
                    // them.
                    cx.order(Order::Refuse { client, reason: message.to_owned() });
                }
                cx.order(Order::Close { client });
                propagate_import_event(cx, &ImportEvent::Finish { job: id, stage }, message);
            }
        }
        self.forget_old_jobs(cx);
        transfer.filter(|_| side == Side::Export)
    }

    fn given_slots(&self) -> Vec<(ConfigEpoch, SlotSet)> {
        self.given().map(|job| (job.granted_in, job.slots.clone())).collect()
    }

    /// Lets gossip and timeouts resolve the granted exports, because the log no longer records
    /// their ownership transfers.
    pub(super) fn detach_from_log(&mut self, cx: &mut Context) {
        for job in self.list.iter_mut().filter(|job| job.is_granted() && job.is_logged) {
            job.transfer = None;
            job.target_log = None;
            job.is_logged = false;
            job.is_outside_guarantee = true;
            cx.save_without_view();
        }
    }

    /// The slots that the data plane pauses.
    pub(super) fn paused_slots(&self) -> &PausedSlots {
        &self.paused
    }

    /// Asserts the invariants.
    pub(super) fn check(&self, cx: &Context) {
        assert_eq!(cx.standing.given(), self.given_slots(), "the standing has every grant");
    }
}

pub fn propagate_import_event(cx: &mut Context, record: &ImportEvent, message: &str) {
    cx.order(Order::Propagate(record.to_args(message)));
}
