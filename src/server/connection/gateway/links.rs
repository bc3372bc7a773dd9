//! The I/O of a gateway connection's links to other nodes.

use std::cell::RefCell;
use std::io::IoSlice;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use super::Gateway;
use super::dial::{Opening, Start, open};
use crate::base::Millis;
use crate::gateway::trunk::{End, LinkId, Reader, Trunk};
use crate::gateway::{self, HOME, LinkFailure};
use crate::resp::Encoder;
use crate::server::connection::task::Linked;
use crate::server::connection::trunk::TrunkLink;
use crate::server::ticks::EACH_TICK;

/// The two ways in which links reach their connection. A trunk passes most bytes to `reader`. Any
/// other change wakes the task through `waker`, and the connection then visits all its links.
pub(super) struct LinkEvents {
    reader: Weak<dyn Reader>,
    signal: Arc<Signal>,
    waker: Waker,
}

struct Signal {
    is_raised: AtomicBool,
    task: Waker,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_raised.store(true, Ordering::Relaxed);
        self.task.wake_by_ref();
    }
}

impl LinkEvents {
    pub fn new(reader: Weak<dyn Reader>, task: &Waker) -> LinkEvents {
        let signal = Arc::new(Signal { is_raised: AtomicBool::new(false), task: task.clone() });
        LinkEvents { reader, waker: Waker::from(Arc::clone(&signal)), signal }
    }

    /// Whether a link may have bytes or a change that the router has not seen.
    #[inline]
    pub fn are_pending(&self) -> bool {
        self.signal.is_raised.load(Ordering::Relaxed)
    }

    fn set_pending(&self, are_pending: bool) {
        self.signal.is_raised.store(are_pending, Ordering::Relaxed);
    }
}

/// The connection of a link.
#[derive(Default)]
pub(super) enum Transport {
    /// The link is new, or leads to the client's session on this node.
    #[default]
    None,
    Opening(Opening),
    /// An open link, and how many bytes of its output have been sent.
    Open(TrunkLink, usize),
}

/// Writes as much of `out` as possible, from the offset `sent`.
#[inline]
fn write(
    link: &TrunkLink,
    cx: &Context<'_>,
    out: &mut Encoder,
    sent: &mut usize,
) -> Result<(), LinkFailure> {
    let bytes = out.whole().expect("a link copies its requests");
    while *sent < bytes.len() {
        let written = link.poll_write(cx, &[IoSlice::new(&bytes[*sent..])]);
        let Poll::Ready(count) = written else { return Ok(()) };
        *sent += count.map_err(|end| failure_of(end, link))?;
    }
    out.clear();
    *sent = 0;
    Ok(())
}

impl gateway::Transport for Transport {
    fn loss(&self) -> Option<LinkFailure> {
        self.on_trunk().map(|link| failure_of(End::Lost, link))
    }

    fn probe(&self, now: Millis) -> Option<Millis> {
        self.on_trunk()?.ask(now)
    }
}

impl Transport {
    #[inline]
    fn on_trunk(&self) -> Option<&TrunkLink> {
        if let Transport::Open(link, _) = self { Some(link) } else { None }
    }
}

fn failure_of(end: End, link: &TrunkLink) -> LinkFailure {
    match end {
        End::Closed => LinkFailure::Closed,
        End::Lost => LinkFailure::Lost { trunk: link.trunk_name() },
        End::Refused(error) if error.starts_with(b"-") => LinkFailure::Denied(error.into()),
        End::Refused(_) => LinkFailure::Unreachable("the node needs a new trunk".to_owned()),
    }
}

impl Linked for Gateway {
    #[inline]
    fn take(&mut self, trunk: &RefCell<Trunk>, id: LinkId, bytes: &[u8]) -> bool {
        let is_link = |wire: &TrunkLink| wire.is(trunk, id);
        let at =
            self.router.links.iter().position(|it| it.transport.on_trunk().is_some_and(is_link));
        let Some(at) = at else { return false };
        // The end of a silence needs a visit.
        if self.router.links[at].is_silent()
            || self.home.has_backpressure()
            || !self.takes(at, true)
        {
            return false;
        }
        self.router.out.borrow(&mut self.home.context.buffers.borrow_mut());
        self.visit(at, |gateway, at| gateway.receive(at, bytes));
        self.is_due = true;
        true
    }
}

impl Gateway {
    /// Passes a new layout to the router.
    #[inline]
    pub(super) fn follow_cluster(&mut self) {
        let context = &self.home.context;
        let layout = context.gateways.layout(&mut context.worker.borrow_mut());
        if let Some(layout) = layout.filter(|it| !Rc::ptr_eq(it, self.router.layout())) {
            self.with_router(|router, cx| router.adopt(layout, cx));
        }
    }

    /// Reads once from each link that the router wants, if any has reported a change.
    #[inline]
    pub(super) fn read_links(&mut self) {
        if self.link_events.are_pending() {
            self.link_events.set_pending(false);
            for at in (HOME + 1..self.router.links.len()).rev() {
                self.visit(at, Gateway::read_link);
            }
        }
    }

