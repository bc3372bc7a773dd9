//! Whether a replica can take over from a primary that does not answer.

use super::Session;
use super::health::Remedy;
use crate::base::{NodeId, Slot};
use crate::resp::Value;
use crate::tools::client::{FailureKind, Health, Info, Member, ToolError, Topology, split_args};

/// Whether another node has answered at the address of this silent one.
pub(super) fn is_address_reused(topology: &Topology, id: NodeId) -> bool {
    let silent = topology.silent(id);
    silent.is_some_and(|it| {
        // Check `why` too: `seen` may come from a peer that has not dropped the address yet.
        it.seen.health == Health::Unknown || it.why.kind == FailureKind::AddressReused
    })
}

/// Whether a replica has synced with another node that runs at the address of its primary.
pub(super) fn has_foreign_data(topology: &Topology, replica: &Member, info: &Info) -> bool {
    info.is_linked() && replica.primary.is_some_and(|id| is_address_reused(topology, id))
}

/// Whether a replica has a complete, though possibly outdated, copy of its own primary's data.
pub(super) fn has_copy(topology: &Topology, replica: &Member, info: &Info) -> bool {
    // A replica that still reports a `shard_group` after a restart has loaded its shard's data.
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
    let largest = info.databases().into_iter().max_by_key(|(_, keys)| *keys);
    let largest = largest.and_then(|(database, _)| u8::try_from(database).ok()).unwrap_or(0);
    let whole = info.placement().whole();
    let is_own = |key: &[u8]| primary.slots.contains(whole.routing_slot(largest, Slot::of(key)));
    let is_foreign = |key: &Value| key.text().is_some_and(|key| !is_own(key));
    let keys = session.link(&node.address).and_then(|mut link| {
        link.select(largest.into())?;
        link.ask_all(&commands)
    });
    keys.is_ok_and(|keys| keys.iter().all(is_foreign))
}

/// Whether a node has keys, and its log continues that of `other`. Offsets alone do not show that:
/// a former primary may have a longer log that lacks the writes of its successor.
fn continues_log_of(info: &Info, other: &Info) -> bool {
    let shared = match other.text("master_replid") {
        id if id == info.text("master_replid") => info.offset(),
        id if id == info.text("master_replid2") => {
            info.number("second_repl_offset").saturating_sub(1)
        }
        _ => return false,
    };
    let has_data = info.keys() > 0 && !info.is_loading();
    has_data && shared >= other.offset() && info.offset() > other.offset()
}

/// The node that loses the least in a failover without a quorum. Of the nodes that have data, it
/// has the newest term in its log, and is intact if possible, unless a recovering node has a log
/// that extends its own. The last node wins a tie.
pub(super) fn most_up_to_date<'a, 'n>(
    nodes: &'n [(&'a Member, Info)],
    has_data: impl Fn(&(&'a Member, Info)) -> bool,
) -> Option<&'n (&'a Member, Info)> {
    let with_data = nodes.iter().filter(|node| has_data(node));
    let best = with_data.max_by_key(|(_, it)| (it.log_term(), it.is_intact(), it.offset()));
    let best = best.or_else(|| nodes.iter().max_by_key(|(_, it)| (it.is_intact(), it.offset())))?;
    let ahead = nodes.iter().filter(|(_, info)| continues_log_of(info, &best.1));
    ahead.max_by_key(|(_, info)| info.offset()).or(Some(best))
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
        // While the guarantee is starting, no quorum is needed, unless the replica has never
        // connected to a primary: it cannot be elected before that.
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
    let quorum = info.shard_quorum();
    let (members, needed) = (quorum.members, quorum.to_elect());
    let missing: Vec<String> = missing.into_iter().map(|id| topology.name(id)).collect();
    (members > 0 && voters.len() < needed).then(|| {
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
            "the shard of {} {problem}; {}",
            replica.address,
            Remedy::RestoreQuorum
        ))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tools::client::member;

    #[test]
    fn newest_term_wins_over_an_intact_former_primary_with_a_longer_log() {
        let id = "a".repeat(40);
        let lines = member::parse(&format!("{id} h:1@2 myself,master - 0 0 1 connected")).unwrap();
        let winner = |old_term: &str, new_term: &str, new_keys: u64| {
            let old = "master_replid:a master_repl_offset:900 shard_whole:1 db0:keys=1";
            let new = format!("master_replid:b master_repl_offset:300 db0:keys={new_keys}");
            let nodes = [(old, old_term), (new.as_str(), new_term)].map(|(fields, term)| {
                let text = format!("{fields} shard_log_term:{term}-{id}");
                (&lines[0], Info::parse(&text.replace(' ', "\r\n")))
            });
            most_up_to_date(&nodes, |(_, info)| info.keys() > 0).unwrap().1.offset()
        };
        assert_eq!(winner("9", "10", 1), 300);
        assert_eq!(winner("9", "9", 1), 900);
        assert_eq!(winner("9", "10", 0), 900, "the newer node has lost its data");
        assert_eq!(winner("unknown", "10", 1), 300, "a Redis replica has no term");
    }

    #[test]
    fn higher_offset_counts_only_in_a_log_that_continues_the_other() {
        let info = |fields: &str| Info::parse(&format!("role:slave {fields}").replace(' ', "\r\n"));
        let intact = info("master_replid:b master_replid2:a slave_repl_offset:300");
        for (fields, expected) in [
            ("master_replid:b slave_repl_offset:301 db0:keys=1", true),
            ("master_replid:b slave_repl_offset:300 db0:keys=1", false),
            ("master_replid:b slave_repl_offset:900", false),
            ("master_replid:a slave_repl_offset:900 db0:keys=1", false),
        ] {
            assert_eq!(continues_log_of(&info(fields), &intact), expected, "{fields}");
        }
        for (next, expected) in [(301, true), (300, false)] {
            let later = "master_replid:c master_replid2:b slave_repl_offset:900 db0:keys=1";
            let later = info(&format!("{later} second_repl_offset:{next}"));
            assert_eq!(continues_log_of(&later, &intact), expected, "{next}");
        }
    }
}
