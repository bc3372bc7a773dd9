//! The model's replication log, in which every entry has the length 1.

use protocols::shard::{Log, LogPosition, MembershipEntry};

use super::hashed::Hashed;

#[derive(Clone, Debug, PartialEq, Hash)]
pub enum Entry {
    Write,
    Membership(Hashed<MembershipEntry>),
}

/// Writes need no values: the preceding membership entry names the one leader that appended them.
#[derive(Clone, Debug, Default, PartialEq, Hash)]
pub struct Entries(pub Vec<Entry>);

impl Entries {
    pub fn membership(&self) -> Option<&MembershipEntry> {
        self.0.iter().rev().find_map(|entry| match entry {
            Entry::Membership(entry) => Some(&**entry),
            Entry::Write => None,
        })
    }

    pub fn position(&self) -> LogPosition {
        LogPosition { term: self.membership().map(|entry| entry.term), offset: self.end() }
    }

    pub fn extends(&self, prefix: &Entries) -> bool {
        self.0.starts_with(&prefix.0)
    }

    pub fn until(&self, offset: u64) -> Entries {
        Entries(self.0[..offset.min(self.end()) as usize].to_vec())
    }
}

impl Log for Entries {
    fn end(&self) -> u64 {
        self.0.len() as u64
    }

    fn append(&mut self, entry: &MembershipEntry) -> u64 {
        self.0.push(Entry::Membership(Hashed::new(entry.clone())));
        self.end()
    }

    fn append_record(&mut self, _: &str) -> u64 {
        unreachable!("the model has no slots")
    }
}
