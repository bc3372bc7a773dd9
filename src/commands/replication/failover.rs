//! FAILOVER: a coordinated failover from a primary to one of its replicas.

use crate::base::number::parse_i64;
use crate::base::{Millis, NodeId};
use crate::commands::{Args, Command, Ctx, Reply};
use crate::replication::Phase;
use crate::replication::role::{Failover, Role};
use crate::spec::{Arg, Arity, CmdError, CmdResult, CommandSpec, Flags, Group, Plan};
use crate::state::Request;
use crate::state::control::{FailoverRequest, ReplicationRequest};

/// The option of FAILOVER and CLUSTER FAILOVER that forces a failover with data loss.
pub const GIVE_UP_DATA: Arg = Arg::pure_token("give-up-data", "GIVE-UP-DATA").extension(
    "takes no other options, and makes this node primary without a quorum of votes. \
     Acknowledged writes may be lost: see [the runbook](../operating/durability-runbook.md)",
);

const FORGET: Arg = Arg::string("member-id").token("FORGET").extension(
    "takes no other options, and declares that a member of the shard will not return, so that \
     the primary replaces it: see [the runbook](../operating/durability-runbook.md)",
);

pub const FAILOVER: Command = Command::new(
    CommandSpec {
        name: "failover",
        summary: "Start a coordinated failover between this server and one of its replicas.",
        since: "6.2.0",
        complexity: "O(1)",
        group: Group::Server,
        arity: Arity::AtLeast(1),
        flags: Flags::ADMIN.union(Flags::NO_SCRIPT).union(Flags::STALE),
        args: &[
            Arg::block(
                "target",
                &[
                    Arg::string("host"),
                    Arg::int("port"),
                    Arg::pure_token("force", "FORCE").optional(),
                ],
            )
            .token("TO")
            .optional(),
            Arg::pure_token("abort", "ABORT").optional(),
            Arg::int("milliseconds").token("TIMEOUT").optional(),
            GIVE_UP_DATA.optional(),
            FORGET.optional(),
        ],
        plan: Plan::Alone,
        ..CommandSpec::BASE
    },
    failover,
);

/// The parsed options of FAILOVER.
#[derive(Default, PartialEq)]
struct Options {
    target: Option<(String, u16)>,
    timeout: Option<i64>,
    force: bool,
    abort: bool,
}

fn failover(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    if cx.view.is_some() {
        return Err(CmdError::text(
            "ERR FAILOVER not allowed in cluster mode. Use CLUSTER FAILOVER command instead.",
        ));
    }
    if args.take_word("GIVE-UP-DATA") {
        return cx.post_control_request(Request::GiveUpData);
    }
    if args.left() == 2 && args.take_word("FORGET") {
        let id = NodeId::from_text(args.bytes()?);
        let id = id.map_err(|_| CmdError::text("ERR A member ID has 40 hexadecimal digits"))?;
        if cx.server.replication.is_replica() {
            return Err(CmdError::text("ERR FAILOVER is not valid when server is a replica."));
        }
        return cx.post_control_request(Request::ForgetMember(id));
    }
    let options = options(args)?;
    let role = cx.server.replication.lock();
    if options.abort {
        if role.failover == Failover::None {
            return Err(CmdError::text("ERR No failover in progress."));
        }
        drop(role);
        return cx.post_control_request(Request::Replication(ReplicationRequest::Failover(
            FailoverRequest::Abort,
        )));
    }
    check(&role, &options)?;
    drop(role);
    let timeout = options.timeout.map(|millis| Millis(millis as u64));
    let target = options.target;
    let force = options.force;
    let start = FailoverRequest::Start { target, timeout, force };
    cx.post_control_request(Request::Replication(ReplicationRequest::Failover(start)))
}

fn options(args: &mut Args<'_>) -> CmdResult<Options> {
    let mut options = Options::default();
    while let Some(token) = args.token() {
        match token.upper() {
            b"TIMEOUT" if options.timeout.is_none() && !options.abort && args.left() > 0 => {
                let timeout = parse_i64(args.bytes()?).ok_or(CmdError::NotInteger)?;
                if timeout <= 0 {
                    return Err(CmdError::text("ERR FAILOVER timeout must be greater than 0"));
                }
                options.timeout = Some(timeout);
            }
            b"TO" if options.target.is_none() && !options.abort && args.left() > 1 => {
                let host = String::from_utf8_lossy(args.bytes()?).into_owned();
                let port = parse_i64(args.bytes()?).ok_or(CmdError::NotInteger)?;
                options.target = Some((host, port as u16));
            }
            b"FORCE" if !options.force && !options.abort => options.force = true,
            b"ABORT" if options == Options::default() => options.abort = true,
            _ => return Err(CmdError::Syntax),
        }
    }
    Ok(options)
}

/// Checks that a failover with these options can start.
fn check(role: &Role, options: &Options) -> CmdResult<()> {
    if role.failover != Failover::None {
        return Err(CmdError::text("ERR FAILOVER already in progress."));
    }
    if role.upstream.is_some() {
        return Err(CmdError::text("ERR FAILOVER is not valid when server is a replica."));
    }
    if role.replicas.is_empty() {
        return Err(CmdError::text("ERR FAILOVER requires connected replicas."));
    }
    if options.force && (options.timeout.is_none() || options.target.is_none()) {
        return Err(CmdError::text(
            "ERR FAILOVER with force option requires both a timeout and target HOST and IP.",
        ));
    }
    let Some((host, port)) = &options.target else { return Ok(()) };
    let is_target =
        |replica: &&crate::replication::Replica| replica.ip == *host && replica.port == *port;
    let Some(replica) = role.replicas.values().find(is_target) else {
        return Err(CmdError::text("ERR FAILOVER target HOST and PORT is not a replica."));
    };
    if replica.phase != Phase::Online {
        return Err(CmdError::text("ERR FAILOVER target replica is not online."));
    }
    Ok(())
}
