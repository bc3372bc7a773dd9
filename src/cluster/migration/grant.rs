//! Slots that this node has given away, until it knows what came of that.
//!
//! The grant leaves when it is on the disk. From then on the target may answer writes to the slots,
//! whether this node hears of it or not. So silence proves nothing: they come back only when the
//! target refuses, when it or its successor answers without claiming them though it would have by
//! now, or when an operator gives the target up. Until then they share its fate.

use tracing::warn;

use super::arrival::Arrivals;
use super::{Arrival, Errand, Job, Order, Side, Stage};
use crate::base::{ConfigEpoch, Epoch, JobId, NodeId, Slot, SlotSet};
use crate::cluster::Action;
use crate::cluster::flags::NodeFlags;
use crate::cluster::machine::Machine;
use crate::cluster::node::Node;
use crate::cluster::nodes_conf::ranges;

/// By how much the epoch in which slots are taken back is beyond the highest known: a target that
/// took them, and told nobody, has used the next one after the highest that it knew.
const EPOCHS_BEYOND: u64 = 64;

impl Machine {
    pub(super) fn grant_slots(&mut self, id: JobId) {
        if self.manual.replica.is_some() {
            self.end_job(id, Stage::Failed, "A failover occurred during slot export");
            return;
        }
        let (epoch, now) = (self.table.me().config_epoch, self.now);
        if let Some(job) = self.jobs.get_mut(id) {
            (job.given_in, job.heard) = (epoch, now);
        }
        self.enter_stage(id, Stage::Granted);
        self.hold(Action::Migration(Order::Export(id, Errand::Grant(epoch))));
    }

    /// These actions will not be performed, for want of a disk: slots that they grant stay.
    pub(in crate::cluster) fn withdraw_grants(&mut self, unsaid: &[Action]) {
        for action in unsaid {
            if let Action::Migration(Order::Export(id, Errand::Grant(_))) = action {
                self.end_job(*id, Stage::Failed, "Error saving the cluster node config");
            }
        }
    }

    /// What was given away and nobody has claimed yet.
    pub(super) fn given(&self) -> impl Iterator<Item = &Job> {
        self.jobs.running().filter(|job| job.is_given())
    }

    /// Leaves out of what this node claims what it gave away in an earlier epoch: to claim that in
    /// the present one would beat who has taken it, and cost what was written there.
    pub(in crate::cluster) fn without_given(&self, mut slots: SlotSet) -> SlotSet {
        let epoch = self.table.me().config_epoch;
        for job in self.given().filter(|job| job.given_in < epoch) {
            job.slots.iter().for_each(|slot| slots.remove(slot));
        }
        slots
    }

    /// The slots that this node has given to whom claims them in an epoch: they are gone, whatever
    /// its own epoch is by now.
    pub(in crate::cluster) fn given_to(&self, subject: NodeId, epoch: ConfigEpoch) -> SlotSet {
        let is_taker = |target| subject == target || self.shares_shard(subject, target);
        let given = self.given().filter(|job| job.given_in <= epoch && is_taker(job.target));
        given.flat_map(|job| job.slots.iter()).collect()
    }

    /// What a restart has to know of that.
    pub(in crate::cluster) fn grants(&self) -> Arrivals {
        let grant = |job: &Job| Arrival {
            peer: job.target,
            slots: job.slots.clone(),
            granted: Some(job.given_in),
        };
        self.given().map(|job| (job.id, grant(job))).collect()
    }

    /// After a restart: these slots may be another's.
    pub(in crate::cluster) fn recall_grants(&mut self, grants: Arrivals) {
        for (id, Arrival { peer, slots, granted }) in grants {
            let job = Job::new(id, Side::Export, (self.my_id(), peer), ranges(&slots), self.now);
            let given_in = granted.unwrap_or(job.given_in);
            self.add_job(Job { stage: Stage::Granted, given_in, ..job });
        }
    }

    /// Slots that nobody is known to serve: clients are told so instead of having to wait.
    pub(in crate::cluster) fn unsettled_slots(&self) -> impl Iterator<Item = Slot> {
        self.given().filter(|job| job.stage == Stage::Unsettled).flat_map(|job| job.slots.iter())
    }

    /// Who would claim what a target was granted: itself, or whoever has succeeded it.
    fn claimant(&self, target: NodeId) -> Option<&Node> {
        let node = self.table.get(target)?;
        let is_gone = node.has(NodeFlags::FAIL) && node.slot_count == 0;
        let is_heir = |other: &&Node| other.is_voter() && self.shares_shard(other.id, target);
        let heir = is_gone.then(|| self.table.iter().find(is_heir)).flatten();
        Some(heir.unwrap_or(self.table.primary_of(node)))
    }

    /// Time passed, and nobody has claimed the slots of a job.
    pub(super) fn tend_grant(&mut self, id: JobId) {
        let now = self.now;
        let is_in_touch = !self.is_in_doubt() && now < self.lease();
        let patience = self.settings.job_pause_max.max(self.settings.twice_timeout());
        let Some(job) = self.jobs.get_mut(id) else { return };
        // Who was stopped or cut off meanwhile has missed what was said.
        if !is_in_touch {
            job.heard = now;
        }
        let (target, stage, claimed_by) = (job.target, job.stage, job.heard + patience);
        if now <= claimed_by {
            return;
        }
        match self.claimant(target) {
            None => self.take_back(id),
            Some(node) if node.is_me() || node.vouched_at > claimed_by => self.take_back(id),
            Some(node) if node.ping_sent.is_none() => self.ping(node.id),
            Some(node) if node.has(NodeFlags::FAILING) && stage == Stage::Granted => {
                warn!(job = %id, node = %target, "the target may have taken the slots: nobody \
                    serves them until it is back, or CLUSTER CANCELSLOTMIGRATIONS gives it up");
                self.enter_stage(id, Stage::Unsettled);
                self.pending.view = true;
            }
            Some(_) => {}
        }
    }

    /// Nobody has claimed the slots: they stay, also if the target believes to have them.
    pub(super) fn take_back(&mut self, id: JobId) {
        warn!(job = %id, "the target has not claimed the slots in time: they stay here");
        let highest = self.table.max_epoch(self.current_epoch);
        self.withhold_claims(true);
        self.take_epoch(Epoch(highest.saturating_add(EPOCHS_BEYOND)));
        self.enter_stage(id, Stage::TakingBack);
    }

    /// What this node owns is on the disk: it claims again what it has taken back. Before, whoever
    /// claims what it was given has it.
    pub(in crate::cluster) fn claim_taken_back(&mut self) {
        let is_due = |job: &&Job| job.stage == Stage::TakingBack;
        let due: Vec<JobId> = self.jobs.running().filter(is_due).map(|job| job.id).collect();
        for id in due {
            let message = "The target was granted the slots and did not take them";
            self.end_job(id, Stage::Failed, message);
        }
    }
}
