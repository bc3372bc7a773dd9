use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};

use proptest::prelude::*;

use super::garbage::LIGHT_STRING_MAX;
use super::*;
use crate::base::{KeyHasher, Rng, Slot, SlotSet};
use crate::keyspace::sweep::Removed;
use crate::keyspace::{HashBuffer, Keyspace, NewStr, StoredHash, Sweeper};
use crate::types::Limits;

const NOW: Millis = Millis(1_000_000);

fn keyspace() -> Keyspace {
    Keyspace::new(2, KeyHasher::seeded(&mut Rng::from_seed(1)), 4)
}

fn limits() -> Limits {
    Limits::new(KeyHasher::seeded(&mut Rng::from_seed(2)))
}

fn keys<'a>(keyspace: &Keyspace, names: &[&'a [u8]]) -> Vec<Key<'a>> {
    let key = |name: &&'a [u8]| Key::new(name, keyspace.hash(name), Slot::of(name));
    names.iter().map(key).collect()
}

fn with_key<R>(
    keyspace: &Keyspace,
    now: Millis,
    work: impl FnOnce(&mut LockedSlots<'_>, &Key<'_>) -> R,
) -> R {
    let mut keys = keys(keyspace, &[b"key"]);
    let mut locked = LockedSlots::lock(keyspace, 0, &mut keys, now);
    let result = work(&mut locked, &keys[0]);
    locked.slot(&keys[0]).check(keyspace.hasher());
    result
}

fn text(locked: &mut LockedSlots<'_>, key: &Key<'_>) -> Option<Vec<u8>> {
    locked.string(key).expect("a string").map(|text| text.to_cow().into_owned())
}

fn fill(keyspace: &Keyspace, count: u32, lifetime: impl Fn(u32) -> Lifetime) {
    for number in 0..count {
        let name = number.to_string();
        let mut keys = keys(keyspace, &[name.as_bytes()]);
        let mut locked = LockedSlots::lock(keyspace, 0, &mut keys, NOW);
        locked.set_string(&keys[0], NewStr::Bytes(b"v"), lifetime(number));
    }
}

#[test]
fn a_string_is_set_read_and_removed() {
    let keyspace = keyspace();
    with_key(&keyspace, NOW, |locked, key| {
        assert!(locked.set_string(key, NewStr::Bytes(b"value"), Lifetime::Forever));
        assert!(!locked.set_string(key, NewStr::Bytes(b"12"), Lifetime::Forever));
        assert_eq!(locked.read(key).map(EntryRef::encoding), Some("int"));
        assert_eq!(locked.append(key, b"3"), Ok(3));
        assert_eq!(text(locked, key), Some(b"123".to_vec()));
        assert_eq!(locked.read(key).map(EntryRef::encoding), Some("raw"));
        assert_eq!(locked.set_range(key, 5, b"x"), Ok(6));
        assert_eq!(text(locked, key), Some(b"123\0\0x".to_vec()));
    });
    assert_eq!(keyspace.counts(0), (1, 0));
    with_key(&keyspace, NOW, |locked, key| {
        assert!(locked.remove(key));
        assert!(!locked.remove(key));
        assert_eq!(text(locked, key), None);
        assert_eq!((locked.counters.hits, locked.counters.misses), (0, 1));
    });
    assert_eq!(keyspace.counts(0), (0, 0));
}

#[test]
fn an_expired_key_is_deleted_by_a_primary_and_hidden_by_a_replica() {
    let keyspace = keyspace();
    with_key(&keyspace, NOW, |locked, key| {
        locked.set_string(key, NewStr::Bytes(b"v"), Lifetime::Until(NOW + Millis(10)));
        assert_eq!(locked.expiry(key), Some(Some(NOW + Millis(10))));
    });
    assert_eq!(keyspace.counts(0), (1, 1));
    with_key(&keyspace, NOW + Millis(10), |locked, key| {
        assert!(locked.read(key).is_some(), "it lives through its last millisecond");
    });
    let later = NOW + Millis(11);
    keyspace.set_expiry(Expiry::Hide);
    with_key(&keyspace, later, |locked, key| assert!(locked.read(key).is_none()));
    assert_eq!(keyspace.counts(0), (1, 1));
    keyspace.set_expiry(Expiry::Show);
    with_key(&keyspace, later, |locked, key| assert!(locked.read(key).is_some()));
    keyspace.set_expiry(Expiry::Delete);
    with_key(&keyspace, later, |locked, key| {
        assert!(locked.peek(key).is_none());
        assert!(locked.read(key).is_none());
        assert_eq!(locked.counters.expired, 1);
        assert_eq!(&*locked.side_effects[0].key, b"key");
        assert_eq!(locked.side_effects[0].kind, SideEffectKind::Expired);
    });
    assert_eq!(keyspace.counts(0), (0, 0));
}

