//! Sessions over an in-memory socket that moves a chosen number of bytes at a time.

use std::assert_matches;
use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice};
use std::sync::Arc;
use std::task::Poll;

use rustls::pki_types::{PrivateKeyDer, ServerName};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, RootCertStore, ServerConfig, SupportedProtocolVersion};
use tokio::io::ReadBuf;

use super::session::{Session, Transport};

/// One end: its session, and the bytes that it has sent and the other end has not read.
struct End {
    session: Session,
    sent: VecDeque<u8>,
}

struct Pipe<'a> {
    incoming: &'a mut VecDeque<u8>,
    outgoing: &'a mut VecDeque<u8>,
    /// The size of the socket's buffer.
    capacity: usize,
}

impl Transport for Pipe<'_> {
    fn receive(&mut self, into: &mut [u8]) -> Poll<io::Result<usize>> {
        match io::Read::read(self.incoming, into)? {
            0 => Poll::Pending,
            count => Poll::Ready(Ok(count)),
        }
    }

    fn send(&mut self, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let count = bytes.len().min(self.capacity.saturating_sub(self.outgoing.len()));
        self.outgoing.extend(&bytes[..count]);
        if count == 0 { Poll::Pending } else { Poll::Ready(Ok(count)) }
    }
}

impl End {
    fn towards<'a>(
        &'a mut self,
        peer: &'a mut End,
        capacity: usize,
    ) -> (&'a mut Session, Pipe<'a>) {
        (&mut self.session, Pipe { incoming: &mut peer.sent, outgoing: &mut self.sent, capacity })
    }

    /// Appends all plaintext that has arrived, in pieces of `piece` bytes. True at the end of file.
    fn drain(&mut self, peer: &mut End, piece: usize, all: &mut Vec<u8>) -> io::Result<bool> {
        let (session, mut pipe) = self.towards(peer, usize::MAX);
        let mut buffer = vec![0; piece];
        loop {
            let mut into = ReadBuf::new(&mut buffer);
            match session.read(&mut pipe, &mut into)? {
                Poll::Ready(()) if !into.filled().is_empty() => all.extend(into.filled()),
                poll => return Ok(poll.is_ready()),
            }
        }
    }
}

/// A client and a server after their handshake, whose messages span several records.
fn connected(version: &'static SupportedProtocolVersion, capacity: usize) -> (End, End) {
    let made = rcgen::generate_simple_self_signed(["node".to_owned()]).expect("a certificate");
    let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
    let mut roots = RootCertStore::empty();
    roots.add(made.cert.der().clone()).expect("a root");
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let server = ServerConfig::builder_with_provider(Arc::clone(&provider));
    let server = server.with_protocol_versions(&[version]).expect("known").with_no_client_auth();
    let mut server = server.with_single_cert(vec![made.cert.der().clone()], key).expect("a pair");
    server.max_fragment_size = Some(64);
    let client =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let client = client.expect("known").with_root_certificates(roots).with_no_client_auth();
    let name = ServerName::try_from("node").expect("a name");
    let end = |session: io::Result<Session>| End {
        session: session.expect("a session"),
        sent: VecDeque::new(),
    };
    let mut client = end(Session::client(Arc::new(client), name));
    let mut server = end(Session::server(Arc::new(server)));
    let step = |end: &mut End, peer: &mut End| {
        let (session, mut pipe) = end.towards(peer, capacity);
        session.handshake(&mut pipe).map(|result| result.expect("a handshake")).is_ready()
    };
    for _ in 0..100_000 {
        let are_done = [step(&mut client, &mut server), step(&mut server, &mut client)];
        if are_done[0] {
            assert!(!client.drain(&mut server, 1, &mut Vec::new()).expect("session tickets"));
        }
        if are_done == [true; 2] {
            return (client, server);
        }
    }
    panic!("the handshake does not end");
}

#[test]
fn reported_bytes_have_reached_the_socket_whatever_it_takes_at_a_time() {
    let data: Vec<u8> = (0..150_000_u32).map(|index| (index % 251) as u8).collect();
    for version in [&TLS12, &TLS13] {
        for (capacity, piece) in [(7, 100_000), (5_000, 13), (16_406, 16_384), (1 << 20, 4_096)] {
            let (mut client, mut server) = connected(version, capacity);
            let mut written = 0;
            let mut received = Vec::new();
            while written < data.len() {
                let (head, tail) = data[written..].split_at(9.min(data.len() - written));
                let (session, mut pipe) = client.towards(&mut server, capacity);
                let slices = [IoSlice::new(head), IoSlice::new(&[]), IoSlice::new(tail)];
                if let Poll::Ready(count) = session.write(&mut pipe, &slices) {
                    written += count.expect("written");
                }
                server.drain(&mut client, piece, &mut received).expect("read");
                assert!(received.len() >= written, "a flush would be needed");
            }
            assert!(received == data, "capacity {capacity}");
        }
    }
}

#[test]
fn keepalive_that_fills_the_socket_is_completed_by_the_next_write() {
    let (mut client, mut server) = connected(&TLS13, usize::MAX);
    let (session, mut pipe) = client.towards(&mut server, 10);
    assert_eq!(session.write_once(&mut pipe, b"\n").expect("accepted"), 1);
    let refused = session.write_once(&mut pipe, b"\n").expect_err("the socket is full");
    assert_eq!(refused.kind(), ErrorKind::WouldBlock);
    pipe.capacity = usize::MAX;
    assert_matches!(session.write(&mut pipe, &[IoSlice::new(b"ACK")]), Poll::Ready(Ok(3)));
    assert_matches!(session.close(&mut pipe), Poll::Ready(Ok(())));
    let mut received = Vec::new();
    assert!(server.drain(&mut client, 2, &mut received).expect("read"), "an end of file");
    assert_eq!(received, b"\nACK");
    let (session, mut pipe) = server.towards(&mut client, usize::MAX);
    let reply = session.write(&mut pipe, &[IoSlice::new(b"+OK")]);
    assert_matches!(reply, Poll::Ready(Ok(3)), "a half-closed peer still gets its reply");
}

#[test]
fn altered_record_ends_the_session_with_an_alert() {
    let (mut client, mut server) = connected(&TLS13, usize::MAX);
    let (session, mut pipe) = client.towards(&mut server, usize::MAX);
    session.write_once(&mut pipe, b"PING").expect("written");
    client.sent[6] ^= 1;
    let mut received = Vec::new();
    let error = server.drain(&mut client, 16, &mut received).expect_err("altered");
    assert_eq!((error.kind(), received.len()), (ErrorKind::InvalidData, 0));
    let alert = client.drain(&mut server, 16, &mut received).expect_err("an alert");
    assert!(alert.to_string().contains("BadRecordMac"), "{alert}");
    let (session, mut pipe) = server.towards(&mut client, usize::MAX);
    assert!(session.write_once(&mut pipe, b"+PONG").is_err());
}
