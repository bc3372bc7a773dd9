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

use super::{Command, Ctx};
use crate::state::ClientFlags;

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
    cx.client.flags.intersects(ClientFlags::PRIMARY.union(ClientFlags::IMPORTS))
}

#[cfg(test)]
mod tests;