#[test]
fn a_destination_is_cleared_even_if_it_has_expired() {
    let keyspace = keyspace();
    let past = Lifetime::Until(NOW - Millis(1));
    with_key(&keyspace, NOW, |locked, key| locked.set_string(key, NewStr::Bytes(b"old"), past));
    with_key(&keyspace, NOW, |locked, key| {
        assert!(locked.clear(key) && !locked.clear(key));
        assert!(locked.side_effects.is_empty() && locked.counters.expired == 0);
    });
    assert_eq!(keyspace.counts(0), (0, 0));
}

#[test]
fn a_replica_writes_over_a_key_it_hides() {
    let keyspace = keyspace();
    keyspace.set_expiry(Expiry::Hide);
    let past = Lifetime::Until(NOW - Millis(1));
    with_key(&keyspace, NOW, |locked, key| locked.set_string(key, NewStr::Bytes(b"old"), past));
    with_key(&keyspace, NOW, |locked, key| {
        locked.edit_or_create_hash(key).expect("hidden").insert(b"f", b"v", &limits());
        assert_eq!(locked.kind(key), Some(Kind::Hash));
    });
    assert_eq!(keyspace.counts(0), (1, 0));
}

#[test]
fn collections_are_typed_and_their_bytes_are_counted() {
    let keyspace = keyspace();
    let limits = limits();
    with_key(&keyspace, NOW, |locked, key| {
        assert!(matches!(locked.edit_hash(key), Ok(None)));
        for field in 0..1000u32 {
            let mut hash = locked.edit_or_create_hash(key).expect("a hash");
            hash.insert(&field.to_be_bytes(), &[7; 20], &limits);
            drop(hash);
            locked.slot(key).check(locked.keyspace().hasher());
        }
        assert_eq!(
            locked.get::<StoredHash>(key).map(|hash| hash.map(StoredHash::len)),
            Ok(Some(1000))
        );
        assert_eq!(locked.string(key).err(), Some(WrongType));
        assert_eq!(locked.append(key, b"x"), Err(WrongType));
        assert!(locked.set_expiry(key, Some(NOW + Millis(5))));
        assert!(!locked.remove_if_empty(key));
        assert!(!locked.set_string(key, NewStr::Bytes(b"now a string"), Lifetime::Keep));
        assert_eq!(locked.expiry(key), Some(Some(NOW + Millis(5))));
        assert_eq!(locked.garbage.len(), 1, "a thousand elements are freed elsewhere");
        locked.put_collection(key, StoredHash::default());
        assert_eq!(locked.expiry(key), None);
        drop(locked.edit_or_create_hash(key).expect("a new one"));
        assert!(locked.remove_if_empty(key));
    });
    assert_eq!(keyspace.counts(0), (0, 0));
}

#[test]
fn exclusive_mode_reaches_the_whole_keyspace() {
    let keyspace = keyspace();
    let guard = keyspace.keyspace_lock().exclusive();
    let mut locked = LockedSlots::exclusive(&keyspace, 0, &mut [], NOW);
    for number in 0..300u32 {
        let name = number.to_string();
        let key = locked.key(name.as_bytes());
        locked.set_string(&key, NewStr::Int(i64::from(number)), Lifetime::Forever);
    }
    let (from, to) = (locked.key(b"7"), locked.key_in(1, b"7"));
    let entry = locked.copy_entry(&from, &to).expect("it is there");
    locked.put(&to, entry);
    let moved = locked.take(&from).expect("it is there");
    let renamed = locked.key(b"renamed");
    locked.put(&renamed, moved);
    assert_eq!(text(&mut locked, &renamed), Some(b"7".to_vec()));
    let mut names = 0;
    locked.all_slots(crate::spec::Plan::Exclusive).unwrap().each_key(|_| names += 1);
    assert_eq!(names, 300);
    locked.swap(0, 1);
    names = 0;
    locked.all_slots(crate::spec::Plan::Exclusive).unwrap().each_key(|_| names += 1);
    assert_eq!(names, 1);
    assert_eq!(locked.flush(1), 300);
    assert!((50..200).contains(&locked.garbage.len()), "only the first tables are freed at once");
    locked.release();
    assert_eq!((keyspace.counts(0), keyspace.counts(1)), ((1, 0), (0, 0)));
    drop(guard);
}

