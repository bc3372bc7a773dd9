//! Session commands: PING, ECHO, AUTH, HELLO, SELECT, RESET and QUIT.

use std::sync::Arc;

use crate::acl::DEFAULT_USER;
use crate::commands::{Args, Command, Ctx, Reply};
use crate::resp::Proto;
use crate::shard::read_leases::Grant;
use crate::shard::{MemberEvent, MembershipEntry, RECORD_PREFIX};
use crate::spec::{
    Arg, Arity, CmdError, CmdResult, CommandSpec, DatabaseUse, Flags, Group, Plan, Route,
};
use crate::state::ClientFlags;
use crate::state::clients::client::Selection;

pub const PING: Command = Command::new(
    CommandSpec {
        name: "ping",
        summary: "Ping the server",
        since: "1.0.0",
        complexity: "O(1)",
        group: Group::Connection,
        arity: Arity::AtLeast(1),
        flags: Flags::FAST.union(Flags::WHILE_SUBSCRIBED).union(Flags::HEALTH_CHECK),
        args: &[Arg::string("message").optional()],
        tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
        plan: Plan::Batch,
        gateway: Some(Route::Ping),
        ..CommandSpec::BASE
    },
    ping,
);

fn ping(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    if args.left() > 1 {
        return Err(args.wrong_arity());
    }
    // A gateway's client can still use the other shards.
    if !(cx.client.flags.contains(ClientFlags::GATEWAY) && cx.is_sharded()) {
        cx.check_keyspace_is_available()?;
    }
    if cx.client.is_resp2_subscriber() {
        cx.out.array(2);
        cx.out.bulk(b"pong");
        cx.out.bulk(args.bytes().unwrap_or_default());
        return Ok(Reply::Written);
    }
    if args.left() == 0 {
        return Ok(Reply::Simple("PONG"));
    }
    let message = args.bytes()?;
    if cx.client.flags.contains(ClientFlags::PRIMARY) {
        if MembershipEntry::has_prefix(message) {
            apply_membership_entry(cx, message);
        } else if let Some(text) = message.strip_prefix(RECORD_PREFIX.as_bytes()) {
            let text = String::from_utf8_lossy(text).into_owned();
            cx.server.notify_member(MemberEvent::RecordReceived(text));
        } else if let Some(grant) = Grant::parse(message) {
            cx.server.apply_grant(&grant);
        }
    }
    cx.out.bulk(message);
    Ok(Reply::Written)
}

/// Applies a membership entry from the replication stream, which names the shard's leader and
/// members.
#[cold]
fn apply_membership_entry(cx: &Ctx<'_>, message: &[u8]) {
    match std::str::from_utf8(message).ok().and_then(|text| text.parse().ok()) {
        Some(entry) => cx.server.notify_member(MemberEvent::EntryReceived(entry)),
        None => tracing::warn!("cannot parse a shard membership entry: written by a later version"),
    }
}

pub const ECHO: Command = Command::new(
    CommandSpec {
        name: "echo",
        summary: "Echo the given string",
        since: "1.0.0",
        complexity: "O(1)",
        group: Group::Connection,
        arity: Arity::Exact(2),
        flags: Flags::LOADING.union(Flags::STALE).union(Flags::FAST),
        args: &[Arg::string("message")],
        plan: Plan::Batch,
        gateway: Some(Route::Home),
        ..CommandSpec::BASE
    },
    echo,
);

fn echo(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    cx.out.bulk(args.bytes()?);
    Ok(Reply::Written)
}

pub const AUTH: Command = Command::new(
    CommandSpec {
        name: "auth",
        summary: "Authenticate to the server",
        since: "1.0.0",
        complexity: "O(N) where N is the number of passwords defined for the user",
        group: Group::Connection,
        arity: Arity::AtLeast(2),
        flags: Flags::NO_SCRIPT
            .union(Flags::LOADING)
            .union(Flags::STALE)
            .union(Flags::FAST)
            .union(Flags::NO_AUTH)
            .union(Flags::ALLOW_BUSY),
        args: &[Arg::string("username").since("6.0.0").optional(), Arg::string("password")],
        history: &[("6.0.0", "Added ACL style (username and password).")],
        gateway: Some(Route::Session),
        ..CommandSpec::BASE
    },
    auth,
);

