//! REPLCONF: a replica's handshake options and acknowledgements, and sentinel requests.

use crate::base::NodeId;
use crate::base::number::parse_i64;
use crate::base::tokens::split;
use crate::commands::{Args, Command, Ctx, Reply, permission};
use crate::replication::sync::Filter;
use crate::resp::RawRequest;
use crate::shard::{GroupOption, Groups, HandshakeReply, Identity};
use crate::spec::{Arity, CmdError, CmdResult, CommandSpec, Flags, Group, Plan, Properties};
use crate::state::{ClientFlags, Request};

pub const REPLCONF: Command = Command::new(
    CommandSpec {
        name: "replconf",
        summary: "An internal command for configuring the replication stream",
        since: "3.0.0",
        complexity: "O(1)",
        group: Group::Server,
        arity: Arity::AtLeast(1),
        flags: Flags::ADMIN
            .union(Flags::NO_SCRIPT)
            .union(Flags::LOADING)
            .union(Flags::STALE)
            .union(Flags::ALLOW_BUSY)
            .union(Flags::SYSTEM),
        plan: Plan::Alone,
        differs: "A primary ignores all commands that a replica sends on its replication link, \
                  except REPLCONF ACK, and replies to none.",
        properties: Properties::BETWEEN_NODES,
        ..CommandSpec::BASE
    },
    replconf,
)
.with_rights(|request| is_sentinel_request(request).then_some(ROLE_COMMANDS));

/// The commands that change a node's role. A sentinel's user may run one of them, and a replica's
/// user may not.
const ROLE_COMMANDS: &[&str] = &["slaveof", "replicaof"];

/// Whether a REPLCONF is a sentinel request. Only the first option can make it one.
fn is_sentinel_request(request: RawRequest<'_>) -> bool {
    request.get(1).is_some_and(|option| option.eq_ignore_ascii_case(b"shard-errand"))
}

/// The maximum length of an announced address.
const IP_MAX: usize = 255;

fn replconf(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    if !args.left().is_multiple_of(2) {
        return Err(CmdError::Syntax);
    }
    if args.left() == 2 && is_sentinel_request(args.request()) {
        args.bytes()?;
        return forward_sentinel_request(cx, args.bytes()?);
    }
    while args.left() > 0 {
        let (name, value) = (args.bytes()?, args.bytes()?);
        let announced = &mut cx.client.announced;
        match name.to_ascii_lowercase().as_slice() {
            b"listening-port" => {
                let port = parse_i64(value).ok_or(CmdError::NotInteger)?;
                announced.port = port as u16;
            }
            b"ip-address" if value.len() > IP_MAX => {
                return Err(CmdError::owned(format!(
                    "ERR REPLCONF ip-address provided by replica instance is too long: {} bytes",
                    value.len()
                )));
            }
            b"ip-address" if value.iter().any(u8::is_ascii_control) => {
                return Err(CmdError::text("ERR REPLCONF ip-address has control characters"));
            }
            b"ip-address" => announced.ip = String::from_utf8_lossy(value).into_owned(),
            b"capa" => {
                announced.eof |= value.eq_ignore_ascii_case(b"eof");
                announced.psync2 |= value.eq_ignore_ascii_case(b"psync2");
                announced.saves_file |= value.eq_ignore_ascii_case(b"rdb-file");
                announced.takes_stored_form |= value.eq_ignore_ascii_case(b"redpoll-stored");
                announced.is_redpoll |= value.eq_ignore_ascii_case(b"redpoll");
                announced.knows_read_leases |= value.eq_ignore_ascii_case(b"read-leases");
            }
            // Its acceptance tells the replica that this primary is redpoll.
            b"redpoll-types" => {}
            b"shard-group" => {
                let text = String::from_utf8_lossy(value);
                announced.group = Some(GroupOption::parse(&text).map_err(|_| CmdError::Syntax)?);
            }
            b"shard-member" => return greet(cx, value),
            // Ignored: a real replica's ACKs are read on its replication link, not here.
            b"ack" => return Ok(Reply::Written),
            b"getack" => {
                if cx.client.flags.contains(ClientFlags::PRIMARY) {
                    cx.client.acknowledge = Some(cx.server.log.end());
                    if let Some(settled) = parse_i64(value).and_then(|it| u64::try_from(it).ok()) {
                        cx.server.leases.on_settled(settled);
                    }
                }
                return Ok(Reply::Written);
            }
            b"version" => announced.version = version(value)?,
            b"set-cluster-node-id" => {
                let unknown = |_| CmdError::echoing(&[b"ERR Unknown node ", value]);
                announced.node = Some(NodeId::from_text(value).map_err(unknown)?);
            }
            b"rdb-only" => {
                let wanted = parse_i64(value).ok_or(CmdError::NotInteger)?;
                if !(0..=1).contains(&wanted) {
                    let message = "ERR value is out of range, value must between 0 and 1";
                    return Err(CmdError::text(message));
                }
                announced.rdb_only = wanted == 1;
            }
            b"rdb-filter-only" => announced.filter = Some(filter(value)?),
            _ => {
                let name = String::from_utf8_lossy(name);
                return Err(CmdError::owned(format!("ERR Unrecognized REPLCONF option: {name}")));
            }
        }
    }
    Ok(Reply::Ok)
}

