//! The client registry: all open connections, their number and their memory usage.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use dashmap::DashMap;
use parking_lot::{Mutex, MutexGuard};

use super::census::{Activity, Census, Kind};
use super::client::{Counting, EvictionNotices};
use super::kill::DeferredReply;
use super::trunks::TrunkNames;
use crate::base::Millis;
use crate::state::leaks::{Leaks, Resource};
use crate::state::{ClientFlags, ClientShared};

/// The stripes of the table of connections. A walk locks each, so their number does not depend on
/// the number of processors.
const STRIPES: usize = 8;
/// INFO walks at most this many connections. Above that, it uses the latest periodic walk.
const WALKED_MAX: usize = 64;

/// The IDs of the clients of cluster nodes. Each node starts at a random one of the lower half, so
/// an ID names one client in the whole cluster. A double holds each exactly.
const CLUSTER_IDS: Range<u64> = 1 << 32..1 << 52;

/// The reply to a connection beyond `maxclients`.
pub const FULL: &[u8] = b"-ERR max number of clients reached\r\n";

/// A killed connection, and the reply that waits until it is closed.
type Killed = (Arc<ClientShared>, Option<Arc<DeferredReply>>);

/// Every connection by id. Any thread may read the table. IDs are never reused.
#[derive(Debug)]
#[repr(align(128))]
pub struct Registry {
    by_id: DashMap<u64, Arc<ClientShared>>,
    /// Killed connections that are not closed yet.
    closing: Mutex<BTreeMap<u64, Killed>>,
    /// The IDs of gateways' links, by the public IDs of their clients.
    links: DashMap<u64, u64>,
    /// All IDs are above this one.
    base_id: u64,
    next_id: AtomicU64,
    pub census: Arc<Census>,
    count: AtomicUsize,
    per_worker: Box<[AtomicUsize]>,
    /// The number of incoming trunks on each worker. They are counted, but not listed.
    trunks: Mutex<Box<[usize]>>,
    pub trunk_names: TrunkNames,
    /// The total memory usage of all connections, in bytes.
    memory: AtomicU64,
    pub eviction_notices: EvictionNotices,
    evictions: Mutex<()>,
    /// Client eviction found no victim. Cleared on the next tick.
    evictions_suspended: AtomicBool,
}

/// Whether the client is one of the `maxclients`.
fn was_admitted(client: &ClientShared) -> bool {
    !client.flags().contains(ClientFlags::PRIMARY) && client.counting != Counting::OnTrunk
}

impl Registry {
    /// Creates a registry for connections spread over `workers` threads. A cluster node gives it
    /// a `random` number.
    #[must_use]
    pub fn new(workers: usize, random: Option<u64>) -> Registry {
        let base_id = random.map_or(0, |it| CLUSTER_IDS.start + it % (CLUSTER_IDS.end / 2));
        Registry {
            by_id: DashMap::with_shard_amount(STRIPES),
            closing: Mutex::default(),
            links: DashMap::with_shard_amount(STRIPES),
            base_id,
            next_id: AtomicU64::new(base_id),
            census: Arc::default(),
            count: AtomicUsize::default(),
            per_worker: (0..workers).map(|_| AtomicUsize::default()).collect(),
            trunks: Mutex::new(vec![0; workers].into()),
            trunk_names: TrunkNames::default(),
            memory: AtomicU64::default(),
            eviction_notices: EvictionNotices::default(),
            evictions: Mutex::default(),
            evictions_suspended: AtomicBool::default(),
        }
    }

