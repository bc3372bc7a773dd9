//! Named cases of faults that were fixed, and tests of the enumeration itself.

use super::scenario::{Change, Preset, Scenario};
use super::trial::{Trial, replay};
use crate::cluster::boundaries::violation;
use crate::cluster::world::fleet::{Help, Mishap};

/// The cluster must reach its shape without an operator.
fn recovers(case: &str) {
    assert_eq!(replay(case), None, "{case}");
}

#[test]
fn a_source_takes_back_the_slots_that_it_granted_to_a_lost_shard() {
    recovers("Cache Shrinking; LostShard of actor at migration: Close #1");
}

#[test]
fn a_cache_recovers_from_losing_the_target_of_a_first_slot() {
    recovers("Cache Forming; LostDisk of actor at appended CLUSTER SYNCSLOTS FINISH #1");
    // The target's claim has reached some nodes, but not the source.
    recovers("Cache Growing; LostDisk of actor at appended CLUSTER SYNCSLOTS FINISH #1");
}

#[test]
fn a_new_primary_keeps_no_key_of_a_slot_that_it_lost_during_its_promotion() {
    recovers("Cache Shrinking; ForcedFailover of actor at export: Begin #1");
}

#[test]
fn a_forgotten_heir_does_not_serve_beside_its_successor() {
    recovers("Cache GivingUp; Absence of actor at took GiveUp #1");
}

#[test]
fn a_cache_serves_without_half_of_its_primaries_during_a_migration() {
    recovers("Cache Shrinking; ZoneOutage of actor at export: Grant #1");
}

#[test]
fn a_new_shard_recovers_from_a_power_cut_while_its_guarantee_starts() {
    recovers("Durable Forming; PowerCut of actor at applied starting entry #1");
    recovers("Durable Splitting; PowerCut of actor at applied starting entry #1");
}

#[test]
fn a_replica_rejoins_after_its_drained_shard_was_reset() {
    recovers("Durable Shrinking; ZoneOutage of actor at migration: Close #1");
}

#[test]
fn a_cluster_comes_to_rest_only_after_it_has_reset_a_returning_surplus_replica() {
    recovers("Durable Shrinking; Absence of peer 1 at sent Released #4");
}

#[test]
fn the_loss_of_a_new_shard_that_owes_a_decision_is_reported() {
    let case = "Durable Growing; LostDisk of actor at applied slots acquire #1; \
                LostDisk of actor at migration: PauseSlots #1";
    assert_eq!(replay(case).as_deref(), Some("write quorum lost"));
}

/// A durable cluster of one shard that has begun to grow, and has just met a fault.
fn growing_with(mishap: Mishap) -> Trial {
    let mut trial = Trial::new(Scenario { preset: Preset::Durable, change: Change::Growing });
    let points = trial.next_points().expect("the run has steps");
    let injection = trial.injections(&points[0]).into_iter().find(|it| it.mishap == mishap);
    trial.inject(&injection.expect("every fault is tried"));
    trial
}

#[test]
fn a_fork_runs_as_its_original_does() {
    let original = growing_with(Mishap::Kill);
    let ends = [original.clone(), original].map(|mut trial| {
        while trial.next_points().is_some() {}
        (trial.fleet.world.fingerprint(), trial.fleet.world.plane.clients.history.checked)
    });
    assert_eq!(ends[0], ends[1]);
}

#[test]
fn a_case_whose_step_is_not_reached_fails() {
    let report = violation(|| drop(replay("Durable Forming; Kill of actor at took Found #2")));
    assert!(report.contains("not reached"), "{report}");
}

#[test]
fn an_outage_under_a_tolerated_fault_is_found() {
    let mut trial = growing_with(Mishap::Isolate);
    trial.fleet.suffer(Mishap::SplitShard, 0);
    trial.fleet.suffer(Mishap::SplitShard, 1);
    let report = violation(|| drop(trial.finish()));
    assert!(report.contains("while the fault lasts"), "{report}");
}

