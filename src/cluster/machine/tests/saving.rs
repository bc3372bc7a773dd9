//! Tests of persistence: state is saved before it is announced, also when the disk fails or stalls.

use super::*;
use crate::cluster::admin::SetSlot;
use crate::cluster::io::Order;

impl Fixture {
    /// Sends a PING from b, and returns the header of the PONG.
    fn answer(&mut self) -> Header {
        self.actions.clear();
        self.ping_from('b', vec![]);
        self.sent_to('b').pop().expect("a pong").header
    }

    /// Whether the latest order among the actions pauses the slot.
    fn pauses(&self, slot: Slot) -> Option<bool> {
        self.actions.iter().rev().find_map(|action| match action {
            Action::Migration(Order::PauseSlots(paused)) => Some(paused.all.contains(slot)),
            _ => None,
        })
    }

    /// Whether the latest view among the actions gives the slot to this node.
    fn routes_here(&self, slot: Slot) -> Option<bool> {
        self.actions.iter().rev().find_map(|action| match action {
            Action::ViewChanged(view) => Some(view.is_mine(slot)),
            _ => None,
        })
    }

    fn syncs(&self) -> usize {
        let is_durable = |action: &&Action| matches!(action, Action::Persist { sync: true, .. });
        self.actions.iter().filter(is_durable).count()
    }
}

#[test]
fn an_epoch_is_passed_on_when_it_is_on_the_disk() {
    let mut fixture = Fixture::new();
    fixture.actions.clear();
    for epoch in 6..20 {
        let header = Header { current_epoch: Epoch(epoch), ..fixture.header_of('c') };
        fixture.receive(header, heartbeat(HeartbeatKind::Pong, vec![]));
    }
    assert_eq!(fixture.machine.current_epoch(), Epoch(19));
    assert_eq!(fixture.syncs(), 0, "no message depends on it yet");
    let header = Header { current_epoch: Epoch(6), ..fixture.header_of('b') };
    fixture.actions.clear();
    fixture.receive(header, heartbeat(HeartbeatKind::Ping, vec![]));
    assert_eq!(fixture.sent_to('b')[0].header.current_epoch, Epoch(5));
    fixture.actions.clear();
    fixture.advance_clock(Millis(1000), "bcde");
    assert_eq!(fixture.syncs(), 1);
    assert_eq!(fixture.answer().current_epoch, Epoch(19));
}

#[test]
fn a_node_that_cannot_save_keeps_running_but_does_not_vote() {
    let mut fixture = Fixture::new();
    fixture.advance_clock(Millis(2500), "cde");
    for reporter in ['c', 'd'] {
        fixture.ping_from(reporter, vec![gossip('b', NodeFlags::PRIMARY | NodeFlags::PFAIL)]);
    }
    let votes = |fixture: &mut Fixture, epoch: u64, is_saved: bool| {
        fixture.actions.clear();
        let header = Header { current_epoch: Epoch(epoch), ..fixture.header_of('e') };
        fixture.disk = if is_saved { Disk::Works } else { Disk::Fails };
        fixture.receive(header, Body::AuthRequest);
        fixture.disk = Disk::Works;
        fixture.sent_to('e').iter().filter(|frame| frame.body == Body::AuthAck).count()
    };
    assert_eq!(votes(&mut fixture, 6, false), 0);
    fixture.actions.clear();
    let header = fixture.header_of('c');
    fixture.receive(header, heartbeat(HeartbeatKind::Ping, vec![]));
    let pong = fixture.sent_to('c').pop().expect("it still answers");
    assert_eq!(pong.header.current_epoch, Epoch(5), "the persisted epoch");
    fixture.actions.clear();
    fixture.advance_clock(Millis(1000), "cde");
    assert_eq!(fixture.syncs(), 1, "it tries again");
    fixture.advance_clock(Millis(2000), "cde");
    assert_eq!(votes(&mut fixture, 7, true), 1);
}

#[test]
fn a_claim_that_could_not_be_saved_is_not_announced() {
    let mut fixture = Fixture::new();
    for disk in [Disk::Fails, Disk::Stalls] {
        let before = fixture.answer();
        fixture.disk = disk;
        fixture.actions.clear();
        fixture.admin(&Admin::BumpEpoch).expect("allowed");
        assert!(fixture.saved_durably_first() && fixture.machine.awaited_save().is_some());
        let reply = fixture.answer();
        assert_eq!(reply.config_epoch, before.config_epoch);
        assert_eq!((reply.current_epoch, reply.slots), (before.current_epoch, before.slots));
        // A stale claim to one of this node's slots would normally get an UPDATE with the new
        // epoch.
        let rival = Header { slots: slots(99..200), ..fixture.header_of('b') };
        fixture.actions.clear();
        fixture.receive(rival, heartbeat(HeartbeatKind::Ping, vec![]));
        let sent = fixture.sent_to('b');
        assert!(!sent.iter().any(|frame| matches!(frame.body, Body::Update { .. })), "{sent:?}");
        if disk == Disk::Fails {
            fixture.disk = Disk::Works;
            fixture.advance_clock(Millis(1000), "bcde");
            let reply = fixture.answer();
            assert_eq!((reply.config_epoch, reply.current_epoch), (ConfigEpoch(6), Epoch(6)));
            // Give another node the highest epoch, so that the next bump takes a new one.
            let header = Header { current_epoch: Epoch(7), ..fixture.header_of('c') };
            fixture.receive(header, heartbeat(HeartbeatKind::Pong, vec![]));
            fixture.advance_clock(Millis(1100), "bcde");
        }
    }
}

