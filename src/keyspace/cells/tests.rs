use super::sparse::CELLS_MAX;
use super::*;
use crate::base::{KeyHasher, Millis};
use crate::keyspace::{Key, Keyspace, Lifetime, LockedSlots, NewStr, StrRef};

fn keyspace() -> Keyspace {
    Keyspace::new(1, KeyHasher::seeded(&mut Rng::from_seed(1)), 4)
}

fn cells(keyspace: &Keyspace) -> &Cells {
    &keyspace.database(0).cells
}

/// Names of keys in different slots.
fn names(count: usize) -> Vec<String> {
    let mut seen = std::collections::BTreeSet::new();
    let all = (0..).map(|number: u32| number.to_string());
    all.filter(|name| seen.insert(Slot::of(name.as_bytes()))).take(count).collect()
}

fn batch<R>(
    (keyspace, lane): (&Keyspace, usize),
    names: &[String],
    work: impl FnOnce(&mut LockedSlots<'_>, &[Key<'_>]) -> R,
) -> R {
    let _guard = keyspace.keyspace_lock().enter(lane, false);
    let names = names.iter().map(String::as_bytes);
    let mut keys: Vec<_> = names.map(|it| Key::new(it, keyspace.hash(it), Slot::of(it))).collect();
    let mut locked = LockedSlots::lock(keyspace, 0, &mut keys, Millis(1));
    work(&mut locked, &keys)
}

/// The number under a key, or 0.
fn read(locked: &mut LockedSlots<'_>, key: &Key<'_>) -> i64 {
    match locked.peek(key).and_then(|entry| entry.string()) {
        Some(StrRef::Int(number)) => number,
        _ => 0,
    }
}

/// Adds to the number under a key. A key with the number 0 is deleted.
fn add(locked: &mut LockedSlots<'_>, key: &Key<'_>, amount: i64) {
    match read(locked, key) + amount {
        0 => assert!(locked.remove(key)),
        sum => _ = locked.set_string(key, NewStr::Int(sum), Lifetime::Forever),
    }
}

fn add_each(keyspace: &Keyspace, names: &[String], amount: i64) {
    for name in names.chunks(1) {
        batch((keyspace, 0), name, |locked, keys| add(locked, &keys[0], amount));
    }
}

fn sum(keyspace: &Keyspace, names: &[String]) -> i64 {
    let one = |name| batch((keyspace, 0), name, |locked, keys| read(locked, &keys[0]));
    names.chunks(1).map(one).sum()
}

#[test]
fn missing_and_deleted_keys_do_not_grow_the_pool() {
    let keyspace = keyspace();
    let names = names(2000);
    add_each(&keyspace, &names[..10], 1);
    assert_eq!(sum(&keyspace, &names), 10);
    for window in names.windows(11) {
        add_each(&keyspace, &window[10..], 1);
        add_each(&keyspace, &window[..1], -1);
    }
    assert_eq!(cells(&keyspace).count(), 11);
    assert_eq!(sum(&keyspace, &names[1990..]), 10);
}

#[test]
fn slots_move_to_the_array_when_the_pool_is_full() {
    let keyspace = keyspace();
    let names = names(CELLS_MAX + 1);
    add_each(&keyspace, &names[1..], 1);
    assert_eq!(cells(&keyspace).count(), CELLS_MAX);
    add_each(&keyspace, &names[..1], 1);
    assert!(cells(&keyspace).dense().is_some());
    assert_eq!(sum(&keyspace, &names), names.len() as i64);
}

#[test]
fn locked_slot_moves_after_it_is_unlocked() {
    let keyspace = keyspace();
    let names = names(CELLS_MAX + 10);
    batch((&keyspace, 1), &names[..1], |locked, keys| {
        add_each(&keyspace, &names[1..], 1);
        assert!(cells(&keyspace).dense().is_none());
        assert!(cells(&keyspace).try_lock(keys[0].slot).is_none());
        add(locked, &keys[0], 1);
    });
    assert_eq!(sum(&keyspace, &names[1..]), names.len() as i64 - 1);
    assert!(cells(&keyspace).dense().is_some());
    assert_eq!(sum(&keyspace, &names[..1]), 1);
}

#[test]
fn array_is_freed_when_few_slots_have_keys() {
    let keyspace = keyspace();
    let names = names(CELLS_MAX + 1);
    add_each(&keyspace, &names, 1);
    add_each(&keyspace, &names[OCCUPIED_MIN + 1..], -1);
    Shrinker::default().tick(&keyspace);
    assert!(cells(&keyspace).dense().is_some());
    assert_eq!(cells(&keyspace).sparse().count(), 0, "the pool is freed");
    add_each(&keyspace, &names[..1], -1);
    batch((&keyspace, 1), &[], |_, _| Shrinker::default().tick(&keyspace));
    LockedSlots::in_background(&keyspace, 0, |_| Shrinker::default().tick(&keyspace));
    assert!(cells(&keyspace).dense().is_some(), "another thread may be using the array");
    Shrinker::default().tick(&keyspace);
    assert_eq!(cells(&keyspace).count(), OCCUPIED_MIN);
    assert_eq!(sum(&keyspace, &names), OCCUPIED_MIN as i64);
}

