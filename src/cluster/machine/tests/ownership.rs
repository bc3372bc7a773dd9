//! Tests of slot ownership: claims, config epochs and lost slots.

use std::assert_matches;

use super::*;
use crate::base::epoch::ceiling;

/// `peer` claims these slots in that epoch.
fn claim(fixture: &mut Fixture, peer: char, epoch: u64, claimed: SlotSet) {
    let header = Header {
        config_epoch: ConfigEpoch(epoch),
        current_epoch: Epoch(epoch).max(fixture.machine.current_epoch()),
        slots: claimed,
        primary: None,
        ..fixture.header_of(peer)
    };
    fixture.receive(header, heartbeat(HeartbeatKind::Ping, vec![]));
}

fn updates(fixture: &mut Fixture, peer: char) -> Vec<(NodeId, ConfigEpoch)> {
    let sent = fixture.sent_to(peer).into_iter().filter_map(|frame| match frame.body {
        Body::Update { node, config_epoch, .. } => Some((node, config_epoch)),
        _ => None,
    });
    sent.collect()
}

#[test]
fn the_higher_epoch_wins_a_slot_and_an_equal_one_does_not() {
    let mut fixture = Fixture::new();
    claim(&mut fixture, 'c', 2, slots(100..300)); // c's known epoch is 3, and b's is 2
    assert_eq!(fixture.owner(150), Some(id('b')), "an equal epoch moves nothing");
    claim(&mut fixture, 'c', 3, slots(100..300));
    assert_eq!(fixture.owner(150), Some(id('c')));
    assert_eq!(fixture.node(id('b')).map(|node| node.slot_count), Some(0));
}

#[test]
fn any_claim_wins_unassigned_and_abandoned_slots() {
    let mut fixture = Fixture::new();
    claim(&mut fixture, 'b', 2, slots(100..150));
    assert_eq!(fixture.owner(170), Some(id('b')), "unclaimed, but no other node claims it");
    claim(&mut fixture, 'e', 1, slots(170..171));
    assert_eq!(fixture.owner(170), Some(id('e')));
    claim(&mut fixture, 'd', 4, slots(300..401));
    assert_eq!(fixture.owner(400), Some(id('d')));
}

#[test]
fn lost_slots_are_saved_published_and_dropped_in_that_order() {
    let mut fixture = Fixture::new();
    fixture.actions.clear();
    claim(&mut fixture, 'd', 6, slots(90..110));
    let order: Vec<&str> = fixture
        .actions
        .iter()
        .map(|action| match action {
            Action::Persist { .. } => "persist",
            Action::ViewChanged(_) => "view",
            Action::DropSlotKeys(lost) => {
                assert_eq!(*lost, slots(90..100), "b's slots are not ours to drop");
                "drop"
            }
            _ => "other",
        })
        .filter(|name| *name != "other")
        .collect();
    assert_eq!(order, ["persist", "view", "drop"]);
}

#[test]
fn the_source_of_an_importing_slot_is_its_current_owner() {
    let mut fixture = Fixture::new();
    let slot = Slot::new(150).expect("a slot");
    fixture.machine.cx.table.edit_open().importing.insert(slot, id('b'));
    claim(&mut fixture, 'c', 1, slots(100..300));
    assert_eq!(fixture.owner(150), Some(id('b')), "an older claim");
    assert_eq!(fixture.machine.cx.table.open().importing[&slot], id('b'));
    claim(&mut fixture, 'c', 9, slots(100..300));
    assert_eq!(fixture.owner(150), Some(id('c')));
    assert_eq!(fixture.owner(151), Some(id('c')));
    assert_eq!(fixture.machine.cx.table.open().importing[&slot], id('c'));
}

#[test]
fn a_primary_that_lost_its_last_slot_becomes_a_replica() {
    let mut fixture = Fixture::new();
    claim(&mut fixture, 'd', 6, slots(0..100));
    let me = fixture.machine.table().me();
    assert_eq!(me.primary, Some(id('d')));
    let follows = |action: &Action| {
        matches!(action, Action::ReplicateFrom { node, port: 6379, .. }
                if *node == id('d'))
    };
    assert!(fixture.actions.iter().any(follows));
    let drops = |action: &Action| matches!(action, Action::DropSlotKeys(_));
    assert!(!fixture.actions.iter().any(drops));
}

#[test]
fn a_stale_claim_is_answered_with_an_update() {
    let mut fixture = Fixture::new();
    fixture.actions.clear();
    claim(&mut fixture, 'b', 2, slots(100..301));
    assert_eq!(updates(&mut fixture, 'b'), [(id('c'), ConfigEpoch(3))], "the first winner alone");
    assert_eq!(fixture.owner(200), Some(id('c')));
    fixture.actions.clear();
    claim(&mut fixture, 'd', 4, slots(200..400));
    assert_eq!(updates(&mut fixture, 'd'), [], "it has won");
}

