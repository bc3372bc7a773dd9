//! Defragmentation of a table.

use std::sync::Arc;

use super::Table;
use super::segment::SLOT_BITS;
use crate::types::Defrag;
use crate::types::packed::Shared;
use crate::types::resume::each_part;

impl Table {
    /// A step of [`Collection::defragment`](crate::types::Collection::defragment), which skips the
    /// segments that a clone shares. The cursor, below 2^40, is a directory index and a position
    /// among that segment's out-of-line strings.
    pub fn defragment(&mut self, cursor: u64, defrag: &mut Defrag) -> u64 {
        if cursor == 0 {
            defrag.vec(&mut self.segments);
            defrag.vec(&mut self.starts);
        }
        each_part(cursor, SLOT_BITS, self.segments.len(), defrag, |index, cursor, defrag| {
            let Some(segment) = &mut self.segments[index] else { return 0 };
            let segment = if cursor == 0 { defrag.arc(segment) } else { Arc::get_mut(segment) };
            segment.map_or(0, |segment| segment.defragment(cursor, defrag))
        })
    }

    /// Offers a long key that the table shares with `other` and with nothing else.
    pub fn defragment_shared_key(&mut self, other: &mut Shared, defrag: &mut Defrag) {
        /// The cache misses of a lookup.
        const LOOKUP: usize = 4;
        defrag.spend(LOOKUP);
        let hash = self.hasher.hash(other.bytes());
        let index = self.home(hash);
        let segment = self.segments[index].as_mut().and_then(Arc::get_mut);
        if let Some(own) = segment.and_then(|segment| segment.shared_key_mut(hash, other.bytes())) {
            Shared::defragment([own, other], defrag);
        }
    }
}
