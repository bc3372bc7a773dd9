//! EXEC: runs the queued commands atomically.

use std::time::Instant;

use crate::commands::{
    AdmissionChecks, Args, CallContext, Command, Ctx, DeferredPosition, NestedCommand, Registered,
    Reply, Retry,
};
use crate::keyspace::Work;
use crate::spec::{Arity, CmdError, CmdResult, CommandSpec, Flags, Group, Plan};
use crate::state::clients::transaction::{Execution, Queued};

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
        ..CommandSpec::BASE
    },
    exec,
);

fn exec(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let Some(execution) = cx.execution else {
        return Err(CmdError::text("ERR EXEC without MULTI"));
    };
    if execution.transaction.failed {
        return Err(CmdError::ExecAbort);
    }
    if is_outdated(cx, execution) {
        return Ok(Reply::NilArray);
    }
    if cx.may_offload && takes_long(cx, execution) {
        // The transaction will hold the exclusive lock, and therefore the functions' interpreter
        // too.
        cx.effects.retry = Some(Retry::Offload { work: Work::Scripts });
        return Ok(Reply::Written);
    }
    cx.may_offload = false;
    cx.out.array(execution.transaction.queued.len());
    cx.run_nested(CallContext::Transaction, |cx| {
        let mut lap = (cx.read_clock)();
        for queued in &execution.transaction.queued {
            let (mark, was_over_limit) = (cx.out.mark(), cx.out.is_over_limit());
            match run(cx, queued, args.command(), &mut lap) {
                Ok(Reply::Deferred) => {
                    if let Some(ticket) = cx.effects.awaiting.take() {
                        cx.effects
                            .deferred_positions
                            .push(DeferredPosition { ticket, place: mark });
                    }
                }
                Ok(_) => {}
                Err(error) => cx.write_error(&error),
            }
            // The transaction must run to its end, but its client will be closed without a reply.
            if was_over_limit {
                cx.out.rewind(mark);
            }
        }
    });
    Ok(Reply::Written)
}

/// Whether to offload the transaction to a long-script thread. That is so if it contains a script,
/// which may run for any time, and no keyless command, which could concern the connection.
fn takes_long(cx: &Ctx<'_>, execution: &Execution) -> bool {
    let queued = &execution.transaction.queued;
    let command = |queued: &Queued| cx.table.by_index(queued.command);
    let is_script = |command: &Registered| command.spec.group == Group::Scripting;
    let may_move = |command: &Registered| command.has_keys || is_script(command);
    queued.iter().filter_map(command).any(is_script)
        && queued.iter().filter_map(command).all(may_move)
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

/// Runs one queued request, if the user still has permission for it.
fn run(
    cx: &mut Ctx<'_>,
    queued: &Queued,
    exec: &'static Registered,
    lap: &mut Instant,
) -> CmdResult<Reply> {
    let command = cx.table.by_index(queued.command).expect("a queued command has a valid index");
    // An earlier SELECT in the transaction may have changed the database.
    let inner = NestedCommand::bind(cx, cx.client.db, command, queued.request.as_raw());
    let inner = inner.expect("EXEC has the locks of all its keys");
    cx.refresh_permissions();
    match inner.admit(cx, AdmissionChecks::PERMISSION) {
        Ok(()) => inner.call(cx, lap),
        Err(denied) => Err(cx.denied_at_exec(&inner, &denied, exec)),
    }
}
