//! Electing a replica of a failed primary: how this node votes. How one stands is in
//! [`super::candidate`].
//!
//! A candidate raises the cluster's epoch and asks everybody; a primary with slots votes at most
//! once per epoch, and its vote is on disk before it leaves. A majority of the primaries with slots
//! makes the candidate a primary with that epoch, which no other can have.

use tracing::{debug, info};

use super::flags::MessageFlags;
use super::frame::{Body, Header};
use super::machine::Machine;
use crate::base::NodeId;

/// Why a vote is not given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Only primaries with slots vote.
    NoVoter,
    /// The candidate's epoch is behind ours.
    OldEpoch,
    AlreadyVoted,
    /// The candidate is no replica of a known primary.
    NotAReplica,
    /// Its primary has not failed, and nobody asked for a manual failover.
    PrimaryIsFine,
    /// Another may still take writes to those slots by our word.
    Pledged,
    /// We may have been succeeded ourselves, or have succeeded another and few know.
    Unsure,
    /// We have voted for another replica of that primary a moment ago.
    VotedForSibling,
    /// A slot it claims has been given to another node since.
    ClaimsOutdated,
}

impl Machine {
    /// A replica asks for this node's vote.
    pub(super) fn vote_requested(&mut self, candidate: NodeId, header: &Header) {
        self.meet_rival(header);
        match self.judge(candidate, header) {
            Ok(primary) => self.grant(candidate, primary),
            Err(refusal) => {
                debug!(node = %candidate, epoch = header.current_epoch.0, ?refusal, "vote refused");
                if refusal == Refusal::ClaimsOutdated {
                    self.correct_stale_claim(candidate, header);
                }
            }
        }
    }

    /// Pure. `Ok` names the primary that the candidate would replace.
    pub(super) fn judge(&self, candidate: NodeId, header: &Header) -> Result<NodeId, Refusal> {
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
        let steps_down = primary.is_me() && self.awaits_successor();
        if !self.is_gone(primary) && !forced && !steps_down {
            return Err(Refusal::PrimaryIsFine);
        }
        // One that says itself that it has failed relies on nobody.
        if !forced && !steps_down && !self.has_confessed(primary) {
            if self.is_pledged_elsewhere(primary, candidate) {
                return Err(Refusal::Pledged);
            }
            if self.is_in_doubt() || self.is_unconfirmed() {
                return Err(Refusal::Unsure);
            }
        }
        let patience = self.settings.twice_timeout();
        let is_again = primary.voted_for == Some(candidate);
        if !is_again && primary.voted_at.is_some_and(|at| self.now.since(at) < patience) {
            return Err(Refusal::VotedForSibling);
        }
        let outdated = header.slots.iter().any(|slot| {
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
            (primary.voted_at, primary.voted_for) = (Some(now), Some(candidate));
        }
        self.pledge(primary, candidate);
        info!(node = %candidate, epoch = epoch.0, "vote given");
        self.pending.save = true;
        self.send_to(candidate, Body::AuthAck);
    }
}
