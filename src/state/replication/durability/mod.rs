//! The durability tracker: how far the replication log is durable, and the clients that wait for
//! it.
//!
//! WAIT, WAITAOF, `appendfsync always` and `min-replicas-to-ack` share one mechanism. A connection
//! needs a log offset to be on the local disk, or acknowledged by a number of replicas. The threads
//! that learn of such progress report it here, and each satisfied connection gets a message.
//! Workers never block on the tracker.
//!
//! Each worker has its own wait queue. A worker is woken once for all its satisfied connections and
//! notifies them itself. On its own thread, that needs no system call and no contended lock.

mod confirmation;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::Waker;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::replication::WritePosition;
pub use crate::shard::Tenure;
use crate::shard::{Member, ReadIndex};
use crate::state::{ClientShared, Mail};

/// A durability requirement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Requirement {
    /// The position up to which the requirement applies.
    pub position: WritePosition,
    /// On the disk of this node.
    pub on_disk: bool,
    /// Applied by this many replicas.
    pub replicas: usize,
    /// The same, but if fewer replicas are connected, all of those suffice.
    pub connected_replicas: u16,
    /// On the disks of this many replicas.
    pub replica_disks: usize,
    /// Committed: on enough members of the shard that no failover can lose it.
    pub is_committed: bool,
    /// Committed while no node can be promoted without shard votes.
    pub is_linearizable: bool,
    /// Applied by every replica that may hold a read lease.
    pub is_covered: bool,
    /// Met before this tenure ends. Afterwards the same offsets may hold another primary's writes.
    pub tenure: Option<Tenure>,
}

/// The offsets that one replica has acknowledged.
#[derive(Clone, Copy, Debug, Default)]
struct Acknowledged {
    applied: u64,
    on_disk: u64,
}

#[derive(Debug)]
struct Pending {
    need: Requirement,
    client: Arc<ClientShared>,
    ticket: u64,
}

/// One worker's queue of waiting connections.
#[derive(Debug, Default)]
struct WaitQueue {
    pending: Vec<Pending>,
    /// Connections whose requirement is met and that have not been notified yet.
    met: Vec<Pending>,
    /// Wakes the worker's task that notifies them. Without one, the reporting thread does it.
    waker: Option<Waker>,
    /// The offset for which that task must append a barrier.
    barrier: Option<u64>,
}

/// A value of the on-disk offset: nothing is on disk, not even offset zero.
const NOTHING: u64 = u64::MAX;

/// The durable offsets of the replication log, and the connections that wait for them.
#[derive(Debug)]
#[repr(align(128))]
pub struct Durability {
    /// The log offset that is fsynced locally, or [`NOTHING`].
    on_disk: AtomicU64,
    /// The same for replica-local writes ([`WritePosition::local`]), which are tracked
    /// independently.
    local_on_disk: AtomicU64,
    replicas: Mutex<BTreeMap<u64, Acknowledged>>,
    /// The number of replicas that report that they are applying a long command.
    busy_replicas: AtomicUsize,
    read_index: ReadIndex,
    /// The offset that every holder of a read lease has applied, or `u64::MAX` without one.
    covered: AtomicU64,
    /// Clients with lower IDs connected before the latest demotion.
    first_client_of_tenure: AtomicU64,
    /// Clients with lower IDs connected before sentinels stopped advertising this server as the
    /// primary. It is `u64::MAX` while they may still do so.
    first_client_not_misled: AtomicU64,
    /// One queue per worker, and a last one for connections without a worker.
    queues: Vec<Mutex<WaitQueue>>,
    /// The number of connections in all queues whose requirement is not met.
    waiting: AtomicUsize,
    /// The number of waiting connections at which the AOF thread's group commit proceeds.
    wanted: AtomicUsize,
    gathering: Mutex<()>,
    gathered: Condvar,
}

impl Durability {
    #[must_use]
    pub fn new(workers: usize) -> Durability {
        Durability {
            on_disk: AtomicU64::new(NOTHING),
            local_on_disk: AtomicU64::new(0),
            replicas: Mutex::default(),
            busy_replicas: AtomicUsize::new(0),
            read_index: ReadIndex::default(),
            covered: AtomicU64::new(u64::MAX),
            first_client_of_tenure: AtomicU64::new(0),
            first_client_not_misled: AtomicU64::new(0),
            queues: (0..=workers).map(|_| Mutex::default()).collect(),
            waiting: AtomicUsize::new(0),
            wanted: AtomicUsize::new(usize::MAX),
            gathering: Mutex::default(),
            gathered: Condvar::new(),
        }
    }

    /// Records that everything up to `position` is on disk. The position only decreases when a new
    /// AOF is started.
    pub fn synced(&self, position: WritePosition) {
        self.on_disk.store(position.offset, Ordering::SeqCst);
        self.local_on_disk.store(position.local, Ordering::SeqCst);
        self.settle();
    }

