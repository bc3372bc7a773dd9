//! The queue of requests to the control plane.
//!
//! Each connection has its own queue, and the queues are served round-robin. A transaction with
//! thousands of control commands therefore delays only itself. The total is bounded: when the queue
//! is full, a client's request fails with an error.

use std::collections::{BTreeMap, VecDeque};
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;

use crate::spec::CmdError;
use crate::state::ControlRequest;

/// The maximum number of queued requests. Each takes about 200 bytes.
const WAITING_MAX: usize = 100_000;
const QUEUE_FULL: CmdError =
    CmdError::text("ERR too many commands wait for the control plane, try again later");

/// A bounded queue of control requests that is fair among connections.
#[derive(Debug, Default)]
pub struct ControlQueue(Mutex<Inner>);

/// A client ID, or `None` for the server itself.
type Requester = Option<u64>;

#[derive(Debug, Default)]
struct Inner {
    /// The queue of each requester. Empty queues are removed.
    queues: BTreeMap<Requester, VecDeque<ControlRequest>>,
    /// The round-robin order of the requesters.
    turns: VecDeque<Requester>,
    waiting: usize,
    reader: Option<Waker>,
}

impl ControlQueue {
    /// Enqueues a request. If the queue is full, a client's request gets an error reply instead.
    pub fn post(&self, ask: ControlRequest) {
        let mut inner = self.0.lock();
        if inner.waiting >= WAITING_MAX
            && let Some(from) = ask.from
        {
            drop(inner);
            return from.reply(Err(QUEUE_FULL));
        }
        let requester = ask.from.as_ref().map(|from| from.client.id);
        inner.waiting += 1;
        let line = inner.queues.entry(requester).or_default();
        line.push_back(ask);
        if line.len() == 1 {
            inner.turns.push_back(requester);
        }
        let reader = inner.reader.take();
        drop(inner);
        if let Some(reader) = reader {
            reader.wake();
        }
    }

    /// The next request, if there is one.
    pub fn take(&self) -> Option<ControlRequest> {
        self.0.lock().take()
    }

    /// Takes the next request, or registers the waker if there is none.
    pub fn poll_take(&self, cx: &Context<'_>) -> Poll<ControlRequest> {
        let mut inner = self.0.lock();
        match inner.take() {
            Some(ask) => Poll::Ready(ask),
            None => {
                inner.reader = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl Inner {
    fn take(&mut self) -> Option<ControlRequest> {
        let requester = self.turns.pop_front()?;
        let line = self.queues.get_mut(&requester).expect("each scheduled requester has a queue");
        let ask = line.pop_front().expect("empty queues are removed");
        if line.is_empty() {
            self.queues.remove(&requester);
        } else {
            self.turns.push_back(requester);
        }
        self.waiting -= 1;
        Some(ask)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::base::Millis;
    use crate::state::clients::client::Origin;
    use crate::state::control::ReplyHandle;
    use crate::state::{ClientShared, Mail, Request};

    fn ask(client: &Arc<ClientShared>, ticket: u64) -> ControlRequest {
        let from = Some(ReplyHandle { client: Arc::clone(client), ticket });
        ControlRequest { request: Request::PersistHardState, from }
    }

    fn taken(queue: &ControlQueue) -> Option<(u64, u64)> {
        let from = queue.take()?.from.expect("a connection's");
        Some((from.client.id, from.ticket))
    }

    #[test]
    fn busy_client_does_not_delay_other_clients() {
        let queue = ControlQueue::default();
        let [busy, other] =
            [1, 2].map(|id| Arc::new(ClientShared::new(id, Origin::here(), Millis(1))));
        (0..1000).for_each(|ticket| queue.post(ask(&busy, ticket)));
        assert_eq!(taken(&queue), Some((1, 0)));
        (0..3).for_each(|ticket| queue.post(ask(&other, ticket)));
        let order: Vec<(u64, u64)> = std::iter::from_fn(|| taken(&queue)).take(7).collect();
        assert_eq!(order, [(1, 1), (2, 0), (1, 2), (2, 1), (1, 3), (2, 2), (1, 4)]);
        assert_eq!(std::iter::from_fn(|| taken(&queue)).last(), Some((1, 999)));
        let cx = &Context::from_waker(Waker::noop());
        assert!(queue.poll_take(cx).is_pending());
    }

    #[test]
    fn full_queue_rejects_client_requests() {
        let queue = ControlQueue::default();
        let client = Arc::new(ClientShared::new(1, Origin::here(), Millis(1)));
        (0..=WAITING_MAX as u64).for_each(|ticket| queue.post(ask(&client, ticket)));
        let mut mail = VecDeque::new();
        client.collect(Waker::noop(), &mut mail);
        let [Mail::Reply { ticket, answer: Err(refusal) }] = mail.make_contiguous() else {
            panic!("{mail:?}")
        };
        assert_eq!((*ticket, &*refusal), (WAITING_MAX as u64, &QUEUE_FULL));
        queue.post(ControlRequest { request: Request::PersistHardState, from: None });
        assert_eq!(queue.0.lock().waiting, WAITING_MAX + 1, "internal requests are never rejected");
        assert!(queue.take().is_some() && queue.take().is_some());
        queue.post(ask(&client, 7));
        assert_eq!(queue.0.lock().waiting, WAITING_MAX);
    }
}
