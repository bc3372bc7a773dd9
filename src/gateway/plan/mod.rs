//! Planning: turns each request into parts with targets, by the route of its command.
//!
//! Whether a request is allowed depends on `cluster-single-shard`, and never on the layout.

mod keys;
mod scripts;
mod transaction;
mod watch;

use self::transaction::Transaction;
use self::watch::Watch;
use super::link::Remote;
use super::pushes::may_match_events;
use super::reply::Reply;
use super::round::{Kind, Payload, Round, Target, Tracking, Traits};
use super::{Context, Layout};
use crate::base::number::parse_i64;
use crate::base::{NodeId, Slot};
use crate::commands::admission::{self, Latest};
use crate::commands::gateway::fence::USES_DATA;
use crate::commands::gateway::{not_offered, scan::Cursor};
use crate::commands::scan::read_cursor;
use crate::commands::{Registered, permission};
use crate::resp::{Encoder, RawRequest, encode_command};
use crate::spec::{Channels, CmdError, CmdResult, Flags, Group, Merge, Route};

const OK: &[u8] = b"+OK\r\n";
const NO_REDIRECT: CmdError = CmdError::text(
    "ERR REDIRECT needs cluster-single-shard yes on the gateway, because a client ID belongs to \
     one node. Use RESP3 (HELLO 3) without REDIRECT",
);

/// The state of a connection that the gateway keeps itself, instead of a node. RESET clears all of
/// it except `closed_acks`.
#[derive(Debug, Default)]
pub(super) struct Modes {
    transaction: Option<Box<Transaction>>,
    pub watch: Option<Watch>,
    pub tracking: Tracking,
    /// CLIENT CACHING applies to the next request.
    is_caching: bool,
    /// The client has made a subscription that can match keyspace events. Cleared when it has no
    /// subscriptions left.
    pub wants_events: bool,
    /// If links with writes have closed since the last WAIT, the number of replicas that are known
    /// to have those writes.
    pub closed_acks: Option<u32>,
}

/// The result of planning a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Planned {
    Added,
    /// The request cannot join this round, and must start the next one. Nothing has changed.
    Later,
    /// The connection must close.
    Fatal,
}

/// A request with a known command, and its index in the parsed batch.
struct Call<'r> {
    command: &'static Registered,
    request: RawRequest<'r>,
    index: usize,
}

/// The planner of one round.
pub(super) struct Planner<'p, 'c> {
    pub cx: &'p mut Context<'c>,
    pub layout: &'p Layout,
    /// Lists the nodes whose sessions have a certain state.
    pub nodes_with: &'p dyn Fn(fn(Remote) -> bool) -> Vec<Target>,
    pub modes: &'p mut Modes,
    pub round: &'p mut Round,
    pub latest: Option<Latest<'p>>,
}

