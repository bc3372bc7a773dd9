//! PEER: the commands with which a gateway controls its sessions.
//!
//! ACL rules do not apply to them. Instead, a connection must first prove that it knows
//! `cluster-secret`.

use std::sync::Arc;

use crate::base::Millis;
use crate::base::number::parse_i64;
use crate::cluster::security::Secret;
use crate::cluster::security::proof::{self, Exchange, Progress, Purpose};
use crate::commands::connection::is_printable_token;
use crate::commands::permission::{DenialLog, may_run_one_of};
use crate::commands::scripting::cache::{ScriptCache, parse_sha};
use crate::commands::{Args, Command, Ctx, Reply, parse_database};
use crate::resp::Proto;
use crate::spec::{Arg, Arity, CmdError, CmdResult, CommandSpec, Flags, Group, Plan, Properties};
use crate::state::clients::client::{Narrowing, Peer};
use crate::state::clients::tracking;
use crate::state::{Client, ClientFlags, Server};

pub(in crate::commands) const NOT_PROVED: CmdError = CmdError::text(
    "NOPERM PEER is for the cluster's own nodes, and needs proof of cluster-secret: PEER LOGIN",
);
const NO_RANDOMNESS: CmdError = CmdError::text("ERR The random number generator failed");
/// Longer than any IP address with its port.
const ADDRESS_LEN_MAX: usize = 128;

pub const INTERNAL: CommandSpec = CommandSpec {
    since: "8.8.0",
    complexity: "O(1)",
    group: Group::Connection,
    flags: Flags::ADMIN
        .union(Flags::SYSTEM)
        .union(Flags::NO_AUTH)
        .union(Flags::NO_SCRIPT)
        .union(Flags::NO_MULTI)
        .union(Flags::LOADING)
        .union(Flags::STALE)
        .union(Flags::ALLOW_BUSY)
        .union(Flags::WHILE_SUBSCRIBED)
        .union(Flags::SKIP_MONITOR)
        .union(Flags::SKIP_SLOWLOG),
    properties: Properties::BETWEEN_NODES,
    plan: Plan::Alone,
    ..CommandSpec::BASE
};

/// The base of the subcommands for a connection that has proved `cluster-secret`, and does not act
/// for a gateway's client. Admission checks the proof, before the request takes any lock.
pub const PROVED: CommandSpec =
    CommandSpec { flags: INTERNAL.flags.union(Flags::NEEDS_PROOF), ..INTERNAL };

pub const PEER: Command = Command::new(
    CommandSpec {
        name: "peer",
        summary: "A container for the internal commands of gateways and autopilots",
        arity: Arity::AtLeast(2),
        ..INTERNAL
    },
    |_, args| Err(args.wrong_arity()),
);

pub const LOGIN: Command = Command::new(
    CommandSpec {
        name: "peer|login",
        summary: "Exchange one message of the mutual proof of cluster-secret",
        arity: Arity::Exact(4),
        args: &[Arg::string("node-id"), Arg::string("message")],
        ..INTERNAL
    },
    login,
);

fn login(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let view = cx.view.ok_or(CmdError::ClusterDisabled)?;
    let expected = args.bytes()?;
    if !expected.is_empty() && expected != view.my_id().to_text() {
        return Err(CmdError::text("ERR Another node has this address"));
    }
    let exchange = match cx.client.peer.take().map(|peer| *peer) {
        Some(Peer::Proving(exchange)) => exchange,
        _ => begin_proof(cx)?,
    };
    let mut answer = Vec::new();
    let progress = exchange.step(args.bytes()?, &mut answer).map_err(|error| {
        cx.log_failed_auth(args.command(), b"");
        CmdError::owned(format!("WRONGPASS {error}"))
    })?;
    cx.client.peer = Some(Box::new(match progress {
        Progress::Waiting(exchange) => Peer::Proving(exchange),
        Progress::Proved(_) => {
            cx.client.shared.mark_peer();
            Peer::Proved
        }
    }));
    cx.out.bulk(&answer);
    Ok(Reply::Written)
}

