//! The state of one TLS connection: rustls' unbuffered connection, and the bytes in transit.
//!
//! Records are read into and written from a thread-local buffer. A session has buffers of its own
//! only for leftovers, so an idle one has none.

use std::cell::Cell;
use std::io::{self, ErrorKind, IoSlice};
use std::sync::Arc;
use std::task::{Poll, ready};

use bytes::{Buf, BytesMut};
use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{ConnectionState, EncodeError, EncodeTlsData, UnbufferedStatus};
use rustls::{ClientConfig, CommonState, ServerConfig};
use tokio::io::ReadBuf;

/// The most plaintext in one write to the socket: four full records.
const WRITE_MAX: usize = 64 * 1024;
/// Room for the headers and tags of those records, and for a key update.
const OVERHEAD_MAX: usize = 4 * 1024;
/// The most ciphertext that is examined at once. The longest handshake message fits.
const READ_MAX: usize = 80 * 1024;
/// The most unsent ciphertext. Only a peer that provokes answers and reads none reaches it.
const UNSENT_MAX: usize = 256 * 1024;

thread_local! {
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

fn with_scratch<R>(work: impl FnOnce(&mut [u8]) -> R) -> R {
    let mut scratch = SCRATCH.take();
    if scratch.is_empty() {
        scratch = vec![0; 2 * WRITE_MAX + OVERHEAD_MAX];
    }
    let result = work(&mut scratch);
    SCRATCH.set(scratch);
    result
}

/// The socket below a session. A blocking one is always ready.
pub(super) trait Transport {
    fn receive(&mut self, into: &mut [u8]) -> Poll<io::Result<usize>>;
    fn send(&mut self, bytes: &[u8]) -> Poll<io::Result<usize>>;
}

enum Side {
    Server(UnbufferedServerConnection),
    Client(UnbufferedClientConnection),
}

/// The purpose for which rustls is run.
enum Job<'a, 'b> {
    /// Decrypt all complete records into this buffer.
    Decrypt(&'a mut ReadBuf<'b>),
    /// Encrypt `plaintext` into `records`, and set `len` to their length.
    Encrypt { plaintext: &'a [u8], records: &'a mut [u8], len: &'a mut usize },
    /// Queue `close_notify`.
    Close,
}

/// The output of rustls that has not been passed on.
#[derive(Default)]
struct Leftovers {
    /// Plaintext for which the reader had no room.
    unread: BytesMut,
    /// Ciphertext that the socket has not taken.
    unsent: BytesMut,
    has_peer_closed: bool,
}

/// One end of a TLS connection.
pub(super) struct Session {
    side: Side,
    /// The received beginning of a record, or of a handshake message.
    partial: Vec<u8>,
    left: Leftovers,
    /// The number of plaintext bytes that are encrypted, but not yet reported as written.
    unreported: usize,
    has_failed: bool,
    has_closed: bool,
}

impl Session {
    pub(super) fn server(config: Arc<ServerConfig>) -> io::Result<Session> {
        let connection = UnbufferedServerConnection::new(config).map_err(invalid)?;
        Ok(Session::new(Side::Server(connection)))
    }

    /// A session with its first message queued.
    pub(super) fn client(
        config: Arc<ClientConfig>,
        name: ServerName<'static>,
    ) -> io::Result<Session> {
        let connection = UnbufferedClientConnection::new(config, name).map_err(invalid)?;
        let mut session = Session::new(Side::Client(connection));
        session.run(Job::Decrypt(&mut ReadBuf::new(&mut [])))?;
        Ok(session)
    }

    fn new(side: Side) -> Session {
        let partial = Vec::new();
        let left = Leftovers::default();
        Session { side, partial, left, unreported: 0, has_failed: false, has_closed: false }
    }

    fn common(&self) -> &CommonState {
        match &self.side {
            Side::Server(connection) => connection,
            Side::Client(connection) => connection,
        }
    }

    pub(super) fn peer_chain(&self) -> Option<&[CertificateDer<'static>]> {
        self.common().peer_certificates()
    }

    /// Continues the handshake. Ready when it is complete and its last message is sent.
    pub(super) fn handshake(&mut self, socket: &mut impl Transport) -> Poll<io::Result<()>> {
        loop {
            // Both ends may be sending, so a full socket must not stop the reading.
            let flushed = self.flush(socket)?;
            if !self.common().is_handshaking() {
                return flushed.map(Ok);
            }
            if !ready!(self.receive(socket, &mut ReadBuf::new(&mut [])))? {
                let reason = "the peer closed the connection during the TLS handshake";
                return Poll::Ready(Err(io::Error::new(ErrorKind::UnexpectedEof, reason)));
            }
        }
    }

    /// Reads plaintext. The end of the connection is an end of file with or without `close_notify`:
    /// stock clients omit it, and every protocol here detects a truncated message by itself.
    pub(super) fn read(
        &mut self,
        socket: &mut impl Transport,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let unread = &mut self.left.unread;
        if !unread.is_empty() || into.remaining() == 0 {
            let count = unread.len().min(into.remaining());
            into.put_slice(&unread[..count]);
            consume(unread, count);
            return Poll::Ready(Ok(()));
        }
        let before = into.filled().len();
        while into.filled().len() == before && ready!(self.receive(socket, into))? {}
        Poll::Ready(Ok(()))
    }

    /// Reads from the socket once, and processes all complete records. False means end of file.
    fn receive(
        &mut self,
        socket: &mut impl Transport,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<bool>> {
        if self.left.has_peer_closed {
            return Poll::Ready(Ok(false));
        }
        let kept = self.partial.len();
        if kept >= READ_MAX || self.left.unsent.len() > UNSENT_MAX {
            return Poll::Ready(Err(invalid("the peer sent too many TLS control messages")));
        }
        with_scratch(|scratch| {
            let count = ready!(socket.receive(&mut scratch[kept..READ_MAX]))?;
            if count == 0 {
                return Poll::Ready(Ok(false));
            }
            scratch[..kept].copy_from_slice(&self.partial);
            let received = &mut scratch[..kept + count];
            let used = self.process(received, Job::Decrypt(into));
            // After an error, try to send the TLS alert that reports the reason to the peer.
            let used = used.inspect_err(|_| drop(self.flush(socket)))?;
            self.partial = received[used..].to_vec();
            Poll::Ready(Ok(true))
        })
    }

    /// Writes plaintext, and reports it as written only when the socket has taken its records. No
    /// writer therefore needs to flush. After `Pending` or a timeout, the writer must offer the
    /// same bytes again, because they may be encrypted already.
    pub(super) fn write(
        &mut self,
        socket: &mut impl Transport,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.flush(socket))?;
        if self.unreported == 0 {
            with_scratch(|scratch| self.send(socket, slices, scratch))?;
            ready!(self.flush(socket))?;
        }
        let count = self.unreported.min(slices.iter().map(|slice| slice.len()).sum());
        self.unreported -= count;
        Poll::Ready(Ok(count))
    }

    /// Like [`Session::write`], for a writer that will not retry. The part of a record that the
    /// socket does not take is sent before the next write.
    pub(super) fn write_once(
        &mut self,
        socket: &mut impl Transport,
        bytes: &[u8],
    ) -> io::Result<usize> {
        if self.unreported > 0 || self.flush(socket)?.is_pending() {
            return Err(ErrorKind::WouldBlock.into());
        }
        with_scratch(|scratch| self.send(socket, &[IoSlice::new(bytes)], scratch))?;
        Ok(std::mem::take(&mut self.unreported))
    }

    /// Encrypts the beginning of `slices`, writes to the socket once, and keeps the rest as unsent.
    fn send(
        &mut self,
        socket: &mut impl Transport,
        slices: &[IoSlice<'_>],
        scratch: &mut [u8],
    ) -> io::Result<()> {
        if self.has_closed {
            return Err(ErrorKind::BrokenPipe.into());
        }
        let (gathered, records) = scratch.split_at_mut(WRITE_MAX);
        let plaintext = gather(slices, gathered);
        let mut len = 0;
        self.run(Job::Encrypt { plaintext, records, len: &mut len })?;
        self.unreported = plaintext.len();
        // rustls may have queued a message that precedes these records.
        let is_next = self.left.unsent.is_empty() && len > 0;
        let sent = if is_next { socket.send(&records[..len]) } else { Poll::Pending };
        let count = if let Poll::Ready(Ok(count)) = sent { count } else { 0 };
        self.left.unsent.extend_from_slice(&records[count..len]);
        if let Poll::Ready(Err(error)) = sent { Err(error) } else { Ok(()) }
    }

    /// Sends the unsent ciphertext.
    #[inline]
    pub(super) fn flush(&mut self, socket: &mut impl Transport) -> Poll<io::Result<()>> {
        while !self.left.unsent.is_empty() {
            match ready!(socket.send(&self.left.unsent))? {
                0 => return Poll::Ready(Err(ErrorKind::WriteZero.into())),
                count => consume(&mut self.left.unsent, count),
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Sends `close_notify`, once.
    pub(super) fn close(&mut self, socket: &mut impl Transport) -> Poll<io::Result<()>> {
        ready!(self.flush(socket))?;
        if !std::mem::replace(&mut self.has_closed, true) {
            self.run(Job::Close)?;
        }
        self.flush(socket)
    }

    /// Runs rustls without new input. Any partly received message must still be passed to it.
    fn run(&mut self, job: Job<'_, '_>) -> io::Result<()> {
        let mut partial = std::mem::take(&mut self.partial);
        let used = self.process(&mut partial, job)?;
        partial.drain(..used);
        self.partial = partial;
        Ok(())
    }

    /// Runs rustls until it needs more input, and returns the number of bytes that it has consumed.
    fn process(&mut self, received: &mut [u8], mut job: Job<'_, '_>) -> io::Result<usize> {
        if self.has_failed {
            return Err(invalid("the TLS connection has failed"));
        }
        let mut used = 0;
        loop {
            let (count, outcome) = self.step(&mut received[used..], &mut job);
            used += count;
            match outcome {
                Ok(true) => {}
                Ok(false) => return Ok(used),
                Err(error) => {
                    self.has_failed = true;
                    // rustls hands out its queued messages, the last being the alert, before it
                    // looks at any input.
                    while self.common().wants_write() && self.step(&mut [], &mut job).1.is_ok() {}
                    return Err(error);
                }
            }
        }
    }

    #[inline]
    fn step(&mut self, input: &mut [u8], job: &mut Job<'_, '_>) -> (usize, io::Result<bool>) {
        match &mut self.side {
            Side::Server(side) => self.left.handle(side.process_tls_records(input), job),
            Side::Client(side) => self.left.handle(side.process_tls_records(input), job),
        }
    }
}

impl Leftovers {
    /// Acts on a state of rustls. Returns the consumed input, and whether more states follow.
    fn handle<Data>(
        &mut self,
        status: UnbufferedStatus<'_, '_, Data>,
        job: &mut Job<'_, '_>,
    ) -> (usize, io::Result<bool>) {
        let mut used = status.discard;
        let outcome = status.state.map_err(invalid).and_then(|state| {
            match (state, job) {
                (ConnectionState::ReadTraffic(mut traffic), job) => {
                    while let Some(record) = traffic.next_record() {
                        let record = record.map_err(invalid)?;
                        used += record.discard;
                        self.deliver(record.payload, job);
                    }
                }
                (ConnectionState::EncodeTlsData(message), _) => self.queue(message)?,
                (ConnectionState::TransmitTlsData(transmit), _) => transmit.done(),
                (ConnectionState::PeerClosed, _) => self.has_peer_closed = true,
                (
                    ConnectionState::WriteTraffic(mut out),
                    Job::Encrypt { plaintext, records, len },
                ) => {
                    **len = out.encrypt(plaintext, records).map_err(invalid)?;
                    return Ok(false);
                }
                (ConnectionState::WriteTraffic(mut out), Job::Close) => {
                    let mut alert = [0; 128];
                    let len = out.queue_close_notify(&mut alert).map_err(invalid)?;
                    self.unsent.extend_from_slice(&alert[..len]);
                    return Ok(false);
                }
                (_, Job::Encrypt { .. }) => return Err(ErrorKind::BrokenPipe.into()),
                _ => return Ok(false),
            }
            Ok(true)
        });
        (used, outcome)
    }

    fn deliver(&mut self, mut plaintext: &[u8], job: &mut Job<'_, '_>) {
        if let Job::Decrypt(into) = job {
            let (now, later) = plaintext.split_at(plaintext.len().min(into.remaining()));
            into.put_slice(now);
            plaintext = later;
        }
        self.unread.extend_from_slice(plaintext);
    }

    /// Queues a message of rustls' own: handshake, key update or alert.
    fn queue<Data>(&mut self, mut message: EncodeTlsData<'_, Data>) -> io::Result<()> {
        if let Err(EncodeError::InsufficientSize(needed)) = message.encode(&mut []) {
            let start = self.unsent.len();
            self.unsent.resize(start + needed.required_size, 0);
            message.encode(&mut self.unsent[start..]).map_err(invalid)?;
        }
        Ok(())
    }
}

/// The beginning of `slices` as one slice, so that small pieces share a record.
fn gather<'a>(slices: &'a [IoSlice<'_>], room: &'a mut [u8]) -> &'a [u8] {
    if let Some(first) = slices.first().filter(|it| slices.len() == 1 || it.len() >= room.len()) {
        return &first[..first.len().min(room.len())];
    }
    let mut len = 0;
    for slice in slices {
        let count = slice.len().min(room.len() - len);
        room[len..len + count].copy_from_slice(&slice[..count]);
        len += count;
    }
    &room[..len]
}

/// Removes the first `count` bytes, and frees the buffer if it becomes empty.
fn consume(buffer: &mut BytesMut, count: usize) {
    if count == buffer.len() { *buffer = BytesMut::new() } else { buffer.advance(count) }
}

fn invalid(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, error)
}
