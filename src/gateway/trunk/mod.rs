//! A trunk: the state machine, without I/O, of one socket that carries many links. It serves both
//! the gateway's end and the node's end.
//!
//! A link sends only as much as its peer has granted it in credit. The driver can therefore always
//! read the socket, and a link whose reader is slow delays no other link. An end that is
//! short of memory asks its peer to use only a part of that credit.
//!
//! The module imports nothing from the server, so that its fuzz target builds quickly.

#[cfg(any(test, fuzzing))]
#[cfg_attr(fuzzing, allow(dead_code, reason = "the fuzz target includes this file by its path"))]
pub mod exercise;
mod frame;
mod input;
mod memory;
pub mod silence;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, VecDeque};
use std::io::IoSlice;
use std::rc::Weak;
use std::task::{Poll, Waker};

use self::frame::{Decoder, Header, Kind};
pub use self::frame::{LinkId, PAYLOAD_MAX, Violation};
pub use self::input::Reader;
use self::silence::Silence;

/// The most bytes of a link, in each direction, that its reader has not taken.
const WINDOW: usize = 256 * 1024;
/// While this many bytes wait for the socket, links wait for their turn to write.
const OUTPUT_TARGET: usize = 256 * 1024;
/// The waiting links share this many bytes for one turn each, so that none waits for a thousand
/// full frames. Each gets at least the minimum.
const ROUND_TARGET: usize = 2 << 20;
const TURN_MIN: usize = 4 * 1024;
/// A write of up to [`TURN_MIN`] bytes needs no turn. Such writes may take this many bytes each
/// time the waiting links get turns, so they cannot starve those links.
const SHORT_BYTES_MAX: usize = OUTPUT_TARGET / 4;
/// Only control frames can make the output exceed this, and only if the peer does not read.
const OUTPUT_MAX: usize = 64 << 20;
/// The capacity that an empty output keeps.
const OUTPUT_KEPT: usize = 32 * 1024;
/// The most links on one trunk.
const LINKS_MAX: usize = 100_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Gateway,
    Node,
}

/// The reason why a link has no more bytes to read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// The peer has closed the link.
    Closed,
    /// The trunk is lost. The node may still run the requests that it has.
    Lost,
    /// The node has run no request of the link. See [`Kind::Refuse`] for the bytes.
    Refused(Box<[u8]>),
}

/// A link's place among those that want to write while the output is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Turn {
    None,
    Waiting,
    /// The link may write one frame of up to this length, ahead of those that wait.
    Granted(usize),
}

#[derive(Debug)]
struct Link {
    unread: Vec<u8>,
    /// The received bytes for which the peer has not got its credit back. At most [`WINDOW`].
    uncredited: usize,
    /// The bytes that the link may still send. At most [`WINDOW`].
    credit: usize,
    turn: Turn,
    end: Option<End>,
    has_received: bool,
    is_abandoned: bool,
    is_awaited: bool,
    is_asking: bool,
    reader: Option<Weak<dyn Reader>>,
    waker: Waker,
}

impl Link {
    fn new() -> Link {
        Link {
            unread: Vec::new(),
            uncredited: 0,
            credit: WINDOW,
            turn: Turn::None,
            end: None,
            has_received: false,
            is_abandoned: false,
            is_awaited: false,
            is_asking: false,
            reader: None,
            waker: Waker::noop().clone(),
        }
    }

    /// Gives the peer its credit back, if the reader has taken at least half a window.
    #[inline]
    fn return_credit(&mut self, id: LinkId, window: usize, output: &mut Output) {
        if self.uncredited >= window / 2 && self.unread.is_empty() && self.end.is_none() {
            output.begin(Kind::Credit, id, std::mem::take(&mut self.uncredited));
        }
    }
}

/// The frames that wait for the socket, and the waker of the driver that writes them.
#[derive(Debug)]
struct Output {
    bytes: Vec<u8>,
    driver: Waker,
    /// The driver has been woken, and has not written since.
    is_due: bool,
}

