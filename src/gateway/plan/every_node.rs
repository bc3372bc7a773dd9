//! The plans of the requests that concern the clients of every node's gateway.

use super::{Call, Planned, Planner};
use crate::base::number::parse_i64;
use crate::commands::acl::DENIALS_SHOWN;
use crate::commands::gateway::clients::{Broadcast, broadcast, is_kill_by_address};
use crate::gateway::effect::Effect;
use crate::gateway::every_node::{Inquiry, Question};
use crate::gateway::part::{Payload, Target};
use crate::gateway::reply::Reply;
use crate::gateway::round::Kind;
use crate::resp::encode_command;
use crate::spec::Properties;

impl Planner<'_, '_> {
    /// Plans CLIENT LIST, KILL or UNBLOCK, or ACL LOG.
    pub(super) fn ask_every_node(&mut self, call: &Call<'_>) -> Planned {
        let request = call.request;
        if call.command.spec.has(Properties::SHOWS_DENIALS) {
            let count = |arg| parse_i64(arg).and_then(|it| usize::try_from(it).ok()).unwrap_or(0);
            let question = match request.get(2) {
                Some(arg) if arg.eq_ignore_ascii_case(b"reset") => Question::Reset,
                arg => Question::Denials(arg.map_or(DENIALS_SHOWN, count)),
            };
            return self.inquire(call, question, &encode_command(&Vec::from_iter(request.args())));
        }
        let Broadcast { encoded, named } = broadcast(request);
        let question = match call.command.spec {
            spec if spec.has(Properties::KILLS_CLIENTS) => {
                Question::Kill { named, is_by_address: is_kill_by_address(request) }
            }
            spec if spec.has(Properties::UNBLOCKS_CLIENT) => Question::Unblock,
            _ => Question::Clients,
        };
        self.inquire(call, question, &encoded)
    }

    pub(super) fn monitor(&mut self, call: &Call<'_>) -> Planned {
        match self.round.admits_effect(Effect::Monitor) {
            true => self.inquire(call, Question::Monitor, &encode_command(&["PEER", "MONITOR"])),
            false => Planned::Later,
        }
    }

    /// Plans CLIENT ID. Another connection may then redirect its invalidations to this one. If the
    /// links to the primaries exist by then, the client need not drop its cache for their start.
    pub(super) fn client_id(&mut self, call: &Call<'_>) -> Planned {
        let layout = self.layout;
        let others = layout.live.iter().filter(|primary| primary.0 != layout.view.my_id());
        let probes = others.map(|primary| (Target::Optional(primary.0), Payload::probe()));
        let parts = probes.chain([(Target::Home, Payload::Request(call.index))]);
        self.add((Kind::Alone, call.nature()), Reply::Relayed, parts)
    }

    /// A node that is marked FAIL may still have clients and a log, so a kill or a reset must
    /// report it.
    fn inquire(&mut self, call: &Call<'_>, kind: Question, request: &[u8]) -> Planned {
        let view = &self.layout.view;
        let needs_failed = matches!(kind, Question::Kill { .. } | Question::Reset);
        let others =
            view.nodes.iter().filter(|it| it.id != view.my_id() && (needs_failed || !it.failed));
        let targets: Vec<_> =
            others.map(|node| Target::Optional(node.id)).chain([Target::Home]).collect();
        let reply = Reply::EveryNode(Box::new(Inquiry { kind, nodes: targets.len() }));
        let parts = targets.into_iter().map(|target| (target, Payload::Encoded(request.to_vec())));
        self.add((Kind::Alone, call.nature()), reply, parts)
    }
}
