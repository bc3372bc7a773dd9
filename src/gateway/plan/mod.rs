//! Planning: turns each request into parts with targets, by the route of its command.
//!
//! Whether a request is allowed depends on `cluster-single-shard` and on its database's placement,
//! and never on the owners of the slots.

mod all_shards;
mod every_node;
mod info;
mod keys;
mod replies;
mod scan;
mod scripts;
mod sharding;
mod steps;
mod subscriptions;
mod tracking;
mod transaction;
mod watch;
mod whole;

use self::info::Freshness;
use self::replies::Replies;
use self::transaction::Transaction;
use self::watch::{FailedWatch, Watch};
use super::context::Context;
use super::effect::Effect;
use super::layout::Layout;
use super::outcome::Class;
use super::part::{Payload, Target};
use super::remote::Remote;
use super::reply::{Answers, Reply};
use super::round::Basis;
use super::round::{Kind, Round, Traits};
use super::steps::{Steps, Verdict};
use super::subscriptions::Wanted;
use super::tracking::{Mode, Options, Recipient, Search};
use super::wait_limit::WaitLimit;
use crate::base::number::parse_i64;
use crate::base::{Millis, NodeId, Slot};
use crate::commands::admission::{self, Latest};
use crate::commands::gateway::refusals::USES_DATA;
use crate::commands::gateway::{check_selection, not_offered};
use crate::commands::server::slowlog;
use crate::commands::{Registered, permission};
use crate::resp::{Encoder, Proto, RawRequest};
use crate::spec::{CmdError, CmdResult, Flags, Group, Merge, Properties, Route};
use crate::state::clients::client::Selection;
use crate::state::metrics::incompatible::KeySpan;

pub(super) const OK: &[u8] = b"+OK\r\n";
/// The flags of writes and scripts.
const HAS_EFFECTS: Flags = Flags::WRITE.union(Flags::MAY_REPLICATE).union(Flags::NO_MANDATORY_KEYS);

/// The state of a connection that the gateway keeps itself, instead of a node. RESET clears all of
/// it except `wait_limit` and `freshness`.
#[derive(Debug, Default)]
pub(super) struct Modes {
    transaction: Option<Box<Transaction>>,
    pub watch: Option<Watch>,
    /// A WATCH has failed for a reason that one server does not have, so the next EXEC must fail.
    failed_watch: Option<FailedWatch>,
    /// The watched keys, which are outdated while `watch` is `None`.
    watched: Option<Box<KeySpan>>,
    /// `None` while tracking is off.
    pub tracking: Option<Box<Options>>,
    /// The options of the latest CLIENT TRACKING, until they take effect or are rejected.
    pub next_tracking: Option<Box<Options>>,
    /// Since when a client with BCAST has missed the invalidations of a primary.
    pub gap_since: Option<Millis>,
    /// The client is a RESP2 subscriber that has redirected invalidations to itself. Its links use
    /// RESP3, because a RESP2 session would need a redirect and a subscription on its own node.
    pub translates_pushes: bool,
    /// The result of the search for the connection to which the next request redirects.
    pub search: Option<Search>,
    pub replies: Replies,
    /// The client has run MONITOR.
    pub is_monitor: bool,
    /// CLIENT CACHING applies to the next request.
    is_caching: bool,
    /// `None` until the client's first request about subscriptions.
    pub subscriptions: Option<Box<Wanted>>,
    /// The error for the next request, whose bytes the parser has discarded.
    pub refusal: Option<Box<CmdError>>,
    pub wait_limit: WaitLimit,
    /// The request that runs in steps. While there is one, the round has its latest step.
    pub steps: Option<Box<Steps>>,
    /// The result of the rehearsal of the next request.
    pub verdict: Option<Verdict>,
    /// The next request has waited for a gathering, and may do so until this time.
    held_until: Option<Millis>,
    /// The transactions of a round that may be planned again, each with its request's index.
    sent_transactions: Vec<(usize, Box<Transaction>)>,
    freshness: Freshness,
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

impl Call<'_> {
    #[inline]
    fn nature(&self) -> Nature {
        let flags = self.flags();
        Nature { flags, class: Class::with_flags(self.command, flags) }
    }

