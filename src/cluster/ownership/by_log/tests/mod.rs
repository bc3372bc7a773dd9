//! Tests of ownership transfers, and of the slot map that follows the log.

mod commands;
mod world;

use self::world::{PLAIN, S, S2, T, T2, World, id, slot};
use crate::base::ConfigEpoch;
use crate::cluster::Admin;
use crate::cluster::admin::SetSlot;
use crate::cluster::frame::TransferMessage;
use crate::cluster::migration::{Command, ExportEvent, JobError, Order, Stage, TargetMessage};
use crate::cluster::ownership::ByLog;
use crate::shard::Term;
use crate::shard::slots::TransferId;

fn is_outside_guarantee(world: &World, node: usize) -> bool {
    world.nodes[node].machine.jobs().iter().all(|job| job.is_outside_guarantee)
}

#[test]
fn transfer_moves_the_slots_and_leaves_no_record() {
    let mut world = World::new();
    world.release(S, T);
    assert!(world.deliver_grant());
    assert_eq!((world.servers(0), world.servers(10)), (vec![T], vec![S]));
    assert_eq!((world.stage(S), world.stage(T)), (Stage::Success, Stage::Success));
    assert!(world.has_dropped(S) && !world.has_dropped(T));
    assert!(!is_outside_guarantee(&world, S) && !is_outside_guarantee(&world, T));
    for node in [S, T] {
        let state = world.nodes[node].machine.slot_state().expect("a slot state");
        assert!(state.releases.is_empty() && state.decisions.is_empty());
    }
}

#[test]
fn source_grants_only_after_its_release_is_committed() {
    let mut world = World::new();
    world.nodes[S].commits = false;
    world.release(S, T);
    world.run(1000);
    assert!(!world.deliver_grant());
    world.fail_over(S, 2); // the new primary lacks the `Release` and the barrier after it
    world.run(500);
    assert_eq!(world.servers(0), [S2]);
}

#[test]
fn successors_neither_release_nor_acquire_the_copy_of_a_predecessor() {
    let mut world = World::new();
    world.copy(S, T, 9).expect("a migration");
    world.fail_over(S, 0);
    world.run(500);
    assert_eq!((world.stage(T), world.servers(0)), (Stage::Failed, vec![S2]));

    let mut world = World::new();
    world.release(S, T);
    world.fail_over(T, 0);
    world.run(1500);
    assert_eq!((world.stage(S), world.servers(0)), (Stage::Failed, vec![S]));
    assert!(!world.has_dropped(S) && world.has_dropped(T2));
}

#[test]
fn source_keeps_its_keys_until_the_acquire_is_committed() {
    let mut world = World::new();
    world.release(S, T);
    let committed = world.nodes[T].entries.len();
    world.nodes[T].commits = false;
    assert!(world.deliver_grant());
    world.run(3000);
    assert!(!world.has_dropped(S) && world.servers(0).is_empty());
    assert_eq!(world.nodes[PLAIN].machine.table().owner_id(slot(0)), Some(id(S)));
    world.fail_over(T, world.nodes[T].entries.len() - committed);
    world.run(1500);
    assert!(!world.has_dropped(S) && world.servers(0) == [S]);
}

#[test]
fn source_waits_for_the_decision_and_a_late_grant_is_refused() {
    let mut world = World::new();
    world.release(S, T);
    world.nodes[T].is_isolated = true;
    world.export_event(ExportEvent::Refused("no entry backs this".to_owned()));
    world.admin(S, &Admin::Migration(Command::Cancel(Vec::new()))).expect("a running export");
    world.run(5000);
    assert_eq!((world.stage(S), world.servers(0)), (Stage::Unsettled, vec![]));
    world.nodes[T].is_isolated = false;
    world.run(4000);
    assert_eq!(world.servers(0), [S]);
    assert!(world.deliver_grant());
    world.run(500);
    assert_eq!((world.stage(T), world.servers(0)), (Stage::Failed, vec![S]));
    assert!(world.has_dropped(T) && !world.has_dropped(S));
}

#[test]
fn slots_do_not_return_before_their_first_transfer_is_closed() {
    let mut world = World::new();
    world.release(S, T);
    world.nodes[S].is_isolated = true;
    assert!(world.deliver_grant());
    world.nodes[S].is_isolated = false;
    world.admin(T, &Admin::BumpEpoch).expect("an epoch");
    world.nodes[T].commits = false; // so the target cannot report its decision
    world.run(1500);
    assert_eq!(world.copy(T, S, 9), Err(JobError::StillHeld(slot(0)).into()));
    assert!(!world.has_dropped(S), "the claim alone deletes nothing");
}

#[test]
fn successor_of_the_source_resolves_an_open_release() {
    for is_acquired in [false, true] {
        let mut world = World::new();
        world.release(S, T);
        world.nodes[S].is_isolated = true;
        assert!(!is_acquired || world.deliver_grant());
        world.fail_over(S, 0);
        world.run(1500);
        assert_eq!(world.servers(0), [if is_acquired { T } else { S2 }]);
        assert_eq!((world.has_dropped(S2), world.has_dropped(T)), (is_acquired, !is_acquired));
        assert_eq!(world.servers(10), [S2]);
    }
}

