//! Listening sockets.

use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::time::Duration;

use socket2::SockRef;
use tokio::io::Interest;
use tokio::net::UnixListener;

use super::listen::Service;
use super::{Address, Socket};

/// Whether an accepted socket has the TCP options of its listener. Setting them there saves five
/// system calls per connection.
pub(super) const INHERITS_OPTIONS: bool = cfg!(target_os = "linux");

/// A listening socket that is not attached to a runtime yet.
#[derive(Debug)]
pub(in crate::server) enum Listener {
    Tcp(TcpListener, Service),
    Unix(std::os::unix::net::UnixListener),
}

impl Listener {
    /// The service that this socket belongs to; `None` for a Unix socket.
    pub(in crate::server) fn service(&self) -> Option<Service> {
        match self {
            Listener::Tcp(_, service) => Some(*service),
            Listener::Unix(_) => None,
        }
    }

    /// The local address.
    ///
    /// # Errors
    /// If the system does not report it.
    pub(in crate::server) fn address(&self) -> io::Result<Address> {
        Ok(match self {
            Listener::Tcp(listener, _) => Address::Ip(listener.local_addr()?),
            Listener::Unix(listener) => Address::of_path(listener.local_addr()?.as_pathname()),
        })
    }

    /// The keepalive time with which accepted sockets start, or zero if they have no keepalive.
    pub(in crate::server) fn inherited_keepalive(&self) -> Duration {
        let Listener::Tcp(listener, _) = self else { return Duration::ZERO };
        let socket = SockRef::from(listener);
        match socket.keepalive() {
            Ok(true) => socket.tcp_keepalive_time().unwrap_or_default(),
            _ => Duration::ZERO,
        }
    }

    /// A handle for closing the socket while another thread accepts from it.
    pub(in crate::server) fn closer(&self) -> Option<Closer> {
        match self {
            Listener::Tcp(listener, _) => listener.try_clone().ok().map(Closer),
            Listener::Unix(_) => None,
        }
    }

    /// Registers the socket with this thread's runtime.
    ///
    /// # Errors
    /// If the registration fails.
    pub(in crate::server) fn attach(self) -> io::Result<Listening> {
        Ok(match self {
            Listener::Tcp(listener, _) => {
                Listening::Tcp(tokio::net::TcpStream::from_std(OwnedFd::from(listener).into())?)
            }
            Listener::Unix(listener) => Listening::Unix(UnixListener::from_std(listener)?),
        })
    }
}

/// A duplicate of a listening socket's descriptor, for closing it from another thread.
#[derive(Debug)]
pub(in crate::server) struct Closer(TcpListener);

impl Closer {
    /// Stops listening at once, even if the accepting thread is busy.
    pub(in crate::server) fn close(self) {
        if let Err(error) = SockRef::from(&self.0).shutdown(Shutdown::Both) {
            tracing::debug!(%error, "a listening socket was not shut down");
        }
    }
}

/// A listening socket that the runtime of a thread accepts from.
#[derive(Debug)]
pub(in crate::server) enum Listening {
    /// Only the socket's readiness is used. Tokio's listener would attach each connection to this
    /// thread's runtime, which costs two system calls.
    Tcp(tokio::net::TcpStream),
    Unix(UnixListener),
}

impl Listening {
    /// Waits for a connection and returns it with the peer's address. The connection is not
    /// attached to a runtime, because another thread may serve it.
    ///
    /// # Errors
    /// If the peer has already aborted, or descriptors or memory have run out.
    pub(in crate::server) async fn accept(&self) -> io::Result<(Socket, Address)> {
        match self {
            Listening::Tcp(listener) => {
                let (stream, peer) =
                    listener.async_io(Interest::READABLE, || accept_tcp(&listener.into())).await?;
                if !INHERITS_OPTIONS && let Err(error) = stream.set_nodelay(true) {
                    tracing::debug!(%error, "could not set TCP_NODELAY");
                }
                Ok((Socket::Tcp(stream), Address::Ip(peer)))
            }
            // A Unix socket's client has no address, so both ends show the server's path.
            Listening::Unix(listener) => {
                let stream = listener.accept().await?.0.into_std()?;
                let peer = Address::of_path(stream.local_addr()?.as_pathname());
                Ok((Socket::Unix(stream), peer))
            }
        }
    }
}

/// Accepts a non-blocking connection, with one system call on Linux.
fn accept_tcp(listener: &SockRef<'_>) -> io::Result<(TcpStream, SocketAddr)> {
    #[cfg(target_os = "linux")]
    let (socket, peer) = listener.accept4(libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC)?;
    #[cfg(not(target_os = "linux"))]
    let (socket, peer) =
        listener.accept().and_then(|it| it.0.set_nonblocking(true).map(|()| it))?;
    Ok((socket.into(), peer.as_socket().ok_or(io::ErrorKind::ConnectionAborted)?))
}
