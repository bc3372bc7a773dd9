//! The target's side of an ownership transfer: `Acquire` or `Abort`, and discarding decisions.
//!
//! An import fails when this node stops being a primary. When the grant for a running import
//! arrives, this node's log therefore has all imported keys. A newly promoted primary has no
//! running import, so it can only abort an undecided transfer.

use tracing::info;

use super::{ByLog, Step, peers};
use crate::base::{JobId, Millis, NodeId, SlotSet};
use crate::cluster::context::Context;
use crate::cluster::frame::{NodeFlags, TransferMessage};
use crate::cluster::io::Stage;
use crate::cluster::jobs::{Job, Jobs};
use crate::cluster::ownership::by_log;
use crate::shard::Problem;
use crate::shard::slots::{Acquisition, Decision, SlotEntry, SlotState, TransferId};

/// The interval at which the target asks sources whether they have closed the decided transfers.
const PRUNE_INTERVAL: Millis = Millis::from_secs(3);
/// How long a shard without slots delays dissolving while a source may still ask for a decision.
const SOURCES_TIMEOUT: Millis = Millis::from_secs(60);
/// The cap on decisions created by `Ask` messages. A source has at most one open transfer per slot.
const DECISIONS_MAX: usize = 16384;
const COMMIT_LATE: &str = "The target's shard took more than half of cluster-node-timeout to \
    commit the slots: check its replicas, then repeat the migration";
const ABORTED: &str = "The transfer was aborted before the target could commit it, after a timeout \
    or failover: repeat the migration";

impl ByLog {
    /// Whether this shard may take slots: not while its guarantee is starting, when a failover
    /// could still elect a replica that lacks them.
    pub fn may_take_slots(&self, cx: &Context) -> bool {
        let status = &self.status;
        if status.state.is_some() || status.term.is_some() || by_log::lacks_slot_state(cx) {
            return self.leading(cx).is_some();
        }
        let can_be_member = |flags: NodeFlags| {
            flags.contains(NodeFlags::SHARD_MESSAGES) && !flags.contains(NodeFlags::NOFAILOVER)
        };
        cx.settings.deployment.acks == 0
            || status.is_guaranteed
            || !cx.table.replicas_of(cx.my_id()).any(|node| can_be_member(node.flags()))
    }

    /// Whether this node, which keeps no slots in its log, may import a slot key by key. It would
    /// take the slot without asking the source, whose primary may be deposed and lack the latest
    /// keys. So a node with `min-replicas-to-ack` waits for its guarantee unless the source is
    /// known to keep no slots in its log.
    pub(super) fn may_import_from(&self, cx: &Context, source: NodeId) -> bool {
        self.may_take_slots(cx)
            && (cx.settings.deployment.acks == 0
                || self.status.is_guaranteed
                || self.has_slot_log(source) == Some(false))
    }

    /// Records in the log that keys are about to arrive in these slots.
    pub fn log_import(&mut self, cx: &mut Context, slots: &SlotSet) {
        if self.leading(cx).is_some() && !cx.is_stepping_down() {
            self.append(cx, SlotEntry::Import(slots.clone()), []);
        }
    }

    /// Records that `source` may release slots to this log, and then needs its decision.
    pub fn expect_question(&mut self, cx: &Context, source: NodeId) {
        if cx.slot_state().is_some() && self.has_slot_log(source) != Some(false) {
            self.askers.insert(source, cx.now);
        }
    }

    /// Whether a source may still ask this log for a decision. If the shard were dissolved, that
    /// source's slots would wait for an operator.
    pub fn is_needed_by_sources(&self, cx: &Context) -> bool {
        let is_recent = |at: &Millis| cx.now.since(*at) < SOURCES_TIMEOUT;
        cx.slot_state().is_some_and(|state| {
            self.askers.values().any(is_recent)
                || !state.decisions.is_empty() && is_recent(&self.decided_at)
        })
    }

    /// Appends the entry that takes the granted slots of an import.
    pub fn acquire_import(&mut self, cx: &mut Context, jobs: &mut Jobs, id: JobId) {
        let is_leading = self.leading(cx).is_some();
        let Some(job) = jobs.get_mut(id).filter(|_| is_leading) else {
            return self.fail_job(cx, jobs, id, "The shard's log could not acquire the slots");
        };
        job.is_logged = true;
        job.is_outside_guarantee = job.transfer.is_none();
        let Job { slots, source, transfer, granted_in, .. } = job.clone();
        // A Valkey source sends no epoch.
        let known = cx.table.get(source).map(|node| node.config_epoch);
        let epoch =
            known.filter(|_| transfer.is_none()).map_or(granted_in, |it| it.max(granted_in));
        let acquisition = Acquisition { job: Some(id), slots, source, epoch };
        jobs.enter_stage(cx, id, Stage::Acquiring);
        match transfer {
            Some(transfer) => {
                let steps = [Step::EndImport(id), Step::Answer(source, transfer)];
                self.append(cx, SlotEntry::Acquire(transfer, acquisition), steps);
            }
            None => {
                self.append(cx, SlotEntry::AcquireUnconfirmed(acquisition), [Step::EndImport(id)])
            }
        }
    }

