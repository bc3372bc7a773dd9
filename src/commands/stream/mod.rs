//! Stream commands: entries and consumer groups.

mod add;
mod claim;
mod delete;
mod edit;
mod group;
mod idempotency;
mod ids;
mod info;
mod nack;
mod pending;
mod propagate;
mod range;
mod read;
mod read_group;
mod references;
mod reply;
mod trim;

use super::{Args, Command, Ctx};
use crate::base::number::parse_i64;
use crate::spec::{CmdError, CmdResult};

pub const COMMANDS: &[&Command] = &[
    &pending::XACK,
    &delete::XACKDEL,
    &add::XADD,
    &claim::XAUTOCLAIM,
    &idempotency::XCFGSET,
    &claim::XCLAIM,
    &edit::XDEL,
    &delete::XDELEX,
    &group::XGROUP,
    &group::XGROUP_CREATE,
    &group::XGROUP_CREATECONSUMER,
    &group::XGROUP_DELCONSUMER,
    &group::XGROUP_DESTROY,
    &group::XGROUP_HELP,
    &group::XGROUP_SETID,
    &idempotency::XIDMPRECORD,
    &info::XINFO,
    &info::XINFO_CONSUMERS,
    &info::XINFO_GROUPS,
    &info::XINFO_HELP,
    &info::XINFO_STREAM,
    &range::XLEN,
    &nack::XNACK,
    &pending::XPENDING,
    &range::XRANGE,
    &read::XREAD,
    &read_group::XREADGROUP,
    &range::XREVRANGE,
    &edit::XSETID,
    &trim::XTRIM,
];

/// Whether another node has already run the command: the primary, the source of a slot migration,
/// or the writer of the AOF.
fn is_replayed(cx: &Ctx<'_>) -> bool {
    cx.client.carries_dataset()
}

/// Reads the value of ENTRIESADDED or ENTRIESREAD. Other servers and earlier releases let these
/// counters pass `i64::MAX`, and log them as negative or as unsigned numbers. In a replayed
/// command, both mean the maximum.
fn read_counter(cx: &Ctx<'_>, args: &mut Args<'_>) -> CmdResult<i64> {
    let text = args.bytes()?;
    let is_unsigned = || str::from_utf8(text).is_ok_and(|text| text.parse::<u64>().is_ok());
    match parse_i64(text) {
        Some(..-1) if is_replayed(cx) => Ok(i64::MAX),
        Some(count) => Ok(count),
        None if is_replayed(cx) && is_unsigned() => Ok(i64::MAX),
        None => Err(CmdError::NotInteger),
    }
}

#[cfg(test)]
mod tests;
