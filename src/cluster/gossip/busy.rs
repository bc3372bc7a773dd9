//! Reports of replicas that are busy with a long command or a full sync.
//!
//! Such a replica acknowledges nothing, like one that has failed. Its control loop still runs, so
//! it reports on the bus. Writes then wait for the command, and a stopping node for the sync.

use super::{Bus, send};
use crate::base::Millis;
use crate::cluster::context::Context;
use crate::cluster::frame::{HeartbeatKind, MessageFlags};
use crate::cluster::topology::Node;

/// A command counts as long from this duration on.
const LONG: Millis = Millis(100);
/// How long a report counts. After its command, the replica needs some time for the later writes.
const VALIDITY: Millis = Millis(500);

/// How long a report of a full sync counts. It is less than the pause before a replica's next
/// attempt, so that two syncs do not pass for one.
const SYNC_VALIDITY: Millis = Millis(900);

/// Reports a long command to this replica's primary, if writes wait for replicas.
pub fn report(cx: &mut Context, bus: &mut Bus, applying_for: Millis) {
    if applying_for < LONG || cx.settings.deployment.acks == 0 {
        return;
    }
    let primary = cx.table.me().primary;
    send_report(cx, bus, MessageFlags::BUSY, |node| Some(node.id) == primary);
}

/// Reports the progress of this replica's full sync to its shard.
pub fn report_sync(cx: &mut Context, bus: &mut Bus) {
    let Some(primary) = cx.table.me().primary else { return };
    let is_in_shard = |node: &Node| node.id == primary || node.primary == Some(primary);
    send_report(cx, bus, MessageFlags::SYNCING, is_in_shard);
}

fn send_report(cx: &mut Context, bus: &mut Bus, flag: MessageFlags, to: impl Fn(&Node) -> bool) {
    let mut header = send::header(cx);
    header.message_flags |= flag;
    for link in send::links_to(cx, to) {
        bus.send_heartbeat_with(cx, link, HeartbeatKind::Pong, header.clone(), None);
    }
}

/// Whether a report has arrived within `validity`, and not before the clock was set back.
fn is_recent(cx: &Context, report: Option<Millis>, validity: Millis) -> bool {
    report.is_some_and(|at| (cx.now.since(validity)..=cx.now).contains(&at))
}

/// Whether a replica has just reported the progress of its full sync.
pub fn is_syncing(cx: &Context, node: &Node) -> bool {
    is_recent(cx, node.gossip.syncing_at, SYNC_VALIDITY)
}

/// The number of this primary's members that have just reported a long command.
pub fn count(cx: &Context) -> usize {
    if cx.is_guarantee_off() {
        return 0;
    }
    let is_busy = |node: &&Node| is_recent(cx, node.gossip.busy_at, VALIDITY);
    cx.table.replicas_of(cx.my_id()).filter(is_busy).filter(|it| cx.is_shard_member(it.id)).count()
}