#[test]
fn a_sweep_deletes_what_has_expired_and_then_has_nothing_to_do() {
    let keyspace = keyspace();
    fill(&keyspace, 3000, |number| match number % 3 {
        0 => Lifetime::Forever,
        1 => Lifetime::Until(NOW + Millis(5)),
        _ => Lifetime::Until(NOW + Millis(5000)),
    });
    assert_eq!(keyspace.counts(0), (3000, 2000));
    let sweeper = Sweeper::default();
    let mut garbage = Vec::new();
    let mut names = BTreeSet::new();
    let mut removed = 0;
    loop {
        let swept = sweeper.run(&keyspace, NOW + Millis(6), 100, &mut garbage, |place, removed| {
            let Removed::Key(key) = removed else { panic!("nothing has elements that expire") };
            assert_eq!(place.slot, Slot::of(key));
            assert!(names.insert(key.to_vec()));
        });
        removed += swept.removed;
        assert!(swept.visited <= 101, "{swept:?}");
        if swept.round_ended {
            break;
        }
    }
    assert_eq!((removed, names.len()), (1000, 1000));
    assert_eq!(keyspace.counts(0), (2000, 1000));
    for slot in Slot::all() {
        let store = keyspace.slot(Place { db: 0, slot }).lock();
        store.check(keyspace.hasher());
        let bound = store.next_expiry();
        assert!(bound == Millis::MAX || bound == NOW + Millis(5000), "the bound is exact");
    }
    let swept = sweeper.run(&keyspace, NOW + Millis(7), 100_000, &mut garbage, |_, _| ());
    assert_eq!((swept.removed, swept.round_ended), (0, true));
    assert!(swept.visited <= Slot::COUNT + 2, "{swept:?}");
}

/// One command on one of a few keys.
#[derive(Clone, Debug)]
enum Op {
    Set(Vec<u8>, Option<u64>),
    Append(Vec<u8>),
    Expire(Option<u64>),
    Remove,
    Field(u8),
    RenameTo(usize),
    Wait(u64),
}

fn op() -> impl Strategy<Value = Op> {
    let text = || prop::collection::vec(any::<u8>(), 0..200);
    let span = || prop::option::of(0..50u64);
    prop_oneof![
        (text(), span()).prop_map(|(text, span)| Op::Set(text, span)),
        text().prop_map(Op::Append),
        span().prop_map(Op::Expire),
        Just(Op::Remove),
        any::<u8>().prop_map(Op::Field),
        (0..NAMES.len()).prop_map(Op::RenameTo),
        (0..30u64).prop_map(Op::Wait),
    ]
}

/// All in one slot, so that a rename is one batch.
const NAMES: [&[u8]; 6] = [b"{a}0", b"{a}1", b"{a}2", b"{a}3", b"{a}4", b"{a}5"];

#[derive(Clone, Debug, PartialEq)]
enum Value {
    Text(Vec<u8>),
    Fields(BTreeSet<u8>),
}

type Model = BTreeMap<usize, (Value, Option<Millis>)>;

