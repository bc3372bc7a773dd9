//! Defragmentation passes. `snapshot/tests.rs` also runs passes, between writes and concurrently
//! with snapshots.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::base::{Millis, Rng, Slot};
use crate::keyspace::cells::needed_bytes;
use crate::keyspace::{BatchLock, Entry, EntryRef, HashBuffer, NewStr, StoredHash, StrRef, Work};
use crate::types::{Hash, Limits};

fn keyspace() -> Keyspace {
    let keyspace = Keyspace::new(3, KeyHasher::seeded(&mut Rng::from_seed(1)), 2);
    keyspace.accounting().set_on(true);
    keyspace
}

/// Most keys share a slot, so that its table is a big one.
fn name(key: u16) -> Vec<u8> {
    if key.is_multiple_of(8) { key.to_string() } else { format!("{{a}}{key}") }.into_bytes()
}

fn place(key: u16) -> Place {
    Place { db: (key % 2 * 2) as u8, slot: Slot::of(&name(key)) }
}

fn put(keyspace: &Keyspace, key: u16, entry: Option<Entry>) {
    let hash = keyspace.hash(&name(key));
    let hasher = keyspace.hasher();
    keyspace.with_slot(place(key), |store| {
        let categorizer = keyspace.categorizer(place(key).db);
        if let Some(spot) = store.locate(hash, &name(key)) {
            store.remove_at(hash, spot, hasher, categorizer);
        }
        entry.map(|entry| store.insert(hash, entry, hasher, categorizer)).is_some()
    });
}

fn text(key: u16, len: usize) -> Vec<u8> {
    (0..len).map(|at| b'a' + ((at + usize::from(key)) % 26) as u8).collect()
}

fn string(key: u16, len: usize) -> Entry {
    let expiry = key.is_multiple_of(3).then_some(Millis(u64::from(key) + 1));
    Entry::string(&name(key), NewStr::Text(&text(key, len)), expiry, u32::from(key))
}

fn hash(key: u16, fields: usize) -> Entry {
    let mut hash = Hash::default();
    let limits = Limits::new(KeyHasher::seeded(&mut Rng::from_seed(2)));
    for field in 0..fields {
        hash.insert(field.to_string().as_bytes(), &text(key, 100), &limits);
    }
    Entry::collection(&name(key), StoredHash::new(hash), None, u32::from(key))
}

