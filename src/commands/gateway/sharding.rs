//! The rules of several shards, on the node that runs a gateway client's request. A request that
//! breaks one is [recorded](crate::state::metrics::incompatible), and refused unless the cluster is
//! a single shard. `gateway::plan::sharding` has the rules that a gateway applies before it sends.

use super::gathering;
use crate::base::Slot;
use crate::cluster::placement::Gathering;
use crate::commands::admission::each_routed_key;
use crate::commands::scripting::cache::{digest, parse_sha};
use crate::commands::scripting::stepwise::cleanup_by;
use crate::commands::{Args, CallContext, Ctx, Registered};
use crate::keyspace::Key;
use crate::resp::RawRequest;
use crate::script::{Cleanup, hex_digest};
use crate::spec::{CmdError, CmdResult, Flags, Properties, Route};
use crate::state::ClientFlags;
use crate::state::metrics::incompatible::{
    CallConflict, CallOutcome, Conflict, KeySpan, Missed, MissedCalls, Reason,
};

/// The summary of a request's keys or shard channels.
#[must_use]
pub fn keys_of(command: &'static Registered, request: RawRequest<'_>) -> KeySpan {
    let mut keys = KeySpan::default();
    each_routed_key(command, request, |key| keys.add(key));
    keys
}

/// Describes a request that breaks a rule.
#[cold]
#[must_use]
pub fn conflict_of(
    reason: Reason,
    command: &'static Registered,
    request: RawRequest<'_>,
) -> Conflict {
    let mut conflict = Conflict::new(reason, command.spec.name, keys_of(command, request));
    conflict.is_served_whole &= !gathering::leaves_database(command);
    let sha = match command.spec {
        spec if spec.has(Properties::RUNS_TEXT) => Some(digest(request.arg(1))),
        spec if spec.has(Properties::RUNS_DIGEST) => parse_sha(request.arg(1)),
        spec if spec.has(Properties::RUNS_FUNCTION) => return conflict.of_script(request.arg(1)),
        _ => None,
    };
    match sha {
        Some(sha) => conflict.of_script(&hex_digest(&sha)),
        None => conflict,
    }
}

/// The error of several shards for a command in a transaction or script, if it needs all shards.
#[must_use]
pub fn needs_all_shards(command: &Registered) -> Option<CmdError> {
    let is_needed = match command.route {
        // Monitoring tools read and reset logs in one transaction. They then see one shard's.
        Route::AllShards(_) | Route::Answering(_) => !command.flags.contains(Flags::ADMIN),
        Route::AllSlots(_) | Route::ChannelOwners(_) | Route::Scan | Route::Info | Route::Wait => {
            true
        }
        _ => false,
    };
    let reason = "it would see only one shard. Send it by itself, or use a cluster with \
                  cluster-single-shard yes";
    is_needed.then(|| super::not_nested(command, reason))
}

/// The rule that a script's command breaks, and its error. The command's keys must be in the
/// `declared` slot, even if this node owns other slots too, because the script would otherwise fail
/// after a rebalancing.
pub(super) fn broken_by_call(
    command: &'static Registered,
    request: RawRequest<'_>,
    declared: Option<Slot>,
) -> Option<(Reason, CmdError)> {
    if !lists_slot(command, request, declared)
        && let Some(error) = needs_all_shards(command)
    {
        return Some((Reason::AllShards, error));
    }
    // The router relies on this: it moves a script without keys, and WAIT ignores that script.
    let mut is_declared = declared.is_some() || !command.flags.contains(Flags::WRITE);
    each_routed_key(command, request, |key| is_declared &= Some(Slot::of(key)) == declared);
    (!is_declared).then_some((Reason::UndeclaredKey, super::UNDECLARED_KEY))
}

/// Whether the request is a KEYS whose pattern can match only in this slot.
pub(super) fn lists_slot(
    command: &Registered,
    request: RawRequest<'_>,
    slot: Option<Slot>,
) -> bool {
    command.spec.has(Properties::MATCHES_KEYS)
        && slot.is_some()
        && request.get(1).and_then(Slot::of_pattern) == slot
}

fn missed_by(command: &Registered, request: RawRequest<'_>) -> Missed {
    match cleanup_by(command) {
        Some(Cleanup::Deletion) => Missed::Deletions(request.arg(1).into()),

        _ => Missed::Other,
    }
}

