//! The context of a defragmentation step: its work budget and its counters.
//!
//! The owner of an allocation offers it to a [`Defrag`], which moves it if that helps to empty a
//! sparse slab. The contents never change. The operations are in `blocks/relocate.rs`:
//!
//! | allocation | operation |
//! |---|---|
//! | `Box<T>`, `Box<[T]>` | [`Defrag::boxed`], [`Defrag::boxed_slice`] |
//! | `Vec<T>`, `VecDeque<T>` | [`Defrag::vec`], [`Defrag::deque`] |
//! | `Arc<T>` without other holders | [`Defrag::arc`] |
//! | a block from `blocks::take` | [`Defrag::block`] |
//! | memory from `std::alloc::alloc` | [`Defrag::allocation`] |
//!
//! Each operation handles one allocation, not those that its contents own, and charges the budget.
//! It still works when the budget is spent: the caller tests [`Defrag::is_exhausted`] wherever it
//! can resume.

/// The bytes that can be copied for one unit of work.
const BYTES_PER_UNIT: usize = 256;

/// The state of one defragmentation step. A unit of work is about one cache miss.
#[derive(Debug)]
pub struct Defrag {
    budget: usize,
    moves_everything: bool,
    /// Allocations that were moved or compacted.
    pub hits: u64,
    /// Allocations that were examined and left in place.
    pub misses: u64,
}

impl Defrag {
    /// A step that may do `budget` units of work.
    #[must_use]
    pub fn new(budget: usize) -> Defrag {
        Defrag { budget, moves_everything: false, hits: 0, misses: 0 }
    }

    /// A step that moves every allocation that it is offered, for tests.
    #[must_use]
    pub fn moving_everything(budget: usize) -> Defrag {
        Defrag { moves_everything: true, ..Defrag::new(budget) }
    }

    #[must_use]
    pub fn moves_everything(&self) -> bool {
        self.moves_everything
    }

    /// Whether the step should end at the next point where it can resume.
    #[inline]
    #[must_use]
    pub fn is_exhausted(&self) -> bool {
        self.budget == 0
    }

    /// Charges work that the operations do not see, such as a visit to a node.
    #[inline]
    pub fn spend(&mut self, units: usize) {
        self.budget = self.budget.saturating_sub(units);
    }

    /// Records a hit: `bytes` were copied to a better place, or into a smaller allocation.
    #[inline]
    pub fn record_hit(&mut self, bytes: usize) {
        self.hits += 1;
        self.spend(4 + bytes / BYTES_PER_UNIT);
    }

    /// Records a miss: an allocation stays where it is.
    #[inline]
    pub fn record_miss(&mut self) {
        self.misses += 1;
        self.spend(1);
    }
}
