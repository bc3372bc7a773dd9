//! Session resumption for clients: tickets, and a cache for TLS 1.2 clients that use session IDs.
//! Both enforce `tls-session-cache-timeout`, which rustls' own implementations cannot.

use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustls::crypto::aws_lc_rs::Ticketer;
use rustls::server::{ProducesTickets, StoresServerSessions};

/// The longest lifetime of a ticket that TLS 1.3 permits, in seconds.
const TICKET_LIFETIME_MAX: u32 = 7 * 24 * 3600;

/// Tickets that carry their time of issue.
#[derive(Debug)]
pub(super) struct Tickets {
    cipher: Arc<dyn ProducesTickets>,
    created: Instant,
    timeout: u32,
}

impl Tickets {
    pub(super) fn new(timeout: u32) -> Result<Tickets, rustls::Error> {
        Ok(Tickets { cipher: Ticketer::new()?, created: Instant::now(), timeout })
    }

    fn now(&self) -> u64 {
        u64::try_from(self.created.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

impl ProducesTickets for Tickets {
    fn enabled(&self) -> bool {
        true
    }

    fn lifetime(&self) -> u32 {
        self.timeout.min(TICKET_LIFETIME_MAX)
    }

    fn encrypt(&self, plain: &[u8]) -> Option<Vec<u8>> {
        self.cipher.encrypt(&[&self.now().to_be_bytes(), plain].concat())
    }

    fn decrypt(&self, ticket: &[u8]) -> Option<Vec<u8>> {
        let plain = self.cipher.decrypt(ticket)?;
        let (issued, session) = plain.split_first_chunk()?;
        let age = self.now().saturating_sub(u64::from_be_bytes(*issued));
        (age < u64::from(self.timeout) * 1000).then(|| session.to_vec())
    }
}

/// A cache of sessions by ID that evicts the oldest first.
pub(super) struct SessionCache {
    entries: Mutex<Entries>,
    capacity: usize,
    timeout: Duration,
}

#[derive(Default)]
struct Entries {
    sessions: HashMap<Vec<u8>, Vec<u8>>,
    /// The IDs and their times of insertion, oldest first.
    order: VecDeque<(Vec<u8>, Instant)>,
}

impl SessionCache {
    /// A `capacity` of zero is unlimited. `timeout` is in seconds.
    pub(super) fn new(capacity: u32, timeout: u32) -> SessionCache {
        let capacity = if capacity == 0 { usize::MAX } else { capacity as usize };
        let timeout = Duration::from_secs(timeout.into());
        SessionCache { entries: Mutex::default(), capacity, timeout }
    }

    /// Runs `access` after evicting the expired and the surplus sessions.
    fn with<T>(&self, access: impl FnOnce(&mut Entries) -> T) -> T {
        let entries = &mut *self.entries.lock();
        while let Some((id, inserted)) = entries.order.front()
            && (entries.order.len() > self.capacity || inserted.elapsed() >= self.timeout)
        {
            entries.sessions.remove(id);
            entries.order.pop_front();
        }
        access(entries)
    }
}

impl StoresServerSessions for SessionCache {
    fn put(&self, id: Vec<u8>, session: Vec<u8>) -> bool {
        self.with(|entries| {
            entries.order.push_back((id.clone(), Instant::now()));
            entries.sessions.insert(id, session);
        });
        true
    }

    fn get(&self, id: &[u8]) -> Option<Vec<u8>> {
        self.with(|entries| entries.sessions.get(id).cloned())
    }

    fn take(&self, id: &[u8]) -> Option<Vec<u8>> {
        self.with(|entries| entries.sessions.remove(id))
    }

    fn can_cache(&self) -> bool {
        true
    }
}

/// Omits the sessions, which hold secrets.
impl fmt::Debug for SessionCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionCache").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_evicts_the_oldest_and_the_expired_sessions() {
        let kept = |capacity, timeout| {
            let cache = SessionCache::new(capacity, timeout);
            (0..3).for_each(|id| assert!(cache.put(vec![id], vec![id])));
            (0..3).filter(|id| cache.get(&[*id]).is_some()).collect::<Vec<u8>>()
        };
        assert_eq!(kept(2, 300), [1, 2]);
        assert_eq!(kept(3, 300), [0, 1, 2]);
        assert_eq!(kept(0, 300), [0, 1, 2]);
        assert_eq!(kept(3, 0), [0_u8; 0]);
    }
}
