//! The order in which XREADGROUP CLAIM takes a group's pending entries: released entries in the
//! order of their release, then the others by delivery time.

use super::StreamId;
use super::extended::Token;
use super::group::{RELEASED, Slot};
use crate::types::Defrag;
use crate::types::resume::each_part;
use crate::types::sorted::SortedMap;

/// Approximate size of an entry in either index.
const ENTRY_BYTES: usize = 48;

/// Indexes of a group's pending entries. A group has them from its first XNACK or CLAIM on.
#[derive(Clone, Debug, Default)]
pub(super) struct ClaimOrder {
    /// The last sequence number that was given to a release or a delivery.
    sequence: u64,
    /// Released entries by sequence number.
    released: SortedMap<u64, StreamId>,
    /// Makes `any_extended` true while there are released entries.
    token: Option<Token>,
    /// Owned entries by delivery time and tie-breaker. Built by the first CLAIM.
    delivered: Option<SortedMap<(u64, u32, StreamId), ()>>,
}

impl ClaimOrder {
    pub(super) fn next_sequence(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }

    /// Builds the index by delivery time, unless it exists. O(n log n).
    pub(super) fn index_deliveries(&mut self, pending: &SortedMap<StreamId, Slot>) {
        self.delivered.get_or_insert_with(|| {
            let mut index = SortedMap::default();
            for (&id, slot) in pending.iter().filter(|(_, slot)| slot.consumer != RELEASED) {
                index.insert((slot.stamp, slot.tie_breaker, id), ());
            }
            index
        });
    }

    pub(super) fn insert(&mut self, id: StreamId, slot: Slot) {
        if slot.consumer == RELEASED {
            self.released.insert(slot.stamp, id);
            self.token.get_or_insert_default();
        } else if let Some(delivered) = &mut self.delivered {
            delivered.insert((slot.stamp, slot.tie_breaker, id), ());
        }
    }

    pub(super) fn remove(&mut self, id: StreamId, slot: Slot) {
        if slot.consumer == RELEASED {
            self.released.remove(&slot.stamp);
            if self.released.len() == 0 {
                self.token = None;
            }
        } else if let Some(delivered) = &mut self.delivered {
            delivered.remove(&(slot.stamp, slot.tie_breaker, id));
        }
    }

    pub(super) fn released(&self) -> impl Iterator<Item = StreamId> {
        self.released.iter().map(|(_, &id)| id)
    }

    pub(super) fn released_len(&self) -> usize {
        self.released.len()
    }

    /// Owned entries, longest idle first; none before [`ClaimOrder::index_deliveries`].
    pub(super) fn delivered(&self) -> impl Iterator<Item = StreamId> {
        self.delivered.iter().flat_map(SortedMap::iter).map(|(&(_, _, id), ())| id)
    }

    pub(super) fn heap_bytes(&self) -> usize {
        let entries = self.released.len() + self.delivered.as_ref().map_or(0, SortedMap::len);
        size_of::<ClaimOrder>() + entries * ENTRY_BYTES
    }

    /// A step of defragmentation, with a cursor below 2^24.
    pub(super) fn defragment(&mut self, cursor: u64, defrag: &mut Defrag) -> u64 {
        each_part(cursor, 23, 2, defrag, |part, cursor, defrag| match part {
            0 => self.released.defragment(cursor, defrag),
            _ => self.delivered.as_mut().map_or(0, |index| index.defragment(cursor, defrag)),
        })
    }

    /// Asserts that the indexes hold exactly the group's pending entries.
    pub(super) fn check(&self, pending: &SortedMap<StreamId, Slot>) {
        assert_eq!(self.token.is_some(), self.released.len() > 0);
        for (id, slot) in pending.iter() {
            if slot.consumer == RELEASED {
                assert_eq!(self.released.get(&slot.stamp), Some(id));
            } else if let Some(delivered) = &self.delivered {
                assert!(delivered.get(&(slot.stamp, slot.tie_breaker, *id)).is_some());
                assert_eq!(delivered.len() + self.released.len(), pending.len());
            }
        }
    }
}
