use std::collections::VecDeque;

use super::*;
use crate::base::Millis;
use crate::state::clients::client::Origin;

#[test]
fn a_need_is_met_by_disks_and_replicas_together() {
    let durability = Durability::new(0);
    let position = WritePosition::in_log(10);
    let need = Requirement {
        position,
        on_disk: true,
        replicas: 2,
        replica_disks: 1,
        ..Requirement::default()
    };
    durability.synced(WritePosition::in_log(10));
    durability.acknowledged(1, 10, 0);
    durability.acknowledged(2, 9, 0);
    assert!(!durability.is_met(&need));
    durability.acknowledged(2, 12, 10);
    assert!(durability.is_met(&need));
    durability.acknowledged(2, 3, 3);
    assert!(durability.is_met(&need), "acknowledgements do not go back");
    durability.forget_replica(1);
    assert!(!durability.is_met(&need));
    assert_eq!(durability.replicas_at(10), (1, 1));
    assert!(
        durability
            .is_met(&Requirement { position: WritePosition::in_log(10), ..Requirement::default() })
    );
}

#[test]
fn replica_local_writes_become_durable_independently() {
    let durability = Durability::new(0);
    let need = |offset, local| {
        let position = WritePosition { offset, local };
        Requirement { position, on_disk: true, ..Requirement::default() }
    };
    durability.synced(WritePosition { offset: 10, local: 20 });
    assert!(durability.is_met(&need(10, 20)) && durability.is_met(&need(0, 20)));
    assert!(!durability.is_met(&need(0, 21)) && !durability.is_met(&need(11, 0)));
    durability.reset_disk_offset();
    assert!(durability.is_met(&need(0, 20)) && !durability.is_met(&need(1, 0)));
}

fn client(id: u64, worker: usize) -> Arc<ClientShared> {
    let origin = Origin { worker, ..Origin::here() };
    Arc::new(ClientShared::new(id, origin, Millis(1)))
}

/// The tickets of the notifications that a connection has received.
fn notified_tickets(client: &ClientShared) -> Vec<u64> {
    let mut mail = VecDeque::new();
    client.collect(Waker::noop(), &mut mail);
    let ticket = |mail| match mail {
        Mail::Durable { ticket } => ticket,
        other => panic!("{other:?}"),
    };
    mail.into_iter().map(ticket).collect()
}

fn on_disk(offset: u64) -> Requirement {
    Requirement { position: WritePosition::in_log(offset), on_disk: true, ..Requirement::default() }
}

#[test]
fn worker_is_woken_once_and_notifies_its_own_connections() {
    #[derive(Default)]
    struct Woken(AtomicUsize);
    impl std::task::Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }
    let durability = Durability::new(1);
    let woken = Arc::new(Woken::default());
    let waker = Waker::from(Arc::clone(&woken));
    durability.serve(0, &waker);
    let [first, second, late, stranger] =
        [(1, 0), (2, 0), (3, 0), (4, 9)].map(|(id, worker)| client(id, worker));
    durability.enter(on_disk(10), &first, 11);
    durability.enter(on_disk(20), &second, 12);
    durability.enter(on_disk(30), &late, 13);
    durability.enter(on_disk(10), &stranger, 14);
    durability.synced(WritePosition::in_log(20));
    assert_eq!((woken.0.load(Ordering::SeqCst), durability.waiting()), (1, 1));
    assert_eq!(notified_tickets(&stranger), [14], "it belongs to no worker");
    assert_eq!(notified_tickets(&first), [0; 0], "only its worker notifies it");
    assert_eq!(durability.cancel(2), None, "its need is met");
    durability.serve(0, &waker);
    assert_eq!((notified_tickets(&first), notified_tickets(&second)), (vec![11], vec![12]));
    assert_eq!((notified_tickets(&late), durability.cancel(3)), (vec![], Some(13)));
    durability.synced(WritePosition::in_log(30));
    assert_eq!((woken.0.load(Ordering::SeqCst), durability.waiting()), (1, 0));
    durability.enter(on_disk(30), &late, 15);
    assert_eq!(notified_tickets(&late), [15], "it is met already");
}

#[test]
fn group_commit_waits_for_the_wanted_number_of_clients() {
    const LONG: Duration = Duration::from_secs(3600);
    let durability = Durability::new(0);
    durability.enter(on_disk(1), &client(1, 0), 1);
    durability.gather(1, LONG, LONG);
    durability.gather(2, Duration::from_millis(1), LONG);
    durability.gather(2, LONG, Duration::from_millis(1));
    std::thread::scope(|scope| {
        let gathering = scope.spawn(|| durability.gather(3, LONG, LONG));
        // From now on, arriving connections must wake the waiting thread.
        while durability.wanted.load(Ordering::SeqCst) != 3 {
            std::thread::yield_now();
        }
        for id in 2..=3 {
            durability.enter(on_disk(1), &client(id, 0), 1);
        }
        gathering.join().expect("they have come");
    });
    durability.leave(2, 1);
    assert_eq!(durability.waiting(), 2);
}
