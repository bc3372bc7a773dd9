//! Sets of databases, and sets of slots within databases.

use super::{Slot, SlotSet};

/// A set of database numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DatabaseSet([u64; 4]);

impl DatabaseSet {
    pub const EMPTY: DatabaseSet = DatabaseSet([0; 4]);
    pub const ALL: DatabaseSet = DatabaseSet([u64::MAX; 4]);

    #[inline]
    #[must_use]
    pub fn contains(&self, db: u8) -> bool {
        self.0[usize::from(db / 64)] >> (db % 64) & 1 == 1
    }

    pub fn insert(&mut self, db: u8) {
        self.0[usize::from(db / 64)] |= 1 << (db % 64);
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == DatabaseSet::EMPTY
    }

    pub fn iter(self) -> impl Iterator<Item = u8> {
        (0..=u8::MAX).filter(move |db| self.contains(*db))
    }

    /// The slot whose owner has a key of `slot`, if these are the whole databases.
    #[inline]
    #[must_use]
    pub fn routing_slot(&self, db: u8, slot: Slot) -> Slot {
        if self.contains(db) { Slot::HOME } else { slot }
    }
}

impl FromIterator<u8> for DatabaseSet {
    fn from_iter<I: IntoIterator<Item = u8>>(numbers: I) -> DatabaseSet {
        let mut set = DatabaseSet::EMPTY;
        numbers.into_iter().for_each(|db| set.insert(db));
        set
    }
}

/// The keys that a migration or a move of a database concerns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Places {
    /// The routing slots.
    pub slots: SlotSet,
    /// The databases that are a part of [`Slot::HOME`].
    pub whole: DatabaseSet,
    pub databases: DatabaseSet,
}

impl Places {
    /// Routing slots in every database.
    #[must_use]
    pub fn of_slots(slots: SlotSet, whole: DatabaseSet) -> Places {
        Places { slots, whole, databases: DatabaseSet::ALL }
    }

    /// The keys of one database that hash to these slots.
    #[must_use]
    pub fn in_database(db: u8, slots: SlotSet) -> Places {
        Places { slots, whole: DatabaseSet::EMPTY, databases: DatabaseSet::from_iter([db]) }
    }

    /// Whether the set has the keys of a database that hash to `slot`.
    #[inline]
    #[must_use]
    pub fn contains(&self, db: u8, slot: Slot) -> bool {
        self.databases.contains(db) && self.slots.contains(self.whole.routing_slot(db, slot))
    }

    /// The same selection, with other routing slots.
    #[must_use]
    pub fn with_slots(&self, slots: SlotSet) -> Places {
        Places { slots, ..*self }
    }
}

impl From<SlotSet> for Places {
    fn from(slots: SlotSet) -> Places {
        Places::of_slots(slots, DatabaseSet::EMPTY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_database_is_a_part_of_the_home_slot_only() {
        let (other, whole) = (Slot::of(b"key"), DatabaseSet::from_iter([3, 255]));
        let home = Places::of_slots(Slot::HOME.into(), whole);
        let rest = home.with_slots(other.into());
        for db in [3, 255] {
            assert!(home.contains(db, other) && !rest.contains(db, other));
        }
        assert!(!home.contains(2, other) && rest.contains(2, other));
        let moved = Places::in_database(3, other.into());
        assert!(moved.contains(3, other) && !moved.contains(2, other));
        assert_eq!(Vec::from_iter(whole.iter()), [3, 255]);
    }
}
