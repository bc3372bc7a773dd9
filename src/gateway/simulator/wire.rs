//! A model socket with both ends of a trunk, and the sessions of its links.
//!
//! A home session has a wire of its own, which behaves like a socket.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::IoSlice;
use std::rc::Rc;
use std::task::{Poll, Waker};

use bytes::{Buf, BytesMut};

use super::cluster::Health;
use super::session::Session;
use super::world::{Environment, Flaw};
use crate::base::{Millis, Rng};
use crate::gateway::trunk::{LinkId, Side, Trunk, silence};

/// A session with more unsent output than this runs no request.
const BACKLOG_MAX: usize = 64 * 1024;

pub type SharedWire = Rc<RefCell<Wire>>;

pub struct Wire {
    /// The index of the gateway's node.
    pub from: usize,
    pub node: usize,
    pub is_home: bool,
    pub gateway_end: Trunk,
    node_end: Trunk,
    /// The bytes that the node has yet to read, although the gateway has given up the trunk.
    in_transit: Option<Vec<u8>>,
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

pub fn tick_of(now: Millis) -> u64 {
    now.0 / silence::TICK.as_millis() as u64
}

fn carry(from: &mut Trunk, to: &mut Trunk, rng: &mut Rng) -> bool {
    let len = portion(from.output().len(), rng);
    assert_eq!(to.receive(&from.output()[..len]), Ok(()));
    from.advance(len);
    len > 0
}

impl Wire {
    pub fn new(from: usize, node: usize, name: i64, now: Millis) -> Wire {
        let mut gateway_end = Trunk::new(Side::Gateway);
        gateway_end.name = name;
        gateway_end.note_input(tick_of(now));
        Wire {
            from,
            node,
            is_home: from == node,
            gateway_end,
            in_transit: None,
            node_end: Trunk::new(Side::Node),
            is_outdated: false,
            sessions: BTreeMap::new(),
        }
    }

    /// Makes the gateway give up the socket. The node still runs the requests that were sent.
    pub fn cut(&mut self) {
        if !self.gateway_end.is_lost() {
            self.in_transit = Some(self.gateway_end.output().to_vec());
            self.gateway_end.lose();
        }
    }

    pub fn is_unused(&self) -> bool {
        self.sessions.is_empty() && self.node_end.is_lost()
    }

    /// Moves some bytes, and runs some requests. Returns whether anything has happened.
    pub fn step(&mut self, env: &mut Environment) -> bool {
        let health = env.cluster.nodes[self.node].health;
        let mut has_progressed = false;
        if health == Health::Dead && !self.is_unused() {
            self.gateway_end.lose();
            self.node_end.lose();
            self.sessions.clear();
            return true;
        }
        if matches!(health, Health::Hung | Health::Busy | Health::Dead) {
            return false;
        }
        if !self.gateway_end.is_lost() {
            has_progressed |= carry(&mut self.gateway_end, &mut self.node_end, &mut env.rng);
            if carry(&mut self.node_end, &mut self.gateway_end, &mut env.rng) {
                self.gateway_end.note_input(tick_of(env.now));
                has_progressed = true;
            }
        }
        has_progressed |= self.in_transit.is_some();
        if let Some(bytes) = self.in_transit.take_if(|_| env.rng.chance(0.1)) {
            assert_eq!(self.node_end.receive(&bytes), Ok(()));
            self.node_end.lose();
        }
        for (id, login) in self.node_end.take_opened() {
            match self.is_outdated {
                true => self.node_end.refuse(id, b""),
                false => {
                    let session =
                        Session::new(self.node, self.is_home, self.gateway_end.name, &login);
                    self.sessions.insert(id, (session, BytesMut::new()));
                }
            }
        }
        let trunk = &mut self.node_end;
        self.sessions.retain(|&id, (session, unsent)| {
            session.is_cut_off = self.gateway_end.is_lost();
            let read = trunk.read(id, Waker::noop());
            if let Poll::Ready(Ok(bytes)) = &read {
                session.input.extend_from_slice(bytes);
            }
            let mut is_idle = false;
            if env.flaw == Some(Flaw::CancelsReplyNil) && trunk.is_abandoned(id) {
                session.unblock();
            }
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
            let is_cancelled = trunk.is_abandoned(id) && env.flaw != Some(Flaw::CancelsReplyNil);
            let is_over =
                (has_ended && is_idle) || (session.is_blocked() && (has_ended || is_cancelled));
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
    pub fn publish(&mut self, message: &[u8], env: &Environment) {
        self.sessions.values_mut().for_each(|(session, _)| session.publish(message, env));
    }
}
