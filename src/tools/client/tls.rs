//! The TLS handshake of a link, and the likely causes of its errors.

use std::io::{self, ErrorKind};
use std::time::Duration;

use super::address::Address;
use crate::server::net::Socket;
use crate::server::net::tls::{self, Client};

/// Performs the handshake on a new connection to `address`.
pub(super) fn handshake(
    socket: Socket,
    address: &Address,
    client: &Client,
    limit: Duration,
) -> io::Result<Socket> {
    const PLAIN_PORT: &str = "the port may not use TLS";
    let (config, name) = client.config_for(&address.host);
    socket.start_tls(config, name, limit).map_err(|error| {
        let text = match error.kind() {
            ErrorKind::TimedOut | ErrorKind::WouldBlock => {
                format!("it did not answer the TLS handshake; {PLAIN_PORT}")
            }
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
                format!("it closed the connection during the TLS handshake; {PLAIN_PORT}")
            }
            _ => format!("the TLS handshake failed: {}", tls::explain(&error)),
        };
        io::Error::new(error.kind(), text)
    })
}

/// Adds the likely cause to the error of a connection that has not received a reply yet.
pub(super) fn before_first_reply(error: io::Error, is_tls: bool) -> io::Error {
    use ErrorKind::{BrokenPipe, ConnectionReset, InvalidData, Other, UnexpectedEof};
    let text = match (error.kind(), is_tls) {
        // In TLS 1.3, a server refuses the client's certificate after the client's handshake ends.
        (InvalidData, true) => format!("the TLS handshake failed: {}", tls::explain(&error)),
        (BrokenPipe | ConnectionReset | UnexpectedEof, true) => {
            format!("{error}; it may have refused the client certificate, or may require one")
        }
        (BrokenPipe | ConnectionReset | UnexpectedEof | Other, false) => {
            format!("{error}; if the port uses TLS, connect with --tls or a rediss:// URL")
        }
        _ => return error,
    };
    io::Error::new(error.kind(), text)
}
