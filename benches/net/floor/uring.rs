//! The io_uring variant: one `io_uring_enter` per iteration. A multishot receive fills shared
//! buffers for the life of a connection, and the replies of an iteration are submitted together.

use std::alloc::{Layout, alloc_zeroed, handle_alloc_error};
use std::io;
use std::net::{TcpListener, TcpStream};
use std::os::fd::AsRawFd;

use io_uring::types::{BufRingEntry, Fd};
use io_uring::{IoUring, cqueue, opcode, squeue};

use crate::CONNECTIONS_MAX;
use crate::replies::Requests;

const BUFFERS: u16 = 512;
const BUFFER_BYTES: usize = 16 * 1024;
const GROUP: u16 = 0;

/// The operation, in the low two bits of a completion's user data. The other bits are the
/// connection's index.
const ACCEPT: u64 = 0;
const RECEIVE: u64 = 1;
const SEND: u64 = 2;

struct Connection {
    stream: TcpStream,
    requests: Requests,
    /// The bytes that the kernel is sending. They must not move until the send completes.
    sending: Vec<u8>,
    next: Vec<u8>,
    is_sending: bool,
    /// The other end is gone.
    has_ended: bool,
}

/// A ring of provided buffers, which the kernel fills in order.
struct Buffers {
    ring: *mut BufRingEntry,
    memory: Vec<u8>,
    tail: u16,
}

impl Buffers {
    fn new(uring: &IoUring) -> io::Result<Buffers> {
        let bytes = usize::from(BUFFERS) * size_of::<BufRingEntry>();
        let layout = Layout::from_size_align(bytes, 4096).expect("a power of two");
        // SAFETY: the layout is not empty.
        let ring = unsafe { alloc_zeroed(layout) }.cast::<BufRingEntry>();
        if ring.is_null() {
            handle_alloc_error(layout);
        }
        // SAFETY: the ring has `BUFFERS` entries, is page-aligned, and is never freed.
        unsafe { uring.submitter().register_buf_ring_with_flags(ring as u64, BUFFERS, GROUP, 0)? };
        let memory = vec![0; usize::from(BUFFERS) * BUFFER_BYTES];
        let mut buffers = Buffers { ring, memory, tail: 0 };
        (0..BUFFERS).for_each(|buffer| buffers.give(buffer));
        Ok(buffers)
    }

    fn bytes(&self, buffer: u16, length: usize) -> &[u8] {
        &self.memory[usize::from(buffer) * BUFFER_BYTES..][..length]
    }

    /// Returns a buffer to the kernel.
    fn give(&mut self, buffer: u16) {
        let start = self.memory[usize::from(buffer) * BUFFER_BYTES..].as_mut_ptr();
        // SAFETY: the index is below the ring's length, and the kernel reads only the entries
        // before the published tail.
        let entry = unsafe { &mut *self.ring.add(usize::from(self.tail % BUFFERS)) };
        entry.set_addr(start as u64);
        entry.set_len(BUFFER_BYTES as u32);
        entry.set_bid(buffer);
        self.tail = self.tail.wrapping_add(1);
        // SAFETY: the entry before the new tail has just been written.
        unsafe { BufRingEntry::publish_tail(self.ring, self.tail) };
    }
}

pub fn serve(listener: &TcpListener) -> io::Result<()> {
    let mut uring = IoUring::builder()
        .setup_single_issuer()
        .setup_defer_taskrun()
        .setup_cqsize(4 * CONNECTIONS_MAX as u32)
        .build(CONNECTIONS_MAX as u32)?;
    let mut buffers = Buffers::new(&uring)?;
    let mut connections: Vec<Option<Box<Connection>>> = Vec::new();
    let accept = opcode::AcceptMulti::new(Fd(listener.as_raw_fd())).build().user_data(ACCEPT);
    push(&mut uring, accept);
    let (mut ended, mut answered) = (Vec::new(), Vec::new());
    loop {
        uring.submit_and_wait(1)?;
        ended.extend(uring.completion());
        for event in ended.drain(..) {
            let number = (event.user_data() >> 2) as usize;
            match event.user_data() & 3 {
                ACCEPT => start(&mut uring, &mut connections, event.result())?,
                RECEIVE => {
                    receive(&mut uring, &mut connections[number], &mut buffers, &event, number);
                    answered.push(number);
                }
                _ => {
                    if let Some(connection) = &mut connections[number] {
                        connection.is_sending = false;
                        answered.push(number);
                    }
                    connections[number].take_if(|connection| connection.has_ended);
                }
            }
        }
        for number in answered.drain(..) {
            if let Some(connection) = &mut connections[number] {
                send(&mut uring, connection, number);
            }
        }
    }
}

fn push(uring: &mut IoUring, entry: squeue::Entry) {
    // SAFETY: the memory that an entry points to is owned by its connection until the operation
    // completes.
    while unsafe { uring.submission().push(&entry) }.is_err() {
        uring.submit().expect("the system takes what is queued");
    }
}

fn start(
    uring: &mut IoUring,
    connections: &mut Vec<Option<Box<Connection>>>,
    accepted: i32,
) -> io::Result<()> {
    if accepted < 0 {
        return Err(io::Error::from_raw_os_error(-accepted));
    }
    // SAFETY: the kernel has just opened the descriptor, and nothing else owns it.
    let stream = unsafe { <TcpStream as std::os::fd::FromRawFd>::from_raw_fd(accepted) };
    let number = connections.iter().position(Option::is_none).unwrap_or(connections.len());
    if number == CONNECTIONS_MAX {
        return Ok(());
    }
    stream.set_nodelay(true)?;
    ask(uring, &stream, number);
    let (requests, sending, next, is_sending, has_ended) = Default::default();
    let connection = Connection { stream, requests, sending, next, is_sending, has_ended };
    let connection = Box::new(connection);
    match connections.get_mut(number) {
        Some(place) => *place = Some(connection),
        None => connections.push(Some(connection)),
    }
    Ok(())
}

/// Starts a multishot receive.
fn ask(uring: &mut IoUring, stream: &TcpStream, number: usize) {
    let receive = opcode::RecvMulti::new(Fd(stream.as_raw_fd()), GROUP).build();
    push(uring, receive.user_data((number as u64) << 2 | RECEIVE));
}

fn receive(
    uring: &mut IoUring,
    place: &mut Option<Box<Connection>>,
    buffers: &mut Buffers,
    event: &cqueue::Entry,
    number: usize,
) {
    let Some(connection) = place else { return };
    if let Some(buffer) = cqueue::buffer_select(event.flags()) {
        let bytes = buffers.bytes(buffer, event.result().max(0) as usize);
        connection.requests.answer(bytes, &mut connection.next);
        buffers.give(buffer);
    }
    if cqueue::more(event.flags()) {
        return;
    }
    // Either all buffers were taken, or the other end is gone.
    const NO_BUFFERS: i32 = -105;
    if event.result() > 0 || event.result() == NO_BUFFERS {
        ask(uring, &connection.stream, number);
    } else if connection.is_sending {
        connection.has_ended = true;
    } else {
        *place = None;
    }
}

fn send(uring: &mut IoUring, connection: &mut Connection, number: usize) {
    if connection.is_sending || connection.next.is_empty() {
        return;
    }
    connection.sending.clear();
    std::mem::swap(&mut connection.sending, &mut connection.next);
    connection.is_sending = true;
    let bytes = &connection.sending;
    let send =
        opcode::Send::new(Fd(connection.stream.as_raw_fd()), bytes.as_ptr(), bytes.len() as u32);
    push(uring, send.build().user_data((number as u64) << 2 | SEND));
}
