use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::base::{KeyHasher, Rng};
use crate::types::PackLimits;
use crate::types::resume::testing;

fn limits(integers: usize, entries: usize, value_bytes: usize) -> Limits {
    let hasher = KeyHasher::seeded(&mut Rng::from_seed(1));
    let set = PackLimits { entries, value_bytes };
    Limits { set_intset_entries: integers, set, ..Limits::new(hasher) }
}

fn set_of(members: &[&str], limits: &Limits) -> Set {
    let mut set = Set::default();
    for member in members {
        set.insert(member.as_bytes(), limits);
        set.check();
    }
    set
}

fn contents(set: &Set) -> Vec<Vec<u8>> {
    set.iter().map(|member| member.to_vec()).collect()
}

#[test]
fn small_sets_have_the_bytes_of_redis() {
    let limits = limits(512, 128, 64);
    let integers = set_of(&["1", "2", "300", "-5"], &limits);
    let dump = b"\x02\0\0\0\x04\0\0\0\xfb\xff\x01\0\x02\0\x2c\x01";
    assert_eq!((integers.encoding(), integers.as_intset()), ("intset", Some(dump.to_vec())));
    assert_eq!(Set::from_intset(dump, &limits).map(|set| set.len()), Ok(4));
    let mixed = set_of(&["a", "12"], &limits);
    let bytes = b"\x0c\0\0\0\x02\0\x81a\x02\x0c\x01\xff";
    assert_eq!((mixed.encoding(), mixed.as_listpack()), ("listpack", Some(bytes[..].into())));
    assert_eq!(Set::from_listpack(bytes, &limits).map(|set| set.len()), Ok(2));
    assert!(Set::from_listpack(b"\x0c\0\0\0\x02\0\x81a\x02\x81a\x02\xff", &limits).is_err());
}

#[test]
fn the_reported_encoding_changes_where_it_does_in_redis() {
    let limits = limits(4, 6, 5);
    for (members, encoding) in [
        (&["1", "2", "3", "4"][..], "intset"),
        (&["1", "2", "3", "4", "5"], "hashtable"),
        (&["1", "2", "3", "4", "x"], "listpack"),
        (&["1", "2", "3", "4", "123456"], "hashtable"),
        (&["123456", "x"], "hashtable"),
        (&["x", "1", "2", "3", "4", "5"], "listpack"),
        (&["x", "1", "2", "3", "4", "5", "6"], "hashtable"),
        (&["1", "x12345"], "hashtable"),
        (&["x1234"], "listpack"),
    ] {
        assert_eq!(set_of(members, &limits).encoding(), encoding, "{members:?}");
    }
    let dump = b"\x02\0\0\0\x05\0\0\0\0\0\x01\0\x02\0\x03\0\x04\0";
    let loaded = Set::from_intset(dump, &limits).expect("well formed");
    assert_eq!((loaded.encoding(), loaded.len()), ("hashtable", 5));
}

#[test]
fn popping_empties_a_set_of_any_form() {
    let limits = limits(20, 30, 64);
    for members in [vec!["5", "6", "7"], vec!["a", "b", "6"], (0..300).map(|_| "").collect()] {
        let mut set = set_of(&members, &limits);
        if members.len() == 300 {
            (0..300_u32).for_each(|number| {
                set.insert(&number.to_le_bytes(), &limits);
            });
        }
        let mut rng = Rng::from_seed(1);
        let mut popped = BTreeSet::new();
        let len = set.len();
        let mut sampled = 0;
        set.sample(2, &mut rng, |_| sampled += 1);
        assert_eq!(sampled, 2);
        while let Some(member) = set.pop(&mut rng) {
            assert!(popped.insert(member));
            set.check();
        }
        assert_eq!((popped.len(), set.len()), (len, 0));
    }
}

#[test]
fn a_table_of_sixteen_members_is_packed_again_during_a_scan() {
    let limits = limits(512, 128, 64);
    let mut set = Set::default();
    (0..1000).for_each(|number| assert!(set.insert(format!("{number}").as_bytes(), &limits)));
    let cursor = set.scan(0, 500, |_| {});
    for number in (16..1000).rev() {
        assert!(matches!(set.0.shape(), Shape::Big(_)), "{number}");
        assert!(set.remove(format!("{number}").as_bytes()));
    }
    set.check();
    assert_eq!((set.encoding(), set.heap_bytes()), ("hashtable", 24));
    let mut seen = BTreeSet::new();
    assert_eq!(set.scan(cursor, 1, |member| assert!(seen.insert(member.as_i64()))), 0);
    assert!(cursor != 0 && seen.into_iter().eq((0..16).map(Some)));
}

#[test]
fn defragmentation_moves_a_set_of_any_form() {
    let limits = limits(512, 128, 64);
    let long = "x".repeat(3000);
    for (members, moves) in [(&[][..], 0), (&["1"], 1), (&["a"], 1), (&[long.as_str()], 1)] {
        assert_eq!(testing::assert_short_steps(&mut set_of(members, &limits)), moves);
    }
    let mut set = Set::default();
    (0..200_u32).for_each(|number| assert!(set.insert(&number.to_le_bytes(), &limits)));
    assert_eq!(testing::assert_short_steps(&mut set), 6, "box, directory and segment");
}

