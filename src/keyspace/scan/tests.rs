use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::base::{KeyHasher, Millis, Rng};
use crate::keyspace::{Key, Keyspace, Lifetime, NewStr};

const NOW: Millis = Millis(1_000_000);
/// Clients can store a smaller cursor in an `int`.
const CURSOR_MAX: u64 = 1 << 31;

fn keyspace() -> Keyspace {
    Keyspace::new(2, KeyHasher::seeded(&mut Rng::from_seed(1)), 4)
}

fn change(keyspace: &Keyspace, name: &str, work: impl FnOnce(&mut LockedSlots<'_>, &Key<'_>)) {
    let name = name.as_bytes();
    let mut keys = [Key::new(name, keyspace.hash(name), Slot::of(name))];
    let mut locked = LockedSlots::lock(keyspace, 0, &mut keys, NOW);
    work(&mut locked, &keys[0]);
}

fn set(keyspace: &Keyspace, name: &str, lifetime: Lifetime) {
    change(keyspace, name, |locked, key| {
        locked.set_string(key, NewStr::Bytes(b"v"), lifetime);
    });
}

fn name(entry: EntryRef<'_>) -> String {
    String::from_utf8(entry.key().to_vec()).expect("text")
}

/// A keyspace in which every fourth key expires right after `NOW`.
fn with_expired(count: u32) -> Keyspace {
    let keyspace = keyspace();
    for number in 0..count {
        let lifetime = match number % 4 {
            0 => Lifetime::Until(NOW + Millis(1)),
            _ => Lifetime::Forever,
        };
        set(&keyspace, &number.to_string(), lifetime);
    }
    keyspace
}

/// Scans to the end. Returns the keys seen, the keys deleted, and the number of calls.
fn scan_all(
    locked: &mut LockedSlots<'_>,
    count: usize,
) -> (BTreeSet<String>, BTreeSet<String>, usize) {
    let mut seen = BTreeSet::new();
    let mut gone = BTreeSet::new();
    let mut cursor = 0;
    let mut calls = 0;
    loop {
        let mut page = 0;
        let show = |entry: EntryRef<'_>| {
            page += 1;
            assert!(seen.insert(name(entry)), "nothing moves, so nothing comes twice");
        };
        cursor = AllSlots(locked).scan(cursor, count, show, |place, key| {
            assert_eq!(place, Place { db: 0, slot: Slot::of(key) });
            gone.insert(String::from_utf8(key.to_vec()).expect("text"));
        });
        assert!(page < 4 * count, "COUNT bounds a page");
        assert!(cursor < CURSOR_MAX);
        calls += 1;
        if cursor == 0 {
            return (seen, gone, calls);
        }
    }
}

#[test]
fn a_scan_shows_every_key_and_random_ones_are_spread() {
    let keyspace = with_expired(4000);
    keyspace.set_expiry(Expiry::Hide);
    let mut locked = LockedSlots::lock(&keyspace, 0, &mut [], NOW + Millis(2));
    let (seen, gone, calls) = scan_all(&mut locked, 10);
    assert_eq!(seen, (0..4000).filter(|n| n % 4 != 0).map(|n| n.to_string()).collect());
    assert!(calls > 200);
    let mut rng = Rng::from_seed(4);
    let mut draw =
        || AllSlots(&mut locked).random_key(&mut rng, |_, _| panic!("a replica removes nothing"));
    let drawn: BTreeSet<_> = (0..300).filter_map(|_| draw()).collect();
    assert!(drawn.len() > 250, "{}", drawn.len());
    assert!(gone.is_empty());
    assert_eq!(keyspace.counts(0), (4000, 1000));
}

#[test]
fn a_scan_removes_the_expired_keys_it_meets() {
    let keyspace = with_expired(1000);
    let mut locked = LockedSlots::lock(&keyspace, 0, &mut [], NOW + Millis(2));
    let (seen, gone, _) = scan_all(&mut locked, 50);
    assert_eq!((seen.len(), gone.len()), (750, 250));
    assert!(gone.iter().all(|name| name.parse::<u32>().expect("a number") % 4 == 0));
    assert_eq!(locked.release().expired, 250);
    assert_eq!(keyspace.counts(0), (750, 0));
}

#[test]
fn scan_in_exclusive_mode_records_expired_keys() {
    let keyspace = with_expired(1000);
    let guard = keyspace.keyspace_lock().exclusive();
    let mut locked = LockedSlots::exclusive(&keyspace, 0, &mut [], NOW + Millis(2));
    let on_expired = |_: Place, _: &[u8]| panic!("they are incidents");
    AllSlots(&mut locked).scan(0, 1000, |_| (), on_expired);
    assert_eq!(locked.side_effects.len(), 250);
    locked.release();
    assert_eq!(keyspace.counts(0), (750, 0));
    drop(guard);
}

