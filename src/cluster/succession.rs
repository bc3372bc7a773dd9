//! Whether a node's data entitles it to lead its shard.
//!
//! Elections, planned failovers, restarted primaries and the autopilot all ask [`may_lead`]. An
//! operator's FORCE or TAKEOVER does not, and with `min-replicas-to-ack` the shard votes decide as
//! well.
//!
//! Two offsets can be compared only within one replication history, so every rule checks the
//! history first.

use serde::{Deserialize, Serialize};

use crate::base::ReplId;

/// The most replication IDs that a [`Lineage`] or a [`Floor`] has.
pub const REPLIDS_MAX: usize = 16;

/// A point in a replication history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub replid: ReplId,
    pub offset: u64,
}

/// The least data with which a replica may replace a primary. That primary announces it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Floor {
    pub offset: u64,
    /// The histories that have the primary's writes up to `offset`. The first identifies the floor.
    pub replids: Vec<ReplId>,
}

impl Floor {
    /// Whether both are floors of one history, so that the higher offset is the later one.
    #[must_use]
    pub fn is_comparable_to(&self, other: &Floor) -> bool {
        self.replids.first() == other.replids.first()
    }

    fn check(&self, data: Data) -> Result<(), Objection> {
        if data.replid.is_some_and(|replid| !self.replids.contains(&replid)) {
            return Err(Objection::OtherHistory);
        }
        if data.offset < self.offset { Err(Objection::LacksWrites) } else { Ok(()) }
    }
}

/// What is known about a node's data.
#[derive(Clone, Copy, Debug, Default)]
pub struct Data {
    /// `None` if the node does not report it, as Redis and Valkey do not.
    pub replid: Option<ReplId>,
    pub offset: u64,
    /// The data is older than `cluster-replica-validity-factor` allows. Only the node knows that.
    pub is_too_old: bool,
}

/// The ways in which a node can become or stay primary.
#[derive(Clone, Copy, Debug)]
pub enum Occasion<'a> {
    /// The primary has paused its writes at `final_offset`. `is_linked` says that the replica has
    /// synced with that primary, and still has the link.
    PlannedFailover { final_offset: u64, is_linked: bool },
    /// The primary has failed or shut down, and this is its latest floor. An election or the
    /// autopilot replaces it.
    Failure(Option<&'a Floor>),
    /// The primary has restarted with data, and stays unless a replica is known to reach this
    /// floor.
    Restart(&'a Floor),
}

/// Why a node's data may not lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Objection {
    #[error("its data is not known to be of the primary's replication history")]
    OtherHistory,
    #[error("it lacks writes of the primary")]
    LacksWrites,
    #[error("its data is older than cluster-replica-validity-factor allows")]
    TooOld,
}

/// Decides whether a node with this data may be its shard's primary.
///
/// # Errors
/// The reason why it may not.
pub fn may_lead(data: Data, occasion: Occasion<'_>) -> Result<(), Objection> {
    match occasion {
        Occasion::PlannedFailover { is_linked: false, .. } => Err(Objection::OtherHistory),
        Occasion::PlannedFailover { final_offset, .. } => {
            Floor { offset: final_offset, replids: Vec::from_iter(data.replid) }.check(data)
        }
        Occasion::Failure(floor) => {
            floor.map_or(Ok(()), |floor| floor.check(data))?;
            if data.is_too_old { Err(Objection::TooOld) } else { Ok(()) }
        }
        Occasion::Restart(_) if data.replid.is_none() => Err(Objection::OtherHistory),
        Occasion::Restart(floor) => floor.check(data),
    }
}

/// The latest replication IDs that a node's dataset has had, oldest first.
///
/// A promotion, a restart and a full sync each change the ID, but not the node's data file. So a
/// replica that is ahead of the file may have any later ID of this list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lineage(Vec<ReplId>);

impl Lineage {
    #[must_use]
    pub fn of(replids: impl IntoIterator<Item = ReplId>) -> Lineage {
        let mut lineage = Lineage::default();
        replids.into_iter().for_each(|replid| lineage.continue_with(replid));
        lineage
    }

