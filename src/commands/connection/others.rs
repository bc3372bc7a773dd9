//! CLIENT subcommands about other connections: LIST, KILL, PAUSE, UNBLOCK.

use std::sync::Arc;

use super::describe::describe;
use super::filter::{Filter, Purpose};
use crate::commands::blocking::parse_timeout;
use crate::commands::{Args, CallContext, Command, Ctx, Reply};
use crate::keyspace::Reservations;
use crate::resp::Value;
use crate::spec::{Arg, Arity, CmdError, CmdResult, CommandSpec, Flags, Group, Properties, Route};
use crate::state::control::{Pause, ReplyHandle};
use crate::state::{ClientFlags, ClientShared, Mail, Request, Server};

/// Declares the given arguments, followed by the filters that Valkey has added to both commands.
macro_rules! with_newer_filters {
    ($($older:expr),* $(,)?) => {
        &[
            $($older,)*
            newer(Arg::string("name"), "NAME"),
            newer(Arg::int("idle"), "IDLE"),
            newer(Arg::string("flags"), "FLAGS"),
            newer(Arg::string("lib-name"), "LIB-NAME"),
            newer(Arg::string("lib-ver"), "LIB-VER"),
            newer(Arg::int("db"), "DB"),
            newer(Arg::string("capa"), "CAPA"),
            newer(Arg::string("ip"), "IP"),
            newer(Arg::string("type"), "NOT-TYPE"),
            newer(Arg::int("client-id").multiple(), "NOT-ID"),
            newer(Arg::string("username"), "NOT-USER"),
            newer(Arg::string("ip:port"), "NOT-ADDR"),
            newer(Arg::string("ip:port"), "NOT-LADDR"),
            newer(Arg::string("name"), "NOT-NAME"),
            newer(Arg::string("flags"), "NOT-FLAGS"),
            newer(Arg::string("lib-name"), "NOT-LIB-NAME"),
            newer(Arg::string("lib-ver"), "NOT-LIB-VER"),
            newer(Arg::int("db"), "NOT-DB"),
            newer(Arg::string("capa"), "NOT-CAPA"),
            newer(Arg::string("ip"), "NOT-IP"),
        ]
    };
}

const fn newer(arg: Arg, token: &'static str) -> Arg {
    arg.token(token).since("9.0.0").optional()
}

pub const CLIENT_LIST: Command = Command::new(
    CommandSpec {
        name: "client|list",
        summary: "Get the list of client connections",
        since: "2.4.0",
        complexity: "O(N) where N is the number of client connections",
        group: Group::Connection,
        arity: Arity::AtLeast(2),
        flags: Flags::ADMIN.union(Flags::NO_SCRIPT).union(Flags::LOADING).union(Flags::STALE),
        args: with_newer_filters![
            Arg::one_of(
                "normal_master_replica_pubsub",
                &[
                    Arg::pure_token("normal", "NORMAL"),
                    Arg::pure_token("master", "MASTER"),
                    Arg::pure_token("replica", "REPLICA"),
                    Arg::pure_token("pubsub", "PUBSUB"),
                ],
            )
            .token("TYPE")
            .since("5.0.0")
            .optional(),
            Arg::block("id", &[Arg::int("client-id").multiple()])
                .token("ID")
                .since("6.2.0")
                .optional(),
            newer(Arg::string("username"), "USER"),
            newer(Arg::string("ip:port"), "ADDR"),
            newer(Arg::string("ip:port"), "LADDR"),
            newer(Arg::string("yes/no"), "SKIPME"),
            newer(Arg::int("maxage"), "MAXAGE"),
        ],
        tips: &["nondeterministic_output"],
        history: &[
            ("2.8.12", "Added unique client `id` field."),
            ("5.0.0", "Added optional `TYPE` filter."),
            ("6.0.0", "Added `user` field."),
            (
                "6.2.0",
                "Added `argv-mem`, `tot-mem`, `laddr` and `redir` fields and the optional \
            `ID` filter.",
            ),
            ("7.0.0", "Added `resp`, `multi-mem`, `rbs` and `rbp` fields."),
            ("7.0.3", "Added `ssub` field."),
        ],
        gateway: Some(Route::EveryNode),
        differs: "Each line ends with `lib-name`, `lib-ver`, `watch`, `tot-net-in`, `tot-net-out`, \
                  `tot-cmds`, `capa` and, for a gateway's client, `gateway`; the memory fields \
                  describe redpoll's own buffers. If a filter is given twice, only the last one \
                  applies.",
        ..CommandSpec::BASE
    },
    client_list,
);

