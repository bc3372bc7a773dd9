//! Tests of ADDSLOTS, DELSLOTS and SETSLOT on a shard that keeps its slots in the log.

use super::world::{PLAIN, S, S2, T, T2, World, id, slot};
use crate::base::SlotSet;
use crate::cluster::admin::{AdminError, SetSlot};
use crate::cluster::frame::NodeFlags;
use crate::cluster::migration::JobError;
use crate::cluster::ownership::ByLog;
use crate::cluster::{Admin, Input};

/// Runs SETSLOT for slot 0, and returns the reply if it is due at once.
fn set_slot(
    world: &mut World,
    node: usize,
    action: fn(String) -> SetSlot,
    other: usize,
) -> Option<Result<(), AdminError>> {
    let reply = world.admin(node, &Admin::SetSlot(slot(0), action(id(other).to_string())));
    match world.nodes[node].machine.awaited_command() {
        Some(_) => world.reply(node),
        None => Some(reply),
    }
}

/// Sets slot 0 to IMPORTING on `target` and to MIGRATING on `source`.
fn open(world: &mut World, source: usize, target: usize) {
    assert_eq!(set_slot(world, target, SetSlot::Importing, source), Some(Ok(())));
    assert_eq!(set_slot(world, source, SetSlot::Migrating, target), Some(Ok(())));
}

#[test]
fn added_slot_is_claimed_and_acknowledged_only_after_the_commit() {
    let mut world = World::new();
    world.nodes[S].commits = false;
    world.admin(S, &Admin::AddSlots(vec![slot(500)])).expect("a free slot");
    world.run(1500);
    assert_eq!(world.reply(S), None);
    assert_eq!(world.nodes[T].machine.table().owner_id(slot(500)), None);
    world.nodes[S].commits = true;
    world.run(100);
    assert_eq!((world.reply(S), world.servers(500)), (Some(Ok(())), vec![S]));

    world.nodes[S].commits = false;
    world.admin(S, &Admin::DelSlots(vec![slot(500)])).expect("an owned slot");
    world.run(3100);
    assert_eq!(world.reply(S), Some(Err(JobError::NotCommitted.into())));
}

#[test]
fn successor_claims_a_slot_that_was_added_but_never_announced() {
    let mut world = World::new();
    world.nodes[S].is_isolated = true;
    world.admin(S, &Admin::AddSlots(vec![slot(500)])).expect("a free slot");
    world.fail_over(S, 0);
    world.run(1500);
    assert_eq!(world.servers(500), [S2]);
}

#[test]
fn successors_continue_a_key_by_key_migration() {
    let mut world = World::new();
    open(&mut world, S, T);
    world.fail_over(S, 0);
    world.run(1000);
    world.fail_over(T, 0);
    world.run(1000);
    assert_eq!(world.nodes[S2].machine.table().open().migrating.get(&slot(0)), Some(&id(T2)));
    assert_eq!(world.nodes[T2].machine.table().open().importing.get(&slot(0)), Some(&id(S2)));
    assert_eq!(set_slot(&mut world, T2, SetSlot::Node, T2), Some(Ok(())));
    assert_eq!(world.servers(0), [T2]);
}

#[test]
fn final_setslot_works_in_either_order() {
    for order in [[T, S], [S, T]] {
        let mut world = World::new();
        open(&mut world, S, T);
        for node in order {
            assert_eq!(set_slot(&mut world, node, SetSlot::Node, T), Some(Ok(())));
        }
        assert!(world.servers(0) == [T] && !world.has_dropped(T));
        for node in [S, T] {
            let state = world.nodes[node].machine.slot_state().expect("a slot state");
            assert_eq!(state.held().contains(slot(0)), node == T);
            assert!(state.open.is_empty());
        }
    }
}

#[test]
fn target_does_not_take_a_slot_whose_source_has_keys_or_is_silent() {
    let mut world = World::new();
    open(&mut world, S, T);
    world.nodes[S].keys = 1;
    let refused = JobError::SourceHasKeys(slot(0));
    assert_eq!(set_slot(&mut world, T, SetSlot::Node, T), Some(Err(refused.into())));
    assert_eq!(world.servers(0), [S]);

    world.nodes[S].is_isolated = true;
    assert_eq!(set_slot(&mut world, T, SetSlot::Node, T), None);
    world.run(3100);
    assert_eq!(world.reply(T), Some(Err(JobError::NotReleased(slot(0)).into())));
    assert!(!world.has_dropped(S) && !world.has_dropped(T));
}

