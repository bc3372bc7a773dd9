//! COMMAND GETKEYS and GETKEYSANDFLAGS: key extraction for a given request.

use crate::commands::{Args, Command, Ctx, Reply, Table, keys};
use crate::resp::OwnedRequest;
use crate::spec::{Arity, Categories, CmdError, CmdResult, CommandSpec, Flags, Group, Plan, Route};

pub const COMMAND_GETKEYS: Command = Command::new(
    CommandSpec {
        name: "command|getkeys",
        summary: "Extract keys given a full Redis command",
        since: "2.8.13",
        complexity: "O(N) where N is the number of arguments to the command",
        group: Group::Server,
        arity: Arity::AtLeast(3),
        flags: Flags::LOADING.union(Flags::STALE),
        categories: Some(Categories::CONNECTION),
        plan: Plan::BySize,
        gateway: Some(Route::Home),
        differs: "It returns an error for an XREAD or XREADGROUP with an unknown option before \
                  STREAMS. redpoll parses the options instead of searching for that keyword, \
                  because a consumer group may be named `STREAMS`.",
        ..CommandSpec::BASE
    },
    command_getkeys,
);

fn command_getkeys(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let (request, found) = find(cx.table, args)?;
    cx.out.array(found.len());
    for &(index, _) in &found {
        cx.out.bulk(request.as_raw().arg(index as usize));
    }
    Ok(Reply::Written)
}

/// Builds a request from the arguments and finds its keys.
fn find(table: &'static Table, args: &mut Args<'_>) -> CmdResult<(OwnedRequest, keys::Found)> {
    let request = OwnedRequest::from_args(args.request().args().skip(2));
    let raw = request.as_raw();
    let command =
        table.find_named_in(raw).ok_or(CmdError::text("ERR Invalid command specified"))?;
    // Shard channels are routed like keys, but are not keys.
    if !command.has_keys || command.flags.contains(Flags::SHARD_CHANNELS) {
        return Err(CmdError::text("ERR The command has no key arguments"));
    }
    if !command.spec.arity.accepts(raw.len()) {
        return Err(CmdError::text("ERR Invalid number of arguments specified for command"));
    }
    let mut found = keys::Found::new();
    if keys::find(command, raw, &mut found).is_err() {
        found.clear();
        let mut specs = command.spec.keys.iter();
        specs.try_for_each(|spec| keys::find_by_spec(spec, raw, &mut found))?;
    }
    if found.is_empty() && !command.flags.contains(Flags::NO_MANDATORY_KEYS) {
        return Err(keys::INVALID);
    }
    Ok((request, found))
}

pub const COMMAND_GETKEYSANDFLAGS: Command = Command::new(
    CommandSpec {
        name: "command|getkeysandflags",
        summary: "Extract keys and access flags given a full Redis command",
        since: "7.0.0",
        complexity: "O(N) where N is the number of arguments to the command",
        group: Group::Server,
        arity: Arity::AtLeast(3),
        flags: Flags::LOADING.union(Flags::STALE),
        categories: Some(Categories::CONNECTION),
        plan: Plan::BySize,
        gateway: Some(Route::Home),
        ..CommandSpec::BASE
    },
    command_getkeysandflags,
);

fn command_getkeysandflags(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let (request, found) = find(cx.table, args)?;
    cx.out.array(found.len());
    for &(index, flags) in &found {
        cx.out.array(2);
        cx.out.bulk(request.as_raw().arg(index as usize));
        cx.out.set(flags.names().count());
        flags.names().for_each(|name| cx.out.simple(name));
    }
    Ok(Reply::Written)
}
