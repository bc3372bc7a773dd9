//! ACL LOG: recent denials.

use super::change::FLAGS;
use crate::commands::{Args, Command, Ctx, Reply};
use crate::spec::{Arg, Arity, CmdResult, CommandSpec, Group, Plan, Properties, Route};
use crate::state::ClientFlags;
use crate::state::acl::LoggedDenial;

/// The default number of entries shown.
pub const DENIALS_SHOWN: usize = 10;

pub const ACL_LOG: Command = Command::new(
    CommandSpec {
        name: "acl|log",
        summary: "List latest events denied because of ACLs in place",
        since: "6.0.0",
        complexity: "O(N) with N being the number of entries shown.",
        group: Group::Server,
        arity: Arity::AtLeast(2),
        flags: FLAGS,
        args: &[Arg::one_of("operation", &[Arg::int("count"), Arg::pure_token("reset", "RESET")])
            .optional()],
        plan: Plan::BySize,
        gateway: Some(Route::EveryNode),
        properties: Properties::SHOWS_DENIALS,
        ..CommandSpec::BASE
    },
    acl_log,
);

fn acl_log(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    if args.left() > 1 {
        return Err(args.unknown_form());
    }
    if args.take_word("reset") {
        cx.server.acl.log.reset();
        return Ok(Reply::Ok);
    }
    let count = match args.left() {
        0 => DENIALS_SHOWN,
        _ => usize::try_from(args.int()?).unwrap_or(0),
    };
    let entries = cx.server.acl.log.newest(count);
    cx.out.array(entries.len());
    // A gateway merges the logs of all nodes.
    let is_for_gateway = cx.client.flags.contains(ClientFlags::GATEWAY);
    let base_id = if is_for_gateway { cx.server.clients.base_id() } else { 0 };
    let now = cx.monotonic_now();
    for LoggedDenial { id, created, entry } in entries {
        let out = &mut *cx.out;
        out.map(10);
        out.bulk(b"count");
        out.int(entry.count as i64);
        let texts = [
            ("reason", entry.reason.name().as_bytes()),
            ("context", entry.context.as_bytes()),
            ("object", &entry.object),
            ("username", &entry.user),
        ];
        for (name, text) in texts {
            out.bulk(name.as_bytes());
            out.bulk(text);
        }
        out.bulk(b"age-seconds");
        out.double(now.since(entry.at).0 as f64 / 1000.0);
        out.bulk(b"client-info");
        out.bulk(&entry.client);
        let numbers = [
            ("entry-id", base_id + id),
            ("timestamp-created", cx.clock_offset.unix(created).0),
            ("timestamp-last-updated", cx.clock_offset.unix(entry.at).0),
        ];
        for (name, number) in numbers {
            out.bulk(name.as_bytes());
            out.int(number as i64);
        }
    }
    Ok(Reply::Written)
}
