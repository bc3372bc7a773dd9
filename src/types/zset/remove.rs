//! Removal of a range of ranks from a sorted set.

use std::ops::Range;

use super::Zset;
use crate::types::Collection;
use crate::types::compact::{PackOr, ShapeMut};
use crate::types::packed::listpack::{self, Listpack};

impl Zset {
    /// Removes the members in `ranks`, which is clamped to the set. Returns their number.
    pub fn remove_range(&mut self, ranks: Range<usize>) -> usize {
        let ranks = ranks.start..ranks.end.min(self.len());
        if ranks.is_empty() {
            return 0;
        }
        match self.0.shape_mut() {
            ShapeMut::Pack(pack) => {
                let at = Listpack::of(pack).seek(ranks.start * 2).expect("a rank names a member");
                listpack::remove(pack, at, ranks.len() * 2);
            }
            ShapeMut::Big(big) => {
                big.tree.remove_ranks(ranks.clone(), |(_, member)| {
                    big.members.remove(member);
                });
                if big.members.is_tiny() {
                    self.0 = PackOr::pack(big.repack());
                }
            }
        }
        ranks.len()
    }
}
