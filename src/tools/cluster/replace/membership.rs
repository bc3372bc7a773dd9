//! The steps of a replacement that concern the member list of a shard with `min-replicas-to-ack`.
//! In other shards they do nothing.

use crate::tools::cluster::error::ToolError;
use crate::tools::cluster::member::Member;
use crate::tools::cluster::operation::Operation;
use crate::tools::cluster::status::Info;
use crate::tools::cluster::topology::Topology;

/// Waits until `obstacle` returns `None` for the INFO of `node`.
fn wait_for_info(
    operation: &Operation<'_>,
    node: &Member,
    what: &str,
    obstacle: impl Fn(&Info) -> Option<String>,
) -> Result<(), ToolError> {
    operation.wait_until(what, || match Info::fetch(&node.address, &operation.session.login) {
        Ok(info) => obstacle(&info),
        Err(why) => Some(format!("{} does not answer: {why}", node.address)),
    })
}

/// Waits until `node` is on the member list, if the shard has one.
pub(super) fn wait_for_member(
    operation: &Operation<'_>,
    primary: &Member,
    node: &Member,
) -> Result<(), ToolError> {
    let what = format!("{} to become a member of its shard", node.address);
    wait_for_info(operation, primary, &what, |info| match info.text("shard_promise") {
        "waiting" => Some(format!("the shard waits for votes: {}", info.text("shard_lacks"))),
        _ if info.text("shard_members").is_empty() || info.lists_member(node.id) => None,
        _ => Some(format!("shard_members of {} does not list it", primary.address)),
    })
}

/// Waits until a forgotten node is off the member list, unless the shard would have too few.
pub(super) fn wait_for_removal(
    operation: &Operation<'_>,
    primary: &Member,
    old: &Member,
) -> Result<(), ToolError> {
    let what = format!("{} to leave its shard's member list", old.name());
    wait_for_info(operation, primary, &what, |info| {
        (info.lists_member(old.id) && info.has_spare_member())
            .then(|| format!("shard_members of {} still lists it", primary.address))
    })
}

/// What the user is told before [`restart_if_stuck`] acts.
pub(super) fn restart_notice(primary: &Member) -> String {
    format!(
        "Too few members are left to admit a new one, so {} will get CLUSTER FAILOVER GIVE-UP-DATA \
         as the elected primary; it has every acknowledged write.",
        primary.address
    )
}

/// A new member list needs a quorum of the old one, which a shard of two has lost with a member.
/// The primary is then told to start a new list. It is the elected leader and intact, so it has
/// every acknowledged write, and GIVE-UP-DATA gives up nothing. Returns whether it was told.
/// `is_confirmed`: the user has already agreed to it.
pub(super) fn restart_if_stuck(
    operation: &Operation<'_>,
    topology: &Topology,
    primary: &Member,
    is_confirmed: bool,
) -> Result<bool, ToolError> {
    let mut link = operation.session.link(&primary.address)?;
    let info = Info::read(&mut link)?;
    let is_leader = !info.is_replica()
        && info.text("shard_promise") != "waiting"
        && info.number("shard_whole") == 1
        && topology.agrees();
    let has_enough_replicas = info.number("connected_slaves") >= info.number("shard_acks_needed");
    if !is_leader || !has_enough_replicas || !info.lacks_members(topology) {
        return Ok(false);
    }
    if !is_confirmed {
        let notice = restart_notice(primary);
        let declined = |_| ToolError::Unhealthy(format!("not confirmed: {notice}"));
        operation.session.show.confirm(&format!("{notice} Continue?")).map_err(declined)?;
    }
    link.ask(&["CLUSTER", "FAILOVER", "GIVE-UP-DATA"])?;
    let address = &primary.address;
    operation.record(format!("started a new member list on {address} with GIVE-UP-DATA"));
    Ok(true)
}

/// Waits until a new member list is in force, or waits only for replicas other than `old`.
pub(super) fn wait_for_guarantee(
    operation: &Operation<'_>,
    primary: &Member,
    old: &Member,
) -> Result<(), ToolError> {
    let what = format!("the shard of {} to take writes again", primary.address);
    wait_for_info(operation, primary, &what, |info| {
        let (promise, awaited) = (info.text("shard_promise"), info.text("shard_awaits"));
        let is_starting =
            promise == "starting" && (awaited.is_empty() || awaited.contains(&old.id.to_string()));
        (is_starting || info.lists_member(old.id)).then(|| format!("shard_promise is {promise}"))
    })
}
