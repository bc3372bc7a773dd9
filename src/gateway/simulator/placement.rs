//! The model of a database that is gathered and spread, and the checkers of the requests that wait
//! for a gathering or are repeated after one.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::checker::Operation;
use crate::base::NodeId;
use crate::cluster::placement::{Cause, Failure, Gathering, Move, Placement, PlacementView};

/// A command that needs its two keys on one shard.
pub const ACROSS: &str = "RPOPLPUSH";
/// A script whose first call has an undeclared key.
pub const UNDECLARED: &str = "return redis.call('GETDEL', 'undeclared')";

/// The true placement of database 0.
#[derive(Default)]
pub struct Database {
    placement: Placement,
    /// The open move has copied the keys, so no node serves them.
    pub is_held: bool,
    /// A request has asked for a gathering.
    pub is_wanted: bool,
}

impl Database {
    pub fn view(&self) -> PlacementView {
        let gathers = self.placement.version > 0;
        PlacementView { gathers, ..PlacementView::of(Arc::new(self.placement.clone())) }
    }

    /// Lets requests gather the database.
    pub fn allow_gathering(&mut self) {
        self.placement.version = 1;
    }

    pub fn is_whole(&self) -> bool {
        self.placement.is_whole(0)
    }

    pub fn is_moving(&self) -> bool {
        self.placement.open.is_some()
    }

    pub fn is_undivided(&self) -> bool {
        self.is_whole() && !self.is_moving()
    }

    pub fn is_being_spread(&self) -> bool {
        self.view().gathering(0) != Gathering::Waits
    }

    /// Takes the next step of a move. Returns whether that has been its commit.
    pub fn advance(&mut self, aborts: bool) -> bool {
        if !self.is_moving() {
            let (primaries, acceptors) = Default::default();
            self.placement = self.placement.opening(Move {
                db: 0,
                gathers: !self.is_whole(),
                // As if `place auto` had followed each spreading.
                is_declared: false,
                cause: Cause::default(),
                home: NodeId::default(),
                primaries,
                slot_map: 0,
                acceptors,
            });
        } else if std::mem::replace(&mut self.is_held, !aborts) || aborts {
            self.is_held = false;
            self.placement =
                self.placement.ending(if aborts { Err(Failure::Copy) } else { Ok(()) });
            self.is_wanted &= !self.is_whole();
            return !aborts;
        }
        false
    }
}

#[derive(Debug, Default)]
pub struct Holds {
    /// The first operation of each request that needs a whole database.
    pub across: BTreeSet<Operation>,
    /// The clients whose request waits for a gathering.
    pub waiting: BTreeSet<usize>,
    /// The clients that have hung up during that wait.
    pub departed: BTreeSet<usize>,
    /// The scripts that a node has refused until the gathering.
    pub refused: BTreeSet<Operation>,
    pub tally: HoldTally,
}

/// The counts that show which cases the runs have covered.
#[derive(Clone, Copy, Debug, Default)]
pub struct HoldTally {
    pub held: usize,
    pub repeated: usize,
    pub overtaken: usize,
    pub departed: usize,
}

impl std::ops::AddAssign for HoldTally {
    fn add_assign(&mut self, other: HoldTally) {
        self.held += other.held;
        self.repeated += other.repeated;
        self.overtaken += other.overtaken;
        self.departed += other.departed;
    }
}

impl Holds {
    /// Checks a write that runs now. `effects` are the earlier ones.
    pub fn on_run(&mut self, operation: Operation, effects: &BTreeSet<Operation>) {
        let client = operation.client;
        assert!(
            !self.departed.contains(&client),
            "{operation:?} has run after its client has left"
        );
        if self.refused.contains(&operation) {
            let is_overtaken =
                effects.range(operation..).any(|it| it.client == client && *it != operation);
            assert!(!is_overtaken, "{operation:?} is repeated behind a later write");
            self.tally.repeated += 1;
        }
    }
}
