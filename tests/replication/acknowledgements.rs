//! How often a replica acknowledges its stream, as a mock primary sees it.

use std::io::{BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Instant;

use support::Kind::Redpoll;
use support::{encode, eventually};

use super::nodes::{number, replicate_from, start, wait_until_linked};
use crate::bad_input::primary::{ID, READ_TIMEOUT, request, sized, snapshot};

const MIB: usize = 1 << 20;

/// Accepts a replica, and gives it an empty dataset at offset zero.
fn synchronize(listener: &TcpListener) -> BufReader<TcpStream> {
    let (stream, _) = listener.accept().expect("the replica connects");
    stream.set_read_timeout(Some(READ_TIMEOUT)).expect("an open socket");
    let mut link = BufReader::new(stream);
    let full_sync =
        [format!("+FULLRESYNC {ID} 0\r\n").into_bytes(), sized(&snapshot(&[]))].concat();
    loop {
        let command = request(&mut link).expect("a handshake").remove(0);
        let reply: &[u8] = match &command[..] {
            b"PING" => b"+PONG\r\n",
            b"PSYNC" => &full_sync,
            _ => b"+OK\r\n",
        };
        link.get_mut().write_all(reply).expect("the replica reads");
        if command == b"PSYNC" {
            return link;
        }
    }
}

/// The primary retains its log until the acknowledgement, so a late one costs it memory.
#[test]
fn replica_acknowledges_each_mebibyte_and_otherwise_each_second() {
    const TOTAL: usize = 16 * MIB;
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let replica = start(Redpoll, &[]);
    replicate_from(&replica, listener.local_addr().expect("an address").port());
    let started = Instant::now();
    let mut link = synchronize(&listener);
    wait_until_linked(&replica);

    let write = encode(&["SET", "key", &"v".repeat(MIB / 4 - 33)]);
    assert_eq!(write.len(), MIB / 4);
    for sent in (write.len()..=TOTAL).step_by(write.len()) {
        link.get_mut().write_all(&write).expect("the replica reads");
        eventually("the write is applied", || number(&replica, "slave_repl_offset") == sent as i64);
    }

    let (mut acknowledged, mut count) = (0, 0);
    while acknowledged < TOTAL {
        let args = request(&mut link).expect("an acknowledgement");
        let offset: usize = String::from_utf8_lossy(&args[2]).parse().expect("an offset");
        assert!(offset - acknowledged <= MIB, "no acknowledgement from {acknowledged} to {offset}");
        (acknowledged, count) = (offset, count + 1);
    }
    let periodic = started.elapsed().as_secs() as usize + 2;
    assert!(count <= TOTAL / MIB + periodic, "{count} acknowledgements");
}