    #[must_use]
    pub fn next_id(&self) -> u64 {
        self.next_id.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// A number that this node can add to other IDs, to make them unique in its cluster.
    #[must_use]
    pub fn base_id(&self) -> u64 {
        self.base_id
    }

    /// The number of connections, including those still being set up.
    #[must_use]
    pub fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// [`Registry::count`] without the connections that were killed.
    #[must_use]
    pub fn count_alive(&self) -> usize {
        let closing = self.closing.lock();
        let killed = closing.values().filter(|(client, _)| was_admitted(client)).count();
        self.count().saturating_sub(killed)
    }

    /// Counts a new connection, unless there are `max` already.
    pub fn admit(&self, max: usize) -> bool {
        let admit = |count| (count < max).then_some(count + 1);
        self.count.try_update(Ordering::AcqRel, Ordering::Acquire, admit).is_ok()
    }

    /// Reverts a [`Registry::admit`] whose connection was then refused.
    pub fn dismiss(&self) {
        self.count.fetch_sub(1, Ordering::AcqRel);
    }

    /// The number of connections that a worker serves.
    #[must_use]
    pub fn count_on(&self, worker: usize) -> usize {
        self.per_worker[worker].load(Ordering::Relaxed)
    }

    /// Assigns a new connection to the worker with the fewest, and returns that worker.
    pub fn assign(&self) -> usize {
        let load = |worker: &usize| self.per_worker[*worker].load(Ordering::Relaxed);
        let least = (0..self.per_worker.len()).min_by_key(load).expect("at least one worker");
        self.per_worker[least].fetch_add(1, Ordering::Relaxed);
        least
    }

    /// Assigns a connection to another worker. Its present worker calls this when it has stopped
    /// serving the connection.
    pub fn reassign(&self, client: &ClientShared, worker: usize) {
        self.per_worker[client.worker()].fetch_sub(1, Ordering::Relaxed);
        self.per_worker[worker].fetch_add(1, Ordering::Relaxed);
        client.move_to(worker);
    }

    /// Counts a trunk as a connection, and returns the worker with the fewest trunks for it.
    pub fn add_trunk(&self) -> usize {
        let mut trunks = self.trunks.lock();
        let worker = (0..trunks.len()).min_by_key(|&it| trunks[it]).expect("at least one worker");
        trunks[worker] += 1;
        self.count.fetch_add(1, Ordering::AcqRel);
        worker
    }

    pub fn remove_trunk(&self, worker: usize) {
        self.trunks.lock()[worker] -= 1;
        self.dismiss();
    }

    /// The number of incoming trunks.
    #[must_use]
    pub fn trunks(&self) -> usize {
        self.trunks.lock().iter().sum()
    }

    pub fn insert(&self, client: Arc<ClientShared>) {
        client.census.get_or_init(|| Arc::clone(&self.census)).update(&client);
        self.by_id.insert(client.id, client);
    }

    /// Makes a connection a gateway's link for the client with this address and ID.
    pub fn make_link(&self, link: &ClientShared, address: &str, id: u64) {
        link.forward_for(address, id);
        self.links.insert(id, link.id);
    }

    /// Hides a killed connection, and keeps `reply` until the connection is closed.
    pub(in crate::state) fn unlist(&self, client: &ClientShared, reply: &Arc<DeferredReply>) {
        let mut closing = self.closing.lock();
        if let Some((id, client)) = self.by_id.remove(&client.id) {
            self.census.remove(&client);
            closing.insert(id, (client, Some(Arc::clone(reply))));
        }
    }

    /// Releases the reply that waits for a killed connection, which cannot be closed until its
    /// script ends.
    pub fn confirm_kill(&self, client: &ClientShared) {
        let reply = self.closing.lock().get_mut(&client.id).and_then(|(_, reply)| reply.take());
        drop(reply);
    }

    /// Forgets an admitted and assigned connection, or a link on a trunk.
    pub fn remove(&self, client: &ClientShared) {
        if client.counting == Counting::OnTrunk {
            return self.withdraw(client);
        }
        self.per_worker[client.worker()].fetch_sub(1, Ordering::Relaxed);
        self.forget(client, || self.dismiss());
    }

    /// Removes an internal connection, which was neither admitted nor assigned.
    pub fn withdraw(&self, client: &ClientShared) {
        self.forget(client, || {});
    }

    fn forget(&self, client: &ClientShared, uncount: impl FnOnce()) {
        self.stop_counting(client);
        self.eviction_notices.forget(client);
        self.census.remove(client);
        if client.is_gateway_link() {
            // The client may have a newer link already.
            self.links.remove_if(&client.public_id(), |_, link| *link == client.id);
        }
        let was_killed = self.by_id.remove(&client.id).is_none();
        let closing = was_killed.then(|| self.closing.lock());
        uncount();
        // Last, because it may send the reply to the client that killed this one.
        drop(closing.and_then(|mut closing| closing.remove(&client.id)));
    }

    /// Updates a connection's share of the total memory usage and returns the growth. Only the
    /// connection's own thread calls this.
    #[inline]
    pub fn update_memory(&self, client: &ClientShared) -> i64 {
        let weight = client.memory();
        let is_same = client.counted_memory.load(Ordering::Relaxed) == weight;
        if is_same || client.is_uncounted.load(Ordering::Relaxed) {
            return 0;
        }
        let before = client.counted_memory.swap(weight, Ordering::Relaxed);
        self.memory.fetch_add(weight.wrapping_sub(before), Ordering::Relaxed);
        weight as i64 - before as i64
    }

    /// Stops counting the memory of a closing connection. Returns false if that had already
    /// happened.
    pub fn stop_counting(&self, client: &ClientShared) -> bool {
        let first = !client.is_uncounted.swap(true, Ordering::Relaxed);
        let weight = client.counted_memory.swap(0, Ordering::Relaxed);
        self.memory.fetch_sub(weight, Ordering::Relaxed);
        first
    }

    /// The total memory usage of all connections, in bytes.
    #[must_use]
    pub fn memory(&self) -> u64 {
        self.memory.load(Ordering::Relaxed)
    }

    /// Takes the client eviction lock, unless another thread holds it or eviction is suspended.
    #[must_use]
    pub fn lock_evictions(&self) -> Option<MutexGuard<'_, ()>> {
        let useful = !self.evictions_suspended.load(Ordering::Relaxed);
        useful.then(|| self.evictions.try_lock()).flatten()
    }

