use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::base::{KeyHasher, Rng};
use crate::types::resume::testing;

fn limits(list_node: i64) -> Limits {
    Limits { list_node, ..Limits::new(KeyHasher::seeded(&mut Rng::from_seed(1))) }
}

fn contents(list: &List) -> Vec<Vec<u8>> {
    list.iter().map(|element| element.to_vec()).collect()
}

fn is_packed(list: &List) -> bool {
    matches!(list.0.shape(), Shape::Pack(_))
}

#[test]
fn nodes_have_the_bytes_of_redis() {
    let limits = limits(2);
    let mut list = List::default();
    for element in [b"a", b"b", b"c"] {
        list.push(End::Back, element, &limits);
    }
    let packs: Vec<_> = list.listpacks().collect();
    let expected: [&[u8]; 2] =
        [b"\x0d\0\0\0\x02\0\x81a\x02\x81b\x02\xff", b"\x0a\0\0\0\x01\0\x81c\x02\xff"];
    assert_eq!(packs, expected);
    let mut copy = List::default();
    packs.iter().for_each(|pack| copy.push_listpack(pack, &limits).expect("well formed"));
    assert_eq!(contents(&copy), contents(&list));
    assert!(copy.push_listpack(b"", &limits).is_err());
}

#[test]
fn a_list_is_one_listpack_until_a_node_is_full() {
    let limits = limits(-1);
    let mut list = List::default();
    while is_packed(&list) {
        list.push(End::Back, b"0123456789", &limits);
    }
    assert_eq!(list.len(), (4096 - 7) / 12 + 1);
    list.remove_range(1..180, &limits);
    assert!(!is_packed(&list), "two nodes");
    list.pop(End::Back, &limits, |_| ());
    assert_eq!((is_packed(&list), list.len(), list.encoding()), (true, 161, "quicklist"));
    list.check();
    assert!(list.heap_bytes() <= 2560);
}

/// An element that exceeds the node size limit gets a node of its own.
#[test]
fn long_elements_stand_alone() {
    let limits = limits(-1);
    let mut list = List::default();
    for len in [10, 100_000, 10, 5000, 10] {
        list.push(End::Front, &vec![b'x'; len], &limits);
        list.check();
    }
    assert!(list.set(0, &[b'y'; 70_000], &limits));
    assert!(!list.set(5, b"", &limits));
    list.check();
    let lengths: Vec<usize> = list.iter().map(|element| element.len()).collect();
    assert_eq!(lengths, [70_000, 5000, 10, 100_000, 10]);
}

#[test]
fn drained_queue_releases_its_capacity() {
    let limits = limits(1);
    let mut list = List::default();
    (0..10_000).for_each(|_| list.push(End::Back, b"element", &limits));
    while list.len() > 10 {
        list.pop(End::Front, &limits, |_| ());
    }
    list.check();
    assert!(list.heap_bytes() < 2000, "{}", list.heap_bytes());
}

/// A dump's nodes are kept if they are at least half full, and repacked otherwise.
#[test]
fn a_dump_is_loaded_node_by_node() {
    let limits = limits(4);
    let node = |elements: &[&[u8]]| {
        let mut pack = Pack::empty_listpack();
        elements.iter().for_each(|element| listpack::push(&mut pack, &[ValueRef::of(element)]));
        pack.bytes().to_vec()
    };
    let mut list = List::default();
    for elements in [&[&b"a"[..]][..], &[b"b", b"7"], &[b"c"], &[b"d", b"e", b"f", b"g", b"h"]] {
        list.push_listpack(&node(elements), &limits).expect("well formed");
        list.check();
    }
    let expected: [&[&[u8]]; 3] = [&[b"a"], &[b"b", b"7", b"c", b"d"], &[b"e", b"f", b"g", b"h"]];
    let expected: Vec<Vec<u8>> = expected.into_iter().map(node).collect();
    assert_eq!(list.listpacks().collect::<Vec<_>>(), expected);
}

fn list_of(elements: impl IntoIterator<Item = Vec<u8>>, limits: &Limits) -> List {
    let mut list = List::default();
    elements.into_iter().for_each(|element| list.push(End::Back, &element, limits));
    list
}

