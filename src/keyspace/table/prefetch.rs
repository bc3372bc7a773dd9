//! Prefetching of a table's buckets and entries.

use super::{Bucket, Repr, Table};
use crate::types::compact::prefetch;

impl Table {
    /// Prefetches the bucket that [`Table::find`] will read first.
    #[inline]
    pub fn prefetch_bucket(&self, hash: u64) {
        if let Some((bucket, _)) = self.head(hash) {
            prefetch(bucket);
        }
    }

    /// Reads the bucket and prefetches the entry that [`Table::find`] will read. Returns true if
    /// the entry may be in a tail, which needs [`Table::prefetch_below`] as a further step.
    #[inline]
    pub fn prefetch_entry(&self, hash: u64) -> bool {
        self.head(hash).is_some_and(|(bucket, tag)| bucket.prefetch_entry(tag))
    }

    /// Prefetches an entry that is in its bucket's first tail.
    #[inline]
    pub fn prefetch_below(&self, hash: u64) {
        if let Some((bucket, tag)) = self.head(hash) {
            bucket.prefetch_below(tag);
        }
    }

    /// Prefetches the first bucket of each table and its entries, which is all of a
    /// typical table in a small database.
    #[inline]
    pub fn prefetch_starts<'t>(tables: impl Iterator<Item = &'t Table> + Clone) {
        let buckets = tables.filter_map(|table| match &table.repr {
            Repr::Small(array) => array.first(),
            Repr::Big(_) => None,
        });
        buckets.clone().for_each(|bucket| prefetch(bucket));
        buckets.for_each(Bucket::prefetch_first);
    }

    /// Prefetches the start of each entry in a node of a chain, and the next node. The bucket has
    /// depth 0.
    #[inline]
    pub(in crate::keyspace) fn prefetch_heads(&self, hash: u64, depth: usize) {
        if let Some((bucket, _)) = self.head(hash) {
            bucket.prefetch_heads(depth);
        }
    }
}
