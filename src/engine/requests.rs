//! The requests of a connection: received, parsed, and run one after the other.

use crate::resp::{Batch, Limits, Parser, ProtocolError, RawRequest, Spares};

/// What a connection has sent and what of it has not run.
#[derive(Debug, Default)]
pub(super) struct Requests {
    pub parser: Parser,
    batch: Batch,
    /// The first request of `batch` that has not run.
    next: usize,
}

impl Requests {
    /// Whether every request that was parsed has run.
    #[inline]
    pub fn is_done(&self) -> bool {
        self.next == self.batch.len()
    }

    /// The request that comes next.
    #[inline]
    pub fn first(&self) -> RawRequest<'_> {
        self.batch.request(self.parser.input(), self.next)
    }

    /// Those that were parsed and have not run.
    #[inline]
    pub fn left(&self) -> impl ExactSizeIterator<Item = RawRequest<'_>> {
        let input = self.parser.input();
        (self.next..self.batch.len()).map(move |index| self.batch.request(input, index))
    }

    /// Bytes of the next `count` requests in the stream.
    pub fn wire_len(&self, count: usize) -> u64 {
        (self.next..self.next + count).map(|index| self.batch.wire_len(index)).sum()
    }

    /// Bytes of one of the next requests in the stream.
    #[inline]
    pub fn wire_len_of(&self, index: usize) -> u64 {
        self.batch.wire_len(self.next + index)
    }

    /// So many more have run.
    #[inline]
    pub fn advance(&mut self, count: usize) {
        self.next += count;
    }

    /// All have run that were parsed.
    pub fn advance_all(&mut self) {
        self.next = self.batch.len();
    }

    /// Forgets what has run, and parses what was received behind it.
    ///
    /// # Errors
    /// If the stream cannot be read on.
    #[inline]
    pub fn parse(&mut self, limits: &Limits, max: usize) -> Result<(), ProtocolError> {
        self.forget_done();
        self.parser.parse(limits, max, &mut self.batch)
    }

    /// Whether something was received that has not run.
    pub fn has_more(&mut self) -> bool {
        if !self.is_done() {
            return true;
        }
        self.forget_done();
        self.parser.buffered() > 0
    }

    fn forget_done(&mut self) {
        self.parser.consume(&mut self.batch);
        self.next = 0;
    }

    /// Takes what is needed to parse requests.
    #[inline]
    pub fn borrow_buffers(&mut self, spares: &mut Spares) {
        self.batch.borrow(spares);
    }

    /// Gives back what requests that have run no longer need.
    #[inline]
    pub fn give_buffers_back(&mut self, spares: &mut Spares) {
        if self.is_done() {
            self.forget_done();
            self.batch.give_back(spares);
            self.parser.give_back(spares);
        }
    }
}
