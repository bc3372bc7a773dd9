use std::collections::{BTreeMap, BTreeSet};

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::base::Rng;
use crate::types::resume::testing::{self, Step};

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

fn table(seed: u64) -> Table {
    Table::new(KeyHasher::seeded(&mut Rng::from_seed(seed)), 0, 0)
}

fn contents(table: &Table) -> Model {
    table.iter().map(|(key, value)| (key.to_vec(), value.to_vec())).collect()
}

#[derive(Clone, Debug)]
enum Op {
    /// Inserts a run of consecutive keys with values of the given length.
    Insert(u16, u16, usize),
    Remove(u16, u16),
    Defragment(Step),
}

fn op() -> impl Strategy<Value = Op> {
    let length = prop_oneof![5 => 0..20_usize, 3 => 100..300_usize, 1 => 370..1300_usize];
    prop_oneof![
        3 => (0..6000_u16, 1..600_u16, length).prop_map(|(from, n, len)| Op::Insert(from, n, len)),
        2 => (0..6000_u16, 1..1500_u16).prop_map(|(from, count)| Op::Remove(from, count)),
        2 => testing::step().prop_map(Op::Defragment),
    ]
}

/// Keys of several lengths: some are too long for one length byte, some for the arena.
fn key(number: u16) -> Vec<u8> {
    let mut key = number.to_string().into_bytes();
    if number.is_multiple_of(97) {
        key.resize(if number.is_multiple_of(2) { 200 } else { 400 }, b'k');
    }
    key
}

fn apply(op: &Op, table: &mut Table, model: &mut Model) {
    match *op {
        Op::Defragment(step) => {
            let mut cursor = 0;
            for _ in 0..3 {
                step.run(&mut cursor, |cursor, defrag| table.defragment(cursor, defrag));
            }
        }
        Op::Insert(from, count, len) => {
            for number in from..from + count {
                let (key, value) = (key(number), vec![number as u8; len]);
                assert_eq!(table.insert(&key, &value), model.insert(key, value).is_none());
            }
        }
        Op::Remove(from, count) => {
            for number in from..from + count {
                let key = key(number);
                assert_eq!(table.remove(&key), model.remove(&key).is_some());
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases / 4))]

    #[test]
    fn a_table_agrees_with_a_map(ops in vec(op(), 0..40), seed in 0..4_u64) {
        let mut table = table(seed);
        let mut model = Model::new();
        let mut frozen = table.clone();
        let mut frozen_model = model.clone();
        for (step, op) in ops.iter().enumerate() {
            if step == ops.len() / 2 {
                frozen = table.clone();
                frozen_model = model.clone();
            }
            apply(op, &mut table, &mut model);
            table.check();
            prop_assert_eq!(table.len(), model.len());
        }
        prop_assert_eq!(&contents(&table), &model);
        frozen.check();
        prop_assert_eq!(&contents(&frozen), &frozen_model);
        for number in 0..6000 {
            let key = key(number);
            prop_assert_eq!(table.get(&key), model.get(&key).map(|value| &value[..]));
        }
        for key in model.keys() {
            prop_assert!(table.remove(key));
        }
        table.check();
        prop_assert_eq!((table.len(), table.depth), (0, 0));
    }

    /// A key that exists throughout a scan is returned, whatever else changes.
    #[test]
    fn a_scan_returns_every_key_that_stays(
        before in 1..6000_u16,
        between in vec(op(), 1..30),
        count in 1..300_usize,
    ) {
        let mut table = table(1);
        let mut model = Model::new();
        apply(&Op::Insert(0, before, 8), &mut table, &mut model);
        let mut stayed: BTreeSet<Vec<u8>> = model.keys().cloned().collect();
        let mut seen = BTreeSet::new();
        let mut cursor = 0;
        let mut between = between.iter();
        loop {
            let next = table.scan(cursor, count, |key, _| {
                assert!(seen.insert(key.to_vec()), "no change repeats a key");
            });
            prop_assert!(next == 0 || next > cursor, "a scan moves on");
            cursor = next;
            if cursor == 0 {
                break;
            }
            if let Some(op) = between.next() {
                apply(op, &mut table, &mut model);
                stayed.retain(|key| model.contains_key(key));
            }
        }
        prop_assert!(stayed.is_subset(&seen));
    }
}

#[test]
fn a_scan_of_a_table_at_rest_returns_each_key_once() {
    let mut table = table(3);
    for number in 0..20_000_u32 {
        table.insert(&number.to_le_bytes(), b"");
    }
    let mut seen = Vec::new();
    let mut cursor = 0;
    let mut calls = 0;
    loop {
        cursor = table.scan(cursor, 10, |key, _| seen.push(key.to_vec()));
        assert!(cursor.trailing_zeros() >= POSITION_BITS - 14, "2^14 positions suffice");
        calls += 1;
        if cursor == 0 {
            break;
        }
    }
    assert_eq!(seen.len(), 20_000);
    assert_eq!(seen.iter().collect::<BTreeSet<_>>().len(), 20_000);
    assert!((1_500..=2_000).contains(&calls), "{calls} calls for COUNT 10");
    assert_eq!(table.scan(u64::MAX, 10, |_, _| panic!("past the end")), 0);
}

