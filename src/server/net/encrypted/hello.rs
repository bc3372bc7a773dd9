//! The `ClientHello` of an incoming connection, which is read before its session exists.

use std::io;
use std::task::Poll;

use rustls::NamedGroup;
use rustls::server::Acceptor;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use super::session::Transport;

/// Room for a `ClientHello` with a post-quantum key share.
const USUAL_BYTES: usize = 2 * 1024;
/// Reading ends after this many bytes. The session reads the rest of a longer message.
const BYTES_MAX: usize = 16 * 1024;

/// Reads the `ClientHello` into `received`, and returns the key exchange groups that it offers.
/// Returns an empty list for a malformed or truncated message, which the session then reports.
pub(super) async fn read_groups(
    socket: &mut TcpStream,
    received: &mut Vec<u8>,
) -> io::Result<Vec<NamedGroup>> {
    let mut acceptor = Acceptor::default();
    while received.len() < BYTES_MAX {
        let start = received.len();
        if start == received.capacity() {
            received.reserve(USUAL_BYTES);
        }
        if socket.read_buf(received).await? == 0 {
            break;
        }
        if let Some(groups) = parse(&mut acceptor, &received[start..]) {
            return Ok(groups);
        }
    }
    Ok(Vec::new())
}

/// Continues to parse the message. Returns `None` if more bytes are needed.
fn parse(acceptor: &mut Acceptor, mut bytes: &[u8]) -> Option<Vec<NamedGroup>> {
    while !bytes.is_empty() {
        let has_read = acceptor.read_tls(&mut bytes).is_ok_and(|count| count > 0);
        match acceptor.accept() {
            Ok(Some(accepted)) => {
                return Some(accepted.client_hello().named_groups().unwrap_or_default().to_vec());
            }
            Ok(None) if has_read => {}
            _ => return Some(Vec::new()),
        }
    }
    None
}

/// A socket, preceded by the bytes that were already read from it.
pub(super) struct Replayed<'a, T> {
    pub received: &'a mut Vec<u8>,
    pub socket: T,
}

impl<T: Transport> Transport for Replayed<'_, T> {
    fn receive(&mut self, into: &mut [u8]) -> Poll<io::Result<usize>> {
        if self.received.is_empty() {
            return self.socket.receive(into);
        }
        let count = self.received.len().min(into.len());
        into[..count].copy_from_slice(&self.received[..count]);
        *self.received = self.received.split_off(count);
        Poll::Ready(Ok(count))
    }

    fn send(&mut self, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.socket.send(bytes)
    }
}
