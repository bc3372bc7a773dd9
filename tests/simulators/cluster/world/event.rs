//! The simulator's scheduled events.

use bytes::Bytes;
use protocols::base::{JobId, Millis, NodeId, Slot};
use protocols::cluster::Input;
use protocols::cluster::frame::{Body, Frame};
use protocols::cluster::migration::ExportEvent;

use super::World;
use super::saving::Save;
use crate::cluster::network::End;
use crate::shared::aim::Fault;

#[derive(Clone)]
pub(super) enum Event {
    Tick {
        node: usize,
        incarnation: u64,
    },
    Connect {
        from: usize,
        incarnation: u64,
        target: NodeId,
        ip: String,
        bus_port: u16,
    },
    Arrive {
        to: End,
        frame: Bytes,
    },
    Closed {
        end: End,
    },
    Paused {
        node: usize,
        incarnation: u64,
    },
    Loaded {
        node: usize,
        incarnation: u64,
    },
    Saved {
        node: usize,
        incarnation: u64,
        save: Save,
    },
    Promoted {
        node: usize,
        incarnation: u64,
    },
    Restart {
        node: usize,
    },
    /// A message arrives on a migration's link.
    Packet {
        client: u64,
        to_source: bool,
    },
    /// A local event of a migration's link, such as its loss.
    Export {
        node: usize,
        incarnation: u64,
        job: JobId,
        event: ExportEvent,
    },
    /// The driver has counted the keys of a paused slot.
    CountKeys {
        node: usize,
        incarnation: u64,
        slot: Slot,
    },
    Write,
    HealPartition,
    InjectFaults,
    Operator,
    /// Clients write, and replicas replicate.
    Work,
    /// A fault that was aimed at a protocol step.
    Strike {
        node: usize,
        fault: Fault,
    },
    /// A clean shutdown ends.
    Exit {
        node: usize,
        incarnation: u64,
        downtime: Millis,
    },
}

impl World {
    pub(super) fn happen(&mut self, event: Event) {
        match event {
            Event::Tick { node, incarnation } if self.is_alive(node, incarnation) => {
                self.tick(node)
            }
            Event::Connect { from, incarnation, target, ip, bus_port } => {
                if self.is_alive(from, incarnation) {
                    self.connect(from, target, ip, bus_port);
                }
            }
            Event::Paused { node, incarnation } => {
                if self.nodes[node].incarnation == incarnation {
                    if self.keeps_data > 0 {
                        self.nodes[node].offset = self.stored(node).end();
                    }
                    self.step(node, Input::WritesPaused { offset: self.nodes[node].offset });
                }
            }
            Event::Loaded { node, incarnation } => {
                if self.nodes[node].incarnation == incarnation {
                    self.load(node);
                }
            }
            Event::Arrive { to, frame } => {
                let is_there = self.reaches(to) && self.network.is_open(to.link);
                match self.pause_left(to.node) {
                    _ if !is_there => {}
                    _ if self.nodes[to.node].is_old && is_placement(&frame) => {}
                    Millis::ZERO => self.step(to.node, Input::Received { link: to.link, frame }),
                    paused => self.schedule(paused, Event::Arrive { to, frame }),
                }
            }
            Event::Saved { node, incarnation, save } if self.is_alive(node, incarnation) => {
                self.save(node, save)
            }
            Event::Promoted { node, incarnation } if self.is_alive(node, incarnation) => {
                self.step(node, Input::Promoted)
            }
            Event::Closed { end } => {
                if self.reaches(end) {
                    self.step(end.node, Input::Closed { link: end.link });
                }
            }
            Event::Restart { node } => self.start(node),
            Event::HealPartition => self.end_partition(),
            Event::InjectFaults => self.inject_faults(),
            Event::Operator => {
                self.operate();
                self.operate_migrations();
            }
            Event::Packet { client, to_source } => self.arrive(client, to_source),
            Event::Export { node, incarnation, job, event } => {
                self.deliver_export_event(node, incarnation, job, event);
            }
            Event::CountKeys { node, incarnation, slot } if self.is_alive(node, incarnation) => {
                self.count_keys(node, slot)
            }
            Event::Write => self.write(),
            Event::Work => self.work(),
            Event::Strike { node, fault } => self.strike(node, fault),
            Event::Exit { node, incarnation, downtime } if self.is_alive(node, incarnation) => {
                self.exit(node, downtime)
            }
            // The process has ended since.
            Event::Tick { .. }
            | Event::Saved { .. }
            | Event::Promoted { .. }
            | Event::CountKeys { .. }
            | Event::Exit { .. } => {}
        }
    }
}

fn is_placement(frame: &Bytes) -> bool {
    Frame::decode(frame).is_ok_and(|it| matches!(it.body, Body::Placement(_)))
}