#[test]
fn the_one_live_key_is_drawn_whatever_has_expired() {
    let keyspace = keyspace();
    set(&keyspace, "live", Lifetime::Forever);
    for number in 0..2000 {
        set(&keyspace, &number.to_string(), Lifetime::Until(NOW + Millis(1)));
    }
    let mut locked = LockedSlots::lock(&keyspace, 0, &mut [], NOW + Millis(2));
    let drawn =
        AllSlots(&mut locked).random_key(&mut Rng::from_seed(4), |_, key| assert_ne!(key, b"live"));
    assert_eq!(drawn, Some(b"live".to_vec()));
}

#[test]
fn a_lone_key_is_scanned_and_drawn() {
    let keyspace = keyspace();
    set(&keyspace, "key", Lifetime::Forever);
    let mut locked = LockedSlots::lock(&keyspace, 0, &mut [], NOW);
    assert_eq!(
        AllSlots(&mut locked).random_key(&mut Rng::from_seed(4), |_, _| ()),
        Some(b"key".to_vec())
    );
    assert_eq!(scan_all(&mut locked, 10).0, BTreeSet::from(["key".to_owned()]));
    let mut named = Vec::new();
    AllSlots(&mut locked).scan_slot(Slot::of(b"key"), 10, |entry| named.push(name(entry)));
    assert_eq!(named, ["key"]);
    AllSlots(&mut locked).scan(u64::MAX, 10, |_| (), |_, _| ());
}

#[test]
fn random_keys_are_about_equally_likely_in_slots_of_different_sizes() {
    let keyspace = keyspace();
    let tagged = (0..10).map(|number| format!("{{tag}}{number}"));
    let names: Vec<String> = tagged.chain((0..3).map(|number| number.to_string())).collect();
    names.iter().for_each(|name| set(&keyspace, name, Lifetime::Forever));
    let mut locked = LockedSlots::lock(&keyspace, 0, &mut [], NOW);
    let mut rng = Rng::from_seed(4);
    let mut draw = || AllSlots(&mut locked).random_key(&mut rng, |_, _| ()).expect("a key");
    let drawn: Vec<Vec<u8>> = (0..400 * names.len()).map(|_| draw()).collect();
    for name in names {
        let count = drawn.iter().filter(|key| *key == name.as_bytes()).count();
        assert!((300..500).contains(&count), "{name}: {count}");
    }
}

/// The percentage of random keys whose names start with `prefix`.
fn drawn_percent(locked: &mut LockedSlots<'_>, prefix: &str) -> usize {
    let mut rng = Rng::from_seed(4);
    let draw = |_| AllSlots(locked).random_key(&mut rng, |_, _| ()).expect("a key");
    (0..1000).map(draw).filter(|key| key.starts_with(prefix.as_bytes())).count() / 10
}

#[test]
fn random_keys_are_fair_to_slots_that_become_crowded_or_shrink() {
    let keyspace = keyspace();
    let names = |prefix: &'static str| (0..1000).map(move |number| format!("{prefix}{number}"));
    let fill = |prefix| names(prefix).for_each(|it| set(&keyspace, &it, Lifetime::Forever));
    let percent =
        |prefix| drawn_percent(&mut LockedSlots::lock(&keyspace, 0, &mut [], NOW), prefix);
    fill("{early}");
    fill("plain");
    assert!((44..56).contains(&percent("{early}")));
    for name in names("{early}").skip(1) {
        change(&keyspace, &name, |locked, key| assert!(locked.remove(key)));
    }
    // The mean is as before, so the set is not rebuilt.
    fill("{late}");
    assert!((44..56).contains(&percent("{late}")));
    assert_eq!(percent("{early}"), 0);
}

#[test]
fn random_keys_are_fair_to_a_slot_that_the_same_batch_has_crowded() {
    let keyspace = keyspace();
    (0..500).for_each(|number| set(&keyspace, &number.to_string(), Lifetime::Forever));
    let _guard = keyspace.keyspace_lock().exclusive();
    let mut locked = LockedSlots::exclusive(&keyspace, 0, &mut [], NOW);
    for name in (0..500).map(|number| format!("{{tag}}{number}")) {
        let key = locked.key(name.as_bytes());
        locked.set_string(&key, NewStr::Bytes(b"v"), Lifetime::Forever);
    }
    assert!((44..56).contains(&drawn_percent(&mut locked, "{tag}")));
}