    /// Suspends client eviction because no evictable client is left.
    pub fn give_up_evictions(&self) {
        self.evictions_suspended.store(true, Ordering::Relaxed);
    }

    /// Resumes client eviction.
    pub fn retry_evictions(&self) {
        self.evictions_suspended.store(false, Ordering::Relaxed);
    }

    #[must_use]
    pub fn get(&self, id: u64) -> Option<Arc<ClientShared>> {
        self.by_id.get(&id).map(|client| Arc::clone(&client))
    }

    /// The connection that a client means by this ID, which may be a gateway's link.
    #[must_use]
    pub fn named(&self, id: u64) -> Option<Arc<ClientShared>> {
        self.get(id).or_else(|| self.get(*self.links.get(&id)?))
    }

    /// The activity of the connections. With many, it is up to a second old.
    #[must_use]
    pub fn activity(&self, now: Millis) -> Activity {
        if self.count() + self.census.count(Kind::LinkOnTrunk) > WALKED_MAX {
            return *self.census.activity.lock();
        }
        let mut activity = Activity::default();
        self.each(|client| activity.add(client, now));
        activity
    }

    /// As [`Registry::get`], but returns `None` instead of waiting for a lock.
    #[must_use]
    pub fn try_get(&self, id: u64) -> Option<Arc<ClientShared>> {
        self.by_id.try_get(&id).try_unwrap().map(|client| Arc::clone(&client))
    }

    /// Compares the counters with the listed clients, and those with the clients that exist. Any
    /// table that still refers to a closed client keeps it in existence.
    pub(in crate::state) fn find_leaks(&self, leaks: &mut Leaks) {
        let listed = self.all();
        let count =
            |wanted: fn(&ClientShared) -> bool| listed.iter().filter(|it| wanted(it)).count();
        // One reference is the table's, and one is in `listed`.
        let abandoned = listed.iter().filter(|client| Arc::strong_count(client) == 2).count();
        let assigned = (0..self.per_worker.len()).map(|worker| self.count_on(worker)).sum();
        let admitted = count(was_admitted);
        for (what, counter, actual) in [
            ("closed clients in some table", ClientShared::existing(), count(|it| it.fd >= 0)),
            ("listed clients without a connection", abandoned, 0),
            ("excess in the count for maxclients", self.count(), admitted + self.trunks()),
            ("excess in the workers' counts", assigned, admitted),
            ("wrong counts for INFO", self.census.wrong_counts(&listed), 0),
            ("IDs of closed links", self.links.len(), count(|it| it.public_id() != it.id)),
        ] {
            leaks.expect_equal(Resource::Clients, what, counter, actual);
        }
        leaks.expect_zero(Resource::Links, "gateway links", count(ClientShared::is_gateway_link));
        let memory: u64 = listed.iter().map(|it| it.counted_memory.load(Ordering::Relaxed)).sum();
        leaks.expect_equal(Resource::Budget, "bytes of closed clients", self.memory(), memory);
    }

    /// Every connection, oldest first. O(n log n).
    #[must_use]
    pub fn all(&self) -> Vec<Arc<ClientShared>> {
        self.filter(|_| true)
    }

    /// The connections that match `wanted`, oldest first.
    #[must_use]
    pub fn filter(&self, mut wanted: impl FnMut(&ClientShared) -> bool) -> Vec<Arc<ClientShared>> {
        let found = self.by_id.iter().filter(|client| wanted(client));
        let mut found: Vec<_> = found.map(|client| Arc::clone(&client)).collect();
        found.sort_unstable_by_key(|client| client.id);
        found
    }

    #[must_use]
    pub fn has_gateway_links(&self) -> bool {
        self.trunks() > 0 || self.census.count(Kind::LinkOnTrunk) > 0
    }

    #[must_use]
    pub fn has_gateway_clients(&self) -> bool {
        self.census.count(Kind::GatewayClient) > 0
    }

    /// Looks at every connection, in no order.
    pub fn each(&self, mut look: impl FnMut(&ClientShared)) {
        self.by_id.iter().for_each(|client| look(&client));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admission_stops_at_the_limit() {
        let clients = Registry::new(1, None);
        assert!(!clients.admit(0));
        assert!(clients.admit(2) && clients.admit(2));
        assert!(!clients.admit(2), "there are two");
        clients.dismiss();
        assert!(clients.admit(2), "one has gone");
        assert!(!clients.admit(1), "there may be fewer by now");
        assert_eq!(clients.count(), 2);
    }
}
