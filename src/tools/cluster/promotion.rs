//! Whether a replica can take over from a primary that does not answer.

use super::Session;
use super::discovery::{ADDRESS_REUSED, NO_ADDRESS};
use super::error::ToolError;
use super::link::split_args;
use super::member::{Health, Member};
use super::status::Info;
use super::topology::Topology;
use crate::base::{NodeId, Slot};
use crate::resp::Value;

/// The remedy for a shard that cannot elect a primary.
pub(super) const NO_QUORUM_REMEDY: &str = "start the missing members with their data; if they are \
    lost, `fix --give-up-lost` sends CLUSTER FAILOVER GIVE-UP-DATA to the most up-to-date replica, \
    which may lose acknowledged writes";

/// Whether another node has answered at the address of this silent one.
pub(super) fn is_address_reused(topology: &Topology, id: NodeId) -> bool {
    let silent = topology.silent(id);
    silent.is_some_and(|it| {
        // `seen` may come from a peer that has not noticed yet.
        let is_dropped = it.seen.health == Health::Unknown || it.why == NO_ADDRESS;
        is_dropped || it.why.starts_with(ADDRESS_REUSED)
    })
}

/// Whether a replica has synced with another node that runs at the address of its primary.
pub(super) fn has_foreign_data(topology: &Topology, replica: &Member, info: &Info) -> bool {
    info.is_linked() && replica.primary.is_some_and(|id| is_address_reused(topology, id))
}

/// Whether a replica has a complete, though possibly outdated, copy of its own primary's data.
pub(super) fn has_copy(topology: &Topology, replica: &Member, info: &Info) -> bool {
    // A node that is still in its group after a restart has loaded that group's data.
    let is_restored = !info.text("shard_group").is_empty()
        && info.text("shard_problem") != "foreign-primary"
        && !info.is_loading()
        && (info.is_intact() || info.keys() > 0 && info.number("master_sync_in_progress") == 0);
    (info.has_copy() || is_restored) && !has_foreign_data(topology, replica, info)
}

/// Whether a recovering node has only keys from outside the slots of `primary`. A replica that has
/// moved here keeps its old shard's keys and offset until its first full sync.
pub(super) fn has_keys_of_another_shard(
    session: &Session,
    primary: &Member,
    (node, info): (&Member, &Info),
) -> bool {
    const SAMPLES: usize = 16;
    if info.text("shard_whole") != "0" || primary.slots.is_empty() {
        return false;
    }
    let commands = vec![split_args("RANDOMKEY"); SAMPLES];
    let is_foreign =
        |key: &Value| key.text().is_some_and(|key| !primary.slots.contains(Slot::of(key)));
    let keys = session.link(&node.address).and_then(|mut link| link.ask_all(&commands));
    keys.is_ok_and(|keys| keys.iter().all(is_foreign))
}

/// Why the shard of the replica that reported `info` cannot elect a primary, as a sentence without
/// its subject. `None` if it can, or has no `min-replicas-to-ack`. `info_of` is called for the
/// members that answer.
pub(super) fn missing_quorum(
    topology: &Topology,
    info: &Info,
    info_of: impl Fn(&Member) -> Option<Info>,
) -> Option<String> {
    match info.text("shard_promise") {
        "" => return None,
        // A replica with the setting is not electable before it has connected to a primary.
        "starting" if !info.never_synced() => return None,
        _ => {}
    }
    if info.members().next().is_none() && !info.is_intact() && !info.is_linked() {
        return Some("has no quorum: its replica has lost data, and cannot be elected".to_owned());
    }
    let may_vote = |id: &NodeId| match topology.node(*id) {
        Some(node) => info_of(&node.me).is_none_or(|own| own.text("shard_whole") != "0"),
        None => topology.is_reached(*id),
    };
    let (voters, missing): (Vec<NodeId>, Vec<NodeId>) = info.members().partition(may_vote);
    let members = (voters.len() + missing.len()) as u64;
    let needed = members.saturating_sub(info.number("shard_acks_needed"));
    let missing: Vec<String> = missing.into_iter().map(|id| topology.name(id)).collect();
    ((voters.len() as u64) < needed).then(|| {
        format!(
            "has no quorum: an election needs {needed} of its {members} members, and these are \
             down or have lost data: {}",
            missing.join(", ")
        )
    })
}

/// # Errors
/// If the shard of `replica` has too few members left to elect it.
pub(super) fn check_quorum(
    session: &Session,
    topology: &Topology,
    replica: &Member,
) -> Result<(), ToolError> {
    let fetch = |node: &Member| Info::fetch(&node.address, &session.login).ok();
    match fetch(replica).and_then(|info| missing_quorum(topology, &info, fetch)) {
        Some(problem) => Err(ToolError::Unhealthy(format!(
            "the shard of {} {problem}; {NO_QUORUM_REMEDY}",
            replica.address
        ))),
        None => Ok(()),
    }
}