fn client_list(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    cx.client.shared.record_command(args.command().index);
    let listed = Filter::read(cx, args, Purpose::List)?.find(cx);
    let mut text = Vec::new();
    for client in listed {
        text.extend(describe(cx.table, &client, cx.monotonic_now()));
        text.push(b'\n');
        // CLIENT LIST ID can repeat a client any number of times, so stop at the output limit.
        if !cx.out.fits(text.len()) {
            break;
        }
    }
    cx.out.verbatim(*b"txt", &text);
    Ok(Reply::Written)
}

pub const CLIENT_KILL: Command = Command::new(
    CommandSpec {
        name: "client|kill",
        summary: "Kill the connection of a client",
        since: "2.4.0",
        complexity: "O(N) where N is the number of client connections",
        group: Group::Connection,
        arity: Arity::AtLeast(3),
        flags: Flags::ADMIN
            .union(Flags::NO_SCRIPT)
            .union(Flags::LOADING)
            .union(Flags::STALE)
            .union(Flags::HAS_EFFECT),
        args: &[Arg::one_of(
            "filter",
            &[
                Arg::string("ip:port").deprecated("2.8.12"),
                Arg::one_of(
                    "new-format",
                    with_newer_filters![
                        Arg::int("client-id").token("ID").since("2.8.12").optional(),
                        Arg::one_of(
                            "normal_master_slave_pubsub",
                            &[
                                Arg::pure_token("normal", "NORMAL"),
                                Arg::pure_token("master", "MASTER").since("3.2.0"),
                                Arg::pure_token("slave", "SLAVE"),
                                Arg::pure_token("replica", "REPLICA").since("5.0.0"),
                                Arg::pure_token("pubsub", "PUBSUB"),
                            ],
                        )
                        .token("TYPE")
                        .since("2.8.12")
                        .optional(),
                        Arg::string("username").token("USER").optional(),
                        Arg::string("ip:port").token("ADDR").optional(),
                        Arg::string("ip:port").token("LADDR").since("6.2.0").optional(),
                        Arg::string("yes/no").token("SKIPME").optional(),
                        Arg::int("maxage").token("MAXAGE").since("7.4.0").optional(),
                    ],
                )
                .multiple(),
            ],
        )],
        history: &[
            ("2.8.12", "Added new filter format."),
            ("2.8.12", "`ID` option."),
            ("3.2.0", "Added `master` type in for `TYPE` option."),
            (
                "5.0.0",
                "Replaced `slave` `TYPE` with `replica`. `slave` still supported for \
            backward compatibility.",
            ),
            ("6.2.0", "`LADDR` option."),
        ],
        gateway: Some(Route::EveryNode),
        differs: "It replies only after the clients' connections have closed, as do ACL commands \
                  that disconnect clients. If a filter is given twice, only the last one applies.",
        properties: Properties::KILLS_CLIENTS,
        ..CommandSpec::BASE
    },
    client_kill,
);

fn client_kill(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    if args.left() == 1 {
        let found = Filter::of_peer(args.bytes()?).find(cx);
        if found.is_empty() {
            return Err(CmdError::text("ERR No such client"));
        }
        return Ok(kill(cx, found, Value::ok()));
    }
    let mut found = Filter::read(cx, args, Purpose::Kill)?.find(cx);
    found.sort_unstable_by_key(|client| client.id);
    found.dedup_by_key(|client| client.id);
    let count = Value::Int(found.len() as i64);
    Ok(kill(cx, found, count))
}

/// Kills `victims` and sends `reply` when they are closed. This connection, if it is among them,
/// closes after the reply.
fn kill(cx: &mut Ctx<'_>, mut victims: Vec<Arc<ClientShared>>, reply: Value) -> Reply {
    if let Some(own) = victims.iter().position(|victim| victim.id == cx.client.shared.id) {
        victims.swap_remove(own);
        cx.client.set(ClientFlags::CLOSE_AFTER_REPLY, true);
    }
    // The replication stream and the AOF cannot wait for a reply.
    if victims.is_empty() || cx.client.is_trusted() {
        cx.out.value(&reply);
        cx.server.kill(&victims, None, reply);
        return Reply::Written;
    }
    *cx.tickets += 1;
    let waiting = ReplyHandle { client: Arc::clone(&cx.client.shared), ticket: *cx.tickets };
    cx.effects.awaiting = Some(waiting.ticket);
    cx.server.kill(&victims, Some(waiting), reply);
    // The rest of a transaction runs before the victims are closed. Unsubscribe them now, so that a
    // later PUBLISH in it does not reach them.
    let subscribes = |victim: &Arc<ClientShared>| victim.flags().contains(ClientFlags::SUBSCRIBED);
    if cx.within == CallContext::Transaction && victims.iter().any(subscribes) {
        cx.server.pubsub.drop_killed();
    }
    Reply::Deferred
}

