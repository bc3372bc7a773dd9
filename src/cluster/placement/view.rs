//! The placement as the data plane sees it, with this node's part in the open move.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Declaration, Obstacle, Placement};
use crate::base::{DatabaseSet, Slot};

/// A part of the cluster view.
#[derive(Clone, Debug, Default)]
pub struct PlacementView {
    pub chosen: Arc<Placement>,
    /// The databases that the home shard serves.
    pub whole: DatabaseSet,
    /// The whole databases, and the moving one. All others are plainly spread.
    pub special: DatabaseSet,
    /// See [`Placement::moved`].
    pub moved: DatabaseSet,
    /// The database whose commands wait, because its move may have been committed.
    pub held: Option<u8>,
    /// This node accepts the keys of the open move.
    pub is_target: bool,
    /// The client IDs of the connections that bring those keys.
    pub importers: Vec<u64>,
    /// A request that needs its database whole gathers it.
    pub gathers: bool,
    /// The reasons for which this node has lately failed to gather databases.
    pub obstacles: BTreeMap<u8, Obstacle>,
}

/// What happens to a request that needs a spread database to be whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Gathering {
    /// The request waits for a move.
    Waits,
    Refused(Obstacle),
    /// The cluster is no cache under the autopilot.
    Off,
}

impl PlacementView {
    #[must_use]
    pub fn of(chosen: Arc<Placement>) -> PlacementView {
        let whole = chosen.whole();
        let special = whole.iter().chain(chosen.moving()).collect();
        PlacementView { moved: chosen.moved(), chosen, whole, special, ..PlacementView::default() }
    }

    /// The slot whose owner has a key of `slot`.
    #[inline]
    #[must_use]
    pub fn routing_slot(&self, db: u8, slot: Slot) -> Slot {
        self.whole.routing_slot(db, slot)
    }

    /// Whether a request may use any keys of the database together. That ends when a move opens,
    /// because a write across slots could not be divided among its targets.
    #[inline]
    #[must_use]
    pub fn is_undivided(&self, db: u8) -> bool {
        self.whole.contains(db) && !self.is_moving(db)
    }

    #[inline]
    #[must_use]
    pub fn is_moving(&self, db: u8) -> bool {
        self.chosen.moving() == Some(db)
    }

    /// Whether each key has the same owner in both databases, and keeps it for now.
    #[must_use]
    pub fn are_alike(&self, one: u8, other: u8) -> bool {
        let is_settled = !self.is_moving(one) && !self.is_moving(other);
        one == other || (is_settled && self.whole.contains(one) == self.whole.contains(other))
    }

    #[must_use]
    pub fn gathering(&self, db: u8) -> Gathering {
        let declaration = self.chosen.databases.get(&db).and_then(|record| record.declaration);
        let obstacle = match (&self.chosen.open, declaration) {
            (Some(open), _) if open.db == db && open.gathers => None,
            (Some(open), _) if open.db == db => Some(Obstacle::Declared),
            _ if self.whole.contains(db) => None,
            (_, Some(Declaration::Operator)) => Some(Obstacle::Declared),
            (_, Some(Declaration::TooLarge)) => Some(Obstacle::TooLarge),
            (_, None) => self.obstacles.get(&db).cloned(),
        };
        match obstacle {
            _ if !self.gathers => Gathering::Off,
            Some(obstacle) => Gathering::Refused(obstacle),
            None => Gathering::Waits,
        }
    }
}
