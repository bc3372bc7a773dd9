//! The checkers: the five invariants, and what a client would notice without them.

use std::collections::BTreeSet;

use protocols::base::Millis;
use protocols::shard::read_leases::{GRANT_TIME, RENEWAL_TIME};

use super::log::{Change, EntryId, FIRST};
use super::node::NODES;
use super::world::{Outcome, World};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Violation {
    /// 1. A client has learned of a committed offset that a replica with a usable lease lacks.
    HolderIsBehind,
    /// 2. A local read shows a write that is not committed.
    UnsettledValue,
    /// 3. A lease is usable after its grant has expired on another node.
    LeaseOutlastsGrant,
    /// 4. A primary would not wait for a replica with a usable lease.
    UnknownLease,
    /// 5. Leases delay an output for longer than one renewal and one grant.
    LongDelay,
    /// A local read misses a committed write that a client has learned of.
    OldValue,
    /// The second read of a pipeline is older than the first.
    ReorderedRound,
    /// A holder and its primary disagree on whether a key has expired.
    DisputedExpiry,
    /// A local read runs under users that are older than its lease.
    OldUsers,
}

/// An event that can be judged only once it is known which entries get committed.
#[derive(Clone, Copy, Debug)]
pub enum Observation {
    Learned(EntryId),
    /// A replica with a usable lease has applied this offset.
    Holder(u64),
    LocalRead {
        key: usize,
        shows: EntryId,
    },
    Round {
        first: EntryId,
        key: usize,
        shows: EntryId,
    },
}

#[derive(Default)]
pub struct History {
    observations: Vec<Observation>,
    violations: BTreeSet<Violation>,
}

impl History {
    pub fn add(&mut self, observation: Observation) {
        self.observations.push(observation);
    }

    fn require(&mut self, holds: bool, violation: Violation) {
        if !holds {
            self.violations.insert(violation);
        }
    }
}

impl World {
    /// Records that a client has seen the effect of an entry.
    pub fn learn(&mut self, id: EntryId) {
        self.history.add(Observation::Learned(id));
    }

    /// The grant under which a node may read now.
    pub fn usable_grant(&self, node: usize) -> Option<EntryId> {
        let leases = &self.nodes[node].leases;
        if self.lease_time(node) >= leases.own.usable().until {
            return None;
        }
        let is_settled = |id: &EntryId| self.entries[*id].offset <= leases.own.settled();
        Some(leases.own_grants.iter().copied().rfind(is_settled).expect("a lease has a grant"))
    }

    /// Checks each usable lease against the other nodes.
    pub fn check_leases(&mut self) {
        for holder in 0..NODES {
            let Some(grant) = self.usable_grant(holder).filter(|_| !self.is_paused(holder)) else {
                continue;
            };
            let applied = self.nodes[holder].log.end();
            self.history.add(Observation::Holder(applied));
            for node in (0..NODES).filter(|&it| it != holder) {
                let state = &self.nodes[node];
                if state.log.has(&self.entries, grant) && !state.is_older_release {
                    let is_live = self.has_live_grant(node);
                    self.history.require(is_live, Violation::LeaseOutlastsGrant);
                }
                // A leader of an earlier term can commit nothing after the grant.
                if state.is_leader() && state.term >= self.entries[grant].term {
                    let covered = state.leases.holders.covered(self.lease_time(node));
                    let is_known = state.leases.is_active && covered <= applied;
                    self.history.require(is_known, Violation::UnknownLease);
                }
            }
        }
    }

    pub fn check_local_read(&mut self, node: usize, grant: EntryId, key: usize, shows: EntryId) {
        let is_committed = self.committed.has(&self.entries, shows);
        self.history.require(is_committed, Violation::UnsettledValue);
        // The other shard's writes never reach this log.
        let is_exported = self.last_entry(node).data.is_exported;
        self.history.require(!is_exported, Violation::OldValue);
        let has_expired = |node| self.entries[shows].expires() <= self.unix_time(node);
        let agrees = has_expired(node) == has_expired(self.entries[grant].leader);
        self.history.require(agrees, Violation::DisputedExpiry);
        let Change::Grant(terms) = self.entries[grant].change else { panic!("not a grant") };
        self.history.require(self.nodes[node].users >= terms.users, Violation::OldUsers);
        self.history.add(Observation::LocalRead { key, shows });
    }

    pub fn check_delay(&mut self, delay: Millis) {
        self.history.require(delay <= RENEWAL_TIME + GRANT_TIME, Violation::LongDelay);
    }

    pub fn judge_history(self) -> Outcome {
        let World { entries, committed, mut history, .. } = self;
        let is_committed = |id| committed.has(&entries, id);
        let is_as_new = |shows: EntryId, known: EntryId, key: usize| {
            entries[shows].offset >= entries[entries[known].data.values[key]].offset
        };
        let (mut known, mut local_reads) = (FIRST, 0);
        for observation in std::mem::take(&mut history.observations) {
            match observation {
                Observation::Learned(id) => {
                    if is_committed(id) && entries[id].offset > entries[known].offset {
                        known = id;
                    }
                }
                Observation::Holder(applied) => {
                    history.require(applied >= entries[known].offset, Violation::HolderIsBehind);
                }
                Observation::LocalRead { key, shows } => {
                    local_reads += 1;
                    history.require(is_as_new(shows, known, key), Violation::OldValue);
                }
                Observation::Round { first, key, shows } => {
                    let is_in_order = !is_committed(first) || is_as_new(shows, first, key);
                    history.require(is_in_order, Violation::ReorderedRound);
                }
            }
        }
        Outcome { violations: history.violations, local_reads }
    }
}
