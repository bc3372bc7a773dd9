//! Batch planning: selects the requests that run under one set of locks and collects their keys.
//!
//! Planning looks up commands and keys, and stops before a request that must run alone. Between
//! MULTI and EXEC, requests are planned as queued. EXEC is planned with all the queued commands.

use smallvec::SmallVec;

use super::requests::Requests;
use super::stage::Needs;
use crate::base::{Millis, Slot};
use crate::commands::admission::{self, Latest};
use crate::commands::scripting::Classifier;
use crate::commands::{Registered, Table, parse_database, permission};
use crate::config::Settings;
use crate::keyspace::{Key, LockedSlots, Place};
use crate::resp::RawRequest;
use crate::spec::{CmdError, CmdResult, Flags, Plan};
use crate::state::clients::transaction::Execution;
use crate::state::clients::watches::Name;
use crate::state::{Client, ClientFlags, Server};

/// The maximum number of requests in a batch.
const STEPS_MAX: usize = 64;
/// A batch with this many requests accepts no more scripts.
const SCRIPTS_MAX: usize = 16;
/// A batch with this many keys accepts no more requests.
const KEYS_MAX: usize = 128;
/// A batch with this many arguments accepts no more requests: each may be an element to add.
const ARGUMENTS_MAX: usize = 5 * STEPS_MAX;
/// Below this slow log threshold (in microseconds), commands are timed individually. A batch's mean
/// would hide the slow ones.
const EXACT_BELOW_MICROS: i64 = 1_000;

/// One request, planned.
pub(super) struct Step<'a> {
    pub request: RawRequest<'a>,
    pub command: Option<&'static Registered>,
    /// The command's flags. For EXEC, they include those of the queued commands.
    pub flags: Flags,
    /// The request's range in the batch's keys. Keys that determine routing end at `routed_end`;
    /// keys that are only watched follow, up to `end_key`.
    pub first_key: usize,
    pub routed_end: usize,
    pub end_key: usize,
    /// The request is queued for EXEC instead of being run.
    pub queued: bool,
    /// The command was admitted and executed.
    pub called: bool,
    /// The length of the reply in bytes.
    pub reply_len: u32,
    /// The error with which the request will be rejected.
    pub refusal: Option<Box<CmdError>>,
}

/// A planned batch: its requests and the keys to lock.
#[derive(Default)]
pub(super) struct Batch<'a> {
    pub steps: SmallVec<Step<'a>, STEPS_MAX>,
    pub keys: SmallVec<Key<'a>, KEYS_MAX>,
    pub needs: Needs,
    /// Some requests look up elements of collections, which can be prefetched.
    pub has_elements: bool,
    /// The next request is HTTP. The connection closes without running it.
    pub hostile: bool,
    /// The size in bytes of the commands queued for EXEC.
    pub transaction_bytes: usize,
}

/// A command whose count has this many digits runs alone. A batch keeps its keys locked until it
/// ends, and other clients should not wait for that many elements.
const LONG_COUNT_DIGITS: usize = 4;
/// A payload up to this size is decoded in microseconds, so it may share a batch.
const SMALL_BYTES_MAX: usize = 512;
/// The same for the text of a JSON document, which is only validated.
const SMALL_DOCUMENT_MAX: usize = 2048;

/// Whether a request with [`Plan::ByPath`] has no path other than the root.
#[inline]
pub(super) fn is_whole_document(command: &Registered, request: RawRequest<'_>) -> bool {
    command.spec.plan == Plan::ByPath
        && matches!(request.get(2), None | Some(b"$" | b"."))
        && (command.flags.contains(Flags::WRITE) || request.get(3).is_none())
}

/// Whether a request of this client must run in a batch of its own.
fn is_alone(command: &Registered, request: RawRequest<'_>, client: &Client) -> bool {
    let takes_many = |at| request.get(at).is_some_and(|count| count.len() >= LONG_COUNT_DIGITS);
    match command.spec.plan {
        Plan::Batch => command.count.is_some_and(takes_many),
        Plan::BySize => request.bytes_total() > SMALL_BYTES_MAX,
        Plan::ByPath if is_whole_document(command, request) => {
            request.bytes_total() > SMALL_DOCUMENT_MAX
        }
        Plan::ByData | Plan::ByPath | Plan::TwoDatabases | Plan::Patterns => {
            client.unbatched > 0
                || request.bytes_total() > SMALL_BYTES_MAX
                || command.has_patterns(request)
        }
        Plan::Alone | Plan::AllSlots | Plan::Exclusive => true,
        Plan::Script | Plan::Transfer | Plan::Transaction => true,
        // A replica's offset advances by whole batches, and must not end inside a transaction.
        Plan::Boundary => client.carries_dataset(),
    }
}

