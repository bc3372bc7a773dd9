//! The I/O of a gateway connection's links to other nodes.

use std::io::IoSlice;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::Gateway;
use super::dial::{Dialled, Opening, Start, open};
use crate::gateway::trunk::End;
use crate::gateway::{HOME, LinkFailure};
use crate::resp::Encoder;
use crate::server::connection::trunk::TrunkLink;

const SOCKET_LOST: LinkFailure = LinkFailure::Lost { trunk: None };

/// The connection of a link.
#[derive(Default)]
pub(super) enum Transport {
    /// The link is new, or leads to the client's session on this node.
    #[default]
    None,
    Opening(Opening),
    /// An open link, and how many bytes of its output have been sent.
    Open(Wire, usize),
}

pub(super) enum Wire {
    Trunk(TrunkLink),
    /// A socket of its own, to a node without trunks.
    Socket(Box<Dialled>),
}

impl Wire {
    #[inline]
    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<Result<usize, LinkFailure>> {
        match self {
            Wire::Trunk(link) => {
                link.poll_write(cx, &[IoSlice::new(bytes)]).map_err(|end| failure_of(end, link))
            }
            Wire::Socket(dialled) => {
                let written = Pin::new(&mut dialled.stream).poll_write(cx, bytes);
                written.map(|it| it.ok().filter(|&count| count > 0).ok_or(SOCKET_LOST))
            }
        }
    }

    /// Writes as much of `out` as possible, from the offset `sent`.
    #[inline]
    fn write(
        &mut self,
        cx: &mut Context<'_>,
        out: &mut Encoder,
        sent: &mut usize,
    ) -> Result<(), LinkFailure> {
        let bytes = out.whole().expect("a link copies its requests");
        while *sent < bytes.len() {
            let Poll::Ready(count) = self.poll_write(cx, &bytes[*sent..])? else { return Ok(()) };
            *sent += count;
        }
        out.clear();
        *sent = 0;
        Ok(())
    }
}

