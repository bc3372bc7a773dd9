//! Failover election, voter side. The candidate's side is in [`super::candidate`].
//!
//! A candidate increments the current epoch and sends a vote request to all nodes. A primary with
//! slots votes at most once per epoch, and persists its vote before sending it. With votes from a
//! majority of those primaries, the candidate becomes a primary. The election's epoch becomes its
//! config epoch, and no other candidate can win that epoch.

use tracing::{debug, info};

use super::KEY;
use super::lease::Lease;
use super::restarted_primary::{TakeoverWait, has_only_remains};
use crate::base::{ConfigEpoch, NodeId};
use crate::cluster::context::Context;
use crate::cluster::frame::{Body, Header, MessageFlags};
use crate::cluster::gossip::{Bus, failure, floors, lease_grant};
use crate::cluster::ownership::by_epoch;
use crate::cluster::succession::Objection;

/// The reason for denying a failover vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Only primaries with slots vote.
    #[error("this node is not a primary with slots")]
    NoVoter,
    /// The candidate's epoch is lower than this node's current epoch.
    #[error("the request's epoch is stale")]
    OldEpoch,
    #[error("already voted in this epoch")]
    AlreadyVoted,
    /// The candidate is not a replica of a known primary.
    #[error("the candidate is not a replica of a known primary")]
    NotAReplica,
    /// Its primary is not marked FAIL, and the request is not forced.
    #[error("the candidate's primary is up")]
    PrimaryIsFine,
    /// The candidate does not reach its primary's floor.
    #[error("the candidate may not lead: {0}")]
    Data(Objection),
    /// This node granted another node a lease for those slots, which has not expired.
    #[error("another node holds a lease for the slots")]
    LeaseHeld,
    /// This node's own lease has expired, or its own election is not confirmed yet.
    #[error("this node's own lease is expired or unconfirmed")]
    LeaseExpired,
    /// This node recently voted for another replica of the same primary, in a later epoch than the
    /// primary's own.
    #[error("recently voted for another replica of that primary")]
    VotedForSibling,
    /// The candidate claims a slot whose owner has a higher config epoch.
    #[error("the candidate's slot claims are stale")]
    ClaimsOutdated,
    #[error("the candidate's release knows no whole databases")]
    IgnoresPlacement,
}

/// Acts on the verdict about a replica's vote request.
pub fn answer(cx: &mut Context, bus: &mut Bus, header: &Header, verdict: Result<NodeId, Refusal>) {
    let candidate = header.sender;
    match verdict {
        Ok(primary) => grant(cx, bus, candidate, primary),
        Err(refusal) => {
            let epoch = header.current_epoch.0;
            debug!(node = %candidate, epoch, %refusal, "failover vote denied");
            match refusal {
                Refusal::ClaimsOutdated => {
                    by_epoch::correct_stale_claim(cx, bus, candidate, header)
                }
                // The ping has the floor, and its answer the candidate's present replication ID.
                Refusal::Data(_) => bus.greet_node(cx, candidate),
                _ => {}
            }
        }
    }
}

/// Decides on a vote request, without side effects. `Ok` is the primary to be replaced.
pub fn check_vote_request(
    cx: &Context,
    lease: &Lease,
    wait: &TakeoverWait,
    candidate: NodeId,
    header: &Header,
) -> Result<NodeId, Refusal> {
    if !cx.table.me().is_voter() {
        return Err(Refusal::NoVoter);
    }
    if header.current_epoch < cx.current_epoch() {
        return Err(Refusal::OldEpoch);
    }
    if cx.last_vote_epoch() >= cx.current_epoch() {
        return Err(Refusal::AlreadyVoted);
    }
    let replica = cx.table.get(candidate).filter(|node| node.is_replica());
    let primary = replica.and_then(|node| cx.table.get(node.primary?));
    let primary = primary.ok_or(Refusal::NotAReplica)?;
    if replica.is_some_and(|it| cx.ignores_placement(it)) {
        return Err(Refusal::IgnoresPlacement);
    }
    let forced = header.message_flags.contains(MessageFlags::FORCE_ACK);
    let steps_down = primary.is_me() && wait.is_waiting(cx);
    if !failure::needs_failover(cx, primary) && !forced && !steps_down {
        return Err(Refusal::PrimaryIsFine);
    }
    if let Some(replica) = replica.filter(|it| !forced && !has_only_remains(cx, it, primary)) {
        floors::check_replica(cx, replica).map_err(Refusal::Data)?;
    }
    // A primary that has announced its own FAIL does not rely on a lease.
    if !forced && !steps_down && !failure::has_announced_own_failure(cx, primary) {
        if lease_grant::is_leased_to_other(cx, primary, candidate)
            || lease.has_inherited_grants(cx.now)
        {
            return Err(Refusal::LeaseHeld);
        }
        if lease.is_expired() || cx.is_unconfirmed() {
            return Err(Refusal::LeaseExpired);
        }
    }
    let timeout = cx.settings.twice_timeout();
    // A primary that has been elected again since that vote has superseded the sibling's claim.
    let has_rival = primary.failover.voted_for.is_some_and(|(sibling, epoch)| {
        sibling != candidate && primary.config_epoch <= ConfigEpoch::from(epoch)
    });
    if has_rival && primary.failover.voted_at.is_some_and(|at| cx.now.since(at) < timeout) {
        return Err(Refusal::VotedForSibling);
    }
    // This node's own claim to a slot that it has released may be the outdated one.
    let released = cx.slot_state().map(|state| state.released()).unwrap_or_default();
    let outdated = header.slots.without(&released).iter().any(|slot| {
        let owner = cx.table.owner(slot);
        !cx.table.not_claimed().contains(slot)
            && owner.is_some_and(|owner| owner.config_epoch > header.config_epoch)
    });
    if outdated { Err(Refusal::ClaimsOutdated) } else { Ok(primary.id) }
}

fn grant(cx: &mut Context, bus: &mut Bus, candidate: NodeId, primary: NodeId) {
    let epoch = cx.record_vote();
    let now = cx.now;
    if let Some(primary) = cx.table.failover_mut(primary, KEY) {
        primary.voted_at = Some(now);
        primary.voted_for = Some((candidate, epoch));
    }
    lease_grant::grant_lease(cx, primary, candidate);
    let addr = cx.table.addr(candidate);
    info!(node = %candidate, %addr, epoch = epoch.0, "failover vote granted");
    bus.send_to(cx, candidate, Body::AuthAck);
}
