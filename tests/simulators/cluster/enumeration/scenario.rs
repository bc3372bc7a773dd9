//! The fault-free runs whose steps are enumerated.

use std::fmt;

use protocols::base::Millis;
use protocols::cluster::autopilot::Shape;

use crate::cluster::world::fleet::{Fleet, Setup};
use crate::shared::files::Persistence;

/// The seed of the node IDs, the network's delays and the clients' requests. It selects no fault.
const SEED: u64 = 1;

/// The settings of one of the chart's presets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Preset {
    Cache,
    Durable,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Forming,
    /// New nodes form another shard.
    Growing,
    /// A shard is drained.
    Shrinking,
    /// The coordinator loses its disk.
    Replacing,
    /// A cache loses the coordinator's shard. A durable shard loses all nodes but one replica, on
    /// which an operator gives up the data.
    GivingUp,
    /// Replicas leave their shards to form another.
    Splitting,
    /// A shard is drained, and its nodes join the other shards.
    Merging,
}

impl Change {
    /// Growing comes first, so that the steps that it shares with forming meet all faults in a
    /// cluster with keys.
    pub const ALL: [Change; 7] = [
        Change::Growing,
        Change::Forming,
        Change::Shrinking,
        Change::Replacing,
        Change::GivingUp,
        Change::Splitting,
        Change::Merging,
    ];
}

#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    pub preset: Preset,
    pub change: Change,
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {:?}", self.preset, self.change)
    }
}

impl Scenario {
    pub fn all() -> impl Iterator<Item = Scenario> {
        let presets = [Preset::Cache, Preset::Durable].into_iter();
        presets.flat_map(|preset| Change::ALL.map(|change| Scenario { preset, change }))
    }

    /// The shapes before and after the change. They are as small as failover allows, because a
    /// run's cost grows with the square of its nodes.
    fn shapes(self) -> [Shape; 2] {
        let shapes = match (self.preset, self.change) {
            (Preset::Cache, Change::Growing) => [(3, 1), (4, 1)],
            (Preset::Cache, Change::Shrinking) => [(4, 1), (3, 1)],
            (Preset::Cache, Change::Splitting) => [(3, 1), (4, 0)],
            (Preset::Cache, Change::Merging) => [(4, 0), (3, 1)],
            (Preset::Cache, _) => [(3, 1); 2],
            (Preset::Durable, Change::Growing) => [(1, 2), (2, 2)],
            (Preset::Durable, Change::Shrinking) => [(2, 2), (1, 2)],
            (Preset::Durable, Change::Splitting) => [(1, 5), (2, 2)],
            (Preset::Durable, Change::Merging) => [(2, 2), (1, 5)],
            (Preset::Durable, _) => [(1, 2); 2],
        };
        shapes.map(|(shards, replicas)| Shape { shards, replicas })
    }

    /// Whether every shard with slots has replicas in other zones throughout the run.
    pub fn has_complete_shards(self) -> bool {
        matches!(self.change, Change::Growing | Change::Shrinking)
    }

    pub fn destroys_disks(self) -> bool {
        matches!(self.change, Change::Replacing | Change::GivingUp)
    }

    /// A fleet at the moment at which the change begins. It records its steps from then on.
    pub fn begin(self) -> Fleet {
        let (acks, persistence) = match self.preset {
            Preset::Cache => (0, Persistence::None),
            Preset::Durable => (1, Persistence::Always),
        };
        let replace_after = Millis(1000);
        let setup = Setup { acks, persistence, has_hostnames: true, zones: 3, replace_after };
        let [before, after] = self.shapes();
        let mut fleet = Fleet::new(SEED, setup, before);
        fleet.add_missing();
        if self.change != Change::Forming {
            assert!(fleet.settle(), "the cluster forms");
            fleet.load_function();
            fleet.check_rest();
        }
        fleet.world.plane.clients.rate = 0.2;
        fleet.shape = after;
        while fleet.roll().is_some() {}
        fleet.add_missing();
        if self.destroys_disks() {
            self.destroy_disks(&mut fleet);
        }
        fleet.world.journal = Some(Vec::new());
        fleet
    }

    fn destroy_disks(self, fleet: &mut Fleet) {
        let primary = fleet.last_coordinator().expect("the cluster has formed");
        let replicas = fleet.world.replicas_of(primary);
        fleet.wipe(primary, false);
        if self.change == Change::GivingUp {
            fleet.wipe(replicas[0], false);
            if self.preset == Preset::Durable {
                assert!(!fleet.settle(), "the shard waits for an operator");
                assert!(fleet.world.give_up(replicas[1]), "the last replica gives up the data");
            }
        }
    }
}