#[test]
fn an_update_is_accepted_only_if_it_is_newer_and_about_another_node() {
    let mut fixture = Fixture::new();
    let mut send_update = |node, epoch, claimed| {
        let body =
            Body::Update { config_epoch: ConfigEpoch(epoch), node: id(node), slots: claimed };
        let header = fixture.header_of('d');
        fixture.receive(header, body);
    };
    send_update('c', 3, slots(0..10));
    send_update('a', 9, slots(0..400));
    send_update('f', 9, slots(0..400));
    send_update('e', 7, slots(100..200));
    assert_eq!(fixture.owner(5), Some(id('a')));
    assert_eq!(fixture.owner(150), Some(id('e')), "it has been elected meanwhile");
    assert!(fixture.node(id('e')).is_some_and(Node::is_primary));
    assert_eq!(fixture.machine.table().me().config_epoch, ConfigEpoch(1));
    assert!(fixture.machine.current_epoch() >= Epoch(7));
}

#[test]
fn the_lower_id_takes_a_new_epoch_in_a_collision() {
    let mut fixture = Fixture::new();
    fixture.actions.clear();
    claim(&mut fixture, 'b', 1, slots(100..200));
    assert_eq!(fixture.machine.table().me().config_epoch, ConfigEpoch(6), "a is smaller than b");
    assert!(fixture.saved_durably_first());

    let mut larger =
        Fixture::with(&NODES.replace("{a}", "{f}").replace("{b}", "{a}"), Settings::default());
    let before = larger.machine.table().me().config_epoch;
    larger.connect(id('a'));
    let header = Header { config_epoch: before, ..larger.header_of('a') };
    larger.receive(header, heartbeat(HeartbeatKind::Ping, vec![]));
    assert_eq!(larger.machine.table().me().config_epoch, before, "the other one moves");
}

#[test]
fn roles_are_taken_from_each_nodes_own_header() {
    let mut fixture = Fixture::new();
    let header = Header { primary: Some(id('c')), ..fixture.header_of('b') };
    fixture.receive(header, heartbeat(HeartbeatKind::Ping, vec![]));
    let b = fixture.node(id('b')).expect("known");
    assert_eq!((b.is_replica(), b.primary, b.slot_count), (true, Some(id('c')), 0));
    assert_eq!(fixture.owner(150), None);
    assert!(fixture.has('c', NodeFlags::MIGRATE_TO));

    claim(&mut fixture, 'e', 6, slots(100..200));
    let e = fixture.node(id('e')).expect("known");
    assert_eq!((e.is_primary(), e.primary, e.slot_count), (true, None, 100));
}

#[test]
fn a_replica_of_a_replica_switches_to_the_primary() {
    let settings = Settings::default();
    let mut fixture = Fixture::with(
        &NODES.replace("myself,master - 0 0 1 connected 0-99", "myself,slave {b} 0 0 0 c"),
        settings,
    );
    let header = Header { primary: Some(id('c')), ..fixture.header_of('b') };
    fixture.receive(header, heartbeat(HeartbeatKind::Ping, vec![]));
    assert_eq!(fixture.machine.table().me().primary, Some(id('c')));

    // If this node's primary claims to replicate this node, this node does not replicate itself.
    let header = Header { primary: Some(id('a')), ..fixture.header_of('c') };
    fixture.receive(header, heartbeat(HeartbeatKind::Ping, vec![]));
    assert_eq!(fixture.machine.table().me().primary, Some(id('c')));
}

#[test]
fn any_known_node_can_raise_the_current_epoch_but_not_lower_it() {
    let mut fixture = Fixture::new();
    fixture.actions.clear();
    let header = Header { current_epoch: Epoch(50), ..fixture.header_of('e') };
    fixture.receive(header, heartbeat(HeartbeatKind::Pong, vec![]));
    assert_eq!(fixture.machine.current_epoch(), Epoch(50));
    assert_matches!(fixture.actions[0], Action::Persist { .. });
    let header = Header { current_epoch: Epoch(40), ..fixture.header_of('e') };
    fixture.receive(header, heartbeat(HeartbeatKind::Pong, vec![]));
    assert_eq!(fixture.machine.current_epoch(), Epoch(50));
}

