//! A model socket with both ends of a trunk, and the sessions of its links.
//!
//! A home session or a link to an old node has a wire of its own, which behaves like a socket.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::IoSlice;
use std::rc::Rc;
use std::task::{Poll, Waker};

use bytes::{Buf, BytesMut};

use super::client::LARGE;
use super::cluster::Health;
use super::session::Session;
use super::world::Environment;
use crate::base::Rng;
use crate::gateway::trunk::{LinkId, Side, Trunk};
use crate::resp::Value;

/// A session with more unsent output than this runs no request.
const BACKLOG_MAX: usize = 64 * 1024;

pub type SharedWire = Rc<RefCell<Wire>>;

pub struct Wire {
    pub node: usize,
    pub is_home: bool,
    pub gateway_end: Trunk,
    node_end: Trunk,
    /// The node's secret has changed, so it opens no further links.
    pub is_outdated: bool,
    /// Each session, with its unsent output.
    sessions: BTreeMap<LinkId, (Session, BytesMut)>,
}

/// A number of bytes to move at once: often all of them, and sometimes only a few.
pub fn portion(len: usize, rng: &mut Rng) -> usize {
    match rng.below(4) {
        0 => len.min(1 + rng.index(30)),
        1 => len.min(1 + rng.index(len.max(1))),
        _ => len,
    }
}

fn carry(from: &mut Trunk, to: &mut Trunk, rng: &mut Rng) -> bool {
    let len = portion(from.output().len(), rng);
    assert_eq!(to.receive(&from.output()[..len]), Ok(()));
    from.advance(len);
    len > 0
}

impl Wire {
    pub fn new(node: usize, is_home: bool) -> Wire {
        Wire {
            node,
            is_home,
            gateway_end: Trunk::new(Side::Gateway),
            node_end: Trunk::new(Side::Node),
            is_outdated: false,
            sessions: BTreeMap::new(),
        }
    }

    /// Breaks the socket. The node still runs the requests that it has read.
    pub fn cut(&mut self) {
        self.gateway_end.lose();
        self.node_end.lose();
    }

    pub fn is_unused(&self) -> bool {
        self.sessions.is_empty() && self.gateway_end.is_lost()
    }

    /// Moves some bytes, and runs some requests. Returns whether anything has happened.
    pub fn step(&mut self, env: &mut Environment) -> bool {
        let health = env.cluster.nodes[self.node].health;
        let mut has_progressed = false;
        if health == Health::Dead && !self.is_unused() {
            self.cut();
            self.sessions.clear();
            return true;
        }
        if health == Health::Hung {
            return false;
        }
        if !self.gateway_end.is_lost() {
            has_progressed |= carry(&mut self.gateway_end, &mut self.node_end, &mut env.rng);
            has_progressed |= carry(&mut self.node_end, &mut self.gateway_end, &mut env.rng);
        }
        for (id, login) in self.node_end.take_opened() {
            match self.is_outdated {
                true => self.node_end.refuse(id, b""),
                false => {
                    let session = Session::new(self.node, self.is_home, &login);
                    self.sessions.insert(id, (session, BytesMut::new()));
                }
            }
        }
        let trunk = &mut self.node_end;
        self.sessions.retain(|&id, (session, unsent)| {
            let read = trunk.read(id, Waker::noop());
            if let Poll::Ready(Ok(bytes)) = &read {
                session.input.extend_from_slice(bytes);
            }
            let mut is_idle = false;
            for _ in 0..=env.rng.below(10) {
                if health != Health::Slow && unsent.len() < BACKLOG_MAX && !is_idle {
                    is_idle = !session.step(env);
                    has_progressed |= !is_idle;
                }
                session.out.drain(|bytes| unsent.extend_from_slice(bytes));
            }
            if !unsent.is_empty() {
                let written = trunk.write(id, &[IoSlice::new(unsent)], Waker::noop());
                if let Poll::Ready(written) = written {
                    unsent.advance(written.unwrap_or(unsent.len()));
                    has_progressed = true;
                }
            }
            let has_ended = matches!(read, Poll::Ready(Err(_)));
            let is_over = (has_ended && is_idle)
                || (session.is_blocked() && (has_ended || trunk.is_abandoned(id)));
            if is_over {
                trunk.close(id, true);
            }
            !is_over
        });
        has_progressed
    }

    pub fn invalidate(&mut self, tag: usize) {
        self.sessions.values_mut().for_each(|(session, _)| session.invalidate(tag));
    }

    /// Sends a message to the subscribed sessions.
    pub fn publish(&mut self) {
        for (session, _) in self.sessions.values_mut().filter(|it| it.0.is_subscribed) {
            session.push("message", Value::bulk(&[0; LARGE]));
        }
    }
}