    /// Resets the on-disk offset after the replication log was restarted.
    pub fn reset_disk_offset(&self) {
        self.on_disk.store(NOTHING, Ordering::SeqCst);
    }

    /// Makes all waiting connections recheck their requirements, after a change of settings or when
    /// reads can no longer be confirmed.
    pub fn recheck(&self) {
        for line in &self.queues {
            let waiting: Vec<_> =
                line.lock().pending.iter().map(|one| Arc::clone(&one.client)).collect();
            waiting.iter().for_each(|client| client.post(Mail::Recheck));
        }
    }

    /// Records that `replica` has applied the log up to `applied` and fsynced it up to `on_disk`.
    /// Neither offset ever decreases.
    pub fn acknowledged(&self, replica: u64, applied: u64, on_disk: u64) {
        {
            let mut replicas = self.replicas.lock();
            let known = replicas.entry(replica).or_default();
            known.applied = known.applied.max(applied);
            known.on_disk = known.on_disk.max(on_disk);
        }
        self.settle();
    }

    /// Publishes the member's state, and ends the waits that have now succeeded or failed.
    pub fn publish(&self, member: &Member) {
        let published = self.read_index.publish(member);
        if published.has_failed_reads {
            self.recheck();
        }
        if published.has_committed {
            self.settle();
        }
    }

    /// Advances the commit offset.
    pub fn commit(&self, offset: u64) {
        if self.read_index.commit(offset) {
            self.settle();
        }
    }

    /// Resets the commit offset for a new term, in which nothing is committed yet.
    pub fn begin_term(&self) {
        self.read_index.begin_term();
    }

    /// See [`ReadIndex::guaranteed_offset`].
    #[inline]
    #[must_use]
    pub fn guaranteed_offset(&self) -> Option<u64> {
        self.read_index.guaranteed_offset()
    }

    /// The offset up to which output may reveal the log, as far as read leases are concerned.
    #[inline]
    #[must_use]
    pub fn covered(&self) -> u64 {
        self.covered.load(Ordering::SeqCst)
    }

    /// Sets the covered offset. If it has risen, the caller must then [`Durability::settle`].
    #[must_use]
    pub(super) fn set_covered(&self, offset: u64) -> bool {
        self.covered() != offset && self.covered.swap(offset, Ordering::SeqCst) < offset
    }

    /// Removes a disconnected replica's acknowledgements.
    pub fn forget_replica(&self, replica: u64) {
        self.replicas.lock().remove(&replica);
        self.settle();
    }

    /// The replicas whose acknowledgements count.
    pub(in crate::state) fn replica_ids(&self) -> Vec<u64> {
        self.replicas.lock().keys().copied().collect()
    }

    /// The offset up to which the log is on disk.
    #[must_use]
    pub fn synced_to(&self) -> u64 {
        match self.on_disk.load(Ordering::SeqCst) {
            NOTHING => 0,
            offset => offset,
        }
    }

    /// Whether everything is on disk up to `position`.
    #[must_use]
    pub fn is_on_disk(&self, position: WritePosition) -> bool {
        let on_disk = self.on_disk.load(Ordering::SeqCst);
        let in_log = on_disk != NOTHING && on_disk >= position.offset;
        // A requirement for replica-local writes only does not depend on the log's offset.
        let is_local_only = position.offset == 0 && position.local > 0;
        (in_log || is_local_only) && self.local_on_disk.load(Ordering::SeqCst) >= position.local
    }

    /// Replicas that have applied the log up to `offset`, and those that have it on disk.
    #[must_use]
    pub fn replicas_at(&self, offset: u64) -> (usize, usize) {
        let replicas = self.replicas.lock();
        let count = |at: fn(&Acknowledged) -> u64| {
            replicas.values().filter(|replica| at(replica) >= offset).count()
        };
        (count(|replica| replica.applied), count(|replica| replica.on_disk))
    }

    pub fn set_busy_replicas(&self, count: usize) {
        self.busy_replicas.store(count, Ordering::Relaxed);
    }

    /// Whether `need` would have its replicas once the busy ones have caught up.
    #[must_use]
    pub fn awaits_busy_replicas(&self, need: &Requirement) -> bool {
        let busy = self.busy_replicas.load(Ordering::Relaxed);
        busy > 0 && self.replicas_at(need.position.offset).0 + busy >= need.replicas
    }

