//! Replication IDs (`replid` and `replid2`), on which partial resync depends.
//!
//! A replication ID and an offset identify a dataset. A promoted replica generates a new ID and
//! keeps the old one as its second ID. The other replicas of the old primary have the same bytes up
//! to the offset at which the ID changed, so they can do a partial resync.

use crate::base::{ReplId, Rng};

/// Whether an offset from a peer or a file is valid. Offsets are signed on the wire, and this bound
/// also leaves so much room that an offset never overflows.
#[must_use]
pub fn is_offset(offset: &u64) -> bool {
    i64::try_from(*offset).is_ok()
}

/// A node's current and previous replication IDs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicationIds {
    pub id: ReplId,
    pub previous: Option<PreviousId>,
}

/// The previous replication ID (`replid2`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PreviousId {
    pub id: ReplId,
    /// The first byte that may differ from the stream with that ID (`second_repl_offset`).
    pub until: u64,
}

impl ReplicationIds {
    /// A random replication ID that no other node has.
    #[must_use]
    pub fn fresh(rng: &mut Rng) -> ReplicationIds {
        ReplicationIds { id: ReplId::random(rng), previous: None }
    }

    /// The primary's replication ID, as adopted after a full sync.
    #[must_use]
    pub fn of_primary(id: ReplId) -> ReplicationIds {
        ReplicationIds { id, previous: None }
    }

    /// Switches to a new ID from the byte after `offset`, because this replica or its primary was
    /// promoted.
    pub fn shift(&mut self, id: ReplId, offset: u64) {
        self.previous = Some(PreviousId { id: self.id, until: offset + 1 });
        self.id = id;
    }

    /// Like [`ReplicationIds::shift`], but if nothing was written under the current ID, the second
    /// ID is kept. That is the one that replicas know.
    pub fn shift_or_rename(&mut self, id: ReplId, offset: u64) {
        match self.previous {
            Some(second) if second.until == offset + 1 => self.id = id,
            _ => self.shift(id, offset),
        }
    }

    /// Whether a replica that has the stream `asked` up to the byte before `next` has the same
    /// bytes as this node.
    #[must_use]
    pub fn shares(&self, asked: ReplId, next: u64) -> bool {
        let as_second = |second: PreviousId| asked == second.id && next <= second.until;
        asked == self.id || self.previous.is_some_and(as_second)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn previous_id_is_valid_up_to_the_offset_of_the_change() {
        let mut rng = Rng::from_seed(1);
        let mut identity = ReplicationIds::fresh(&mut rng);
        let (old, new) = (identity.id, ReplId::random(&mut rng));
        assert!(identity.shares(old, 1000));
        identity.shift(new, 50);
        assert!(identity.shares(new, 1000));
        assert!(identity.shares(old, 51));
        assert!(!identity.shares(old, 52));
        let third = ReplId::random(&mut rng);
        identity.shift(third, 60);
        assert!(!identity.shares(old, 1), "only one previous ID is kept");
        assert!(identity.shares(new, 61));
    }
}
