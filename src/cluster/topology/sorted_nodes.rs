//! Sorted node index: the known nodes in ID order, for lookup by ID or by position.
//!
//! Every heartbeat gossips about a random tenth of all nodes, and its receiver looks each one up. A
//! lookup therefore searches one compact array.

use std::ops::Index;

use super::node::Node;
use crate::base::NodeId;

/// The nodes sorted by ID, each next to its 64-bit ID prefix.
#[derive(Clone, Debug, Default)]
pub(super) struct SortedNodes(Vec<(u64, Box<Node>)>);

impl SortedNodes {
    /// The node's position, or `Err` with the position at which it would be inserted.
    #[inline]
    fn rank(&self, id: NodeId) -> Result<usize, usize> {
        let prefix = id.prefix();
        // Interpolation search: IDs are uniformly random, so the prefix predicts the position.
        let mut first = ((u128::from(prefix) * self.0.len() as u128) >> 64) as usize;
        while self.0.get(first).is_some_and(|(other, _)| *other < prefix) {
            first += 1;
        }
        while first > 0 && self.0[first - 1].0 >= prefix {
            first -= 1;
        }
        if self.0.get(first).is_some_and(|(_, node)| node.id == id) {
            return Ok(first);
        }
        self.0.binary_search_by_key(&id, |(_, node)| node.id)
    }

    #[inline]
    pub fn get(&self, id: NodeId) -> Option<&Node> {
        self.rank(id).ok().map(|rank| self.at(rank))
    }

    /// The caller must not change the node's ID.
    #[inline]
    pub fn get_mut(&mut self, id: NodeId) -> Option<&mut Node> {
        self.rank(id).ok().map(|rank| &mut *self.0[rank].1)
    }

    #[inline]
    pub fn at(&self, rank: usize) -> &Node {
        &self.0[rank].1
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Node> {
        self.0.iter().map(|(_, node)| &**node)
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Node> {
        self.0.iter_mut().map(|(_, node)| &mut **node)
    }

    /// # Panics
    /// If the node's ID is already in use.
    pub fn insert(&mut self, node: Node) {
        let rank = self.rank(node.id).expect_err("node IDs are unique");
        self.0.insert(rank, (node.id.prefix(), Box::new(node)));
    }

    pub fn remove(&mut self, id: NodeId) -> Option<Node> {
        self.rank(id).ok().map(|rank| *self.0.remove(rank).1)
    }
}

impl Index<NodeId> for SortedNodes {
    type Output = Node;

    fn index(&self, id: NodeId) -> &Node {
        self.get(id).expect("the node is known")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;
    use crate::base::Millis;
    use crate::cluster::frame::NodeFlags;

    proptest! {
        #[test]
        fn ids_with_the_same_prefix_stay_distinct(
            history in prop::collection::vec((0..4, 0..4), 0..60)
        ) {
            let mut sorted = SortedNodes::default();
            let mut model = BTreeSet::new();
            for (first, last) in history {
                let id: NodeId = format!("{first}{last:039}").parse().expect("an id");
                prop_assert_eq!(sorted.get(id).map(|node| node.id), model.get(&id).copied());
                if model.insert(id) {
                    sorted.insert(Node::new(id, NodeFlags::PRIMARY, Millis::ZERO));
                } else {
                    prop_assert_eq!(sorted.remove(id).map(|node| node.id), model.take(&id));
                }
                prop_assert!(sorted.iter().map(|node| &node.id).eq(&model));
            }
        }
    }
}
