//! The buckets of a table that is too big to resize at once, and its incremental resize.
//!
//! During a resize, the first `moved` buckets of `old` are empty, and their entries are in `new`.
//! The start of bucket `moved` of `old` is the *frontier*: keys that hash below it are in `new`,
//! and the others in `old`. A segment of `new` is allocated when the frontier reaches it, and a
//! segment of `old` is freed when the frontier has passed it.

use super::bucket::Bucket;
use super::{FINE, SMALL_MAX, Word, buckets, hash_at};
use crate::base::KeyHasher;
use crate::types::memory::allocated;

/// Buckets per segment.
const SEGMENT: usize = SMALL_MAX;

/// An array of buckets in segments, some of which may be unallocated.
#[derive(Default)]
struct Segments {
    pieces: Vec<Box<[Bucket]>>,
    count: usize,
    present: usize,
}

impl Segments {
    #[inline]
    fn index(&self, hash: u64) -> usize {
        FINE.bucket(hash, self.count)
    }

    #[inline]
    fn at(&self, index: usize) -> &Bucket {
        &self.pieces[index / SEGMENT][index % SEGMENT]
    }

    #[inline]
    fn at_mut(&mut self, index: usize) -> &mut Bucket {
        &mut self.pieces[index / SEGMENT][index % SEGMENT]
    }

    /// Allocates the segments up to and including that of bucket `index`.
    fn reach(&mut self, index: usize) {
        while self.pieces.len() <= index / SEGMENT {
            let before = self.pieces.len() * SEGMENT;
            let count = SEGMENT.min(self.count - before);
            self.pieces.push(buckets(count));
            self.present += count;
        }
    }

    /// Frees the segment that ends before bucket `index`, if one does.
    fn leave(&mut self, index: usize) {
        if index.is_multiple_of(SEGMENT) && index > 0 {
            let passed = std::mem::take(&mut self.pieces[index / SEGMENT - 1]);
            self.present -= passed.len();
        }
    }
}

/// The buckets of a big table, in two arrays while a resize is in progress.
#[derive(Default)]
pub(super) struct Big {
    old: Segments,
    /// Empty (`count` is 0) unless a resize is in progress.
    new: Segments,
    moved: usize,
}

impl Big {
    pub(super) fn new(array: Box<[Bucket]>) -> Big {
        assert!(array.len() <= SEGMENT, "a small table fits one segment");
        let count = array.len();
        let old = Segments { pieces: vec![array], count, present: count };
        Big { old, ..Big::default() }
    }

    pub(super) fn bytes(&self) -> usize {
        let lists = self.old.pieces.capacity() + self.new.pieces.capacity();
        allocated(size_of::<Big>())
            + allocated(lists * size_of::<Box<[Bucket]>>())
            + (self.old.present + self.new.present) * size_of::<Bucket>()
    }

    /// The number of buckets, or the number after the resize in progress.
    #[inline]
    pub(super) fn target(&self) -> usize {
        if self.is_moving() { self.new.count } else { self.old.count }
    }

    #[inline]
    pub(super) fn is_moving(&self) -> bool {
        self.new.count > 0
    }

    #[inline]
    pub(super) fn bucket(&self, hash: u64) -> &Bucket {
        let index = self.old.index(hash);
        if index < self.moved {
            return self.new.at(self.new.index(hash));
        }
        self.old.at(index)
    }

    #[inline]
    pub(super) fn bucket_mut(&mut self, hash: u64) -> &mut Bucket {
        let index = self.old.index(hash);
        if index < self.moved {
            let index = self.new.index(hash);
            return self.new.at_mut(index);
        }
        self.old.at_mut(index)
    }

    /// The position after the bucket that contains `position`. If the bucket straddles the
    /// frontier, this is the end of the part on the side of `position`.
    pub(super) fn after(&self, position: u64) -> Option<u64> {
        let hash = hash_at(position);
        let index = self.old.index(hash);
        let old_end =
            |next: usize| (next < self.old.count).then(|| FINE.start(next, self.old.count));
        if index >= self.moved {
            return old_end(index + 1);
        }
        // Other keys of the same new bucket may still be in `old`, beyond the frontier.
        let next = self.new.index(hash) + 1;
        let new_end = (next < self.new.count).then(|| FINE.start(next, self.new.count));
        let frontier = old_end(self.moved);
        match (new_end, frontier) {
            (Some(end), Some(frontier)) => Some(end.min(frontier)),
            (end, frontier) => end.or(frontier),
        }
    }

    /// Starts a resize, unless one is in progress. Two at a time would need a second frontier, and
    /// the steps that writes perform finish one long before the next is due.
    pub(super) fn begin(&mut self, count: usize) {
        if !self.is_moving() && count != self.old.count {
            self.new = Segments { pieces: Vec::new(), count, present: 0 };
            self.new.pieces.reserve_exact(count.div_ceil(SEGMENT));
            self.moved = 0;
        }
    }

    /// The last bucket of `new` that keys of bucket `index` of `old` belong to.
    fn last_target(&self, index: usize) -> usize {
        self.new.index(match index + 1 {
            next if next < self.old.count => hash_at(FINE.start(next, self.old.count)) - 1,
            _ => u64::MAX,
        })
    }

    /// Moves one bucket's entries to `new`. Returns the numbers of tails freed and added.
    pub(super) fn move_bucket(&mut self, hasher: &KeyHasher) -> (u32, u32) {
        if !self.is_moving() {
            return (0, 0);
        }
        let last_target = self.last_target(self.moved);
        let Big { old, new, moved } = self;
        if *moved + 1 < old.count {
            old.at(*moved + 1).prefetch_all();
        }
        // Allocate every bucket of `new` that a lookup can reach after this step.
        new.reach(last_target);
        let mut added = 0;
        let freed = old.at_mut(*moved).drain(|_, entry| {
            let hash = hasher.hash(entry.view().key());
            let index = new.index(hash);
            let word = Word::new(entry, FINE.tag(hash));
            added += u32::from(new.at_mut(index).push(word).1);
        });
        *moved += 1;
        old.leave(*moved);
        if *moved == old.count {
            *old = std::mem::take(new);
            *moved = 0;
        }
        (u32::try_from(freed).expect("a chain is short"), added)
    }

    /// Takes the buckets as one array, if no resize is in progress and they fit one segment.
    pub(super) fn take_small(&mut self) -> Option<Box<[Bucket]>> {
        let shrunk = !self.is_moving() && self.old.count <= SEGMENT;
        if shrunk { self.old.pieces.pop() } else { None }
    }

    /// Calls `each` for every bucket that may hold entries.
    pub(super) fn each_bucket(&self, mut each: impl FnMut(&Bucket)) {
        let moved = if self.is_moving() { self.moved } else { 0 };
        (moved..self.old.count).for_each(|index| each(self.old.at(index)));
        self.new.pieces.iter().flat_map(|piece| piece.iter()).for_each(each);
    }
}