impl Output {
    #[inline]
    fn begin(&mut self, kind: Kind, link: LinkId, len: usize) {
        self.flush();
        Header { kind, link, len }.encode(&mut self.bytes);
    }

    #[inline]
    fn flush(&mut self) {
        if !std::mem::replace(&mut self.is_due, true) {
            self.driver.wake_by_ref();
        }
    }

    fn frame(&mut self, kind: Kind, link: LinkId, payload: &[u8]) {
        assert!(payload.len() <= PAYLOAD_MAX, "the caller limits the payload");
        self.begin(kind, link, payload.len());
        self.bytes.extend_from_slice(payload);
    }
}

/// One end of a trunk. A method that takes a link's ID requires that this end has neither closed
/// nor refused that link.
#[derive(Debug)]
pub struct Trunk {
    side: Side,
    /// On the gateway: the name by which the node can be told that the trunk is lost.
    pub name: i64,
    links: HashMap<LinkId, Link, foldhash::fast::FixedState>,
    last_id: LinkId,
    decoder: Decoder,
    output: Output,
    /// The links that wait for their turn, each with the length of its next frame.
    waiting: VecDeque<(LinkId, usize)>,
    /// The bytes that short writes have taken without a turn.
    short_bytes: usize,
    /// On the node: the links that the driver has yet to serve or refuse, with their logins.
    opened: Vec<(LinkId, Vec<u8>)>,
    /// The window that this end has asked for, and the one that its peer has asked for.
    window: usize,
    peer_window: usize,
    /// The capacity of all links' unread bytes.
    unread_capacity: usize,
    silence: Silence,
    is_probing: bool,
    is_retired: bool,
    is_lost: bool,
}

impl Trunk {
    pub fn new(side: Side) -> Trunk {
        Trunk {
            side,
            name: 0,
            links: HashMap::default(),
            last_id: 0,
            decoder: Decoder::default(),
            output: Output { bytes: Vec::new(), driver: Waker::noop().clone(), is_due: false },
            waiting: VecDeque::new(),
            short_bytes: 0,
            opened: Vec::new(),
            window: WINDOW,
            peer_window: WINDOW,
            unread_capacity: 0,
            silence: Silence::default(),
            is_probing: false,
            is_retired: false,
            is_lost: false,
        }
    }

    #[inline]
    fn link(&mut self, id: LinkId) -> &mut Link {
        self.links.get_mut(&id).expect("the link is open")
    }

    fn remove(&mut self, id: LinkId) -> Option<Link> {
        let link = self.links.remove(&id)?;
        self.unread_capacity -= link.unread.capacity();
        self.silence.awaited_links -= usize::from(link.is_awaited);
        Some(link)
    }
}

/// The methods for the driver of the socket.
impl Trunk {
    /// Begins a turn of the driver, which must end with [`Trunk::advance`]. After that, the waker
    /// reports new output, and the end of the trunk.
    pub fn set_driver(&mut self, waker: &Waker) {
        self.output.driver.clone_from(waker);
        self.output.is_due = true;
    }

    /// Takes the new links with their logins. The driver must serve or refuse each.
    pub fn take_opened(&mut self) -> Vec<(LinkId, Vec<u8>)> {
        std::mem::take(&mut self.opened)
    }

    /// Refuses a new link, and drops its requests. See [`Kind::Refuse`] for `error`.
    pub fn refuse(&mut self, id: LinkId, error: &[u8]) {
        self.remove(id);
        self.output.frame(Kind::Refuse, id, error);
    }

    /// The bytes that the driver must write.
    pub fn output(&self) -> &[u8] {
        &self.output.bytes
    }

