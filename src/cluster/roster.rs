//! The known nodes in the order of their ids, to be found by id or by rank.
//!
//! Every heartbeat draws a tenth of all nodes, and its receiver looks each of them up. So what is
//! searched is one small array.

use std::ops::Index;

use super::node::Node;
use crate::base::NodeId;

/// See the module's head.
#[derive(Clone, Debug, Default)]
pub(super) struct Roster(Vec<(u64, Box<Node>)>);

impl Roster {
    /// The rank that a node has, or would have.
    #[inline]
    fn rank(&self, id: NodeId) -> Result<usize, usize> {
        let prefix = id.prefix();
        // Ids are random, so a node is near the place that its id says.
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

    /// The id of the node is not to be changed.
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
    /// If its id is taken.
    pub fn insert(&mut self, node: Node) {
        let rank = self.rank(node.id).expect_err("an id is taken once");
        self.0.insert(rank, (node.id.prefix(), Box::new(node)));
    }

    pub fn remove(&mut self, id: NodeId) -> Option<Node> {
        self.rank(id).ok().map(|rank| *self.0.remove(rank).1)
    }
}

impl Index<NodeId> for Roster {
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
    use crate::cluster::flags::NodeFlags;

    proptest! {
        #[test]
        fn ids_that_begin_alike_are_kept_apart(
            history in prop::collection::vec((0..4, 0..4), 0..60)
        ) {
            let (mut roster, mut model) = (Roster::default(), BTreeSet::new());
            for (first, last) in history {
                let id: NodeId = format!("{first}{last:039}").parse().expect("an id");
                prop_assert_eq!(roster.get(id).map(|node| node.id), model.get(&id).copied());
                if model.insert(id) {
                    roster.insert(Node::new(id, NodeFlags::PRIMARY, Millis::ZERO));
                } else {
                    prop_assert_eq!(roster.remove(id).map(|node| node.id), model.take(&id));
                }
                prop_assert!(roster.iter().map(|node| &node.id).eq(&model));
            }
        }
    }
}
