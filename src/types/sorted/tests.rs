use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::types::resume::testing::{self, Step};

#[derive(Clone, Debug)]
enum Op {
    Insert(u16, u8),
    Append(u8),
    Remove(u16),
    Change(u16, u8),
    Defragment(Step),
}

fn op() -> impl Strategy<Value = Op> {
    let key = || 0..300_u16;
    prop_oneof![
        5 => (key(), any::<u8>()).prop_map(|(key, value)| Op::Insert(key, value)),
        2 => any::<u8>().prop_map(Op::Append),
        4 => key().prop_map(Op::Remove),
        1 => (key(), any::<u8>()).prop_map(|(key, value)| Op::Change(key, value)),
        1 => testing::step().prop_map(Op::Defragment),
    ]
}

fn apply(op: &Op, map: &mut SortedMap<u16, u8>, model: &mut BTreeMap<u16, u8>) {
    match *op {
        Op::Defragment(step) => step.run(&mut 0, |cursor, defrag| map.defragment(cursor, defrag)),
        Op::Insert(key, value) => assert_eq!(map.insert(key, value), model.insert(key, value)),
        Op::Append(value) => {
            let key = model.last_key_value().map_or(0, |(key, _)| key + 1);
            assert_eq!(map.insert(key, value), model.insert(key, value));
        }
        Op::Remove(key) => assert_eq!(map.remove(&key), model.remove_entry(&key)),
        Op::Change(key, value) => {
            let own = map.get_mut(&key);
            let other = model.get_mut(&key);
            assert_eq!(own, other);
            own.into_iter().chain(other).for_each(|old| *old = value);
        }
    }
}

proptest! {
    #[test]
    fn map_and_its_clones_agree_with_a_btree_map(
        ops in prop::collection::vec(op(), 0..400),
        copied_after in 0..400_usize,
        (start, end) in (0..300_u16, 0..300_u16),
    ) {
        let mut map = SortedMap::default();
        let mut model = BTreeMap::new();
        let mut copy = None;
        for (step, op) in ops.iter().enumerate() {
            if step == copied_after {
                copy = Some((map.clone(), model.clone()));
            }
            apply(op, &mut map, &mut model);
            map.check();
        }
        let (copy, copied_model) = copy.unwrap_or_else(|| (map.clone(), model.clone()));
        copy.check();
        prop_assert!(copy.iter().eq(copied_model.iter()));
        prop_assert!(map.iter().rev().eq(model.iter().rev()));
        prop_assert_eq!(map.first(), model.first_key_value());
        prop_assert_eq!(map.last_up_to(&start), model.range(..=start).next_back());
        let between = if start <= end { model.range(start..end).count() } else { 0 };
        prop_assert_eq!(map.count(&start, &end), between);
        let expected = if start <= end { model.range(start..=end).collect() } else { vec![] };
        prop_assert!(map.range(&start, &end).eq(expected.iter().copied()));
        prop_assert!(map.range(&start, &end).rev().eq(expected.into_iter().rev()));
        let mut both = map.iter();
        let mut seen = 0;
        while both.next().is_some() {
            seen += 1 + usize::from(both.next_back().is_some());
        }
        prop_assert_eq!(seen, model.len());
    }
}

#[test]
fn a_copy_shares_all_but_the_chunk_that_changes() {
    let mut map = SortedMap::default();
    (0..100).for_each(|key| assert!(map.insert(key, 0).is_none()));
    let copy = map.clone();
    map.insert(50, 1);
    let shared = map.chunks.iter().zip(&copy.chunks);
    let shared = shared.filter(|((_, own), (_, other))| Arc::ptr_eq(own, other)).count();
    assert_eq!(shared, map.chunks.len() - 1);
}

#[test]
fn a_thinned_map_releases_its_chunks_in_either_direction() {
    for is_ascending in [true, false] {
        let mut map = SortedMap::default();
        (0..8000).for_each(|key| assert!(map.insert(key, [0_u8; 100]).is_none()));
        let keys = (0..8000).map(|key| if is_ascending { key } else { 7999 - key });
        keys.filter(|key| key % 8 != 0).for_each(|key| assert!(map.remove(&key).is_some()));
        map.check();
        let capacity: usize = map.chunks.iter().map(|(_, entries)| entries.capacity()).sum();
        assert!(map.chunks.len() <= 500 && capacity <= 3000, "{} {capacity}", map.chunks.len());
        (1..1000).for_each(|key| assert!(map.remove(&(key * 8)).is_some()));
        assert!(map.chunks.capacity() <= 32);
    }
}