#[test]
fn successor_of_the_target_claims_what_its_log_has_acquired() {
    let mut world = World::new();
    world.release(S, T);
    world.nodes[S].is_isolated = true;
    world.nodes[T].is_isolated = true;
    world.nodes[T].commits = false;
    assert!(world.deliver_grant());
    world.fail_over(T, 0);
    world.run(500);
    assert_eq!(world.servers(0), [T2]);
    world.nodes[S].is_isolated = false;
    world.run(3000);
    assert!(world.has_dropped(S) && !world.has_dropped(T2) && world.servers(0) == [T2]);
}

#[test]
fn successor_deletes_the_keys_of_a_finished_transfer() {
    let mut world = World::new();
    world.release(S, T);
    assert!(world.deliver_grant());
    world.run(20_000); // longer than a replica remembers the losses of its primary
    world.fail_over(S, 0);
    world.run(200);
    assert!(world.has_dropped(S2) && !world.nodes[S2].dropped.contains(slot(10)));
}

#[test]
fn decision_is_discarded_although_the_first_notice_was_lost() {
    let mut world = World::new();
    world.release(S, T);
    world.nodes[S].commits = false;
    assert!(world.deliver_grant());
    let decisions =
        |world: &World| world.nodes[T].machine.slot_state().map(|it| it.decisions.len());
    world.run(4000);
    assert_eq!(decisions(&world), Some(1), "the source has not committed its finish");
    world.nodes[S].commits = true;
    world.nodes[T].is_isolated = true;
    world.run(200);
    world.nodes[T].is_isolated = false;
    world.run(4000);
    assert_eq!(decisions(&world), Some(0));
}

#[test]
fn operator_takes_slots_back_from_a_lost_target_for_good() {
    let mut world = World::new();
    world.release(S, T);
    world.nodes[T].is_isolated = true;
    world.nodes[T].commits = false;
    assert!(world.deliver_grant());
    world.run(3000);
    world.admin(S, &Admin::Migration(Command::GiveUp(Vec::new()))).expect("an open transfer");
    assert_eq!((world.reply(S), world.servers(0)), (Some(Ok(())), vec![S]));
    world.nodes[T].is_isolated = false;
    world.run(2000);
    world.nodes[T].commits = true;
    world.run(3000);
    assert_eq!(world.servers(0), [S]);
    assert_eq!(world.nodes[T].machine.slot_conflicts().len(), 10);
}

#[test]
fn foreign_claim_deletes_no_key_and_moves_no_node() {
    let mut world = World::new();
    world.nodes[S].commits = false; // or `settle` would find two nodes serving slot 0
    let all: Vec<_> = (0..100).map(slot).collect();
    for command in [Admin::DelSlots(all.clone()), Admin::AddSlots(all.clone()), Admin::BumpEpoch] {
        world.admin(PLAIN, &command).expect("a valid command");
    }
    world.run(2000);
    world.nodes[S].commits = true;
    world.run(3000);
    assert_eq!(world.servers(0), [PLAIN]);
    assert_eq!(world.nodes[S].machine.slot_conflicts().len(), 100);
    assert!(world.nodes[S].machine.table().me().is_primary() && !world.has_dropped(S));
    assert_eq!(world.nodes[S2].machine.table().me().primary, Some(id(S)));

    world.admin(S, &Admin::SetSlot(slot(1), SetSlot::Node(id(S).to_string()))).expect("deferred");
    assert_eq!((world.reply(S), world.servers(1)), (Some(Ok(())), vec![S]));
    let node = SetSlot::Node(id(PLAIN).to_string());
    world.admin(S, &Admin::SetSlot(slot(0), node)).expect("deferred");
    assert!(world.reply(S) == Some(Ok(())) && world.has_dropped(S));
}

#[test]
fn stale_claims_of_a_successor_are_withdrawn() {
    let mut world = World::new();
    world.nodes[S2].is_isolated = true;
    world.release(S, T);
    assert!(world.deliver_grant());
    (0..3).for_each(|_| world.admin(S, &Admin::BumpEpoch).expect("an epoch"));
    world.fail_over(S, 0);
    world.nodes[S2].is_isolated = false;
    world.run(4000);
    assert!(world.servers(0) == [T] && !world.has_dropped(T));
}

#[test]
fn target_waits_until_its_guarantee_has_started() {
    let mut world = World::with_leaders(&[S]);
    let has_asked = |world: &World| {
        let is_request = |order: &Order| {
            matches!(order, Order::SendToSource { message: TargetMessage::RequestPause, .. })
        };
        world.nodes[T].sent.iter().any(is_request)
    };
    world.copy(S, T, 9).expect("a migration");
    world.run(2500);
    assert!(!has_asked(&world) && world.stage(T) == Stage::Failed);
    world.export_event(ExportEvent::Lost("closed".to_owned()));
    world.copy(S, T, 9).expect("a migration");
    world.run(1000);
    assert!(!has_asked(&world));
    world.lead(T, 1);
    world.run(300);
    assert!(has_asked(&world));
}