    #[must_use]
    pub fn replids(&self) -> &[ReplId] {
        &self.0
    }

    /// Records the dataset's ID, and the ID from which that has forked. Returns whether it is new.
    pub fn record(&mut self, replid: ReplId, previous: Option<ReplId>) -> bool {
        let is_new = self.0.last() != Some(&replid);
        if is_new {
            previous.into_iter().chain([replid]).for_each(|replid| self.continue_with(replid));
        }
        is_new
    }

    /// A dataset that returns to an earlier ID has abandoned the later ones.
    fn continue_with(&mut self, replid: ReplId) {
        self.0.truncate(self.0.iter().position(|it| *it == replid).unwrap_or(usize::MAX));
        self.0.push(replid);
        self.0.drain(..self.0.len().saturating_sub(REPLIDS_MAX));
    }

    /// The floor that a replica reaches if it has more of the history of this node's data file.
    #[must_use]
    pub fn floor_above(&self, file: Position) -> Floor {
        let later = self.0.iter().copied().skip_while(|it| *it != file.replid).skip(1);
        let replids = [file.replid].into_iter().chain(later).collect();
        Floor { offset: file.offset.saturating_add(1), replids }
    }
}

#[cfg(test)]
mod tests {
    use super::Objection::{LacksWrites, OtherHistory, TooOld};
    use super::*;
    use crate::base::Rng;

    fn replid(number: u64) -> ReplId {
        ReplId::random(&mut Rng::from_seed(number))
    }

    fn data(history: Option<u64>, offset: u64) -> Data {
        Data { replid: history.map(replid), offset, is_too_old: false }
    }

    #[test]
    fn planned_failover_needs_a_link_and_the_final_offset() {
        let judge = |offset, is_linked| {
            may_lead(data(None, offset), Occasion::PlannedFailover { final_offset: 10, is_linked })
        };
        assert_eq!([judge(10, true), judge(9, true)], [Ok(()), Err(LacksWrites)]);
        assert_eq!(judge(1000, false), Err(OtherHistory));
    }

    #[test]
    fn failure_needs_the_floor_and_data_that_is_not_too_old() {
        let floor = Floor { offset: 10, replids: vec![replid(1), replid(2)] };
        let judge = |data| may_lead(data, Occasion::Failure(Some(&floor)));
        for history in [Some(1), Some(2), None] {
            assert_eq!(judge(data(history, 10)), Ok(()));
            assert_eq!(judge(data(history, 9)), Err(LacksWrites));
        }
        assert_eq!(judge(data(Some(3), 1000)), Err(OtherHistory));
        assert_eq!(judge(Data { is_too_old: true, ..data(Some(1), 10) }), Err(TooOld));
        assert_eq!(may_lead(data(Some(3), 0), Occasion::Failure(None)), Ok(()));
    }

    #[test]
    fn restarted_primary_yields_only_to_more_of_the_history_of_its_file() {
        let lineage = Lineage::of([1, 2, 3].map(replid));
        let yields = |file, data| {
            let floor = lineage.floor_above(Position { replid: replid(file), offset: 10 });
            may_lead(data, Occasion::Restart(&floor)).is_ok()
        };
        assert!(yields(2, data(Some(2), 11)) && yields(2, data(Some(3), 11)));
        assert!(!yields(2, data(Some(2), 10)));
        assert!([Some(1), Some(4), None].into_iter().all(|it| !yields(2, data(it, 11))));
        assert!(!yields(4, data(Some(3), 11)), "the file is from elsewhere");
        assert!(yields(4, data(Some(4), 11)));
    }

    #[test]
    fn lineage_is_bounded_and_forgets_abandoned_histories() {
        let mut lineage = Lineage::of([1, 2, 3].map(replid));
        assert!(!lineage.record(replid(3), Some(replid(2))));
        assert!(lineage.record(replid(4), Some(replid(1))));
        assert_eq!(lineage, Lineage::of([1, 4].map(replid)));
        let long = Lineage::of((0..=REPLIDS_MAX as u64).map(replid));
        assert_eq!((long.replids().len(), long.replids()[0]), (REPLIDS_MAX, replid(1)));
    }
}