impl<'p> Planner<'p, '_> {
    #[inline]
    pub fn plan(&mut self, request: RawRequest<'p>, index: usize) -> Planned {
        let command = match admission::look_up(self.cx.table, request, self.latest) {
            Ok(command) => command,
            Err(_) if admission::is_http(request) => return Planned::Fatal,
            Err(error) => return self.reject(None, error),
        };
        self.latest = Some(Latest { name: request.arg(0), command });
        let call = &Call { command, request, index };
        let admitted = admission::before_forwarding(command, request, self.cx.client);
        let planned = match admitted.and_then(|()| self.route(call)) {
            Ok(planned) => planned,
            // A denied SELECT has its own round too, so that no request runs behind it.
            Err(_) if self.is_select(call) && !self.round.admits(session_kind(call)) => {
                Planned::Later
            }
            Err(error) => self.reject(Some(call), error),
        };
        // As on a node, CLIENT CACHING stays in effect across CLIENT subcommands and until the end
        // of a transaction.
        if self.modes.is_caching && planned == Planned::Added && self.modes.transaction.is_none() {
            self.modes.is_caching =
                command.is_subcommand && command.spec.group == Group::Connection;
        }
        planned
    }

    #[inline]
    fn is_sharded(&self) -> bool {
        !self.cx.settings.cluster_single_shard
    }

    #[inline]
    fn route(&mut self, call: &Call<'_>) -> CmdResult<Planned> {
        if self.modes.transaction.is_some() && !call.command.flags.contains(Flags::NOT_QUEUED) {
            return self.queue(call);
        }
        if !matches!(call.command.route, Route::Keys | Route::Split(_)) {
            return self.route_without_keys(call);
        }
        let slot = match (self.slot_of(call), call.command.route) {
            (Err(_), Route::Split(merge)) => return self.split(call, merge),
            (slot, _) => slot?,
        };
        let kind = match slot {
            _ if call.command.flags.contains(Flags::BLOCKING) => Kind::Blocking,
            // A publish gets its own round, so that it cannot overtake the client's earlier writes.
            Some(_) if call.command.flags.contains(Flags::PUBSUB) => Kind::Barrier,
            Some(_) => Kind::Slots,
            None => Kind::First,
        };
        if call.command.spec.group == Group::Scripting {
            return Ok(self.call_script(call, kind, owner_of(slot)));
        }
        Ok(self.relay(call, kind, owner_of(slot)))
    }

    #[inline(never)]
    fn route_without_keys(&mut self, call: &Call<'_>) -> CmdResult<Planned> {
        let spec = call.command.spec;
        if spec.group == Group::Cluster && !self.cx.settings.gateway_cluster_commands {
            return Err(CmdError::ClusterDisabled);
        }
        Ok(match call.command.route {
            Route::Refused if call.command.flags.contains(Flags::SHARES) => {
                self.relay(call, Kind::Barrier, Target::Home)
            }
            Route::Refused => return Err(not_offered(call.command)),
            Route::AllShards(merge) if spec.container() == "script" => {
                self.manage_scripts(call, merge)
            }
            Route::AllShards(merge) if self.is_sharded() => {
                // Start at a random shard, because RANDOMKEY returns the first non-nil reply.
                let mut shards = shards(&self.layout.primaries);
                let start = self.cx.rng.index(shards.len());
                shards.rotate_left(start);
                self.fan_out(call, Kind::Barrier, Reply::Merged(merge), shards)
            }
            Route::First | Route::AllShards(_) | Route::Keys | Route::Split(_) => {
                self.relay(call, Kind::First, Target::First)
            }
            Route::Ping => match (self.nodes_with)(Remote::is_subscribed).first() {
                Some(&node) => self.relay(call, Kind::Barrier, node),
                None => self.relay(call, Kind::Home, Target::Home),
            },
            Route::Home => self.relay(call, Kind::Home, Target::Home),
            Route::Session => self.relay(call, session_kind(call), Target::Home),
            Route::Reset => self.relay(call, Kind::Reset, Target::Home),
            Route::Ignored => self.reply(OK),
            Route::Info => {
                let primaries = self.layout.primaries.iter().map(|it| Target::Optional(it.0));
                self.fan_out(call, Kind::Info, Reply::Info, primaries.chain([Target::Home]))
            }
            Route::Scan => {
                let cursor = Cursor::from_number(read_cursor(call.request.arg(1))?);
                self.relay(call, Kind::Barrier, Target::Slot(cursor.slot))
            }
            Route::Wait => self.wait(call),
            Route::Multi => self.multi(),
            Route::Exec => self.exec(),
            Route::Discard => self.discard(),
            Route::Watch => self.watch(call)?,
            Route::Unwatch => self.unwatch(),
            Route::Subscribe => self.subscribe(call)?,
            Route::Unsubscribe => self.unsubscribe(call)?,
            Route::Tracking => self.tracking(call)?,
            Route::Caching => self.caching(call),
        })
    }

    fn is_select(&self, call: &Call<'_>) -> bool {
        call.command.flags.contains(Flags::SELECTS) && self.modes.transaction.is_none()
    }

    #[inline(always)]
    fn add(
        &mut self,
        (kind, flags): (Kind, Flags),
        reply: Reply,
        parts: impl IntoIterator<Item = (Target, Payload)>,
    ) -> Planned {
        if !self.round.admits(kind) {
            return Planned::Later;
        }
        let traits = Traits {
            may_write: may_write(flags),
            uses_data: flags.intersects(USES_DATA),
            is_caching: self.modes.is_caching,
        };
        self.round.add(reply, traits, parts);
        Planned::Added
    }

    #[inline]
    fn relay(&mut self, call: &Call<'_>, kind: Kind, target: Target) -> Planned {
        self.fan_out(call, kind, Reply::Relayed, [target])
    }

    #[inline]
    fn fan_out(
        &mut self,
        call: &Call<'_>,
        kind: Kind,
        reply: Reply,
        targets: impl IntoIterator<Item = Target>,
    ) -> Planned {
        let parts = targets.into_iter().map(|target| (target, Payload::Request(call.index)));
        self.add((kind, call.command.flags), reply, parts)
    }

    /// Adds a reply that needs no node.
    fn reply(&mut self, encoded: impl Into<std::borrow::Cow<'static, [u8]>>) -> Planned {
        self.round.add(Reply::Ready(encoded.into()), Traits::default(), []);
        Planned::Added
    }

    /// Adds an error reply that does not fail the open transaction.
    fn fail(&mut self, error: &CmdError) -> Planned {
        let mut out = Encoder::default();
        out.error(error.wire());
        let stats = &self.cx.server.stats;
        let worker = self.cx.client.shared.worker();
        stats.count_error(worker, &error.to_string());
        stats.worker(worker).errors.add(1);
        self.reply(out.into_bytes())
    }

    /// Adds the error of a request that may not run. That also fails the open transaction.
    #[cold]
    fn reject(&mut self, call: Option<&Call<'_>>, error: CmdError) -> Planned {
        if let Some(&Call { command, request, .. }) = call.filter(|_| error.is_noperm()) {
            let Context { server, client, now, .. } = &*self.cx;
            let context = if self.modes.transaction.is_some() { "multi" } else { "toplevel" };
            client.shared.record_command(command.index);
            permission::DenialLog { server, client, context, now: *now }.add(command, request);
        }
        let error = self.abort_transaction(call, error);
        self.fail(&error)
    }

    fn wait(&mut self, call: &Call<'_>) -> Planned {
        let nodes = or_first((self.nodes_with)(|it| it.has_written));
        self.fan_out(call, Kind::Wait, Reply::Wait { closed_acks: self.modes.closed_acks }, nodes)
    }

    fn subscribe(&mut self, call: &Call<'_>) -> CmdResult<Planned> {
        let Call { command, request, index } = *call;
        let mut parts = vec![(owner_of(self.slot_of(call)?), Payload::Request(index))];
        let is_pattern = command.spec.channels == Channels::Patterns;
        let mut events = vec![request.arg(0)];
        events.extend(request.args().skip(1).filter(|name| may_match_events(name, is_pattern)));
        let wants_events = events.len() > 1 && self.is_sharded() && !command.has_keys;
        if wants_events {
            let others = shards(&self.layout.live).into_iter().skip(1);
            parts.extend(others.map(|it| (it, Payload::Encoded(encode_command(&events)))));
        }
        let planned = self.add((Kind::Subscribe, command.flags), Reply::Merged(Merge::Any), parts);
        self.modes.wants_events |= wants_events && planned == Planned::Added;
        Ok(planned)
    }

    fn unsubscribe(&mut self, call: &Call<'_>) -> CmdResult<Planned> {
        let nodes = match self.slot_of(call)? {
            Some(slot) => vec![Target::Slot(slot)],
            None if call.command.has_keys => (self.nodes_with)(|it| it.shard_channels > 0),
            None => (self.nodes_with)(|it| it.channels > 0),
        };
        Ok(self.fan_out(call, Kind::Unsubscribe, Reply::Merged(Merge::Any), or_first(nodes)))
    }

    /// Plans CLIENT TRACKING. The mode takes effect if the nodes accept the arguments.
    fn tracking(&mut self, call: &Call<'_>) -> CmdResult<Planned> {
        let mut mode = Tracking::On;
        let mut options = call.request.args().skip(3);
        while let Some(option) = options.next() {
            match &option.to_ascii_uppercase()[..] {
                b"REDIRECT" if self.is_sharded() => return Err(NO_REDIRECT),
                b"REDIRECT" | b"PREFIX" => _ = options.next(),
                b"OPTIN" => mode = Tracking::OptIn,
                b"OPTOUT" => mode = Tracking::OptOut,
                b"BCAST" => mode = Tracking::Broadcast,
                _ => {}
            }
        }
        let is_on = call.request.arg(2).eq_ignore_ascii_case(b"on");
        let kind = Kind::Tracking(if is_on { mode } else { Tracking::Off });
        Ok(self.fan_out(call, kind, Reply::Merged(Merge::Any), shards(&self.layout.live)))
    }

    fn caching(&mut self, call: &Call<'_>) -> Planned {
        match (self.modes.tracking, &call.request.arg(2).to_ascii_uppercase()[..]) {
            (Tracking::OptIn, b"YES") | (Tracking::OptOut, b"NO") => {
                self.modes.is_caching = true;
                self.reply(OK)
            }
            // The request is invalid. Forward it, so that a node produces the error reply.
            _ => self.relay(call, Kind::First, Target::First),
        }
    }
}

