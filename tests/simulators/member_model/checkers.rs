//! The properties of a single state.

use protocols::shard::{Log, Membership, Problem, Term};

use super::node::{Data, IDS, NODES, Node};
use super::shard::Shard;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Violation {
    /// Two leaders have committed different entries at one offset.
    CommitsDiverge,
    /// A leader lacks an entry that was committed in its term or before.
    LeaderLacksCommit,
    /// The cluster has promoted a node without shard votes, although the guarantee had started.
    PrimaryWithoutVotes,
    /// The calm continuation does not recover, although enough members have their data.
    Stalled,
    /// The calm continuation cannot recover, and the primary does not report that.
    LossNotReported,
}

pub fn check_safety(shard: &Shard) -> Result<(), Violation> {
    let Some((term, committed)) = shard.committed.as_deref() else { return Ok(()) };
    let mut leaders = shard.nodes.iter().filter(|node| node.member.leader_term() >= Some(*term));
    if shard.has_diverged {
        Err(Violation::CommitsDiverge)
    } else if leaders.any(|leader| !leader.log.extends(committed)) {
        Err(Violation::LeaderLacksCommit)
    } else if !shard.nodes[shard.owner].member.requires_quorum() {
        Err(Violation::PrimaryWithoutVotes)
    } else {
        Ok(())
    }
}

/// Whether the primary has committed the wanted member list and all else, every replica has that
/// log, and no node reports a problem.
pub fn has_recovered(shard: &Shard) -> bool {
    let primary = &shard.nodes[shard.owner];
    let Some(entry) = primary.log.membership() else { return false };
    let list = &entry.lists.current;
    let is_settled = |node: usize| {
        let state = &shard.nodes[node];
        let is_primary = node == shard.owner;
        let belongs = is_primary || primary.settings.barred != Some(node);
        (is_primary || state.primary == shard.owner && shard.links[node].is_some())
            && state.log == primary.log
            && list.members.contains(&IDS[node]) == belongs
            && state.member.report().is_some_and(|report| report.problem.is_none())
    };
    entry.lists.next.is_none()
        && list.needed == primary.settings.wanted
        && primary.member.commit_offset() >= Some(primary.log.end())
        && (0..NODES).all(is_settled)
}

/// Checks a shard that does not recover. More than W members must have lost their data, on a list
/// that the best complete log has not superseded, because they may have had a write alone.
pub fn check_loss(shard: &Shard) -> Result<(), Violation> {
    let complete = shard.nodes.iter().filter(|node| node.data == Data::Complete);
    let best = complete.map(|node| node.log.position()).max();
    let primary = &shard.nodes[shard.owner];
    let position = primary.log.position();
    let is_own = |term: Option<Term>| term.is_some_and(|term| term.leader == IDS[shard.owner]);
    let has_all = primary.data == Data::Complete && Some(position) == best && is_own(position.term);
    // A member's loss does not count if the primary still has all that it sent to that member.
    let has_lost =
        |node: &Node| node.data != Data::Complete && !(has_all && is_own(node.disk.voted_term));
    let lacks_quorum = |list: &Membership| {
        let members = (0..NODES).filter(|node| list.members.contains(&IDS[*node]));
        members.filter(|node| has_lost(&shard.nodes[*node])).count() > list.needed
    };
    let logs = shard.nodes.iter().map(|node| &node.log).filter(|log| Some(log.position()) >= best);
    let entries = logs.filter_map(|log| log.membership());
    let mut lists = entries.flat_map(|it| it.lists.next.iter().chain([&it.lists.current]));
    let is_real = match best {
        Some(_) => lists.any(lacks_quorum),
        // A primary starts the guarantee again only if no replica has learned of it.
        None => shard.nodes.iter().any(|node| !node.is_primary() && node.disk.requires_quorum),
    };
    let problem = primary.member.report().and_then(|report| report.problem);
    match problem {
        _ if !is_real => Err(Violation::Stalled),
        Some(Problem::NoElectionQuorum(_)) => Ok(()),
        _ => Err(Violation::LossNotReported),
    }
}
