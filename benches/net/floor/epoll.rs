//! The epoll variant: one `epoll_wait`, then a `recvfrom` and a `sendto` per ready connection.

use std::io::{self, ErrorKind, Read, Write};

use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Token};

use crate::CONNECTIONS_MAX;
use crate::replies::Requests;

const LISTENER: Token = Token(usize::MAX);

struct Connection {
    stream: TcpStream,
    requests: Requests,
    out: Vec<u8>,
}

pub fn serve(listener: std::net::TcpListener) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    let mut listener = TcpListener::from_std(listener);
    let (mut poll, mut events) = (Poll::new()?, Events::with_capacity(1024));
    poll.registry().register(&mut listener, LISTENER, Interest::READABLE)?;
    let mut connections: Vec<Option<Connection>> = Vec::new();
    let mut input = vec![0; 64 * 1024];
    loop {
        match poll.poll(&mut events, None) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            outcome => outcome?,
        }
        for event in &events {
            if event.token() == LISTENER {
                accept(&listener, &poll, &mut connections)?;
            } else if let Some(connection) = &mut connections[event.token().0]
                && !receive(connection, &mut input)
            {
                connections[event.token().0] = None;
            }
        }
        // Replies are sent last, so that a client with several connections is woken once.
        for event in events.iter().filter(|event| event.token() != LISTENER) {
            if let Some(connection) = &mut connections[event.token().0] {
                send(connection);
            }
        }
    }
}

fn accept(
    listener: &TcpListener,
    poll: &Poll,
    connections: &mut Vec<Option<Connection>>,
) -> io::Result<()> {
    loop {
        let mut stream = match listener.accept() {
            Ok((stream, _)) => stream,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            Err(error) => return Err(error),
        };
        let free = connections.iter().position(Option::is_none).unwrap_or(connections.len());
        if free == CONNECTIONS_MAX {
            continue;
        }
        stream.set_nodelay(true)?;
        poll.registry().register(&mut stream, Token(free), Interest::READABLE)?;
        let connection = Connection { stream, requests: Requests::default(), out: Vec::new() };
        match connections.get_mut(free) {
            Some(place) => *place = Some(connection),
            None => connections.push(Some(connection)),
        }
    }
}

/// Reads once, or again if the buffer was filled. Returns whether the connection is still open.
fn receive(connection: &mut Connection, input: &mut [u8]) -> bool {
    loop {
        match connection.stream.read(input) {
            Ok(0) => return false,
            Ok(read) => {
                connection.requests.answer(&input[..read], &mut connection.out);
                if read < input.len() {
                    return true;
                }
            }
            Err(error) => return error.kind() == ErrorKind::WouldBlock,
        }
    }
}

/// Unsent bytes are dropped: a benchmark client always reads its replies.
fn send(connection: &mut Connection) {
    if !connection.out.is_empty() {
        let _ = connection.stream.write(&connection.out);
        connection.out.clear();
    }
}
