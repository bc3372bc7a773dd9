//! Tests of sessions that wait for a slot reservation.

use std::collections::VecDeque;
use std::task::Waker;

use crate::base::{Millis, Slot};
use crate::engine::testing::{Local, show};
use crate::engine::unix_millis;
use crate::keyspace::{BatchLock, LockedSlots, Place, Work};
use crate::state::Mail;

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
    let (mut consumer, mut producer) = (local.another(1), local.another(2));
    assert!(consumer.feed(b"BLPOP a b 0\r\n").is_empty());
    for _ in 0..2 {
        while_reserved(&local, b"b", || {
            (0..5).for_each(|_| producer.check("RPUSH a x => :1\nDEL a => :1"));
        });
        let mut mail = VecDeque::new();
        consumer.client().shared.collect(Waker::noop(), &mut mail);
        assert!(matches!(mail.make_contiguous(), [Mail::Recheck]), "{mail:?}");
    }
}