pub const CLIENT_PAUSE: Command = Command::new(
    CommandSpec {
        name: "client|pause",
        summary: "Stop processing commands from clients for some time",
        since: "2.9.50",
        complexity: "O(1)",
        group: Group::Connection,
        arity: Arity::AtLeast(3),
        flags: Flags::ADMIN.union(Flags::NO_SCRIPT).union(Flags::LOADING).union(Flags::STALE),
        args: &[
            Arg::int("timeout"),
            Arg::one_of(
                "mode",
                &[Arg::pure_token("write", "WRITE"), Arg::pure_token("all", "ALL")],
            )
            .since("6.2.0")
            .optional(),
        ],
        history: &[("6.2.0", "`CLIENT PAUSE WRITE` mode added along with the `mode` option.")],
        ..CommandSpec::BASE
    },
    client_pause,
);

fn client_pause(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let timeout = args.bytes()?;
    let mut writes_only = false;
    if args.left() > 0 {
        writes_only = match args.bytes()?.to_ascii_uppercase().as_slice() {
            b"WRITE" => true,
            b"ALL" => false,
            _ => {
                return Err(CmdError::text("ERR CLIENT PAUSE mode must be WRITE or ALL"));
            }
        };
    }
    let timeout = parse_timeout(timeout, cx.now)?;
    if cx.waits_for_reservation(Reservations::first) {
        return Ok(Reply::Written);
    }
    let until = cx.monotonic_now() + timeout;
    cx.post_control_request(Request::Pause(Some(Pause { until, writes_only })))
}

pub const CLIENT_UNPAUSE: Command = Command::new(
    CommandSpec {
        name: "client|unpause",
        summary: "Resume processing of clients that were paused",
        since: "6.2.0",
        complexity: "O(N) Where N is the number of paused clients",
        group: Group::Connection,
        arity: Arity::Exact(2),
        flags: Flags::ADMIN.union(Flags::NO_SCRIPT).union(Flags::LOADING).union(Flags::STALE),
        ..CommandSpec::BASE
    },
    client_unpause,
);

fn client_unpause(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> CmdResult<Reply> {
    cx.post_control_request(Request::Pause(None))
}

pub const CLIENT_UNBLOCK: Command = Command::new(
    CommandSpec {
        name: "client|unblock",
        summary: "Unblock a client blocked in a blocking command from a different \
            connection",
        since: "5.0.0",
        complexity: "O(log N) where N is the number of client connections",
        group: Group::Connection,
        arity: Arity::AtLeast(3),
        flags: Flags::ADMIN
            .union(Flags::NO_SCRIPT)
            .union(Flags::LOADING)
            .union(Flags::STALE)
            .union(Flags::HAS_EFFECT),
        args: &[
            Arg::int("client-id"),
            Arg::one_of(
                "timeout_error",
                &[Arg::pure_token("timeout", "TIMEOUT"), Arg::pure_token("error", "ERROR")],
            )
            .optional(),
        ],
        gateway: Some(Route::EveryNode),
        properties: Properties::UNBLOCKS_CLIENT,
        ..CommandSpec::BASE
    },
    client_unblock,
);

fn client_unblock(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let id = args.int()?;
    let mut with_error = false;
    if args.left() > 0 {
        with_error = match args.bytes()?.to_ascii_uppercase().as_slice() {
            b"TIMEOUT" => false,
            b"ERROR" => true,
            _ => {
                return Err(CmdError::text("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"));
            }
        };
    }
    let client = u64::try_from(id).ok().and_then(|id| cx.server.clients.named(id));
    let unblocked = client.is_some_and(|client| unblock(cx.server, &client, with_error));
    Ok(Reply::Flag(unblocked))
}

/// Unblocks a client, unless it has just been served or its wait cannot be interrupted.
fn unblock(server: &Server, client: &ClientShared, with_error: bool) -> bool {
    let waits_for_report = client.flags().contains(ClientFlags::UNBLOCKABLE);
    let report = || waits_for_report.then(|| server.durability.cancel(client.id)).flatten();
    let ticket = server.waiters.cancel(client.id).or_else(report);
    if let Some(ticket) = ticket {
        client.post(Mail::Unblock { ticket, with_error });
    }
    ticket.is_some()
}
