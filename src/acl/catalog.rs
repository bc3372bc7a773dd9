//! The commands and categories that rules can name.

use std::collections::BTreeMap;

use super::absent;
use crate::spec::Categories;

/// One command or subcommand.
#[derive(Debug)]
pub struct Entry {
    /// Lower case; a subcommand is `container|name`.
    pub name: &'static str,
    pub categories: Categories,
    /// Indexes of its subcommands.
    pub subcommands: Vec<usize>,
    pub is_subcommand: bool,
    /// Redis 7.0 does not have it.
    pub is_newer: bool,
}

/// All commands that ACL rules can name, by their index in the command table.
#[derive(Debug)]
pub struct Catalog {
    entries: Vec<Entry>,
    by_name: BTreeMap<&'static str, usize>,
    categories: Vec<Category>,
}

/// A category with its commands, both with and without their subcommands.
#[derive(Debug)]
pub(super) struct Category {
    pub category: Categories,
    pub name: &'static str,
    pub members: CommandSet,
    pub reach: CommandSet,
}

impl Catalog {
    /// The catalog of a command table; an entry's index is its command's number there.
    #[must_use]
    pub fn new(entries: Vec<Entry>) -> Catalog {
        let by_name =
            entries.iter().enumerate().map(|(index, entry)| (entry.name, index)).collect();
        let categories = Categories::NAMES;
        let categories = categories.iter().map(|known| Category::new(&entries, *known)).collect();
        Catalog { entries, by_name, categories }
    }

    /// The number of commands and subcommands.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    #[must_use]
    pub fn entry(&self, index: usize) -> &Entry {
        &self.entries[index]
    }

    /// Looks up a command or subcommand by its full name, ignoring case.
    #[must_use]
    pub fn find(&self, name: &[u8]) -> Option<usize> {
        let name = name.to_ascii_lowercase();
        self.by_name.get(std::str::from_utf8(&name).ok()?).copied()
    }

    /// Whether `name` is on the list of other servers' commands. The caller must search the command
    /// table first, because redpoll implements some of them.
    #[must_use]
    pub fn is_absent(name: &[u8]) -> bool {
        absent::is_command(name)
    }

    /// The top-level commands with their indexes.
    pub fn top_level(&self) -> impl Iterator<Item = (usize, &Entry)> {
        self.entries.iter().enumerate().filter(|(_, entry)| !entry.is_subcommand)
    }

    /// The commands and subcommands of a category.
    pub fn of(&self, category: Categories) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(move |entry| entry.categories.contains(category))
    }

    pub(super) fn categories(&self) -> &[Category] {
        &self.categories
    }
}

impl Category {
    fn new(entries: &[Entry], (category, name): (Categories, &'static str)) -> Category {
        let mut members = CommandSet::new(entries.len(), false);
        let mut reach = members.clone();
        for (index, entry) in entries.iter().enumerate() {
            if entry.categories.contains(category) {
                members.set(index, true);
                let with_subcommands = entry.subcommands.iter().chain([&index]);
                with_subcommands.for_each(|&index| reach.set(index, true));
            }
        }
        Category { category, name, members, reach }
    }
}

/// A bit set with one bit per catalog entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CommandSet(Box<[u64]>);

impl CommandSet {
    pub fn new(len: usize, on: bool) -> CommandSet {
        CommandSet(vec![if on { u64::MAX } else { 0 }; len.div_ceil(64)].into_boxed_slice())
    }

    #[inline]
    pub fn get(&self, index: usize) -> bool {
        self.0[index / 64] >> (index % 64) & 1 != 0
    }

    pub fn set(&mut self, index: usize, on: bool) {
        self.put_in(index / 64, 1 << (index % 64), on);
    }

    /// Sets to `on` every bit that is set in `there`.
    pub fn set_all(&mut self, there: &CommandSet, on: bool) {
        for (word, &bits) in there.0.iter().enumerate() {
            self.put_in(word, bits, on);
        }
    }

    fn put_in(&mut self, word: usize, bits: u64, on: bool) {
        let word = &mut self.0[word];
        *word = if on { *word | bits } else { *word & !bits };
    }

    /// The number of bits that are set in both sets.
    pub fn common(&self, other: &CommandSet) -> usize {
        self.0.iter().zip(&other.0).map(|(one, other)| (one & other).count_ones() as usize).sum()
    }

    pub fn count(&self) -> usize {
        self.common(self)
    }
}