    /// Claims the slots of an import whose entry is committed. A source without slots in its log
    /// takes them back after a timeout, so its slots are returned if the commit took too long.
    pub(super) fn end_import(
        &mut self,
        cx: &mut Context,
        jobs: &mut Jobs,
        state: &SlotState,
        id: JobId,
    ) {
        let Some(Job { slots, since, transfer, .. }) = jobs.get_mut(id).cloned() else {
            return self.claim_owned(cx, jobs, state);
        };
        let is_late = transfer.is_none() && cx.now.since(since) > cx.settings.half_timeout();
        if is_late || !slots.without(&state.owned).is_empty() {
            return self.fail_job(cx, jobs, id, if is_late { COMMIT_LATE } else { ABORTED });
        }
        self.claim_owned(cx, jobs, state);
        let is_claimed = slots.without(&cx.table.me().slots).is_empty();
        if is_claimed && cx.persisted.has_pending_claim() {
            info!(job = %id, slots = slots.len(), "slot migration: took ownership of the slots");
            jobs.enter_stage(cx, id, Stage::Granted);
        } else if is_claimed || transfer.is_some() {
            // Any remaining slots are claimed once the source has learned of the decision.
            self.end_job(cx, jobs, id, Stage::Success, "");
        } else {
            self.fail_job(cx, jobs, id, "The source has taken the slots back");
        }
    }

    /// Handles a source's request for a decision. If there is one already, the `Abort` changes
    /// nothing, and its commit shows that the decision is committed.
    pub(super) fn on_question(&mut self, cx: &mut Context, from: NodeId, id: TransferId) {
        let Some(state) = cx.slot_state() else { return };
        let may_decide = state.is_undecided(id) && state.decisions.len() < DECISIONS_MAX;
        let answer = Step::Answer(from, id);
        if (may_decide || state.decisions.contains_key(&id))
            && !self.is_waiting_for(|step| *step == answer)
        {
            self.append(cx, SlotEntry::Abort(id, from), [answer]);
        }
    }

    pub(super) fn report_decision(&mut self, cx: &mut Context, to: NodeId, id: TransferId) {
        let Some(state) = cx.slot_state() else { return };
        let Some(decision) = state.decisions.get(&id) else { return };
        let is_acquired = matches!(decision, Decision::Acquired(_));
        self.pruned_at = cx.now;
        self.decided_at = cx.now;
        self.askers.retain(|source, _| !cx.table.is_in_shard_of(*source, to));
        peers::send_message(cx, to, TransferMessage::Decided { id, target: state.id, is_acquired });
    }

    /// Discards the decisions about the transfers that a source has closed.
    pub(super) fn on_closed(&mut self, cx: &mut Context, state: &SlotState, lowest: TransferId) {
        if state.decisions.keys().any(|id| id.source == lowest.source && *id < lowest) {
            self.append(cx, SlotEntry::Forget(lowest), []);
        }
    }

    pub(super) fn tick_decisions(&mut self, cx: &mut Context, jobs: &Jobs, state: &SlotState) {
        // Finish the imports that are still acquiring: a new term drops their waiting steps.
        for id in jobs.ids(|job| job.stage == Stage::Acquiring) {
            self.after_barrier(cx, Step::EndImport(id));
        }
        if cx.now.since(self.pruned_at) < PRUNE_INTERVAL {
            return;
        }
        self.pruned_at = cx.now;
        self.askers.retain(|_, since| cx.now.since(*since) < SOURCES_TIMEOUT);
        let mut sources: Vec<_> =
            state.decisions.iter().map(|(id, decision)| (id.source, decision.source())).collect();
        sources.dedup();
        for (source, node) in sources {
            let primary = cx.table.shard_primary(node);
            if let Some(primary) = primary.filter(|node| self.has_slot_log(*node) == Some(true)) {
                peers::send_message(cx, primary, TransferMessage::AskClosed { source });
            }
        }
    }
}

/// What keeps this shard from acknowledging writes, and so from ending an import's snapshot.
pub fn write_problem(cx: &Context) -> Option<String> {
    let problem = cx.member().report.as_ref()?.problem.as_ref()?;
    let lacks_replicas = matches!(problem, Problem::TooFewReplicas { .. } | Problem::Unassigned);
    let applies = problem.blocks_writes() || lacks_replicas;
    (applies && cx.settings.deployment.acks > 0).then(|| problem.reason())
}
