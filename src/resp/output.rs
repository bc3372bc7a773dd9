//! A connection's output queue: ordered chunks that are passed to vectored writes.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::Bytes;

use super::buffer_pool::{BUFFER_KEPT_MAX, BufferPool};
use super::encoder::{Encoder, SHARED_MIN, SHARED_PUSH_MIN};

#[derive(Debug)]
enum Chunk {
    Owned(Vec<u8>),
    Shared(Bytes),
}

impl Chunk {
    fn bytes(&self) -> &[u8] {
        match self {
            Chunk::Owned(bytes) => bytes,
            Chunk::Shared(bytes) => bytes,
        }
    }
}

/// Replies and messages that have not been written to the socket yet.
///
/// A reply that the socket accepts in one write needs no copy or allocation: its buffer is swapped
/// in and back out. A long backlog consists of chunks, so growing it never moves existing bytes.
#[derive(Debug, Default)]
pub struct OutputQueue {
    /// The first bytes to send. If empty, it is the spare buffer for the next
    /// [`OutputQueue::take_from`].
    front: Vec<u8>,
    chunks: VecDeque<Chunk>,
    /// The number of bytes of the first buffer that have been sent.
    sent: usize,
    pending: usize,
    /// The capacity of the owned chunks.
    owned: usize,
}

impl OutputQueue {
    #[must_use]
    pub fn new() -> OutputQueue {
        OutputQueue::default()
    }

    /// Bytes still to be sent.
    #[inline]
    #[must_use]
    pub fn pending(&self) -> usize {
        self.pending
    }

    /// The pending bytes, and the sent ones that share a buffer with them.
    #[inline]
    #[must_use]
    pub fn retained(&self) -> usize {
        self.pending + self.sent
    }

