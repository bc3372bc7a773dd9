//! CLIENT KILL for all nodes. Each node kills the matching clients of its own ports, and the links
//! of those clients close with them.

use super::{Call, Planned, Planner};
use crate::commands::gateway::kill::for_one_of_all_nodes;
use crate::gateway::reply::Reply;
use crate::gateway::round::{Kind, Payload, Target};

impl Planner<'_, '_> {
    /// Plans the request for every node, even one that is marked FAIL: it may still have clients,
    /// so the reply must report it.
    pub(super) fn kill_on_all_nodes(&mut self, call: &Call<'_>) -> Planned {
        let view = &self.layout.view;
        let request = for_one_of_all_nodes(call.request);
        let others = view.nodes.iter().filter(|node| node.id != view.my_id());
        let targets = others.map(|node| Target::Optional(node.id)).chain([Target::Home]);
        let parts = targets.map(|target| (target, Payload::Encoded(request.clone())));
        let reply = Reply::Kills { nodes: view.nodes.len() };
        self.add((Kind::Alone, call.nature()), reply, parts)
    }
}
