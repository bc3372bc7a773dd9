//! The target's side of an ownership transfer: `Acquire` or `Abort`, and discarding decisions.
//!
//! An import fails when this node stops being a primary. So the grant of a running import finds the
//! complete copy earlier in this node's log, and a successor can only abort.

use tracing::info;

use super::Step;
use super::message::TransferMessage;
use crate::base::{JobId, Millis, NodeId, SlotSet};
use crate::cluster::flags::NodeFlags;
use crate::cluster::machine::Machine;
use crate::cluster::migration::{Job, Stage};
use crate::shard::slots::{Acquisition, Decision, SlotEntry, SlotState, TransferId};

/// The interval at which the target asks the sources of its decisions whether they are closed.
const PRUNE_INTERVAL: Millis = Millis::from_secs(3);
/// How long a shard without slots stays for sources that may still ask it, before it may dissolve.
const SOURCES_TIMEOUT: Millis = Millis::from_secs(60);
/// The most decisions that questions may create. A source has one open transfer per slot at most.
const DECISIONS_MAX: usize = 16384;
const COMMIT_LATE: &str = "The target's shard took more than half of cluster-node-timeout to \
    commit the slots: check its replicas, then repeat the migration";
const ABORTED: &str = "The transfer was aborted before the target could commit it, after a timeout \
    or failover: repeat the migration";

impl Machine {
    /// Whether this shard may take slots: not while its guarantee is starting, when a failover
    /// could still elect a replica that lacks them.
    pub(in crate::cluster::migration) fn may_take_slots(&self) -> bool {
        let status = &self.transfers.status;
        if status.state.is_some() || status.term.is_some() || self.lacks_slot_state() {
            return self.leading().is_some();
        }
        let can_be_member = |flags: NodeFlags| {
            flags.contains(NodeFlags::SHARD_MESSAGES) && !flags.contains(NodeFlags::NOFAILOVER)
        };
        self.settings.replicas_to_ack == 0
            || status.is_guaranteed
            || !self.table.replicas_of(self.my_id()).any(|node| can_be_member(node.flags))
    }

    /// Whether this node, which keeps no slots in its log, may import a slot key by key. It would
    /// take the slot without asking the source, whose primary may be deposed and lack the latest
    /// keys. So a node with the setting waits for its guarantee if the source could be asked.
    pub(super) fn may_import_from(&self, source: NodeId) -> bool {
        self.may_take_slots()
            && (self.settings.replicas_to_ack == 0
                || self.transfers.status.is_guaranteed
                || self.has_slot_log(source) == Some(false))
    }

    /// Records in the log that keys are about to arrive in these slots.
    pub(in crate::cluster::migration) fn log_import(&mut self, slots: &SlotSet) {
        if self.leading().is_some() && self.manual.replica.is_none() {
            self.append(SlotEntry::Import(slots.clone()), []);
        }
    }

    /// Records that `source` may release slots to this log, and then needs its decision.
    pub(in crate::cluster::migration) fn expect_question(&mut self, source: NodeId) {
        if self.slot_state().is_some() && self.has_slot_log(source) != Some(false) {
            self.transfers.askers.insert(source, self.now);
        }
    }

    /// Whether a source may still ask this log for a decision. If the shard were dissolved, that
    /// source's slots would wait for an operator.
    pub(in crate::cluster) fn is_needed_by_sources(&self) -> bool {
        let is_recent = |at: &Millis| self.now.since(*at) < SOURCES_TIMEOUT;
        self.slot_state().is_some_and(|state| {
            self.transfers.askers.values().any(is_recent)
                || !state.decisions.is_empty() && is_recent(&self.transfers.decided_at)
        })
    }

    /// Appends the entry that takes the granted slots of an import.
    pub(in crate::cluster::migration) fn acquire_import(&mut self, id: JobId) {
        let is_leading = self.leading().is_some();
        let Some(job) = self.jobs.get_mut(id).filter(|_| is_leading) else {
            return self.end_job(id, Stage::Failed, "The shard's log could not acquire the slots");
        };
        (job.is_logged, job.is_outside_guarantee) = (true, job.transfer.is_none());
        let Job { slots, source, transfer, granted_in, .. } = job.clone();
        // A Valkey source sends no epoch.
        let known = self.table.get(source).map(|node| node.config_epoch);
        let epoch =
            known.filter(|_| transfer.is_none()).map_or(granted_in, |it| it.max(granted_in));
        let acquisition = Acquisition { job: Some(id), slots, source, epoch };
        self.enter_stage(id, Stage::Acquiring);
        match transfer {
            Some(transfer) => {
                let steps = [Step::EndImport(id), Step::Answer(source, transfer)];
                self.append(SlotEntry::Acquire(transfer, acquisition), steps);
            }
            None => self.append(SlotEntry::AcquireUnconfirmed(acquisition), [Step::EndImport(id)]),
        }
    }

