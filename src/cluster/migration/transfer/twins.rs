//! Duplicate shard IDs. A *twin* is another primary with this node's shard ID.
//!
//! A twin is normally the old or new primary of a failover, and one soon follows the other. But a
//! shard without slots or group can split for good, and each part may then start its own log.
//! Gossip would take a slot move between them for a failover, and make one part replicate the
//! other. So twins exchange no slots, and a leader whose twin stays takes a new shard ID.

use tracing::warn;

use super::Step;
use crate::base::{NodeId, ReplId};
use crate::cluster::flags::NodeFlags;
use crate::cluster::machine::Machine;
use crate::cluster::node::Node;

impl Machine {
    /// Whether this shard keeps its slots in the log, and `id` is another primary with its ID.
    pub(in crate::cluster::migration) fn is_twin(&self, id: NodeId) -> bool {
        self.keeps_slots_in_log()
            && self.table.me().is_primary()
            && self.table.get(id).is_some_and(Node::is_primary)
            && self.shares_shard(id, self.my_id())
    }

    /// A twin that answers pings and is no member of this node's group.
    fn live_twin(&self) -> Option<NodeId> {
        let mine = self.table.me().shard;
        let live = self.table.iter().filter(|it| it.shard == mine && !it.has(NodeFlags::FAILING));
        live.map(|node| node.id).find(|id| self.is_twin(*id) && !self.is_shard_member(*id))
    }

    /// The leader's periodic check. The commit of the barrier shows that it still leads.
    pub(super) fn tick_twin(&mut self) {
        let (twin, now) = (self.live_twin(), self.now);
        let known = self.transfers.twin.filter(|(id, _)| Some(*id) == twin);
        self.transfers.twin = known.or(twin.map(|id| (id, now)));
        if known.is_some_and(|(_, since)| now.since(since) > self.settings.twice_timeout()) {
            self.after_barrier(Step::NewShardId);
        }
    }

    pub(super) fn take_new_shard_id(&mut self) {
        let known = self.transfers.twin.take().map(|(id, _)| id);
        let Some(twin) = self.live_twin().filter(|id| Some(*id) == known) else { return };
        let shard = ReplId::random(&mut self.rng);
        warn!(node = %twin, %shard, "a separate shard has this shard's ID: taking a new one");
        self.table.me_mut().shard = Some(shard);
        self.share_shard(self.my_id());
        self.save_durably();
        self.send_pongs(|_| true);
    }
}