#[test]
fn random_elements_come_from_everywhere() {
    let mut table = table(4);
    let mut rng = Rng::from_seed(4);
    assert!(table.random(&mut rng).is_none());
    for number in 0..100_u8 {
        table.insert(&[number], b"");
    }
    let mut hits = [0_u32; 100];
    for _ in 0..20_000 {
        let (key, _) = table.random(&mut rng).expect("not empty");
        hits[usize::from(key[0])] += 1;
    }
    assert!(hits.iter().all(|hits| (100..=320).contains(hits)), "{hits:?}");
}

#[test]
fn a_long_key_can_be_shared() {
    let hasher = KeyHasher::seeded(&mut Rng::from_seed(6));
    let mut table = Table::sharing(hasher, 48, (0, 0));
    let key = |number: u16| [number.to_le_bytes().repeat(100), vec![b'k'; 48]].concat();
    for number in 0..3000 {
        table.insert(&key(number), b"value");
    }
    table.insert(b"short", b"value");
    assert!(table.shared_key(b"short").is_none());
    let held = table.shared_key(&key(7)).expect("a long key").clone();
    table.insert(&key(7), b"other");
    assert_eq!(table.get(&key(7)).map(<[u8]>::len), Some(5));
    let again = table.shared_key(&key(7)).expect("a long key");
    assert_eq!(again.bytes().as_ptr(), held.bytes().as_ptr(), "through splits and changes");
    table.check();
    (0..3000).for_each(|number| assert!(table.remove(&key(number))));
    table.check();
    assert_eq!(held.bytes(), key(7), "it outlives the table's");
}

/// A long value is stored out of line, and is freed when a short value replaces it.
#[test]
fn long_elements_leave_the_arena() {
    let mut table = table(5);
    table.insert(b"key", &[1; 5000]);
    assert!(table.heap_bytes() < 7000, "{}", table.heap_bytes());
    table.insert(b"key", b"short");
    assert_eq!(table.get(b"key"), Some(&b"short"[..]));
    assert!(table.heap_bytes() < 1000, "{}", table.heap_bytes());
    table.check();
}

fn filled(count: u32, value: &[u8]) -> Table {
    let mut table = table(7);
    (0..count).for_each(|number| assert!(table.insert(&number.to_le_bytes(), value)));
    table
}

#[test]
fn defragmentation_moves_every_unshared_allocation_in_short_steps() {
    let mut table = filled(3000, &[1; 400]);
    let addresses = |table: &Table| -> Vec<_> {
        table.iter().flat_map(|(key, value)| [key.as_ptr(), value.as_ptr()]).collect()
    };
    let pass = |table: &mut Table| testing::pass(50, |at, defrag| table.defragment(at, defrag));
    let clone = table.clone();
    let before = addresses(&table);
    assert_eq!((pass(&mut table).0, addresses(&table)), (2, before.clone()), "only the directory");
    drop(clone);
    let (moves, most) = pass(&mut table);
    assert!((3000..3100).contains(&moves) && most <= 20, "{moves} moves, {most} at once");
    assert!(addresses(&table).iter().zip(&before).all(|(now, before)| now != before));
    table.check();
}

#[test]
fn a_table_shrinks_with_its_elements() {
    // Each case is a value length and the heap bytes allowed per element. The element itself takes
    // 16 or 309 bytes in the arena.
    for (value, most) in [(8, 50), (300, 520)] {
        let mut table = filled(20_000, &vec![7; value]);
        for number in 0..19_900_u32 {
            table.remove(&number.to_le_bytes());
            let bytes = table.heap_bytes();
            let len = table.len();
            assert!(bytes <= 8192 + len * most, "{bytes} bytes for {len} elements");
        }
        table.check();
    }
}

/// An empty segment sees no further removal that could trigger a merge, so a removal from the last
/// occupied segment must merge all of them.
#[test]
fn segments_merge_after_removals_in_scan_order() {
    let mut table = filled(20_000, b"");
    let keys: Vec<_> = table.iter().map(|(key, _)| key.to_vec()).collect();
    for key in &keys[..=20_000 - MERGE_COUNT] {
        assert!(table.depth > 3 && table.remove(key));
    }
    table.check();
    assert_eq!((table.len(), table.depth), (MERGE_COUNT - 1, 0));
}

#[test]
fn shorter_values_release_the_arena() {
    let mut table = filled(5000, &[1; 300]);
    (0..5000_u32).for_each(|number| assert!(!table.insert(&number.to_le_bytes(), b"x")));
    table.check();
    assert!(table.heap_bytes() < 5000 * 40, "{}", table.heap_bytes());
}

#[test]
fn a_table_is_tiny_with_few_and_short_elements() {
    assert!(filled(16, b"value").is_tiny() && !filled(17, b"value").is_tiny());
    assert!(filled(1, &[0; 2000]).is_tiny() && !filled(1, &[0; 2500]).is_tiny());
}