    #[must_use]
    pub fn is_met(&self, need: &Requirement) -> bool {
        if need.on_disk && !self.is_on_disk(need.position) {
            return false;
        }
        if need.is_committed && !self.read_index.is_committed(need.position.offset) {
            return false;
        }
        if need.is_covered && self.covered() < need.position.offset {
            return false;
        }
        if need.replicas > 0 || need.replica_disks > 0 {
            let (applied, on_disk) = self.replicas_at(need.position.offset);
            if applied < need.replicas || on_disk < need.replica_disks {
                return false;
            }
        }
        if need.connected_replicas > 0 {
            let replicas = self.replicas.lock();
            let applied = replicas.values().filter(|it| it.applied >= need.position.offset).count();
            if applied < replicas.len().min(need.connected_replicas.into()) {
                return false;
            }
        }
        // Checked last: after a demotion, the offsets above may belong to another primary's writes.
        !self.has_failed(need)
    }

    /// Sends the connection [`Mail::Durable`] once `need` is met, perhaps at once.
    pub fn enter(&self, need: Requirement, client: &Arc<ClientShared>, ticket: u64) {
        let mut line = self.queues[client.worker().min(self.queues.len() - 1)].lock();
        // Checked under the queue's lock, so any later progress will find this entry.
        if self.is_met(&need) {
            drop(line);
            client.post(Mail::Durable { ticket });
            return;
        }
        line.pending.push(Pending { need, client: Arc::clone(client), ticket });
        let waiting = self.waiting.fetch_add(1, Ordering::SeqCst) + 1;
        drop(line);
        if self.has_failed(&need) {
            client.post(Mail::Recheck);
        }
        if waiting == self.wanted.load(Ordering::SeqCst) {
            let _gathering = self.gathering.lock();
            self.gathered.notify_all();
        }
    }

    /// Removes a connection that stops waiting before it was notified.
    pub fn leave(&self, client: u64, ticket: u64) {
        let is_it = |one: &Pending| one.client.id == client && one.ticket == ticket;
        for line in &self.queues {
            let gone = line.lock().pending.extract_if(.., |one| is_it(one)).count();
            self.waiting.fetch_sub(gone, Ordering::SeqCst);
        }
    }

    /// Cancels a connection's wait and returns its ticket, unless its requirement is already met.
    /// A wait for the holders of read leases cannot be cancelled.
    #[must_use]
    pub fn cancel(&self, client: u64) -> Option<u64> {
        self.queues.iter().find_map(|line| {
            let pending = &mut line.lock().pending;
            let at =
                pending.iter().position(|one| one.client.id == client && !one.need.is_covered)?;
            self.waiting.fetch_sub(1, Ordering::SeqCst);
            Some(pending.remove(at).ticket)
        })
    }

    /// The number of connections whose requirement is not met.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.waiting.load(Ordering::SeqCst)
    }

    /// Group commit: waits until `wanted` connections are waiting. Returns early after `timeout`,
    /// or when a whole `step` passes without a change.
    pub fn gather(&self, wanted: usize, step: Duration, timeout: Duration) {
        let mut gathering = self.gathering.lock();
        self.wanted.store(wanted, Ordering::SeqCst);
        let mut seen = self.waiting();
        let mut left = timeout;
        while seen < wanted && !left.is_zero() {
            let step = step.min(left);
            left -= step;
            self.gathered.wait_for(&mut gathering, step);
            let waiting = self.waiting();
            if std::mem::replace(&mut seen, waiting) == waiting {
                break;
            }
        }
        self.wanted.store(usize::MAX, Ordering::SeqCst);
    }

    /// Notifies the satisfied connections of worker `index`, and registers `waker` for further
    /// ones. Returns the offset for which the worker's connections need a barrier.
    pub fn serve(&self, index: usize, waker: &Waker) -> Option<u64> {
        let (met, barrier) = {
            let mut line = self.queues[index].lock();
            line.waker.get_or_insert_with(|| waker.clone()).clone_from(waker);
            (std::mem::take(&mut line.met), line.barrier.take())
        };
        notify(met);
        barrier
    }

    /// Removes the satisfied connections from the queues and has them notified.
    pub(super) fn settle(&self) {
        for line in &self.queues {
            let mut line = line.lock();
            let WaitQueue { pending, met, waker, .. } = &mut *line;
            let before = met.len();
            met.extend(pending.extract_if(.., |one| self.is_met(&one.need)));
            let count = met.len() - before;
            if count == 0 {
                continue;
            }
            self.waiting.fetch_sub(count, Ordering::SeqCst);
            match waker.clone() {
                Some(waker) => {
                    drop(line);
                    waker.wake();
                }
                None => {
                    let met = std::mem::take(met);
                    drop(line);
                    notify(met);
                }
            }
        }
    }
}

fn notify(met: Vec<Pending>) {
    for Pending { client, ticket, .. } in met {
        client.post(Mail::Durable { ticket });
    }
}

#[cfg(test)]
mod tests;
