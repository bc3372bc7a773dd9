//! The strategy of SDIFF and ZDIFF for many small operands.
//!
//! Looking up each member of the first operand in all others costs O(members × operands). The small
//! operands are therefore merged into one temporary set. Each remaining operand has at least half
//! as many members as the first, so the cost is linear in the total number of members.

/// Up to this many small operands, looking members up in each is cheaper than merging them.
const SMALL_OPERANDS_MAX: usize = 4;

/// The length below which a subtracted operand is merged, or 0 if none is. `others` are the lengths
/// of the subtracted operands.
pub(super) fn merge_threshold(first: usize, others: impl Iterator<Item = usize>) -> usize {
    let threshold = first / 2;
    let small = others.filter(|len| (1..threshold).contains(len)).count();
    if small > SMALL_OPERANDS_MAX { threshold } else { 0 }
}