/// A save in progress delays only the messages that depend on it. The next save includes all
/// changes made meanwhile.
#[test]
fn a_stalled_disk_delays_only_votes() {
    let mut fixture = Fixture::new();
    fixture.disk = Disk::Stalls;
    fixture.actions.clear();
    let winner =
        Header { config_epoch: ConfigEpoch(6), slots: slots(90..400), ..fixture.header_of('d') };
    fixture.receive(winner, heartbeat(HeartbeatKind::Ping, vec![]));
    let views = fixture.actions.iter().filter_map(|action| match action {
        Action::ViewChanged(view) => Some(view),
        _ => None,
    });
    let lost = Slot::new(95).expect("a slot");
    assert!(views.last().is_some_and(|view| !view.is_mine(lost)), "clients are redirected");
    assert_eq!(fixture.answer().slots, slots(0..90));
    let saves = |fixture: &Fixture| -> Vec<(u64, bool)> {
        let save = |action: &Action| match action {
            Action::Persist { number, sync, .. } => Some((*number, *sync)),
            _ => None,
        };
        fixture.actions.iter().filter_map(save).collect()
    };
    fixture.actions.clear();
    let header = Header { message_flags: MessageFlags::FORCE_ACK, ..fixture.header_of('e') };
    fixture.receive(Header { current_epoch: Epoch(9), ..header }, Body::AuthRequest);
    let voted =
        |fixture: &mut Fixture| fixture.sent_to('e').iter().any(|it| it.body == Body::AuthAck);
    assert!(!voted(&mut fixture) && saves(&fixture).is_empty());
    let number = fixture.machine.awaited_save().unwrap_or(0);
    assert_eq!(number, 0, "no operator waits");
    fixture.step(Input::Saved { number: 2, is_done: true });
    assert_eq!((saves(&fixture), voted(&mut fixture)), (vec![(3, true)], false));
    fixture.step(Input::Saved { number: 3, is_done: true });
    assert!(voted(&mut fixture));
}

#[test]
fn consecutive_setslot_commands_share_a_save() {
    let mut fixture = Fixture::new();
    fixture.actions.clear();
    for slot in 150..160 {
        let slot = Slot::new(slot).expect("a slot");
        let import = Admin::SetSlot(slot, SetSlot::Importing("b".repeat(40)));
        fixture.admin(&import).expect("it is b's");
    }
    let saves = |fixture: &Fixture| {
        fixture.actions.iter().filter(|action| matches!(action, Action::Persist { .. })).count()
    };
    assert_eq!(saves(&fixture), 1, "the first at once");
    fixture.now = fixture.now + Millis(100);
    fixture.step(Input::Tick);
    assert_eq!((saves(&fixture), fixture.machine.saved_text().matches("-<-").count()), (2, 10));
}

#[test]
fn a_new_slot_is_neither_announced_nor_served_before_its_fsync() {
    let ways: [fn(&mut Fixture, Slot); 3] = [
        |it, slot| assert!(it.admin(&Admin::AddSlots(vec![slot])).is_ok()),
        |it, slot| assert!(it.admin(&Admin::SetSlot(slot, SetSlot::Node("a".repeat(40)))).is_ok()),
        |it, slot| it.step(Input::Loaded { slots: SlotSet::from_iter([slot]) }),
    ];
    let slot = Slot::new(5).expect("a slot");
    for gain in ways {
        let mut fixture = Fixture::new();
        fixture.admin(&Admin::DelSlots(vec![slot])).expect("owned");
        fixture.disk = Disk::Stalls;
        fixture.actions.clear();
        gain(&mut fixture, slot);
        let Action::Persist { number, sync: true } = fixture.actions[0] else { panic!("no fsync") };
        assert_eq!(fixture.machine.awaited_save(), None, "no reply waits");
        assert_eq!(fixture.pauses(slot), Some(true));
        assert!(!fixture.answer().slots.contains(slot));

        fixture.actions.clear();
        fixture.step(Input::Saved { number, is_done: true });
        assert_eq!(fixture.pauses(slot), Some(false));
        assert!(fixture.sent_to('c').pop().expect("a broadcast").header.slots.contains(slot));
    }
}

#[test]
fn a_slot_whose_save_has_failed_is_refused_until_the_disk_works() {
    let mut fixture = Fixture::new();
    let slot = Slot::new(5).expect("a slot");
    fixture.disk = Disk::Fails;
    // The slot leaves and returns while an earlier claim, which includes it, is still announced.
    for command in [Admin::BumpEpoch, Admin::DelSlots(vec![slot]), Admin::AddSlots(vec![slot])] {
        fixture.admin(&command).expect("allowed");
    }
    assert_eq!(fixture.routes_here(slot), Some(false));
    assert_ne!(fixture.pauses(slot), Some(true));
    assert!(!fixture.answer().slots.contains(slot));

    fixture.disk = Disk::Works;
    fixture.advance_clock(Millis(1100), "bcde");
    assert_eq!(fixture.routes_here(slot), Some(true));
    assert!(fixture.answer().slots.contains(slot));
}
