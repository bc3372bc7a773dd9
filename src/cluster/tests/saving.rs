//! Tests of persistence: state is saved before it is announced, also when the disk fails or stalls.

use super::*;
use crate::cluster::admin::SetSlot;

impl Stage {
    /// Sends a PING from b, and returns the header of the PONG.
    fn answer(&mut self) -> Header {
        self.actions.clear();
        self.ping_from('b', vec![]);
        self.sent_to('b').pop().expect("a pong").header
    }

    fn syncs(&self) -> usize {
        let is_durable = |action: &&Action| matches!(action, Action::Persist { sync: true, .. });
        self.actions.iter().filter(is_durable).count()
    }
}

#[test]
fn an_epoch_is_passed_on_when_it_is_on_the_disk() {
    let mut stage = Stage::new();
    stage.actions.clear();
    for epoch in 6..20 {
        let header = Header { current_epoch: Epoch(epoch), ..stage.header_of('c') };
        stage.hear(header, heartbeat(HeartbeatKind::Pong, vec![]));
    }
    assert_eq!(stage.machine.current_epoch(), Epoch(19));
    assert_eq!(stage.syncs(), 0, "no message depends on it yet");
    let header = Header { current_epoch: Epoch(6), ..stage.header_of('b') };
    stage.actions.clear();
    stage.hear(header, heartbeat(HeartbeatKind::Ping, vec![]));
    assert_eq!(stage.sent_to('b')[0].header.current_epoch, Epoch(5));
    stage.actions.clear();
    stage.pass(Millis(1000), "bcde");
    assert_eq!(stage.syncs(), 1);
    assert_eq!(stage.answer().current_epoch, Epoch(19));
}

#[test]
fn a_node_that_cannot_save_keeps_running_but_does_not_vote() {
    let mut stage = Stage::new();
    stage.pass(Millis(2500), "cde");
    for reporter in ['c', 'd'] {
        stage.ping_from(reporter, vec![gossip('b', NodeFlags::PRIMARY | NodeFlags::PFAIL)]);
    }
    let votes = |stage: &mut Stage, epoch: u64, is_saved: bool| {
        stage.actions.clear();
        let header = Header { current_epoch: Epoch(epoch), ..stage.header_of('e') };
        stage.disk = if is_saved { Disk::Works } else { Disk::Fails };
        stage.hear(header, Body::AuthRequest);
        stage.disk = Disk::Works;
        stage.sent_to('e').iter().filter(|frame| frame.body == Body::AuthAck).count()
    };
    assert_eq!(votes(&mut stage, 6, false), 0);
    stage.actions.clear();
    let header = stage.header_of('c');
    stage.hear(header, heartbeat(HeartbeatKind::Ping, vec![]));
    let pong = stage.sent_to('c').pop().expect("it still answers");
    assert_eq!(pong.header.current_epoch, Epoch(5), "the persisted epoch");
    stage.actions.clear();
    stage.pass(Millis(1000), "cde");
    assert_eq!(stage.syncs(), 1, "it tries again");
    stage.pass(Millis(2000), "cde");
    assert_eq!(votes(&mut stage, 7, true), 1);
}

#[test]
fn a_claim_that_could_not_be_saved_is_not_announced() {
    let mut stage = Stage::new();
    for disk in [Disk::Fails, Disk::StandsStill] {
        let before = stage.answer();
        stage.disk = disk;
        stage.actions.clear();
        stage.admin(&Admin::BumpEpoch).expect("allowed");
        assert!(stage.saved_durably_first() && stage.machine.awaited_save().is_some());
        let told = stage.answer();
        assert_eq!(told.config_epoch, before.config_epoch);
        assert_eq!((told.current_epoch, told.slots), (before.current_epoch, before.slots));
        // A stale claim to one of this node's slots would normally get an UPDATE with the new
        // epoch.
        let rival = Header { slots: slots(99..200), ..stage.header_of('b') };
        stage.actions.clear();
        stage.hear(rival, heartbeat(HeartbeatKind::Ping, vec![]));
        let sent = stage.sent_to('b');
        assert!(!sent.iter().any(|frame| matches!(frame.body, Body::Update { .. })), "{sent:?}");
        if disk == Disk::Fails {
            stage.disk = Disk::Works;
            stage.pass(Millis(1000), "bcde");
            let told = stage.answer();
            assert_eq!((told.config_epoch, told.current_epoch), (ConfigEpoch(6), Epoch(6)));
            // Give another node the highest epoch, so that the next bump takes a new one.
            let header = Header { current_epoch: Epoch(7), ..stage.header_of('c') };
            stage.hear(header, heartbeat(HeartbeatKind::Pong, vec![]));
            stage.pass(Millis(1100), "bcde");
        }
    }
}

/// A save in progress delays only the messages that depend on it. The next save includes all
/// changes made meanwhile.
#[test]
fn a_stalled_disk_delays_only_votes() {
    let mut stage = Stage::new();
    stage.disk = Disk::StandsStill;
    stage.actions.clear();
    let winner =
        Header { config_epoch: ConfigEpoch(6), slots: slots(90..400), ..stage.header_of('d') };
    stage.hear(winner, heartbeat(HeartbeatKind::Ping, vec![]));
    let views = stage.actions.iter().filter_map(|action| match action {
        Action::ViewChanged(view) => Some(view),
        _ => None,
    });
    let lost = Slot::new(95).expect("a slot");
    assert!(views.last().is_some_and(|view| !view.is_mine(lost)), "clients are redirected");
    assert_eq!(stage.answer().slots, slots(0..90));
    let saves = |stage: &Stage| -> Vec<(u64, bool)> {
        let save = |action: &Action| match action {
            Action::Persist { number, sync, .. } => Some((*number, *sync)),
            _ => None,
        };
        stage.actions.iter().filter_map(save).collect()
    };
    stage.actions.clear();
    let header = Header { message_flags: MessageFlags::FORCE_ACK, ..stage.header_of('e') };
    stage.hear(Header { current_epoch: Epoch(9), ..header }, Body::AuthRequest);
    let voted = |stage: &mut Stage| stage.sent_to('e').iter().any(|it| it.body == Body::AuthAck);
    assert!(!voted(&mut stage) && saves(&stage).is_empty());
    let number = stage.machine.awaited_save().unwrap_or(0);
    assert_eq!(number, 0, "no operator waits");
    stage.step(Input::Saved { number: 2, is_done: true });
    assert_eq!((saves(&stage), voted(&mut stage)), (vec![(3, true)], false));
    stage.step(Input::Saved { number: 3, is_done: true });
    assert!(voted(&mut stage));
}

#[test]
fn consecutive_setslot_commands_share_a_save() {
    let mut stage = Stage::new();
    stage.actions.clear();
    for slot in 150..160 {
        let slot = Slot::new(slot).expect("a slot");
        let import = Admin::SetSlot(slot, SetSlot::Importing("b".repeat(40)));
        stage.admin(&import).expect("it is b's");
    }
    let saves = |stage: &Stage| {
        stage.actions.iter().filter(|action| matches!(action, Action::Persist { .. })).count()
    };
    assert_eq!(saves(&stage), 1, "the first at once");
    stage.now = stage.now + Millis(100);
    stage.step(Input::Tick);
    assert_eq!((saves(&stage), stage.machine.saved_text().matches("-<-").count()), (2, 10));
}
