//! Defragmentation of a table: its bucket array, its overflow nodes and its size.

use super::{COARSE_MAX, Repr, Table, fitting, hash_at};
use crate::base::KeyHasher;
use crate::keyspace::entry::EntryMut;
use crate::types::Defrag;

impl Table {
    /// Offers the overflow nodes of the bucket that contains `position`, and calls `each` for its
    /// entries. Returns the start of the next bucket, or `None` after the last.
    ///
    /// The first bucket also offers a small table's array. The segments of a big table are too
    /// large to share pages with other allocations.
    pub(in crate::keyspace) fn defragment_bucket(
        &mut self,
        position: u64,
        defrag: &mut Defrag,
        each: impl FnMut(EntryMut<'_>, &mut Defrag),
    ) -> Option<u64> {
        if position == 0
            && let Repr::Small(array) = &mut self.repr
        {
            defrag.boxed_slice(array);
        }
        if let Some((bucket, _)) = self.head_mut(hash_at(position)) {
            bucket.prefetch_all();
            bucket.defragment(defrag, each);
        }
        self.after(position)
    }

    /// Shrinks the table if that saves at least a third of it. Removals shrink it only once it is
    /// sparser than that. A big table only starts its resize.
    pub(in crate::keyspace) fn shrink_to_fit(&mut self, hasher: &KeyHasher, defrag: &mut Defrag) {
        let wanted = fitting(self.len());
        match &mut self.repr {
            Repr::Small(array) if !array.is_empty() && wanted * 3 <= array.len() * 2 => {
                defrag.record_hit(0);
                defrag.spend(self.len());
                self.resize(wanted, hasher);
            }
            Repr::Big(big) if wanted * 3 <= big.target() * 2 => {
                big.begin(wanted.max(COARSE_MAX + 1));
            }
            Repr::Small(_) | Repr::Big(_) => {}
        }
    }
}
