//! Copy-on-write capture of a table's buckets for a snapshot, while other threads change the table.
//!
//! Each bucket carries the epoch of the latest snapshot that has captured its chain. During a
//! snapshot, a writer first captures everything that its change may touch: the key's bucket, the
//! buckets that a resize moves meanwhile, and the buckets that they move to. So in each bucket,
//! either no entry has been captured, or every entry has been captured or is newer than the
//! snapshot.

use super::bucket::Bucket;
use super::{COARSE_MAX, LOAD_MAX, Repr, STEP_BUCKETS, Table, hash_at};
use crate::keyspace::entry::EntryRef;

/// Tables with up to this many buckets are captured at once.
const WHOLE_MAX: usize = if cfg!(test) { 1 } else { 4 };

const _: () = assert!(WHOLE_MAX <= COARSE_MAX);

/// The callback that receives captured entries.
pub(in super::super) type Take<'a> = dyn FnMut(EntryRef<'_>) + 'a;

fn capture(bucket: &mut Bucket, epoch: u16, take: &mut Take<'_>) {
    if bucket.epoch() != epoch {
        bucket.prefetch_all();
        bucket.entries().for_each(|(_, entry)| take(entry));
        bucket.set_epoch(epoch);
    }
}

impl Table {
    /// Captures what adding, changing or removing a key with this hash may touch. Returns whether
    /// that was the whole table.
    pub(in super::super) fn capture_change(
        &mut self,
        hash: u64,
        epoch: u16,
        take: &mut Take<'_>,
    ) -> bool {
        if let Repr::Small(array) = &self.repr {
            let (keys, full) = (self.keys as usize, array.len() * LOAD_MAX);
            // A small table is resized at once, so all of it is captured before a resize.
            if array.len() <= WHOLE_MAX || keys >= full || keys <= full / 3 + 1 {
                self.capture_all(epoch, take);
                return true;
            }
        }
        if let Some((bucket, _)) = self.head_mut(hash) {
            capture(bucket, epoch, take);
        }
        self.capture_steps(STEP_BUCKETS, epoch, take)
    }

    /// Captures what `count` resize steps may touch. Returns whether that was the whole table.
    pub(in super::super) fn capture_steps(
        &mut self,
        count: usize,
        epoch: u16,
        take: &mut Take<'_>,
    ) -> bool {
        match &mut self.repr {
            Repr::Small(array) => {
                let sparse = (self.keys as usize) < array.len() * LOAD_MAX / 3 || self.keys == 0;
                if sparse {
                    self.capture_all(epoch, take);
                }
                sparse
            }
            Repr::Big(big) => {
                big.each_moving(count, |bucket| capture(bucket, epoch, take));
                false
            }
        }
    }

    /// Captures the bucket that contains `position`. Returns the start of the next bucket, or
    /// `None` after the last.
    pub(in super::super) fn capture_at(
        &mut self,
        position: u64,
        epoch: u16,
        take: &mut Take<'_>,
    ) -> Option<u64> {
        if let Some((bucket, _)) = self.head_mut(hash_at(position)) {
            capture(bucket, epoch, take);
        }
        self.after(position)
    }

    fn capture_all(&mut self, epoch: u16, take: &mut Take<'_>) {
        let mut position = Some(0);
        while let Some(at) = position {
            position = self.capture_at(at, epoch, take);
        }
    }

    /// Clears all epoch marks, so that the epochs can be reused. O(buckets).
    pub(in super::super) fn clear_epochs(&mut self) {
        match &mut self.repr {
            Repr::Small(array) => array.iter_mut().for_each(|bucket| bucket.set_epoch(0)),
            Repr::Big(big) => big.each_bucket_mut(|bucket| bucket.set_epoch(0)),
        }
    }
}
