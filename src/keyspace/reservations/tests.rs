use super::queue::{GRACE, TIME_TO_RUN, WAITERS_MAX};
use super::*;
use crate::base::{KeyHasher, Rng};
use crate::keyspace::{BatchLock, Key, Keyspace, Lifetime, LockedSlots, NewStr};

const NOW: Millis = Millis(1_000_000);
const LIMIT: Millis = Millis(5_000);

fn place(number: u16) -> Place {
    Place { db: 0, slot: Slot::new(number).expect("a slot") }
}

fn scope(numbers: &[u16], token: bool) -> Scope {
    Scope { places: numbers.iter().copied().map(place).collect(), token, whole: false }
}

fn reserve(table: &Reservations, scope: Scope) -> Reservation {
    let own = table.begin(0, NOW, Work::Scripts);
    table.extend(&own, scope);
    own
}

#[test]
fn reservation_covers_only_its_slots_in_their_database() {
    let table = Reservations::default();
    let own = reserve(&table, scope(&[1, 2], false));
    assert!(table.has(place(2)) && !table.has(place(3)) && !table.has(Place { db: 1, ..place(2) }));
    assert_eq!((table.on_token(), table.on_keyspace()), (None, None));
    table.extend(&own, Scope::WHOLE);
    assert!(table.has(place(3)) && table.on_token() == Some(own));
    table.end(&own);
    assert!(!table.any() && table.on([1, 2, 3].map(place).into_iter()).is_none());
}

/// Three scripts wait in a ring. Each in turn has the token, or none has.
#[test]
fn deadlock_has_one_victim_which_lacks_the_token() {
    for holder in 0..4 {
        let table = Reservations::default();
        let own = [0, 1, 2].map(|at| reserve(&table, scope(&[at], at == holder)));
        let chain = [0, 1].map(|at| table.begin_wait(&own[at], &own[at + 1]));
        assert!(!chain.iter().any(|signal| signal.is_set()));
        let last = table.begin_wait(&own[2], &own[0]);
        let woken = [&chain[0], &chain[1], &last].map(|signal| signal.is_set());
        let victim = if holder == 2 { 0 } else { 2 };
        assert_eq!(woken, [0, 1, 2].map(|at| at == victim), "token at {holder}");
        assert_eq!(table.end_wait(&own[victim]), Err(Deadlock));
        table.end(&own[victim]);
        let next = (victim + 2) % 3;
        assert!([&chain[0], &chain[1], &last][next].is_set());
        assert_eq!(table.end_wait(&own[next]), Ok(()));
    }
}

#[test]
fn waiter_has_precedence_from_its_grace_period_until_its_blocker_is_too_old() {
    let table = Reservations::default();
    let blocker = reserve(&table, scope(&[1], false));
    let older = table.queue().join(scope(&[2], false), NOW + LIMIT, None);
    let ticket = table.queue().join(scope(&[1, 2], false), NOW, None);
    let holds_back = |slot, ticket: Option<&Ticket>, now| {
        table.precedence(&scope(&[slot], false), ticket, (now, LIMIT)).is_some()
    };
    assert!(!holds_back(2, None, NOW + GRACE - Millis(1)) && holds_back(2, None, NOW + GRACE));
    assert!(!holds_back(3, None, NOW + GRACE) && !holds_back(2, older.as_ref(), NOW + GRACE));
    assert!(holds_back(2, None, NOW + LIMIT - Millis(1)) && !holds_back(2, None, NOW + LIMIT));
    table.end(&blocker);
    let free = NOW + GRACE;
    assert!(holds_back(2, None, free) && holds_back(2, None, free + TIME_TO_RUN - Millis(1)));
    assert!(!holds_back(2, None, free + TIME_TO_RUN), "the waiter's thread is busy");
    drop((older, ticket));
    assert!(!table.queue().any());
}

#[test]
fn full_queue_still_admits_waiters_for_the_whole_keyspace() {
    let table = Reservations::default();
    let join = |scope| table.queue().join(scope, NOW, None);
    let tickets: Vec<_> = (0..WAITERS_MAX).map(|_| join(scope(&[1], false))).collect();
    assert!(tickets.iter().all(Option::is_some));
    assert!(join(scope(&[1], false)).is_none() && join(Scope::WHOLE).is_some());
}

#[test]
fn suspended_batch_holds_no_lock_and_publishes_its_counts_when_it_ends() {
    let keyspace = Keyspace::new(1, KeyHasher::seeded(&mut Rng::from_seed(1)), 2);
    let keyspace_lock = keyspace.keyspace_lock();
    let mut lock = BatchLock::enter(keyspace_lock, 0, false).expect("it is shared");
    lock.take_token();
    let mut keys = [Key::new(b"key", keyspace.hash(b"key"), Slot::of(b"key"))];
    let mut db = LockedSlots::lock(&keyspace, 0, &mut keys, NOW);
    let own = db.place(&keys[0]);
    let low = place(0);
    db.set_string(&keys[0], NewStr::Int(1), Lifetime::Forever);
    let (_, unlocked) = lock.suspend(&mut db, NOW, Work::Scripts);

    assert!(!keyspace_lock.is_held() && keyspace.slot(own).try_lock().is_some());
    drop(keyspace_lock.token());
    assert!(keyspace_lock.exclusive_unless_reserved().is_err());
    assert!(!LockedSlots::new(&keyspace, 0, NOW).try_lock_more(&[own]));
    assert_eq!(keyspace.with_unreserved_slot(own, |_| ()), None);
    assert_eq!(keyspace.counts(0), (0, 0));

    lock.resume();
    assert!(db.relock(unlocked, &[low]) && db.has(low));
    assert!(db.exists(&keys[0]), "a bound key stays valid");
    drop((db, lock));
    assert_eq!(keyspace.counts(0), (1, 0));
    assert!(keyspace_lock.exclusive_unless_reserved().is_ok());
}