#[test]
fn a_cluster_that_is_blocked_after_a_harmless_fault_is_found() {
    let mut trial = growing_with(Mishap::Kill);
    (0..2).for_each(|node| trial.fleet.wipe(node, false));
    let report = violation(|| drop(trial.finish()));
    assert!(report.contains("although no disk is lost"), "{report}");
}

#[test]
fn help_that_the_operator_has_to_repeat_is_found() {
    let mut fleet = Trial::new(Scenario { preset: Preset::Durable, change: Change::Forming }).fleet;
    for help in [Help::StrayKeysDeleted { node: 0 }, Help::EmptyNodeStarted] {
        fleet.record_help(help);
        let report = violation(|| fleet.record_help(help));
        assert!(report.contains("no lasting effect"), "{report}");
    }
}

#[test]
fn old_primary_of_a_drained_shard_returns_after_its_successor_was_reset() {
    recovers("Durable Merging; Absence of actor at export: Stop #1");
}

#[test]
fn paused_replica_needs_no_release_from_a_primary_that_was_reset() {
    recovers("Durable Merging; Pause of peer 3 at full sync: receiving #1");
}

#[test]
fn promoted_replica_gets_the_slots_that_its_primary_took_just_before_it_died() {
    recovers("Cache Growing; ZoneOutage of peer 1 at export: Stop #3");
}

#[test]
fn paused_source_is_reset_after_its_successor_has_finished_the_migration() {
    recovers("Durable Shrinking; Pause of partner at appended slots acquire #1");
}

#[test]
fn member_that_takes_a_former_replica_for_its_successor_returns_to_its_leader() {
    recovers("Durable Splitting; ZoneOutage of actor at migration: PauseSlots #3");
}

#[test]
fn import_that_arrives_during_a_manual_failover_leaves_no_keys_on_the_replica() {
    recovers(
        "Cache Merging; Failover of actor at ordered Migrate #1; \
         LostDisk of coordinator at export: Stop #1",
    );
}

#[test]
fn two_members_elect_a_leader_after_both_the_old_and_the_new_third_are_lost() {
    recovers(
        "Durable Replacing; Failover of actor at full sync: loaded #1; \
         LostDisk of actor at appended slots state #1",
    );
}

#[test]
fn replica_is_not_in_sync_before_it_follows_its_new_primary() {
    // In the first change the node has no link yet, and in the second it still has its old one.
    for (change, has_old_link) in [(Change::Growing, false), (Change::Merging, true)] {
        let mut trial = Trial::new(Scenario { preset: Preset::Durable, change });
        let actor = loop {
            let points = trial.next_points().expect("a node gets a new primary");
            let found = points.iter().find(|point| {
                let store = trial.fleet.world.stored(point.actor);
                point.step.starts_with("new primary") && store.link.is_some() == has_old_link
            });
            if let Some(point) = found {
                break point.actor;
            }
        };
        let mut status = trial.fleet.status(actor);
        assert!(status.local.link_problem.take().is_some());
        let report = violation(|| trial.fleet.check_status(actor, &status));
        assert!(report.contains("a link that it does not have"), "{report}");
    }
}

#[test]
fn epoch_collision_does_not_undo_a_manual_failover() {
    recovers("Cache FailingOver; EpochCollision of primary at sent AuthRequest #1");
}

#[test]
fn loss_of_a_voter_before_it_has_confirmed_a_successor_is_reported() {
    let case = "Classic Replacing; LostDisk of voter 1 at promotion #1";
    assert_eq!(replay(case).as_deref(), Some("most primaries lost"));
}

#[test]
fn successor_of_a_target_claims_no_slots_that_its_primary_has_refused() {
    recovers("Cache Shrinking; Failover of actor at import: RequestPause #1");
    recovers("Cache Shrinking; Failover of partner at export: Grant #1");
}

#[test]
fn primary_that_has_lost_writes_hands_over_without_a_majority_of_the_primaries() {
    let case = "Durable Surviving; Kill of primary at sent MfStart #1";
    assert_eq!(replay(case).as_deref(), Some("all copies lost"));
}
