//! The sockets of a gateway connection's links.

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::Gateway;
use super::dial::{Opened, Opening, open};
use crate::gateway::{HOME, Link, LinkFailure};

/// The connection of a link.
#[derive(Default)]
pub(super) enum Transport {
    /// The link is new, or leads to the client's session on this node and needs no socket.
    #[default]
    None,
    Opening(Opening),
    /// An open link, and how many bytes of its output have been sent.
    Open(Opened, usize),
}

impl Gateway {
    /// Passes a new layout to the router, and gives up the links to nodes that have failed.
    pub(super) fn follow_cluster(&mut self) {
        let context = &self.home.context;
        let layout = context.gateways.layout(&mut context.worker.borrow_mut());
        let Some(layout) = layout.filter(|it| !Rc::ptr_eq(it, self.router.layout())) else {
            return;
        };
        self.each_link(|gateway, at| {
            let link = &gateway.router.links[at];
            match link.transport {
                _ if layout.node(link.node).is_some_and(|node| !node.failed) => Ok(()),
                Transport::Open(..) => Err(LinkFailure::Lost),
                _ => Err(LinkFailure::Unreachable("the node is marked FAIL".to_owned())),
            }
        });
        self.router.adopt(layout);
    }

    /// Reads once from each link. Idle ones are read too, for pushes and to notice that they close.
    pub(super) fn read_links(&mut self, cx: &mut Context<'_>) {
        self.each_link(|gateway, at| {
            let Transport::Open(opened, _) = &mut gateway.router.links[at].transport else {
                return Ok(());
            };
            let mut buffer = gateway.home.context.gateways.read_buffer();
            let mut buffer = ReadBuf::new(&mut buffer);
            match Pin::new(&mut opened.stream).poll_read(cx, &mut buffer) {
                Poll::Pending => Ok(()),
                Poll::Ready(Ok(())) if !buffer.filled().is_empty() => {
                    gateway.has_progressed = true;
                    gateway.router.receive(at, buffer.filled()).map_err(|_| LinkFailure::Ended)
                }
                Poll::Ready(_) => Err(LinkFailure::Lost),
            }
        });
    }

    /// Opens the new links, and writes to the open ones.
    pub(super) fn write_links(&mut self, cx: &mut Context<'_>) {
        self.each_link(|gateway, at| {
            let Gateway { home, router, has_progressed, .. } = gateway;
            if matches!(router.links[at].transport, Transport::None) {
                let node = router.layout().node(router.links[at].node);
                let node =
                    node.ok_or_else(|| LinkFailure::Unreachable("unknown node".to_owned()))?;
                let opening =
                    open(&home.context.worker.borrow().server, node, &home.session.client);
                router.links[at].transport = Transport::Opening(opening);
            }
            let link = &mut router.links[at];
            if let Transport::Opening(opening) = &mut link.transport
                && let Poll::Ready(opened) = opening.as_mut().poll(cx)
            {
                (link.transport, *has_progressed) = (Transport::Open(opened?, 0), true);
            }
            write(link, cx)?;
            link.out.give_back(&mut home.context.buffers.borrow_mut());
            Ok(())
        });
    }

    /// Calls `visit` with the index of each link to another node, and reports its failures.
    #[inline]
    fn each_link(&mut self, mut visit: impl FnMut(&mut Gateway, usize) -> Result<(), LinkFailure>) {
        for at in (HOME + 1..self.router.links.len()).rev() {
            if let Err(failure) = visit(self, at) {
                let (client, node) =
                    (self.home.session.client.shared.id, self.router.links[at].node);
                tracing::debug!(client, %node, ?failure, "gateway link failed");
                self.router.fail(at, &failure);
                self.has_progressed = true;
            }
        }
    }
}

fn write(link: &mut Link<Transport>, cx: &mut Context<'_>) -> Result<(), LinkFailure> {
    let Transport::Open(opened, sent) = &mut link.transport else { return Ok(()) };
    let bytes = link.out.whole().expect("a link copies its requests");
    while *sent < bytes.len() {
        match Pin::new(&mut opened.stream).poll_write(cx, &bytes[*sent..]) {
            Poll::Pending => return Ok(()),
            Poll::Ready(Ok(count @ 1..)) => *sent += count,
            Poll::Ready(_) => return Err(LinkFailure::Lost),
        }
    }
    link.out.clear();
    *sent = 0;
    Ok(())
}
