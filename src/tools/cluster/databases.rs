//! The databases of a cluster node. It has several with `cluster-single-shard`, or with Valkey's
//! `cluster-databases`. A node owns a slot in all of them, but the commands that list or count its
//! keys see only the selected one.

use super::status;
use crate::base::Slot;
use crate::tools::client::{Argv, Info, Link, ToolError, reply, split_args};

/// Database 0, and the others in which the node has keys.
///
/// # Errors
/// If the node does not answer, or may have several databases and refuses INFO.
pub(super) fn in_use(link: &mut Link) -> Result<Vec<u32>, ToolError> {
    let info = match link.text("INFO keyspace") {
        Err(refusal @ ToolError::Refused { .. }) => {
            let advice = "it may have several databases, so the user needs INFO to find all keys";
            return if may_have_several(link)? { Err(refusal.after(advice)) } else { Ok(vec![0]) };
        }
        info => info?,
    };
    let others = Info::parse(&info).databases().into_keys().filter(|database| *database != 0);
    Ok([0].into_iter().chain(others).collect())
}

/// False if the node is known to have only database 0. Tries SELECT, then CONFIG GET, and finally
/// HELLO, which no ACL can deny.
fn may_have_several(link: &mut Link) -> Result<bool, ToolError> {
    match link.select(1) {
        Ok(()) => return link.select(0).map(|()| true),
        Err(ToolError::Refused { answer, .. }) => {
            if answer.contains("out of range") || answer.contains("not allowed in cluster mode") {
                return Ok(false);
            }
        }
        Err(error) => return Err(error),
    }
    let declared = status::settings(link, "cluster-single-shard").unwrap_or_default();
    if declared.values().any(|value| value == "yes") {
        return Ok(true);
    }
    if let Ok(settings) = status::settings(link, "cluster-databases") {
        return Ok(settings.values().any(|count| count != "1"));
    }
    let hello = link.call(&["HELLO"])?;
    let field = |name| reply::field(&hello, name).map(reply::lossy);
    let major = field("version").and_then(|text| text.split('.').next()?.parse::<u32>().ok());
    Ok(field("server").is_none_or(|name| name == "valkey" && major.is_none_or(|it| it >= 9)))
}

/// Whether the node has a database. The link is left in database 0.
///
/// # Errors
/// If the node does not answer.
pub(super) fn exists(link: &mut Link, database: u32) -> Result<bool, ToolError> {
    match link.select(database) {
        Err(ToolError::Refused { .. }) => Ok(false),
        selected => selected.and_then(|()| link.select(0)).map(|()| true),
    }
}

/// The number of keys in each slot, over all databases. The link is left in database 0.
///
/// # Errors
/// If the node refuses or does not answer.
pub(super) fn count_keys(link: &mut Link, slots: &[Slot]) -> Result<Vec<u64>, ToolError> {
    let mut totals = vec![0_u64; slots.len()];
    for database in in_use(link)? {
        let counts = count_keys_in(link, database, slots)?;
        totals.iter_mut().zip(counts).for_each(|(sum, count)| *sum = sum.saturating_add(count));
    }
    Ok(totals)
}

/// The number of keys in each slot of one database. The link is left in database 0.
///
/// # Errors
/// If the node refuses or does not answer.
pub(super) fn count_keys_in(
    link: &mut Link,
    database: u32,
    slots: &[Slot],
) -> Result<Vec<u64>, ToolError> {
    let count = |slot: &Slot| split_args(&format!("CLUSTER COUNTKEYSINSLOT {slot}"));
    let commands: Vec<Argv> = slots.iter().map(count).collect();
    link.select(database)?;
    let replies = link.ask_all(&commands)?;
    link.select(0)?;
    let counts: Option<Vec<u64>> = replies.iter().map(reply::unsigned).collect();
    counts.ok_or_else(|| link.strange("CLUSTER COUNTKEYSINSLOT"))
}
