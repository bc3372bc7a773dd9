//! Receive buffers, on real sockets.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use socket2::SockRef;
use support::eventually;

use super::*;

/// The receive buffer before its limit. Linux's default `net.core.rmem_max` allows this size.
const LARGE: usize = 400 * 1024;

/// A connection whose server has stopped reading.
struct Pair {
    client: TcpStream,
    server: Stream,
    buffers: SocketBuffers,
}

impl Pair {
    /// Opens a large window, and then lowers the buffer to the minimum.
    fn with_lowered_limit() -> Pair {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        SockRef::from(&listener).set_tcp_mss(1400).expect("Ethernet's segments");
        SockRef::from(&listener).set_recv_buffer_size(LARGE / 2).expect("a size");
        let address = listener.local_addr().expect("an address");
        let mut client = TcpStream::connect(address).expect("connected");
        client.set_nodelay(true).expect("an option");
        SockRef::from(&client).set_send_buffer_size(LARGE / 2).expect("a size");
        let (mut server, _) = listener.accept().expect("accepted");
        let mut piece = vec![0; 28_000];
        for _ in 0..200 {
            client.write_all(&piece).expect("sent");
            server.read_exact(&mut piece).expect("received");
        }
        client.set_nonblocking(true).expect("an option");
        server.set_nonblocking(true).expect("an option");
        let server = Stream::Tcp(tokio::net::TcpStream::from_std(server).expect("registered"));
        let mut buffers = SocketBuffers::default();
        buffers.note_read(&server, piece.len(), RECEIVE_MIN);
        Pair { client, server, buffers }
    }

    fn overflow(&mut self) {
        eventually("the kernel drops a segment", || {
            drop(self.client.write(&vec![0; LARGE]));
            receive_usage(self.server.options().as_fd()).drops > 0
        });
    }

    /// Returns the size of the receive buffer afterwards.
    fn review(&mut self, spare: usize) -> usize {
        self.buffers.measure_unread(&self.server);
        self.buffers.make_room_for_retransmissions(&self.server, spare);
        self.server.options().recv_buffer_size().expect("a size")
    }

    fn is_all_acknowledged(&self) -> bool {
        let bytes = |queue| queued_bytes(self.client.as_fd(), queue);
        bytes(SocketQueue::Undelivered) == bytes(SocketQueue::Unsent)
    }
}

#[tokio::test]
async fn retransmissions_end_although_the_process_does_not_read() {
    let mut pair = Pair::with_lowered_limit();
    pair.overflow();
    eventually("the client has nothing to retransmit", || {
        assert!(pair.review(usize::MAX) <= LARGE);
        pair.is_all_acknowledged()
    });
}

#[tokio::test]
async fn buffer_grows_only_with_spare_memory_and_until_the_next_read() {
    let mut pair = Pair::with_lowered_limit();
    pair.overflow();
    assert_eq!(pair.review(RECEIVE_STEP - 1), RECEIVE_MIN);
    assert!(pair.review(RECEIVE_STEP) > RECEIVE_MIN);
    assert_eq!(pair.buffers.reserved(), RECEIVE_STEP);
    pair.buffers.note_read(&pair.server, 1, RECEIVE_MIN);
    assert_eq!((pair.review(0), pair.buffers.reserved()), (RECEIVE_MIN, 0));
}

#[tokio::test]
async fn buffer_keeps_its_limit_if_nothing_is_dropped() {
    let mut pair = Pair::with_lowered_limit();
    // A busy machine may have retransmitted a segment, which counts as a drop.
    pair.buffers.drops = receive_usage(pair.server.options().as_fd()).drops;
    pair.client.write_all(b"PING").expect("sent");
    eventually("the request arrives", || {
        assert_eq!(pair.review(usize::MAX), RECEIVE_MIN);
        pair.buffers.unread > 0
    });
}

#[tokio::test]
async fn size_above_the_kernels_cap_is_read_back() {
    let mut pair = Pair::with_lowered_limit();
    for limit in [LARGE, 1 << 30] {
        pair.buffers.note_read(&pair.server, limit, limit);
        assert_eq!(pair.review(0), pair.buffers.receive_size);
    }
}