fn begin_proof(cx: &Ctx<'_>) -> CmdResult<Exchange> {
    let secrets = [&cx.settings.cluster_secret, &cx.settings.cluster_secret_alternate];
    let secrets: Vec<_> = secrets.into_iter().flatten().filter_map(|it| Secret::new(it)).collect();
    if secrets.is_empty() {
        return Err(CmdError::text("ERR This node has no cluster-secret"));
    }
    let nonce = proof::random().ok_or(NO_RANDOMNESS)?;
    let process = proof::process_id(cx.server.identity.run_id);
    Ok(Exchange::accept(Purpose::Gateway, secrets, &process, &nonce))
}

/// The client for which a link acts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Login<'a> {
    pub user: &'a [u8],
    pub address: &'a [u8],
    /// The client's ID.
    pub id: u64,
    /// The user needs a password on the gateway's node.
    pub has_password: bool,
}

impl<'a> Login<'a> {
    /// The payload of a trunk's OPEN frame: `1` or `0` for the password, the address, `#` and the
    /// ID, a space and the user.
    #[must_use]
    pub fn encode(self) -> Vec<u8> {
        let mut digits = itoa::Buffer::new();
        let id = digits.format(self.id).as_bytes();
        [if self.has_password { b"1" } else { b"0" }, self.address, b"#", id, b" ", self.user]
            .concat()
    }

