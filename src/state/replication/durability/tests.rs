use std::collections::VecDeque;

use super::*;
use crate::base::Millis;
use crate::state::clients::client::Origin;

#[test]
fn a_need_is_met_by_disks_and_replicas_together() {
    let gate = Durability::new(0);
    let reach = WritePosition::in_log(10);
    let need = Requirement {
        position: reach,
        on_disk: true,
        replicas: 2,
        replica_disks: 1,
        ..Requirement::default()
    };
    gate.synced(WritePosition::in_log(10));
    gate.acknowledged(1, 10, 0);
    gate.acknowledged(2, 9, 0);
    assert!(!gate.is_met(&need));
    gate.acknowledged(2, 12, 10);
    assert!(gate.is_met(&need));
    gate.acknowledged(2, 3, 3);
    assert!(gate.is_met(&need), "acknowledgements do not go back");
    gate.forget_replica(1);
    assert!(!gate.is_met(&need));
    assert_eq!(gate.replicas_at(10), (1, 1));
    assert!(
        gate.is_met(&Requirement { position: WritePosition::in_log(10), ..Requirement::default() })
    );
}

#[test]
fn replica_local_writes_become_durable_independently() {
    let gate = Durability::new(0);
    let need = |offset, aside| {
        let reach = WritePosition { offset, local: aside };
        Requirement { position: reach, on_disk: true, ..Requirement::default() }
    };
    gate.synced(WritePosition { offset: 10, local: 20 });
    assert!(gate.is_met(&need(10, 20)) && gate.is_met(&need(0, 20)));
    assert!(!gate.is_met(&need(0, 21)) && !gate.is_met(&need(11, 0)));
    gate.reset_disk_offset();
    assert!(gate.is_met(&need(0, 20)) && !gate.is_met(&need(1, 0)));
}

fn client(id: u64, worker: usize) -> Arc<ClientShared> {
    let origin = Origin {
        peer: String::new(),
        local: String::new(),
        fd: 0,
        worker,
        unix_socket: false,
        loopback: true,
    };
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
    let (gate, woken) = (Durability::new(1), Arc::new(Woken::default()));
    let waker = Waker::from(Arc::clone(&woken));
    gate.serve(0, &waker);
    let [first, second, late, stranger] =
        [(1, 0), (2, 0), (3, 0), (4, 9)].map(|(id, worker)| client(id, worker));
    gate.enter(on_disk(10), &first, 11);
    gate.enter(on_disk(20), &second, 12);
    gate.enter(on_disk(30), &late, 13);
    gate.enter(on_disk(10), &stranger, 14);
    gate.synced(WritePosition::in_log(20));
    assert_eq!((woken.0.load(Ordering::SeqCst), gate.waiting()), (1, 1));
    assert_eq!(notified_tickets(&stranger), [14], "it belongs to no worker");
    assert_eq!(notified_tickets(&first), [0; 0], "only its worker notifies it");
    assert_eq!(gate.cancel(2), None, "its need is met");
    gate.serve(0, &waker);
    assert_eq!((notified_tickets(&first), notified_tickets(&second)), (vec![11], vec![12]));
    assert_eq!((notified_tickets(&late), gate.cancel(3)), (vec![], Some(13)));
    gate.synced(WritePosition::in_log(30));
    assert_eq!((woken.0.load(Ordering::SeqCst), gate.waiting()), (1, 0));
    gate.enter(on_disk(30), &late, 15);
    assert_eq!(notified_tickets(&late), [15], "it is met already");
}

#[test]
fn group_commit_waits_for_the_wanted_number_of_clients() {
    const LONG: Duration = Duration::from_secs(3600);
    let gate = Durability::new(0);
    gate.enter(on_disk(1), &client(1, 0), 1);
    gate.gather(1, LONG, LONG);
    gate.gather(2, Duration::from_millis(1), LONG);
    gate.gather(2, LONG, Duration::from_millis(1));
    std::thread::scope(|scope| {
        let gathering = scope.spawn(|| gate.gather(3, LONG, LONG));
        // From now on, arriving connections must wake the waiting thread.
        while gate.wanted.load(Ordering::SeqCst) != 3 {
            std::thread::yield_now();
        }
        for id in 2..=3 {
            gate.enter(on_disk(1), &client(id, 0), 1);
        }
        gathering.join().expect("they have come");
    });
    gate.leave(2, 1);
    assert_eq!(gate.waiting(), 2);
}
