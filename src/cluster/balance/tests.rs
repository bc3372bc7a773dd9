use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

const EXACT: Precision = Precision { threshold: 2.0, target: 0.0 };

fn node(number: u8) -> NodeId {
    NodeId::from_text(format!("{number:040x}").as_bytes()).expect("an id")
}

fn shares(weights: &[f64]) -> Vec<Share> {
    let share = |(index, weight): (usize, &f64)| Share { node: node(index as u8), weight: *weight };
    weights.iter().enumerate().map(share).collect()
}

/// All slots, of size one, owned in runs of these lengths.
fn owned(lengths: &[usize]) -> Vec<Owned> {
    let owners = lengths.iter().enumerate();
    let owners = owners.flat_map(|(index, length)| std::iter::repeat_n(index as u8, *length));
    Slot::all()
        .zip(owners)
        .map(|(slot, owner)| Owned { slot, owner: node(owner), size: 1 })
        .collect()
}

/// What each node has when the moves are done.
fn after(slots: &[Owned], moves: &[Move], count: usize) -> Vec<u64> {
    let targets: BTreeMap<_, _> = moves.iter().map(|one| (one.slot, one.to)).collect();
    assert_eq!(targets.len(), moves.len(), "a slot moves twice");
    let nodes: Vec<_> = (0..count).map(|index| node(index as u8)).collect();
    let mut has = vec![0; count];
    for owned in slots {
        let owner = targets.get(&owned.slot).unwrap_or(&owned.owner);
        has[nodes.iter().position(|it| it == owner).expect("a node")] += owned.size;
    }
    has
}

#[test]
fn a_new_node_gets_its_share_in_few_runs() {
    let slots = owned(&[5461, 5462, 5461, 0]);
    let moves = balance(&slots, &shares(&[1.0; 4]), EXACT);
    assert_eq!(after(&slots, &moves, 4), [4096; 4]);
    assert_eq!(moves.len(), 4096, "nothing moves that need not");
    let runs: usize = by_pair(&moves)
        .iter()
        .map(|(.., slots)| crate::cluster::nodes_conf::ranges(slots).len())
        .sum();
    assert_eq!(runs, 3);
}

#[test]
fn weights_are_followed_and_zero_empties_a_node() {
    let slots = owned(&[5461, 5462, 5461]);
    let moves = balance(&slots, &shares(&[2.0, 1.0, 1.0]), EXACT);
    assert_eq!(after(&slots, &moves, 3), [8192, 4096, 4096]);
    let moves = balance(&slots, &shares(&[1.0, 1.0, 0.0]), EXACT);
    assert_eq!(after(&slots, &moves, 3), [8192, 8192, 0]);
    assert!(moves.iter().any(|one| one.reason == Reason::Drain));
    assert_eq!(balance(&slots, &shares(&[0.0; 3]), EXACT), [], "there is nowhere to go");
}

#[test]
fn little_is_left_alone() {
    let slots = owned(&[5500, 5442, 5442]);
    assert_eq!(balance(&slots, &shares(&[1.0; 3]), EXACT), []);
    let exact = Precision { threshold: 0.0, target: 0.0 };
    let moves = balance(&slots, &shares(&[1.0; 3]), exact);
    assert!(after(&slots, &moves, 3).iter().all(|has| (5461..=5462).contains(has)));
    let level = owned(&[5462, 5461, 5461]);
    let odd = shares(&[1.0; 3]);
    assert_eq!(balance(&level, &odd, exact), [], "it cannot be better");
}

#[test]
fn evacuating_a_node_moves_its_slots_alone() {
    let slots = owned(&[8000, 4000, 4384]);
    let moves = evacuate(&slots, &shares(&[1.0, 1.0, 0.0]));
    assert_eq!((moves.len(), after(&slots, &moves, 3)), (4384, vec![8192, 8192, 0]));
}

#[test]
fn slots_are_taken_in_proportion() {
    let slots = owned(&[4000, 8000, 4384]);
    let sources = [node(0), node(1), node(2)];
    let moves = take(&slots, &sources, node(2), 300);
    assert_eq!(after(&slots, &moves, 3), [3900, 7800, 4684]);
    assert_eq!(take(&slots, &sources, node(2), 99_999).len(), 12_000);
    assert_eq!(take(&slots, &[], node(2), 5), []);
}

/// The number of ranges that all nodes have after the moves.
fn ranges_after(slots: &[Owned], moves: &[Move]) -> usize {
    let mut owners: Vec<NodeId> = slots.iter().map(|owned| owned.owner).collect();
    moves.iter().for_each(|one| owners[one.slot.index()] = one.to);
    owners.chunk_by(|a, b| a == b).count()
}

