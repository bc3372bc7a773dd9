//! The founding of a cluster, and a new start after the founder has lost its disk or quorum.

use super::inventory::{Inventory, Member, Shard};
use super::poll::Poll;
use super::readiness::other_shape;
use super::reason::Reason;
use super::status::Status;
use super::step::{Plan, Step};
use super::verdict::{State, Verdict};
use crate::base::{Millis, NodeId};

/// The number of node timeouts in which the founder's replicas may elect one of themselves.
const ELECTION_TIMEOUTS: u64 = 3;

/// The nodes of a poll after which this node is about to found the cluster.
pub(super) type Intent = Option<Vec<NodeId>>;

/// Founds the cluster after two polls, between which the founder has published its `is_founding`
/// flag. Of two founders, at least one sees the other's flag or slot.
pub(super) fn found(me: &Status, poll: &Poll, before: &Intent, intent: &mut Intent) -> Plan {
    let found = poll.all().len();
    let wanted = me.local.shape.unwrap_or_default().nodes();
    if let Some(other) = poll.all().find(|node| node.local.shape != me.local.shape) {
        return other_shape(me, other).into();
    }
    if found != wanted || !poll.silent.is_empty() {
        let (silent, silence) = (poll.silent.len(), poll.first_silence());
        let reason = Reason::WrongSeedCount { wanted, found, silent, silence };
        return State::Waiting.because(reason).into();
    }
    let doing = "founding the cluster";
    if is_founder(me, poll) {
        *intent = Some(poll.all().map(|node| node.me.id).collect());
        if intent == before && me.local.is_founding {
            return Plan::step(me, Step::Found, doing.to_owned());
        }
    }
    Verdict::working(doing).into()
}

/// The founder has the lowest ID of the nodes that depend on no other, and sees no rival.
fn is_founder(me: &Status, poll: &Poll) -> bool {
    let first = poll.all().min_by_key(|node| (node.me.is_replica, node.lacks_quorum()));
    let has_rival = poll.all().any(|node| node.local.is_founding && node.me.id != me.me.id);
    first.is_some_and(|node| node.me.id == me.me.id) && !has_rival
}

/// Makes this node forget a founder that an empty node has replaced. Once all nodes have done so,
/// they are empty and found the cluster again. A cache gives the founder's slot up instead.
pub(super) fn forget_founder(inventory: &Inventory<'_>, node_timeout: Millis) -> Option<Plan> {
    let me = inventory.me;
    let shard = inventory.owners().next()?;
    let founder = shard.primary;
    let is_replaced =
        founder.is_displaced && founder.dead_for?.0 / ELECTION_TIMEOUTS >= node_timeout.0;
    if me.local.deployment().gives_up_shards()
        || !is_replaced
        || !has_never_served(inventory, shard)
    {
        return None;
    }
    let id = founder.entry.id;
    let step = if me.me.primary == Some(id) { Step::Reset } else { Step::Forget(id) };
    let doing = format!("founding the cluster again, because {} has lost its disk", shard.name());
    Some(Plan::step(me, step, doing))
}

/// Lets a founder without a quorum start a new group. A claim is on disk before it is served, so a
/// founder that has only slot 0 has served no key. Any other primary of its shard would have had to
/// be known to all nodes before it took the other slots.
pub(super) fn restart_group(inventory: &Inventory<'_>) -> Option<Plan> {
    let me = inventory.me;
    let is_stuck = me.lacks_quorum() && me.me.has_slots() && inventory.live_owners().count() == 1;
    let have_all_answered =
        inventory.has_enough_live_nodes() && !inventory.members.iter().any(Member::is_awaited);
    if !is_stuck || !have_all_answered || !shows_no_use(inventory) {
        return None;
    }
    let doing = format!("restarting the shard of {}, which has no data yet", me.me.name());
    Some(Plan::step(me, Step::ForceLead, doing))
}

/// Whether no live node has keys, or knows of a slot beyond the founder's first.
fn shows_no_use(inventory: &Inventory<'_>) -> bool {
    inventory.is_forming() && !inventory.live().any(Status::may_have_keys)
}

/// Whether the founder cannot have acknowledged a write. It serves no key before it has all slots,
/// and takes those only once its shard is complete. With the guarantee, another node would also
/// have the key. Both arguments need the answers of all other nodes.
fn has_never_served(inventory: &Inventory<'_>, shard: &Shard<'_>) -> bool {
    let nodes = inventory.shape.nodes();
    let have_all_answered =
        inventory.live().count() == nodes && inventory.members.len() == nodes + 1;
    let is_incomplete = shard.members.len() < inventory.shape.shard_size();
    have_all_answered
        && shows_no_use(inventory)
        && inventory.live_owners().next().is_none()
        && (is_incomplete || inventory.live().all(Status::has_guarantee))
}