#[test]
fn scan_of_one_slot_continues_at_its_cursor() {
    let keyspace = with_expired(100);
    let slot = Slot::of(b"tag");
    (0..200).for_each(|number| set(&keyspace, &format!("{{tag}}{number}"), Lifetime::Forever));
    let mut locked = LockedSlots::lock(&keyspace, 0, &mut [], NOW);
    let mut seen = Vec::new();
    let mut cursor = 0;
    let mut calls = 0;
    while calls == 0 || cursor != 0 {
        let show = |entry: EntryRef<'_>| seen.push(name(entry));
        cursor = AllSlots(&mut locked).scan_only(slot, cursor, 10, show, |_, _| ());
        calls += 1;
    }
    assert!(calls > 5 && seen.iter().all(|name| name.starts_with("{tag}")));
    assert_eq!(seen.len(), 200);
    let show = |_: EntryRef<'_>| panic!("the cursor is past the slot");
    assert_eq!(AllSlots(&mut locked).scan_only(slot, CURSOR_MAX - 1, 10, show, |_, _| ()), 0);
}

#[test]
fn pages_of_a_crowded_slot_end_at_round_positions_and_repeat_no_key() {
    let keyspace = keyspace();
    (0..5000).for_each(|number| set(&keyspace, &format!("{{tag}}{number}"), Lifetime::Forever));
    let mut locked = LockedSlots::lock(&keyspace, 0, &mut [], NOW);
    let (seen, _, calls) = scan_all(&mut locked, 12);
    assert!(seen.len() == 5000 && (200..=257).contains(&calls), "{calls}");
    let bits = |keys| (POSITIONS_END / round_step(keys)).ilog2();
    assert_eq!([1, 1024, 1025, 1 << 21, usize::MAX].map(bits), [5, 5, 6, 16, 16]);
}

#[test]
fn cursor_of_release_0_7_starts_the_scan() {
    let start = (Slot::new(0).unwrap(), 0);
    for cursor in [1 << 30, 1 << 31 | 1, 77 << POSITION_BITS, u64::MAX] {
        assert_eq!(unpack(cursor), start, "{cursor}");
    }
    let last = (Slot::all().next_back().unwrap(), POSITIONS_END - round_step(usize::MAX));
    assert_eq!((pack(last.0, last.1), unpack(CURSOR_MAX - 1)), (CURSOR_MAX - 1, last));
}

#[test]
fn all_slots_needs_the_declaration_and_no_slot_locks() {
    let keyspace = keyspace();
    let mut locked = LockedSlots::lock(&keyspace, 0, &mut [], NOW);
    assert!(locked.all_slots(Plan::Alone).is_err());
    assert!(locked.all_slots(Plan::AllSlots).is_ok());
    change(&keyspace, "key", |locked, _| assert!(locked.all_slots(Plan::AllSlots).is_err()));
}

#[test]
fn hidden_keys_are_not_counted_while_their_slot_is_locked() {
    let keyspace = keyspace();
    keyspace.hide(&[Slot::of(b"hidden")].into_iter().collect(), &Default::default());
    set(&keyspace, "hidden", Lifetime::Until(NOW + Millis(1)));
    set(&keyspace, "shown", Lifetime::Forever);
    change(&keyspace, "hidden", |locked, _| {
        assert_eq!(locked.keyspace().visible_counts(0), (1, 0));
    });
    keyspace.hide(&Default::default(), &Default::default());
    assert_eq!(keyspace.visible_counts(0), (2, 1));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases / 4))]

    /// Half of the keys share a slot, so that its table goes through every representation.
    #[test]
    fn keys_that_stay_are_shown_whatever_is_resized_meanwhile(
        kept in 1..300u32,
        count in 1..40usize,
        bursts in prop::collection::vec((any::<bool>(), 1..200u32), 1..60),
    ) {
        let keyspace = keyspace();
        let of = |number: u32| match number % 2 {
            0 => format!("{{tag}}{number}"),
            _ => number.to_string(),
        };
        (0..kept).for_each(|number| set(&keyspace, &of(number), Lifetime::Forever));
        let mut seen = BTreeSet::new();
        let mut cursor = 0;
        let mut others = kept;
        for (grow, burst) in bursts.into_iter().cycle() {
            let mut locked = LockedSlots::lock(&keyspace, 0, &mut [], NOW);
            let show = |entry: EntryRef<'_>| {
                assert!(seen.insert(name(entry)), "a resize repeats no key");
            };
            // Round-trip the cursor through an `int`, as some clients do.
            cursor = AllSlots(&mut locked).scan(cursor, count, show, |_, _| ()) as i32 as u64;
            locked.release();
            if cursor == 0 {
                break;
            }
            for _ in 0..burst {
                // Growth is bounded, or the scan would never reach the end.
                if grow && others < kept + 2000 {
                    set(&keyspace, &of(others), Lifetime::Forever);
                    others += 1;
                } else if others > kept {
                    others -= 1;
                    change(&keyspace, &of(others), |locked, key| assert!(locked.remove(key)));
                }
            }
        }
        prop_assert!((0..kept).all(|number| seen.contains(&of(number))));
    }
}
