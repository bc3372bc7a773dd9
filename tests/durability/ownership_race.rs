//! Races around a change of slot ownership, replayed without sockets in a fixed order.

use std::sync::Arc;
use std::time::Duration;

use redpoll::base::{Millis, Rng, Slot, SlotSet};
use redpoll::commands::{Args, Command, Ctx, Family, Reply, Table, string};
use redpoll::config::Settings;
use redpoll::engine::testing::{Local, show};
use redpoll::keyspace::{Key, LockedSlots};
use redpoll::protocols::{
    self, Action, Admin, AdminContext, ClusterView, Input, LocalKeys, Machine, Output, PausedSlots,
    SlotState, SlotStatus, parse_nodes_conf,
};
use redpoll::spec::{Arity, CmdResult, CommandSpec, Group, Plan};
use redpoll::state::conditions::Condition;

const PEER: &str = "bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb";

/// A node with this role and the slots `own`. Its only peer, `PEER`, has the slots `other`.
fn machine(role: &str, own: &str, other: &str) -> Machine {
    let text = format!(
        "{} 127.0.0.1:1@3 myself,{role} 0 0 1 connected {own}\n\
         {PEER} 127.0.0.1:2@4 master - 0 0 2 connected {other}\n",
        "a".repeat(40)
    );
    let saved = parse_nodes_conf(&text, Millis(1), false).expect("a valid file");
    Machine::new(protocols::Settings::default(), saved, Rng::from_seed(1), Millis(1))
}

fn latest_view(actions: &[Action]) -> ClusterView {
    let latest = actions.iter().rev().find_map(|action| match action {
        Action::ViewChanged(view) => Some(ClusterView::clone(view)),
        _ => None,
    });
    latest.expect("a view")
}

/// The view of a primary whose cluster is up.
fn view(own: &str, other: &str) -> ClusterView {
    let mut machine = machine("master -", own, other);
    let mut actions = Vec::new();
    for now in [1, 2_002] {
        machine.step(Millis(now), Input::Tick, &mut actions);
    }
    latest_view(&actions)
}

/// Does what the control plane does when the target has taken slot 0.
const TRANSFER: Command = Command::new(
    CommandSpec {
        name: "transfer",
        group: Group::Server,
        arity: Arity::Exact(1),
        plan: Plan::Batch,
        ..CommandSpec::BASE
    },
    transfer,
);

fn transfer(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> CmdResult<Reply> {
    let server = cx.server;
    server.cluster.as_ref().expect("a cluster node").store(Arc::new(view("1-16382", "0 16383")));
    server.paused_slots.store(Arc::default());
    server.conditions.set(Condition::SLOTS_PAUSED, false);
    Ok(Reply::Ok)
}

#[test]
fn batch_that_began_during_the_pause_does_not_write_to_a_transferred_slot() {
    let own: Family = &[&TRANSFER];
    let table = Box::leak(Box::new(Table::of(&[string::COMMANDS, own])));
    let mut local = Local::in_cluster(Settings::default(), table, view("0-16382", "16383"));
    local.check("SET {06S} old => +OK");
    let writes = SlotSet::from_iter([Slot::of(b"{06S}")]);
    local.server.paused_slots.store(Arc::new(PausedSlots { writes, ..PausedSlots::default() }));
    local.server.conditions.set(Condition::SLOTS_PAUSED, true);

    let replies = local.feed(b"TRANSFER\r\nSET {06S} new\r\nSET b 1\r\n");
    let replies: Vec<String> = replies.iter().map(show).collect();
    assert_eq!(replies, ["+OK", "-MOVED 0 127.0.0.1:2", "+OK"]);
}

/// Another worker may have answered ASK meanwhile, so the target may have the key.
#[test]
fn request_that_waited_for_its_slot_sees_that_the_slot_is_migrating() {
    let table = Box::leak(Box::new(Table::of(&[string::COMMANDS])));
    let mut local = Local::in_cluster(Settings::default(), table, view("0-16382", "16383"));
    let server = Arc::clone(&local.server);
    let lock = server.keyspace.keyspace_lock();
    std::thread::scope(|scope| {
        let lane = lock.enter(1, false);
        let mut slot = LockedSlots::new(&server.keyspace, 0, Millis(1));
        slot.take_keys(&mut [Key::new(b"{06S}", 0, Slot::of(b"{06S}"))]);
        drop(lane);
        scope.spawn(move || local.check("SET {06S} 1 NX => -ASK 0 127.0.0.1:2"));
        let is_waiting = || lock.try_exclusive(Duration::from_millis(50)).is_none();
        support::eventually("the request waits for its slot", is_waiting);
        let migrating = view(&format!("0-16382 [0->-{PEER}]"), "16383");
        server.cluster.as_ref().expect("a cluster node").store(Arc::new(migrating));
    });
}

struct OneKeyPerSlot;

impl LocalKeys for OneKeyPerSlot {
    fn count_in_slot(&self, _: Slot) -> u64 {
        1
    }

    fn is_empty(&self) -> bool {
        false
    }
}

/// `DropAllKeys` skips the slots in the view's `held` set. It may run before the shard member has
/// handled the reset, so the reset itself must clear that set.
#[test]
fn reset_replica_holds_no_slot_when_its_keys_are_dropped() {
    let mut machine = machine(&format!("slave {PEER}"), "", "0-16383");
    let mut actions = Vec::new();
    let empty = SlotState::new(PEER.parse().expect("an ID"), PEER.parse().expect("an ID"));
    let state = Some(Arc::new(SlotState { owned: Slot::all().collect(), ..empty }));
    let slots = Some(SlotStatus { state, ..SlotStatus::default() });
    let output = Box::new(Output { slots, ..Output::default() });
    machine.step(Millis(2), Input::Member(output), &mut actions);
    assert!(!latest_view(&actions).held.is_empty());

    let cx = AdminContext { keys: &OneKeyPerSlot, tls: false };
    machine.admin(Millis(3), &Admin::Reset { hard: false }, cx, &mut actions).expect("a reset");
    let dropped = actions.iter().position(|action| matches!(action, Action::DropAllKeys));
    assert!(latest_view(&actions[..dropped.expect("the keys are dropped")]).held.is_empty());
}
