//! Tests of a node's replies to the groups of other shards.

use super::{Fixture, id};
use crate::base::{GroupId, ReplId, Rng};
use crate::cluster::frame::Body;
use crate::cluster::io::Input;
use crate::shard::{Exit, Group, MessageKind, Output, ShardMessage};

#[test]
fn a_node_without_a_record_of_a_group_replies_gone_only_to_a_probe_from_another_shard() {
    let mut rng = Rng::from_seed(1);
    let (group, shards) = (GroupId::random(&mut rng), [(); 2].map(|()| ReplId::random(&mut rng)));
    for (shard, is_member, is_gone) in [(1, false, true), (0, false, false), (1, true, false)] {
        let mut fixture = Fixture::new();
        fixture.machine.table.me_mut().shard = Some(shards[0]);
        fixture.machine.table.get_mut(id('b')).expect("known").shard = Some(shards[shard]);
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