    /// Drops the output that the socket has taken, and gives waiting links their turns. The driver
    /// must call this whenever it is woken, with zero if it has written nothing.
    pub fn advance(&mut self, written: usize) {
        let bytes = &mut self.output.bytes;
        bytes.drain(..written);
        // If output is left, the socket wakes the driver.
        self.output.is_due = !bytes.is_empty();
        if bytes.is_empty() && self.waiting.is_empty() && bytes.capacity() > OUTPUT_KEPT {
            *bytes = Vec::new();
        }
        let mut promised = bytes.len();
        if promised < OUTPUT_TARGET {
            self.short_bytes = 0;
        }
        while promised < OUTPUT_TARGET
            && let Some((id, len)) = self.waiting.pop_front()
        {
            if let Some(link) = self.links.get_mut(&id) {
                let len = len.min((ROUND_TARGET / (self.waiting.len() + 1)).max(TURN_MIN));
                link.turn = Turn::Granted(len);
                link.waker.wake_by_ref();
                promised += len;
            }
        }
    }

    /// Whether the driver must call [`Trunk::advance`] again once the links have run. A link need
    /// not use its turn, so new output may not wake the driver for the other links.
    pub fn has_further_turns(&self) -> bool {
        self.output.bytes.is_empty() && !self.waiting.is_empty()
    }

    /// Ends all links, because the socket has failed or is given up.
    pub fn lose(&mut self) {
        self.is_lost = true;
        self.output.bytes = Vec::new();
        self.output.driver.wake_by_ref();
        for link in self.links.values_mut() {
            link.end.get_or_insert(End::Lost);
            link.waker.wake_by_ref();
        }
    }

    pub fn is_lost(&self) -> bool {
        self.is_lost
    }

    /// Whether the driver must close the socket, because a retired trunk has nothing left to do.
    pub fn is_finished(&self) -> bool {
        self.is_retired && self.is_idle() && self.output.bytes.is_empty()
    }
}

/// The methods with which the gateway manages its trunks.
impl Trunk {
    pub fn takes_links(&self) -> bool {
        !(self.is_retired || self.is_lost)
    }

    pub fn is_idle(&self) -> bool {
        self.links.is_empty()
    }

    /// Makes the trunk take no further links, and finish with its last one.
    pub fn retire(&mut self) {
        if !std::mem::replace(&mut self.is_retired, true) {
            self.output.driver.wake_by_ref();
        }
    }

    /// Asks the node for an answer, unless an earlier question is unanswered.
    pub fn probe(&mut self) {
        if !std::mem::replace(&mut self.is_probing, true) {
            self.send_heartbeat();
        }
    }

    pub fn is_probing(&self) -> bool {
        self.is_probing
    }

    /// Opens a link, which can write at once. `login` has at most [`PAYLOAD_MAX`] bytes.
    pub fn open(&mut self, login: &[u8]) -> LinkId {
        assert!(self.side == Side::Gateway && self.takes_links(), "the trunk takes links");
        self.last_id += 1;
        self.links.insert(self.last_id, Link::new());
        self.output.frame(Kind::Open, self.last_id, login);
        self.last_id
    }
}

/// The methods for the owner of a link. Its `waker` reports every change of the link.
impl Trunk {
    /// Sets the link's reader, and the waker for all that the reader does not take.
    pub fn attach(&mut self, id: LinkId, reader: Weak<dyn Reader>, waker: &Waker) {
        let link = self.link(id);
        link.reader = Some(reader);
        link.waker.clone_from(waker);
    }

    /// Takes all bytes that have arrived. The owner need not read again before it is woken.
    #[inline]
    pub fn read(&mut self, id: LinkId, waker: &Waker) -> Poll<Result<Vec<u8>, End>> {
        let link = self.links.get_mut(&id).expect("the link is open");
        link.waker.clone_from(waker);
        if link.unread.is_empty() {
            return link.end.clone().map_or(Poll::Pending, |end| Poll::Ready(Err(end)));
        }
        let bytes = std::mem::take(&mut link.unread);
        if link.end.is_some() {
            waker.wake_by_ref();
        }
        link.return_credit(id, self.window, &mut self.output);
        self.unread_capacity -= bytes.capacity();
        Poll::Ready(Ok(bytes))
    }

