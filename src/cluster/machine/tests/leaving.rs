//! Tests of the shard messages that the cluster sends for the member: `gone` and `leads`.

use super::{Fixture, NODES, id};
use crate::base::{GroupId, Millis, ReplId, Rng};
use crate::cluster::frame::{Body, NodeFlags};
use crate::cluster::io::Input;
use crate::cluster::settings::Settings;
use crate::cluster::shard_bridge::messages::admits;
use crate::shard::{Exit, Group, Leading, MessageKind, Output, ShardMessage, Term};

#[test]
fn a_node_without_a_record_of_a_group_replies_gone_only_to_a_probe_from_another_shard() {
    let mut rng = Rng::from_seed(1);
    let group = GroupId::random(&mut rng);
    let shards = [(); 2].map(|()| ReplId::random(&mut rng));
    for (shard, is_member, is_gone) in [(1, false, true), (0, false, false), (1, true, false)] {
        let mut fixture = Fixture::new();
        fixture.machine.cx.table.edit_me().shard = Some(shards[0]);
        fixture.machine.cx.table.edit(id('b')).shard = Some(shards[shard]);
        let mut output = Output { is_persisted: true, ..Output::default() };
        output.hard_state.requires_quorum = is_member;
        output.hard_state.group.current = is_member.then_some(Group { id: group, is_active: true });
        fixture.step(Input::Member(Box::new(output)));
        let body = |kind| Body::ShardMessage(ShardMessage { group: Some(group), kind });
        fixture.receive(fixture.header_of('b'), body(MessageKind::Probe));
        let gone = body(MessageKind::Gone { exit: Exit::Left, voted_term: None });
        assert_eq!(fixture.sent_to('b').iter().any(|frame| frame.body == gone), is_gone);
    }
}

#[test]
fn a_leader_without_slots_announces_itself_to_a_rival_while_it_ends_its_group() {
    let mut rng = Rng::from_seed(1);
    let group = GroupId::random(&mut rng);
    let shard = ReplId::random(&mut rng);
    let mut fixture = Fixture::with(&NODES.replace(" 0-99", ""), Settings::default());
    fixture.machine.cx.table.edit_me().shard = Some(shard);
    let rival = fixture.machine.cx.table.edit(id('b'));
    rival.shard = Some(shard);
    rival.gossip.flags |= NodeFlags::SHARD_MESSAGES;
    let term = Term::new(4, id('a'));
    let leading = Some(Leading { group: None, term, commit_offset: None });
    let mut output = Output { is_persisted: true, leading, ..Output::default() };
    output.hard_state.requires_quorum = true;
    output.hard_state.group.current = Some(Group { id: group, is_active: true });
    fixture.step(Input::Member(Box::new(output)));
    fixture.advance_clock(Millis(200), "");
    let message = ShardMessage { group: Some(group), kind: MessageKind::Leads { term } };
    let leads = Body::ShardMessage(message);
    assert!(fixture.sent_to('b').iter().any(|frame| frame.body == leads));
}

/// b and its replica e have this node's shard ID, and b has no slots.
#[test]
fn replica_of_a_failed_former_primary_is_electable_and_that_of_a_live_one_is_not() {
    for has_failed in [true, false] {
        let mut fixture = Fixture::with(&NODES.replace(" 100-199", ""), Settings::default());
        if has_failed {
            fixture.receive(fixture.header_of('c'), Body::Fail(id('b')));
        }
        let machine = &mut fixture.machine;
        let shard = ReplId::random(&mut Rng::from_seed(1));
        for node in ['a', 'b', 'e'] {
            machine.cx.table.edit(id(node)).shard = Some(shard);
        }
        let tick = machine.bridge.member_tick(&machine.cx, &machine.log, 1, true);
        let Some(crate::shard::Input::Tick(environment)) = tick else { panic!("a tick") };
        assert_eq!(environment.electable.contains(&id('e')), has_failed);
    }
}

#[test]
fn replaced_primary_ignores_that_a_member_has_left_for_its_successor() {
    let mut rng = Rng::from_seed(1);
    let group = GroupId::random(&mut rng);
    let shards = [(); 2].map(|()| ReplId::random(&mut rng));
    for (shard, is_admitted) in [(0, false), (1, true)] {
        let mut fixture = Fixture::with(&NODES.replace(" 0-99", ""), Settings::default());
        let cx = &mut fixture.machine.cx;
        cx.table.edit_me().shard = Some(shards[0]);
        cx.table.edit(id('b')).shard = Some(shards[shard]);
        let kind = MessageKind::Gone { exit: Exit::Left, voted_term: None };
        let member = cx.table.get(id('e'));
        let gone = ShardMessage { group: Some(group), kind };
        assert_eq!(admits(cx, member.expect("known"), &gone), is_admitted);
    }
}

#[test]
fn member_without_the_setting_ticks_only_while_it_has_hard_state_to_save() {
    let fixture = Fixture::with(NODES, Settings::default());
    assert!(fixture.machine.member_tick(0, false).is_some());
    assert!(fixture.machine.member_tick(0, true).is_none());
}
