//! The end of the stream before a promotion. The primary may have acknowledged every write that it
//! has sent, so the replica first applies all that it has received.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

/// The longest delay of a promotion. The input is finite, but a command in it may have to wait.
const TIME_LIMIT: Duration = Duration::from_secs(5);

/// The state that the replication thread's loop shares with the link's future.
#[derive(Default)]
pub(in crate::server::replication) struct Drain {
    is_streaming: Cell<bool>,
    is_wanted: Cell<bool>,
}

/// A guard that marks the link as applying its stream.
pub(super) struct Streaming(Rc<Drain>);

impl Drain {
    /// Runs the `link` until it has applied all that it has received.
    pub(in crate::server::replication) async fn finish(&self, link: Pin<&mut impl Future>) {
        if self.is_streaming.get() {
            self.is_wanted.set(true);
            if tokio::time::timeout(TIME_LIMIT, link).await.is_err() {
                tracing::warn!("promoting a replica that has not applied all that it has received");
            }
        }
    }

    /// Whether the link must end with its stream, instead of reconnecting.
    pub(super) fn is_wanted(&self) -> bool {
        self.is_wanted.get()
    }

    /// Waits until the stream must end. [`Drain::finish`] polls the link, so this needs no waker.
    pub(super) async fn wanted(&self) {
        poll_fn(|_| if self.is_wanted() { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    pub(super) fn enter(self: &Rc<Self>) -> Streaming {
        self.is_streaming.set(true);
        Streaming(Rc::clone(self))
    }
}

impl Drop for Streaming {
    fn drop(&mut self) {
        self.0.is_streaming.set(false);
    }
}
