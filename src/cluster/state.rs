//! The cluster state (`cluster_state`): whether this node may serve requests.
//!
//! The cluster is down for this node just after startup, while slots are uncovered (if full
//! coverage is required), and while it reaches only a minority of the primaries with slots. A
//! primary also stays down briefly after it rejoins the majority: it may have been replaced
//! meanwhile, and must learn of that before it serves.

use std::fmt;

use tracing::info;

use super::flags::NodeFlags;
use super::machine::Machine;
use crate::base::{Millis, Slot};

/// How long a primary stays down after it started: others may have taken over while it was away.
const START_DELAY: Millis = Millis(2000);
/// Bounds of the delay before a primary serves again after it saw only a minority.
const REJOIN_DELAY_MIN: Millis = Millis(500);
const REJOIN_DELAY_MAX: Millis = Millis(5000);

/// The state that CLUSTER INFO shows and every header carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Ok,
    Down(Why),
}

/// The reason why the cluster is down for this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Why {
    Starting,
    /// This primary restarted without its data and waits for a replica to take over.
    TakeoverWait,
    /// This primary lacks a quorum of shard votes, so another member may be more up to date.
    ShardVotes,
    /// A slot has no owner, or its owner is marked FAIL.
    Uncovered,
    /// This node does not reach a majority of the primaries with slots.
    Minority,
    /// This primary has only just rejoined the majority, or its lease has been expired for a while.
    Rejoining,
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            State::Ok => "ok",
            State::Down(Why::Starting) => "fail (starting up)",
            State::Down(Why::TakeoverWait) => "fail (waiting for a replica to take over)",
            State::Down(Why::ShardVotes) => "fail (waiting for shard votes)",
            State::Down(Why::Uncovered) => "fail (not all slots are covered)",
            State::Down(Why::Minority) => "fail (no majority of primaries is reachable)",
            State::Down(Why::Rejoining) => "fail (rejoining the majority)",
        })
    }
}

/// The cluster state, and the times from which its delays count.
#[derive(Clone, Debug)]
pub(super) struct Health {
    pub state: State,
    /// When the state was first computed.
    first: Option<Millis>,
    /// When this node last reached only a minority.
    minority_at: Option<Millis>,
}

impl Health {
    pub fn new() -> Health {
        Health { state: State::Down(Why::Starting), first: None, minority_at: None }
    }

    pub fn is_ok(&self) -> bool {
        self.state == State::Ok
    }

    pub fn rewind(&mut self, now: Millis) {
        for time in [&mut self.first, &mut self.minority_at].into_iter().flatten() {
            *time = (*time).min(now);
        }
    }
}

impl Machine {
    /// Recomputes the cluster state.
    pub(super) fn update_state(&mut self) {
        let state = self.judge_state();
        if state != self.health.state {
            info!(%state, epoch = self.current_epoch.0, "cluster state changed");
            self.health.state = state;
            self.pending.view = true;
        }
    }

    fn judge_state(&mut self) -> State {
        let first = *self.health.first.get_or_insert(self.now);
        let is_primary = self.table.me().is_primary();
        if self.awaits_failover() {
            return State::Down(Why::TakeoverWait);
        }
        if self.lacks_shard_votes() {
            return State::Down(Why::ShardVotes);
        }
        let before = [Why::Starting, Why::TakeoverWait].map(State::Down);
        let starting = before.contains(&self.health.state);
        if is_primary && starting && self.now.since(first) < START_DELAY {
            return State::Down(Why::Starting);
        }
        let voters = self.table.iter().filter(|node| node.is_voter());
        let (mut size, mut reachable) = (0, 0);
        for node in voters {
            size += 1;
            reachable += usize::from(!node.has(NodeFlags::FAILING));
        }
        if reachable < size / 2 + 1 {
            self.health.minority_at = Some(self.now);
            // Without any primaries, the problem is coverage rather than a lost majority.
            let why = if size == 0 { Why::Uncovered } else { Why::Minority };
            return State::Down(why);
        }
        if self.settings.require_full_coverage && !self.is_covered() {
            return State::Down(Why::Uncovered);
        }
        let is_rejoining = !self.health.is_ok() && self.is_rejoining();
        if is_primary && (is_rejoining || self.is_lease_long_expired()) {
            return State::Down(Why::Rejoining);
        }
        State::Ok
    }

    fn is_covered(&self) -> bool {
        let owned: usize = self
            .table
            .iter()
            .filter(|node| !node.has(NodeFlags::FAIL))
            .map(|node| node.slot_count)
            .sum();
        owned == Slot::COUNT
    }

    fn is_rejoining(&self) -> bool {
        self.health.minority_at.is_some_and(|at| self.now.since(at) < self.rejoin_delay())
    }

    /// The time allowed for a rejoining primary to learn that it has been replaced.
    pub(super) fn rejoin_delay(&self) -> Millis {
        self.settings.node_timeout.clamp(REJOIN_DELAY_MIN, REJOIN_DELAY_MAX)
    }
}
