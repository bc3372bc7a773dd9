//! The end of a gateway client's script: whether it fails after a refusal that it has caught, and
//! whether it counts as [incompatible](crate::state::metrics::incompatible) with several shards.
//!
//! A script that catches a refusal fails at its end, because no analysis can tell whether it has
//! ignored the error. There is one exception, which also does not count: a script may leave
//! deletions to its client. Symfony's tries to delete each key of a tag, keeps the refused names in
//! a set, and returns that set's first page.

use xxhash_rust::xxh3::Xxh3Default;

use super::run::Program;
use crate::cluster::placement::Gathering;
use crate::commands::Registered;
use crate::commands::gateway::sharding::{conflict_of, keys_of};
use crate::commands::{Args, CallContext, Ctx, NestedCommand};
use crate::resp::{Encoder, Mark};
use crate::script::ScriptError;
use crate::script::header::ScriptFlags;
use crate::spec::CmdError;
use crate::spec::Properties;
use crate::spec::{CmdResult, Flags};
use crate::state::metrics::incompatible::{
    CallConflict, CallOutcome, Conflict, Missed, MissedCalls, Reason,
};
use crate::types::Set;

/// The longest prefix that a client may add to a set's member, to get the name of a key.
const PREFIX_MAX: usize = 1024;

/// Notes the reply of a command that follows a refusal, if it begins to list the undeleted keys.
#[cold]
pub(super) fn note_page(cx: &mut Ctx<'_>, call: &NestedCommand<'_>, reply: &Encoder) {
    let Some(missed) = &mut cx.client.missed_calls else { return };
    let Missed::Deletions(name) = &missed.kind else { return };
    let is_first_page = call.command.spec.has(Properties::SCANS_SET)
        && call.request.arg(2) == b"0"
        && !call.request.args().skip(3).any(|it| it.eq_ignore_ascii_case(b"MATCH"));
    let has_name = |set: &Set| (0..=name.len().min(PREFIX_MAX)).any(|at| set.contains(&name[at..]));
    // On a single shard the deletions have succeeded, so the set lacks their names.
    let lists_name = |key| {
        missed.refusal.is_none() || cx.db.view::<Set>(key).ok().flatten().is_some_and(has_name)
    };
    let is_listing = is_first_page && call.keys.first().is_some_and(lists_name);
    missed.page = is_listing.then(|| digest(reply));
}

/// Whether an error is sharding's refusal of the script's latest call.
pub(super) fn is_refusal(cx: &Ctx<'_>, error: &CmdError) -> bool {
    let latest = cx.client.call_conflict.as_ref();
    latest.is_some_and(|call| matches!(&call.outcome, CallOutcome::Refused(it) if it == error))
}

/// Keeps a script that has caught a refusal from acting on its wrong data, if it can run again in a
/// whole database.
#[inline]
pub(super) fn check_effect(cx: &Ctx<'_>, command: &Registered) -> CmdResult<()> {
    let Some(missed) = &cx.client.missed_calls else { return Ok(()) };
    let is_doomed = matches!(missed.kind, Missed::Other)
        && command.flags.intersects(Flags::WRITE.union(Flags::MAY_REPLICATE))
        && cx.gathering_for(&missed.conflict) == Gathering::Waits;
    missed.refusal.clone().filter(|_| is_doomed).map_or(Ok(()), Err)
}

fn digest(reply: &Encoder) -> u128 {
    let mut hasher = Xxh3Default::new();
    reply.for_each_piece(|piece| hasher.update(piece));
    hasher.digest128()
}

/// Fails a script that has missed a call, and records it if it has broken a rule. Its reply begins
/// at `mark`. Returns its conflict and that conflict's error instead, if its database is to be
/// gathered.
pub(super) fn check_script_end(
    cx: &mut Ctx<'_>,
    args: &Args<'_>,
    program: &Program<'_>,
    mark: Mark,
    result: &mut Result<(), ScriptError>,
) -> Option<(Conflict, CmdError)> {
    let call = cx.client.call_conflict.take();
    let call = call.filter(|call| ends_script(call, result.as_ref().err()));
    let missed = cx.client.missed_calls.take().filter(|missed| match missed.kind {
        Missed::Deletions(_) => !returns_page(missed, cx.out, mark),
        Missed::Other => true,
    });
    if let Some(refusal) = missed.as_ref().and_then(|it| it.refusal.as_ref())
        && result.is_ok()
    {
        *result = Err(ScriptError { text: refusal.wire().to_vec(), is_counted: true });
    }
    let (conflict, refusal) = match (call.map(|it| *it), missed) {
        (Some(CallConflict { conflict, outcome: CallOutcome::Refused(error) }), _) => {
            (Some(conflict), Some(error))
        }
        (Some(call), _) => (Some(call.conflict), None),
        (None, Some(missed)) => (Some(missed.conflict), missed.refusal),
        (None, None) => (None, None),
    };
    match (conflict, refusal) {
        (Some(call), Some(error)) if cx.gathering_for(&call) == Gathering::Waits => {
            Some((Conflict { command: args.command().spec.name, ..call }, error))
        }
        (conflict, _) => {
            record_script(cx, args, program, conflict);
            None
        }
    }
}

/// Whether the script's reply is that of its last command, which lists the undeleted keys.
#[cold]
fn returns_page(missed: &MissedCalls, out: &mut Encoder, mark: Mark) -> bool {
    let Some(page) = missed.page else { return false };
    let reply = out.split_off(mark);
    let is_page = digest(&reply) == page;
    out.append(reply);
    is_page
}

/// Records a script once if it has broken a rule. `call` is the conflict of the command that fails
/// it on several shards.
fn record_script(cx: &mut Ctx<'_>, args: &Args<'_>, program: &Program<'_>, call: Option<Conflict>) {
    // The gateway of several shards would run it in steps.
    let is_stepwise =
        !cx.is_sharded() && program.is_deleting && !program.only_reads && cx.allows_steps();
    // This flag was recorded before the script ran.
    if is_stepwise || (program.flags.contains(ScriptFlags::NO_CLUSTER) && !cx.is_undivided()) {
        return;
    }
    let describe = |reason| conflict_of(reason, args.command(), args.request());
    // The gateway of a single shard may lack the text, so it leaves this rule to the primary,
    // except in a transaction.
    if !cx.is_sharded() && keys_of(args.command(), args.request()).spans_slots() {
        if cx.within == CallContext::TopLevel {
            cx.record_conflict(describe(Reason::SeveralSlots));
        }
    } else if let Some(call) = call {
        let mut conflict = describe(call.reason);
        conflict.call = Some(call.command);
        conflict.keys.extend(&call.keys);
        (conflict.is_served_whole, conflict.db) = (call.is_served_whole, call.db);
        cx.record_conflict(conflict);
    }
}

/// Whether a command's refusal has reached the client, or would on several shards. A script may
/// catch an error, and then return it or raise it with another text around it.
fn ends_script(call: &CallConflict, error: Option<&ScriptError>) -> bool {
    match &call.outcome {
        CallOutcome::Refused(refusal) => error.is_some_and(|error| {
            let refusal = refusal.wire();
            error.text.windows(refusal.len()).any(|part| part == &*refusal)
        }),
        CallOutcome::Served => false,
        CallOutcome::Uncaught => true,
    }
}
