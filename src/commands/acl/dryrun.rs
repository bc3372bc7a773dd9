//! ACL DRYRUN: checks a user's permissions for a command without running it.

use super::change::FLAGS;
use crate::acl::Denied;
use crate::commands::permission::AccessRequest;
use crate::commands::{Args, Command, Ctx, Reply};
use crate::resp::OwnedRequest;
use crate::spec::{Arg, Arity, CmdError, CmdResult, CommandSpec, Group, Route};

pub const ACL_DRYRUN: Command = Command::new(
    CommandSpec {
        name: "acl|dryrun",
        summary: "Returns whether the user can execute the given command without executing the \
            command.",
        since: "7.0.0",
        complexity: "O(1).",
        group: Group::Server,
        arity: Arity::AtLeast(4),
        flags: FLAGS,
        args: &[
            Arg::string("username"),
            Arg::string("command"),
            Arg::string("arg").optional().multiple(),
        ],
        gateway: Some(Route::Any),
        ..CommandSpec::BASE
    },
    acl_dryrun,
);

fn acl_dryrun(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let name = args.bytes()?;
    let users = cx.server.acl.users();
    let missing = || CmdError::owned(format!("ERR User '{}' not found", text(name)));
    let user = users.get(name).ok_or_else(missing)?;
    let request = OwnedRequest::from_args(args.request().args().skip(3));
    let raw = request.as_raw();
    let unknown = || CmdError::owned(format!("ERR Command '{}' not found", text(raw.arg(0))));
    let command = cx.table.find_named_in(raw).ok_or_else(unknown)?;
    if !command.spec.arity.accepts(raw.len()) {
        return Err(CmdError::WrongArity { command: command.spec.name });
    }
    let demand = AccessRequest::of(command, raw, cx.client);
    let Err(denied) = demand.check(user) else { return Ok(Reply::Ok) };
    let object = text(&demand.object(denied));
    let what = match denied {
        Denied::Command => format!("run the '{object}' command"),
        Denied::Key(_) => format!("access the '{object}' key"),
        Denied::Channel(_) => format!("access the '{object}' channel"),
        Denied::Database(Some(_)) => format!("access database {object}"),
        Denied::Database(None) => format!("access the database of the '{object}' command"),
    };
    cx.out.bulk(format!("User {} has no permissions to {what}", text(&user.name)).as_bytes());
    Ok(Reply::Written)
}