fn auth(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let (user, password) = match args.left() {
        1 if cx.server.acl.users().default_user().no_password => {
            return Err(CmdError::text(
                "ERR AUTH <password> called without any password configured for the default user. \
                 Are you sure your configuration is correct?",
            ));
        }
        1 => (DEFAULT_USER, args.bytes()?),
        2 => (args.bytes()?, args.bytes()?),
        _ => return Err(CmdError::Syntax),
    };
    authenticate(cx, args, user, password)?;
    Ok(Reply::Ok)
}

/// Authenticates the connection as the user, if the password is correct.
fn authenticate(cx: &mut Ctx<'_>, args: &Args<'_>, name: &[u8], password: &[u8]) -> CmdResult<()> {
    let users = cx.users();
    let Some(user) = users.get(name).filter(|user| user.accepts(password)) else {
        cx.log_failed_auth(args.command(), name);
        return Err(CmdError::WrongPass);
    };
    cx.client.authenticated = true;
    cx.client.become_user(Arc::clone(user));
    Ok(())
}

pub const HELLO: Command = Command::new(
    CommandSpec {
        name: "hello",
        summary: "Handshake with Redis",
        since: "6.0.0",
        complexity: "O(1)",
        group: Group::Connection,
        arity: Arity::AtLeast(1),
        flags: Flags::NO_SCRIPT
            .union(Flags::LOADING)
            .union(Flags::STALE)
            .union(Flags::FAST)
            .union(Flags::NO_AUTH)
            .union(Flags::ALLOW_BUSY),
        args: &[Arg::block(
            "arguments",
            &[
                Arg::int("protover"),
                Arg::block(
                    "username_password",
                    &[Arg::string("username"), Arg::string("password")],
                )
                .token("AUTH")
                .optional(),
                Arg::string("clientname").token("SETNAME").optional(),
            ],
        )
        .optional()],
        history: &[(
            "6.2.0",
            "`protover` made optional; when called without arguments the command \
            reports the current connection's context.",
        )],
        gateway: Some(Route::Session),
        ..CommandSpec::BASE
    },
    hello,
);

fn hello(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let mut proto = cx.client.proto;
    if args.left() > 0 {
        proto = match args.int() {
            Ok(2) => Proto::Resp2,
            Ok(3) => Proto::Resp3,
            Ok(_) => return Err(CmdError::NoProto),
            Err(_) => {
                return Err(CmdError::text(
                    "ERR Protocol version is not an integer or out of range",
                ));
            }
        };
    }
    let mut credentials = None;
    let mut name = None;
    while let Some(token) = args.token() {
        match token.upper() {
            b"AUTH" if args.left() >= 2 => {
                credentials = Some((args.bytes()?, args.bytes()?));
            }
            b"SETNAME" if args.left() >= 1 => name = Some(args.bytes()?),
            _ => {
                let text = b"ERR Syntax error in HELLO option '";
                return Err(CmdError::echoing(&[text, token.raw(), b"'"]));
            }
        }
    }
    if let Some((user, password)) = credentials {
        authenticate(cx, args, user, password)?;
    }
    if !cx.client.is_authorized() {
        return Err(CmdError::text(
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the \
             HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and \
             select the RESP protocol version at the same time",
        ));
    }
    if let Some(name) = name {
        set_name(cx, name)?;
    }
    cx.client.set_proto(proto);
    cx.out.set_proto(proto);
    greet(cx);
    Ok(Reply::Written)
}

/// Writes HELLO's reply. The server name is `redis`, because clients choose their code paths by it.
fn greet(cx: &mut Ctx<'_>) {
    let is_gateway = cx.client.flags.contains(ClientFlags::GATEWAY);
    let mode = if is_gateway { "standalone" } else { cx.server.mode() };
    let is_sentinel = cx.server.identity.is_sentinel;
    let id = cx.client.shared.public_id();
    let out = &mut *cx.out;
    let zone = &cx.settings.availability_zone;
    out.map(if is_sentinel { 6 } else { 7 } + usize::from(!zone.is_empty()));
    for (key, value) in [("server", "redis"), ("version", crate::REDIS_VERSION)] {
        out.bulk(key.as_bytes());
        out.bulk(value.as_bytes());
    }
    out.bulk(b"proto");
    out.int(if out.proto() == Proto::Resp3 { 3 } else { 2 });
    out.bulk(b"id");
    out.int(id as i64);
    let role = if cx.server.replication.is_replica() && !is_gateway { "replica" } else { "master" };
    let fields = [("mode", mode), ("role", role)];
    for (key, value) in &fields[..if is_sentinel { 1 } else { 2 }] {
        out.bulk(key.as_bytes());
        out.bulk(value.as_bytes());
    }
    out.bulk(b"modules");
    out.array(0);
    if !zone.is_empty() {
        out.bulk(b"availability_zone");
        out.bulk(zone);
    }
}

