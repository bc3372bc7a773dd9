//! The results of the nodes' events. Many states of a shard share a node's state, so the member
//! runs only once for each of its states and events.

use std::rc::Rc;

use super::hashed::{ByHash, Hashed, hash_of};
use super::node::{Effects, Event, Node};

/// The cache is emptied at this many states of nodes, which take about 1 GB.
const NODES_MAX: usize = 200_000;

#[derive(Default)]
pub struct Cache {
    results: ByHash<(Hashed<Node>, Rc<Effects>)>,
    nodes: ByHash<Hashed<Node>>,
}

impl Cache {
    pub fn handle(
        &mut self,
        node: &Hashed<Node>,
        event: &Event<'_>,
    ) -> (Hashed<Node>, Rc<Effects>) {
        if self.nodes.len() >= NODES_MAX {
            *self = Cache::default();
        }
        let result = self.results.entry(hash_of(&(node, event))).or_insert_with(|| {
            let mut next = Node::clone(node);
            let effects = next.handle(event);
            let next = Hashed::new(next);
            (self.nodes.entry(hash_of(&next)).or_insert(next).clone(), Rc::new(effects))
        });
        result.clone()
    }
}