    /// Claims the slots of an import whose entry is committed. A source without slots in its log
    /// takes them back after a timeout, so its slots are returned if the commit took too long.
    pub(super) fn end_import(&mut self, state: &SlotState, id: JobId) {
        let Some(Job { slots, since, transfer, .. }) = self.jobs.get_mut(id).cloned() else {
            return self.claim_owned(state);
        };
        let is_late = transfer.is_none() && self.now.since(since) > self.settings.half_timeout();
        if is_late || !slots.without(&state.owned).is_empty() {
            return self.end_job(id, Stage::Failed, if is_late { COMMIT_LATE } else { ABORTED });
        }
        self.claim_owned(state);
        let is_claimed = slots.without(&self.table.me().slots).is_empty();
        if is_claimed && self.persisted.has_pending_claim() {
            info!(job = %id, slots = slots.len(), "slot migration: took ownership of the slots");
            self.enter_stage(id, Stage::Granted);
        } else if is_claimed || transfer.is_some() {
            // A missing claim follows when the source has learned of the decision.
            self.end_job(id, Stage::Success, "");
        } else {
            self.end_job(id, Stage::Failed, "The source has taken the slots back");
        }
    }

    /// Ends the imports that wait for a commit, because the guarantee has ended. `state` is the
    /// last state of the log, which may have reported its decisions already.
    pub(super) fn end_acquiring_imports(&mut self, state: &SlotState) {
        let is_primary = self.table.me().is_primary();
        for id in self.acquiring_imports().into_iter().filter(|_| is_primary) {
            self.end_import(state, id);
        }
    }

    fn acquiring_imports(&self) -> Vec<JobId> {
        self.jobs.running().filter(|job| job.stage == Stage::Acquiring).map(|job| job.id).collect()
    }

    /// Handles a source's question for a decision. If there is one already, the `Abort` changes
    /// nothing, and its commit shows that the decision is committed.
    pub(super) fn on_question(&mut self, state: &SlotState, from: NodeId, id: TransferId) {
        let may_decide = state.is_undecided(id) && state.decisions.len() < DECISIONS_MAX;
        let answer = Step::Answer(from, id);
        if (may_decide || state.decisions.contains_key(&id))
            && !self.transfers.is_waiting_for(|step| *step == answer)
        {
            self.append(SlotEntry::Abort(id, from), [answer]);
        }
    }

    pub(super) fn report_decision(&mut self, state: &SlotState, to: NodeId, id: TransferId) {
        let Some(decision) = state.decisions.get(&id) else { return };
        let is_acquired = matches!(decision, Decision::Acquired(_));
        (self.transfers.pruned_at, self.transfers.decided_at) = (self.now, self.now);
        let mut askers = std::mem::take(&mut self.transfers.askers);
        askers.retain(|source, _| !self.is_in_shard_of(*source, to));
        self.transfers.askers = askers;
        self.send_transfer_message(
            to,
            TransferMessage::Decided { id, target: state.id, is_acquired },
        );
    }

    /// Discards the decisions about the transfers that a source has closed.
    pub(super) fn on_closed(&mut self, state: &SlotState, lowest: TransferId) {
        if state.decisions.keys().any(|id| id.source == lowest.source && *id < lowest) {
            self.append(SlotEntry::Forget(lowest), []);
        }
    }

    pub(super) fn tick_decisions(&mut self, state: &SlotState) {
        // An import that was acquiring its slots when this node was elected again.
        for id in self.acquiring_imports() {
            self.after_barrier(Step::EndImport(id));
        }
        if self.now.since(self.transfers.pruned_at) < PRUNE_INTERVAL {
            return;
        }
        self.transfers.pruned_at = self.now;
        self.transfers.askers.retain(|_, since| self.now.since(*since) < SOURCES_TIMEOUT);
        let mut sources: Vec<_> =
            state.decisions.iter().map(|(id, decision)| (id.source, decision.source())).collect();
        sources.dedup();
        for (source, node) in sources {
            let primary = self.shard_primary(node);
            if let Some(primary) = primary.filter(|node| self.has_slot_log(*node) == Some(true)) {
                self.send_transfer_message(primary, TransferMessage::AskClosed { source });
            }
        }
    }
}
