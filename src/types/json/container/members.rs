//! The members of a split object.

use indexmap::IndexMap;
use indexmap::map::MutableKeys;

use super::{Sums, Walk};
use crate::types::Defrag;
use crate::types::json::{JsonRef, Node};
use crate::types::memory::allocated;

/// The bytes of an [`IndexMap`] for each member: the hash, the name, the node and an index.
pub const MEMBER_BYTES: usize = 8 + size_of::<Box<[u8]>>() + size_of::<Node>() + 11;

#[derive(Debug)]
pub struct Members {
    /// By their escaped names. The order does not depend on the hasher's random seed.
    all: IndexMap<Box<[u8]>, Node>,
    /// Without the table.
    sums: Sums,
}

impl Clone for Members {
    /// The copies of the children may have less spare capacity, so the sums are computed again.
    fn clone(&self) -> Members {
        Members::new(self.all.iter().map(|(name, child)| (&**name, child.clone())))
    }
}

fn sums_of(name: &[u8], child: &Node) -> Sums {
    let text_len = name.len() + r#""":"#.len();
    Sums::of(child).plus(Sums { text_len, heap_bytes: allocated(name.len()) })
}

impl Members {
    pub(super) fn new<'a>(members: impl Iterator<Item = (&'a [u8], Node)>) -> Members {
        let mut new = Members { all: IndexMap::new(), sums: Sums::default() };
        members.for_each(|(name, child)| new.add(name, child));
        new.all.shrink_to_fit();
        new
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn sums(&self) -> Sums {
        self.sums.plus(Sums::of_block(self.all.capacity() * MEMBER_BYTES))
    }

    /// The escaped name and the value at this position.
    pub fn get(&self, index: usize) -> Option<(&[u8], JsonRef<'_>)> {
        self.all.get_index(index).map(|(name, child)| (&**name, child.value()))
    }

    pub fn position(&self, name: &[u8]) -> Option<usize> {
        self.all.get_index_of(name)
    }

    pub fn edit(&mut self, index: usize, edit: impl FnOnce(&mut Node)) {
        let child = &mut self.all[index];
        let others = self.sums.minus(Sums::of(child));
        edit(child);
        self.sums = others.plus(Sums::of(child));
    }

    /// Adds a member that the object lacks.
    pub fn add(&mut self, name: &[u8], child: Node) {
        self.sums = self.sums.plus(sums_of(name, &child));
        assert!(self.all.insert(name.into(), child).is_none(), "the name is new");
    }

    /// As in Redis, the last member takes the position of the removed one.
    pub fn remove(&mut self, index: usize) -> Node {
        let (name, child) = self.all.swap_remove_index(index).expect("the member exists");
        self.sums = self.sums.minus(sums_of(&name, &child));
        if self.all.capacity() > 4 * self.all.len() {
            self.all.shrink_to_fit();
        }
        child
    }

    pub(super) fn defragment(&mut self, cursor: usize, defrag: &mut Defrag) -> usize {
        let mut walk = Walk::new(cursor, defrag);
        let resume_at = self.all.iter_mut2().find_map(|(name, child)| {
            let before = Sums::of(child);
            walk.part(before.text_len, |cursor, defrag| {
                defrag.boxed_slice(name);
                let inner = child.defragment(cursor, defrag);
                self.sums = self.sums.minus(before).plus(Sums::of(child));
                inner
            })
        });
        resume_at.unwrap_or(0)
    }

    pub(super) fn check(&self) {
        let each = self.all.iter().map(|(name, child)| sums_of(name, child));
        assert_eq!(self.sums, each.fold(Sums::default(), Sums::plus));
        self.all.values().for_each(Node::check);
    }
}
