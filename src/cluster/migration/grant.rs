//! Slot grants: the source's rules between granting slots and learning whether the target took
//! them.
//!
//! The source sends the grant only after it has persisted it. From then on the target may
//! acknowledge writes to the slots, whether or not the source learns of its claim, so a timeout
//! alone proves nothing. The source takes the slots back only if the target refuses them, if the
//! target or its promoted replica responds after the deadline without claiming them, or if an
//! operator cancels the migration. Until then the slots stay unavailable.

use tracing::warn;

use crate::base::{JobId, NodeId, Slot};
use crate::cluster::context::Context;
use crate::cluster::failover::Lease;
use crate::cluster::frame::NodeFlags;
use crate::cluster::gossip::Bus;
use crate::cluster::io::{Action, ExportCommand, Order, Stage};
use crate::cluster::jobs::Jobs;
use crate::cluster::ownership::ByLog;
use crate::cluster::ownership::slot_map::{self, Announce, ClaimEpoch};
use crate::cluster::topology::Node;

pub(super) fn grant_slots(cx: &mut Context, jobs: &mut Jobs, log: &mut ByLog, id: JobId) {
    if cx.is_stepping_down() {
        log.fail_job(cx, jobs, id, "A failover occurred during slot export");
        return;
    }
    if log.decides(cx) {
        return log.release_export(cx, jobs, id);
    }
    let epoch = cx.table.me().config_epoch;
    let now = cx.now;
    if let Some(job) = jobs.get_mut(id) {
        job.granted_in = epoch;
        job.last_received = now;
        job.is_outside_guarantee = true;
        job.target_log = None;
    }
    jobs.enter_stage(cx, id, Stage::Granted);
    cx.defer_until_saved(Action::Migration(Order::Export(id, ExportCommand::Grant(epoch))));
}

/// Fails the exports whose grants are among these actions, which are dropped because
/// `nodes.conf` could not be saved. The slots stay with this node.
pub fn withdraw_grants(cx: &mut Context, jobs: &mut Jobs, log: &mut ByLog, dropped: &[Action]) {
    for action in dropped {
        if let Action::Migration(Order::Export(id, ExportCommand::Grant(_))) = action {
            log.fail_job(cx, jobs, *id, "Error saving the cluster node config");
        }
    }
}

/// Granted slots whose target is unreachable. Clients get an error instead of waiting.
pub fn unsettled_slots(cx: &Context, jobs: &Jobs) -> impl Iterator<Item = Slot> {
    let jobs = jobs.given().filter(|job| job.stage == Stage::Unsettled);
    jobs.flat_map(|job| job.slots.iter()).filter(|slot| cx.table.me().slots.contains(*slot))
}

/// The node that would claim the slots granted to `target`: the target, or its replacement.
fn claimant(cx: &Context, target: NodeId) -> Option<&Node> {
    let node = cx.table.get(target)?;
    let is_gone = node.has(NodeFlags::FAIL) && node.slot_count == 0;
    let is_replacement =
        |other: &&Node| other.is_voter() && cx.table.shares_shard(other.id, target);
    let replacement = is_gone.then(|| cx.table.iter().find(is_replacement)).flatten();
    Some(replacement.unwrap_or(cx.table.primary_of(node)))
}

/// Periodic check of an export whose granted slots no node has claimed yet.
pub(super) fn tick(cx: &mut Context, bus: &mut Bus, jobs: &mut Jobs, lease: &Lease, id: JobId) {
    let now = cx.now;
    let is_in_touch = !lease.is_expired() && now < lease.until();
    let timeout = cx.settings.grant_timeout();
    let Some(job) = jobs.get_mut(id) else { return };
    // While this node was paused or partitioned it may have missed the claim, so the wait
    // restarts.
    if !is_in_touch {
        job.last_received = now;
    }
    let target = job.target;
    let stage = job.stage;
    let claimed_by = job.last_received + timeout;
    if now <= claimed_by {
        return;
    }
    match claimant(cx, target) {
        None => take_back(cx, jobs, id),
        Some(node) if node.is_me() || node.gossip.lease_granted_at > claimed_by => {
            take_back(cx, jobs, id)
        }
        Some(node) if node.gossip.ping_sent.is_none() => bus.ping(cx, node.id),
        Some(node) if node.has(NodeFlags::FAILING) && stage == Stage::Granted => {
            warn!(job = %id, node = %target, "migration target unreachable after the grant: \
                    slots are unavailable until it returns or CLUSTER CANCELSLOTMIGRATIONS is run");
            jobs.enter_stage(cx, id, Stage::Unsettled);
            cx.refresh_view();
        }
        Some(_) => {}
    }
}

/// Takes back unclaimed slots, with an epoch that overrides any claim the target has made.
pub(super) fn take_back(cx: &mut Context, jobs: &mut Jobs, id: JobId) {
    warn!(job = %id, "migration target did not claim the slots in time: taking them back");
    slot_map::renew_claim(cx, ClaimEpoch::Overriding, Announce::Broadcast);
    jobs.enter_stage(cx, id, Stage::TakingBack);
}

/// Called once slot ownership is persisted: this node resumes its claim to the slots that it
/// took back. Until then, a claim by the target still wins.
pub fn claim_taken_back(cx: &mut Context, jobs: &mut Jobs, log: &mut ByLog) {
    for id in jobs.ids(|job| job.stage == Stage::TakingBack) {
        let message = "The target was granted the slots and did not take them";
        log.fail_job(cx, jobs, id, message);
    }
}