#[test]
fn each_side_commits_its_own_half_with_a_peer_that_has_no_slot_log() {
    let mut world = World::new();
    world.nodes[S].commits = false;
    world.release(S, PLAIN);
    assert!(!world.deliver_grant());
    world.nodes[S].commits = true;
    world.run(100);
    assert!(world.deliver_grant());
    assert!(world.servers(0) == [PLAIN] && world.has_dropped(S) && is_outside_guarantee(&world, S));
    assert!(world.nodes[S].machine.slot_state().is_some_and(|state| state.releases.is_empty()));

    world.release(PLAIN, T);
    world.nodes[T].commits = false;
    assert!(world.deliver_grant());
    assert_eq!(world.nodes[S].machine.table().owner_id(slot(0)), Some(id(PLAIN)));
    world.nodes[T].commits = true;
    world.run(1500);
    assert!(world.servers(0) == [T] && is_outside_guarantee(&world, T));
    assert!(world.nodes[T].machine.slot_state().is_some_and(|state| state.unconfirmed.is_empty()));
}

#[test]
fn slots_acquired_too_late_return_to_a_source_that_has_no_slot_log() {
    let mut world = World::new();
    world.release(S, PLAIN);
    assert!(world.deliver_grant());
    world.run(100);
    world.release(PLAIN, T);
    world.nodes[T].commits = false;
    assert!(world.deliver_grant());
    world.run(1000);
    world.nodes[T].commits = true;
    world.run(4000);
    assert!(world.servers(0) == [PLAIN] && world.has_dropped(T));
    assert!(world.nodes[T].machine.slot_conflicts().is_empty());
}

#[test]
fn primary_that_restarted_without_its_log_changes_no_slots() {
    let mut world = World::new();
    world.lose_log(S);
    let other = SetSlot::Node(id(T).to_string());
    for command in [
        Admin::AddSlots(vec![slot(500)]),
        Admin::DelSlots(vec![slot(0)]),
        Admin::SetSlot(slot(0), other),
        Admin::SetSlot(slot(100), SetSlot::Node(id(S).to_string())),
    ] {
        assert_eq!(world.admin(S, &command), Err(JobError::NotLeader.into()), "{command:?}");
    }
    world.release(S, T);
    assert!(!world.deliver_grant() && world.stage(S) == Stage::Failed);
}

#[test]
fn target_may_not_dissolve_until_the_source_has_its_decision() {
    let mut world = World::new();
    world.release(S, T);
    world.nodes[S].is_isolated = true;
    world.run(2000);
    assert!(world.ask(T, ByLog::is_needed_by_sources));
    world.nodes[S].is_isolated = false;
    world.run(4000);
    assert!(world.servers(0) == [S] && !world.ask(T, ByLog::is_needed_by_sources));
}

#[test]
fn messages_round_trip() {
    let log = "9".repeat(40).parse().expect("an ID");
    let slot = slot(7);
    let id = TransferId { source: log, term: Term::new(3, id(S)), number: 4 };
    for message in [
        TransferMessage::Ask { id, target: log },
        TransferMessage::Decided { id, target: log, is_acquired: true },
        TransferMessage::Decided { id, target: log, is_acquired: false },
        TransferMessage::AskClosed { source: log },
        TransferMessage::Closed { lowest: id },
        TransferMessage::Request { slot, target: log },
        TransferMessage::Grant { id, target: log, slot, epoch: ConfigEpoch(5) },
        TransferMessage::Unowned { slot },
        TransferMessage::NotEmpty { slot },
    ] {
        assert_eq!(message.to_string().parse(), Ok(message));
        assert!(format!("{message} 1").parse::<TransferMessage>().is_err());
    }
}

#[test]
fn replica_keeps_the_import_for_which_only_its_primary_has_a_job() {
    let mut world = World::new();
    world.copy(S, T, 9).expect("a migration");
    world.nodes[T2].machine.context().table.edit_open().arriving =
        world.nodes[T].machine.table().open().arriving.clone();
    world.admin(PLAIN, &Admin::AddSlots(vec![slot(300)])).expect("a change of the view");
    world.run(1000);
    assert_eq!(world.nodes[T2].machine.table().open().arriving.len(), 1);
}

#[test]
fn source_announces_a_decision_if_its_config_epoch_has_risen_since_the_release() {
    for has_risen in [true, false] {
        let mut world = World::new();
        world.release(S, T);
        if has_risen {
            world.admin(S, &Admin::BumpEpoch).expect("a new epoch");
        }
        let before = world.frames[S][PLAIN];
        assert!(world.deliver_grant());
        assert_eq!(world.frames[S][PLAIN] > before, has_risen);
    }
}
