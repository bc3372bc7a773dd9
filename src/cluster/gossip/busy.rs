//! Reports of replicas that are applying a long command.
//!
//! Such a replica acknowledges nothing, like one that has failed. Its control loop still runs, so
//! it tells its primary on the bus, and writes wait for it instead of failing.

use super::{Bus, send};
use crate::base::Millis;
use crate::cluster::context::Context;
use crate::cluster::frame::{HeartbeatKind, MessageFlags};
use crate::cluster::topology::Node;

/// A command counts as long from this duration on.
const LONG: Millis = Millis(100);
/// How long a report counts. After its command, the replica needs some time for the later writes.
const VALIDITY: Millis = Millis(500);

/// Reports a long command to this replica's primary, if writes wait for replicas.
pub fn report(cx: &mut Context, bus: &mut Bus, applying_for: Millis) {
    if applying_for < LONG || cx.settings.deployment.acks == 0 {
        return;
    }
    let primary = cx.table.me().primary;
    let mut header = send::header(cx);
    header.message_flags |= MessageFlags::BUSY;
    for link in send::links_to(cx, |node| Some(node.id) == primary) {
        bus.send_heartbeat_with(cx, link, HeartbeatKind::Pong, header.clone(), None);
    }
}

/// The number of this primary's members that have just reported a long command.
pub fn count(cx: &Context) -> usize {
    if cx.is_guarantee_off() {
        return 0;
    }
    // The range excludes a report from before the clock was set back.
    let recent = cx.now.since(VALIDITY)..=cx.now;
    let is_busy = |node: &&Node| node.gossip.busy_at.is_some_and(|at| recent.contains(&at));
    cx.table.replicas_of(cx.my_id()).filter(is_busy).filter(|it| cx.is_shard_member(it.id)).count()
}