impl Ctx<'_> {
    /// Whether the requests come from a gateway's client. Those of a node's own port are not
    /// recorded, because a cluster client expects the rules.
    #[inline]
    pub(in crate::commands) fn serves_gateway(&self) -> bool {
        self.client.flags.contains(ClientFlags::GATEWAY)
    }

    /// Handles a request that breaks a rule of several shards.
    ///
    /// # Errors
    /// `error`, if there are several shards.
    #[cold]
    pub(in crate::commands) fn refuse_if_sharded(
        &mut self,
        reason: Reason,
        command: &'static Registered,
        request: RawRequest<'_>,
        error: CmdError,
    ) -> CmdResult<()> {
        if !self.serves_gateway() {
            return if self.is_sharded() { Err(error) } else { Ok(()) };
        }
        let conflict = conflict_of(reason, command, request);
        if conflict.is_served_whole && self.is_sharded() && self.is_undivided() {
            return Ok(());
        }
        let db = (self.within == CallContext::Script).then_some(self.client.db);
        self.refuse_conflict(Conflict { db, ..conflict }, command, request, error)
    }

    /// As [`Ctx::refuse_if_sharded`], for a conflict that the database's placement does not
    /// resolve.
    pub(super) fn refuse_conflict(
        &mut self,
        conflict: Conflict,
        command: &'static Registered,
        request: RawRequest<'_>,
        error: CmdError,
    ) -> CmdResult<()> {
        if !self.serves_gateway() {
            return Err(error);
        }
        let gathering = self.gathering_for(&conflict);
        let error = gathering::explain(error, conflict.db.unwrap_or(self.client.db), &gathering);
        match (self.within, gathering) {
            // A script gathers only at its end, because it may do without the command.
            (CallContext::Script, _) => {
                let refusal = self.is_sharded().then_some(&error);
                self.note_missed(missed_by(command, request), &conflict, refusal);
            }
            (CallContext::TopLevel, Gathering::Waits) => {
                gathering::request(self.server, self.client, &conflict);
                return Err(gathering::GATHERING);
            }
            (CallContext::Transaction, Gathering::Waits) => {
                gathering::request(self.server, self.client, &conflict);
                return Err(gathering::after_gathering(&error));
            }
            _ => {}
        }
        let refusal = self.is_sharded().then_some(error);
        self.note_conflict(conflict, refusal.as_ref());
        refusal.map_or(Ok(()), Err)
    }

    fn note_missed(&mut self, kind: Missed, conflict: &Conflict, refusal: Option<&CmdError>) {
        match &mut self.client.missed_calls {
            Some(missed) => missed.add(kind),
            none => {
                let (conflict, refusal) = (conflict.clone(), refusal.cloned());
                *none = Some(Box::new(MissedCalls { conflict, refusal, kind, page: None }));
            }
        }
    }

    /// Records a conflict, or keeps it until the running script ends.
    fn note_conflict(&mut self, conflict: Conflict, refusal: Option<&CmdError>) {
        if self.within != CallContext::Script {
            self.record_conflict(conflict);
        } else if !self.has_uncaught_conflict() {
            let outcome = refusal.cloned().map_or(CallOutcome::Served, CallOutcome::Refused);
            self.client.call_conflict = Some(Box::new(CallConflict { conflict, outcome }));
        }
    }

    pub(in crate::commands) fn record_conflict(&self, conflict: Conflict) {
        let record = &self.server.stats.incompatible;
        record.record(conflict, self.client, self.settings, self.monotonic_now());
    }

    /// Whether several shards would already have ended the running script.
    pub(super) fn has_uncaught_conflict(&self) -> bool {
        self.client.call_conflict.as_ref().is_some_and(|it| it.outcome == CallOutcome::Uncaught)
    }

    /// Whether the gateway of several shards may run the current request in steps, as far as the
    /// settings and the connection decide that.
    pub(in crate::commands) fn allows_steps(&self) -> bool {
        self.settings.gateway_stepwise
            && self.within == CallContext::TopLevel
            && self.client.watching.keys.is_empty()
    }

    /// Records a SELECT that only a single shard accepts. `result` is its outcome.
    pub(in crate::commands) fn note_select(&mut self, number: i32, result: &CmdResult<()>) {
        let unserved = self.settings.cluster_databases..self.settings.databases;
        if self.serves_gateway() && u32::try_from(number).is_ok_and(|it| unserved.contains(&it)) {
            let conflict = Conflict::new(Reason::Database, "select", KeySpan::default());
            self.note_conflict(conflict, result.as_ref().err());
        }
    }

    /// Records a RENAME across slots that several shards would not run in steps. Only a single
    /// shard gets such a request, and its gateway does not know whether the key has a TTL.
    #[cold]
    pub(in crate::commands) fn note_rename(&self, args: &Args<'_>, source: &Key<'_>) {
        if !self.serves_gateway() || self.within != CallContext::TopLevel {
            return;
        }
        let (settings, db) = (self.settings, self.client.db);
        let is_evictable = match self.db.peek(source) {
            Some(entry) => self.server.may_evict(settings, db, entry),
            None => settings.policy_of(db).may_evict(false),
        };
        let reason =
            match self.allows_steps() && !self.settings.deployment().is_durable_when_sharded() {
                true if is_evictable => return,
                true => Reason::NotEvictable,
                false => Reason::SeveralSlots,
            };
        self.record_conflict(conflict_of(reason, args.command(), args.request()));
    }
}
