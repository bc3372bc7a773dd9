//! The end of a gateway client's script: whether it fails after a refusal that it has caught, and
//! whether it counts as [incompatible](crate::state::metrics::incompatible) with several shards.
//!
//! A script that catches a refusal fails at its end, because no analysis can tell whether it has
//! ignored the error. There are two exceptions, which also do not count:
//!
//! - A script that only reads leaves the same data as on one server.
//! - A script may leave deletions to its client. Symfony's tries to delete each key of a tag, keeps
//!   the refused names in a set, and returns that set's first page.

use xxhash_rust::xxh3::Xxh3Default;

use super::run::Program;
use crate::commands::gateway::sharding::{conflict_of, keys_of};
use crate::commands::{Args, CallContext, Ctx, NestedCommand};
use crate::resp::{Encoder, Mark};
use crate::script::ScriptError;
use crate::script::header::ScriptFlags;
use crate::spec::Properties;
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

fn digest(reply: &Encoder) -> u128 {
    let mut hasher = Xxh3Default::new();
    reply.for_each_piece(|piece| hasher.update(piece));
    hasher.digest128()
}

/// Fails a script that has missed a call, and records it if it has broken a rule. Its reply begins
/// at `mark`.
pub(super) fn check_script_end(
    cx: &mut Ctx<'_>,
    args: &Args<'_>,
    program: &Program<'_>,
    mark: Mark,
    result: &mut Result<(), ScriptError>,
) {
    let call = cx.client.call_conflict.take();
    let call = call.filter(|call| ends_script(call, result.as_ref().err()));
    let missed = cx.client.missed_calls.take().filter(|missed| match missed.kind {
        Missed::Reads => program.may_write,
        Missed::Deletions(_) => !returns_page(missed, cx.out, mark),
        Missed::Other => true,
    });
    if let Some(refusal) = missed.as_ref().and_then(|it| it.refusal.as_ref())
        && result.is_ok()
    {
        *result = Err(ScriptError { text: refusal.wire().to_vec(), is_counted: true });
    }
    let conflict = call.map(|it| it.conflict).or_else(|| missed.map(|it| it.conflict));
    record_script(cx, args, program, conflict);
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
    if is_stepwise || program.flags.contains(ScriptFlags::NO_CLUSTER) {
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
