//! Cluster epochs: `currentEpoch` and `configEpoch`, as distinct types so that they cannot be
//! confused.

use std::fmt;

use super::Millis;

/// The highest epoch that an operator may set. Epochs and terms count elections, so no cluster gets
/// this far by itself.
pub const EPOCH_PLAUSIBLE: u64 = 1 << 48;

/// The highest epoch or term that a node accepts from a peer at `now`. `at_start` is the value that
/// the node loaded from its file.
///
/// The ceiling rises by one each millisecond and does not depend on earlier messages. So no
/// sequence of messages exhausts the numbers, the successor of an accepted number is accepted a
/// moment later, and a new node accepts the same numbers as the other nodes.
#[must_use]
pub fn ceiling(at_start: u64, now: Millis) -> u64 {
    let growth = now.0.saturating_add(1 << 20);
    let usual = EPOCH_PLAUSIBLE.saturating_add(growth);
    if at_start > usual { at_start.saturating_add(growth) } else { usual }
}

/// The cluster-wide logical clock (`currentEpoch` on the wire): the highest epoch a node has seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Epoch(pub u64);

/// The version of one primary's slot claims (`configEpoch` on the wire).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConfigEpoch(pub u64);

impl Epoch {
    /// The epoch after this one.
    #[must_use]
    pub fn next(self) -> Epoch {
        Epoch(self.0.saturating_add(1))
    }
}

impl From<Epoch> for ConfigEpoch {
    /// A claim made in an epoch is versioned by that epoch.
    fn from(epoch: Epoch) -> ConfigEpoch {
        ConfigEpoch(epoch.0)
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for ConfigEpoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
