//! Scripts. The gateway keeps its clients' scripts in its own node's script cache, so that it can
//! supply them to a primary that lacks them: that of another shard, or one that was just promoted.

use std::sync::Arc;

use super::{Call, Planned, Planner, shards};
use crate::commands::scripting::cache::{ScriptCache, parse_sha};
use crate::gateway::part::{Payload, Target};
use crate::gateway::reply::Reply;
use crate::gateway::round::Kind;
use crate::resp::encode_command;
use crate::spec::{Merge, Properties};
use crate::state::scripting::scripts::CachedScript;

impl Call<'_> {
    /// Whether the request names a script by its digest, so that a node may lack the script.
    pub(super) fn has_digest(&self) -> bool {
        self.command.spec.has(Properties::RUNS_DIGEST)
    }
}

impl Planner<'_, '_> {
    /// Plans a call of a script or function.
    #[inline(never)]
    pub(super) fn call_script(&mut self, call: &Call<'_>, kind: Kind, target: Target) -> Planned {
        let script = self.note_script(call);
        let reply = match script.as_ref().filter(|script| self.is_for_steps(call, script)) {
            Some(script) if self.cx.settings.gateway_stepwise => {
                match self.plan_deleting_script(call, script) {
                    Some(planned) => return planned,
                    None => Reply::Relayed,
                }
            }
            Some(_) => Reply::Advised,
            None => Reply::Relayed,
        };
        let payload = match script.filter(|_| call.has_digest()) {
            Some(script) => Payload::Call { request: call.index, script, was_missing: false },
            None => Payload::Request(call.index),
        };
        self.add((kind, call.nature()), reply, [(target, payload)])
    }

    /// Plans a SCRIPT subcommand for all shards. It leaves out failed primaries, which get their
    /// scripts when they need them.
    pub(super) fn manage_scripts(&mut self, call: &Call<'_>, merge: Merge) -> Planned {
        if !self.round.admits(Kind::Alone) {
            return Planned::Later;
        }
        let targets = shards(&self.layout.live).into_iter();
        let mut parts: Vec<_> = targets.map(|it| (it, Payload::Request(call.index))).collect();
        if call.command.spec.has(Properties::FLUSHES_SCRIPTS) {
            // Send the client's own request, so that all nodes reject invalid arguments.
            let others = self.flushes_of_other_nodes().into_iter();
            parts.extend(others.map(|(target, _)| (target, Payload::Request(call.index))));
        }
        self.round.changes_nodes = call.command.spec.changes_each_node();
        self.add((Kind::Alone, call.nature()), Reply::Merged(merge), parts)
    }

    /// The parts that flush the scripts of all nodes except the live primaries. The gateways of
    /// those nodes would otherwise supply the scripts again.
    pub(super) fn flushes_of_other_nodes(&self) -> Vec<(Target, Payload)> {
        let others = self.layout.view.nodes.iter().filter(|node| !self.layout.is_live(node.id));
        let flush = || Payload::Encoded(encode_command(&["SCRIPT", "FLUSH"]));
        others.map(|node| (Target::Optional(node.id), flush())).collect()
    }

    /// The script whose text or digest a request has. A text is added to the cache.
    pub(super) fn note_script(&self, call: &Call<'_>) -> Option<Arc<CachedScript>> {
        let cx = &*self.cx;
        let request = call.request;
        let (text, is_loaded) = match call.command.spec {
            spec if spec.has(Properties::RUNS_TEXT) => (request.arg(1), false),
            spec if spec.has(Properties::LOADS_SCRIPT) => (request.arg(2), true),
            _ if call.has_digest() => {
                return cx.server.scripts.find(&parse_sha(request.arg(1))?, cx.now);
            }
            _ => return None,
        };
        let cache = ScriptCache { server: cx.server, table: cx.table, now: cx.now };
        // If the script is invalid, the node that runs the request reports that.
        let sha = cache.add(text, is_loaded, cx.client.shared.worker(), cx.settings).ok()?;
        cx.server.scripts.find(&sha, cx.now)
    }
}
