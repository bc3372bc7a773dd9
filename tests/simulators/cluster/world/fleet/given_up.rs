//! The checker of `autopilot-give-up-lost`: keys that were given up never return.

use std::collections::BTreeSet;

use super::Fleet;
use crate::cluster::world::data::{KEYS, slot_of};
use crate::shared::Deployment;
use crate::shared::history::{Key, Value};

/// The keys of a lost shard.
#[derive(Clone)]
pub(super) struct GivenUp {
    heir: usize,
    keys: Vec<Key>,
    /// The other nodes' values when the heir first served or passed on a key, each with its log's
    /// lineage. A value alone would not do, because a client may write it again in a retry.
    values: Option<BTreeSet<(Option<u64>, Key, Value)>>,
}

impl Fleet {
    pub(super) fn record_give_up(&mut self, heir: usize, slots: &[(u16, u16)]) {
        let is_lost =
            |key: &Key| slots.iter().any(|it| (it.0..=it.1).contains(&slot_of(*key).number()));
        self.given_up.push(GivenUp {
            heir,
            keys: (0..KEYS).filter(is_lost).collect(),
            values: None,
        });
    }

    fn value_on(&self, node: usize, key: Key) -> Option<(Option<u64>, Key, Value)> {
        let data = &self.world.stored(node).data;
        Some((data.lineage(), key, *data.keys.get(&key)?))
    }

    fn serves(&self, node: usize, key: Key) -> bool {
        self.world.route(node, key, false) == Some(Ok(()))
    }

    pub(super) fn check_given_up_keys(&mut self) {
        let mut all = std::mem::take(&mut self.given_up);
        let nodes = || 0..self.world.nodes.len();
        let lineage = |node: usize| self.world.stored(node).data.lineage();
        // An heir that is demoted before it serves has passed no point after which keys are old.
        all.retain(|it| it.values.is_some() || self.world.nodes[it.heir].following.is_none());
        for GivenUp { heir, keys, values } in &mut all {
            let pairs = || nodes().flat_map(|node| keys.iter().map(move |key| (node, *key)));
            let is_migrating = || self.world.is_up(*heir) && self.status(*heir).is_migrating;
            if values.is_none()
                && (keys.iter().any(|key| self.serves(*heir, *key)) || is_migrating())
            {
                let others = pairs().filter(|(node, _)| lineage(*node) != lineage(*heir));
                *values = Some(others.filter_map(|(node, key)| self.value_on(node, key)).collect());
            }
            let Some(values) = values else { continue };
            let is_old =
                |node, key| self.value_on(node, key).is_some_and(|it| values.contains(&it));
            if let Some((node, key)) =
                pairs().find(|&(node, key)| is_old(node, key) && self.serves(node, key))
            {
                self.fail(&format!("node {node} serves key {key}, which was given up"));
            }
        }
        self.given_up = all;
    }
}