/// Handles the handshake of a shard member that wants to replicate from this node. The value holds
/// its node ID and voted term.
fn greet(cx: &mut Ctx<'_>, value: &[u8]) -> CmdResult<Reply> {
    // After any other error code, a replica would assume that the guarantee is off, and continue.
    let Some(group) = cx.client.announced.group else {
        return Err(CmdError::text(
            "NOTLEADING A member must first send REPLCONF shard-group: upgrade this replica",
        ));
    };
    let identity = Identity::parse(&String::from_utf8_lossy(value), group);
    let identity = identity.map_err(|_| CmdError::Syntax)?;
    let now = cx.now;
    // Outside a cluster, trust the reported vote if the user may change this node's role anyway.
    // Sentinels cannot confirm it, because they discover a replica only after it has connected.
    let is_trusted = cx.view.is_none() && permission::may_run_one_of(ROLE_COMMANDS, cx.client);
    let reply = match cx.server.member() {
        Some(member) => member.on_handshake(now, identity, is_trusted),
        None => Some(HandshakeReply::GuaranteeOff(None, Groups::default())),
    };
    let Some(reply) = reply else {
        return Err(CmdError::text("NOTLEADING This node is not the elected leader of its shard"));
    };
    cx.client.announced.member = Some((identity.id, reply.term()));
    cx.out.simple(&reply.to_string());
    Ok(Reply::Written)
}

/// Forwards a sentinel request to this server's shard member.
fn forward_sentinel_request(cx: &mut Ctx<'_>, value: &[u8]) -> CmdResult<Reply> {
    let request = std::str::from_utf8(value).ok().and_then(|text| text.parse().ok());
    cx.client.announced.is_sentinel = true;
    cx.post_control_request(Request::SentinelRequest(request.ok_or(CmdError::Syntax)?))
}

/// The major and minor number of a version `x.y.z`.
fn version(value: &[u8]) -> CmdResult<(u8, u8)> {
    let text = String::from_utf8_lossy(value);
    let numbers: Vec<Option<u8>> = text.split('.').map(|part| part.parse().ok()).collect();
    match numbers[..] {
        [Some(major), Some(minor), Some(_)] => Ok((major, minor)),
        _ => Err(CmdError::owned(format!("ERR Unrecognized version format: {text}"))),
    }
}

fn filter(value: &[u8]) -> CmdResult<Filter> {
    const MISSING: CmdError = CmdError::text("ERR Missing rdb-filter-only values");
    let mut filter = Filter::default();
    for option in split(value).map_err(|_| MISSING)? {
        if !option.eq_ignore_ascii_case(b"functions") {
            let option = String::from_utf8_lossy(&option);
            return Err(CmdError::owned(format!(
                "ERR Unsupported rdb-filter-only option: {option}"
            )));
        }
        filter.functions = true;
    }
    Ok(filter)
}
