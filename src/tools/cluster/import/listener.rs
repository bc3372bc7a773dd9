//! Listeners: a thread for each primary of the source that collects the names of changed keys.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use crate::resp::Value;
use crate::tools::client::{Address, Link, Login, ToolError};

/// The pause between two rounds of a listener's thread.
const ROUND_PAUSE: Duration = Duration::from_millis(10);
/// A connection that is silent for this long counts as broken.
pub(super) const SILENCE_LIMIT: Duration = Duration::from_secs(10);
/// The memory for the names that one listener has collected. Beyond it, all keys are compared.
const PENDING_BYTES: usize = 32 << 20;
/// The memory that a name takes in the set, besides its bytes.
const NAME_OVERHEAD: usize = 48;

/// The changes that a listener has received.
#[derive(Default)]
pub(super) struct Pending {
    pub keys: BTreeSet<Vec<u8>>,
    bytes: usize,
    /// Set, with the reason, if any key may have changed.
    pub all: Option<&'static str>,
}

impl Pending {
    pub(super) fn record_changed<'k>(&mut self, keys: impl Iterator<Item = &'k [u8]>) {
        for key in keys {
            if self.all.is_none() && self.keys.insert(key.to_vec()) {
                self.bytes += key.len() + NAME_OVERHEAD;
            }
            // One name is kept whatever its length: a key with a huge name would otherwise cause a
            // full scan on each of its changes.
            if self.bytes > PENDING_BYTES && self.keys.len() > 1 {
                self.record_all_changed("keys change faster than they are copied");
            }
        }
    }

    pub(super) fn record_all_changed(&mut self, reason: &'static str) {
        *self = Pending { all: Some(reason), ..Pending::default() };
    }
}

#[derive(Default)]
struct Shared {
    pending: Mutex<Pending>,
    /// The number of completed rounds.
    rounds: AtomicU64,
    has_failed: AtomicBool,
    failure: Mutex<Option<ToolError>>,
}

/// The handle of a listener's thread, which ends when the handle is dropped.
pub(super) struct Listener(Arc<Shared>);

impl Listener {
    /// Calls `round` again and again on a new thread. A round receives the changes that the node
    /// has sent by the time it answers a request.
    pub(super) fn spawn(
        mut round: impl FnMut(&Mutex<Pending>) -> Result<(), ToolError> + Send + 'static,
    ) -> Listener {
        let shared = Arc::new(Shared::default());
        let weak = Arc::downgrade(&shared);
        let started = std::thread::Builder::new().name("listener".to_owned()).spawn(move || {
            while let Some(shared) = Weak::upgrade(&weak) {
                if let Err(error) = round(&shared.pending) {
                    *shared.failure.lock() = Some(error);
                    shared.has_failed.store(true, Ordering::SeqCst);
                    return;
                }
                shared.rounds.fetch_add(1, Ordering::SeqCst);
                std::thread::sleep(ROUND_PAUSE);
            }
        });
        if let Err(error) = started {
            let error = ToolError::Failed(format!("could not start a thread: {error}"));
            *shared.failure.lock() = Some(error);
            shared.has_failed.store(true, Ordering::SeqCst);
        }
        Listener(shared)
    }

    /// Listens through client tracking, which Redis 6 and later, Valkey and redpoll have.
    ///
    /// # Errors
    /// If the node does not answer, or refuses.
    pub(super) fn track(address: &Address, login: &Login) -> Result<Listener, ToolError> {
        let mut link = Link::open(address, login, SILENCE_LIMIT)?;
        link.ask(&["HELLO", "3"])?;
        link.ask(&["CLIENT", "TRACKING", "ON", "BCAST"])?;
        Ok(Listener::spawn(move |pending| receive_invalidations(&mut link, pending)))
    }

    /// Removes and returns the changes received so far.
    pub(super) fn take(&self) -> Pending {
        std::mem::take(&mut *self.0.pending.lock())
    }

    pub(super) fn has_failed(&self) -> bool {
        self.0.has_failed.load(Ordering::SeqCst)
    }

    pub(super) fn take_failure(&self) -> Option<ToolError> {
        self.0.failure.lock().take()
    }

    /// Waits until each listener has received all changes made before this call, or has failed.
    pub(super) fn wait_for_all<'l>(listeners: impl Iterator<Item = &'l Listener>) {
        // Wait for three rounds: the current one may have begun before this call, and a node may
        // send an invalidation just after the reply that ends the second.
        let rounds = |listener: &Listener| listener.0.rounds.load(Ordering::SeqCst);
        let goals: Vec<_> = listeners.map(|listener| (listener, rounds(listener) + 3)).collect();
        while goals
            .iter()
            .any(|(listener, goal)| rounds(listener) < *goal && !listener.has_failed())
        {
            std::thread::sleep(ROUND_PAUSE / 4);
        }
    }
}

fn receive_invalidations(link: &mut Link, pending: &Mutex<Pending>) -> Result<(), ToolError> {
    link.send(b"*1\r\n$4\r\nPING\r\n")?;
    while let Value::Push(push) = link.read()? {
        match &push[..] {
            [kind, keys] if kind.text() == Some(b"invalidate") => match keys.items() {
                Some(keys) => pending.lock().record_changed(keys.iter().filter_map(Value::text)),
                // A null key list means a flush, and does not say of which database.
                None => pending.lock().record_all_changed("a database of the source was flushed"),
            },
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_beyond_the_limit_are_replaced_by_a_full_comparison() {
        let half = |byte| vec![byte; PENDING_BYTES / 2 - NAME_OVERHEAD];
        let mut pending = Pending::default();
        pending.record_changed([half(1), half(2), half(2)].iter().map(Vec::as_slice));
        assert_eq!((pending.keys.len(), pending.all), (2, None));
        pending.record_changed([b"a".as_slice(), b"b"].into_iter());
        assert!(pending.keys.is_empty() && pending.all.is_some());
    }
}