#[test]
fn final_setslot_survives_a_failover_of_the_source() {
    let mut world = World::new();
    open(&mut world, S, T);
    world.nodes[S].commits = false;
    assert_eq!(set_slot(&mut world, T, SetSlot::Node, T), None);
    world.fail_over(S, 0);
    world.run(100);
    // The target repeats its request, and the successor releases the slot again.
    world.run(1500);
    assert_eq!((world.reply(T), world.servers(0)), (Some(Ok(())), vec![T]));
}

#[test]
fn slot_moves_key_by_key_to_and_from_a_shard_without_a_slot_log() {
    let mut world = World::new();
    open(&mut world, S, PLAIN);
    // A target without the guarantee serves the slot before the source knows of that, as in Redis.
    world.nodes[S].commits = false;
    assert_eq!(set_slot(&mut world, PLAIN, SetSlot::Node, PLAIN), Some(Ok(())));
    world.nodes[S].commits = true;
    world.run(1000);
    assert!(world.nodes[S].machine.slot_state().is_some_and(|it| !it.held().contains(slot(0))));

    open(&mut world, PLAIN, T);
    world.nodes[PLAIN].commits = false;
    assert_eq!(set_slot(&mut world, T, SetSlot::Node, T), Some(Ok(())));
    world.nodes[PLAIN].commits = true;
    assert_eq!(world.servers(0), [T]);
}

#[test]
fn source_finds_the_successor_of_a_target_that_is_forgotten_at_once() {
    let mut world = World::new();
    open(&mut world, S, T);
    world.run(100);
    // The source's log still names the old target when the source's replica takes over.
    world.nodes[S].is_isolated = true;
    world.fail_over(T, 0);
    world.run(500);
    world.admin(S2, &Admin::Forget(id(T).to_string())).expect("a known node");
    world.fail_over(S, 0);
    world.run(500);
    assert_eq!(world.nodes[S2].machine.table().open().migrating.get(&slot(0)), Some(&id(T2)));
    assert_eq!(world.servers(0), [S2]);
}

#[test]
fn slot_whose_target_shard_is_forgotten_is_reported_until_it_is_closed() {
    let mut world = World::new();
    open(&mut world, S, T);
    for node in [T, T2] {
        world.nodes[node].is_isolated = true;
        world.admin(S, &Admin::Forget(id(node).to_string())).expect("a known node");
    }
    world.run(500);
    assert!(world.servers(0).is_empty());
    assert_eq!(world.ask(S, ByLog::info), "cluster_slots_without_target:0-0\r\n");
    assert_eq!(set_slot(&mut world, S, |_| SetSlot::Stable, S), Some(Ok(())));
    assert!(world.servers(0) == [S] && world.ask(S, ByLog::info).is_empty());
}

#[test]
fn replica_takes_its_open_slots_from_the_log() {
    let mut world = World::new();
    let open_slots = |world: &World| {
        let (source, target) = (world.nodes[S2].machine.table(), world.nodes[T2].machine.table());
        (
            source.open().migrating.get(&slot(0)).copied(),
            target.open().importing.get(&slot(0)).copied(),
        )
    };
    // The replicas get no SETSLOT commands, as after a full sync.
    open(&mut world, S, T);
    [S, T].into_iter().for_each(|primary| world.sync_replica(primary));
    assert_eq!(open_slots(&world), (Some(id(T)), Some(id(S))));
    for primary in [S, T] {
        assert_eq!(set_slot(&mut world, primary, |_| SetSlot::Stable, S), Some(Ok(())));
        world.sync_replica(primary);
    }
    assert_eq!(open_slots(&world), (None, None));
}

#[test]
fn slot_does_not_return_before_its_old_keys_are_deleted() {
    let mut world = World::new();
    world.release(S, T);
    assert!(world.deliver_grant());
    world.nodes[S].keys = 1;
    let refused = Some(Err(JobError::StillDeleting(slot(0)).into()));
    assert_eq!(set_slot(&mut world, S, SetSlot::Importing, T), refused);
    assert_eq!(set_slot(&mut world, S, SetSlot::Node, S), refused);
    world.nodes[S].keys = 0;
    assert_eq!(set_slot(&mut world, S, SetSlot::Importing, T), Some(Ok(())));

    // The keys of an import that was closed do not count as old keys.
    world.nodes[S].keys = 1;
    assert_eq!(set_slot(&mut world, S, |_| SetSlot::Stable, S), Some(Ok(())));
    assert_eq!(set_slot(&mut world, S, SetSlot::Importing, T), Some(Ok(())));
}

