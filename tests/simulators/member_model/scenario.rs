//! The states from which the search starts. In each, node 0 is the primary.

use super::cache::Cache;
use super::calm;
use super::node::{Event, NODES, Settings};
use super::shard::Shard;

/// Enough rounds to start the guarantee and to activate its group.
const SETUP_ROUNDS: usize = 8;
const USUAL: Settings = Settings { wanted: 1, barred: None };
const WITHOUT_LAST: Settings = Settings { barred: Some(2), ..USUAL };
const ALL_REPLICAS: Settings = Settings { wanted: 2, ..USUAL };

/// The membership change that is under way.
#[derive(Clone, Copy, Debug)]
pub enum Change {
    None,
    Start,
    AddMember,
    RemoveMember,
    RaiseQuorum,
    LowerQuorum,
}

impl Change {
    pub fn begin(self) -> Shard {
        let (before, nodes, after) = match self {
            Change::None => (USUAL, NODES, USUAL),
            Change::Start => (USUAL, 0, USUAL),
            Change::AddMember => (WITHOUT_LAST, NODES - 1, USUAL),
            Change::RemoveMember => (USUAL, NODES, WITHOUT_LAST),
            Change::RaiseQuorum => (USUAL, NODES, ALL_REPLICAS),
            Change::LowerQuorum => (ALL_REPLICAS, NODES, USUAL),
        };
        let cache = &mut Cache::default();
        let mut shard = Shard::new(before);
        for _ in 0..SETUP_ROUNDS {
            calm::round(cache, &mut shard, nodes).expect("a run without faults is safe");
        }
        for node in 0..NODES {
            shard.handle(cache, node, &Event::Configure(after));
        }
        shard
    }
}