    /// The number of bytes that [`Trunk::read`] would return.
    pub fn unread(&mut self, id: LinkId) -> usize {
        self.link(id).unread.len()
    }

    /// Writes one frame from the start of `slices`, and returns the length of its payload.
    #[inline]
    pub fn write(
        &mut self,
        id: LinkId,
        slices: &[IoSlice<'_>],
        waker: &Waker,
    ) -> Poll<Result<usize, End>> {
        let is_free = self.output.bytes.len() < OUTPUT_TARGET && self.waiting.is_empty();
        let is_overfull = self.output.bytes.len() >= 2 * OUTPUT_TARGET;
        let withheld = WINDOW - self.peer_window;
        let link = self.links.get_mut(&id).expect("the link is open");
        if let Some(end) = &link.end {
            return Poll::Ready(Err(end.clone()));
        }
        link.waker.clone_from(waker);
        let wanted: usize = slices.iter().map(|slice| slice.len()).sum();
        let mut len = wanted.min(link.credit.saturating_sub(withheld)).min(PAYLOAD_MAX);
        match link.turn {
            _ if link.credit <= withheld => return Poll::Pending,
            Turn::Waiting => return Poll::Pending,
            Turn::None if is_free => {}
            Turn::None if wanted <= TURN_MIN && self.short_bytes < SHORT_BYTES_MAX => {
                self.short_bytes += len;
            }
            Turn::None => {
                link.turn = Turn::Waiting;
                self.waiting.push_back((id, wanted.min(WINDOW - withheld).min(PAYLOAD_MAX)));
                return Poll::Pending;
            }
            // The driver may have granted many rounds of turns before their links could run.
            Turn::Granted(len_max) if is_overfull => {
                link.turn = Turn::Waiting;
                self.waiting.push_front((id, len_max));
                return Poll::Pending;
            }
            Turn::Granted(len_max) => len = len.min(len_max),
        }
        link.turn = Turn::None;
        link.credit -= len;
        self.output.begin(Kind::Data, id, len);
        let end = self.output.bytes.len() + len;
        for slice in slices {
            let room = end - self.output.bytes.len();
            self.output.bytes.extend_from_slice(&slice[..slice.len().min(room)]);
        }
        Poll::Ready(Ok(len))
    }

    /// Asks the node to close the link if its request blocks.
    pub fn abandon(&mut self, id: LinkId) {
        let link = self.link(id);
        if link.end.is_none() && !std::mem::replace(&mut link.is_abandoned, true) {
            self.output.frame(Kind::Abandon, id, &[]);
        }
    }

    /// Whether the peer would take more bytes of the link.
    pub fn has_credit(&mut self, id: LinkId) -> bool {
        self.link(id).credit > WINDOW - self.peer_window
    }

    pub fn has_ended(&mut self, id: LinkId) -> bool {
        self.link(id).end.is_some()
    }

    pub fn is_abandoned(&mut self, id: LinkId) -> bool {
        self.link(id).is_abandoned
    }

    /// Closes a link. Its peer still gets the bytes that it has written. Unless it `is_urgent`,
    /// the frame waits for other output or for [`Trunk::flush`], which saves both nodes a wake-up.
    pub fn close(&mut self, id: LinkId, is_urgent: bool) {
        if self.remove(id).is_some_and(|link| link.end.is_none()) {
            Header { kind: Kind::Close, link: id, len: 0 }.encode(&mut self.output.bytes);
        }
        if self.is_retired || (is_urgent && !self.output.bytes.is_empty()) {
            self.output.flush();
        }
    }

    /// Has the frames written that wait for other output.
    pub fn flush(&mut self) {
        if !self.output.bytes.is_empty() {
            self.output.flush();
        }
    }
}