#[test]
fn shards_with_one_id_exchange_no_slots_until_a_leader_has_taken_another() {
    let mut world = World::new();
    let shard = |world: &World, node: usize| world.nodes[node].machine.table().me().shard;
    let duplicate = shard(&world, S);
    world.nodes[T].machine.context().table.edit_me().shard = duplicate;
    world.run(1000);
    let refused = Err(JobError::SameShardId.into());
    assert_eq!(world.copy(S, T, 9), refused);
    assert_eq!(set_slot(&mut world, T, SetSlot::Importing, S), Some(refused));

    // A leader that cannot commit may have been replaced.
    [S, T].into_iter().for_each(|node| world.nodes[node].commits = false);
    world.run(3000);
    assert_eq!((shard(&world, S), shard(&world, T)), (duplicate, duplicate));
    world.nodes[T].commits = true;
    world.run(500);
    world.nodes[S].commits = true;
    world.run(500);
    assert!(shard(&world, S) == duplicate && shard(&world, T) != duplicate);
    assert_eq!(shard(&world, T2), shard(&world, T));
    world.release(S, T);
    assert!(world.deliver_grant());
    assert_eq!((world.servers(0), world.servers(10)), (vec![T], vec![S]));
}

#[test]
fn target_with_the_setting_and_no_replica_imports_only_from_a_shard_without_a_slot_log() {
    let mut world = World::with_leaders(&[S]);
    world.nodes[T2].is_isolated = true;
    assert_eq!(world.admin(T, &Admin::Forget(id(T2).to_string())), Ok(()));
    assert_eq!(set_slot(&mut world, T, SetSlot::Importing, S), None);
    world.run(3100);
    assert_eq!(world.reply(T), Some(Err(JobError::NoMemberReplica.into())));
    assert_eq!(set_slot(&mut world, T, SetSlot::Importing, PLAIN), Some(Ok(())));
}

#[test]
fn target_does_not_take_an_imported_slot_that_has_no_owner_in_its_slot_map() {
    let mut world = World::new();
    open(&mut world, S, T);
    // In a failover, the target may learn of the demotion before it learns of the promotion.
    [S, S2].into_iter().for_each(|node| world.nodes[node].is_isolated = true);
    let table = &mut world.nodes[T].machine.context().table;
    table.demote(id(S));
    let demoted = table.edit(id(S));
    demoted.role = NodeFlags::REPLICA;
    demoted.gossip.flags = NodeFlags::empty();
    demoted.primary = Some(id(S2));
    world.run(100);
    assert_eq!(set_slot(&mut world, T, SetSlot::Node, T), None);
    world.run(3100);
    assert_eq!(world.reply(T), Some(Err(JobError::NotReleased(slot(0)).into())));
}

#[test]
fn shard_changes_no_slots_outside_its_log_until_the_end_of_its_group_is_committed() {
    let mut world = World::new();
    world.nodes[T].is_ending = true;
    world.run(100);
    let refused = Err(JobError::NotLeader.into());
    assert_eq!(world.admin(T, &Admin::AddSlots(vec![slot(500)])), refused);
    assert_eq!(set_slot(&mut world, T, SetSlot::Node, T), Some(refused));
    assert_eq!(set_slot(&mut world, T, SetSlot::Importing, S), None);

    // The guarantee does not end after all, so the log decides about the slots again.
    world.nodes[T].is_ending = false;
    world.run(200);
    assert_eq!(world.reply(T), Some(Ok(())));
    assert_eq!(world.nodes[T].machine.table().open().importing.get(&slot(0)), Some(&id(S)));
}

#[test]
fn replica_that_is_loading_stays_a_member_when_its_primary_takes_a_new_shard_id() {
    let mut world = World::new();
    let shard = |world: &World, node: usize| world.nodes[node].machine.table().me().shard;
    world.begin_loading(S2);
    world.nodes[S].machine.context().table.edit_me().shard =
        Some("e".repeat(40).parse().expect("an ID"));
    world.run(1500);
    world.sync_replica(S);
    world.step(S2, Input::Loaded { slots: SlotSet::empty() });
    world.run(100);
    assert!(world.nodes[S2].machine.slot_state().is_some());
    assert_eq!(shard(&world, S2), shard(&world, S));
}
