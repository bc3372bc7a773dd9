//! The cursor of a gateway's SCAN, which every gateway can continue, and its two forms as a number.
//!
//! | form | from the high bits to the low ones | below |
//! |---|---|---|
//! | wide | slot, tag of the process, 27 bits of position | 2^53 |
//! | compact | up to 13 bits of position in reverse order, slot, tag | 2^39 |
//!
//! A gateway always sends the wide form to a primary. Its client gets the compact one if the
//! position fits, and if every node can read it.
//!
//! A wide cursor is below 2^39 only in slot 0. It then differs from a compact one in its low 11
//! bits, which are zero in a round position but not in a tag.

use crate::base::{Release, Slot};
use crate::cluster::ClusterView;
use crate::commands::scan::{PROCESS_BITS, reversed};
use crate::keyspace::POSITION_BITS;

const HASH_BITS: u32 = 27;
const SLOT_BITS: u32 = Slot::COUNT.ilog2();
const COMPACT_END: u64 = 1 << (PROCESS_BITS + HASH_BITS);
/// A gateway adds this to a wide cursor if the reply's cursor may be compact. Release 0.7.0
/// ignores it.
const COMPACT_WANTED: u64 = 1 << (SLOT_BITS + PROCESS_BITS + HASH_BITS);

/// The forms that a client's cursor can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forms {
    /// Release 0.7.0 knows no other. It takes a compact cursor for one of another process in slot
    /// 0, so the scan starts again.
    Wide,
    Both,
}

impl Forms {
    /// The forms that every node can read.
    #[must_use]
    pub fn of(view: &ClusterView) -> Forms {
        if view.oldest_release > Release::V0_7 { Forms::Both } else { Forms::Wide }
    }

    /// The forms that a gateway accepts in the reply to this cursor.
    #[must_use]
    pub fn wanted_by(forwarded: u64) -> Forms {
        if forwarded & COMPACT_WANTED == 0 { Forms::Wide } else { Forms::Both }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor {
    pub slot: Slot,
    /// The process that issued the cursor. Any other process scans the slot from its start.
    pub process: u64,
    /// The high bits of the lowest hash that is still to be returned.
    hash: u64,
}

impl Cursor {
    /// The cursor of a round position.
    #[must_use]
    pub fn new(slot: Slot, position: u64, process: u64) -> Cursor {
        Cursor { slot, process, hash: position >> (POSITION_BITS - HASH_BITS) }
    }

    /// The wide cursor at which the scan of a slot begins.
    #[must_use]
    pub fn start_of(slot: Slot) -> u64 {
        Cursor::new(slot, 0, 0).wide()
    }

    /// Reads the wide form.
    #[must_use]
    pub fn from_number(number: u64) -> Cursor {
        Cursor {
            slot: slot_in(number >> (PROCESS_BITS + HASH_BITS)),
            process: (number >> HASH_BITS) % (1 << PROCESS_BITS),
            hash: number % (1 << HASH_BITS),
        }
    }

    /// Reads a client's cursor.
    #[must_use]
    pub fn read(number: u64, forms: Forms) -> Cursor {
        if forms == Forms::Wide || !is_compact(number) {
            return Cursor::from_number(number);
        }
        Cursor {
            slot: slot_in(number >> PROCESS_BITS),
            process: number % (1 << PROCESS_BITS),
            hash: reversed(number >> (SLOT_BITS + PROCESS_BITS), HASH_BITS),
        }
    }

    /// The number that a client gets.
    #[must_use]
    pub fn write(self, forms: Forms) -> u64 {
        let place = reversed(self.hash, HASH_BITS) << SLOT_BITS | u64::from(self.slot.number());
        let compact = place << PROCESS_BITS | self.process;
        if forms == Forms::Both && is_compact(compact) { compact } else { self.wide() }
    }

    /// The number that a gateway sends to a primary, to get a cursor in one of these forms.
    #[must_use]
    pub fn forwarded(self, forms: Forms) -> u64 {
        self.wide() | if forms == Forms::Both { COMPACT_WANTED } else { 0 }
    }

    /// The position from which this process continues.
    #[must_use]
    pub fn position_for(self, process: u64) -> u64 {
        if self.process == process { self.hash << (POSITION_BITS - HASH_BITS) } else { 0 }
    }

    /// Whether a part of its slot has been scanned.
    #[must_use]
    pub fn is_within_slot(self) -> bool {
        self.hash > 0
    }

    fn wide(self) -> u64 {
        (u64::from(self.slot.number()) << PROCESS_BITS | self.process) << HASH_BITS | self.hash
    }
}

fn is_compact(number: u64) -> bool {
    number < COMPACT_END && number.trailing_zeros() < PROCESS_BITS - 1
}

fn slot_in(number: u64) -> Slot {
    Slot::new((number % Slot::COUNT as u64) as u16).expect("it is below the number of slots")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A cursor whose position has so many significant bits.
    fn cursor(slot: u16, bits: u32, process: u64) -> Cursor {
        let position = ((1 << bits) - 1) << (POSITION_BITS - bits);
        Cursor::new(Slot::new(slot).unwrap(), position, process)
    }

    #[test]
    fn cursor_is_compact_while_its_position_has_few_bits() {
        let size = |bits| cursor(16383, bits, 4095).write(Forms::Both).ilog2() + 1;
        assert_eq!([0, 5, 6, 13, 14].map(size), [26, 31, 32, 39, 53]);
    }

    #[test]
    fn gateway_reads_each_form_that_it_or_an_older_one_has_written() {
        for (slot, process) in [(0, 1), (0, 2049), (1, 1024), (16383, 4095), (0, 2048), (9, 0)] {
            for cursor in (0..=16).map(|bits| cursor(slot, bits, process)) {
                for forms in [Forms::Wide, Forms::Both] {
                    assert_eq!(Cursor::read(cursor.write(forms), Forms::Both), cursor);
                    assert_eq!(Cursor::from_number(cursor.forwarded(forms)), cursor);
                    assert_eq!(Forms::wanted_by(cursor.forwarded(forms)), forms);
                }
            }
        }
    }

    #[test]
    fn compact_cursor_starts_the_scan_again_where_only_the_wide_form_is_known() {
        let restarted = Cursor::read(cursor(9000, 13, 7).write(Forms::Both), Forms::Wide);
        assert_eq!((restarted.slot.number(), restarted.position_for(7)), (0, 0));
        // Release 0.7.0 does not round positions.
        let old = cursor(0, HASH_BITS, 7);
        assert_eq!(Cursor::read(old.write(Forms::Wide), Forms::Wide), old);
    }
}