/// The inputs of planning.
#[derive(Clone, Copy)]
pub(super) struct PlanContext<'a> {
    pub server: &'a Server,
    pub table: &'static Table,
    pub settings: &'a Settings,
    /// The transaction to run, if the first request is EXEC.
    pub execution: Option<&'a Execution>,
    /// Plan only the first request.
    pub one_by_one: bool,
    /// Whether the turn runs on a stack that allows scripts and MIGRATE.
    pub may_suspend: bool,
}

impl<'a> Batch<'a> {
    /// Adds requests until one must run alone, a limit is reached or none is left.
    ///
    /// This stays a separate function. If it were inlined into its only caller, the per-request
    /// helpers would no longer be inlined.
    #[inline(never)]
    pub(super) fn plan(
        &mut self,
        context: PlanContext<'a>,
        client: &Client,
        requests: &'a Requests,
    ) {
        let one_by_one =
            context.one_by_one || client.flags.intersects(ONE_BY_ONE) || !client.is_authorized();
        let steps_max =
            if one_by_one || wants_exact_times(context.settings) { 1 } else { STEPS_MAX };
        let mut latest = None;
        let is_pipelined = requests.left().len() > 1;
        let mut arguments = 0;
        let mut scripts = Classifier::default();
        let mut in_multi = client.flags.contains(ClientFlags::MULTI);
        for request in requests.left() {
            let is_large = self.keys.len() >= KEYS_MAX || arguments >= ARGUMENTS_MAX;
            if self.steps.len() == steps_max || is_large {
                break;
            }
            arguments += request.len();
            let found = admission::look_up(context.table, request, latest);
            if found.is_err() && admission::is_http(request) {
                self.hostile = true;
                break;
            }
            let has = |flag| found.as_ref().is_ok_and(|command| command.flags.contains(flag));
            let queued = in_multi && found.is_ok() && !has(Flags::NOT_QUEUED);
            // Start a new batch, so that `before_keys` sees the MULTI flag and rejects this.
            if queued && has(Flags::NO_MULTI) && !self.steps.is_empty() {
                break;
            }
            // A queued SELECT ends the batch: the next request's permissions depend on it.
            let selects = queued && has(Flags::SELECTS);
            let is_boundary = found.as_ref().is_ok_and(|it| it.spec.plan == Plan::Boundary);
            let mut alone = !queued && found.as_ref().is_ok_and(|it| is_alone(it, request, client));
            if let (true, Ok(command)) = (alone, &found) {
                let shares = is_pipelined && self.steps.len() < SCRIPTS_MAX;
                alone =
                    !self.prepare_alone(context, client, (command, request), shares, &mut scripts);
                if self.needs.suspends && !context.may_suspend {
                    break;
                }
            }
            if alone && !self.steps.is_empty() {
                break;
            }
            if let Ok(command) = found {
                latest = Some(Latest { name: request.arg(0), command });
            }
            self.add(context, client, request, found, queued);
            if alone || selects || (is_boundary && std::mem::replace(&mut in_multi, true)) {
                break;
            }
        }
    }

    /// Records the needs of a script call, if it joins this batch. Returns whether the request may
    /// share the batch: it must run a quick script, and `shares` must be set. A batch takes only a
    /// few scripts, because a client that needs one of their keys waits for all of them.
    #[inline(never)]
    fn prepare_alone(
        &mut self,
        context: PlanContext<'a>,
        client: &Client,
        (command, request): (&'static Registered, RawRequest<'a>),
        shares: bool,
        scripts: &mut Classifier<'a>,
    ) -> bool {
        if command.spec.plan != Plan::Script {
            return false;
        }
        if !context.may_suspend {
            self.needs.suspends = true;
            return false;
        }
        let call = scripts.plan(
            (context.server, context.settings, context.table),
            client.db,
            command,
            request,
        );
        let shares = shares && call.is_quick;
        if (shares || self.steps.is_empty()) && client.is_authorized() {
            self.needs.suspends = true;
            self.needs.token |= call.needs_token || client.is_trusted();
        }
        shares
    }

