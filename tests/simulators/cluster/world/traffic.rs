//! Simulated bus traffic: connecting, delivering frames, and running the checkers on each frame.

use bytes::Bytes;
use protocols::base::{Millis, NodeId};
use protocols::cluster::Input;
use protocols::cluster::frame::Extension;
use protocols::cluster::frame::{Body, Frame, HeartbeatKind};
use protocols::cluster::link::{LinkId, Opened};

use super::{Event, World};
use crate::cluster::checkers::{Violation, announce_saved};
use crate::cluster::network::End;
use crate::shared::Deployment;
use crate::shared::aim::variant;

impl World {
    pub(super) fn send(&mut self, node: usize, link: LinkId, mut frame: Bytes) {
        let mut decoded = Frame::decode(&frame).expect("what a node sends can be read");
        if self.nodes[node].is_old
            && let Body::Heartbeat(heartbeat) = &mut decoded.body
        {
            heartbeat.extensions.retain(|it| !matches!(it, Extension::Release(_)));
            frame = decoded.encode();
        }
        if self.keeps_data > 0 {
            self.reach_frame(node, &decoded.body);
        }
        if matches!(decoded.body, Body::Heartbeat(_)) {
            self.nodes[node].last_heartbeat = Some(frame.clone());
        }
        let receiver = self.network.peer_of(link).map_or(node, |end| end.node);
        let (epoch, vote) = self.nodes[node].disk.durable_epochs();
        let verdict = self
            .checkers
            .epochs
            .see(&decoded, epoch)
            .and_then(|()| self.checkers.votes.see(&decoded, receiver, vote))
            .and_then(|()| announce_saved(&decoded, self.nodes[node].disk.claims()))
            .and_then(|()| match self.keeps_data {
                0 => self.checkers.owners.see(&decoded),
                _ => Ok(()), // TAKEOVER takes an epoch without consensus
            });
        if let Err(violation) = verdict {
            self.violated(node, &violation);
        }
        self.tally.failures += u64::from(matches!(decoded.body, Body::Fail(_)));
        // A host resets a connection that it no longer knows.
        if self.keeps_data > 0 && !self.network.is_open(link) && self.network.is_whole() {
            let end = End { node, incarnation: self.nodes[node].incarnation, link };
            self.schedule(Millis(1), Event::Closed { end });
        }
        let lost = self.rng.chance(self.faults.break_link);
        let delay = self.faults.delay_max;
        if let Some(arrival) = self.network.send(link, self.now, delay, lost, &mut self.rng) {
            let after = arrival.at.since(self.now);
            self.schedule(after, Event::Arrive { to: arrival.to, frame });
        }
    }

    /// A PONG that makes the primary `node` resolve an epoch collision. Its sender has a higher ID,
    /// and has moved on to a newer config epoch, so the frame changes no table.
    pub(super) fn colliding_heartbeat(&self, node: usize) -> Option<Input> {
        let table = self.nodes[node].machine.as_ref().filter(|_| self.is_awake(node))?.table();
        let me = Some(table.me()).filter(|me| me.is_primary())?;
        let mut rivals = table.iter().filter(|it| it.is_primary() && it.id > me.id);
        let rival = rivals.find(|it| it.config_epoch > me.config_epoch)?;
        let sender = &self.nodes[self.find(rival.id)?];
        let link = sender.machine.as_ref()?.table().get(me.id)?.gossip.outbound?;
        let mut frame = Frame::decode(sender.last_heartbeat.as_ref()?).ok()?;
        let Body::Heartbeat(heartbeat) = &mut frame.body else { return None };
        heartbeat.kind = HeartbeatKind::Pong;
        frame.header.config_epoch = me.config_epoch;
        Some(Input::Received { link: self.network.peer_of(link)?.link, frame: frame.encode() })
    }

    /// Reports a frame as a protocol step, unless it is routine.
    fn reach_frame(&mut self, node: usize, body: &Body) {
        let name = match body {
            Body::Heartbeat(..) => return,
            Body::ShardMessage(message) => variant(&message.kind),
            Body::Transfer(message) => format!("transfer {}", variant(message)),
            Body::Placement(message) => format!("placement {}", variant(message)),
            other => variant(other),
        };
        self.reach(node, &format!("sent {name}"));
    }

    fn violated(&self, node: usize, violation: &Violation) -> ! {
        self.fail(&format!("node {node}: {violation}"))
    }

    /// A connection attempt succeeds if a reachable node is running at that address.
    pub(super) fn connect(&mut self, from: usize, target: NodeId, ip: String, bus_port: u16) {
        let to = (0..self.nodes.len()).find(|node| {
            let there = &self.nodes[*node];
            there.ip == ip && there.machine.is_some() && there.paused_until <= self.now
        });
        let both_ways =
            |to: usize| self.network.can_pass(from, to) && self.network.can_pass(to, from);
        let Some(to) = to.filter(|to| both_ways(*to)) else {
            self.step(from, Input::ConnectFailed { node: target });
            return;
        };
        let link = self.network.new_link();
        let far_link = self.network.new_link();
        let here = End { node: from, incarnation: self.nodes[from].incarnation, link };
        let there = End { node: to, incarnation: self.nodes[to].incarnation, link: far_link };
        self.network.open([here, there], self.now);
        let near = self.nodes[from].ip.clone();
        let far = self.nodes[to].ip.clone();
        let accepted = Input::Accepted {
            link: far_link,
            peer_ip: near.clone(),
            local_ip: far.clone(),
            is_tls: false,
        };
        self.step(to, accepted);
        let opened = Opened { link, ip, bus_port, peer_ip: far, local_ip: near, is_tls: false };
        self.step(from, Input::Connected { node: target, opened });
    }

    pub(super) fn close(&mut self, link: LinkId) {
        if let Some(end) = self.network.close(link) {
            self.schedule(Millis(1), Event::Closed { end });
        }
    }
}
