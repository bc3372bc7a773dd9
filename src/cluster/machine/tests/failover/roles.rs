//! Tests of replicas' shard IDs and flags, and of a primary's silence while it loads.

use super::*;
use crate::base::ReplId;

/// The machine and e replicate b, whose shard ID is unknown.
fn siblings() -> Fixture {
    let text = "\
        {a} 10.0.0.1:6379@16379,,shard-id={d} myself,slave {b} 0 0 0 connected\n\
        {b} 10.0.0.2:6379@16379 master - 0 0 2 connected 100-199\n\
        {c} 10.0.0.3:6379@16379 master - 0 0 3 connected 200-299\n\
        {e} 10.0.0.5:6379@16379,,shard-id={f} slave {b} 0 0 2 connected\n\
        vars currentEpoch 5 lastVoteEpoch 0\n";
    Fixture::with(text, Settings::default())
}

/// A heartbeat that carries the shard ID extension if `shard` is given.
fn news(kind: HeartbeatKind, shard: Option<ReplId>) -> Body {
    let extensions = shard.map(Extension::ShardId).into_iter().collect();
    Body::Heartbeat(Heartbeat { kind, gossip: vec![], extensions })
}

fn shard_ids_sent(fixture: &mut Fixture, peer: char) -> Vec<ReplId> {
    let sent = fixture.sent_to(peer).into_iter().filter_map(|frame| match frame.body {
        Body::Heartbeat(heartbeat) => Some(heartbeat.extensions),
        _ => None,
    });
    let shard = |extension| match extension {
        Extension::ShardId(id) => Some(id),
        _ => None,
    };
    sent.flatten().filter_map(shard).collect()
}

#[test]
fn a_replica_sends_its_primarys_shard_id_or_none() {
    let mut fixture = siblings();
    let shard: ReplId = "9".repeat(40).parse().expect("an id");
    let extended = |fixture: &Fixture, peer| Header {
        message_flags: MessageFlags::EXT_DATA,
        ..fixture.header_of(peer)
    };
    let header = extended(&fixture, 'c');
    fixture.receive(header.clone(), news(HeartbeatKind::Ping, None));
    fixture.actions.clear();
    fixture.receive(header.clone(), news(HeartbeatKind::Ping, None));
    assert!(shard_ids_sent(&mut fixture, 'c').is_empty(), "its shard ID is not its primary's");

    let primary = extended(&fixture, 'b');
    fixture.receive(primary, news(HeartbeatKind::Ping, Some(shard)));
    for node in ['a', 'b', 'e'] {
        assert_eq!(fixture.node(id(node)).and_then(|node| node.shard), Some(shard), "{node}");
    }
    fixture.actions.clear();
    fixture.receive(header, news(HeartbeatKind::Ping, None));
    assert_eq!(shard_ids_sent(&mut fixture, 'c'), [shard]);
}

#[test]
fn loading_nodes_conf_restores_the_replica_migration_targets() {
    let fixture = siblings();
    assert!(fixture.has('b', NodeFlags::MIGRATE_TO) && fixture.has('c', NodeFlags::MIGRATE_TO));
    let no_replicas = Fixture::with(&MINE.replace("slave {a}", "slave -"), Settings::default());
    assert!(!no_replicas.has('a', NodeFlags::MIGRATE_TO));
}

#[test]
fn a_primary_with_a_replica_is_silent_while_it_loads_but_votes() {
    let mut fixture = Fixture::with(MINE, Settings::default());
    fixture.advance_clock(Millis(10_000), "bc");
    fixture.ping_from('c', vec![]);
    let sends = |action: &Action| matches!(action, Action::Send { .. });
    assert!(!fixture.actions.iter().any(sends));
    let header = Header { current_epoch: Epoch(9), ..fixture.header_of('b') };
    fixture.receive(header, Body::AuthRequest);
    assert_eq!(fixture.sent_to('b').len(), 1, "its vote");

    fixture.actions.clear();
    fixture.step(Input::Loaded { slots: slots(0..1) });
    for peer in ['b', 'c'] {
        let kinds: Vec<u16> =
            fixture.sent_to(peer).iter().map(|frame| frame.body.wire_type()).collect();
        assert!(kinds.contains(&0) && kinds.contains(&1), "a PING, and the pending PONG");
    }
}

