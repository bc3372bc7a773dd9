//! A minimal HTTP client, and servers with an HTTP port.

use std::io::{self, Read, Write};
use std::net::TcpStream;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use support::{DEFAULT_TIMEOUT, TestServer, free_port};

/// An HTTP response.
#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    /// The status line and the headers.
    pub head: String,
    pub body: String,
}

impl Reply {
    /// Parses a response without chunks.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Reply> {
        let text = String::from_utf8_lossy(bytes);
        let (head, body) = text.split_once("\r\n\r\n")?;
        let status = head.split(' ').nth(1)?.parse().ok()?;
        Some(Reply { status, head: head.to_owned(), body: body.to_owned() })
    }

    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(": "));
        headers.find(|header| header.0.eq_ignore_ascii_case(name)).map(|header| header.1)
    }
}

/// Starts a server with an HTTP port, and returns that port too.
#[must_use]
pub fn start(directives: &[&str]) -> (TestServer, u16) {
    let port = free_port();
    let text = port.to_string();
    (TestServer::start(&[&["--http-port", text.as_str()][..], directives].concat()), port)
}

/// Opens an HTTP port on a running server.
#[must_use]
pub fn enable(server: &TestServer) -> u16 {
    let port = free_port();
    let reply = server.client().run(&format!("CONFIG SET http-port {port}"));
    assert!(reply.is_ok(), "{reply}");
    port
}

/// # Errors
/// If the port does not accept the connection.
pub fn connect(port: u16) -> io::Result<TcpStream> {
    let socket = TcpStream::connect(("127.0.0.1", port))?;
    socket.set_read_timeout(Some(DEFAULT_TIMEOUT))?;
    Ok(socket)
}

/// Sends raw bytes on a new connection, and reads until the server closes it.
#[must_use]
pub fn try_exchange(port: u16, request: &[u8]) -> Option<Reply> {
    let mut socket = connect(port).ok()?;
    let mut received = Vec::new();
    // A server that refuses a request may reset the connection after its response.
    drop(socket.write_all(request));
    drop(socket.read_to_end(&mut received));
    Reply::parse(&received)
}

#[must_use]
#[track_caller]
pub fn exchange(port: u16, request: &[u8]) -> Reply {
    try_exchange(port, request).expect("an HTTP response")
}

#[must_use]
#[track_caller]
pub fn get(port: u16, path: &str) -> Reply {
    get_with(port, path, &[])
}

/// A GET with further header lines.
#[must_use]
#[track_caller]
pub fn get_with(port: u16, path: &str, headers: &[&str]) -> Reply {
    let start = format!("GET {path} HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\nConnection: close");
    let lines = [&[start.as_str()][..], headers, &["", ""]].concat();
    exchange(port, lines.join("\r\n").as_bytes())
}

/// The header line of basic authentication.
#[must_use]
pub fn basic(user: &str, password: &str) -> String {
    format!("Authorization: Basic {}", STANDARD.encode(format!("{user}:{password}")))
}