#[test]
fn only_a_short_list_has_no_back_lengths() {
    let limits = limits(-2);
    for (count, len, is_forward) in
        [(16, 5, true), (17, 5, false), (1, 1018, true), (1, 1019, false)]
    {
        let list = list_of(vec![vec![b'x'; len]; count], &limits);
        assert_eq!(Listpack::of(list.pack(0)).is_forward(), is_forward, "{count} of {len}");
        let mut expected = Pack::empty_listpack();
        listpack::push(&mut expected, &vec![ValueRef::Bytes(&vec![b'x'; len]); count]);
        assert_eq!(list.listpacks().collect::<Vec<_>>(), [expected.bytes()]);
    }
    let list = list_of(vec![b"element".to_vec(); 5], &limits);
    let mut loaded = List::default();
    list.listpacks().for_each(|pack| loaded.push_listpack(&pack, &limits).expect("well formed"));
    assert_eq!((list.heap_bytes(), loaded.heap_bytes()), (48, 48));
}

#[test]
fn nodes_merge_if_half_a_node_holds_them() {
    let limits = limits(8);
    for (kept, nodes) in [([2, 2], 1), ([2, 3], 2), ([0, 7], 1), ([0, 0], 1)] {
        let node = |kept| (0..8).map(move |at| vec![if at < kept { b'k' } else { b'x' }]);
        let mut list = list_of(kept.into_iter().flat_map(node), &limits);
        list.remove_equal(b"x", End::Back, usize::MAX, &limits);
        list.check();
        assert_eq!((list.len(), list.listpacks().len()), (kept[0] + kept[1], nodes));
    }
}

#[test]
fn a_thinned_list_is_about_as_small_as_a_new_one() {
    let limits = limits(-2);
    let element = |number: u32| vec![if number.is_multiple_of(100) { b'k' } else { b'x' }; 100];
    let mut thinned = list_of((0..20_000).map(element), &limits);
    assert_eq!(thinned.remove_equal(&element(1), End::Front, usize::MAX, &limits), 19_800);
    let mut shortened = list_of(vec![vec![b'x'; 9000]; 200], &limits);
    (0..200).for_each(|index| assert!(shortened.set(index, &element(0), &limits)));
    for list in [thinned, shortened] {
        list.check();
        assert!(list.heap_bytes() < 200 * 125, "{}", list.heap_bytes());
    }
}

#[test]
fn defragmentation_moves_every_unshared_node_in_short_steps() {
    let mut list = list_of(vec![b"element".to_vec(); 1000], &limits(2));
    assert_eq!(testing::moves_while_shared(&mut list), 2, "the box and the deque");
    assert_eq!(testing::assert_short_steps(&mut list), 2 + 2 * 500);
}

#[derive(Clone, Debug)]
enum Op {
    Push(bool, Vec<u8>),
    Pop(bool),
    Take(bool, usize),
    Set(prop::sample::Index, Vec<u8>),
    Insert(prop::sample::Index, Vec<u8>),
    RemoveRange(prop::sample::Index, usize),
    RemoveEqual(Vec<u8>, bool, usize),
}

fn element() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        3 => (0..6_u8).prop_map(|byte| vec![byte]),
        3 => (-4..4_i64).prop_map(|number| number.to_string().into()),
        2 => (0..900_usize).prop_map(|len| vec![b'x'; len]),
        1 => (0..5000_usize).prop_map(|len| vec![b'x'; len]),
    ]
}

fn op() -> impl Strategy<Value = Op> {
    let index = any::<prop::sample::Index>;
    prop_oneof![
        8 => (any::<bool>(), element()).prop_map(|(front, element)| Op::Push(front, element)),
        2 => any::<bool>().prop_map(Op::Pop),
        1 => (any::<bool>(), 0..9_usize).prop_map(|(front, count)| Op::Take(front, count)),
        2 => (index(), element()).prop_map(|(index, element)| Op::Set(index, element)),
        4 => (index(), element()).prop_map(|(index, element)| Op::Insert(index, element)),
        1 => (index(), 0..12_usize).prop_map(|(index, count)| Op::RemoveRange(index, count)),
        1 => (element(), any::<bool>(), 0..4_usize)
            .prop_map(|(element, front, count)| Op::RemoveEqual(element, front, count)),
    ]
}

fn end(front: bool) -> End {
    if front { End::Front } else { End::Back }
}