    /// The command's flags, but a read of streams is blocking only with the option BLOCK.
    #[inline]
    fn flags(&self) -> Flags {
        let flags = self.command.flags;
        let cannot_block = flags.contains(Flags::BLOCKING)
            && self.command.spec.group == Group::Stream
            && !self.request.args().any(|arg| arg.eq_ignore_ascii_case(b"BLOCK"));
        if cannot_block { flags.difference(Flags::BLOCKING) } else { flags }
    }
}

/// The flags and the class of a command, or of a whole transaction.
#[derive(Clone, Copy, Debug)]
struct Nature {
    flags: Flags,
    class: Class,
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
    /// This node is a replica that may serve reads while it has a read lease.
    pub may_read_locally: bool,
}

impl<'p> Planner<'p, '_> {
    #[inline]
    pub fn plan(&mut self, request: RawRequest<'p>, index: usize) -> Planned {
        let command = match admission::look_up(self.cx.table, request, self.latest) {
            Ok(command) => command,
            Err(_) if admission::is_http(request) => return Planned::Fatal,
            Err(unknown) => {
                let error = self.modes.refusal.take().map_or(unknown, |error| *error);
                return self.reject(None, error);
            }
        };
        self.latest = Some(Latest { name: request.arg(0), command });
        let call = &Call { command, request, index };
        let mut admitted = admission::before_forwarding(command, request, self.cx.client);
        if matches!(self.cx.client.selection, Selection::Refused { .. }) {
            admitted = admitted.and_then(|()| self.admit_after_refused_select(command));
        }
        let planned = match admitted.and_then(|()| self.route(call)) {
            Ok(planned) => planned,
            // A denied SELECT has its own round too, so that no request runs behind it.
            Err(_) if self.is_select(call) && !self.round.admits_effect(session_effect(call)) => {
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

    #[cold]
    fn admit_after_refused_select(&mut self, command: &Registered) -> CmdResult<()> {
        let clients = &self.cx.server.stats.refused_select_clients;
        self.cx.client.count_use_after_refusal(command.flags, clients);
        check_selection(command, self.cx.client)
    }

    #[inline]
    fn is_sharded(&self) -> bool {
        !self.cx.settings.cluster_single_shard
    }

    /// Whether the rules of several shards apply to the keys of the connection's database.
    #[inline]
    fn is_divided(&self) -> bool {
        self.is_sharded() && !self.round.is_undivided
    }

    #[inline]
    fn route(&mut self, call: &Call<'_>) -> CmdResult<Planned> {
        if self.modes.transaction.is_some() && !call.command.flags.contains(Flags::NOT_QUEUED) {
            return self.queue(call);
        }
        if !matches!(call.command.route, Route::Keys | Route::Split(_)) {
            return self.route_without_keys(call);
        }
        self.modes.freshness.note(Route::Keys, call.command.flags);
        if self.round.is_undivided
            && let Some(planned) = self.route_in_whole(call)
        {
            return Ok(planned);
        }
        let slot = match (self.slot_of(call), call.command.route) {
            (Err(_), Route::Split(merge)) => return self.split(call, merge),
            (Err(cross_slot), _) => return self.plan_across_slots(call, cross_slot),
            (Ok(slot), _) => slot,
        };
        let kind = match slot {
            _ if call.flags().contains(Flags::BLOCKING) => Kind::Blocking,
            // A publish gets its own round, so that it cannot overtake the client's earlier writes.
            Some(_) if call.command.flags.contains(Flags::PUBSUB) => Kind::Alone,
            Some(slot) if call.command.flags.contains(Flags::DENY_OOM) => {
                if !self.admits_store(call.command, slot) {
                    return Ok(Planned::Later);
                }
                Kind::Slots
            }
            Some(_) => Kind::Slots,
            None if self.may_read_locally && self.is_local_read(call) => Kind::Local,
            None => Kind::First,
        };
        let target = match slot {
            Some(slot) => Target::Slot(slot),
            None => {
                if !call.has_one_key() {
                    self.record_if_across_slots(call, kind);
                }
                if kind == Kind::Local { Target::Home } else { self.target_without_slot(call) }
            }
        };
        if call.command.spec.group == Group::Scripting {
            return Ok(self.call_script(call, kind, target));
        }
        Ok(self.relay(call, kind, target))
    }

    /// Whether a request that stores data in a slot may join the round. A worker may pop a pushed
    /// ID at once and read its payload, so a push waits for the earlier writes to other slots.
    #[inline]
    fn admits_store(&mut self, command: &Registered, slot: Slot) -> bool {
        if stores_payload(command) {
            self.round.payloads.add(Some(slot));
            return true;
        }
        !(command.spec.has(Properties::PUSHES) && self.round.payloads.may_be_overtaken_by(slot))
    }

    /// Whether a request goes to the home session as a local read. A round that has been forwarded
    /// keeps its later reads, which then need no round of their own.
    #[inline]
    fn is_local_read(&self, call: &Call<'_>) -> bool {
        let needs_primary = self.modes.watch.is_some() || self.modes.tracking.is_some();
        if needs_primary || !call.command.is_local_read {
            return false;
        }
        let leases = &self.cx.server.leases;
        leases.demand.note_read(self.cx.now);
        self.round.kind != Some(Kind::First) && leases.may_be_usable()
    }

    #[inline(never)]
    fn route_without_keys(&mut self, call: &Call<'_>) -> CmdResult<Planned> {
        let spec = call.command.spec;
        self.modes.freshness.note(call.command.route, call.command.flags);
        if spec.group == Group::Cluster && !self.cx.settings.gateway_cluster_commands {
            return Err(CmdError::ClusterDisabled);
        }
        Ok(match call.command.route {
            Route::Refused if call.command.flags.contains(Flags::SHARES) => {
                self.relay(call, Kind::Alone, Target::Home)
            }
            Route::Refused => return Err(not_offered(call.command)),
            Route::AllShards(merge)
                if spec.has(Properties::FLUSHES_SCRIPTS | Properties::KILLS_SCRIPT) =>
            {
                self.manage_scripts(call, merge)
            }
            Route::AllShards(merge) if self.is_sharded() => self.ask_all_shards(call, merge),
            Route::AllSlots(merge) if self.is_sharded() => {
                self.plan_keys(call).unwrap_or_else(|| self.cover_all_slots(call, merge))
            }
            Route::ChannelOwners(merge) => self.ask_channel_owners(call, merge),
            Route::Answering(merge) => self.ask_primaries(call, merge),
            Route::EveryNode => self.ask_every_node(call),
            Route::Monitor => self.monitor(call),
            Route::First
            | Route::Any
            | Route::AllShards(_)
            | Route::AllSlots(_)
            | Route::Keys
            | Route::Split(_) => self.relay(call, Kind::First, self.target_without_slot(call)),
            Route::ClientId => self.client_id(call),
            Route::Ping => match (self.nodes_with)(Remote::is_subscribed).first() {
                Some(&node) if !(self.modes.translates_pushes || self.restores_subscriptions()) => {
                    self.relay(call, Kind::Alone, node)
                }
                _ => self.relay(call, Kind::Home, Target::Home),
            },
            Route::Home => self.relay(call, Kind::Home, Target::Home),
            Route::Session => self.relay_with(call, session_effect(call), Target::Home),
            Route::Reset => self.reset(call),
            Route::Reply if self.round.basis != Basis::Nothing => Planned::Later,
            Route::Reply => self.client_reply(call)?,
            Route::Ignored => self.reply(OK),
            Route::Info => self.info(call),
            Route::Scan => self.scan(call)?,
            Route::Wait => self.wait(call),
            Route::Multi => self.multi(),
            Route::Exec => self.exec(),
            Route::Discard => self.discard(),
            Route::Watch => self.watch(call)?,
            Route::Unwatch => self.unwatch(),
            Route::Subscribe => self.subscribe(call),
            Route::Unsubscribe => self.unsubscribe(call),
            Route::Tracking => self.tracking(call)?,
            Route::TrackingState => self.tracking_state(call),
            Route::Caching => self.caching(call),
        })
    }

    /// Plans RESET, whose own reply is sent even after CLIENT REPLY OFF.
    fn reset(&mut self, call: &Call<'_>) -> Planned {
        let planned = self.relay_with(call, Effect::Reset, Target::Home);
        if planned == Planned::Added && self.modes.replies == Replies::Off {
            self.modes.replies = Replies::On;
        }
        planned
    }

    fn restores_subscriptions(&self) -> bool {
        self.modes.restores_subscriptions(self.cx.settings.contains_outages(), self.cx.client.proto)
    }

    fn is_select(&self, call: &Call<'_>) -> bool {
        call.command.flags.contains(Flags::SELECTS) && self.modes.transaction.is_none()
    }

    #[inline(always)]
    fn add(
        &mut self,
        (kind, Nature { flags, class }): (Kind, Nature),
        reply: Reply,
        parts: impl IntoIterator<Item = (Target, Payload)>,
    ) -> Planned {
        if !self.round.admits(kind) {
            return Planned::Later;
        }
        if let Some(wanted) = &mut self.modes.subscriptions {
            wanted.is_shared |= flags.intersects(USES_DATA) && !wanted.is_empty();
        }
        let traits = Traits {
            class,
            may_write: may_write(flags),
            uses_data: flags.intersects(USES_DATA),
            is_read: is_read(flags),
            is_caching: self.modes.is_caching,
            adopts_watches: false,
        };
        self.round.add(reply, traits, parts);
        Planned::Added
    }

    #[inline]
    fn relay(&mut self, call: &Call<'_>, kind: Kind, target: Target) -> Planned {
        self.fan_out(call, kind, Reply::Relayed, [target])
    }

    fn relay_with(&mut self, call: &Call<'_>, effect: Effect, target: Target) -> Planned {
        match self.round.admits_effect(effect) {
            true => self.relay(call, Kind::Alone, target),
            false => Planned::Later,
        }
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
        self.add((kind, call.nature()), reply, parts)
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
        self.cx.count_error(&error.to_string());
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
        if let Some(call) = call {
            let stats = self.cx.server.stats.worker(self.cx.client.shared.worker());
            stats.by_command[call.command.index].rejected.add(1);
        }
        self.modes.verdict = None;
        self.modes.search = None;
        let error = self.abort_transaction(call, error);
        self.fail(&error)
    }

    fn wait(&mut self, call: &Call<'_>) -> Planned {
        if !self.round.admits(Kind::Blocking) {
            return Planned::Later;
        }
        self.round.effect = Some(Effect::Wait);
        let nodes = or((self.nodes_with)(|it| it.has_written), Target::Any);
        self.fan_out(
            call,
            Kind::Blocking,
            Reply::Wait { closed_acks: self.modes.wait_limit.acks() },
            nodes,
        )
    }

    /// Plans a request for the primaries that answer soon, and for the home session.
    fn ask_primaries(&mut self, call: &Call<'_>, merge: Merge) -> Planned {
        let layout = self.layout;
        let home = layout.view.my_id();
        let count = call.request.get(2).and_then(parse_i64);
        let reply = Reply::Answers(Box::new(Answers {
            merge,
            shards: layout.primaries.len(),
            is_home_primary: layout.is_primary(home),
            // A script in steps runs on this node, so SCRIPT EXISTS must report what it lacks.
            needs_home: call.command.spec.group == Group::Scripting
                && self.cx.settings.gateway_stepwise
                && self.is_sharded(),
            count: count.map_or(slowlog::SHOWN, |it| usize::try_from(it).unwrap_or(usize::MAX)),
        }));
        let others = layout.primaries.iter().filter(|primary| primary.0 != home);
        let targets = others.map(|primary| Target::Optional(primary.0)).chain([Target::Home]);
        self.fan_out(call, Kind::Alone, reply, targets)
    }

    /// The target of a request without a slot.
    #[inline]
    fn target_without_slot(&self, call: &Call<'_>) -> Target {
        let may_move = match call.command.route {
            // On a single shard, requests with keys have no slot either.
            Route::Keys | Route::Split(_) => self.is_sharded(),
            Route::Any
            | Route::EveryNode
            | Route::ClientId
            | Route::Home
            | Route::Ping
            | Route::Unwatch => true,
            _ => false,
        };
        if may_move { Target::Any } else { Target::First }
    }
}

impl Modes {
    pub fn reset(&mut self) {
        let Modes { wait_limit, freshness, .. } = *self;
        *self = Modes { wait_limit, freshness, ..Modes::default() };
    }

    /// Whether the connection stays open during [a gap](super::gap) in its subscriptions, because a
    /// close would also fail its requests for healthy shards.
    pub fn restores_subscriptions(&self, contains_outages: bool, proto: Proto) -> bool {
        contains_outages
            && proto == Proto::Resp3
            && self.subscriptions.as_ref().is_some_and(|it| it.is_shared)
    }

    /// Whether the next request has been planned before.
    #[inline]
    pub fn plans_again(&self) -> bool {
        self.verdict.is_some() || self.search.is_some() || self.held_until.is_some()
    }

    pub fn tracking_mode(&self) -> Mode {
        self.tracking.as_ref().map_or(Mode::Off, |options| options.mode)
    }

    pub fn recipient(&self) -> Recipient {
        self.tracking.as_ref().map_or(Recipient::Direct, |options| options.recipient)
    }
}

/// The effect of a request that changes the home session.
fn session_effect(call: &Call<'_>) -> Effect {
    match call.command.flags.contains(Flags::SELECTS) {
        true => Effect::Select(call.request.get(1).and_then(parse_i64).unwrap_or(-1)),
        false => Effect::Session,
    }
}

/// Whether a command may store what a later push announces.
#[inline]
fn stores_payload(command: &Registered) -> bool {
    command.flags.contains(Flags::DENY_OOM)
        && matches!(command.spec.group, Group::String | Group::Hash | Group::Json)
}

#[inline]
fn is_read(flags: Flags) -> bool {
    flags.contains(Flags::READONLY) && !flags.intersects(HAS_EFFECTS)
}

#[inline]
fn may_write(flags: Flags) -> bool {
    flags.contains(Flags::WRITE) || flags.contains(Flags::MAY_REPLICATE | Flags::NO_MANDATORY_KEYS)
}

/// A target for each of these primaries. If there is none, the only target is `Target::First`, so
/// the request waits until a primary has slots.
fn shards(primaries: &[(NodeId, Slot)]) -> Vec<Target> {
    or(primaries.iter().map(|&(id, slot)| Target::Shard(id, slot)).collect(), Target::First)
}

#[inline]
fn owner_of(slot: Option<Slot>) -> Target {
    slot.map_or(Target::First, Target::Slot)
}

fn or(targets: Vec<Target>, fallback: Target) -> Vec<Target> {
    if targets.is_empty() { vec![fallback] } else { targets }
}

#[cfg(test)]
mod tests {
    use crate::commands::Table;
    use crate::spec::{Flags, Route};

    #[test]
    fn every_command_has_a_route() {
        let all = Table::get().all().iter();
        let lacking = all.filter(|command| match command.spec.route() {
            None => true,
            Some(Route::Any) if command.flags.contains(Flags::WRITE) => true,
            Some(Route::Split(_)) => !matches!(command.key_range, Some((1, ..0, _))),
            Some(
                Route::First
                | Route::Any
                | Route::AllShards(_)
                | Route::AllSlots(_)
                | Route::Answering(_),
            ) => command.has_keys,
            Some(_) => false,
        });
        let names: Vec<_> = lacking.map(|command| command.spec.name).collect();
        assert!(names.is_empty(), "declare a route in `gateway` for {names:?}");
    }
}
