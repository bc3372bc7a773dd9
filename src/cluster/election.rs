//! Failover election, voter side. The candidate's side is in [`super::candidate`].
//!
//! A candidate increments the current epoch and sends a vote request to all nodes. A primary with
//! slots votes at most once per epoch, and persists its vote before sending it. With votes from a
//! majority of those primaries, the candidate becomes a primary. The election's epoch becomes its
//! config epoch, and no other candidate can win that epoch.

use std::fmt;

use tracing::{debug, info};

use super::flags::MessageFlags;
use super::frame::{Body, Header};
use super::machine::Machine;
use crate::base::{ConfigEpoch, NodeId};

/// The reason for denying a failover vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Only primaries with slots vote.
    NoVoter,
    /// The candidate's epoch is lower than this node's current epoch.
    OldEpoch,
    AlreadyVoted,
    /// The candidate is no replica of a known primary.
    NotAReplica,
    /// Its primary is not marked FAIL, and the request is not forced.
    PrimaryIsFine,
    /// This node granted another node a lease for those slots, which has not expired.
    LeaseHeld,
    /// This node's own lease has expired, or its own election is not confirmed yet.
    LeaseExpired,
    /// This node recently voted for another replica of the same primary, in a later epoch than the
    /// primary's own.
    VotedForSibling,
    /// The candidate claims a slot whose owner has a higher config epoch.
    ClaimsOutdated,
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Refusal::NoVoter => "this node is not a primary with slots",
            Refusal::OldEpoch => "the request's epoch is stale",
            Refusal::AlreadyVoted => "already voted in this epoch",
            Refusal::NotAReplica => "the candidate is not a replica of a known primary",
            Refusal::PrimaryIsFine => "the candidate's primary is up",
            Refusal::LeaseHeld => "another node holds a lease for the slots",
            Refusal::LeaseExpired => "this node's own lease is expired or unconfirmed",
            Refusal::VotedForSibling => "recently voted for another replica of that primary",
            Refusal::ClaimsOutdated => "the candidate's slot claims are stale",
        })
    }
}

impl Machine {
    /// Handles a replica's vote request.
    pub(super) fn vote_requested(&mut self, candidate: NodeId, header: &Header) {
        self.record_rival_request(header);
        match self.check_vote_request(candidate, header) {
            Ok(primary) => self.grant(candidate, primary),
            Err(refusal) => {
                let epoch = header.current_epoch.0;
                debug!(node = %candidate, epoch, %refusal, "failover vote denied");
                if refusal == Refusal::ClaimsOutdated {
                    self.correct_stale_claim(candidate, header);
                }
            }
        }
    }

    /// Decides on a vote request, without side effects. `Ok` is the primary to be replaced.
    pub(super) fn check_vote_request(
        &self,
        candidate: NodeId,
        header: &Header,
    ) -> Result<NodeId, Refusal> {
        if !self.table.me().is_voter() {
            return Err(Refusal::NoVoter);
        }
        if header.current_epoch < self.current_epoch {
            return Err(Refusal::OldEpoch);
        }
        if self.last_vote_epoch >= self.current_epoch {
            return Err(Refusal::AlreadyVoted);
        }
        let replica = self.table.get(candidate).filter(|node| node.is_replica());
        let primary = replica.and_then(|node| self.table.get(node.primary?));
        let primary = primary.ok_or(Refusal::NotAReplica)?;
        let forced = header.message_flags.contains(MessageFlags::FORCE_ACK);
        let steps_down = primary.is_me() && self.awaits_failover();
        if !self.needs_failover(primary) && !forced && !steps_down {
            return Err(Refusal::PrimaryIsFine);
        }
        // A primary that has announced its own FAIL does not rely on a lease.
        if !forced && !steps_down && !self.has_announced_own_failure(primary) {
            if self.is_leased_to_other(primary, candidate) {
                return Err(Refusal::LeaseHeld);
            }
            if self.is_lease_expired() || self.is_unconfirmed() {
                return Err(Refusal::LeaseExpired);
            }
        }
        let timeout = self.settings.twice_timeout();
        // A primary that has been elected again since that vote has superseded the sibling's claim.
        let has_rival = primary.voted_for.is_some_and(|(sibling, epoch)| {
            sibling != candidate && primary.config_epoch <= ConfigEpoch::from(epoch)
        });
        if has_rival && primary.voted_at.is_some_and(|at| self.now.since(at) < timeout) {
            return Err(Refusal::VotedForSibling);
        }
        // This node's own claim to a slot that it has released may be the outdated one.
        let released = self.slot_state().map(|state| state.released()).unwrap_or_default();
        let outdated = header.slots.without(&released).iter().any(|slot| {
            let owner = self.table.owner(slot);
            !self.table.not_claimed.contains(slot)
                && owner.is_some_and(|owner| owner.config_epoch > header.config_epoch)
        });
        if outdated { Err(Refusal::ClaimsOutdated) } else { Ok(primary.id) }
    }

    fn grant(&mut self, candidate: NodeId, primary: NodeId) {
        let epoch = self.current_epoch;
        assert!(epoch > self.last_vote_epoch, "two votes in epoch {epoch}");
        self.last_vote_epoch = epoch;
        let now = self.now;
        if let Some(primary) = self.table.get_mut(primary) {
            (primary.voted_at, primary.voted_for) = (Some(now), Some((candidate, epoch)));
        }
        self.grant_lease(primary, candidate);
        let addr = self.table.addr(candidate);
        info!(node = %candidate, %addr, epoch = epoch.0, "failover vote granted");
        self.pending.save = true;
        self.send_to(candidate, Body::AuthAck);
    }
}
