//! A persistent sorted map, so that a new version of a table can be built without copying the one
//! that readers still use.
//!
//! It is a treap: a search tree by key and a heap by rank. Ranks are derived from the keys, so
//! equal maps have equal trees, about twice as deep as a balanced tree.

use std::cmp::Ordering;
use std::sync::Arc;

/// A map from names to values. Cloning is O(1). A change is O(log n) and copies only the path to
/// the changed node.
#[derive(Clone, Debug)]
pub struct SharedMap<V> {
    root: Link<V>,
    len: usize,
}

type Link<V> = Option<Arc<Node<V>>>;

#[derive(Clone, Debug)]
struct Node<V> {
    name: Arc<[u8]>,
    value: V,
    rank: u64,
    left: Link<V>,
    right: Link<V>,
}

/// A node's heap priority. The hash is not seeded, so this map is only for trusted names, such as
/// those of ACL users.
fn rank(name: &[u8]) -> u64 {
    let mix = |sum: u64, byte: &u8| (sum ^ u64::from(*byte)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    let sum = name.iter().fold(name.len() as u64, |sum, byte| mix(sum, byte).rotate_left(29));
    sum ^ sum >> 32
}

impl<V> Default for SharedMap<V> {
    fn default() -> SharedMap<V> {
        SharedMap { root: None, len: 0 }
    }
}

impl<V: Clone> SharedMap<V> {
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    #[must_use]
    pub fn get(&self, name: &[u8]) -> Option<&V> {
        let mut at = self.root.as_deref();
        while let Some(node) = at {
            at = match name.cmp(&node.name) {
                Ordering::Equal => return Some(&node.value),
                Ordering::Less => node.left.as_deref(),
                Ordering::Greater => node.right.as_deref(),
            };
        }
        None
    }

    pub fn insert(&mut self, name: &[u8], value: V) {
        let is_new = self.get(name).is_none();
        let (left, right) = split(&self.root, name);
        let node = Node { name: name.into(), value, rank: rank(name), left: None, right: None };
        self.root = join(join(left, Some(Arc::new(node))), right);
        self.len += usize::from(is_new);
    }

    /// Removes an entry. Returns whether it existed.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        let was_there = self.get(name).is_some();
        if was_there {
            let (left, right) = split(&self.root, name);
            self.root = join(left, right);
            self.len -= 1;
        }
        was_there
    }

    /// The values in the order of their names.
    #[must_use]
    pub fn values(&self) -> Values<'_, V> {
        let mut values = Values { above: Vec::new(), left: self.len };
        values.descend(&self.root);
        values
    }
}

/// Splits a tree into the entries before `name` and those after it.
fn split<V: Clone>(link: &Link<V>, name: &[u8]) -> (Link<V>, Link<V>) {
    let Some(node) = link else { return (None, None) };
    match name.cmp(&node.name) {
        Ordering::Equal => (node.left.clone(), node.right.clone()),
        Ordering::Less => {
            let (before, left) = split(&node.left, name);
            (before, Some(Arc::new(Node { left, ..Node::clone(node) })))
        }
        Ordering::Greater => {
            let (right, after) = split(&node.right, name);
            (Some(Arc::new(Node { right, ..Node::clone(node) })), after)
        }
    }
}

/// Joins two trees. All names in the first must precede those in the second.
fn join<V: Clone>(first: Link<V>, second: Link<V>) -> Link<V> {
    match (first, second) {
        (Some(first), Some(second)) if first.rank >= second.rank => {
            let right = join(first.right.clone(), Some(second));
            Some(Arc::new(Node { right, ..Node::clone(&first) }))
        }
        (Some(first), Some(second)) => {
            let left = join(Some(first), second.left.clone());
            Some(Arc::new(Node { left, ..Node::clone(&second) }))
        }
        (first, second) => first.or(second),
    }
}

/// See [`SharedMap::values`].
pub struct Values<'a, V> {
    /// The ancestors that the in-order traversal has yet to yield, with the next node on top.
    above: Vec<&'a Node<V>>,
    left: usize,
}

impl<'a, V> Values<'a, V> {
    fn descend(&mut self, mut link: &'a Link<V>) {
        while let Some(node) = link {
            self.above.push(node);
            link = &node.left;
        }
    }
}

impl<'a, V> Iterator for Values<'a, V> {
    type Item = &'a V;

    fn next(&mut self) -> Option<&'a V> {
        let node = self.above.pop()?;
        self.descend(&node.right);
        self.left -= 1;
        Some(&node.value)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl<V> ExactSizeIterator for Values<'_, V> {}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn depth<V>(link: &Link<V>) -> usize {
        link.as_ref().map_or(0, |node| 1 + depth(&node.left).max(depth(&node.right)))
    }

    #[test]
    fn sequential_names_keep_the_tree_shallow() {
        let mut map = SharedMap::default();
        (0..20_000).for_each(|n: u32| map.insert(format!("user:{n:06}").as_bytes(), n));
        assert!(depth(&map.root) < 60, "{}", depth(&map.root));
    }

    proptest! {
        #[test]
        fn map_agrees_with_a_btree_map_and_clones_are_unchanged(
            steps in proptest::collection::vec((0_u8..40, any::<bool>()), 0..200),
        ) {
            let mut map = SharedMap::default();
            let mut model = BTreeMap::new();
            let mut earlier = Vec::new();
            for (at, (name, adds)) in steps.into_iter().enumerate() {
                if at % 16 == 0 {
                    earlier.push((map.clone(), model.clone()));
                }
                if adds {
                    map.insert(&[name], at);
                    model.insert(name, at);
                } else {
                    prop_assert_eq!(map.remove(&[name]), model.remove(&name).is_some());
                }
            }
            earlier.push((map, model));
            for (map, model) in earlier {
                prop_assert!(map.values().eq(model.values()));
                prop_assert_eq!(map.values().len(), model.len());
                prop_assert!(model.iter().all(|(name, at)| map.get(&[*name]) == Some(at)));
            }
        }
    }
}
