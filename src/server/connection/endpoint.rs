//! A connection's endpoint: a socket, or a link on a trunk.

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWrite};

use super::trunk::TrunkLink;
use crate::resp::Parser;
use crate::server::net::Stream;

pub(super) enum Endpoint {
    Socket(Stream),
    Link(TrunkLink),
}

impl Endpoint {
    #[inline]
    pub fn socket(&self) -> Option<&Stream> {
        match self {
            Endpoint::Socket(stream) => Some(stream),
            Endpoint::Link(_) => None,
        }
    }

    pub fn into_socket(self) -> Option<Stream> {
        match self {
            Endpoint::Socket(stream) => Some(stream),
            Endpoint::Link(_) => None,
        }
    }

    /// Reads into a parser. Zero means end of file.
    #[inline]
    pub fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        into: &mut Parser,
    ) -> Poll<io::Result<usize>> {
        match self {
            Endpoint::Socket(stream) => pin!(stream.read_buf(&mut into.spare())).poll(cx),
            Endpoint::Link(link) => link.poll_read(cx).map(|bytes| {
                let bytes = bytes.unwrap_or_default();
                into.feed(&bytes);
                Ok(bytes.len())
            }),
        }
    }

    #[inline]
    pub fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self {
            Endpoint::Socket(stream) => Pin::new(stream).poll_write(cx, bytes),
            Endpoint::Link(_) => self.poll_write_vectored(cx, &[IoSlice::new(bytes)]),
        }
    }

    pub fn poll_write_vectored(
        &mut self,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self {
            Endpoint::Socket(stream) => Pin::new(stream).poll_write_vectored(cx, slices),
            Endpoint::Link(link) => {
                link.poll_write(cx, slices).map_err(|_| io::ErrorKind::BrokenPipe.into())
            }
        }
    }

    /// Writes the last bytes before the connection closes, unless that would have to wait.
    pub fn write_last(&mut self, bytes: &[u8]) {
        match self {
            Endpoint::Socket(stream) => drop(stream.try_write(bytes)),
            Endpoint::Link(_) => {
                drop(self.poll_write(&mut Context::from_waker(Waker::noop()), bytes))
            }
        }
    }

    /// The bytes that have arrived in this process, and that the connection has not read.
    #[inline]
    pub fn unread(&self) -> usize {
        match self {
            Endpoint::Socket(_) => 0,
            Endpoint::Link(link) => link.unread(),
        }
    }

    /// Whether a gateway has asked to close this link if its request blocks.
    pub fn is_abandoned(&self) -> bool {
        matches!(self, Endpoint::Link(link) if link.is_abandoned())
    }

    pub fn is_closed_link(&self) -> bool {
        matches!(self, Endpoint::Link(link) if link.has_ended())
    }

    pub fn time_since_input(&self) -> Option<Duration> {
        self.socket()?.time_since_input()
    }
}
