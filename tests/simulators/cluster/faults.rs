//! Fault rates. Each seed draws its own set of faults (swarm testing), so that every mix occurs.

use protocols::base::{Millis, Rng};

use crate::shared::pick;

/// The fault configuration of a run. Rates are per second and node unless noted otherwise.
#[derive(Clone, Debug)]
pub struct Faults {
    /// Longest delay of a frame.
    pub delay_max: Millis,
    /// The probability per frame that it is lost, which also kills its connection.
    pub break_link: f64,
    /// New partitions per second, for the whole cluster.
    pub partition: f64,
    pub partition_max: Millis,
    /// A partition blocks only one direction.
    pub one_way: bool,
    pub crash: f64,
    /// The probability per action that the process crashes just before performing it.
    pub crash_between_actions: f64,
    pub power_fails: bool,
    pub downtime_max: Millis,
    /// The rate of process pauses, as with SIGSTOP and SIGCONT.
    pub pause: f64,
    pub clock_jump: f64,
    pub clock_jump_max: Millis,
    /// A restarted node has another address, sometimes one that another node had.
    pub address_changes: bool,
    /// The rate at which a node's saves start failing for a while.
    pub disk_failure: f64,
    /// Half of all restarts lose the node's data.
    pub loses_data: bool,
    /// Aimed faults may destroy so much data that a shard has no quorum of intact members.
    pub loses_quorums: bool,
    /// The probability that the machine of a node that an aimed fault kills is lost for good.
    pub loses_machine: f64,
}

impl Faults {
    pub fn none() -> Faults {
        Faults {
            delay_max: Millis(5),
            break_link: 0.0,
            partition: 0.0,
            partition_max: Millis(0),
            one_way: false,
            crash: 0.0,
            crash_between_actions: 0.0,
            power_fails: false,
            downtime_max: Millis(0),
            pause: 0.0,
            clock_jump: 0.0,
            clock_jump_max: Millis(0),
            address_changes: false,
            disk_failure: 0.0,
            loses_data: false,
            loses_quorums: false,
            loses_machine: 0.0,
        }
    }

    /// Enables each kind of fault at random, with its own random rate.
    pub fn swarm(seed: u64) -> Faults {
        let mut rng = Rng::from_seed(seed);
        let mut rate = |highest: f64| {
            let share = (rng.below(1000) as f64 + 1.0) / 1000.0;
            if rng.chance(0.5) { highest * share } else { 0.0 }
        };
        let break_link = rate(0.01);
        let partition = rate(0.3);
        let crash = rate(0.05);
        let crash_between_actions = rate(0.002);
        let pause = rate(0.05);
        let clock_jump = rate(0.05);
        Faults {
            delay_max: Millis([5, 50, 400][rng.index(3)]),
            break_link,
            partition,
            partition_max: Millis(500 + rng.below(8000)),
            one_way: rng.chance(0.3),
            crash,
            crash_between_actions,
            power_fails: rng.chance(0.5),
            downtime_max: Millis(100 + rng.below(8000)),
            pause,
            clock_jump,
            clock_jump_max: Millis(100 + rng.below(20_000)),
            address_changes: rng.chance(0.2),
            loses_data: rng.chance(0.3),
            disk_failure: if rng.chance(0.3) { 0.1 } else { 0.0 },
            loses_quorums: false,
            loses_machine: 0.0,
        }
    }

    /// The random faults that accompany those aimed at protocol steps: a lossy network, pauses and
    /// failing disks, but few crashes.
    pub fn around_shards(rng: &mut Rng) -> Faults {
        let swarm = if rng.chance(0.6) { Faults::swarm(rng.next_u64()) } else { Faults::none() };
        let loses_quorums = rng.chance(0.15);
        Faults {
            delay_max: Millis(pick(rng, &[2, 5, 20, 80])),
            partition_max: Millis(pick(rng, &[500, 3000])),
            crash: 0.0,
            crash_between_actions: if loses_quorums { swarm.crash_between_actions } else { 0.0 },
            power_fails: true,
            downtime_max: Millis(pick(rng, &[100, 1500, 4000, 9000])),
            clock_jump: if rng.chance(0.2) { swarm.clock_jump } else { 0.0 },
            clock_jump_max: Millis(3000),
            address_changes: false,
            loses_quorums,
            loses_machine: pick(rng, &[0.0, 0.0, 0.5]),
            ..swarm
        }
    }
}
