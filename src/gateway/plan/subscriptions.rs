//! The requests that change subscriptions. `router/subscriptions.rs` says which nodes hold them.

use std::collections::BTreeSet;

use super::{Call, Planned, Planner, or};
use crate::base::Slot;
use crate::commands::pubsub::kind_of;
use crate::gateway::effect::Effect;
use crate::gateway::part::{Payload, Target};
use crate::gateway::reply::Reply;
use crate::gateway::round::Kind;
use crate::gateway::subscriptions::{Change, is_for_events};
use crate::gateway::tracking::Recipient;
use crate::resp::{Proto, encode_command};
use crate::spec::Merge;

impl Planner<'_, '_> {
    pub(super) fn subscribe(&mut self, call: &Call<'_>) -> Planned {
        if !self.round.admits(Kind::Alone) {
            return Planned::Later;
        }
        let Call { command, request, index } = *call;
        let target = if command.has_keys { Target::First } else { self.holder() };
        let mut parts = self.parts_by_slot(call);
        if parts.is_empty() {
            parts.push((target, Payload::Request(index)));
        }
        let kind = kind_of(command.spec);
        let mut events = vec![request.arg(0)];
        events.extend(request.args().skip(1).filter(|name| is_for_events(kind, name)));
        if events.len() > 1 && self.is_sharded() {
            let others = self.layout.live.iter().filter(|primary| match target {
                Target::Node(holder) => primary.0 != holder,
                _ => !self.layout.is_first(primary.0),
            });
            let payload = || Payload::Encoded(encode_command(&events));
            parts.extend(others.map(|&(id, slot)| (Target::Shard(id, slot), payload())));
        }
        // Each link that tracks must have changed its protocol before the confirmation.
        if self.cx.client.proto == Proto::Resp2
            && self.modes.recipient() == Recipient::Own
            && !std::mem::replace(&mut self.modes.translates_pushes, true)
        {
            let nodes = (self.nodes_with)(|it| it.tracks);
            parts.extend(nodes.into_iter().map(|node| (node, Payload::probe())));
        }
        self.change(call, true, parts)
    }

    /// The node for new channels and patterns. If outages are contained, the first ones can move as
    /// PUBLISH does, and the others join them.
    fn holder(&self) -> Target {
        if !self.cx.settings.contains_outages() {
            return Target::First;
        }
        let holder = self.modes.subscriptions.as_ref().and_then(|it| it.holder).map(Target::Node);
        holder
            .filter(|it| (self.nodes_with)(|it| it.channels > 0).contains(it))
            .unwrap_or(Target::Any)
    }

    pub(super) fn unsubscribe(&mut self, call: &Call<'_>) -> Planned {
        if !self.round.admits(Kind::Alone) {
            return Planned::Later;
        }
        let mut parts = self.parts_by_slot(call);
        if parts.is_empty() {
            let nodes = match call.command.has_keys {
                true => (self.nodes_with)(|it| it.shard_channels > 0),
                false => (self.nodes_with)(|it| it.channels > 0),
            };
            // Without subscriptions, any session can run it, unless the request has a slot.
            let has_slot = call.command.has_keys && call.request.len() > 1;
            let nodes = or(nodes, if has_slot { Target::First } else { Target::Home });
            parts.extend(nodes.into_iter().map(|node| (node, Payload::Request(call.index))));
        }
        self.change(call, false, parts)
    }

    fn change(&mut self, call: &Call<'_>, begins: bool, parts: Vec<(Target, Payload)>) -> Planned {
        self.modes.subscriptions.get_or_insert_default();
        let kind = kind_of(call.command.spec);
        let change = Change { kind, begins, request: call.index };
        self.round.effect = Some(Effect::Subscription(change));
        self.add((Kind::Alone, call.nature()), Reply::OnlyError, parts)
    }

    /// With several shards, a part for each run of shard channels with the same slot.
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
        self.fan_out(call, Kind::Alone, Reply::Merged(merge), or(targets, Target::Any))
    }
}
