//! EXEC: runs the queued commands atomically.

use std::time::Instant;

use crate::commands::gateway::gathering::{OTHER_PLACEMENT, WATCH_LOST};
use crate::commands::{
    AdmissionChecks, Args, CallContext, Command, Ctx, DeferredPosition, NestedCommand, Registered,
    Reply,
};
use crate::spec::{Arity, CmdError, CmdResult, CommandSpec, Flags, Group, Plan, Route};
use crate::state::clients::transaction::{Execution, Queued};

const SELECT_FAILED: CmdError =
    CmdError::text("ERR The command was not executed because an earlier SELECT failed");
const KEY_MIGRATED: CmdError =
    CmdError::text("ERR The command was not executed because an earlier MIGRATE has sent its key");

pub const EXEC: Command = Command::new(
    CommandSpec {
        name: "exec",
        summary: "Execute all commands issued after MULTI",
        since: "1.2.0",
        complexity: "Depends on commands in the transaction",
        group: Group::Transactions,
        arity: Arity::Exact(1),
        flags: Flags::NO_SCRIPT
            .union(Flags::LOADING)
            .union(Flags::STALE)
            .union(Flags::SKIP_SLOWLOG)
            .union(Flags::NOT_QUEUED),
        plan: Plan::Transaction,
        gateway: Some(Route::Exec),
        ..CommandSpec::BASE
    },
    exec,
);

fn exec(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let Some(execution) = cx.execution else {
        return Err(CmdError::text("ERR EXEC without MULTI"));
    };
    if execution.transaction.failed {
        let reason = execution.transaction.reason.as_deref();
        return Err(reason.map_or(CmdError::ExecAbort, CmdError::of_exec));
    }
    if execution.watching.is_incomplete {
        return Err(WATCH_LOST);
    }
    if execution.transaction.flags.contains(Flags::SELECTS) {
        check_selections(cx, execution)?;
    }
    if is_outdated(cx, execution) {
        return Ok(Reply::NilArray);
    }
    cx.out.array(execution.transaction.queued.len());
    cx.run_nested(CallContext::Transaction, |cx| {
        let mut lap = (cx.read_clock)();
        let defers = must_defer_messages(cx, execution) && cx.defer_messages();
        // A run whose reply lacks memory may be repeated, so its calls must not count before its
        // end.
        let may_repeat = execution.transaction.only_reads && cx.client.pace.is_some();
        let mut unreported = may_repeat.then(Vec::new);
        for queued in &execution.transaction.queued {
            let mark = cx.out.mark();
            let was_over_limit = cx.out.is_over_limit();
            match run(cx, queued, args.command(), &mut lap, unreported.as_mut()) {
                Ok(Reply::Deferred) => {
                    if let Some(ticket) = cx.effects.awaiting.take() {
                        cx.effects
                            .deferred_positions
                            .push(DeferredPosition { ticket, place: mark });
                    }
                }
                Ok(_) => {}
                // Stop at an unsupported command from the primary or the AOF, such as a SELECT of a
                // missing database: later commands may depend on it.
                Err(_) if cx.effects.unsupported => break,
                Err(error) => cx.write_error(&error),
            }
            // Over the output limit, discard further replies. The transaction still runs to its
            // end, and the client is then disconnected.
            if was_over_limit {
                cx.out.rewind(mark);
            }
        }
        if let Some(calls) = unreported.filter(|_| !cx.out.is_over_limit()) {
            calls.iter().for_each(|call| call.report(cx));
        }
        if !cx.effects.migrated.is_empty() {
            cx.effects.migrated.clear();
        }
        if defers {
            cx.send_deferred();
        }
    });
    Ok(Reply::Written)
}

/// Whether to defer the transaction's messages until it ends. With a script, a subscriber could
/// otherwise read a slot that the script has yet to lock. With several published messages, another
/// client's message could otherwise come between them.
fn must_defer_messages(cx: &Ctx<'_>, execution: &Execution) -> bool {
    let mut published = 0;
    let mut subscribes = false;
    for command in
        execution.transaction.queued.iter().filter_map(|it| cx.table.by_index(it.command))
    {
        if command.spec.plan == Plan::Script {
            return true;
        }
        if command.flags.contains(Flags::PUBSUB) {
            published += usize::from(command.flags.contains(Flags::MAY_REPLICATE));
            subscribes |= command.flags.contains(Flags::WHILE_SUBSCRIBED);
        }
    }
    // Do not defer if the transaction changes subscriptions: its messages would be delivered
    // according to the subscriptions at its end.
    published > 1 && !subscribes
}

/// Checks that this node has the transaction's keys in each database that it selects.
#[cold]
fn check_selections(cx: &Ctx<'_>, execution: &Execution) -> CmdResult<()> {
    let selected = execution.transaction.queued.iter().filter_map(|queued| {
        let command =
            cx.table.by_index(queued.command).filter(|it| it.flags.contains(Flags::SELECTS))?;
        cx.other_database(command, queued.request.as_raw())
    });
    match selected.into_iter().all(|db| cx.is_placed_alike(cx.client.db, db)) {
        true => Ok(()),
        false => Err(OTHER_PLACEMENT.of_exec()),
    }
}

/// Whether a watched key has changed or expired.
fn is_outdated(cx: &mut Ctx<'_>, execution: &Execution) -> bool {
    let mut gone = false;
    for (name, _) in execution.watching.keys.iter().filter(|&(_, &existed)| existed) {
        let key = cx.db.key_in(name.db, &name.key);
        gone |= !cx.db.exists(&key);
    }
    gone || execution.watching.watcher.is_touched()
}

/// Runs one queued request, if the user still has permission for it. With `unreported`, the call is
/// added to those instead of being reported.
fn run<'a>(
    cx: &mut Ctx<'_>,
    queued: &'a Queued,
    exec: &'static Registered,
    lap: &mut Instant,
    unreported: Option<&mut Vec<NestedCommand<'a>>>,
) -> CmdResult<Reply> {
    let command = cx.table.by_index(queued.command).expect("a queued command has a valid index");
    // An earlier SELECT in the transaction may have changed the database.
    let inner = NestedCommand::bind(cx, cx.client.db, command, queued.request.as_raw());
    // The keys' slots are not locked if a concurrent ACL change has made that SELECT fail.
    let inner = inner.ok_or(SELECT_FAILED)?;
    if !cx.effects.migrated.is_empty() && uses_migrated_key(cx, &inner) {
        return Err(KEY_MIGRATED);
    }
    cx.refresh_permissions();
    if let Err(denied) = inner.admit(cx, AdmissionChecks::PERMISSION) {
        return Err(cx.denied_at_exec(&inner, &denied, exec));
    }
    let Some(unreported) = unreported else { return inner.call(cx, lap) };
    let result = inner.run(cx, lap);
    unreported.push(inner);
    result
}

/// Whether a command names a key that an earlier MIGRATE of this transaction may have moved. The
/// transaction was routed before the move, and a write would leave two different copies. Another
/// MIGRATE is allowed, because it deals with the target's copy itself.
#[cold]
fn uses_migrated_key(cx: &Ctx<'_>, inner: &NestedCommand<'_>) -> bool {
    !inner.command.flags.contains(Flags::MIGRATES)
        && inner.keys.iter().any(|key| cx.effects.migrated.contains(key.bytes))
}