fn apply(locked: &mut LockedSlots<'_>, keys: &[Key<'_>], model: &mut Model, at: usize, op: Op) {
    let key = &keys[at];
    let now = locked.now;
    match op {
        Op::Set(text, span) => {
            let until = span.map(|span| now + Millis(span + 1));
            let lifetime = until.map_or(Lifetime::Forever, Lifetime::Until);
            let new = locked.set_string(key, NewStr::Bytes(&text), lifetime);
            assert_eq!(new, model.insert(at, (Value::Text(text), until)).is_none());
        }
        Op::Append(tail) => {
            let new = (Value::Text(Vec::new()), None);
            match &mut model.entry(at).or_insert(new).0 {
                Value::Text(text) => {
                    text.extend_from_slice(&tail);
                    assert_eq!(locked.append(key, &tail), Ok(text.len()));
                }
                Value::Fields(_) => assert_eq!(locked.append(key, &tail), Err(WrongType)),
            }
        }
        Op::Expire(span) => {
            let until = span.map(|span| now + Millis(span + 1));
            let found = model.get_mut(&at).map(|slot| slot.1 = until);
            assert_eq!(locked.set_expiry(key, until), found.is_some());
        }
        Op::Remove => assert_eq!(locked.remove(key), model.remove(&at).is_some()),
        Op::Field(field) => {
            let new = (Value::Fields(BTreeSet::new()), None);
            match (locked.edit_or_create_hash(key), &mut model.entry(at).or_insert(new).0) {
                (Ok(mut hash), Value::Fields(fields)) => {
                    assert_eq!(hash.insert(&[field], b"v", &limits()), fields.insert(field));
                }
                (result, Value::Text(_)) => assert_eq!(result.err(), Some(WrongType)),
                (Err(_), Value::Fields(_)) => panic!("a hash was expected"),
            }
        }
        Op::RenameTo(to) => {
            let entry = locked.take(key);
            let modelled = model.remove(&at);
            assert_eq!(entry.is_some(), modelled.is_some());
            if let (Some(entry), Some(modelled)) = (entry, modelled) {
                locked.put(&keys[to], entry);
                model.insert(to, modelled);
            }
        }
        Op::Wait(_) => {}
    }
}

fn agree(locked: &mut LockedSlots<'_>, keys: &[Key<'_>], model: &Model) {
    for (at, key) in keys.iter().enumerate() {
        let expected = model.get(&at);
        assert_eq!(locked.expiry(key), expected.map(|(_, expiry)| *expiry));
        match expected.map(|(value, _)| value) {
            None => assert!(locked.read(key).is_none()),
            Some(Value::Text(expected)) => assert_eq!(text(locked, key).as_ref(), Some(expected)),
            Some(Value::Fields(fields)) => {
                let hash = locked.view::<StoredHash>(key).expect("a hash").expect("present");
                let mut buffer = HashBuffer::new();
                let hash = hash.read(&mut buffer);
                assert_eq!(hash.len(), fields.len());
                assert!(fields.iter().all(|&field| hash.contains(&[field])));
            }
        }
    }
}

proptest! {
    #[test]
    fn held_agrees_with_a_sorted_map(
        ops in prop::collection::vec((0..NAMES.len(), op()), 0..80)
    ) {
        let keyspace = keyspace();
        let mut model = Model::new();
        let mut now = NOW;
        for (at, op) in ops {
            if let Op::Wait(span) = op {
                now = now + Millis(span);
            }
            model.retain(|_, (_, expiry)| expiry.is_none_or(|at| at >= now));
            let mut keys = keys(&keyspace, &NAMES);
            let mut locked = LockedSlots::lock(&keyspace, 0, &mut keys, now);
            apply(&mut locked, &keys, &mut model, at, op);
            locked.slot(&keys[0]).check(keyspace.hasher());
            agree(&mut locked, &keys, &model);
            locked.slot(&keys[0]).check(keyspace.hasher());
            drop(locked);
            let expiring = model.values().filter(|(_, expiry)| expiry.is_some()).count();
            prop_assert_eq!(keyspace.counts(0), (model.len(), expiring));
        }
    }
}