fn with_entry<R>(keyspace: &Keyspace, key: u16, read: impl FnOnce(EntryRef<'_>) -> R) -> R {
    let hash = keyspace.hash(&name(key));
    keyspace.with_slot(place(key), |store| read(store.find(hash, &name(key)).expect("a key")))
}

/// Runs a whole pass. Returns the number of steps and of visited keys.
fn run_pass(keyspace: &Keyspace, budget: usize) -> (usize, u64) {
    let mut pass = DefragPass::default();
    let mut steps = 0;
    let mut keys = 0;
    loop {
        steps += 1;
        let step = pass.step(keyspace, &mut Defrag::moving_everything(budget));
        keys += step.key_hits + step.key_misses;
        if step.is_finished {
            return (steps, keys);
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Op {
    String(u16, usize),
    Hash(u16, usize),
    Fill(u16, u16),
    Remove(u16, u16),
    Step(usize),
}

fn op() -> impl Strategy<Value = Op> {
    // Inline, out of line, in a large block, and behind an `Arc`.
    let len = prop::sample::select(vec![0, 20, 300, 2040, 4090, 16_384, 20_000]);
    prop_oneof![
        4 => (0..600u16, len).prop_map(|(key, len)| Op::String(key, len)),
        1 => (0..600u16, 1..700usize).prop_map(|(key, fields)| Op::Hash(key, fields)),
        1 => (0..300u16, 0..300u16).prop_map(|(from, count)| Op::Fill(from, count)),
        1 => (0..300u16, 0..300u16).prop_map(|(from, count)| Op::Remove(from, count)),
        6 => (0..400usize).prop_map(Op::Step),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases / 8))]
    #[test]
    fn passes_change_no_key_and_keep_the_counts(ops in prop::collection::vec(op(), 1..80)) {
        let keyspace = keyspace();
        let mut model = BTreeMap::new();
        let mut pass = DefragPass::default();
        let mut set = |key: u16, op: Option<Op>, entry: Option<Entry>| {
            put(&keyspace, key, entry);
            model.remove(&key);
            model.extend(op.map(|op| (key, op)));
        };
        for op in ops {
            match op {
                Op::String(key, len) => set(key, Some(op), Some(string(key, len))),
                Op::Hash(key, fields) => set(key, Some(op), Some(hash(key, fields))),
                Op::Fill(from, count) => (from..from + count)
                    .for_each(|key| set(key, Some(Op::String(key, 9)), Some(string(key, 9)))),
                Op::Remove(from, count) => {
                    (from..from + count).for_each(|key| set(key, None, None));
                }
                Op::Step(budget) => {
                    if pass.step(&keyspace, &mut Defrag::moving_everything(budget)).is_finished {
                        pass = DefragPass::default();
                    }
                }
            }
        }
        prop_assert_eq!(run_pass(&keyspace, 50).1, model.len() as u64, "each key is visited once");
        for (&key, &op) in &model {
            with_entry(&keyspace, key, |entry| assert_is(entry, op));
        }
        let cells = (0..3).map(|db| needed_bytes(keyspace.occupied(db).count()) as u64);
        let mut bytes: u64 = cells.sum();
        for place in (0..600).map(place).collect::<std::collections::BTreeSet<_>>() {
            keyspace.with_slot(place, |store| store.check(keyspace.hasher()));
            bytes += keyspace.with_slot(place, |store| store.bytes());
        }
        prop_assert_eq!(keyspace.accounting().used(), bytes);
    }
}

fn assert_is(entry: EntryRef<'_>, op: Op) {
    match op {
        Op::String(key, len) => {
            assert_eq!(entry.string().expect("a string").to_cow().into_owned(), text(key, len));
            assert_eq!(
                (entry.expiry(), entry.lru()),
                (string(key, 0).view().expiry(), u32::from(key))
            );
        }
        Op::Hash(key, fields) => {
            let mut buffer = HashBuffer::new();
            let hash = entry.get::<StoredHash>().expect("a hash").read(&mut buffer);
            assert_eq!(hash.iter().filter(|(_, value)| value.is(&text(key, 100))).count(), fields);
        }
        _ => unreachable!("the model has only values"),
    }
}

#[test]
fn every_form_of_string_moves_unless_a_reply_shares_it() {
    let keyspace = keyspace();
    let lens = [20, 2040, 20_000, 20_000];
    (0..4).for_each(|key| put(&keyspace, key, Some(string(key, lens[usize::from(key)]))));
    let reply = with_entry(&keyspace, 3, |entry| entry.string().as_ref().map(StrRef::to_bytes));
    let addresses = || {
        [0, 1, 2, 3].map(|key| {
            with_entry(&keyspace, key, |entry| {
                (entry.key().as_ptr(), entry.string().expect("a string").to_cow().as_ptr())
            })
        })
    };
    let before = addresses();
    run_pass(&keyspace, 1000);
    let after = addresses();
    let moved =
        [0usize, 1, 2, 3].map(|at| (before[at].0 != after[at].0, before[at].1 != after[at].1));
    assert_eq!(moved, [(true, true), (true, true), (true, true), (true, false)]);
    assert_eq!(reply.expect("a string"), text(3, 20_000));
}

#[test]
fn a_slot_with_many_keys_takes_many_steps() {
    let keyspace = keyspace();
    (0..4000).for_each(|at| put(&keyspace, 2 * at + 1, Some(string(2 * at + 1, 9))));
    let (steps, keys) = run_pass(&keyspace, 100);
    assert!(keys == 4000 && steps > 100, "{keys} keys in {steps} steps");
}

#[test]
fn a_half_empty_table_shrinks_once() {
    // A table of one array, and one of several segments.
    for count in [50, 4000] {
        let keyspace = keyspace();
        (0..count).for_each(|at| put(&keyspace, 2 * at + 1, Some(string(2 * at + 1, 9))));
        (0..count * 11 / 20).for_each(|at| put(&keyspace, 2 * at + 1, None));
        let bytes = || keyspace.with_slot(place(1), |store| store.table().bytes());
        let sparse = bytes();
        run_pass(&keyspace, 100);
        let dense = bytes();
        assert!(dense * 4 < sparse * 3, "{count} keys: {sparse} to {dense} bytes");
        run_pass(&keyspace, 100);
        assert_eq!(bytes(), dense);
    }
}

#[test]
fn a_pass_waits_at_a_reserved_slot_until_it_is_told_to_skip_it() {
    let keyspace = keyspace();
    [0, 1].into_iter().for_each(|key| put(&keyspace, key, Some(string(key, 9))));
    let mut lock = BatchLock::enter(keyspace.keyspace_lock(), 0, false).expect("it is shared");
    let mut locked = crate::keyspace::LockedSlots::new(&keyspace, place(0).db, Millis::ZERO);
    locked.take_keys_and(&mut [], &[place(0)]);
    let _suspended = lock.suspend(&mut locked, Millis::ZERO, Work::Scripts);
    let mut pass = DefragPass::default();
    let mut defrag = Defrag::moving_everything(1000);
    let blocked = DefragStep { is_blocked: true, ..DefragStep::default() };
    assert_eq!([(); 2].map(|()| pass.step(&keyspace, &mut defrag)), [blocked; 2]);
    pass.skip_slot();
    let step = pass.step(&keyspace, &mut defrag);
    assert!(step.is_finished && step.key_hits == 1, "{step:?}");
}
