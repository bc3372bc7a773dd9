//! A TCP connection with TLS, async or blocking.

mod hello;
mod session;
#[cfg(test)]
mod tests;

use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};
use std::{fmt, net};

use rustls::ClientConfig;
use rustls::pki_types::{CertificateDer, ServerName};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use self::hello::Replayed;
use self::session::{Session, Transport};
use super::stream::{receive_now, send_now};
use super::tls::ServerConfigs;

/// A socket whose TLS handshake is complete. Dropping it sends `close_notify`, if that is possible
/// without blocking.
pub(crate) struct Encrypted<S: AsFd>(
    /// `None` only while the value is consumed.
    Option<Box<(S, Session)>>,
);

impl<S: AsFd> Encrypted<S> {
    fn new(socket: S, session: Session) -> Encrypted<S> {
        Encrypted(Some(Box::new((socket, session))))
    }

    #[inline]
    fn parts(&mut self) -> &mut (S, Session) {
        self.0.as_mut().expect("present until consumed")
    }

    pub(super) fn socket(&self) -> &S {
        &self.0.as_ref().expect("present until consumed").0
    }

    pub(super) fn peer_certificate(&self) -> Option<&CertificateDer<'static>> {
        self.peer_chain()?.first()
    }

    /// The certificates that the peer presented, its own first.
    pub(super) fn peer_chain(&self) -> Option<&[CertificateDer<'static>]> {
        self.0.as_ref()?.1.peer_chain()
    }

    /// Converts the socket, to attach it to a runtime or to detach it.
    pub(super) fn map<T: AsFd>(
        mut self,
        convert: impl FnOnce(S) -> io::Result<T>,
    ) -> io::Result<Encrypted<T>> {
        let (socket, session) = *self.0.take().expect("present until consumed");
        Ok(Encrypted::new(convert(socket)?, session))
    }

    /// Writes without blocking, and without a runtime.
    pub(super) fn try_write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let (socket, session) = self.parts();
        session.write_once(&mut Immediate(SockRef::from(&*socket)), bytes)
    }

    /// Like [`Encrypted::try_write`], for a writer that offers the same bytes again after
    /// `Pending`. Bytes count as written only when the socket has taken their records.
    pub(super) fn write_now(&mut self, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let (socket, session) = self.parts();
        session.write(&mut Immediate(SockRef::from(&*socket)), slices)
    }

    /// Sends `close_notify`, unless that would block.
    pub(super) fn try_close(&mut self) {
        if let Some((socket, session)) = self.0.as_deref_mut() {
            drop(session.close(&mut Immediate(SockRef::from(&*socket))));
        }
    }
}

impl<S: AsFd> Drop for Encrypted<S> {
    fn drop(&mut self) {
        self.try_close();
    }
}

impl<S: AsFd> fmt::Debug for Encrypted<S> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_tuple("Encrypted").field(&self.socket().as_fd()).finish()
    }
}

impl Encrypted<TcpStream> {
    /// Performs the server's side of the handshake.
    pub(super) async fn accept(mut socket: TcpStream, configs: &ServerConfigs) -> io::Result<Self> {
        let mut received = Vec::new();
        let config = configs.choose(&hello::read_groups(&mut socket, &mut received).await?);
        Self::handshake(socket, Session::server(config)?, received).await
    }

    /// Performs the client's side of the handshake.
    pub(super) async fn connect(
        socket: TcpStream,
        config: Arc<ClientConfig>,
        name: ServerName<'static>,
    ) -> io::Result<Self> {
        Self::handshake(socket, Session::client(config, name)?, Vec::new()).await
    }

    /// Performs a handshake whose first bytes were already `received`.
    async fn handshake(
        mut socket: TcpStream,
        mut session: Session,
        mut received: Vec<u8>,
    ) -> io::Result<Self> {
        poll_fn(|cx| {
            let socket = Polled(&mut socket, cx);
            session.handshake(&mut Replayed { received: &mut received, socket })
        })
        .await?;
        Ok(Encrypted::new(socket, session))
    }

