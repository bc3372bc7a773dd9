//! Shard messages on the cluster bus: which nodes may send them, and which receive them.

use super::Bridge;
use crate::base::NodeId;
use crate::cluster::context::Context;
use crate::cluster::frame::{Body, Frame, NodeFlags};
use crate::cluster::gossip::{Bus, send};
use crate::cluster::io::Action;
use crate::cluster::link::LinkId;
use crate::cluster::topology::Node;
use crate::shard::{Exit, MessageKind, ShardMessage};

impl Bridge {
    /// Answers a request of a group that this node has left. After CLUSTER RESET it does not know
    /// the sender, so the reply takes the request's link.
    pub fn answer_as_former_member(
        &self,
        cx: &mut Context,
        link: LinkId,
        sender: Option<NodeId>,
        message: &ShardMessage,
    ) {
        let output = cx.member();
        let groups = &output.hard_state.group;
        let me = cx.table.me();
        // This node has no record of a group that was only proposed when it ended here, or that it
        // left long ago. A probe from another shard shows that a member list still names it.
        let shard = sender.and_then(|id| cx.table.get(id)?.shard);
        let has_moved = message.kind == MessageKind::Probe
            && message.group.is_some_and(|group| Some(group) != groups.id())
            && shard.zip(me.shard).is_some_and(|(theirs, own)| theirs != own);
        let kind = match groups.former(message.group) {
            Some(former) => MessageKind::Gone { exit: former.exit, voted_term: former.voted_term },
            None if has_moved => MessageKind::Gone { exit: Exit::Left, voted_term: None },
            None => return,
        };
        // The sender repeats its request, so drop the reply rather than defer it until the save.
        if message.kind.is_reply() || !output.is_persisted || self.is_leaving {
            return;
        }
        let body = Body::ShardMessage(ShardMessage { group: message.group, kind });
        let frame = Frame { header: send::header(cx), body }.encode();
        cx.emit(Action::Send { link, frame });
    }
}

pub(super) fn send_shard_message(cx: &mut Context, bus: &Bus, to: NodeId, message: ShardMessage) {
    let Some(node) = cx.table.get(to).filter(|node| node.has(NodeFlags::SHARD_MESSAGES)) else {
        return;
    };
    let Some(link) = node.gossip.outbound.filter(|_| !bus.is_silent()) else { return };
    bus.send_placement_first(cx, link);
    let mut frame = Frame { header: send::header(cx), body: Body::ShardMessage(message) };
    if cx.member().is_persisted {
        cx.emit(Action::Send { link, frame: frame.encode() });
    } else {
        // The frame is sent after the save that persists this epoch, and may follow a frame
        // that already carries it.
        frame.header.current_epoch = cx.current_epoch();
        cx.defer_until_saved(Action::Send { link, frame: frame.encode() });
    }
}

/// On a leader: sends `Leads` to the nodes of its shard whose primary is another node without
/// slots, since no slot claim would redirect them. It also notifies members that own slots, which
/// may still lead an earlier term or generation. A leader without slots notifies every slot owner
/// in its shard.
pub fn announce_leadership(cx: &mut Context, bus: &Bus) {
    let Some(leading) = cx.member().leading else { return };
    let me = cx.table.me();
    let output = cx.member();
    let is_astray = |node: &&Node| {
        let primary = cx.table.primary_of(node);
        let is_of_shard = node.shard == me.shard || cx.is_shard_member(node.id);
        let has_group = output.hard_state.group.active().is_some();
        let is_rival =
            node.is_voter() && (me.slot_count == 0 || cx.is_shard_member(node.id)) && has_group;
        is_of_shard && (is_rival || !primary.is_me() && primary.slot_count == 0)
    };
    let astray: Vec<NodeId> = cx.table.iter().filter(is_astray).map(|node| node.id).collect();
    let kind = MessageKind::Leads { term: leading.term };
    let message = ShardMessage { group: output.hard_state.group.id(), kind };
    astray.into_iter().for_each(|to| send_shard_message(cx, bus, to, message.clone()));
}

/// Whether a received shard message is passed to the local member. Only a node of its group or of
/// this shard may send a request. Replies may come from a member that has left the shard meanwhile.
pub fn admits(cx: &Context, node: &Node, message: &ShardMessage) -> bool {
    let primary = cx.table.served_by();
    // Ignore a member's notice that it has left, if its new primary has replaced this one without
    // shard votes. This primary would otherwise continue without that member, and take the slots
    // back from the newer group.
    let theirs = cx.table.primary_of(node);
    if matches!(message.kind, MessageKind::Gone { exit: Exit::Left, .. })
        && theirs.is_voter()
        && cx.table.shares_shard(theirs.id, primary)
        && cx.table.me().slot_count == 0
    {
        return false;
    }
    let is_in_shard = node.id == primary
        || node.primary == Some(primary)
        || cx.table.shares_shard(node.id, cx.my_id());
    is_of_own_group(cx, message) || is_in_shard || message.kind.is_reply()
}

fn is_of_own_group(cx: &Context, message: &ShardMessage) -> bool {
    message.group.is_some() && message.group == cx.shard_hard_state().group.id()
}

/// Whether a message shows that this node was promoted without knowing of the shard's first slots.
/// It can take them over only as a replica, unless it leads and has them in its log.
pub fn shows_missed_slots(cx: &Context, node: &Node, message: &ShardMessage) -> bool {
    let is_leading = cx.member().leading.is_some() && cx.slot_state().is_some();
    let has_slots = cx.table.primary_of(cx.table.me()).slot_count > 0;
    let is_transfer = node.is_voter() && message.kind == MessageKind::TransferLeadership;
    is_of_own_group(cx, message) && is_transfer && !has_slots && !is_leading
}
