//! WATCH and UNWATCH.

use super::queue::FLAGS;
use crate::commands::{Args, Command, Ctx, Observers, Reply};
use crate::spec::{
    Arg, Arity, CmdError, CmdResult, CommandSpec, Flags, Group, KeyFlags, KeySpec, Plan, Route,
};
use crate::state::ClientFlags;

pub const WATCH: Command = Command::new(
    CommandSpec {
        name: "watch",
        summary: "Watch the given keys to determine execution of the MULTI/EXEC block",
        since: "2.2.0",
        complexity: "O(1) for every key.",
        group: Group::Transactions,
        arity: Arity::AtLeast(2),
        flags: FLAGS.union(Flags::NOT_QUEUED),
        keys: &[KeySpec::range(1, -1, 1, KeyFlags::RO)],
        args: &[Arg::key("key").multiple()],
        plan: Plan::BySize,
        gateway: Some(Route::Watch),
        ..CommandSpec::BASE
    },
    watch,
);

fn watch(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    if cx.client.flags.contains(ClientFlags::MULTI) {
        return Err(CmdError::text("ERR WATCH inside MULTI is not allowed"));
    }
    // A watched key has already changed, so more keys cannot affect the outcome.
    if cx.client.watching.watcher.is_touched() {
        return Ok(Reply::Ok);
    }
    while args.left() > 0 {
        let key = args.key()?;
        let existed = cx.db.exists(&key);
        if !cx.db.side_effects.is_empty() {
            // Report a lazy expiry now, so that it does not count as a change to the watched key.
            cx.report_side_effects();
        }
        let name = cx.name_of(&key);
        let client = cx.serves_gateway().then(|| cx.client.shared.public_id());
        cx.server.watches.add(&mut cx.client.watching, client, name, existed);
        cx.client.publish_watches();
        // The batch read its observers before this watch existed.
        cx.observers.insert(Observers::WATCHED);
    }
    Ok(Reply::Ok)
}

pub const UNWATCH: Command = Command::new(
    CommandSpec {
        name: "unwatch",
        summary: "Forget about all watched keys",
        since: "2.2.0",
        complexity: "O(1)",
        group: Group::Transactions,
        arity: Arity::Exact(1),
        flags: FLAGS,
        plan: Plan::Batch,
        gateway: Some(Route::Unwatch),
        ..CommandSpec::BASE
    },
    unwatch,
);

fn unwatch(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> CmdResult<Reply> {
    cx.unwatch();
    Ok(Reply::Ok)
}
