//! The plan of INFO, which asks the primaries unless the client may get a shared reply.

use std::sync::Arc;

use super::{Call, Planned, Planner, is_read};
use crate::commands::server::info::{section_set, with_policy};
use crate::gateway::info::{Sharing, primaries, spares};
use crate::gateway::part::{Payload, Target};
use crate::gateway::reply::Reply;
use crate::gateway::round::Kind;
use crate::resp::{Encoder, encode_command};
use crate::spec::{Flags, Route};

/// The shared replies that show the effects of all earlier requests of a client.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::gateway) struct Freshness {
    /// The client may have changed a primary since its latest INFO that asked the primaries.
    is_outdated: bool,
    /// The ticket of that INFO.
    oldest_ticket: u64,
}

impl Freshness {
    /// Notes a request. Reads, and the requests with which a library sets up a connection, change
    /// only counters.
    #[inline]
    pub(super) fn note(&mut self, route: Route, flags: Flags) {
        self.is_outdated |= !is_read(flags)
            && !matches!(
                route,
                Route::Session
                    | Route::Ping
                    | Route::Home
                    | Route::ClientId
                    | Route::Ignored
                    | Route::Info
            );
    }
}

impl Planner<'_, '_> {
    pub(super) fn info(&mut self, call: &Call<'_>) -> Planned {
        if !self.round.admits(Kind::Alone) {
            return Planned::Later;
        }
        let primaries = primaries(call.request, self.layout);
        let mut sharing = None;
        if !primaries.is_empty() {
            let shared = &self.cx.server.shared_info;
            let sections = section_set(call.request.args().skip(1));
            let freshness = &mut self.modes.freshness;
            if !freshness.is_outdated
                && let Some(text) = shared.find(sections, freshness.oldest_ticket, self.cx.now)
            {
                let mut out = Encoder::new(self.cx.client.proto);
                let settings = self.cx.settings;
                match settings.maxmemory_databases.is_empty() {
                    true => out.verbatim(*b"txt", &text),
                    false => {
                        let policy = settings.policy_of(self.cx.client.db);
                        out.verbatim(*b"txt", &with_policy(&text, policy));
                    }
                }
                return self.reply(out.into_bytes());
            }
            let ticket = shared.take_ticket(sections, self.cx.now);
            *freshness = Freshness { is_outdated: false, oldest_ticket: ticket.number };
            sharing = Some(Box::new(Sharing { replies: Arc::clone(shared), ticket }));
        }
        let reply = Reply::Info { asked: primaries.len(), sharing };
        let no_section = || Payload::Encoded(encode_command(&["INFO", "none"]));
        let spares = spares(call.request, self.layout).into_iter();
        let spares = spares.map(|id| (Target::Optional(id), no_section()));
        let targets = primaries.into_iter().map(Target::Optional).chain([Target::Home]);
        let parts = targets.map(|target| (target, Payload::Request(call.index)));
        self.add((Kind::Alone, call.nature()), reply, spares.chain(parts))
    }
}