    pub(super) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (socket, session) = self.parts();
        session.read(&mut Polled(socket, cx), into)
    }

    /// Like [`Encrypted::poll_read`], without the runtime.
    pub(super) fn read_now(&mut self, into: &mut [u8]) -> Poll<io::Result<usize>> {
        let (socket, session) = self.parts();
        let mut into = ReadBuf::new(into);
        ready!(session.read(&mut Immediate(SockRef::from(&*socket)), &mut into))?;
        Poll::Ready(Ok(into.filled().len()))
    }

    pub(super) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let (socket, session) = self.parts();
        session.write(&mut Polled(socket, cx), slices)
    }

    pub(super) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let (socket, session) = self.parts();
        session.flush(&mut Polled(socket, cx))
    }

    pub(super) fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let (socket, session) = self.parts();
        ready!(session.close(&mut Polled(socket, cx)))?;
        Pin::new(socket).poll_shutdown(cx)
    }
}

impl Encrypted<net::TcpStream> {
    /// Performs the client's side of the handshake on a blocking socket, within `limit`.
    pub(super) fn connect_blocking(
        socket: net::TcpStream,
        config: Arc<ClientConfig>,
        name: ServerName<'static>,
        limit: Duration,
    ) -> io::Result<Self> {
        let mut session = Session::client(config, name)?;
        let deadline = Instant::now().checked_add(limit);
        socket.set_write_timeout(Some(limit))?;
        let outcome = finished(session.handshake(&mut Blocking { socket: &socket, deadline }));
        outcome.map_err(|error| match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::TimedOut => handshake_timeout(),
            _ => error,
        })?;
        socket.set_read_timeout(None).and(socket.set_write_timeout(None))?;
        Ok(Encrypted::new(socket, session))
    }

    pub(super) fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let (socket, session) = self.parts();
        let mut into = ReadBuf::new(into);
        finished(session.read(&mut Blocking { socket, deadline: None }, &mut into))?;
        Ok(into.filled().len())
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let (socket, session) = self.parts();
        finished(session.write(&mut Blocking { socket, deadline: None }, &[IoSlice::new(bytes)]))
    }
}

/// The error of an outgoing handshake that took too long. Redis' plain port never answers one.
pub(super) fn handshake_timeout() -> io::Error {
    io::Error::new(ErrorKind::TimedOut, "the TLS handshake timed out: is that a TLS port?")
}

fn finished<T>(poll: Poll<io::Result<T>>) -> io::Result<T> {
    match poll {
        Poll::Ready(result) => result,
        Poll::Pending => Err(ErrorKind::WouldBlock.into()),
    }
}

/// A socket on a runtime, with the context of the task that uses it.
struct Polled<'a, 'b>(&'a mut TcpStream, &'a mut Context<'b>);

impl Transport for Polled<'_, '_> {
    #[inline]
    fn receive(&mut self, into: &mut [u8]) -> Poll<io::Result<usize>> {
        let mut into = ReadBuf::new(into);
        Pin::new(&mut *self.0).poll_read(self.1, &mut into).map_ok(|()| into.filled().len())
    }

    #[inline]
    fn send(&mut self, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0).poll_write(self.1, bytes)
    }
}

/// A socket without a runtime, and the time at which reading ends.
struct Blocking<'a> {
    socket: &'a net::TcpStream,
    deadline: Option<Instant>,
}

impl Transport for Blocking<'_> {
    fn receive(&mut self, into: &mut [u8]) -> Poll<io::Result<usize>> {
        loop {
            if let Some(deadline) = self.deadline {
                let left = deadline.saturating_duration_since(Instant::now());
                if left.is_zero() {
                    return Poll::Ready(Err(ErrorKind::TimedOut.into()));
                }
                self.socket.set_read_timeout(Some(left))?;
            }
            match self.socket.read(into) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                result => return Poll::Ready(result),
            }
        }
    }

    fn send(&mut self, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(self.socket.write(bytes))
    }
}

/// Any socket, for calls that neither block nor involve a runtime.
struct Immediate<'a>(SockRef<'a>);

impl Transport for Immediate<'_> {
    fn receive(&mut self, into: &mut [u8]) -> Poll<io::Result<usize>> {
        receive_now(&self.0, into)
    }

    fn send(&mut self, bytes: &[u8]) -> Poll<io::Result<usize>> {
        send_now(&self.0, &[IoSlice::new(bytes)])
    }
}
