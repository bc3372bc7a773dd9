//! Duplicate shard IDs. A *twin* is another primary with this node's shard ID.
//!
//! A twin is normally the old or new primary of a failover, and one soon follows the other. But a
//! shard without slots or group can split for good, and each part may then start its own log.
//! Gossip would take a slot move between them for a failover, and make one part replicate the
//! other. So twins exchange no slots, and a leader whose twin persists takes a new shard ID.

use tracing::warn;

use super::{ByLog, Step};
use crate::base::{NodeId, ReplId};
use crate::cluster::context::Context;
use crate::cluster::frame::NodeFlags;
use crate::cluster::gossip::Bus;
use crate::cluster::topology::Node;

impl ByLog {
    /// Takes a new shard ID once another primary has shared this one for two node timeouts. It
    /// first commits a barrier entry, which proves that this node still leads.
    pub fn tick_twin(&mut self, cx: &mut Context) {
        let twin = live_twin(cx);
        let now = cx.now;
        let known = self.twin.filter(|(id, _)| Some(*id) == twin);
        self.twin = known.or(twin.map(|id| (id, now)));
        if known.is_some_and(|(_, since)| now.since(since) > cx.settings.twice_timeout()) {
            self.after_barrier(cx, Step::NewShardId);
        }
    }

    pub(super) fn take_new_shard_id(&mut self, cx: &mut Context, bus: &mut Bus) {
        let known = self.twin.take().map(|(id, _)| id);
        let Some(twin) = live_twin(cx).filter(|id| Some(*id) == known) else { return };
        let shard = ReplId::random(&mut cx.rng);
        warn!(node = %twin, %shard, "a separate shard has this shard's ID: taking a new one");
        let me = cx.my_id();
        cx.table.set_shard_id(me, shard);
        cx.table.share_shard_id(me, false);
        cx.save_durably();
        bus.send_pongs(cx, |_| true);
    }
}

/// Whether this shard keeps its slots in the log, and `id` is another primary with its ID.
pub fn is_twin(cx: &Context, id: NodeId) -> bool {
    cx.keeps_slots_in_log()
        && cx.table.me().is_primary()
        && cx.table.get(id).is_some_and(Node::is_primary)
        && cx.table.shares_shard(id, cx.my_id())
}

/// A twin that answers pings and is not a member of this node's group.
fn live_twin(cx: &Context) -> Option<NodeId> {
    let mine = cx.table.me().shard;
    let live = cx.table.iter().filter(|it| it.shard == mine && !it.has(NodeFlags::FAILING));
    live.map(|node| node.id).find(|id| is_twin(cx, *id) && !cx.is_shard_member(*id))
}
