//! The simulator's scheduled events.

use bytes::Bytes;
use redpoll::base::{JobId, Millis, NodeId};
use redpoll::cluster::migration::ExportEvent;

use super::saving::Save;
use crate::network::End;
use crate::shared::aim::Fault;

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