    #[must_use]
    pub fn decode(bytes: &'a [u8]) -> Option<Login<'a>> {
        let (&flag, rest) = bytes.split_first()?;
        let mut fields = rest.splitn(2, |&byte| byte == b' ');
        let mut origin = fields.next()?.splitn(2, |&byte| byte == b'#');
        Some(Login {
            address: origin.next()?,
            id: u64::try_from(parse_i64(origin.next()?)?).ok()?,
            user: fields.next()?,
            has_password: flag == b'1',
        })
    }

    /// Makes a connection that has proved `cluster-secret` a link for this client.
    ///
    /// # Errors
    /// If the address is invalid, or this node does not accept the user.
    pub fn apply(self, server: &Server, client: &mut Client, now: Millis) -> CmdResult<()> {
        if self.address.len() > ADDRESS_LEN_MAX || !is_printable_token(self.address) {
            return Err(CmdError::Syntax);
        }
        // A login without a password on the gateway must not give access to a node that requires
        // one.
        let users = server.acl.users();
        let user = users.get(self.user);
        let Some(user) = user.filter(|it| it.enabled && (self.has_password || it.no_password))
        else {
            let log = DenialLog { server, client, context: "toplevel", now };
            log.add_failed_auth(TRUNK.spec.name, self.user);
            return Err(CmdError::text(
                "NOPERM The user is missing or disabled on the node that serves this request, or \
                 needs a password only there. Define the same users on all nodes",
            ));
        };
        client.authenticated = true;
        client.become_user(Arc::clone(user));
        server.clients.make_link(&client.shared, &String::from_utf8_lossy(self.address), self.id);
        client.set(ClientFlags::GATEWAY, true);
        Ok(())
    }
}

pub const TRUNK: Command = Command::new(
    CommandSpec {
        name: "peer|trunk",
        summary: "Make the connection a trunk, which carries the links of many gateway clients",
        arity: Arity::Exact(2),
        ..PROVED
    },
    |cx, _| {
        if cx.client.flags.contains(ClientFlags::GATEWAY) {
            return Err(NOT_PROVED);
        }
        let name = i64::from_le_bytes(proof::random().ok_or(NO_RANDOMNESS)?);
        cx.client.trunk = Some(cx.server.clients.trunk_names.add(name));
        // The session ends, and its driver keeps the socket.
        cx.client.peer = Some(Box::new(Peer::Trunk));
        cx.client.set(ClientFlags::CLOSE_AFTER_REPLY, true);
        cx.out.int(name);
        Ok(Reply::Written)
    },
);

pub const REVOKE: Command = Command::new(
    CommandSpec {
        name: "peer|revoke",
        summary: "Refuse the remaining requests of trunks that their gateway has lost",
        complexity: "O(N*M) where N is the number of names and M the number of trunks",
        arity: Arity::AtLeast(3),
        args: &[Arg::int("trunk").multiple()],
        ..INTERNAL
    },
    |cx, args| {
        check_session(cx)?;
        while args.left() > 0 {
            cx.server.clients.trunk_names.revoke(args.int()?);
        }
        Ok(Reply::Ok)
    },
);

pub const STATE: Command = Command::new(
    CommandSpec {
        name: "peer|state",
        summary: "Copy a gateway client's database, protocol, names and options to its link",
        arity: Arity::Exact(9),
        args: &[
            Arg::int("db"),
            Arg::int("protover"),
            Arg::int("no-evict"),
            Arg::int("no-touch"),
            Arg::string("name"),
            Arg::string("lib-name"),
            Arg::string("lib-ver"),
        ],
        ..INTERNAL
    },
    |cx, args| {
        check_session(cx)?;
        // On failure, refuse the following requests: they could run in the wrong database.
        state(cx, args).inspect_err(|_| cx.client.set(ClientFlags::HALTED, true))
    },
);

fn state(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    // The home session has checked the permissions, perhaps those of an earlier user.
    let db = parse_database(args.bytes()?, cx.databases()).ok_or(CmdError::text(
        "ERR The node that serves this request does not allow the selected database. Give all \
         nodes the same values of databases, cluster-databases and cluster-single-shard",
    ))?;
    let proto = if args.int()? == 3 { Proto::Resp3 } else { Proto::Resp2 };
    let no_evict = args.int()? != 0;
    let no_touch = args.int()? != 0;
    let names = [printable(args)?, printable(args)?, printable(args)?].map(Box::from);
    cx.client.select(db);
    cx.client.set_proto(proto);
    cx.out.set_proto(proto);
    cx.client.set(ClientFlags::NO_EVICT, no_evict);
    cx.client.set(ClientFlags::NO_TOUCH, no_touch);
    let details = &mut *cx.client.shared.details.lock();
    [details.name, details.lib_name, details.lib_version] = names;
    Ok(Reply::Ok)
}

pub const NEXT: Command = Command::new(
    CommandSpec {
        name: "peer|next",
        summary: "Prepare a gateway's session for the next request",
        arity: Arity::Exact(6),
        args: &[Arg::int("asking"), Arg::int("caching"), Arg::int("unwatch"), Arg::int("waited")],
        ..INTERNAL
    },
    next,
);

/// The value of `unwatch` that also takes over the watches that have moved here for the client.
pub const ADOPT_WATCHES: i64 = 2;

/// Does what ASKING, CLIENT CACHING and UNWATCH do, without needing the user's permission for them.
fn next(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    check_session(cx)?;
    cx.client.set(ClientFlags::ASKING_NEXT, args.int()? != 0);
    cx.client.set(ClientFlags::CACHING, args.int()? != 0);
    let unwatch = args.int()?;
    if unwatch != 0 {
        cx.end_transaction();
    }
    if unwatch == ADOPT_WATCHES {
        cx.server.watches.adopt(&mut cx.client.watching, cx.client.shared.public_id());
        cx.client.publish_watches();
    }
    let waited = args.int()?.unsigned_abs();
    cx.client.peer = (waited > 0).then(|| Box::new(Peer::Retrying(Millis(waited))));
    Ok(Reply::Ok)
}

pub const RESUME: Command = Command::new(
    CommandSpec {
        name: "peer|resume",
        summary: "Accept a gateway's requests again after a refusal",
        arity: Arity::Exact(2),
        ..INTERNAL
    },
    |cx, _| {
        check_session(cx)?;
        cx.client.set(ClientFlags::HALTED, false);
        Ok(Reply::Ok)
    },
);

pub const SCRIPT: Command = Command::new(
    CommandSpec {
        name: "peer|script",
        summary: "Cache a gateway client's script as EVAL would, without running it",
        complexity: "O(N) where N is the length of the script",
        arity: Arity::Exact(4),
        args: &[Arg::string("sha1"), Arg::string("script")],
        ..INTERNAL
    },
    |cx, args| {
        check_session(cx)?;
        let sha = parse_sha(args.bytes()?);
        if sha.and_then(|sha| cx.server.scripts.find(&sha, cx.monotonic_now())).is_none() {
            ScriptCache::of(cx).add(args.bytes()?, false, cx.lane, cx.settings)?;
        }
        cx.client.supplied_script = sha.map(Box::new);
        Ok(Reply::Ok)
    },
);

pub const NARROW: Command = Command::new(
    CommandSpec {
        name: "peer|narrow",
        summary: "Limit a gateway's SINTER or command on all keys, until the next PEER NARROW",
        complexity: "O(N) where N is the number of members",
        arity: Arity::AtLeast(2),
        args: &[
            Arg::int("size").token("SIZE").optional(),
            Arg::string("member").token("AMONG").multiple().optional(),
            Arg::string("scope").token("SCOPE").optional(),
        ],
        ..INTERNAL
    },
    narrow,
);

fn narrow(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    check_session(cx)?;
    cx.client.narrowing = None;
    if args.take_word("AMONG") {
        let request = args.request();
        let members = request.part(request.len() - args.left()..request.len());
        cx.client.narrowing = Some(Box::new(Narrowing::Among(members.into())));
    } else if args.take_word("SIZE") && args.left() == 1 {
        let size = usize::try_from(args.int()?).map_err(|_| CmdError::Syntax)?;
        cx.client.narrowing = Some(Box::new(Narrowing::Size(size)));
    } else if args.take_word("SCOPE") && args.left() == 1 {
        cx.client.narrowing = Some(Box::new(Narrowing::Scope(args.bytes()?.into())));
    } else if args.request().len() > 2 {
        return Err(CmdError::Syntax);
    }
    Ok(Reply::Ok)
}

pub const ACKS: Command = Command::new(
    CommandSpec {
        name: "peer|acks",
        summary: "Tell a gateway how many replicas have a write when this node answers it",
        arity: Arity::Exact(2),
        ..INTERNAL
    },
    |cx, _| {
        check_session(cx)?;
        cx.out.int(cx.settings.min_replicas_to_ack.into());
        Ok(Reply::Written)
    },
);

pub const MONITOR: Command = Command::new(
    CommandSpec {
        name: "peer|monitor",
        summary: "Send a gateway's client the requests that this node's gateway accepts",
        arity: Arity::Exact(2),
        properties: Properties::BETWEEN_NODES.union(Properties::MONITORS),
        ..INTERNAL
    },
    |cx, _| {
        check_session(cx)?;
        if !may_run_one_of(&["monitor"], cx.client) {
            return Err(CmdError::text("NOPERM The user may not run 'monitor' on every node"));
        }
        if !cx.client.flags.contains(ClientFlags::MONITOR) {
            cx.client.set(ClientFlags::MONITOR, true);
            cx.server.gateway_monitors.add(&cx.client.shared);
        }
        Ok(Reply::Ok)
    },
);

pub const TARGET: Command = Command::new(
    CommandSpec {
        name: "peer|target",
        summary: "Tell a client of this node's gateway that it gets redirected invalidations",
        arity: Arity::Exact(3),
        args: &[Arg::int("client-id")],
        ..INTERNAL
    },
    |cx, args| {
        check_session(cx)?;
        let id = args.int()?.unsigned_abs();
        let is_found = tracking::notify_target(&cx.server.clients, id);
        cx.out.raw(if is_found { TARGET_FOUND } else { TARGET_MISSING });
        Ok(Reply::Written)
    },
);

/// The replies to PEER TARGET. Most nodes lack the client, so that is no error.
pub const TARGET_FOUND: &[u8] = b"+FOUND\r\n";
pub const TARGET_MISSING: &[u8] = b"+MISSING\r\n";

pub(super) fn check_session(cx: &mut Ctx<'_>) -> CmdResult<()> {
    // The command only prepares a client's request, which must count once.
    cx.effects.calls = cx.effects.calls.saturating_sub(1);
    cx.client.flags.contains(ClientFlags::GATEWAY).then_some(()).ok_or(NOT_PROVED)
}

fn printable<'a>(args: &mut Args<'a>) -> CmdResult<&'a [u8]> {
    Some(args.bytes()?).filter(|it| is_printable_token(it)).ok_or(CmdError::Syntax)
}