    /// Records the needs of a command that is neither cheap nor a script.
    fn add_needs(&mut self, server: &Server, command: &Registered, request: RawRequest<'_>) {
        let needs = &mut self.needs;
        needs.exclusive |= command.spec.plan == Plan::Exclusive || command.has_patterns(request);
        needs.suspends |= command.spec.plan == Plan::Transfer;
        needs.places.extend(command.target_place(request, server.keyspace.databases()));
    }

    /// Adds one request, with its keys or the reason for rejecting it.
    #[inline]
    fn add(
        &mut self,
        context: PlanContext<'a>,
        client: &Client,
        request: RawRequest<'a>,
        found: CmdResult<&'static Registered>,
        queued: bool,
    ) {
        let first_key = self.keys.len();
        let (command, refusal) = match found {
            Ok(command) => (Some(command), admission::before_keys(command, request, client).err()),
            Err(unknown) => (None, Some(unknown)),
        };
        let mut routed_end = first_key;
        if let (Some(command), None) = (command, &refusal) {
            admission::add_keys(command, request, &context.server.keyspace, &mut self.keys);
            routed_end = self.keys.len();
            self.has_elements |= !queued && command.element.is_some();
            match (command.spec.plan, context.execution) {
                (Plan::Batch | Plan::Boundary, _) => {}
                (Plan::Transaction, Some(execution)) => {
                    routed_end = self.add_transaction(context, client, execution);
                }
                _ if queued => {}
                _ => self.add_needs(context.server, command, request),
            }
        }
        let end_key = self.keys.len();
        let flags =
            command.map_or(Flags::empty(), |command| all_flags(command, client, context.execution));
        self.steps.push(Step {
            request,
            command,
            flags,
            first_key,
            routed_end,
            end_key,
            queued,
            called: false,
            reply_len: 0,
            refusal: refusal.map(Box::new),
        });
    }

    /// Adds the keys of the queued commands, then the watched keys. Returns the end of the former.
    fn add_transaction(
        &mut self,
        context: PlanContext<'a>,
        client: &Client,
        execution: &'a Execution,
    ) -> usize {
        let PlanContext { server, settings, .. } = context;
        let keyspace = &server.keyspace;
        let transaction = &execution.transaction;
        self.transaction_bytes = transaction.heap_bytes();
        self.needs.exclusive |= transaction.exclusive;
        let mut db = client.db;
        let mut scripts = Classifier::default();
        for queued in &transaction.queued {
            let command = context.table.by_index(queued.command);
            let command = command.expect("it was queued by its number");
            let request = queued.request.as_raw();
            let first = self.keys.len();
            admission::add_keys(command, request, keyspace, &mut self.keys);
            if db != client.db {
                self.needs
                    .places
                    .extend(self.keys[first..].iter().map(|key| Place { db, slot: key.slot }));
                // In a cluster, keep one key, so that commands in other databases are routed too.
                self.keys.truncate(first + usize::from(server.cluster.is_some()));
            }
            self.add_needs(server, command, request);
            self.needs.counts_keys |= command.flags.contains(Flags::READONLY);
            if command.spec.plan == Plan::Script {
                self.needs.suspends = true;
                self.needs.token |= client.is_trusted()
                    || (context.may_suspend
                        && scripts
                            .plan((server, settings, context.table), db, command, request)
                            .needs_token);
            } else if command.flags.contains(Flags::SELECTS) {
                // Lock everything if a queued ACL change may decide whether this SELECT succeeds.
                self.needs.exclusive |= transaction.flags.contains(Flags::ADMIN);
                let databases = match client.is_trusted() {
                    true => keyspace.databases(),
                    false => server.served_databases(settings),
                };
                let named = request.get(1).and_then(|db| parse_database(db, databases));
                db = named
                    .filter(|_| permission::check(command, request, client).is_ok())
                    .unwrap_or(db);
            }
        }
        let routed_end = self.keys.len();
        for Name { db, key } in execution.watching.keys.keys() {
            let slot = Slot::of(key);
            match *db == client.db {
                true => self.keys.push(Key::new(key, keyspace.hash(key), slot)),
                false => self.needs.places.push(Place { db: *db, slot }),
            }
        }
        routed_end
    }
}

