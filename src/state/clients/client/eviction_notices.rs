//! Eviction notices: the invalidations and keyspace events that report evicted keys.
//!
//! With several recipients, they take more memory than the key did. If they counted toward
//! `maxmemory`, each eviction would cause more than one further eviction, until no key was left. So
//! their memory is exempt until they are sent. The total here is an upper bound.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::{ClientShared, Mail};
use crate::resp::Value;

/// The memory of one notice, apart from its key: the message, and its place in a mailbox.
const NOTICE_BYTES: u64 = 640;
/// The most that is exempt in the output buffer of a client that does not read.
const UNSENT_BYTES_MAX: u64 = 64 << 20;

/// The memory of all unsent eviction notices.
#[derive(Debug, Default)]
pub struct EvictionNotices {
    bytes: AtomicU64,
}

impl EvictionNotices {
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Sends `client` a message that reports the eviction of `key`.
    pub fn post(&self, client: &ClientShared, message: Arc<Value>, key: &[u8]) {
        let bytes = NOTICE_BYTES + 3 * key.len() as u64;
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        if !client.mailbox.post_counting(Mail::Push(message), bytes) {
            self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
    }

    /// Stops counting the notices that have left a client's output buffers, which still have
    /// `retained` bytes. Returns whether there were notices.
    #[inline]
    pub fn settle(&self, client: &ClientShared, retained: u64) -> bool {
        let collected = &client.mailbox.collected_notices;
        if collected.load(Ordering::Relaxed) == 0 {
            return false;
        }
        // A buffer's capacity can be twice its length.
        let unsent = (2 * retained).min(UNSENT_BYTES_MAX);
        let before = collected.fetch_min(unsent, Ordering::Relaxed);
        self.bytes.fetch_sub(before.saturating_sub(unsent), Ordering::Relaxed);
        true
    }

    /// Stops counting the notices of a closed connection.
    pub fn forget(&self, client: &ClientShared) {
        self.bytes.fetch_sub(client.mailbox.forget_notices(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::task::Waker;

    use super::*;
    use crate::base::Millis;
    use crate::state::clients::client::Origin;

    #[test]
    fn notices_are_counted_until_they_are_sent_or_the_client_closes() {
        let notices = EvictionNotices::default();
        let client = ClientShared::new(1, Origin::here(), Millis(1));
        let post = |key: &[u8]| notices.post(&client, Arc::new(Value::Null), key);
        let left_with_output = |bytes| {
            notices.settle(&client, bytes);
            notices.bytes()
        };
        post(b"");
        assert_eq!(left_with_output(0), NOTICE_BYTES, "it is still in the mailbox");
        post(&vec![0; 30 << 20]);
        client.collect(Waker::noop(), &mut VecDeque::new());
        assert_eq!([1 << 30, 100, 0].map(left_with_output), [UNSENT_BYTES_MAX, 200, 0]);
        post(b"before");
        client.close_mailbox();
        notices.forget(&client);
        post(b"after");
        assert_eq!(notices.bytes(), 0);
    }
}
