//! Cursors for a defragmentation that resumes inside nested parts.

use super::Defrag;

/// Defragments `count` parts in order from `cursor` on, until the budget is spent. Returns the
/// cursor to resume at, or zero at the end.
///
/// `part` gets an index and that part's own cursor, and returns the part's next cursor. The result
/// has the index above the low `bits` bits, which hold the part's cursor. A part whose cursor does
/// not fit counts as finished, so an absurdly large collection is defragmented only in part.
pub(super) fn each_part(
    cursor: u64,
    bits: u32,
    count: usize,
    defrag: &mut Defrag,
    mut part: impl FnMut(usize, u64, &mut Defrag) -> u64,
) -> u64 {
    let mask = (1 << bits) - 1;
    let count = (count as u64).min(u64::MAX >> bits);
    let mut index = cursor >> bits;
    let mut inner = cursor & mask;
    while index < count {
        inner = part(index as usize, inner, defrag);
        if (1..=mask).contains(&inner) {
            return index << bits | inner;
        }
        index += 1;
        inner = 0;
        if defrag.is_exhausted() && index < count {
            return index << bits;
        }
    }
    0
}

/// Helpers for the tests of the collections.
#[cfg(test)]
pub(super) mod testing {
    use proptest::prelude::*;

    use super::Defrag;
    use crate::types::Collection;

    /// A step that moves everything, for a property test to mix with other operations.
    #[derive(Clone, Copy, Debug)]
    pub struct Step {
        budget: usize,
        /// A cursor to use instead of the previous step's, as if the value had been replaced.
        stray: Option<u64>,
    }

    pub fn step() -> impl Strategy<Value = Step> {
        let stray = (any::<u64>(), 0..64_u32).prop_map(|(bits, shift)| bits >> shift);
        let budget = prop_oneof![0..60_usize, Just(usize::MAX)];
        (budget, prop::option::weighted(0.2, stray))
            .prop_map(|(budget, stray)| Step { budget, stray })
    }

    impl Step {
        pub fn run(self, cursor: &mut u64, step: impl FnOnce(u64, &mut Defrag) -> u64) {
            let mut defrag = Defrag::moving_everything(self.budget);
            *cursor = step(self.stray.unwrap_or(*cursor), &mut defrag);
        }

        pub fn run_on(self, cursor: &mut u64, value: &mut impl Collection) {
            let before = (value.heap_bytes(), value.encoding());
            self.run(cursor, |cursor, defrag| value.defragment(cursor, defrag));
            assert_eq!((value.heap_bytes(), value.encoding()), before);
        }
    }

    /// Asserts that short steps make as many moves as one long step, and at most 70 each. Returns
    /// the number of moves.
    pub fn assert_short_steps(value: &mut impl Collection) -> u64 {
        let (total, _) = pass(usize::MAX, |cursor, defrag| value.defragment(cursor, defrag));
        for budget in [0, 100] {
            let (moves, most) = pass(budget, |cursor, defrag| value.defragment(cursor, defrag));
            assert_eq!(moves, total, "a budget of {budget}");
            assert!(most <= 70, "{most} moves in one step");
        }
        total
    }

    /// The number of moves in a pass while a clone exists.
    pub fn moves_while_shared(value: &mut impl Collection) -> u64 {
        let _clone = value.clone();
        pass(50, |cursor, defrag| value.defragment(cursor, defrag)).0
    }

    /// Runs a whole pass that moves everything, in steps of `budget`. Returns the total number of
    /// moves, and the most in one step.
    pub fn pass(budget: usize, mut step: impl FnMut(u64, &mut Defrag) -> u64) -> (u64, u64) {
        let mut cursor = 0;
        let mut total = 0;
        let mut most = 0;
        loop {
            let mut defrag = Defrag::moving_everything(budget);
            let next = step(cursor, &mut defrag);
            total += defrag.hits;
            most = most.max(defrag.hits);
            if next == 0 {
                return (total, most);
            }
            assert!(next > cursor, "a step makes progress");
            cursor = next;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_parts_are_visited_once_whatever_the_budget() {
        for budget in [0, 1, 5, 100] {
            let mut seen = Vec::new();
            testing::pass(budget, |cursor, defrag| {
                each_part(cursor, 2, 5, defrag, |outer, cursor, defrag| {
                    each_part(cursor, 0, outer, defrag, |inner, _, defrag| {
                        defrag.spend(1);
                        seen.push(outer * 10 + inner);
                        0
                    })
                })
            });
            assert_eq!(seen, [10, 20, 21, 30, 31, 32, 40, 41, 42, 43], "{budget}");
        }
    }

    #[test]
    fn a_part_whose_cursor_does_not_fit_is_finished() {
        let step = |inner| each_part(0, 2, 2, &mut Defrag::new(0), |_, _, _| inner);
        assert_eq!([step(3), step(4), step(5)], [3, 4, 4]);
    }
}
