//! Fault rates. Each seed draws its own set of faults (swarm testing), because runs with few kinds
//! of faults find different bugs than runs with all.

use protocols::base::{Millis, Rng};

use crate::shared::pick;

/// The fault configuration of a run. Probabilities are per tick, of which there are ten a second.
#[derive(Clone, Debug, Default)]
pub struct Faults {
    pub delay_max: Millis,
    /// How long a sentinel takes for each command on a connection.
    pub service_time: Millis,
    /// A connection silently drops all further traffic.
    pub silence: f64,
    pub partition: f64,
    pub heal_partition: f64,
    pub pause: f64,
    pub crash: f64,
    pub clock_jump: f64,
    /// The probability that a save fails.
    pub bad_disk: f64,
    /// The probability per action that a sentinel crashes just before performing it.
    pub torn: f64,
    /// An operator runs SENTINEL FAILOVER.
    pub operator: f64,
    /// Two machines restart with each other's addresses, or with new ones.
    pub readdress: f64,
    /// A server restarts without its data.
    pub wipe: f64,
    /// The first sentinel restarts with an old file, or with one that names any server.
    pub stale_file: f64,
    /// An operator removes a group from the first sentinel, and monitors any of its servers.
    pub remonitor: f64,
    /// The name of a machine does not resolve while the machine is down.
    pub names_vanish: bool,
    /// The longest duration of an aimed fault.
    pub downtime_max: Millis,
    /// Aimed faults may destroy so much data that the group has no quorum of intact members.
    pub loses_quorums: bool,
}

impl Faults {
    pub fn none() -> Faults {
        Faults { delay_max: Millis(2), ..Faults::default() }
    }

    pub fn swarm(rng: &mut Rng) -> Faults {
        let mut maybe = |value: f64| if rng.chance(0.5) { value } else { 0.0 };
        Faults {
            silence: maybe(0.02),
            partition: maybe(0.01),
            heal_partition: 0.005,
            pause: maybe(0.005),
            crash: maybe(0.005),
            clock_jump: maybe(0.0005),
            bad_disk: maybe(0.05),
            torn: maybe(0.0005),
            operator: maybe(0.001),
            delay_max: Millis(1 + rng.below(200)),
            ..Faults::default()
        }
    }

    /// The random faults that accompany those aimed at protocol steps: a lossy network and pauses,
    /// but few crashes.
    pub fn around_shards(rng: &mut Rng) -> Faults {
        let swarm = Faults::swarm(rng);
        let loses_quorums = rng.chance(0.15);
        Faults {
            crash: if loses_quorums { swarm.crash } else { 0.0 },
            heal_partition: 0.02,
            downtime_max: Millis(pick(rng, &[100, 3000, 6000, 15_000])),
            loses_quorums,
            ..swarm
        }
    }

    /// Like [`Faults::swarm`], plus deployment faults: changing addresses, lost data and wrong
    /// files.
    pub fn swarm_with_deployment(rng: &mut Rng) -> Faults {
        let faults = Faults::swarm(rng);
        let names_vanish = rng.chance(0.5);
        let mut maybe = |value: f64| if rng.chance(0.6) { value } else { 0.0 };
        Faults {
            readdress: maybe(0.003),
            wipe: maybe(0.003),
            stale_file: maybe(0.003),
            remonitor: maybe(0.002),
            names_vanish,
            ..faults
        }
    }
}
