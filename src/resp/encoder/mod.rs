//! The reply encoder for RESP2 and RESP3.
//!
//! It has one buffer, plus a list of positions at which big values are sent by reference. Handlers
//! write RESP3 types such as maps and doubles, and only this module maps them to RESP2.
//!
//! An encoder can have a limit on the bytes that it copies. It drops writes beyond the limit, so a
//! handler needs its own check only if nothing else would end its loop. The output is then
//! incomplete, and the owner must not send it.

use bytes::Bytes;

use super::buffer_pool::BufferPool;
use crate::base::copy_bytes;
use crate::base::number::format_shortest;

/// From this length on, a shared value is sent by reference. For shorter ones, a copy is cheaper
/// than another I/O slice.
pub const SHARED_MIN: usize = 16 * 1024;
/// The same for a message that waits for many clients, whose copies would add up.
pub const SHARED_PUSH_MIN: usize = 512;
/// The longest bulk string that takes the fast path.
const SHORT_BULK_MAX: usize = 24;
/// Up to this many bytes of a deferred array's elements are shifted to insert its header.
const SHIFT_MAX: usize = 16 * 1024;

/// The protocol version a client has chosen with HELLO.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Proto {
    #[default]
    Resp2,
    Resp3,
}

/// A position in the encoded output. It is invalid once the encoder has been drained.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct Mark {
    at: usize,
    shared: usize,
}

/// A buffer of encoded replies, which [`super::OutputQueue::take_from`] drains.
#[derive(Debug)]
pub struct Encoder {
    pub(super) buf: Vec<u8>,
    /// Shared values, each with the offset in `buf` before which it is sent, in ascending order.
    pub(super) shared: Vec<(usize, Bytes)>,
    shared_bytes: usize,
    proto: Proto,
    serves_gateway: bool,
    /// The limit on the length of `buf`. Framing, errors and appended encoders may exceed it.
    limit: usize,
    /// The offset in `buf` of the first write that was dropped.
    dropped_at: Option<usize>,
    /// The bytes of the dropped writes, while `dropped_at` is set.
    dropped: u32,
}

impl Default for Encoder {
    fn default() -> Encoder {
        Encoder::new(Proto::default())
    }
}

impl Encoder {
    /// An empty encoder without a limit.
    #[must_use]
    pub fn new(proto: Proto) -> Encoder {
        let buf = Vec::new();
        let shared = Vec::new();
        Encoder {
            buf,
            shared,
            shared_bytes: 0,
            proto,
            serves_gateway: false,
            limit: usize::MAX,
            dropped_at: None,
            dropped: 0,
        }
    }

    /// An empty RESP2 encoder with room for `bytes`.
    #[must_use]
    pub fn with_capacity(bytes: usize) -> Encoder {
        Encoder { buf: Vec::with_capacity(bytes), ..Encoder::default() }
    }

    /// Takes a buffer from the pool, unless the encoder already has one.
    #[inline]
    pub fn borrow(&mut self, buffers: &mut BufferPool) {
        if self.buf.capacity() == 0 {
            self.buf = buffers.take_output();
        }
    }

    /// Returns an empty encoder's buffer to the pool.
    #[inline]
    pub fn give_back(&mut self, buffers: &mut BufferPool) {
        if self.is_empty() && self.heap_bytes() > 0 {
            buffers.put_output(std::mem::take(&mut self.buf));
            self.shared = Vec::new();
        }
    }