/// A peer that sends the highest accepted epoch cannot exhaust the epochs for the other nodes.
#[test]
fn there_is_always_a_next_epoch() {
    let mut fixture = Fixture::new();
    for _ in 0..3 {
        fixture.now = fixture.now + Millis(10);
        let highest = ceiling(0, fixture.now);
        let send_epoch = |epoch: u64, fixture: &mut Fixture| {
            let header = Header { current_epoch: Epoch(epoch), ..fixture.header_of('e') };
            fixture.receive(header, heartbeat(HeartbeatKind::Pong, vec![]));
            fixture.machine.current_epoch().0
        };
        let before = fixture.machine.current_epoch().0;
        assert_eq!(send_epoch(highest + 1, &mut fixture), before, "above the ceiling");
        assert_eq!(send_epoch(highest, &mut fixture), highest);
        assert_eq!(
            send_epoch(highest + 1, &mut fixture),
            highest,
            "messages do not raise the ceiling"
        );
        fixture.now = fixture.now + Millis(1);
        assert_eq!(send_epoch(highest + 1, &mut fixture), highest + 1, "time does");
        // In a config epoch collision, the node with the lower ID takes the next epoch.
        let mine = fixture.machine.table().me().config_epoch;
        let header = Header { config_epoch: mine, ..fixture.header_of('c') };
        fixture.actions.clear();
        fixture.receive(header, heartbeat(HeartbeatKind::Ping, vec![]));
        assert_eq!(fixture.machine.table().me().config_epoch, ConfigEpoch(highest + 2));
        for frame in fixture.actions.iter().filter_map(|action| match action {
            Action::Send { frame, .. } => Some(frame),
            _ => None,
        }) {
            Frame::decode(frame).expect("peers can read it");
        }
        let saved = nodes_conf::parse(&fixture.machine.saved_text(), fixture.now, false);
        assert_eq!(saved.expect("it can be read").expect("a node").current_epoch.0, highest + 2);
    }
}

/// The epoch ceiling also applies to UPDATE messages and to slot claims.
#[test]
fn claims_with_implausible_epochs_are_ignored() {
    let mut fixture = Fixture::new();
    let wild = ConfigEpoch(1 << 62);
    claim(&mut fixture, 'b', wild.0, slots(0..100));
    let body = Body::Update { config_epoch: wild, node: id('c'), slots: slots(0..100) };
    fixture.receive(fixture.header_of('b'), body);
    assert_eq!(fixture.owner(50), Some(id('a')));
    assert_eq!(fixture.machine.current_epoch(), Epoch(5));
}

#[test]
fn keys_found_after_loading_decide_about_unowned_slots() {
    let mut fixture = Fixture::new();
    fixture
        .step(Input::Loaded { slots: [5, 150, 500].into_iter().filter_map(Slot::new).collect() });
    assert_eq!(fixture.owner(500), Some(id('a')));
    assert_eq!(fixture.owner(150), Some(id('b')));
    let importing: Vec<_> = fixture.machine.table().open().importing.iter().collect();
    assert_eq!(importing, [(&Slot::new(150).expect("a slot"), &id('b'))]);
}

/// The node gave the slot away, and was killed before it had deleted the keys.
#[test]
fn keys_of_a_slot_lost_during_loading_are_deleted() {
    let mut fixture = Fixture::new();
    claim(&mut fixture, 'b', 9, slots(50..200));
    fixture.actions.clear();
    fixture.step(Input::Loaded { slots: slots(60..61) });
    assert!(fixture.machine.table().open().importing.is_empty());
    let is_drop =
        |action: &Action| matches!(action, Action::DropSlotKeys(lost) if *lost == slots(60..61));
    assert!(fixture.actions.iter().any(is_drop));
}

#[test]
fn a_node_resumes_from_any_epoch_in_its_file() {
    for epoch in [1 << 48, 1 << 62, i64::MAX as u64, u64::MAX] {
        let text = NODES.replace("currentEpoch 5", &format!("currentEpoch {epoch}"));
        let mut fixture = Fixture::with(&text, Settings::default());
        assert!(fixture.admin(&Admin::BumpEpoch).is_ok());
        claim(&mut fixture, 'c', epoch.saturating_add(2), slots(100..300));
        assert_eq!(fixture.owner(150), Some(id('c')), "{epoch}");
        let saved = nodes_conf::parse(&fixture.machine.saved_text(), fixture.now, false);
        assert_eq!(
            saved.expect("it loads").expect("a node").current_epoch.0,
            epoch.saturating_add(2)
        );
    }
}

#[test]
fn a_stale_candidate_learns_of_moved_slots_before_its_primary_s_epoch() {
    let mut fixture = Fixture::new();
    let stale = Header { message_flags: MessageFlags::FORCE_ACK, ..fixture.header_of('e') };
    claim(&mut fixture, 'c', 6, slots(199..300));
    claim(&mut fixture, 'b', 7, slots(100..199));
    for (claimed, owner, epoch) in [(100..200, 'c', 6), (100..199, 'b', 7)] {
        fixture.actions.clear();
        let request = Header { current_epoch: Epoch(8), slots: slots(claimed), ..stale.clone() };
        fixture.receive(request, Body::AuthRequest);
        assert_eq!(updates(&mut fixture, 'e'), [(id(owner), ConfigEpoch(epoch))]);
        assert!(fixture.sent_to('e').iter().all(|frame| frame.body != Body::AuthAck));
    }
}
