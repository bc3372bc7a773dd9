//! Property test: every state that a node can reach is saved and loaded unchanged.

use proptest::prelude::*;

use super::*;
use crate::base::GroupId;
use crate::base::{ConfigEpoch, JobId, Millis, ReplId, Rng};
use crate::cluster::frame::NodeFlags;
use crate::cluster::topology::ImportState;
use crate::shard::{
    Exit, FormerGroup, Group, GroupState, JointMembership, Mark, Membership, MembershipEntry, Term,
};

const NOW: Millis = Millis(5000);

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.index(choices.len())]
}

/// An epoch or a term: a small one, or one next to a bound.
fn counter(rng: &mut Rng) -> u64 {
    let base = pick(rng, &[0, 1 << 48, 1 << 62, i64::MAX as u64, u64::MAX - 2]);
    base + rng.below(3)
}

/// A name that the bus accepts: printable ASCII without commas and equals signs.
fn name(rng: &mut Rng) -> String {
    let len = pick(rng, &[0, 1, 20, 255]);
    let bytes = (0..len).map(|_| b'!' + rng.below(94) as u8);
    bytes.filter(|byte| !b",=".contains(byte)).map(char::from).collect()
}

/// No slots, a few, or so many single slots that their line exceeds 65,535 bytes.
fn scattered(rng: &mut Rng) -> SlotSet {
    let step = pick(rng, &[2, 3, 1000, Slot::COUNT]);
    Slot::all().skip(rng.index(2 * step)).step_by(step).collect()
}

fn moves(rng: &mut Rng, peer: NodeId) -> ImportStates {
    let one = |_| {
        let granted = rng.chance(0.5).then(|| ConfigEpoch(counter(rng)));
        (JobId::random(rng), ImportState { peer, slots: scattered(rng), granted })
    };
    (0..2).map(one).collect()
}

fn hard_state(rng: &mut Rng, ids: &[NodeId]) -> HardState {
    let term = Term::new(counter(rng), ids[0]);
    let now = Membership { members: ids.iter().copied().collect(), needed: 1 };
    let entry = MembershipEntry {
        term,
        lists: JointMembership { next: rng.chance(0.5).then(|| now.clone()), current: now },
        group: None,
    };
    let sealed = Mark { replid: Some(ReplId::random(rng)), offset: counter(rng), entry };
    let requires_quorum = rng.chance(0.5);
    let group = Group { id: GroupId::random(rng), is_active: rng.chance(0.5) };
    let former = FormerGroup { id: GroupId::random(rng), exit: Exit::Left, voted_term: Some(term) };
    HardState {
        voted_term: Some(term),
        requires_quorum,
        group: GroupState {
            current: (requires_quorum && rng.chance(0.5)).then_some(group),
            lost: ids.iter().copied().take(rng.index(3)).collect(),
            former: rng.chance(0.5).then_some(former).into_iter().collect(),
        },
        mark: rng.chance(0.5).then_some(sealed),
    }
}

fn members(rng: &mut Rng) -> NodeTable {
    let mut table = NodeTable::new(NodeId::random(rng), NOW);
    (0..2).for_each(|_| table.insert(Node::new(NodeId::random(rng), NodeFlags::PRIMARY, NOW)));
    for node in table.iter_mut() {
        node.gossip.hostname = name(rng);
        node.gossip.nodename = name(rng);
        node.gossip.address.ip =
            pick(rng, &["", "10.0.0.1", "fe80::1%eth0", "a_name.example"]).to_owned();
        node.gossip.address.port = pick(rng, &[0, 6379, u16::MAX]);
    }
    table
}

/// Gives the nodes new slots and epochs, and this node new open slots and hard state.
fn state(rng: &mut Rng, mut table: NodeTable) -> Saved {
    let ids = table.ids();
    let me = table.my_id();
    for id in &ids {
        table.assign(&scattered(rng), *id);
        table.get_mut(*id).expect("known").config_epoch = ConfigEpoch(counter(rng));
        let has_node_majority = [None, Some(false), Some(true)][rng.index(3)];
        table.get_mut(*id).expect("known").gossip.has_node_majority = has_node_majority;
    }
    let other = *ids.iter().find(|id| **id != me).expect("three nodes");
    for slot in scattered(rng).iter() {
        match table.owner_id(slot) == Some(me) {
            true => table.open.migrating.insert(slot, other),
            false => table.open.importing.insert(slot, other),
        };
    }
    table.open.arriving = moves(rng, other);
    let current_epoch = Epoch(table.max_epoch(Epoch(counter(rng))));
    let saved = hard_state(rng, &ids);
    let grants = moves(rng, other);
    Saved {
        table,
        current_epoch,
        placement: Default::default(),
        placement_vote: Default::default(),
        last_vote_epoch: Epoch(counter(rng)),
        hard_state: saved,
        grants,
        bus_port: None,
        lineage: Lineage::of((0..rng.index(4)).map(|_| ReplId::random(rng))),
    }
}

fn text(saved: &Saved) -> String {
    let mut text = render(&saved.table, saved.current_epoch, saved.last_vote_epoch);
    add_hard_state(&mut text, &saved.hard_state);
    add_moves(&mut text, &saved.table.open.arriving, &saved.grants);
    add_lineage(&mut text, &saved.lineage);
    add_node_majorities(&mut text, &saved.table);
    text
}

fn expect_state(file: &str, expected: &Saved) {
    let loaded = parse(file, NOW, false).expect("the file loads").expect("a node");
    loaded.table.check();
    assert_eq!((&loaded.hard_state, &loaded.grants), (&expected.hard_state, &expected.grants));
    assert_eq!(loaded.table.open.migrating, expected.table.open.migrating);
    assert!(text(&loaded) == text(expected), "the loaded state differs");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases / 16))]
    #[test]
    fn any_state_survives_a_full_save_and_an_update_in_place(seed: u64) {
        let mut rng = Rng::from_seed(seed);
        let table = members(&mut rng);
        let (first, mut second) = (state(&mut rng, table.clone()), state(&mut rng, table));
        // These epochs never decrease.
        second.current_epoch = second.current_epoch.max(first.current_epoch);
        second.last_vote_epoch = second.last_vote_epoch.max(first.last_vote_epoch);
        let base = BaseFile::new(text(&first));
        let mut file = base.content();
        prop_assert_eq!(file.len() as u64, base.content_len());
        expect_state(&file, &first);
        if let Some((at, line)) = base.update_in_place(&text(&second), 1, Place::Second) {
            file.replace_range(at as usize.., &line);
            expect_state(&file, &second);
        }
    }
}

#[test]
fn contradictory_roles_in_a_file_are_dropped() {
    let [a, b] = ["a", "b"].map(|message| message.repeat(40));
    for (flags, primary) in [("master,handshake", "-"), ("master", &b), ("slave", &a)] {
        let file = format!(
            "{a} :1@2 myself,{flags} {primary} 0 0 0 connected\n\
             {b} :3@4 master,handshake - 0 0 0 connected 5\n"
        );
        let table = parse(&file, NOW, false).expect("the file loads").expect("a node").table;
        assert!(table.iter().all(|node| !node.is_handshake() && node.primary.is_none()), "{file}");
    }
}
