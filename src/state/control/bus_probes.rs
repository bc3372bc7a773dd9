//! The nodes that the control plane pings on each tick, because they do not answer a trunk.
//!
//! A long command stops a node's trunks but not its cluster bus. So the answers tell a gateway a
//! slow node from one that hangs.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::base::{Millis, NodeId};

/// The pings of a node end after this many ticks in which no worker has asked about it.
const UNASKED_TICKS_MAX: u8 = 2;

#[derive(Debug, Default)]
struct Probe {
    unasked_ticks: u8,
    /// The time of the node's latest message, as of the previous tick.
    received_at: Option<Millis>,
    /// The time of its latest message since the first ping.
    answered_at: Option<Millis>,
}

#[derive(Debug, Default)]
pub struct BusProbes(Mutex<BTreeMap<NodeId, Probe>>);

impl BusProbes {
    /// Has a node pinged during the next ticks. Returns the time of its latest answer.
    pub fn ask(&self, node: NodeId) -> Option<Millis> {
        let mut probes = self.0.lock();
        let probe = probes.entry(node).or_default();
        probe.unasked_ticks = 0;
        probe.answered_at
    }

    /// Records the answers, and returns the nodes to ping. `received_at` gives the time of a node's
    /// latest message.
    pub fn tick(&self, received_at: impl Fn(NodeId) -> Option<Millis>) -> Vec<NodeId> {
        let mut probes = self.0.lock();
        probes.retain(|&node, probe| {
            let latest = received_at(node);
            let previous = std::mem::replace(&mut probe.received_at, latest);
            if previous.is_some() && previous != latest {
                probe.answered_at = latest;
            }
            probe.unasked_ticks += 1;
            probe.unasked_ticks <= UNASKED_TICKS_MAX
        });
        probes.keys().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;

    #[test]
    fn only_a_message_after_the_first_ping_is_an_answer_and_pings_end_with_the_questions() {
        let node = NodeId::random(&mut Rng::from_seed(1));
        let probes = BusProbes::default();
        let tick = |received_at| probes.tick(|_| Some(Millis(received_at)));
        assert_eq!(probes.ask(node), None);
        assert_eq!([tick(5), tick(5)], [[node], [node]]);
        assert_eq!(probes.ask(node), None);
        assert_eq!(tick(7), [node]);
        assert_eq!(probes.ask(node), Some(Millis(7)));
        assert_eq!([tick(7).len(), tick(7).len(), tick(7).len()], [1, 1, 0]);
    }
}
