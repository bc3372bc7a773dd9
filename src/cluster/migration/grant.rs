//! Slot grants: the source's rules between granting slots and learning whether the target took
//! them.
//!
//! The source sends the grant only after it has persisted it. From then on the target may
//! acknowledge writes to the slots, whether or not the source learns of its claim, so a timeout
//! alone proves nothing. The source takes the slots back only if the target refuses them, if the
//! target or its promoted replica responds after the deadline without claiming them, or if an
//! operator cancels the migration. Until then the slots are unavailable while the target is.

use tracing::warn;

use super::import_state::ImportStates;
use super::{ExportCommand, ImportState, Job, Order, Side, Stage};
use crate::base::{ConfigEpoch, Epoch, JobId, Millis, NodeId, Slot, SlotSet};
use crate::cluster::Action;
use crate::cluster::flags::NodeFlags;
use crate::cluster::machine::Machine;
use crate::cluster::node::Node;
use crate::cluster::nodes_conf::ranges;

/// How far above the highest known epoch the source takes slots back. A target that took them and
/// could not announce it has used the epoch after the highest one that it knew.
const EPOCHS_BEYOND: u64 = 64;

impl Machine {
    pub(super) fn grant_slots(&mut self, id: JobId) {
        if self.manual.replica.is_some() {
            self.end_job(id, Stage::Failed, "A failover occurred during slot export");
            return;
        }
        if self.slot_state().is_some() || self.lacks_slot_state() {
            return self.release_export(id);
        }
        let (epoch, now) = (self.table.me().config_epoch, self.now);
        if let Some(job) = self.jobs.get_mut(id) {
            (job.granted_in, job.last_received, job.is_outside_guarantee) = (epoch, now, true);
            job.target_log = None;
        }
        self.enter_stage(id, Stage::Granted);
        self.defer_until_saved(Action::Migration(Order::Export(id, ExportCommand::Grant(epoch))));
    }

    /// Fails the exports whose grants are among these actions, which are dropped because
    /// `nodes.conf` could not be saved. The slots stay with this node.
    pub(in crate::cluster) fn withdraw_grants(&mut self, dropped: &[Action]) {
        for action in dropped {
            if let Action::Migration(Order::Export(id, ExportCommand::Grant(_))) = action {
                self.end_job(*id, Stage::Failed, "Error saving the cluster node config");
            }
        }
    }

    /// The exports whose slots are granted but not yet claimed by any node.
    pub(super) fn given(&self) -> impl Iterator<Item = &Job> {
        self.jobs.running().filter(|job| job.is_granted())
    }

    /// Removes from this node's claim the slots that it granted in an earlier config epoch. A claim
    /// in the current epoch would override the target's, and lose the writes served there.
    pub(in crate::cluster) fn without_given(&self, mut slots: SlotSet) -> SlotSet {
        let epoch = self.table.me().config_epoch;
        for job in self.given().filter(|job| job.granted_in < epoch) {
            job.slots.iter().for_each(|slot| slots.remove(slot));
        }
        self.released_before(epoch).into_iter().fold(slots, |slots, gone| slots.without(gone))
    }

    /// The slots that this node has granted to the shard of `subject`, which claims them in
    /// `epoch`. That claim wins, whatever this node's own config epoch is by now.
    pub(in crate::cluster) fn given_to(&self, subject: NodeId, epoch: ConfigEpoch) -> SlotSet {
        let is_taker = |target| subject == target || self.shares_shard(subject, target);
        let given = self.given().filter(|job| job.granted_in <= epoch && is_taker(job.target));
        given.flat_map(|job| job.slots.iter()).collect()
    }

    /// The unresolved grants, in the form that is persisted. The shard's log has the others.
    pub(in crate::cluster) fn grants(&self) -> ImportStates {
        let grant = |job: &Job| ImportState {
            peer: job.target,
            slots: job.slots.clone(),
            granted: Some(job.granted_in),
        };
        self.given().filter(|job| !job.is_logged).map(|job| (job.id, grant(job))).collect()
    }

