//! The send queue of one bus link, with backpressure for published messages.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc::{Sender, UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::Event;

/// The most queued bytes at which a further frame, of any length, is still accepted. It bounds the
/// memory used by a peer that sends pings and never reads. `cluster-link-sendbuf-limit` can only
/// lower the limit.
const QUEUE_BYTES_MAX: u64 = 64 << 20;
/// The backpressure threshold. While more bytes are queued for a peer that is reading, the control
/// loop takes no more messages from publishers. No message is lost, and heartbeats are delayed only
/// slightly.
const BACKPRESSURE_BYTES: u64 = 4 << 20;
/// A peer that has read nothing for this long no longer causes backpressure. Published messages are
/// still queued for it, up to the limit.
const STALLED_AFTER: Duration = Duration::from_secs(1);
/// The most frames in one vectored write.
const FRAMES_MAX: usize = 64;

/// The state that both ends of a queue share.
#[derive(Debug)]
struct Flow {
    bytes: Cell<u64>,
    /// When a write last made progress, or the empty queue got a frame.
    moved: Cell<Instant>,
    /// If set, the writer sends [`Event::Drained`] once at most this many bytes are queued.
    awaited: Cell<Option<u64>>,
    /// A task that must end before the next frame is written.
    predecessor: RefCell<Option<JoinHandle<()>>>,
}

/// The producer's end of a send queue.
#[derive(Debug)]
pub(in crate::server) struct SendQueue {
    frames: UnboundedSender<Bytes>,
    flow: Rc<Flow>,
}

/// The consumer's end of a send queue, which writes to the socket.
pub(super) struct Sending {
    frames: UnboundedReceiver<Bytes>,
    flow: Rc<Flow>,
}

impl SendQueue {
    pub(super) fn new() -> (SendQueue, Sending) {
        let (sender, frames) = unbounded_channel();
        let moved = Cell::new(Instant::now());
        let awaited = Cell::new(None);
        let predecessor = RefCell::new(None);
        let flow = Rc::new(Flow { bytes: Cell::new(0), moved, awaited, predecessor });
        (SendQueue { frames: sender, flow: Rc::clone(&flow) }, Sending { frames, flow })
    }

    /// Queues a frame. Returns false if the queue is over its limit: the peer has stopped reading.
    #[must_use]
    pub(in crate::server) fn push(&self, frame: Bytes) -> bool {
        let Flow { bytes, moved, .. } = &*self.flow;
        if bytes.get() > QUEUE_BYTES_MAX {
            return false;
        }
        if bytes.get() == 0 {
            moved.set(Instant::now());
        }
        bytes.set(bytes.get() + frame.len() as u64);
        // If the writer task has ended, the reader task reports the closed link.
        drop(self.frames.send(frame));
        true
    }

    /// Holds the frames back until `task` has ended.
    pub(super) fn wait_for(&self, task: JoinHandle<()>) {
        self.flow.predecessor.replace(Some(task));
    }

    pub(in crate::server) fn bytes(&self) -> u64 {
        self.flow.bytes.get()
    }

    /// Whether publishers must wait for the peer to read. If so, [`Event::Drained`] is sent once
    /// the queue has shrunk. `limit` is `cluster-link-sendbuf-limit`, or 0 for none. The threshold
    /// is at most half of it, so that published messages alone do not exceed it.
    pub(in crate::server) fn needs_backpressure(&self, limit: u64, now: Instant) -> bool {
        let most = if limit == 0 { BACKPRESSURE_BYTES } else { BACKPRESSURE_BYTES.min(limit / 2) };
        let needs_backpressure = self.bytes() > most && now - self.flow.moved.get() < STALLED_AFTER;
        self.flow.awaited.set(needs_backpressure.then_some(most / 2));
        needs_backpressure
    }
}

impl Sending {
    /// Writes queued frames until the connection fails or the [`SendQueue`] is dropped.
    pub(super) async fn run<W: AsyncWrite + Unpin>(mut self, mut socket: W, events: Sender<Event>) {
        let mut frames = Vec::with_capacity(FRAMES_MAX);
        while self.frames.recv_many(&mut frames, FRAMES_MAX).await > 0 {
            if let Some(task) = self.flow.predecessor.take() {
                drop(task.await);
            }
            let batch = frames.drain(..).collect();
            if let Err(error) = self.write(&mut socket, batch, &events).await {
                tracing::debug!(%error, "bus write failed");
                break;
            }
        }
        // The peer closes its end in turn, which ends the reader task.
        drop(socket.shutdown().await);
    }

    async fn write<W: AsyncWrite + Unpin>(
        &self,
        socket: &mut W,
        mut frames: VecDeque<Bytes>,
        events: &Sender<Event>,
    ) -> io::Result<()> {
        while !frames.is_empty() {
            let slices: Vec<_> = frames.iter().map(|frame| IoSlice::new(frame)).collect();
            let mut written = socket.write_vectored(&slices).await?;
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            self.flow.bytes.set(self.flow.bytes.get() - written as u64);
            self.flow.moved.set(Instant::now());
            if self.flow.awaited.get().is_some_and(|most| self.flow.bytes.get() <= most) {
                self.flow.awaited.set(None);
                // If the channel is full, the control loop is busy and will check the queue anyway.
                drop(events.try_send(Event::Drained));
            }
            while let Some(first) = frames.front_mut()
                && written >= first.len()
            {
                written -= first.len();
                frames.pop_front();
            }
            if let Some(first) = frames.front_mut() {
                first.advance(written);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {

    use tokio::io::AsyncReadExt;

    use super::*;
    use tokio::sync::mpsc::channel;

    const MEGABYTE: usize = 1 << 20;

    #[tokio::test]
    async fn publishers_wait_for_a_slow_peer_but_not_for_a_stalled_one() {
        let (queue, sending) = SendQueue::new();
        let (events, mut received) = channel(10);
        let (near, mut far) = tokio::io::duplex(MEGABYTE);
        tokio::task::LocalSet::new()
            .run_until(async {
                let writer = tokio::task::spawn_local(sending.run(near, events));
                let start = Instant::now();
                let frame = Bytes::from(vec![1; MEGABYTE]);
                assert!(!queue.needs_backpressure(0, start));
                (0..6).for_each(|_| assert!(queue.push(frame.clone())));
                assert!(queue.needs_backpressure(0, start), "the queue is over the threshold");
                let mut read = vec![0; 4 * MEGABYTE];
                far.read_exact(&mut read).await.expect("it is open");
                assert!(matches!(received.recv().await, Some(Event::Drained)));
                assert!(!queue.needs_backpressure(0, start));
                assert!(
                    queue.needs_backpressure(MEGABYTE as u64, start),
                    "a lower link limit lowers the threshold"
                );
                (0..6).for_each(|_| assert!(queue.push(frame.clone())));
                let later = Instant::now() + STALLED_AFTER;
                assert!(
                    !queue.needs_backpressure(0, later),
                    "a stalled peer causes no backpressure"
                );
                let more = (0..100).take_while(|_| queue.push(frame.clone())).count();
                assert!(more < 64, "{more}");
                drop(queue);
                writer.abort();
            })
            .await;
    }
}