#[test]
fn a_primary_without_replicas_answers_pings_while_it_loads() {
    let mut fixture = Fixture::with(&MINE.replace("slave {a}", "slave {c}"), Settings::default());
    fixture.actions.clear();
    fixture.ping_from('c', vec![]);
    assert_eq!(fixture.sent_to('c').len(), 1);
}

/// Promotes e, and returns a header from before its promotion.
fn promote_sibling(fixture: &mut Fixture) -> Header {
    let stale = fixture.header_of('e');
    let config_epoch = ConfigEpoch(6);
    let flags = NodeFlags::PRIMARY | NodeFlags::MYSELF;
    let claim = Header { primary: None, flags, config_epoch, ..stale.clone() };
    fixture.receive(claim, news(HeartbeatKind::Ping, None));
    stale
}

#[test]
fn header_from_before_a_promotion_is_ignored_after_the_claim() {
    for old_primary in ["has failed", "is a replica", "has not been heard"] {
        let mut fixture = siblings();
        if old_primary == "has failed" {
            fixture.receive(fixture.header_of('c'), Body::Fail(id('b')));
        }
        let stale = promote_sibling(&mut fixture);
        if old_primary == "is a replica" {
            let primary = Some(id('e'));
            let flags = NodeFlags::REPLICA | NodeFlags::MYSELF;
            let demoted = Header { primary, flags, ..fixture.header_of('b') };
            fixture.receive(demoted, news(HeartbeatKind::Ping, None));
        }
        fixture.receive(stale, news(HeartbeatKind::Ping, None));
        assert_eq!(fixture.owner(100), Some(id('e')), "the old primary {old_primary}");
        assert_eq!(fixture.machine.table().me().primary, Some(id('e')));
    }
}

#[test]
fn primary_that_has_dropped_its_slots_may_replicate_an_empty_node_with_a_lower_epoch() {
    let mut fixture = siblings();
    let header = Header { slots: slots(0..0), ..promote_sibling(&mut fixture) };
    fixture.receive(header, news(HeartbeatKind::Ping, None));
    assert!(fixture.has('e', NodeFlags::REPLICA) && fixture.owner(100).is_none());
}

#[test]
fn replica_that_may_not_migrate_follows_a_sibling_that_claims_further_slots() {
    let mut fixture = siblings();
    fixture.machine.cx.settings.allow_replica_migration = false;
    let shard = "9".repeat(40).parse().ok();
    let primary = Header { message_flags: MessageFlags::EXT_DATA, ..fixture.header_of('b') };
    fixture.receive(primary, news(HeartbeatKind::Ping, shard));
    let config_epoch = ConfigEpoch(6);
    let slots = slots(100..210);
    let flags = NodeFlags::PRIMARY | NodeFlags::MYSELF;
    let claim = Header { primary: None, flags, config_epoch, slots, ..fixture.header_of('e') };
    fixture.receive(claim, news(HeartbeatKind::Ping, None));
    assert_eq!(fixture.machine.table().me().primary, Some(id('e')));
}

#[test]
fn promoted_node_may_give_way_to_its_old_primary_later() {
    let mut fixture = siblings();
    let demoted = promote_sibling(&mut fixture);
    fixture.advance_clock(TIMEOUT + Millis(100), "bcde");
    fixture.receive(demoted, news(HeartbeatKind::Ping, None));
    assert!(fixture.has('e', NodeFlags::REPLICA));
}

#[test]
fn header_from_before_a_promotion_claims_no_slot() {
    let mut fixture = siblings();
    let mut stale = promote_sibling(&mut fixture);
    stale.slots = stale.slots.union(&slots(900..901));
    fixture.receive(stale, news(HeartbeatKind::Pong, None));
    assert_eq!(fixture.owner(900), None);
}
