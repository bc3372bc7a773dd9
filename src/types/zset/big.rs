//! The big form of a sorted set: a table from member to score, and a tree of (score, member).

use super::leaf::New;
use super::tree::Tree;
use crate::base::number::format_double;
use crate::types::packed::{Form, Pack, listpack};
use crate::types::resume::each_part;
use crate::types::table::Table;
use crate::types::{Defrag, ValueRef};

/// The longest member that is stored twice, in the table and in the tree. They share a longer one,
/// for which a second copy would cost more than the roughly 30 bytes of overhead of sharing.
pub(super) const SHORT_MAX: usize = 48;

#[derive(Clone)]
pub(super) struct Big {
    pub members: Table,
    pub tree: Tree,
}

impl Big {
    #[inline]
    pub fn score(&self, member: &[u8]) -> Option<f64> {
        self.members.get(member).map(stored)
    }

    #[inline]
    pub fn update(&mut self, member: &[u8], next: impl FnOnce(Option<f64>) -> Option<f64>) {
        let (mut old, mut new) = (None, None);
        self.members.update(member, |was| {
            old = was.map(stored);
            new = next(old).filter(|score| old != Some(*score));
            new.inspect(|score| assert!(!score.is_nan(), "a score is a number"))
                .map(f64::to_le_bytes)
        });
        let Some(score) = new else { return };
        if let Some(old) = old {
            self.tree.remove((old, member));
        }
        let is_shared = member.len() > SHORT_MAX;
        let shared = if is_shared { self.members.shared_key(member) } else { None };
        self.tree.insert(New { entry: (score, member), shared });
    }

    pub fn remove(&mut self, member: &[u8]) -> Option<f64> {
        let score = self.score(member)?;
        self.members.remove(member);
        self.tree.remove((score, member));
        Some(score)
    }

    /// Copies the set into a listpack of `Form::Wide`. A score of -0 keeps its sign.
    #[cold]
    pub fn repack(&self) -> Pack {
        let mut pack = Pack::empty_listpack();
        pack.set_form(Form::Wide);
        for (score, member) in self.tree.walk(0..usize::MAX) {
            listpack::push(&mut pack, &[member, &format_double(score)].map(ValueRef::of));
        }
        pack
    }

    /// A step of defragmentation: first the table, then the tree.
    pub fn defragment(&mut self, cursor: u64, defrag: &mut Defrag) -> u64 {
        each_part(cursor, 60, 2, defrag, |part, cursor, defrag| match part {
            0 => self.members.defragment(cursor, defrag),
            _ => self.tree.defragment(cursor, &mut self.members, defrag),
        })
    }
}

/// Decodes a score from a table value.
pub(super) fn stored(score: &[u8]) -> f64 {
    f64::from_le_bytes(*score.first_chunk().expect("the table holds scores"))
}