    /// The number of chunks after the front buffer.
    #[must_use]
    pub fn chunks(&self) -> usize {
        self.chunks.len()
    }

    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.pending == 0
    }

    /// Bytes held, shared ones counted as if they were this queue's alone.
    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        let chunks: usize = self
            .chunks
            .iter()
            .map(|chunk| match chunk {
                Chunk::Owned(bytes) => bytes.capacity(),
                Chunk::Shared(bytes) => bytes.len(),
            })
            .sum();
        chunks + self.front.capacity() + self.chunks.capacity() * size_of::<Chunk>()
    }

    /// Bytes held, without the shared ones.
    #[inline]
    #[must_use]
    pub fn owned_bytes(&self) -> usize {
        self.owned + self.front.capacity() + self.chunks.capacity() * size_of::<Chunk>()
    }

    /// Returns an empty queue's buffers to the pool.
    #[inline]
    pub fn give_back(&mut self, buffers: &mut BufferPool) {
        if self.pending == 0 {
            buffers.put_output(std::mem::take(&mut self.front));
            if self.chunks.capacity() > 0 {
                self.chunks = VecDeque::new();
            }
        }
    }

    /// Queues everything `encoder` holds and leaves it empty.
    #[inline]
    pub fn take_from(&mut self, encoder: &mut Encoder) {
        if encoder.shared.is_empty() && self.pending == 0 {
            self.pending = encoder.buf.len();
            std::mem::swap(&mut self.front, &mut encoder.buf);
            return;
        }
        let mut from = 0;
        for (at, part) in &encoder.shared {
            // Nothing is appended to the bytes before a shared part, so they need no spare room.
            self.copy_into_chunk(&encoder.buf[from..*at], 0);
            self.push(part.clone());
            from = *at;
        }
        // Spare room pays off only in a backlog of many small replies.
        let spare = if encoder.shared.is_empty() { self.owned.min(SHARED_MIN) } else { 0 };
        if encoder.buf.len() - from > BUFFER_KEPT_MAX {
            // A copy would double the memory of a large reply.
            let mut rest = std::mem::take(&mut encoder.buf);
            rest.drain(..from);
            rest.shrink_to_fit();
            self.pending += rest.len();
            self.owned += rest.capacity();
            self.chunks.push_back(Chunk::Owned(rest));
        } else {
            self.copy_into_chunk(&encoder.buf[from..], spare);
        }
        encoder.clear();
    }

    /// Queues bytes that may be shared with other connections.
    pub fn push(&mut self, bytes: Bytes) {
        if bytes.len() < SHARED_PUSH_MIN {
            return self.push_copy(&bytes);
        }
        self.pending += bytes.len();
        self.chunks.push_back(Chunk::Shared(bytes));
    }

    /// Queues a copy of `bytes`.
    pub fn push_copy(&mut self, bytes: &[u8]) {
        self.copy_into_chunk(bytes, SHARED_MIN);
    }

    /// Copies `bytes` into the last chunk, or into a new one of at least `capacity_min` bytes.
    fn copy_into_chunk(&mut self, bytes: &[u8], capacity_min: usize) {
        let was_empty = self.pending == 0;
        self.pending += bytes.len();
        let last = match self.chunks.back_mut() {
            _ if bytes.is_empty() => return,
            Some(Chunk::Owned(last)) => Some(last),
            Some(Chunk::Shared(_)) => None,
            None => Some(&mut self.front),
        };
        match last {
            Some(last) if was_empty || last.capacity() - last.len() >= bytes.len() => {
                last.extend_from_slice(bytes);
            }
            _ => {
                let mut chunk = Vec::with_capacity(bytes.len().max(capacity_min));
                chunk.extend_from_slice(bytes);
                self.owned += chunk.capacity();
                self.chunks.push_back(Chunk::Owned(chunk));
            }
        }
    }

    /// Fills `slices` with what is to be sent next and returns how many it used.
    #[inline]
    pub fn slices<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let mut skip = self.sent;
        let mut used = 0;
        let front = Some(&self.front[..]).filter(|front| !front.is_empty());
        let parts = front.into_iter().chain(self.chunks.iter().map(Chunk::bytes));
        for (slice, part) in slices.iter_mut().zip(parts) {
            *slice = IoSlice::new(&part[skip..]);
            skip = 0;
            used += 1;
        }
        used
    }

    /// The next bytes to send, up to the end of their chunk; empty when there are none.
    #[inline]
    #[must_use]
    pub fn first(&self) -> &[u8] {
        if self.front.is_empty() {
            self.chunks.front().map_or(&[], |chunk| &chunk.bytes()[self.sent..])
        } else {
            &self.front[self.sent..]
        }
    }

    /// Removes the next `n` bytes, which were written to the socket.
    ///
    /// # Panics
    /// When fewer are pending.
    #[inline]
    pub fn advance(&mut self, n: usize) {
        self.pending -= n;
        self.sent += n;
        if self.sent < self.front.len() {
            return;
        }
        self.sent -= self.front.len();
        self.front.clear();
        if self.front.capacity() > BUFFER_KEPT_MAX {
            self.front = Vec::new();
        }
        while let Some(first) = self.chunks.front()
            && self.sent >= first.bytes().len()
        {
            self.sent -= first.bytes().len();
            if let Some(Chunk::Owned(chunk)) = self.chunks.pop_front() {
                self.owned -= chunk.capacity();
            }
        }
    }

    /// Drops everything: the connection is being closed.
    pub fn clear(&mut self) {
        *self = OutputQueue::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;
    use crate::base::rng::seeds;
    use crate::resp::Proto;

    /// The bytes come out in order, for any queue contents and any size of partial writes.
    #[test]
    fn partial_writes_lose_and_repeat_nothing() {
        for seed in seeds(200) {
            let rng = &mut Rng::from_seed(seed);
            let mut queue = OutputQueue::new();
            let mut encoder = Encoder::new(Proto::Resp2);
            let mut expected = Vec::new();
            let mut sent = Vec::new();
            for round in 0..60u8 {
                let bytes = vec![round; [0, 3, 700, 20_000, 100_000][rng.index(5)]];
                match rng.below(3) {
                    0 => {
                        queue.push(Bytes::from(bytes.clone()));
                        expected.extend_from_slice(&bytes);
                    }
                    _ => {
                        encoder.bulk_shared(Bytes::from(bytes.clone()));
                        expected.extend_from_slice(format!("${}\r\n", bytes.len()).as_bytes());
                        expected.extend_from_slice(&bytes);
                        expected.extend_from_slice(b"\r\n");
                        queue.take_from(&mut encoder);
                    }
                }
                assert_eq!(queue.pending(), expected.len() - sent.len());
                let all = rng.chance(0.3);
                let n = if all { queue.pending() } else { rng.index(queue.pending() + 1) };
                send(&mut queue, n, &mut sent);
            }
            let rest = queue.pending();
            send(&mut queue, rest, &mut sent);
            assert!(sent == expected, "seed {seed}");
            assert!(queue.is_empty() && queue.first().is_empty());
            assert!(queue.heap_bytes() <= 2 * BUFFER_KEPT_MAX);
        }
    }

    /// Takes `n` bytes off the queue, some slices at a time.
    fn send(queue: &mut OutputQueue, mut n: usize, sent: &mut Vec<u8>) {
        while n > 0 {
            let mut slices = [IoSlice::new(&[]); 3];
            let used = queue.slices(&mut slices);
            let mut taken = 0;
            for slice in &slices[..used] {
                let part = slice.len().min(n - taken);
                sent.extend_from_slice(&slice[..part]);
                taken += part;
            }
            queue.advance(taken);
            n -= taken;
        }
    }

    #[test]
    fn sent_bytes_are_retained_until_their_buffer_is_empty() {
        let mut queue = OutputQueue::new();
        queue.push_copy(&[0; 2 * SHARED_MIN]);
        queue.push(Bytes::from(vec![0; SHARED_MIN]));
        let retained = [2 * SHARED_MIN - 1, 2, SHARED_MIN - 1].map(|count| {
            queue.advance(count);
            queue.retained()
        });
        assert_eq!(retained, [3 * SHARED_MIN, SHARED_MIN, 0]);
    }

    #[test]
    fn a_reply_written_whole_reuses_two_buffers() {
        let mut queue = OutputQueue::new();
        let mut encoder = Encoder::new(Proto::Resp2);
        let mut seen = std::collections::BTreeSet::new();
        for _ in 0..10 {
            encoder.bulk(&[b'x'; 1000]);
            queue.take_from(&mut encoder);
            seen.insert(queue.first().as_ptr());
            queue.advance(queue.pending());
        }
        assert!(seen.len() <= 2, "{} buffers", seen.len());
    }
}