    /// Restores the unresolved grants after a restart: another node may own these slots.
    pub(in crate::cluster) fn restore_grants(&mut self, grants: ImportStates) {
        for (id, ImportState { peer, slots, granted }) in grants {
            let job = Job::new(id, Side::Export, (self.my_id(), peer), ranges(&slots), self.now);
            let given_in = granted.unwrap_or(job.granted_in);
            self.add_job(Job { stage: Stage::Granted, granted_in: given_in, ..job });
        }
    }

    /// Granted slots whose target is unreachable. Clients get an error instead of waiting.
    pub(in crate::cluster) fn unsettled_slots(&self) -> impl Iterator<Item = Slot> {
        let jobs = self.given().filter(|job| job.stage == Stage::Unsettled);
        jobs.flat_map(|job| job.slots.iter()).filter(|slot| self.table.me().slots.contains(*slot))
    }

    /// The node that would claim the slots granted to `target`: the target, or its replacement.
    fn claimant(&self, target: NodeId) -> Option<&Node> {
        let node = self.table.get(target)?;
        let is_gone = node.has(NodeFlags::FAIL) && node.slot_count == 0;
        let is_replacement =
            |other: &&Node| other.is_voter() && self.shares_shard(other.id, target);
        let replacement = is_gone.then(|| self.table.iter().find(is_replacement)).flatten();
        Some(replacement.unwrap_or(self.table.primary_of(node)))
    }

    /// How long clients wait for granted slots whose target is silent.
    pub(super) fn grant_timeout(&self) -> Millis {
        self.settings.job_pause_max.max(self.settings.twice_timeout())
    }

    /// Periodic check of an export whose granted slots no node has claimed yet.
    pub(super) fn tick_grant(&mut self, id: JobId) {
        let now = self.now;
        let is_in_touch = !self.is_lease_expired() && now < self.lease();
        let timeout = self.grant_timeout();
        let Some(job) = self.jobs.get_mut(id) else { return };
        // While this node was paused or partitioned it may have missed the claim, so the wait
        // restarts.
        if !is_in_touch {
            job.last_received = now;
        }
        let (target, stage, claimed_by) = (job.target, job.stage, job.last_received + timeout);
        if now <= claimed_by {
            return;
        }
        match self.claimant(target) {
            None => self.take_back(id),
            Some(node) if node.is_me() || node.lease_granted_at > claimed_by => self.take_back(id),
            Some(node) if node.ping_sent.is_none() => self.ping(node.id),
            Some(node) if node.has(NodeFlags::FAILING) && stage == Stage::Granted => {
                warn!(job = %id, node = %target, "migration target unreachable after the grant: \
                    slots are unavailable until it returns or CLUSTER CANCELSLOTMIGRATIONS is run");
                self.enter_stage(id, Stage::Unsettled);
                self.pending.view = true;
            }
            Some(_) => {}
        }
    }

    /// Takes back unclaimed slots, with an epoch that overrides any claim the target has made.
    pub(super) fn take_back(&mut self, id: JobId) {
        warn!(job = %id, "migration target did not claim the slots in time: taking them back");
        self.take_overriding_epoch();
        self.enter_stage(id, Stage::TakingBack);
    }

    pub(super) fn take_overriding_epoch(&mut self) {
        let highest = self.table.max_epoch(self.current_epoch);
        self.defer_claims(true);
        self.take_epoch(Epoch(highest.saturating_add(EPOCHS_BEYOND)));
    }

    /// Called once slot ownership is persisted: this node resumes its claim to the slots that it
    /// took back. Until then, a claim by the target still wins.
    pub(in crate::cluster) fn claim_taken_back(&mut self) {
        let is_due = |job: &&Job| job.stage == Stage::TakingBack;
        let due: Vec<JobId> = self.jobs.running().filter(is_due).map(|job| job.id).collect();
        for id in due {
            let message = "The target was granted the slots and did not take them";
            self.end_job(id, Stage::Failed, message);
        }
    }
}
