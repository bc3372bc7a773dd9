//! Selection of the replica to promote.

use std::cmp::Reverse;

use super::context::Context;
use super::group::Group;
use super::info::Role;
use super::instance::{Instance, InstanceId, Kind};
use crate::base::Millis;

/// A replica's INFO, and its reply to a ping, stay valid for this many INFO or ping periods.
const INFO_PERIODS: u64 = 3;
const PING_PERIODS: u64 = 5;
/// A replica is not promoted if its link has been down for more than this many times
/// `down-after-milliseconds`. The limit does not apply with the durability guarantee, where the
/// shard votes exclude replicas that lack data.
const LINK_DOWN_PERIODS: u64 = 10;

/// The best replica to promote: by priority, then by replication offset.
pub(super) fn select_replica(group: &Group, cx: &Context) -> Option<InstanceId> {
    fit_replicas(group, cx).first().copied()
}

/// The replicas that can be promoted, best first.
pub(super) fn fit_replicas(group: &Group, cx: &Context) -> Vec<InstanceId> {
    let fit = group.of_kind(Kind::Replica).filter(|replica| is_fit(group, cx, replica));
    let mut fit: Vec<&Instance> = fit.collect();
    fit.sort_by_cached_key(|replica| {
        let run_id = replica.run_id.as_ref().map(|id| id.to_ascii_lowercase());
        let report = &replica.report;
        let is_last_resort = lacks_the_data(group, cx, replica);
        (is_last_resort, report.priority, Reverse(report.offset), run_id.is_none(), run_id)
    });
    fit.iter().map(|replica| replica.id).collect()
}

/// Whether a replica has never received the group's data: it restarted empty, or it has an
/// unrelated dataset and does not replicate from the primary.
fn lacks_the_data(group: &Group, cx: &Context, replica: &Instance) -> bool {
    let report = &replica.report;
    let primary = group.primary();
    let replicates =
        report.primary.as_ref().is_some_and(|from| cx.names.was_same(from, &primary.address));
    let is_unrelated = primary.report.dataset.replid.is_some()
        && !report.dataset.is_related(&primary.report.dataset);
    (report.dataset.is_empty() && report.offset <= 1) || (is_unrelated && !replicates)
}

fn is_fit(group: &Group, cx: &Context, replica: &Instance) -> bool {
    let now = cx.now;
    let timing = &cx.timing;
    let link = cx.links.get(replica.link);
    let recent = Millis(timing.ping_period.0.saturating_mul(PING_PERIODS));
    let info_life = match group.primary().is_down() {
        true => recent,
        false => Millis(timing.info_period.0.saturating_mul(INFO_PERIODS)),
    };
    let primary_down_for = primary_gone_since(group).map_or(Millis::ZERO, |at| now.since(at));
    let down_after = group.options.down_after.0;
    let link_down_max = primary_down_for + Millis(down_after.saturating_mul(LINK_DOWN_PERIODS));
    let report = &replica.report;
    !replica.is_down()
        && link.is_connected()
        && replica.is_identified(cx)
        && !group.is_foreign(replica)
        && (group.primary().is_down() || !replica.is_alias_of(group.primary()))
        && now.since(link.available) <= recent
        && report.priority != 0
        && report.at.is_some_and(|at| now.since(at) <= info_life)
        && (group.needs_shard_votes || report.link_down_for <= link_down_max)
}

/// Since when the primary has not served as one. A primary that reports the replica role
/// becomes SDOWN only after a delay, during which its replicas already had no primary.
fn primary_gone_since(group: &Group) -> Option<Millis> {
    let primary = group.primary();
    let role_since = (primary.report.role == Role::Replica).then_some(primary.report.role_since);
    primary.down_since.map(|down| role_since.map_or(down, |since| since.min(down)))
}

/// Whether selection should wait, because a reachable replica's INFO is outdated.
pub(super) fn waits_for_reports(group: &Group, cx: &Context) -> bool {
    group.of_kind(Kind::Replica).any(|replica| {
        let is_there = cx.links.get(replica.link).is_open() && !replica.is_down();
        is_there && (group.is_outdated(replica) || !replica.is_identified(cx))
    })
}
