//! The transport: the only module that knows whether a connection uses TCP or a Unix socket.
//!
//! - [`Stream`] is an async connection on a thread's runtime, for clients, peers and primaries.
//! - [`Socket`] is a connection without a runtime: in transit to the thread that will serve it, or
//!   used with blocking I/O.
//! - [`Dialer`] opens outgoing connections, and [`listen`] the listening sockets.
//!
//! All TCP connections, incoming and outgoing, use `TCP_NODELAY`.

mod address;
mod datagrams;
mod dial;
pub(super) mod listen;
mod listener;
mod names;
mod socket;
mod stream;
pub(crate) mod tls;

pub(super) use self::address::Address;
pub(super) use self::datagrams::Datagrams;
pub(super) use self::dial::{Dialer, Source};
pub(super) use self::listener::{Closer, Listener};
pub(crate) use self::socket::{Socket, check_port_is_free};
pub(super) use self::stream::Stream;
