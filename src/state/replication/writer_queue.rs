//! The queue of writers that flow control delays.
//!
//! Each replica's sender publishes a [`Permit`]. The lowest limit goes to the log, which raises a
//! flag when an append reaches it. Only while that flag is set do writers come here. They get their
//! turns in arrival order, as the limit advances.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::task::Waker;

use parking_lot::Mutex;

use crate::base::Millis;
use crate::replication::Log;
use crate::replication::flow_control::Permit;
use crate::state::{ClientShared, Mail};

/// The most spare bytes that are saved up for small writes.
const SPARE_MAX: u64 = 256 * 1024;
/// How long the bytes of a granted turn are set aside, if its connection does not run.
const SET_ASIDE_FOR: Millis = Millis(100);

/// A connection's place in the queue. Dropping it leaves the queue.
#[derive(Debug)]
pub struct WriteTurn {
    client: Arc<ClientShared>,
    /// The estimated size of the writes.
    bytes: u64,
    since: Millis,
    is_granted: AtomicBool,
}

impl WriteTurn {
    /// Whether the connection may run its next batch.
    #[must_use]
    pub fn is_granted(&self) -> bool {
        self.is_granted.load(Ordering::Acquire)
    }
}

/// The delayed writers, and the limits that they wait for.
#[derive(Debug, Default)]
pub struct WriterQueue {
    inner: Mutex<Inner>,
    /// The number of batches that have waited.
    pub delays: AtomicU64,
    /// The sum of their waits, in milliseconds.
    pub delay_millis: AtomicU64,
}

#[derive(Debug, Default)]
struct Inner {
    /// The limit of each replica that has one, by client ID.
    limits: BTreeMap<u64, u64>,
    /// The senders to wake when a writer begins to wait.
    senders: BTreeMap<u64, Waker>,
    waiting: VecDeque<Weak<WriteTurn>>,
    /// The granted turns whose writes may not be in the log yet, with the time of the grant.
    granted: Vec<(Weak<WriteTurn>, Millis)>,
    spare: u64,
}

impl Inner {
    fn limit(&self) -> Option<u64> {
        self.limits.values().copied().min()
    }
}

impl WriterQueue {
    /// Queues a connection that is about to write `bytes`. It gets [`Mail::Wake`] with its turn.
    /// Returns `None` if it need not wait.
    pub fn enter(
        &self,
        log: &Log,
        client: &Arc<ClientShared>,
        bytes: u64,
        now: Millis,
    ) -> Option<Arc<WriteTurn>> {
        let mut inner = self.inner.lock();
        let limit = inner.limit();
        if inner.waiting.is_empty() && limit.is_none_or(|limit| log.end() < limit) {
            log.set_limit(limit, false);
            return None;
        }
        let (client, is_granted) = (Arc::clone(client), AtomicBool::new(false));
        let turn = Arc::new(WriteTurn { client, bytes, since: now, is_granted });
        inner.waiting.push_back(Arc::downgrade(&turn));
        let senders = std::mem::take(&mut inner.senders);
        drop(inner);
        senders.into_values().for_each(Waker::wake);
        Some(turn)
    }

    /// Sets or removes a replica's permit, and grants the turns that the limits now allow.
    pub fn publish(&self, log: &Log, replica: u64, permit: Option<Permit>, now: Millis) {
        let mut inner = self.inner.lock();
        match permit {
            Some(permit) => inner.limits.insert(replica, permit.limit),
            None => inner.limits.remove(&replica),
        };
        let limit = inner.limit();
        if let Some(permit) = permit.filter(|permit| Some(permit.limit) == limit) {
            inner.spare = inner.spare.saturating_add(permit.spare).min(SPARE_MAX);
        }
        let turns = grant(&mut inner, limit.unwrap_or(u64::MAX).saturating_sub(log.end()), now);
        let is_reached = limit.is_some_and(|limit| log.end() >= limit);
        log.set_limit(limit, is_reached || !inner.waiting.is_empty());
        drop(inner);
        for turn in turns {
            self.delays.fetch_add(1, Ordering::Relaxed);
            self.delay_millis.fetch_add(now.since(turn.since).0, Ordering::Relaxed);
            turn.is_granted.store(true, Ordering::Release);
            turn.client.post(Mail::Wake);
        }
    }

    /// Removes a disconnected replica.
    pub fn forget_replica(&self, log: &Log, replica: u64, now: Millis) {
        self.inner.lock().senders.remove(&replica);
        self.publish(log, replica, None, now);
    }

    /// Whether writers are waiting. If not, the next one wakes `waker`.
    pub fn poll_waiting(&self, replica: u64, waker: &Waker) -> bool {
        let mut inner = self.inner.lock();
        if inner.waiting.is_empty() {
            inner.senders.insert(replica, waker.clone());
        }
        !inner.waiting.is_empty()
    }

    /// The number of waiting connections.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.inner.lock().waiting.iter().filter(|turn| turn.strong_count() > 0).count()
    }
}

/// Takes the turns that may begin when the log is `available` bytes below the limit. The last one
/// may exceed the limit, or a large write would never run. Small writes may then use spare bytes.
fn grant(inner: &mut Inner, available: u64, now: Millis) -> Vec<Arc<WriteTurn>> {
    let Inner { waiting, granted, spare, .. } = inner;
    granted.retain(|(turn, at)| turn.strong_count() > 0 && now.since(*at) < SET_ASIDE_FOR);
    let set_aside = granted.iter().filter_map(|(turn, _)| turn.upgrade()).map(|turn| turn.bytes);
    let mut available = available.saturating_sub(set_aside.sum());
    let mut turns = Vec::new();
    waiting.retain(|entry| {
        let Some(turn) = entry.upgrade() else { return false };
        if available == 0 && turn.bytes > *spare {
            return true;
        }
        available = available.saturating_sub(turn.bytes);
        *spare = spare.saturating_sub(turn.bytes);
        granted.push((Weak::clone(entry), now));
        turns.push(turn);
        false
    });
    turns
}
