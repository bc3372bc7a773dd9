//! Tests of sessions that wait for a slot reservation.

use std::assert_matches;
use std::collections::VecDeque;
use std::task::Waker;

use crate::base::{Millis, Slot};
use crate::engine::testing::{Local, show};
use crate::engine::unix_millis;
use crate::keyspace::{BatchLock, LockedSlots, Place, Work};
use crate::state::Mail;
use crate::state::conditions::Condition;

/// Runs `work` while the slot of `key` is reserved as by MIGRATE, so that waits have no deadline.
pub(in crate::engine) fn while_reserved(local: &Local, key: &[u8], work: impl FnOnce()) {
    let keyspace = &local.server.keyspace;
    let mut lock = BatchLock::enter(keyspace.keyspace_lock(), 3, false).expect("it is shared");
    let mut db = LockedSlots::new(keyspace, 0, Millis::ZERO);
    db.take_keys_and(&mut [], &[Place { db: 0, slot: Slot::of(key) }]);
    let _suspended = lock.suspend(&mut db, unix_millis(), Work::Transfer);
    work();
}

#[test]
fn demotion_does_not_hide_the_end_of_a_reservation() {
    let local = Local::default();
    let mut reader = local.another(1);
    while_reserved(&local, b"k", || assert!(reader.feed(b"GET k\r\n").is_empty()));
    reader.client().shared.post(Mail::Demoted);
    assert_eq!(reader.collect().iter().map(show).collect::<Vec<_>>(), ["nil"]);
}

#[test]
fn blocked_client_is_rechecked_once_however_often_its_other_key_changes() {
    let local = Local::default();
    let mut consumer = local.another(1);
    let mut producer = local.another(2);
    assert!(consumer.feed(b"BLPOP a b 0\r\n").is_empty());
    for _ in 0..2 {
        while_reserved(&local, b"b", || {
            (0..5).for_each(|_| producer.check("RPUSH a x => :1\nDEL a => :1"));
        });
        let mut mail = VecDeque::new();
        consumer.client().shared.collect(Waker::noop(), &mut mail);
        assert_matches!(mail.make_contiguous(), [Mail::Recheck]);
    }
}

#[test]
fn time_and_permissions_are_those_after_the_wait_for_a_lock() {
    let local = Local::default();
    let server = &local.server;
    let mut locker = local.another(1);
    let mut reader = local.another(2);
    let set_rules = |rules: &[&str]| {
        let new = server.acl.new_users(&server.settings());
        server.put_users(server.acl.users().with_rules(b"u", rules, new).expect("valid rules"));
    };
    set_rules(&["on", "nopass", "~*", "+@all"]);
    reader.check("AUTH u x => +OK");
    locker.use_real_clock();
    let mut db = LockedSlots::new(&server.keyspace, 0, Millis::ZERO);
    db.take_keys_and(&mut [], &[Place { db: 0, slot: Slot::of(b"k") }]);
    std::thread::scope(|scope| {
        let set = scope.spawn(|| locker.check("SET k v PX 3600000 => +OK"));
        let get = scope.spawn(|| show(&reader.run(&["GET", "k"])));
        let began = unix_millis();
        while unix_millis().since(began) < Millis(100) {
            std::thread::yield_now();
        }
        set_rules(&["-get"]);
        let earliest = unix_millis();
        drop(db);
        set.join().expect("it is set");
        assert!(get.join().expect("a reply").starts_with("-NOPERM"));
        let expires = local.another(0).run(&["PEXPIRETIME", "k"]);
        let is_late = |at| at >= (earliest.0 + 3_600_000 - 1) as i64;
        assert_matches!(expires, crate::resp::Value::Int(at) if is_late(at));
    });
}

#[test]
fn blocked_client_whose_slot_was_reserved_is_not_served_during_a_pause() {
    let local = Local::default();
    let mut mover = local.another(1);
    let mut producer = local.another(2);
    assert!(mover.feed(b"BLMOVE a b LEFT LEFT 0\r\n").is_empty());
    while_reserved(&local, b"b", || producer.check("RPUSH a x => :1"));
    local.server.conditions.set(Condition::PAUSE_WRITES, true);
    assert!(mover.collect().is_empty());
    producer.check("LLEN a => :1");
    local.server.conditions.set(Condition::PAUSE_WRITES, false);
    let mut replies = mover.deliver(Mail::Wake);
    replies.extend(mover.collect());
    assert_eq!(replies.iter().map(show).collect::<Vec<_>>(), ["\"x\""]);
}