#[test]
fn other_nodes_are_balanced_despite_heavy_slots() {
    let precision = Precision { threshold: 2.0, target: 1.0 };
    // The first node has the heavy slots and 100 light ones, the second 300 light ones.
    for (heavy, expected) in [(1, [600, 200, 200]), (2, [600, 400, 600])] {
        let mut slots = owned(&[100 + heavy, 300, 0]);
        slots[50..50 + heavy].iter_mut().for_each(|owned| owned.size = 600);
        let moves = balance(&slots, &shares(&[1.0; 3]), precision);
        assert_eq!(after(&slots, &moves, 3), expected);
        assert_eq!(oversized(&slots, &shares(&[1.0; 3]), &moves, 2.0).len(), heavy);
        moves.iter().for_each(|one| slots[one.slot.index()].owner = one.to);
        assert_eq!(balance(&slots, &shares(&[1.0; 3]), precision), [], "the result is stable");
    }
}

#[test]
fn heavy_slot_moves_to_a_node_whose_share_holds_it() {
    let mut slots = owned(&[101, 300]);
    slots[0].size = 600;
    let moves = balance(&slots, &shares(&[1.0, 9.0]), EXACT);
    assert_eq!(after(&slots, &moves, 2), [100, 900]);
}

#[test]
fn slots_of_varying_size_move_as_ranges() {
    let mut slots = owned(&[5461, 5462, 5461, 0]);
    let mut random = fastrand::Rng::with_seed(1);
    slots.iter_mut().for_each(|owned| owned.size = random.u64(0..100));
    let moves = balance(&slots, &shares(&[1.0; 4]), Precision { threshold: 2.0, target: 1.0 });
    assert!(ranges_after(&slots, &moves) <= 6, "{:?}", by_pair(&moves));
    let has = after(&slots, &moves, 4);
    let share = has.iter().sum::<u64>() / 4;
    assert!(has.iter().all(|has| has.abs_diff(share) <= share / 100), "{has:?}");
}

#[test]
fn few_used_slots_do_not_drag_thousands_of_empty_ones_along() {
    let mut slots = owned(&[8192, 8192]);
    slots.iter_mut().for_each(|it| it.size = u64::from((4000..4010).contains(&it.slot.index())));
    assert_eq!(balance(&slots, &shares(&[1.0; 2]), EXACT).len(), 5);
}

proptest! {
    #[test]
    fn a_second_rebalance_moves_nothing_among_heavy_and_empty_slots(
        lengths in prop::collection::vec(0..60usize, 2..7),
        sizes in prop::collection::vec(
            prop_oneof![30 => Just(0u64), 60 => 0..50u64, 1 => 0..20_000u64], 360),
    ) {
        let mut slots = owned(&lengths);
        slots.iter_mut().zip(sizes).for_each(|(owned, size)| owned.size = size);
        let shares = shares(&vec![1.0; lengths.len()]);
        let precision = Precision { threshold: 2.0, target: 1.0 };
        let moves = balance(&slots, &shares, precision);
        let largest = |moves| after(&slots, moves, lengths.len()).into_iter().max();
        prop_assert!(largest(&moves) <= largest(&[]));
        moves.iter().for_each(|one| slots[one.slot.index()].owner = one.to);
        prop_assert_eq!(balance(&slots, &shares, precision), []);
    }

    #[test]
    fn all_are_within_the_threshold_or_as_near_as_slots_allow(
        owners in prop::collection::vec(0..6u8, 400),
        sizes in prop::collection::vec(prop_oneof![0..20u64, 0..2000u64], 400),
        weights in prop::collection::vec(prop_oneof![Just(0.0), 0.5..4.0f64], 6),
    ) {
        let all = Slot::all().zip(owners.iter().zip(&sizes));
        let slots: Vec<Owned> = all
            .map(|(slot, (owner, size))| Owned { slot, owner: node(*owner), size: *size })
            .collect();
        let total: f64 = sizes.iter().sum::<u64>() as f64;
        let sum: f64 = weights.iter().sum();
        let precision = Precision { threshold: 5.0, target: 2.0 };
        let moves = balance(&slots, &shares(&weights), precision);
        if sum == 0.0 {
            prop_assert!(moves.is_empty());
            return Ok(());
        }
        let has = after(&slots, &moves, 6);
        let before = after(&slots, &[], 6);
        let off = |has: &[u64]| -> f64 {
            let each = has.iter().zip(&weights);
            each.map(|(has, weight)| (*has as f64 - total * weight / sum).abs()).sum()
        };
        prop_assert!(off(&has) <= off(&before) + 1.0, "{has:?} is worse than {before:?}");
        for (index, weight) in weights.iter().enumerate() {
            let gone = slots.iter().filter(|owned| owned.owner == node(index as u8));
            if *weight == 0.0 {
                for owned in gone {
                    prop_assert!(moves.iter().any(|one| one.slot == owned.slot));
                }
            }
            let wants = total * weight / sum;
            let largest = sizes.iter().copied().max().unwrap_or(0) as f64;
            let off = (has[index] as f64 - wants).abs();
            prop_assert!(off <= wants * 0.05 + largest, "{index}: {has:?}, {weights:?}");
        }
        for one in &moves {
            let is_its = |owned: &Owned| owned.slot == one.slot && owned.owner == one.from;
            prop_assert!(slots.iter().any(is_its));
        }
    }
}