impl Transport {
    /// The failure with which an open link ends if this node gives it up.
    fn loss(&self) -> Option<LinkFailure> {
        match self {
            Transport::Open(Wire::Trunk(link), _) => Some(failure_of(End::Lost, link)),
            Transport::Open(Wire::Socket(_), _) => Some(SOCKET_LOST),
            Transport::None | Transport::Opening(_) => None,
        }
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

impl Gateway {
    /// Passes a new layout to the router.
    pub(super) fn follow_cluster(&mut self) {
        let context = &self.home.context;
        let layout = context.gateways.layout(&mut context.worker.borrow_mut());
        if let Some(layout) = layout.filter(|it| !Rc::ptr_eq(it, self.router.layout())) {
            self.with_router(|router, cx| router.adopt(layout, cx, Transport::loss));
        }
    }

    /// Reads once from each link that the router wants. That includes idle ones, for pushes and to
    /// notice that they close.
    pub(super) fn read_links(&mut self, cx: &mut Context<'_>) {
        self.each_link(|gateway, at| {
            let is_wanted = gateway.takes(at);
            gateway.turn.has_skipped_input |= !is_wanted;
            match &mut gateway.router.links[at].transport {
                Transport::Open(Wire::Trunk(link), _) if is_wanted => match link.poll_read(cx) {
                    Poll::Pending => Ok(()),
                    Poll::Ready(Ok(bytes)) => gateway.receive(at, &bytes),
                    Poll::Ready(Err(end)) => Err(failure_of(end, link)),
                },
                Transport::Open(Wire::Socket(dialled), _) if is_wanted => {
                    let context = Rc::clone(&gateway.home.context);
                    let mut buffer = context.gateways.read_buffer();
                    let mut buffer = ReadBuf::new(&mut buffer);
                    match Pin::new(&mut dialled.stream).poll_read(cx, &mut buffer) {
                        Poll::Pending => Ok(()),
                        Poll::Ready(Ok(())) if !buffer.filled().is_empty() => {
                            gateway.turn.must_repeat = true;
                            gateway.receive(at, buffer.filled())
                        }
                        Poll::Ready(_) => Err(SOCKET_LOST),
                    }
                }
                _ => Ok(()),
            }?;
            gateway.follow_silence(at);
            Ok(())
        });
    }

    #[inline]
    fn follow_silence(&mut self, at: usize) {
        let link = &self.router.links[at];
        if let Transport::Open(Wire::Trunk(wire), _) = &link.transport
            && let is_silent = wire.is_silent()
            && is_silent != link.is_silent()
        {
            self.with_router(|router, cx| router.set_silent(at, is_silent, cx));
            self.turn.must_repeat = true;
        }
    }

    #[inline]
    fn receive(&mut self, at: usize, bytes: &[u8]) -> Result<(), LinkFailure> {
        self.turn.is_active = true;
        self.router.receive(at, bytes, self.now()).map_err(|_| LinkFailure::Ended)
    }

    /// Opens the new links, and writes to the open ones.
    pub(super) fn write_links(&mut self, cx: &mut Context<'_>) {
        self.each_link(|gateway, at| {
            let Gateway { home, router, turn, .. } = gateway;
            if matches!(router.links[at].transport, Transport::None) {
                let node = router.layout().node(router.links[at].node);
                let node =
                    node.ok_or_else(|| LinkFailure::Unreachable("unknown node".to_owned()))?;
                router.links[at].transport = match open(&home.context, node, &home.session.client)?
                {
                    Start::Open(wire) => Transport::Open(wire, 0),
                    Start::Opening(opening) => Transport::Opening(opening),
                };
            }
            let is_awaited = router.awaits_prompt_reply(at);
            let link = &mut router.links[at];
            if let Transport::Opening(opening) = &mut link.transport
                && let Poll::Ready(wire) = opening.as_mut().poll(cx)
            {
                link.transport = Transport::Open(wire?, 0);
                turn.must_repeat = true;
            }
            if let Transport::Open(wire, sent) = &mut link.transport {
                wire.write(cx, &mut link.out, sent)?;
                if let Wire::Trunk(wire) = wire {
                    wire.set_awaited(is_awaited);
                }
            }
            link.out.give_back(&mut home.context.buffers.borrow_mut());
            Ok(())
        });
    }

    /// Tells the nodes of the request in flight that its client has left, so that they close their
    /// links if it blocks. Returns false if a node cannot be told.
    #[cold]
    pub(super) fn abandon_links(&self) -> bool {
        let mut busy = self.router.links.iter().filter(|link| link.has_parts());
        busy.all(|link| match &link.transport {
            Transport::Open(Wire::Trunk(link), _) => {
                link.abandon();
                true
            }
            Transport::Open(Wire::Socket(_), _) => false,
            Transport::None | Transport::Opening(_) => true,
        })
    }

    /// Closes all links, and tells the nodes at once only if it matters to them.
    pub(super) fn close_links(&mut self) {
        for link in &mut self.router.links {
            let is_quiet = link.is_quiet();
            if let Transport::Open(Wire::Trunk(mut link), _) = std::mem::take(&mut link.transport) {
                link.is_quiet = is_quiet;
            }
        }
    }

    /// The bytes that have arrived on trunks for this connection, and that the router does not want
    /// yet.
    pub(super) fn unread_bytes(&self) -> usize {
        let unread = self.router.links.iter().map(|link| match &link.transport {
            Transport::Open(Wire::Trunk(link), _) => link.unread(),
            _ => 0,
        });
        unread.sum()
    }

    /// Whether a read of this link is known to return no bytes.
    pub(super) fn is_empty_link(&self, at: usize) -> bool {
        let transport = &self.router.links[at].transport;
        matches!(transport, Transport::Open(Wire::Trunk(link), _) if link.unread() == 0)
    }

    /// Calls `visit` with the index of each link to another node, and reports its failures.
    #[inline]
    fn each_link(&mut self, mut visit: impl FnMut(&mut Gateway, usize) -> Result<(), LinkFailure>) {
        for at in (HOME + 1..self.router.links.len()).rev() {
            if let Err(failure) = visit(self, at) {
                let client = self.home.session.client.shared.id;
                let node = self.router.links[at].node;
                tracing::debug!(client, %node, ?failure, "gateway link failed");
                self.with_router(|router, cx| router.fail(at, &failure, cx));
                self.turn.must_repeat = true;
            }
        }
    }
}