/// Sets the connection's name. An empty name clears it.
pub(super) fn set_name(cx: &mut Ctx<'_>, name: &[u8]) -> CmdResult<()> {
    if !is_printable_token(name) {
        return Err(CmdError::text(
            "ERR Client names cannot contain spaces, newlines or special characters.",
        ));
    }
    cx.client.shared.set_name(name);
    Ok(())
}

/// Whether CLIENT LIST can show `text` without quoting.
pub(in crate::commands) fn is_printable_token(text: &[u8]) -> bool {
    text.iter().all(|byte| (b'!'..=b'~').contains(byte))
}

pub const SELECT: Command = Command::new(
    CommandSpec {
        name: "select",
        summary: "Change the selected database for the current connection",
        since: "1.0.0",
        complexity: "O(1)",
        group: Group::Connection,
        arity: Arity::Exact(2),
        flags: Flags::LOADING.union(Flags::STALE).union(Flags::FAST).union(Flags::SELECTS),
        args: &[Arg::int("index")],
        databases: DatabaseUse::NamedFrom(1),
        gateway: Some(Route::Session),
        ..CommandSpec::BASE
    },
    select,
);

fn select(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let number = args.int32()?;
    let result = cx.select(number);
    cx.note_select(number, &result);
    result.map(|()| Reply::Ok)
}

pub const RESET: Command = Command::new(
    CommandSpec {
        name: "reset",
        summary: "Reset the connection",
        since: "6.2.0",
        complexity: "O(1)",
        group: Group::Connection,
        arity: Arity::Exact(1),
        flags: Flags::NO_SCRIPT
            .union(Flags::LOADING)
            .union(Flags::STALE)
            .union(Flags::FAST)
            .union(Flags::NO_AUTH)
            .union(Flags::ALLOW_BUSY)
            .union(Flags::NOT_QUEUED)
            .union(Flags::WHILE_SUBSCRIBED),
        gateway: Some(Route::Reset),
        ..CommandSpec::BASE
    },
    reset,
);

fn reset(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> CmdResult<Reply> {
    if cx.client.flags.contains(ClientFlags::PRIMARY) {
        return Err(CmdError::text("ERR can only reset normal client connections"));
    }
    cx.end_transaction();
    cx.server.pubsub.leave(&mut cx.client.subscriptions, &cx.client.shared);
    cx.server.monitors.remove(cx.client.shared.id);
    cx.server.gateway_monitors.remove(cx.client.shared.id);
    cx.server.tracking.turn_off(cx.client);
    cx.receive();
    cx.client.publish_subscriptions();
    let sticky = ClientFlags::UNIX_SOCKET
        | ClientFlags::BLOCKED
        | ClientFlags::REPLY_SKIP
        | ClientFlags::REDIRECTS
        | ClientFlags::GATEWAY;
    let reset = cx.client.flags.difference(sticky);
    cx.client.set(reset, false);
    cx.db.set_no_touch(false);
    cx.client.select(0);
    cx.client.selection = Selection::Initial;
    cx.client.set_proto(Proto::Resp2);
    cx.out.set_proto(Proto::Resp2);
    cx.client.log_out(cx.server.acl.users().default_user());
    cx.client.shared.set_name(b"");
    Ok(Reply::Simple("RESET"))
}

pub const QUIT: Command = Command::new(
    CommandSpec {
        name: "quit",
        summary: "Close the connection",
        since: "1.0.0",
        complexity: "O(1)",
        group: Group::Connection,
        arity: Arity::AtLeast(1),
        flags: Flags::NO_SCRIPT
            .union(Flags::LOADING)
            .union(Flags::STALE)
            .union(Flags::FAST)
            .union(Flags::NO_AUTH)
            .union(Flags::ALLOW_BUSY)
            .union(Flags::NOT_QUEUED)
            .union(Flags::WHILE_SUBSCRIBED),
        gateway: Some(Route::Session),
        ..CommandSpec::BASE
    },
    quit,
);

fn quit(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> CmdResult<Reply> {
    cx.client.set(ClientFlags::CLOSE_AFTER_REPLY, true);
    Ok(Reply::Ok)
}