    /// Bytes reserved, used or not.
    #[inline]
    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        self.buf.capacity() + self.shared.capacity() * size_of::<(usize, Bytes)>()
    }

    #[inline]
    #[must_use]
    pub fn proto(&self) -> Proto {
        self.proto
    }

    /// Changes the version for what is written from now on.
    #[inline]
    pub fn set_proto(&mut self, proto: Proto) {
        self.proto = proto;
    }

    /// Bytes written and not yet taken away.
    #[inline]
    #[must_use]
    pub fn len(&self) -> usize {
        self.buf.len() + self.shared_bytes
    }

    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.buf.is_empty() && self.shared.is_empty()
    }

    /// The whole output, if it is contiguous.
    #[inline]
    #[must_use]
    pub fn whole(&self) -> Option<&[u8]> {
        self.shared.is_empty().then_some(&self.buf[..])
    }

    /// Discards the output.
    pub fn clear(&mut self) {
        self.buf.clear();
        self.shared.clear();
        self.shared_bytes = 0;
        self.dropped_at = None;
    }

    #[inline]
    pub fn mark(&self) -> Mark {
        Mark { at: self.buf.len(), shared: self.shared.len() }
    }

    /// Takes out everything written since `mark`.
    pub fn split_off(&mut self, mark: Mark) -> Encoder {
        let buf = self.buf.split_off(mark.at);
        let mut shared = self.shared.split_off(mark.shared);
        shared.iter_mut().for_each(|(at, _)| *at -= mark.at);
        let shared_bytes = shared.iter().map(|(_, part)| part.len()).sum();
        self.shared_bytes -= shared_bytes;
        let serves_gateway = self.serves_gateway;
        Encoder { buf, shared, shared_bytes, serves_gateway, ..Encoder::new(self.proto) }
    }

    /// Appends another encoder's output.
    pub fn append(&mut self, other: Encoder) {
        let base = self.buf.len();
        self.shared_bytes += other.shared_bytes;
        self.shared.extend(other.shared.into_iter().map(|(at, part)| (at + base, part)));
        self.buf.extend_from_slice(&other.buf);
    }

    /// Adds bytes that are encoded already, big ones without a copy.
    pub fn raw_shared(&mut self, encoded: Bytes) {
        if encoded.len() < SHARED_MIN {
            self.raw(&encoded);
        } else {
            self.share(encoded);
        }
    }

    /// Drops what was written since `mark`: a command that fails half-way leaves only its error.
    pub fn rewind(&mut self, mark: Mark) {
        self.buf.truncate(mark.at);
        let dropped: usize = self.shared[mark.shared..].iter().map(|(_, part)| part.len()).sum();
        self.shared.truncate(mark.shared);
        self.shared_bytes -= dropped;
        self.dropped_at.take_if(|at| *at >= mark.at);
    }

    #[inline]
    pub fn ok(&mut self) {
        self.buf.extend_from_slice(b"+OK\r\n");
    }

    /// A status; it must not contain a line break.
    #[inline]
    pub fn simple(&mut self, status: &str) {
        debug_assert!(!status.contains(['\r', '\n']), "a status is one line");
        self.line(b'+', status.as_bytes());
    }

    /// An error: the whole text, its code first. Line breaks at its end are dropped, others become
    /// spaces.
    pub fn error(&mut self, text: impl AsRef<[u8]>) {
        let is_break = |byte: &u8| matches!(byte, b'\r' | b'\n');
        let text = text.as_ref();
        let len = text.iter().rposition(|byte| !is_break(byte)).map_or(0, |last| last + 1);
        self.buf.push(b'-');
        let clean = text[..len].iter().map(|byte| if is_break(byte) { b' ' } else { *byte });
        self.buf.extend(clean);
        self.buf.extend_from_slice(b"\r\n");
    }

    #[inline]
    pub fn int(&mut self, value: i64) {
        match value {
            0..10 => self.length(b':', value as usize),
            _ => self.number(b':', value),
        }
    }

    #[inline]
    pub fn bulk(&mut self, bytes: &[u8]) {
        if !self.fits(bytes.len()) {
            return;
        }
        if bytes.len() <= SHORT_BULK_MAX {
            return self.short_bulk(bytes);
        }
        self.buf.reserve(bytes.len() + 32);
        self.length(b'$', bytes.len());
        self.buf.extend_from_slice(bytes);
        self.buf.extend_from_slice(b"\r\n");
    }

    /// Writes the concatenation of `parts` as one bulk string.
    #[inline]
    pub fn bulk_of_parts<const N: usize>(&mut self, parts: [&[u8]; N]) {
        let len = parts.iter().map(|part| part.len()).sum();
        if self.fits(len) {
            self.buf.reserve(len + 32);
            self.length(b'$', len);
            parts.into_iter().for_each(|part| self.buf.extend_from_slice(part));
            self.buf.extend_from_slice(b"\r\n");
        }
    }

    /// Writes a short bulk string. Appending a fixed size and truncating it takes one check of the
    /// capacity, and no call to `memcpy`.
    #[inline(always)]
    fn short_bulk(&mut self, bytes: &[u8]) {
        let at = self.buf.len();
        let len = bytes.len();
        self.buf.extend_from_slice(&[0; SHORT_BULK_MAX + 8]);
        let place = &mut self.buf[at..at + SHORT_BULK_MAX + 8];
        let [tens, ones] = [len / 10, len % 10].map(|digit| b'0' + digit as u8);
        let (header, start) = match len {
            0..10 => ([b'$', ones, b'\r', b'\n', 0], 4),
            _ => ([b'$', tens, ones, b'\r', b'\n'], 5),
        };
        place[..5].copy_from_slice(&header);
        copy_bytes(&mut place[start..start + len], bytes);
        place[start + len..start + len + 2].copy_from_slice(b"\r\n");
        self.buf.truncate(at + start + len + 2);
    }

    /// An integer as a bulk string.
    #[inline]
    pub fn bulk_int(&mut self, value: i64) {
        self.bulk(itoa::Buffer::new().format(value).as_bytes());
    }

    /// Writes a shared value as a bulk string, without copying it if it is big.
    pub fn bulk_shared(&mut self, bytes: Bytes) {
        if bytes.len() < SHARED_MIN {
            return self.bulk(&bytes);
        }
        self.length(b'$', bytes.len());
        self.share(bytes);
        self.buf.extend_from_slice(b"\r\n");
    }

    #[inline]
    pub fn null(&mut self) {
        self.buf.extend_from_slice(self.pick(b"$-1\r\n", b"_\r\n"));
    }

    #[inline]
    pub fn null_array(&mut self) {
        self.buf.extend_from_slice(self.pick(b"*-1\r\n", b"_\r\n"));
    }

    /// Begins an array of `len` elements, which the caller writes next.
    #[inline]
    pub fn array(&mut self, len: usize) {
        self.length(b'*', len);
    }

    /// Begins a map of `pairs` keys, each followed by its value.
    #[inline]
    pub fn map(&mut self, pairs: usize) {
        match self.proto {
            Proto::Resp2 => self.length(b'*', pairs * 2),
            Proto::Resp3 => self.length(b'%', pairs),
        }
    }

    #[inline]
    pub fn set(&mut self, len: usize) {
        self.length(self.pick(b'*', b'~'), len);
    }

    /// Begins an out-of-band push message.
    #[inline]
    pub fn push(&mut self, len: usize) {
        self.length(if self.serves_gateway { b'>' } else { self.pick(b'*', b'>') }, len);
    }

    /// Writes a double, such as a score, in its shortest form.
    pub fn double(&mut self, value: f64) {
        self.double_text(&format_shortest(value));
    }

    /// A floating-point number that is already formatted.
    pub fn double_text(&mut self, text: &[u8]) {
        match self.proto {
            Proto::Resp2 => self.bulk(text),
            Proto::Resp3 => self.line(b',', text),
        }
    }

    pub fn bool(&mut self, value: bool) {
        let text = match (self.proto, value) {
            (Proto::Resp2, true) => b":1\r\n",
            (Proto::Resp2, false) => b":0\r\n",
            (Proto::Resp3, true) => b"#t\r\n",
            (Proto::Resp3, false) => b"#f\r\n",
        };
        self.buf.extend_from_slice(text);
    }

    /// Writes a verbatim string with its three-letter format (`txt`, `mkd`).
    pub fn verbatim(&mut self, format: [u8; 3], text: &[u8]) {
        if !self.fits(text.len()) {
            return;
        }
        match self.proto {
            Proto::Resp2 => self.bulk(text),
            Proto::Resp3 => {
                self.length(b'=', text.len() + 4);
                self.buf.extend_from_slice(&format);
                self.buf.push(b':');
                self.buf.extend_from_slice(text);
                self.buf.extend_from_slice(b"\r\n");
            }
        }
    }

    /// An integer of any size, as its decimal digits.
    pub fn big_number(&mut self, digits: &[u8]) {
        match self.proto {
            Proto::Resp2 => self.bulk(digits),
            Proto::Resp3 => self.line(b'(', digits),
        }
    }

    /// Appends replies that are already encoded.
    #[inline]
    pub fn raw(&mut self, encoded: &[u8]) {
        if self.fits(encoded.len()) {
            self.buf.extend_from_slice(encoded);
        }
    }

    /// Like [`Encoder::raw`], but takes a large buffer instead of copying it, if the encoder is
    /// empty.
    pub fn raw_owned(&mut self, encoded: Vec<u8>) {
        if !self.is_empty() || encoded.len() <= self.buf.capacity() {
            self.raw(&encoded);
        } else if self.fits(encoded.len()) {
            self.buf = encoded;
        }
    }

    /// Begins an array, map, set or push whose length is not known yet.
    pub fn begin_deferred(&self) -> Mark {
        self.mark()
    }

    /// Ends a deferred array of `len` elements.
    pub fn end_array(&mut self, mark: Mark, len: usize) {
        self.insert_length(mark, b'*', len);
    }

    /// Ends a deferred map of `pairs` pairs.
    pub fn end_map(&mut self, mark: Mark, pairs: usize) {
        match self.proto {
            Proto::Resp2 => self.insert_length(mark, b'*', pairs * 2),
            Proto::Resp3 => self.insert_length(mark, b'%', pairs),
        }
    }

    /// Ends a deferred set of `len` elements.
    pub fn end_set(&mut self, mark: Mark, len: usize) {
        self.insert_length(mark, self.pick(b'*', b'~'), len);
    }

    /// Everything written, in one piece: for callers that do not queue it.
    #[must_use]
    pub fn into_bytes(self) -> Vec<u8> {
        if self.shared.is_empty() {
            return self.buf;
        }
        let mut bytes = Vec::with_capacity(self.len());
        self.for_each_piece(|piece| bytes.extend_from_slice(piece));
        bytes
    }

    /// Passes the output to `each`, piece by piece.
    #[inline]
    pub fn for_each_piece(&self, mut each: impl FnMut(&[u8])) {
        let mut from = 0;
        for (at, part) in &self.shared {
            each(&self.buf[from..*at]);
            each(part);
            from = *at;
        }
        each(&self.buf[from..]);
    }

    #[inline]
    fn pick<T>(&self, resp2: T, resp3: T) -> T {
        match self.proto {
            Proto::Resp2 => resp2,
            Proto::Resp3 => resp3,
        }
    }

    #[inline]
    fn length(&mut self, sigil: u8, len: usize) {
        let digit = |number: usize| b'0' + number as u8;
        match len {
            0..10 => self.buf.extend_from_slice(&[sigil, digit(len), b'\r', b'\n']),
            10..100 => {
                let header = [sigil, digit(len / 10), digit(len % 10), b'\r', b'\n'];
                self.buf.extend_from_slice(&header);
            }
            _ => self.number(sigil, len as i64),
        }
    }

    #[inline]
    fn number(&mut self, sigil: u8, value: i64) {
        self.line(sigil, itoa::Buffer::new().format(value).as_bytes());
    }

    #[inline]
    fn line(&mut self, sigil: u8, text: &[u8]) {
        if !self.fits(text.len()) {
            return;
        }
        self.buf.reserve(text.len() + 3);
        self.buf.push(sigil);
        self.buf.extend_from_slice(text);
        self.buf.extend_from_slice(b"\r\n");
    }

    fn share(&mut self, bytes: Bytes) {
        self.shared_bytes += bytes.len();
        self.shared.push((self.buf.len(), bytes));
    }

    /// Inserts a header before the bytes written since `mark`. At most `SHIFT_MAX` bytes are
    /// shifted.
    fn insert_length(&mut self, mark: Mark, sigil: u8, len: usize) {
        let mut digits = itoa::Buffer::new();
        let header = [&[sigil], digits.format(len).as_bytes(), b"\r\n"].concat();
        if self.buf.len() - mark.at <= SHIFT_MAX {
            for (offset, _) in &mut self.shared[mark.shared..] {
                *offset += header.len();
            }
            self.buf.splice(mark.at..mark.at, header);
        } else {
            self.shared_bytes += header.len();
            self.shared.insert(mark.shared, (mark.at, Bytes::from(header)));
        }
    }
}

mod gateway;
mod limit;
#[cfg(test)]
mod tests;
mod tree;
