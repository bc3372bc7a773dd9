//! Tests of nested commands: admission, replies and propagation.

use crate::commands::{
    AdmissionChecks, Args, CallContext, Command, Ctx, Family, NestedCommand, Reply, Table, acl,
    connection, generic, hash, server, string, transactions,
};
use crate::config::Settings;
use crate::engine::testing::{Local, show};
use crate::replication::Logging;
use crate::resp::{OwnedRequest, Proto};
use crate::spec::{Arity, CmdError, CmdResult, CommandSpec, Flags, Group, KeyFlags, KeySpec, Plan};
use crate::state::conditions::Condition;

/// `RUN key command ; command ...`: runs commands like a script with one declared key.
const RUN: Command = Command::new(
    CommandSpec {
        name: "run",
        group: Group::Scripting,
        arity: Arity::AtLeast(3),
        keys: &[KeySpec::one(1, KeyFlags::ACCESS)],
        plan: Plan::Alone,
        ..CommandSpec::BASE
    },
    run,
);

/// Like [`RUN`], but under the exclusive lock.
const RUN_ALONE: Command =
    Command::new(CommandSpec { name: "runalone", plan: Plan::Exclusive, ..RUN.spec }, run);

fn run(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let argv: Vec<&[u8]> = args.request().args().skip(2).collect();
    let calls: Vec<_> = argv.split(|arg| *arg == b";").collect();
    cx.out.array(calls.len());
    cx.run_nested(CallContext::Script, |cx| {
        let mut checks = AdmissionChecks::all();
        for call in calls {
            if let Err(error) = run_one(cx, call, &mut checks) {
                cx.write_error(&error);
            }
        }
    });
    Ok(Reply::Written)
}

/// Runs one nested command, and writes its RESP3 reply as a bulk string.
fn run_one(cx: &mut Ctx<'_>, call: &[&[u8]], checks: &mut AdmissionChecks) -> CmdResult<()> {
    let request = OwnedRequest::from_args(call);
    let command = cx.table.find_named_in(request.as_raw()).expect("a command");
    let inner = NestedCommand::bind(cx, cx.client.db, command, request.as_raw());
    let inner = inner.ok_or(CmdError::text("LOCKS are missing"))?;
    inner.admit(cx, *checks)?;
    if command.flags.contains(Flags::WRITE) {
        checks.remove(AdmissionChecks::STATE);
    }
    let mut lap = (cx.read_clock)();
    let (result, reply) = cx.capture_replies(Proto::Resp3, |cx| inner.call(cx, &mut lap));
    result?;
    cx.out.bulk(&reply.into_bytes());
    Ok(())
}

fn local() -> Local {
    let own: Family = &[&RUN, &RUN_ALONE];
    let families = [
        connection::COMMANDS,
        acl::COMMANDS,
        server::COMMANDS,
        generic::COMMANDS,
        string::COMMANDS,
        hash::COMMANDS,
        transactions::COMMANDS,
        own,
    ];
    let settings = Settings { save: Vec::new(), ..Settings::default() };
    let local = Local::with_table(settings, Box::leak(Box::new(Table::of(&families))));
    local.server.log.set_logging(Logging::On);
    local
}

#[test]
fn replies_are_read_in_the_protocol_of_choice_and_errors_are_values() {
    local().check(
        r#"
        RUN h HSET h f v ; HGETALL h => [":1\r\n" "%1\r\n$1\r\nf\r\n$1\r\nv\r\n"]
        RUN h GET h ; EXISTS h => [-WRONGTYPE Operation against a key holding the wrong kind of value ":1\r\n"]
        "#,
    );
}

#[test]
fn nested_command_cannot_bind_keys_whose_locks_are_not_held() {
    let mut local = local();
    local.check(
        r#"
        SET other 1 => +OK
        RUN k SET k v ; GET other ; KEYS * ; MOVE k 1 ; FLUSHDB => ["+OK\r\n" -LOCKS are missing -LOCKS are missing -LOCKS are missing -LOCKS are missing]
        RUNALONE k GET other ; SELECT 1 ; SET there 1 ; KEYS * ; SELECT 0 => ["$1\r\n1\r\n" "+OK\r\n" "+OK\r\n" "*1\r\n$5\r\nthere\r\n" "+OK\r\n"]
        "#,
    );
}

#[test]
fn nested_writes_propagate_as_one_block_without_the_outer_command() {
    let mut local = local();
    local.check(
        r#"
        RUN k SET k 1 ; GET k => ["+OK\r\n" "$1\r\n1\r\n"]
        RUN k SET k 2 ; INCR k => ["+OK\r\n" ":3\r\n"]
        MULTI => +OK
        SET k 4 => +QUEUED
        RUN k INCR k => +QUEUED
        EXEC => [+OK [":5\r\n"]]
        "#,
    );
    let log = ["SELECT 0", "SET k 1", "MULTI", "SET k 2", "INCR k", "EXEC"];
    assert_eq!(local.log(), [&log[..], &["MULTI", "SET k 4", "INCR k", "EXEC"]].concat());
}

#[test]
fn node_conditions_apply_to_nested_commands() {
    let mut local = local();
    local.server.conditions.set(Condition::OUT_OF_MEMORY, true);
    local.check(
        r#"
        RUN k SET k v => [-OOM command not allowed when used memory > 'maxmemory'.]
        RUN k DEL k ; SET k v => [":0\r\n" "+OK\r\n"]
        "#,
    );
    local.server.conditions.set(Condition::READ_ONLY, true);
    local.check(
        r#"
        RUN k GET k ; SET k w => ["$1\r\nv\r\n" -READONLY You can't write against a read only replica.]
        "#,
    );
}

#[test]
fn permissions_apply_to_nested_commands() {
    let mut local = local();
    let new = local.server.acl.new_users(&local.server.settings());
    let rules = ["on", "nopass", "~k", "+run", "+get", "+runalone"];
    let users = local.server.acl.users().with_rules(b"u", &rules, new).expect("they make sense");
    local.server.put_users(users);
    local.check(
        r#"
        AUTH u x => +OK
        RUN k GET k ; SET k v => ["_\r\n" -NOPERM User u has no permissions to run the 'set' command]
        RUNALONE k GET a => [-NOPERM No permissions to access a key]
        "#,
    );
}

/// The control plane replies later, and a script cannot continue without the reply.
#[test]
fn scripts_cannot_call_control_plane_commands() {
    let mut local = local();
    local.check("RUN k MEMORY PURGE => [-ERR This Redis command is not allowed from script]");
    assert!(local.control_requests.take().is_none(), "nothing was asked");
}

/// Each call counts, and so does the command around it.
#[test]
fn nested_commands_are_counted_in_commandstats() {
    let mut local = local();
    local.check(r#"RUN k GET k ; GET k => ["_\r\n" "_\r\n"]"#);
    let replies = show(&local.run(&["INFO", "commandstats"]));
    assert!(replies.contains("cmdstat_get:calls=2,"), "{replies}");
    assert!(replies.contains("cmdstat_run:calls=1,"), "{replies}");
}
