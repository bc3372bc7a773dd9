//! Execution of a script or function for a client: admission, replies and error handling.

use super::flags::apply;
use super::host::{Run, TIMED_OUT};
use super::sharding::check_script_end;
use crate::commands::admission::node_state;
use crate::commands::{Args, CallContext, Ctx, Observers, Reply};
use crate::replication::Journal;
use crate::resp::{Encoder, RawRequest, Value};
use crate::script::header::ScriptFlags;
use crate::script::{Host, ScriptError, ScriptProfile};
use crate::spec::{CmdError, CmdResult, Flags};
use crate::state::ClientFlags;
use crate::state::conditions::Condition;
use crate::state::metrics::incompatible::Reason;
use crate::state::scripting::scripts::Form;

/// A script or function to run.
pub(super) struct Program<'p> {
    pub form: Form,
    /// Its declared flags.
    pub flags: ScriptFlags,
    pub profile: &'p ScriptProfile,
    /// It is run by a read-only command, such as `EVAL_RO`.
    pub only_reads: bool,
    /// It is a [deleting script](super::stepwise).
    pub is_deleting: bool,
}

/// The keys and arguments of a script call.
pub(super) struct ScriptArgs<'a> {
    pub keys: RawRequest<'a>,
    pub args: RawRequest<'a>,
}

impl<'a> ScriptArgs<'a> {
    /// Reads the number of keys, the keys and the other arguments. `bad_number` is the error for a
    /// key count that is not an integer.
    #[inline]
    pub(super) fn read(args: &mut Args<'a>, bad_number: CmdError) -> CmdResult<ScriptArgs<'a>> {
        let keys = args.int().map_err(|_| bad_number)?;
        if keys > args.left() as i64 {
            return Err(CmdError::text("ERR Number of keys can't be greater than number of args"));
        }
        let keys = usize::try_from(keys)
            .map_err(|_| CmdError::text("ERR Number of keys can't be negative"))?;
        let request = args.request();
        Ok(ScriptArgs {
            keys: request.part(3..3 + keys),
            args: request.part(3 + keys..request.len()),
        })
    }
}

/// Applies the admission checks that a command with the program's declared flags would get.
fn check_flags(cx: &mut Ctx<'_>, args: &Args<'_>, program: &Program<'_>) -> CmdResult<()> {
    let Program { flags, only_reads, .. } = *program;
    if flags.contains(ScriptFlags::UNDECLARED) {
        // A script without a shebang cannot have the flag `allow-stale`.
        let is_stale = cx.conditions.contains(Condition::STALE);
        return if is_stale { node_state::check_declared(cx, Flags::LOADING) } else { Ok(()) };
    }
    if flags.contains(ScriptFlags::NO_CLUSTER) {
        let error = CmdError::text("ERR Can not run script on cluster, 'no-cluster' flag is set.");
        cx.refuse_if_sharded(Reason::NoCluster, args.command(), args.request(), error)?;
    }
    let wanted = apply(flags, Flags::LOADING);
    node_state::check_declared(cx, wanted)?;
    if wanted.contains(Flags::WRITE) && only_reads {
        let text = "ERR Can not execute a script with write flag using *_ro command.";
        return Err(CmdError::text(text));
    }
    Ok(())
}

/// A callback for errors in a reply.
type OnError<'e> = &'e mut dyn FnMut(&[u8]);

/// Runs a program through `work`, unless a check rejects it. `work` gets the host, the client's
/// reply buffer, and a callback for errors in the reply that the error statistics do not include
/// yet.
pub(super) fn run(
    cx: &mut Ctx<'_>,
    args: &Args<'_>,
    program: &Program<'_>,
    argv: &ScriptArgs<'_>,
    work: impl FnOnce(&mut dyn Host, &mut Encoder, OnError<'_>) -> Result<(), ScriptError>,
) -> CmdResult<Reply> {
    check_flags(cx, args, program)?;
    let defers = cx.defer_messages();
    cx.show_first(args.command(), args.request());
    let server = cx.server;
    let stats = cx.stats;
    let lane = cx.lane;
    let running = server.scripts.begin(lane, cx.now, program.form, cx.client.is_trusted());
    if cx.execution.is_some_and(|execution| execution.transaction.queued.len() > 1) {
        running.record_indivisible();
    }
    let db = cx.client.db;
    let selection = cx.client.selection;
    let mut flags = program.flags;
    flags.set(ScriptFlags::NO_WRITES, program.only_reads || flags.contains(ScriptFlags::NO_WRITES));
    let on_error = &mut |text: &[u8]| {
        server.stats.count_error(lane, &String::from_utf8_lossy(text));
    };
    // Keep the client's replies separate from the replies to the script's commands.
    let mut out = std::mem::take(cx.out);
    let mark = out.mark();
    let effects_before = cx.effects.script_effects;
    let (mut result, is_timed_out) = cx.run_nested(CallContext::Script, |cx| {
        let mut host =
            Run::new(cx, args, running, (flags, program.profile, program.is_deleting), argv.keys);
        let result = work(&mut host, &mut out, on_error);
        host.finish();
        let is_timed_out = host.is_timed_out;
        if defers {
            cx.send_deferred();
        }
        (result, is_timed_out)
    });
    let is_interrupted = running.is_interrupted();
    running.end();
    if is_interrupted && server.scripts.are_ending() {
        abandon_batch(cx);
    }
    *cx.out = out;
    cx.client.db = db;
    cx.client.selection = selection;
    let conflict = if cx.serves_gateway() {
        check_script_end(cx, args, program, mark, &mut result)
    } else {
        None
    };
    if is_interrupted {
        cx.out.rewind(mark);
        cx.client.set(ClientFlags::CLOSE_AFTER_REPLY, true);
        return Ok(Reply::Written);
    }
    if let Some((conflict, error)) = conflict.filter(|_| !is_timed_out) {
        cx.out.rewind(mark);
        // A function can change the variables of its library.
        let has_effect =
            cx.effects.script_effects != effects_before || program.form != Form::Script;
        if has_effect || cx.within != CallContext::TopLevel {
            return cx.fail_after_gathering(&conflict, error);
        }
        cx.refuse_until_gathered(&conflict);
        return Ok(Reply::Written);
    }
    match result {
        _ if is_timed_out => Err(TIMED_OUT),
        Ok(()) => Ok(Reply::Written),
        Err(error) if error.is_counted => {
            stats.by_command[args.command().index].failed.add(1);
            cx.out.rewind(mark);
            cx.out.error(error.text.split(|&byte| byte == 0).next().unwrap_or_default());
            Ok(Reply::Written)
        }
        Err(error) => Err(CmdError::echoing(&[&error.text])),
    }
}

/// Hides the partial writes of a script that was killed because the process exits. No change of its
/// batch is propagated, not even one that the rest of a transaction makes. All clients except
/// replicas are killed before its slots are released, so none can read them.
#[cold]
fn abandon_batch(cx: &mut Ctx<'_>) {
    cx.server.scripts.record_partial_writes();
    cx.effects.journal = Journal::default();
    cx.observers.remove(Observers::LOGGED);
    let mut clients = cx.server.clients.all();
    clients.retain(|client| !client.flags().contains(ClientFlags::REPLICA));
    cx.server.kill(&clients, None, Value::ok());
}
