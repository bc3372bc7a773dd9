//! `pace PORT CONNECTIONS RATE SECONDS`: an open-loop latency benchmark. It sends GETs of random
//! keys at a fixed rate and prints `P50 P99 P99.9 WORST ANSWERED`, with latencies in microseconds.
//!
//! Latency is measured from the time a request was due, not from when it was sent, which avoids
//! coordinated omission. The thread never sleeps, so it needs its own core.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::time::{Duration, Instant};

use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};

const KEYS: u64 = 1_000_000;
/// How long to wait for outstanding replies at the end.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

struct Connection {
    stream: TcpStream,
    /// The due times of the outstanding requests.
    due: VecDeque<Instant>,
    /// An incomplete line.
    rest: Vec<u8>,
    /// The next line is the value of an answer whose first line has been read.
    in_value: bool,
}

fn main() -> io::Result<()> {
    let words: Vec<u64> = std::env::args().skip(1).filter_map(|word| word.parse().ok()).collect();
    let [port, count, rate, seconds] = words[..] else {
        eprintln!("usage: pace PORT CONNECTIONS RATE SECONDS");
        std::process::exit(2);
    };
    let mut poll = Poll::new()?;
    let mut connections = connect(&poll, port as u16, count as usize)?;
    // An untimed warm-up: the server may not have accepted the connections yet.
    send_requests(&mut poll, &mut connections, rate, 2 * count)?;
    let mut times = send_requests(&mut poll, &mut connections, rate, rate * seconds)?;
    times.sort_unstable();
    let at = |share: f64| times[((times.len() - 1) as f64 * share) as usize].as_secs_f64() * 1e6;
    println!("{:.1} {:.1} {:.1} {:.1} {}", at(0.5), at(0.99), at(0.999), at(1.0), times.len());
    Ok(())
}

fn connect(poll: &Poll, port: u16, count: usize) -> io::Result<Vec<Connection>> {
    let open = |number| {
        let stream = std::net::TcpStream::connect(("127.0.0.1", port))?;
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        let mut stream = TcpStream::from_std(stream);
        poll.registry().register(&mut stream, Token(number), Interest::READABLE)?;
        Ok(Connection { stream, due: VecDeque::new(), rest: Vec::new(), in_value: false })
    };
    (0..count).map(open).collect()
}

/// Sends `total` requests on schedule, and returns the latencies of those that got a reply.
fn send_requests(
    poll: &mut Poll,
    connections: &mut [Connection],
    rate: u64,
    total: u64,
) -> io::Result<Vec<Duration>> {
    let mut events = Events::with_capacity(1024);
    let mut times = Vec::with_capacity(total as usize);
    let (begin, mut sent, mut key) = (Instant::now(), 0, 1u64);
    let due = |number: u64| begin + Duration::from_nanos(number * 1_000_000_000 / rate);
    while times.len() < total as usize && Instant::now() < due(total) + DRAIN_TIMEOUT {
        while sent < total && due(sent) <= Instant::now() {
            key = key.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let connection = &mut connections[sent as usize % connections.len()];
            let name = (key >> 32) % KEYS;
            let request = format!("*2\r\n$3\r\nGET\r\n$16\r\nkey:{name:012}\r\n");
            // A request always fits in the socket buffer, unless the server has stopped reading.
            connection.stream.write_all(request.as_bytes())?;
            connection.due.push_back(due(sent));
            sent += 1;
        }
        poll.poll(&mut events, Some(Duration::ZERO))?;
        let now = Instant::now();
        for event in &events {
            read(&mut connections[event.token().0], now, &mut times)?;
        }
    }
    Ok(times)
}

/// Counts replies by their lines: a value has two, a null reply one.
fn read(connection: &mut Connection, now: Instant, times: &mut Vec<Duration>) -> io::Result<()> {
    let mut bytes = [0; 16 * 1024];
    loop {
        let count = match connection.stream.read(&mut bytes) {
            Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
            Ok(count) => count,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            Err(error) => return Err(error),
        };
        connection.rest.extend_from_slice(&bytes[..count]);
        let whole = connection.rest.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        for line in connection.rest[..whole].split_inclusive(|byte| *byte == b'\n') {
            connection.in_value =
                !connection.in_value && line.starts_with(b"$") && line != b"$-1\r\n";
            if !connection.in_value
                && let Some(due) = connection.due.pop_front()
            {
                times.push(now - due);
            }
        }
        connection.rest.drain(..whole);
        if count < bytes.len() {
            return Ok(());
        }
    }
}