/// Threads transfer units between counters whose slots they name in conflicting orders. The sum
/// must not change.
#[test]
fn batches_over_the_same_slots_neither_deadlock_nor_interleave() {
    let keyspace = keyspace();
    let names: Vec<Vec<u8>> = (0..12u32).map(|number| number.to_string().into_bytes()).collect();
    fill(&keyspace, 12, |_| Lifetime::Forever);
    let set = |locked: &mut LockedSlots<'_>, key: &Key<'_>, value| {
        locked.set_string(key, NewStr::Int(value), Lifetime::Forever);
    };
    let get = |locked: &mut LockedSlots<'_>, key: &Key<'_>| {
        locked.string(key).expect("a string").expect("present").as_i64().expect("a number")
    };
    for name in &names {
        let mut keys = keys(&keyspace, &[name]);
        set(&mut LockedSlots::lock(&keyspace, 0, &mut keys, NOW), &keys[0], 100);
    }
    let exclusive = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for thread in 0..4 {
            let keyspace = &keyspace;
            let names = &names;
            let exclusive = &exclusive;
            scope.spawn(move || {
                let mut rng = Rng::from_seed(thread as u64);
                for _ in 0..500 {
                    let alone = rng.chance(0.01);
                    let guard = keyspace.keyspace_lock().enter(thread, alone);
                    let picked: Vec<&[u8]> = (0..6).map(|_| &names[rng.index(12)][..]).collect();
                    let mut keys = keys(keyspace, &picked);
                    let mut locked = if alone {
                        exclusive.fetch_add(1, Ordering::Relaxed);
                        LockedSlots::exclusive(keyspace, 0, &mut keys, NOW)
                    } else {
                        LockedSlots::lock(keyspace, 0, &mut keys, NOW)
                    };
                    for pair in keys.as_chunks::<2>().0 {
                        let (from, to) = (get(&mut locked, &pair[0]), get(&mut locked, &pair[1]));
                        if pair[0].bytes != pair[1].bytes {
                            set(&mut locked, &pair[0], from - 1);
                            set(&mut locked, &pair[1], to + 1);
                        }
                    }
                    locked.release();
                    drop(guard);
                }
            });
        }
    });
    let mut all = keys(&keyspace, &names.iter().map(|name| &name[..]).collect::<Vec<_>>());
    let mut locked = LockedSlots::lock(&keyspace, 0, &mut all, NOW);
    assert_eq!(all.iter().map(|key| get(&mut locked, key)).sum::<i64>(), 1200);
    assert!(exclusive.into_inner() > 0);
}

/// Active expiry removes fields without any lookup, and the hash with its last field.
#[test]
fn a_sweep_removes_expired_fields() {
    let keyspace = keyspace();
    let limits = limits();
    for number in 0..50 {
        let name = number.to_string();
        let mut keys = keys(&keyspace, &[name.as_bytes()]);
        let mut locked = LockedSlots::lock(&keyspace, 0, &mut keys, NOW);
        let mut hash = locked.edit_or_create_hash(&keys[0]).expect("a hash");
        hash.insert(b"a", b"1", &limits);
        hash.insert(b"b", b"2", &limits);
        hash.set_expiry(b"a", Some(NOW + Millis(5)));
        hash.set_expiry(b"b", Some(NOW + Millis(5 + number % 2)));
        drop(hash);
        locked.slot(&keys[0]).check(keyspace.hasher());
    }
    let sweeper = Sweeper::default();
    let mut garbage = Vec::new();
    let mut round = |now: Millis| {
        let mut fields = 0;
        let mut keys = 0;
        while !sweeper
            .run(&keyspace, now, 100, &mut garbage, |_, removed| match removed {
                Removed::Key(_) => panic!("no key expires"),
                Removed::Elements { elements, .. } => fields += elements.len(),
                Removed::Emptied(_) => keys += 1,
            })
            .round_ended
        {}
        (fields, keys)
    };
    assert_eq!(round(NOW + Millis(5)), (0, 0));
    assert_eq!(round(NOW + Millis(6)), (75, 25));
    assert_eq!(round(NOW + Millis(6)), (0, 0));
    assert_eq!(keyspace.counts(0).0, 25);
    assert_eq!(round(NOW + Millis(7)), (25, 25));
    assert_eq!(keyspace.counts(0), (0, 0));
}

#[test]
fn fields_that_expire_later_are_swept_later() {
    let keyspace = keyspace();
    let limits = limits();
    let mut keys = keys(&keyspace, &[b"{tag}hash", b"{tag}string"]);
    let mut locked = LockedSlots::lock(&keyspace, 0, &mut keys, NOW);
    let mut hash = locked.edit_or_create_hash(&keys[0]).expect("a hash");
    hash.insert(b"field", b"1", &limits);
    hash.set_expiry(b"field", Some(NOW + Millis(50)));
    drop(hash);
    locked.set_string(&keys[1], NewStr::Bytes(b"v"), Lifetime::Until(NOW + Millis(5)));
    locked.release();
    let sweeper = Sweeper::default();
    let mut garbage = Vec::new();
    // The first pass visits the slot for the string, and must remember the field's expiry.
    for (after, left) in [(6, 1), (50, 1), (51, 0)] {
        let now = NOW + Millis(after);
        while !sweeper.run(&keyspace, now, 100, &mut garbage, |_, _| ()).round_ended {}
        assert_eq!(keyspace.counts(0).0, left, "after {after} ms");
    }
}

