//! Unix datagrams to another process on this machine.

use std::ffi::OsStr;
use std::io;
#[cfg(target_os = "linux")]
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// A non-blocking datagram sender, so a receiver that does not read blocks nothing.
pub(in crate::server) struct Datagrams {
    socket: UnixDatagram,
    to: SocketAddr,
}

impl Datagrams {
    /// Targets the socket at a path, or an abstract socket if the name begins with `@`.
    ///
    /// # Errors
    /// If the address is invalid.
    pub(in crate::server) fn to(address: &OsStr) -> io::Result<Datagrams> {
        let to = match address.as_bytes().strip_prefix(b"@") {
            #[cfg(target_os = "linux")]
            Some(name) => SocketAddr::from_abstract_name(name)?,
            #[cfg(not(target_os = "linux"))]
            Some(_) => return Err(io::ErrorKind::Unsupported.into()),
            None => SocketAddr::from_pathname(address)?,
        };
        let socket = UnixDatagram::unbound()?;
        socket.set_nonblocking(true)?;
        Ok(Datagrams { socket, to })
    }

    /// Sends one datagram.
    ///
    /// # Errors
    /// If it cannot be sent now.
    pub(in crate::server) fn send(&self, text: &str) -> io::Result<()> {
        self.socket.send_to_addr(text.as_bytes(), &self.to).map(drop)
    }
}