fn member() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        6 => (-60..60_i64).prop_map(|number| number.to_string().into()),
        1 => any::<i64>().prop_map(|number| number.to_string().into()),
        2 => (0..60_u8).prop_map(|number| vec![b'm', number]),
        1 => (0..1500_usize).prop_map(|len| vec![b'x'; len]),
    ]
}

proptest! {
    #[test]
    fn a_set_agrees_with_a_set(
        ops in vec((member(), prop::bool::weighted(0.6), testing::step()), 0..300),
        only_integers in 0..100_usize,
        integers in 0..30_usize,
        entries in 0..40_usize,
    ) {
        let limits = limits(integers, entries, 64);
        let mut set = Set::default();
        let mut model = BTreeSet::new();
        let mut frozen = (set.clone(), model.clone());
        let mut cursor = 0;
        for (step, (member, add, defragment)) in ops.into_iter().enumerate() {
            if step == 200 {
                frozen = (set.clone(), model.clone());
            }
            defragment.run_on(&mut cursor, &mut set);
            if step < only_integers && parse_i64(&member).is_none() {
                continue;
            }
            if add {
                prop_assert_eq!(set.insert(&member, &limits), model.insert(member));
            } else {
                prop_assert_eq!(set.remove(&member), model.remove(&member));
            }
            set.check();
            prop_assert_eq!(set.len(), model.len());
            match set.encoding() {
                "intset" => prop_assert!(model.len() <= integers),
                "listpack" => prop_assert!(model.len() <= entries),
                _ => {}
            }
        }
        prop_assert_eq!(&contents(&set).into_iter().collect::<BTreeSet<_>>(), &model);
        prop_assert_eq!(contents(&frozen.0).into_iter().collect::<BTreeSet<_>>(), frozen.1);
        for member in &model {
            prop_assert!(set.contains(member));
        }
        prop_assert!(!set.contains(b"not there"));
        let set = set.clone();
        set.check();
        let mut scanned = BTreeSet::new();
        let mut cursor = 0;
        loop {
            cursor = set.scan(cursor, 3, |member| {
                scanned.insert(member.to_vec());
            });
            if cursor == 0 {
                break;
            }
        }
        prop_assert_eq!(scanned, model);
    }
}

#[test]
fn bulk_build_takes_no_more_memory_than_insertions() {
    let limits = limits(512, 0, 0);
    let mut built_bytes = 0;
    let mut inserted_bytes = 0;
    for count in [64, 65, 500, 896, 897, 3000, 10_000] {
        let members: Vec<String> = (0..count).map(|number| format!("member:{number}")).collect();
        let values: Vec<_> = members.iter().map(|it| ValueRef::Bytes(it.as_bytes())).collect();
        let built = Set::from_distinct(&values, &limits);
        let mut inserted = Set::default();
        built.check();
        assert!(members.iter().all(|member| inserted.insert(member.as_bytes(), &limits)));
        assert!(members.iter().all(|member| built.contains(member.as_bytes())));
        built_bytes += built.heap_bytes();
        inserted_bytes += inserted.heap_bytes();
    }
    assert!(built_bytes <= inserted_bytes, "{built_bytes} bytes, not {inserted_bytes}");
}

#[test]
fn only_counts_beyond_every_packed_encoding_are_presized() {
    for (integers, entries, most) in [(512, 128, 512), (4, 128, 128), (4, 0, 64)] {
        let limits = limits(integers, entries, 64);
        assert!(Set::presized(most, &limits).is_none());
        Set::presized(most + 1, &limits).expect("a table").check();
    }
    let untrusted = Set::presized(usize::MAX, &limits(0, 0, 0)).expect("a table");
    assert!(untrusted.heap_bytes() < 4 << 20);
}

proptest! {
    #[test]
    fn bulk_build_agrees_with_insertions(
        numbers in vec((-99..99_i64, prop::bool::weighted(0.03)), 1..80),
        integers in prop::sample::select(vec![0, 1, 8, 512]),
        entries in prop::sample::select(vec![0, 8, 128]),
    ) {
        let limits = limits(integers, entries, 5);
        let mut inserted = Set::default();
        let text = |(number, is_text): (i64, bool)| match is_text {
            true => format!("m{number}"),
            false => number.pow(3).to_string(),
        };
        let mut members: Vec<String> = numbers.into_iter().map(text).collect();
        members.retain(|member| inserted.insert(member.as_bytes(), &limits));
        let values: Vec<_> = members.iter().map(|it| ValueRef::Bytes(it.as_bytes())).collect();
        let built = Set::from_distinct(&values, &limits);
        built.check();
        prop_assert_eq!(built.encoding(), inserted.encoding());
        prop_assert_eq!(built.as_intset(), inserted.as_intset());
        prop_assert_eq!(built.as_listpack(), inserted.as_listpack());
        let [built, inserted] = [built, inserted].map(|set| BTreeSet::from_iter(contents(&set)));
        prop_assert_eq!(built, inserted);
    }
}