#[test]
fn the_sweep_locks_no_slot_before_its_time_and_forgets_none() {
    let keyspace = keyspace();
    let put = |db, name: &[u8], lifetime| {
        let mut keys = keys(&keyspace, &[name]);
        let mut locked = LockedSlots::lock(&keyspace, db, &mut keys, NOW);
        locked.set_string(&keys[0], NewStr::Bytes(b"v"), lifetime);
    };
    (0..2).for_each(|db| put(db, b"stays", Lifetime::Forever));
    put(0, b"goes", Lifetime::Until(NOW + Millis(5)));
    let is_neighbour =
        |name: &String| Slot::of(name.as_bytes()).index() + 1 == Slot::of(b"goes").index();
    let neighbour = (0_u32..).map(|number| number.to_string()).find(is_neighbour);
    put(0, neighbour.expect("every slot has a key").as_bytes(), Lifetime::Forever);
    let sweeper = Sweeper::default();
    let mut garbage = Vec::new();
    let mut run = |after, visits| {
        sweeper.run(&keyspace, NOW + Millis(after), visits, &mut garbage, |_, _| ())
    };
    assert!(run(5, 1000).round_ended, "blocks of slots are passed over");

    keyspace.hide(&[Slot::of(b"goes")].into_iter().collect(), &Default::default());
    assert_eq!(run(6, 1000).removed, 0);
    keyspace.hide(&SlotSet::empty(), &Default::default());
    // The databases are swapped after the sweeper has entered the key's block, but before it
    // reaches the key's slot.
    assert_eq!(run(6, Slot::of(b"goes").index() / 64 + 1).removed, 0);
    keyspace.swap(0, 1);
    assert_eq!(run(6, 100_000).removed, 1);
}

#[test]
fn a_lookup_removes_expired_fields_on_a_primary_only() {
    let keyspace = keyspace();
    let limits = limits();
    with_key(&keyspace, NOW, |locked, key| {
        let mut hash = locked.edit_or_create_hash(key).expect("a hash");
        hash.insert(b"a", b"1", &limits);
        hash.set_expiry(b"a", Some(NOW + Millis(5)));
    });
    let len = |locked: &mut LockedSlots<'_>, key: &Key<'_>| {
        locked.get::<StoredHash>(key).expect("a hash").map(Collection::len)
    };
    with_key(&keyspace, NOW + Millis(5), |locked, key| assert_eq!(len(locked, key), Some(1)));
    for expiry in [Expiry::Hide, Expiry::Show] {
        with_key(&keyspace, NOW + Millis(6), |locked, key| {
            locked.expiry = expiry;
            assert_eq!(len(locked, key), Some(1), "the primary sends the deletion");
        });
    }
    with_key(&keyspace, NOW + Millis(6), |locked, key| {
        assert_eq!(len(locked, key), None);
        let kinds: Vec<_> =
            locked.side_effects.drain(..).map(|side_effect| side_effect.kind).collect();
        let gone = SideEffectKind::ElementsExpired(vec![b"a"[..].into()]);
        assert_eq!(kinds, [gone, SideEffectKind::Emptied]);
    });
    assert_eq!(keyspace.counts(0), (0, 0));
}