    #[inline(never)]
    fn read_link(&mut self, at: usize) -> Result<(), LinkFailure> {
        let has_bytes = self.router.links[at].transport.on_trunk().is_none_or(|it| it.unread() > 0);
        if !self.takes(at, has_bytes) {
            self.link_events.set_pending(true);
            self.follow_silence(at);
            return Ok(());
        }
        let cx = &Context::from_waker(&self.link_events.waker);
        let bytes = match self.router.links[at].transport.on_trunk() {
            Some(link) => link.poll_read(cx).map_err(|end| failure_of(end, link))?,
            None => Poll::Pending,
        };
        if let Poll::Ready(bytes) = bytes {
            self.receive(at, &bytes)?;
            // The router may now want a link that this visit has passed.
            self.is_due |= self.link_events.are_pending();
        }
        self.follow_silence(at);
        Ok(())
    }

    fn follow_silence(&mut self, at: usize) {
        let link = &self.router.links[at];
        let is_silent = link.transport.on_trunk().is_some_and(TrunkLink::is_silent);
        if is_silent != link.is_silent() {
            self.with_router(|router, cx| router.set_silent(at, is_silent, cx));
            self.is_due = true;
        }
    }

    #[inline]
    fn receive(&mut self, at: usize, bytes: &[u8]) -> Result<(), LinkFailure> {
        self.note_activity();
        self.router.receive(at, bytes, self.now).map_err(|_| LinkFailure::Ended)
    }

    /// Opens the new links, and writes to those with output.
    #[inline]
    pub(super) fn write_links(&mut self) {
        for at in self.router.links.take_changed() {
            if at != HOME {
                self.visit(at, Gateway::write_link);
            }
            let Some(link) = self.router.links.get(at) else { continue };
            if link.out.is_empty() && !matches!(link.transport, Transport::Opening(_)) {
                let buffers = &mut self.home.context.buffers.borrow_mut();
                self.router.links.unmarked(at).out.give_back(buffers);
            } else {
                self.router.links.keep_changed(at);
            }
        }
    }

    #[inline]
    fn write_link(&mut self, at: usize) -> Result<(), LinkFailure> {
        if !matches!(self.router.links[at].transport, Transport::Open(..)) {
            self.open_link(at)?;
        }
        let is_awaited = self.router.awaits_prompt_reply(at);
        let link = self.router.links.unmarked(at);
        if let Transport::Open(open, sent) = &mut link.transport {
            write(open, &Context::from_waker(&self.link_events.waker), &mut link.out, sent)?;
            open.set_awaited(is_awaited, self.home.context.ticks());
        }
        Ok(())
    }

    #[inline(never)]
    fn open_link(&mut self, at: usize) -> Result<(), LinkFailure> {
        let Gateway { home, router, link_events, .. } = self;
        let start = match std::mem::take(&mut router.links.unmarked(at).transport) {
            Transport::Opening(opening) => Start::Opening(opening),
            _ => {
                let node = router.layout().node(router.links[at].node);
                let node =
                    node.ok_or_else(|| LinkFailure::Unreachable("unknown node".to_owned()))?;
                open(&home.context, node, &home.session.client)?
            }
        };
        let transport = &mut router.links.unmarked(at).transport;
        let link = match start {
            Start::Open(link) => link,
            Start::Opening(mut opening) => {
                let cx = &mut Context::from_waker(&link_events.waker);
                let Poll::Ready(link) = opening.as_mut().poll(cx) else {
                    *transport = Transport::Opening(opening);
                    return Ok(());
                };
                link?
            }
        };
        link.attach(Weak::clone(&link_events.reader), &link_events.waker);
        *transport = Transport::Open(link, 0);
        Ok(())
    }

    /// Asks the nodes of the request in flight to close their links if it blocks.
    #[cold]
    pub(super) fn abandon_links(&self) {
        let busy = self.router.links.iter().filter(|link| link.has_parts());
        busy.filter_map(|link| link.transport.on_trunk()).for_each(TrunkLink::abandon);
    }

    /// Closes all links, and tells the nodes at once only if it matters to them. Otherwise the next
    /// tick does.
    pub(super) fn close_links(&mut self) {
        self.home.context.ticks().request(EACH_TICK);
        for link in self.router.links.iter_mut() {
            let is_quiet = link.is_quiet();
            if let Transport::Open(mut link, _) = std::mem::take(&mut link.transport) {
                link.is_quiet = is_quiet;
            }
        }
    }

    /// The bytes that have arrived on trunks for this connection, and that the router does not want
    /// yet.
    pub(super) fn unread_bytes(&self) -> usize {
        self.router
            .links
            .iter()
            .filter_map(|it| it.transport.on_trunk())
            .map(TrunkLink::unread)
            .sum()
    }

    /// Runs a step for the link at this index, and reports its failure.
    #[inline]
    fn visit(
        &mut self,
        at: usize,
        step: impl FnOnce(&mut Gateway, usize) -> Result<(), LinkFailure>,
    ) {
        if let Err(failure) = step(self, at) {
            self.fail_link(at, &failure);
        }
    }

    #[cold]
    fn fail_link(&mut self, at: usize, failure: &LinkFailure) {
        let client = self.home.session.client.shared.id;
        let node = self.router.links[at].node;
        tracing::debug!(client, %node, ?failure, "gateway link failed");
        self.with_router(|router, cx| router.fail(at, failure, cx));
        self.is_due = true;
    }
}
