//! The members of a split object: two arrays, and a hash table of positions.

use std::hash::BuildHasher;

use hashbrown::{DefaultHashBuilder, HashTable};

use super::{Elements, Iter, Sums, Walk};
use crate::types::Defrag;
use crate::types::json::{JsonRef, Node};

/// The table of positions is built again if it has more bytes per member. A new one has up to 12.
const TABLE_BYTES_MAX: usize = 16;

#[derive(Clone, Debug)]
pub struct Members {
    /// As JSON strings.
    names: Elements,
    values: Elements,
    /// Nothing iterates over it, so no result depends on the hasher's random seed.
    positions: HashTable<u32>,
    hasher: DefaultHashBuilder,
}

fn quoted(name: &[u8]) -> Node {
    Node::new(JsonRef::Text(&[b"\"", name, b"\""].concat()))
}

fn unquoted(name: JsonRef<'_>) -> &[u8] {
    let JsonRef::Text([_, name @ .., _]) = name else { unreachable!("a name is a string") };
    name
}

fn name_at(names: &Elements, position: u32) -> &[u8] {
    unquoted(names.iter().nth(position as usize).expect("the member exists"))
}

impl Members {
    pub(super) fn new(object: JsonRef<'_>) -> Members {
        let mut names = Vec::new();
        let values = Elements::new(object.children().map(|(name, value)| {
            names.push(name);
            Node::new(value)
        }));
        let mut new = Members {
            names: Elements::new(names.into_iter().map(quoted)),
            values,
            positions: HashTable::new(),
            hasher: DefaultHashBuilder::default(),
        };
        new.index(new.len());
        new
    }

    /// Builds the table of positions, with room for `capacity` members.
    fn index(&mut self, capacity: usize) {
        self.positions = HashTable::with_capacity(capacity);
        for (position, name) in (0..).zip(self.names.iter()) {
            let hash = self.hasher.hash_one(unquoted(name));
            self.positions.insert_unique(hash, position, |_| unreachable!("the table has room"));
        }
    }

    pub(super) fn len(&self) -> usize {
        self.names.len()
    }

    /// The separator of a name is its colon.
    pub(super) fn sums(&self) -> Sums {
        let table = Sums::of_block(self.positions.allocation_size());
        self.names.sums().plus(self.values.sums()).plus(table)
    }

    pub fn iter(&self) -> Pairs<'_> {
        Pairs { names: self.names.iter(), values: self.values.iter() }
    }

    /// The position of the member with this escaped name.
    pub fn position(&self, name: &[u8]) -> Option<usize> {
        let is_match = |position: &u32| name_at(&self.names, *position) == name;
        self.positions.find(self.hasher.hash_one(name), is_match).map(|it| *it as usize)
    }

    pub fn edit(&mut self, index: usize, edit: impl FnOnce(&mut Node)) {
        self.values.edit(index, edit);
    }

    /// Adds a member that the object lacks.
    pub fn add(&mut self, name: &[u8], value: Node) {
        let position = self.len();
        self.names.insert(position, std::iter::once(quoted(name)));
        self.values.insert(position, std::iter::once(value));
        self.enter(position);
    }

    fn enter(&mut self, position: usize) {
        let position = u32::try_from(position).expect("no memory holds that many members");
        let hash = |position: &u32| self.hasher.hash_one(name_at(&self.names, *position));
        self.positions.insert_unique(hash(&position), position, hash);
    }

    fn withdraw(&mut self, position: usize) {
        let hash = self.hasher.hash_one(name_at(&self.names, position as u32));
        let entry = self.positions.find_entry(hash, |it| *it as usize == position);
        entry.expect("each member has an entry").remove();
    }

    /// As in Redis, the last member takes the position of the removed one.
    pub fn remove(&mut self, index: usize) -> Node {
        let last = self.len() - 1;
        self.withdraw(last);
        let (name, mut value) = (self.names.remove(last), self.values.remove(last));
        if index < last {
            self.withdraw(index);
            self.names.edit(index, |old| *old = name);
            self.values.edit(index, |old| std::mem::swap(old, &mut value));
            self.enter(index);
        }
        if self.positions.allocation_size() > TABLE_BYTES_MAX * (self.len() + 8) {
            self.index(self.len());
        }
        value
    }

    pub(super) fn pack(&mut self) {
        self.names.pack();
        self.values.pack();
    }

    pub(super) fn defragment(&mut self, cursor: usize, defrag: &mut Defrag) -> usize {
        let mut walk = Walk::new(cursor, defrag);
        let resume_at = [&mut self.names, &mut self.values].into_iter().find_map(|part| {
            walk.part(part.sums().text_len, |cursor, defrag| part.defragment(cursor, defrag))
        });
        resume_at.unwrap_or(0)
    }

    pub(super) fn check(&self) {
        self.names.check();
        self.values.check();
        assert_eq!([self.values.len(), self.positions.len()], [self.len(); 2]);
        for (position, (name, _)) in self.iter().enumerate() {
            assert_eq!(self.position(name), Some(position));
        }
    }
}

/// The iterator of [`Members::iter`], over escaped names and values.
pub struct Pairs<'a> {
    names: Iter<'a>,
    values: Iter<'a>,
}

impl<'a> Iterator for Pairs<'a> {
    type Item = (&'a [u8], JsonRef<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        self.nth(0)
    }

    fn nth(&mut self, skipped: usize) -> Option<Self::Item> {
        self.names.nth(skipped).map(unquoted).zip(self.values.nth(skipped))
    }
}