/// Reads one key until the database has taken at least `samples` more activity samples.
fn read_often(keyspace: &Keyspace, names: &[String], samples: u32) {
    for _ in 0..samples * activity::LOCKS_PER_SAMPLE {
        sum(keyspace, &names[..1]);
    }
}

#[test]
fn busy_database_has_the_array_until_it_is_idle() {
    let keyspace = keyspace();
    let names = names(activity::OCCUPIED_MIN);
    let has_array_after_tick = || {
        Shrinker::default().tick(&keyspace);
        cells(&keyspace).dense().is_some()
    };
    add_each(&keyspace, &names[1..], 1);
    read_often(&keyspace, &names[1..], activity::BUSY_SAMPLES * 2);
    assert!(!has_array_after_tick(), "too few slots have keys");
    add_each(&keyspace, &names[..1], 1);
    assert!(has_array_after_tick());
    for _ in 0..100 {
        read_often(&keyspace, &names, 1);
        assert!(has_array_after_tick(), "a little load keeps the array");
    }
    assert!((0..100).any(|_| !has_array_after_tick()));
    read_often(&keyspace, &names, activity::BUSY_SAMPLES / 2);
    assert!(!has_array_after_tick(), "too few requests");
    assert_eq!(sum(&keyspace, &names), names.len() as i64);
}

#[test]
fn shrinker_that_prefers_arrays_expands_an_idle_database_and_then_has_no_work() {
    let keyspace = keyspace();
    let names = names(activity::OCCUPIED_MIN);
    let mut shrinker = Shrinker::preferring_arrays();
    add_each(&keyspace, &names[1..], 1);
    assert!(!shrinker.has_work(&keyspace), "too few slots have keys");
    add_each(&keyspace, &names[..1], 1);
    assert!(shrinker.has_work(&keyspace));
    shrinker.tick(&keyspace);
    read_often(&keyspace, &names, 2);
    assert!(cells(&keyspace).dense().is_some() && !shrinker.has_work(&keyspace));
    add_each(&keyspace, &names, -1);
    assert!(shrinker.has_work(&keyspace));
    assert!((0..100).any(|_| {
        shrinker.tick(&keyspace);
        !shrinker.has_work(&keyspace)
    }));
    assert!(cells(&keyspace).dense().is_none());
}

#[test]
fn only_a_few_busy_databases_have_the_array() {
    let count = activity::ARRAYS_MAX as u8 + 2;
    let keyspace = Keyspace::new(count.into(), KeyHasher::seeded(&mut Rng::from_seed(1)), 4);
    for database in (0..count).map(|db| keyspace.database(db)) {
        for slot in Slot::all().take(activity::OCCUPIED_MIN) {
            let _store = database.cells.lock(slot);
            database.occupy(slot, true, false);
        }
        for _ in 0..activity::BUSY_SAMPLES * activity::LOCKS_PER_SAMPLE {
            database.cells.activity.count_lock();
        }
    }
    activity::expand_busy(&keyspace, false);
    let expanded = (0..count).filter(|db| keyspace.database(*db).cells.dense().is_some());
    assert_eq!(expanded.count(), activity::ARRAYS_MAX);
}

#[test]
fn locked_empty_slot_is_in_use() {
    let keyspace = keyspace();
    batch((&keyspace, 0), &names(1), |_, keys| {
        let slot = keys[0].slot;
        assert_eq!(keyspace.next_in_use(0, 0..Slot::COUNT), Some(slot));
        assert_eq!(keyspace.next_in_use(0, 0..slot.index()), None);
        assert_eq!(keyspace.next_in_use(0, slot.index() + 1..Slot::COUNT), None);
    });
}

/// Threads move amounts between keys, which appear and vanish, while cells are reassigned, moved to
/// the array and freed. Two cells for one slot, or a lost cell, would change the sum.
#[test]
fn transfers_are_atomic_while_cells_change() {
    let keyspace = keyspace();
    let names = names(CELLS_MAX + 50);
    let keyspace = &keyspace;
    let names = &names;
    std::thread::scope(|scope| {
        for lane in 0..3 {
            scope.spawn(move || {
                let mut rng = Rng::from_seed(lane as u64);
                for round in 1..3000 {
                    let range = if round % 2 == 0 { 6 } else { 40 };
                    let pair = [0, 1].map(|_| names[rng.index(range)].clone());
                    batch((keyspace, lane), &pair, |locked, keys| {
                        let amount = read(locked, &keys[0]);
                        let amount = if amount == 0 { 1 } else { amount };
                        add(locked, &keys[0], -amount);
                        if round % 64 == 0 {
                            std::thread::yield_now();
                        }
                        add(locked, &keys[1], amount);
                    });
                    if round % 200 == 0 {
                        let all = |locked: &mut LockedSlots<'_>, keys: &[Key<'_>]| {
                            keys.iter().map(|key| read(locked, key)).sum::<i64>()
                        };
                        assert_eq!(batch((keyspace, lane), names, all), 0);
                        Shrinker::default().tick(keyspace);
                    }
                }
            });
        }
    });
    assert_eq!(sum(keyspace, names), 0);
}