/// More fields expire together than one step removes: all fields of a hash, or all but one.
#[test]
fn many_fields_that_expire_together_are_removed_in_steps() {
    const MANY: usize = 5000;
    for live in [0, 1] {
        let keyspace = keyspace();
        let limits = limits();
        with_key(&keyspace, NOW, |locked, key| {
            let mut hash = locked.edit_or_create_hash(key).expect("a hash");
            for number in 0..MANY + live {
                let field = number.to_string();
                hash.insert(field.as_bytes(), b"value", &limits);
                let at = NOW + Millis(if number < MANY { 5 } else { 50 });
                hash.set_expiry(field.as_bytes(), Some(at));
            }
        });
        let len = with_key(&keyspace, NOW + Millis(6), |locked, key| {
            let len = locked.get::<StoredHash>(key).expect("a hash").map(Collection::len);
            let kinds: Vec<_> =
                locked.side_effects.drain(..).map(|side_effect| side_effect.kind).collect();
            match &kinds[..] {
                [SideEffectKind::Expired] => assert!(live == 0 && locked.garbage.len() == 1),
                [SideEffectKind::ElementsExpired(some)] => assert!(some.len() < MANY / 10),
                other => panic!("{other:?}"),
            }
            len
        });
        assert_eq!(len, (live > 0).then_some(live));
        let sweeper = Sweeper::default();
        let mut garbage = Vec::new();
        let mut gone = 0;
        loop {
            let on_removed = |_, removed: Removed<'_>| {
                let Removed::Elements { elements, .. } = removed else { panic!("{removed:?}") };
                gone += elements.len();
            };
            let swept = sweeper.run(&keyspace, NOW + Millis(6), 100, &mut garbage, on_removed);
            assert!(swept.visited < 200, "{swept:?}");
            if swept.round_ended {
                break;
            }
        }
        assert_eq!(gone, if live == 0 { 0 } else { MANY - 100 });
        assert_eq!(keyspace.counts(0).0, live);
    }
}

/// The primary's commands apply to all fields whose deletion it has not propagated.
#[test]
fn hidden_fields_are_visible_to_commands_from_the_primary() {
    let keyspace = keyspace();
    let limits = limits();
    let many: Vec<String> = (0..600).map(|number| number.to_string()).collect();
    with_key(&keyspace, NOW, |locked, key| {
        let mut hash = locked.edit_or_create_hash(key).expect("a hash");
        hash.insert(b"live", b"value", &limits);
        for field in &many {
            hash.insert(field.as_bytes(), b"value", &limits);
            hash.set_expiry(field.as_bytes(), Some(NOW + Millis(4)));
        }
        hash.set_expiry(many[499].as_bytes(), Some(NOW + Millis(5)));
    });
    let len = |locked: &mut LockedSlots<'_>, key: &Key<'_>| {
        locked.get::<StoredHash>(key).expect("a hash").map(Collection::len)
    };
    with_key(&keyspace, NOW + Millis(6), |locked, key| {
        assert_eq!(len(locked, key), Some(1));
        locked.expire_fields(key, &[many[499].as_bytes(), b"live"]);
        let gone = SideEffectKind::ElementsExpired(vec![many[499].as_bytes().into()]);
        assert!(locked.side_effects.iter().any(|side_effect| side_effect.kind == gone));
    });
    with_key(&keyspace, NOW + Millis(6), |locked, key| {
        locked.expiry = Expiry::Show;
        let left = len(locked, key).expect("it is there");
        assert!((300..500).contains(&left), "{left}");
    });
}

#[test]
fn only_strings_above_a_megabyte_are_freed_lazily() {
    for (len, is_lazy) in [(LIGHT_STRING_MAX, false), (LIGHT_STRING_MAX + 1, true)] {
        let entry = Entry::string(b"key", NewStr::Owned(vec![0; len]), None, 0);
        assert_eq!(Garbage::if_heavy(entry).is_some(), is_lazy);
    }
}

#[test]
fn flush_resets_the_counts_of_locked_and_unlocked_slots() {
    let keyspace = Keyspace::new(1, KeyHasher::seeded(&mut Rng::from_seed(1)), 1);
    keyspace.accounting().set_on(true);
    for (names, flushes) in [(0..500_u32, false), (490..510, true)] {
        let mut locked = LockedSlots::exclusive(&keyspace, 0, &mut [], Millis(1));
        for name in names.map(u32::to_le_bytes) {
            let lifetime = [Lifetime::Forever, Lifetime::Until(Millis(9))][name[0] as usize % 2];
            let key = locked.key(&name);
            locked.set_string(&key, NewStr::Int(1), lifetime);
        }
        assert!(!flushes || locked.flush(0) == 510);
    }
    assert_eq!((keyspace.counts(0), keyspace.accounting().raw_estimate()), ((0, 0), 0));
    for expiring in [false, true] {
        assert!(keyspace.database(0).occupancy(expiring).is_empty());
        assert_eq!(keyspace.database(0).slot_count(expiring), 0);
    }
}
