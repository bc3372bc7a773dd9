//! Connections that are not attached to an async runtime.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};

use super::Stream;

/// A TCP or Unix connection without a runtime. An accepted one is non-blocking, a dialled one
/// blocks.
#[derive(Debug)]
pub(crate) enum Socket {
    Tcp(TcpStream),
    Unix(UnixStream),
}

impl Socket {
    /// Connects to the first address of `host`. Blocks the calling thread; `limit` does not cover
    /// the name lookup.
    ///
    /// # Errors
    /// [`ErrorKind::NotFound`] if the name does not resolve, [`ErrorKind::TimedOut`] after `limit`.
    pub(crate) fn dial(host: &str, port: u16, limit: Duration) -> io::Result<Socket> {
        let found = (host, port).to_socket_addrs().ok().and_then(|mut found| found.next());
        let to = found.ok_or(ErrorKind::NotFound)?;
        let stream = TcpStream::connect_timeout(&to, limit)?;
        stream.set_nodelay(true)?;
        Ok(Socket::Tcp(stream))
    }

    /// Sets the timeout of each read and write. `None` disables it.
    ///
    /// # Errors
    /// If the system rejects it, as it does a timeout of zero.
    pub(crate) fn set_timeout(&self, limit: Option<Duration>) -> io::Result<()> {
        let socket = self.options();
        socket.set_read_timeout(limit).and_then(|()| socket.set_write_timeout(limit))
    }

    /// Enables TCP keepalive after `every` of silence. Does nothing on a Unix socket.
    ///
    /// # Errors
    /// If the system rejects the option.
    pub(in crate::server) fn keep_alive(&self, every: Duration) -> io::Result<()> {
        if let Socket::Unix(_) = self {
            return Ok(());
        }
        let probes = TcpKeepalive::new()
            .with_time(every)
            .with_interval((every / 3).max(Duration::from_secs(1)))
            .with_retries(3);
        self.options().set_tcp_keepalive(&probes)
    }

    /// Registers the socket with this thread's runtime.
    ///
    /// # Errors
    /// If the registration fails.
    pub(in crate::server) fn attach(self) -> io::Result<Stream> {
        Ok(match self {
            Socket::Tcp(stream) => Stream::Tcp(tokio::net::TcpStream::from_std(stream)?),
            Socket::Unix(stream) => Stream::Unix(tokio::net::UnixStream::from_std(stream)?),
        })
    }

    fn options(&self) -> SockRef<'_> {
        match self {
            Socket::Tcp(stream) => SockRef::from(stream),
            Socket::Unix(stream) => SockRef::from(stream),
        }
    }
}

impl Read for Socket {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match self {
            Socket::Tcp(stream) => stream.read(into),
            Socket::Unix(stream) => stream.read(into),
        }
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Socket::Tcp(stream) => stream.write(bytes),
            Socket::Unix(stream) => stream.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Checks whether a loopback port can be bound.
///
/// # Errors
/// If it is in use.
pub(crate) fn check_port_is_free(port: u16) -> io::Result<()> {
    TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, port))).map(drop)
}