impl Batch<'_> {
    /// Leaves all but the first request to later batches.
    pub(super) fn keep_first(&mut self) {
        self.steps.truncate(1);
        self.keys.truncate(self.steps.first().map_or(0, |step| step.end_key));
    }

    /// Reduces the batch to its first request and rejects that with `error`. No keys are locked.
    pub(super) fn refuse(&mut self, error: CmdError) {
        self.keep_first();
        self.keys.clear();
        self.needs = Needs::default();
        if let Some(step) = self.steps.first_mut() {
            step.first_key = 0;
            step.routed_end = 0;
            step.end_key = 0;
            step.refusal = Some(Box::new(error));
        }
    }
}

/// Prefetches the collection elements that the requests will look up, if there are several
/// requests. `keys` are the batch's keys.
#[inline]
pub(super) fn prefetch_elements(steps: &[Step<'_>], keys: &[Key<'_>], db: &LockedSlots<'_>) {
    if steps.len() < 2 {
        return;
    }
    let keyspace = db.keyspace();
    db.prefetch_elements(steps.iter().filter_map(|step| {
        let at = step.command?.element?;
        let key = keys[..step.end_key].get(step.first_key)?;
        // Position 1 is the key itself. Its hash stands in for the element that is looked up first.
        Some((key, if at == 1 { key.hash } else { keyspace.hash(step.request.get(at)?) }))
    }));
}

/// The flags of a command and, for EXEC, of everything that it will run.
#[inline]
fn all_flags(
    command: &'static Registered,
    client: &Client,
    execution: Option<&Execution>,
) -> Flags {
    if command.spec.plan != Plan::Transaction {
        return command.flags;
    }
    let transaction = execution.map_or(&client.transaction, |execution| &execution.transaction);
    command.flags.with(transaction.flags)
}

/// Takes the queued transaction out of the connection if the next request is EXEC.
#[inline]
pub(super) fn take_execution(
    client: &mut Client,
    requests: &Requests,
    table: &'static Table,
) -> Option<Execution> {
    if !client.flags.contains(ClientFlags::MULTI) {
        return None;
    }
    let command = admission::look_up(table, requests.first(), None).ok()?;
    if command.spec.plan != Plan::Transaction {
        return None;
    }
    let transaction = client.take_transaction();
    Some(Execution { transaction, watching: client.take_watching() })
}

/// Client flags that prevent batching, because each affects how the next request runs.
const ONE_BY_ONE: ClientFlags = ClientFlags::ASKING
    .union(ClientFlags::REPLY_SKIP)
    .union(ClientFlags::REPLY_SKIP_NEXT)
    .union(ClientFlags::CLOSE_AFTER_REPLY);

/// Whether every command has to be timed by itself.
fn wants_exact_times(settings: &Settings) -> bool {
    (0..EXACT_BELOW_MICROS).contains(&settings.slowlog_log_slower_than)
        || settings.latency_monitor_threshold > Millis::ZERO
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::OwnedRequest;

    fn runs_alone(args: &str) -> bool {
        let request = OwnedRequest::from_args(args.split(' ').map(str::as_bytes));
        let command = admission::look_up(Table::get(), request.as_raw(), None).expect("a command");
        is_alone(command, request.as_raw(), crate::engine::testing::Local::default().client())
    }

    #[test]
    fn commands_with_large_counts_run_alone() {
        for args in ["LPOP l 1000", "RPOP l 2147483647", "SPOP s 1000", "HRANDFIELD h -100", "EXEC"]
        {
            assert!(runs_alone(args), "{args}");
        }
        for args in [
            "LPOP l",
            "RPOP l 999",
            "SPOP s 10",
            "GET a",
            "SET count 1000",
            "LPOP",
            "HRANDFIELD h -99",
        ] {
            assert!(!runs_alone(args), "{args}");
        }
    }
}