fn apply(op: Op, list: &mut List, model: &mut Vec<Vec<u8>>, limits: &Limits) {
    match op {
        Op::Push(front, element) => {
            list.push(end(front), &element, limits);
            model.insert(if front { 0 } else { model.len() }, element);
        }
        Op::Pop(front) => {
            let expected = match front {
                true if !model.is_empty() => Some(model.remove(0)),
                _ => model.pop(),
            };
            assert_eq!(list.pop(end(front), limits, |element| element.to_vec()), expected);
        }
        Op::Take(front, count) => {
            let count = count.min(model.len());
            let expected: Vec<_> = match front {
                true => model.drain(..count).collect(),
                false => model.drain(model.len() - count..).rev().collect(),
            };
            let mut taken = Vec::new();
            list.take(end(front), count, limits, |element| taken.push(element.to_vec()));
            assert_eq!(taken, expected);
        }
        Op::Set(index, element) if !model.is_empty() => {
            let index = index.index(model.len());
            assert!(list.set(index, &element, limits));
            model[index] = element;
        }
        Op::Insert(index, element) => {
            let index = index.index(model.len() + 1);
            list.insert(index, &element, limits);
            model.insert(index, element);
        }
        Op::RemoveRange(index, count) => {
            let index = index.index(model.len() + 1);
            list.remove_range(index..index + count, limits);
            model.drain(index..(index + count).min(model.len()));
        }
        Op::RemoveEqual(element, front, count) => {
            let mut equal: Vec<usize> =
                (0..model.len()).filter(|&index| model[index] == element).collect();
            if !front {
                equal.reverse();
            }
            equal.truncate(count);
            assert_eq!(list.remove_equal(&element, end(front), count, limits), equal.len());
            equal.sort_unstable();
            for index in equal.into_iter().rev() {
                model.remove(index);
            }
        }
        Op::Set(..) => {}
    }
}

proptest! {
    #[test]
    fn a_list_agrees_with_a_vec(
        ops in vec((op(), testing::step()), 0..200),
        list_node in prop_oneof![-2..5_i64, Just(-1)],
        ends in (0..60_usize, 0..60_usize),
    ) {
        let limits = limits(list_node);
        let mut list = List::default();
        let mut model = Vec::new();
        let half = ops.len() / 2;
        let mut frozen = (list.clone(), model.clone());
        let mut cursor = 0;
        for (step, (op, defragment)) in ops.into_iter().enumerate() {
            if step == half {
                frozen = (list.clone(), model.clone());
            }
            apply(op, &mut list, &mut model, &limits);
            defragment.run_on(&mut cursor, &mut list);
            list.check();
            prop_assert_eq!(list.len(), model.len());
        }
        frozen.0.check();
        prop_assert_eq!(contents(&frozen.0), frozen.1);
        prop_assert_eq!(&contents(&list), &model);
        for (index, element) in model.iter().enumerate() {
            prop_assert_eq!(&list.get(index).expect("below the length").to_vec(), element);
        }
        prop_assert!(list.get(model.len()).is_none());
        let start = ends.0.min(model.len());
        let expected = &model[start..ends.1.clamp(start, model.len())];
        let mut seen = Vec::new();
        list.each(ends.0..ends.1, |element| seen.push(element.to_vec()));
        prop_assert_eq!(&seen, expected);
        let mut both = list.range(ends.0..ends.1);
        let mut met = Vec::new();
        while let (Some(front), back) = (both.next(), both.next_back()) {
            met.insert(met.len() / 2, front.to_vec());
            if let Some(back) = back {
                met.insert(met.len().div_ceil(2), back.to_vec());
            }
        }
        prop_assert_eq!(met, expected);
        let backwards: Vec<_> = list.iter().rev().map(|element| element.to_vec()).collect();
        prop_assert!(backwards.iter().eq(model.iter().rev()));
    }
}

proptest! {
    #[test]
    fn search_agrees_with_a_walk(
        numbers in vec(0..150_u8, 0..400),
        wanted in 0..150_u8,
        len in prop_oneof![0..400_usize, Just(usize::MAX)],
    ) {
        let text = |number: u8| format!("{}{number}", if number < 20 { "" } else { "element:" });
        let limits = limits(40);
        let mut list = List::default();
        let wanted_text = text(wanted);
        numbers.iter().for_each(|&number| list.push(End::Back, text(number).as_bytes(), &limits));
        for end in [End::Front, End::Back] {
            let mut expected: Vec<usize> = (0..numbers.len()).collect();
            if end == End::Back {
                expected.reverse();
            }
            expected.truncate(len);
            expected.retain(|&index| numbers[index] == wanted);
            expected.truncate(3);
            let mut found = Vec::new();
            list.search(&Needle::new(wanted_text.as_bytes()), (end, len), |index| {
                found.push(index);
                found.len() < 3
            });
            prop_assert_eq!(found, expected);
        }
    }
}