impl Modes {
    pub fn reset(&mut self) {
        *self = Modes { closed_acks: self.closed_acks, ..Modes::default() };
    }
}

/// The kind of a request that changes the home session.
fn session_kind(call: &Call<'_>) -> Kind {
    match call.command.flags.contains(Flags::SELECTS) {
        true => Kind::Select(call.request.get(1).and_then(parse_i64).unwrap_or(-1)),
        false => Kind::Session,
    }
}

#[inline]
fn may_write(flags: Flags) -> bool {
    flags.contains(Flags::WRITE) || flags.contains(Flags::MAY_REPLICATE | Flags::NO_MANDATORY_KEYS)
}

/// A target for each of these primaries. If there is none, the only target is `Target::First`, so
/// the request waits until a primary has slots.
fn shards(primaries: &[(NodeId, Slot)]) -> Vec<Target> {
    or_first(primaries.iter().map(|&(id, slot)| Target::Shard(id, slot)).collect())
}

#[inline]
fn owner_of(slot: Option<Slot>) -> Target {
    slot.map_or(Target::First, Target::Slot)
}

fn or_first(targets: Vec<Target>) -> Vec<Target> {
    if targets.is_empty() { vec![Target::First] } else { targets }
}

#[cfg(test)]
mod tests {
    use crate::commands::Table;
    use crate::spec::Route;

    #[test]
    fn every_command_has_a_route() {
        let all = Table::get().all().iter();
        let lacking = all.filter(|command| match command.spec.route() {
            None => true,
            Some(Route::Split(_)) => !matches!(command.key_range, Some((1, ..0, _))),
            Some(Route::First | Route::AllShards(_)) => command.has_keys,
            Some(_) => false,
        });
        let names: Vec<_> = lacking.map(|command| command.spec.name).collect();
        assert!(names.is_empty(), "declare a route in `gateway` for {names:?}");
    }
}
