//! Subscriptions: channels and patterns on the first primary, and shard channels on their owners.

use std::collections::BTreeSet;

use super::{Call, Planned, Planner, or, shards};
use crate::base::Slot;
use crate::gateway::pushes::may_match_events;
use crate::gateway::reply::Reply;
use crate::gateway::round::{Kind, Payload, Target};
use crate::gateway::tracking::Recipient;
use crate::resp::{Proto, encode_command};
use crate::spec::{Channels, Merge};

impl Planner<'_, '_> {
    pub(super) fn subscribe(&mut self, call: &Call<'_>) -> Planned {
        if !self.round.admits(Kind::Subscribe) {
            return Planned::Later;
        }
        let Call { command, request, index } = *call;
        let mut parts = self.parts_by_slot(call);
        if parts.is_empty() {
            parts.push((Target::First, Payload::Request(index)));
        }
        let is_pattern = command.spec.channels == Channels::Patterns;
        let mut events = vec![request.arg(0)];
        events.extend(request.args().skip(1).filter(|name| may_match_events(name, is_pattern)));
        if events.len() > 1 && self.is_sharded() && !command.has_keys {
            self.modes.wants_events = true;
            let others = shards(&self.layout.live).into_iter().skip(1);
            parts.extend(others.map(|it| (it, Payload::Encoded(encode_command(&events)))));
        }
        // Each link that tracks must have changed its protocol before the confirmation.
        if self.cx.client.proto == Proto::Resp2
            && matches!(self.modes.recipient(), Recipient::Own(_))
            && !std::mem::replace(&mut self.modes.translates_pushes, true)
        {
            let nodes = (self.nodes_with)(|it| it.tracks);
            parts.extend(nodes.into_iter().map(|node| (node, Payload::probe())));
        }
        self.add((Kind::Subscribe, command.flags), Reply::Merged(Merge::Any), parts)
    }

    pub(super) fn unsubscribe(&mut self, call: &Call<'_>) -> Planned {
        let mut parts = self.parts_by_slot(call);
        if parts.is_empty() {
            let nodes = match call.command.has_keys {
                true => (self.nodes_with)(|it| it.shard_channels > 0),
                false => (self.nodes_with)(|it| it.channels > 0),
            };
            // Without subscriptions, any session can confirm, unless the request has a slot.
            let has_slot = call.command.has_keys && call.request.len() > 1;
            let nodes = or(nodes, if has_slot { Target::First } else { Target::Home });
            parts.extend(nodes.into_iter().map(|node| (node, Payload::Request(call.index))));
        }
        self.add((Kind::Unsubscribe, call.command.flags), Reply::Merged(Merge::Any), parts)
    }

    /// With several shards, a part for each run of shard channels with the same slot. The parts
    /// then have the order of the confirmations.
    fn parts_by_slot(&self, call: &Call<'_>) -> Vec<(Target, Payload)> {
        if !(call.command.has_keys && self.is_sharded()) {
            return Vec::new();
        }
        let channels: Vec<&[u8]> = call.request.args().skip(1).collect();
        let runs = channels.chunk_by(|one, other| Slot::of(one) == Slot::of(other));
        let parts = runs.map(|run| {
            let args = [&[call.request.arg(0)][..], run].concat();
            (Target::Slot(Slot::of(run[0])), Payload::Encoded(encode_command(&args)))
        });
        parts.collect()
    }

    /// Plans a request for each primary that owns one of its shard channels.
    pub(super) fn ask_channel_owners(&mut self, call: &Call<'_>, merge: Merge) -> Planned {
        let layout = self.layout;
        let owner = |channel| layout.owner(Slot::of(channel)).map(|node| node.id);
        let ids: BTreeSet<_> = call.request.args().skip(2).filter_map(owner).collect();
        let owners = layout.primaries.iter().filter(|primary| ids.contains(&primary.0));
        let targets = owners.map(|&(id, slot)| Target::Shard(id, slot)).collect();
        self.fan_out(call, Kind::Barrier, Reply::Merged(merge), or(targets, Target::Any))
    }
}
