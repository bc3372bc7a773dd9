//! A per-thread buffer pool for connections.
//!
//! A connection needs buffers only from receiving a request until its reply is sent, and most
//! connections are idle most of the time. Idle connections therefore hold no buffers, and busy ones
//! reuse buffers that are still in the CPU cache.

use super::batch::Batch;

/// The capacity above which a buffer is freed instead of pooled.
pub(super) const BUFFER_KEPT_MAX: usize = 64 * 1024;
/// The maximum number of pooled input buffers. More than one is needed only while other connections
/// have partial requests.
const INPUTS_KEPT: usize = 4;
const BATCHES_KEPT: usize = 2;
/// The replies of many connections are written together, so many output buffers may be needed at
/// once.
const OUTPUTS_KEPT: usize = 1024;
const OUTPUT_BYTES_KEPT: usize = 512 * 1024;

/// A pool of empty input buffers, batches and output buffers, shared by one thread's connections.
#[derive(Debug, Default)]
pub struct BufferPool {
    inputs: Vec<Vec<u8>>,
    batches: Vec<Batch>,
    outputs: Vec<Vec<u8>>,
    output_bytes: usize,
}

impl BufferPool {
    /// The capacity of all pooled buffers, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let inputs: usize = self.inputs.iter().map(Vec::capacity).sum();
        inputs + self.batches.iter().map(Batch::heap_bytes).sum::<usize>() + self.output_bytes
    }

    /// An input buffer. It has no capacity if the pool is empty.
    #[inline]
    pub(super) fn take_input(&mut self) -> Vec<u8> {
        self.inputs.pop().unwrap_or_default()
    }

    #[inline]
    pub(super) fn put_input(&mut self, buffer: Vec<u8>) {
        debug_assert!(buffer.is_empty(), "a pooled input buffer is empty");
        if buffer.capacity() <= BUFFER_KEPT_MAX && self.inputs.len() < INPUTS_KEPT {
            self.inputs.push(buffer);
        }
    }

    /// An output buffer. It has no capacity if the pool is empty.
    #[inline]
    pub(super) fn take_output(&mut self) -> Vec<u8> {
        let buffer = self.outputs.pop().unwrap_or_default();
        self.output_bytes -= buffer.capacity();
        buffer
    }

    #[inline]
    pub(super) fn put_output(&mut self, buffer: Vec<u8>) {
        debug_assert!(buffer.is_empty(), "a pooled output buffer is empty");
        let bytes = self.output_bytes + buffer.capacity();
        let fits = buffer.capacity() <= BUFFER_KEPT_MAX && bytes <= OUTPUT_BYTES_KEPT;
        if fits && self.outputs.len() < OUTPUTS_KEPT {
            self.output_bytes = bytes;
            self.outputs.push(buffer);
        }
    }

    #[inline]
    pub(super) fn take_batch(&mut self) -> Batch {
        self.batches.pop().unwrap_or_default()
    }

    #[inline]
    pub(super) fn put_batch(&mut self, batch: Batch) {
        debug_assert!(batch.is_empty(), "a pooled batch is empty");
        if self.batches.len() < BATCHES_KEPT {
            self.batches.push(batch);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::{Encoder, Limits, OutputQueue, Parser, Proto};

    /// One connection's buffers.
    struct Connection {
        parser: Parser,
        batch: Batch,
        out: Encoder,
        queue: OutputQueue,
    }

    impl Connection {
        fn new() -> Connection {
            let out = Encoder::new(Proto::Resp2);
            let queue = OutputQueue::new();
            Connection { parser: Parser::new(), batch: Batch::new(), out, queue }
        }

        /// Receives `bytes` and answers each request with `reply`.
        fn serve(&mut self, buffers: &mut BufferPool, bytes: &[u8], reply: &[u8]) {
            self.parser.borrow(buffers);
            self.parser.feed(bytes);
            self.batch.borrow(buffers);
            self.out.borrow(buffers);
            self.parser.parse(&Limits::default(), 256, &mut self.batch).expect("valid requests");
            (0..self.batch.len()).for_each(|_| self.out.bulk(reply));
            self.parser.consume(&mut self.batch);
            self.queue.take_from(&mut self.out);
        }

        /// Simulates writing all replies to the socket.
        fn rest(&mut self, buffers: &mut BufferPool) {
            self.queue.advance(self.queue.pending());
            self.parser.give_back(buffers);
            self.batch.give_back(buffers);
            self.out.give_back(buffers);
            self.queue.give_back(buffers);
        }

        fn heap_bytes(&self) -> usize {
            self.parser.capacity()
                + self.batch.heap_bytes()
                + self.out.heap_bytes()
                + self.queue.heap_bytes()
        }
    }

    #[test]
    fn an_idle_connection_holds_no_buffers() {
        let buffers = &mut BufferPool::default();
        let many = b"*1\r\n$4\r\nPING\r\n".repeat(256);
        let long = [b"*2\r\n$4\r\nECHO\r\n$200000\r\n", &[b'x'; 200_000][..], b"\r\n"].concat();
        let large = vec![b'y'; 3_000_000];
        for (request, reply) in [(&many, &b"PONG"[..]), (&long, &b"x"[..]), (&many, &large[..100])]
        {
            let mut connection = Connection::new();
            connection.serve(buffers, request, reply);
            assert!(connection.heap_bytes() > 0);
            connection.rest(buffers);
            assert_eq!(connection.heap_bytes(), 0);
        }
        let mut connection = Connection::new();
        connection.serve(buffers, b"PING\r\n", &large);
        connection.rest(buffers);
        assert_eq!(connection.heap_bytes(), 0);
        assert!(buffers.output_bytes <= OUTPUT_BYTES_KEPT);
    }

    #[test]
    fn connections_take_turns_with_the_same_buffers() {
        let buffers = &mut BufferPool::default();
        let mut connections = [Connection::new(), Connection::new()];
        let mut seen = std::collections::BTreeSet::new();
        for _ in 0..10 {
            for connection in &mut connections {
                connection.serve(buffers, b"PING\r\n", &[b'x'; 1000]);
                seen.insert((
                    connection.parser.input().as_ptr(),
                    connection.queue.first().as_ptr(),
                ));
                connection.rest(buffers);
            }
        }
        assert_eq!(seen.len(), 1);
    }

    #[test]
    fn the_pool_size_is_bounded() {
        let buffers = &mut BufferPool::default();
        for _ in 0..2 * OUTPUTS_KEPT {
            buffers.put_output(Vec::with_capacity(8));
            buffers.put_input(Vec::with_capacity(8));
            buffers.put_batch(Batch::new());
        }
        assert_eq!(buffers.outputs.len(), OUTPUTS_KEPT);
        assert_eq!((buffers.inputs.len(), buffers.batches.len()), (INPUTS_KEPT, BATCHES_KEPT));
        *buffers = BufferPool::default();
        for _ in 0..100 {
            buffers.put_output(Vec::with_capacity(BUFFER_KEPT_MAX));
            buffers.put_output(Vec::with_capacity(BUFFER_KEPT_MAX + 1));
        }
        assert_eq!(buffers.output_bytes, OUTPUT_BYTES_KEPT);
        assert!(buffers.take_output().capacity() >= BUFFER_KEPT_MAX);
    }
}
