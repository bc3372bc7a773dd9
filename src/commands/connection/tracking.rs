//! Client-side caching: CLIENT TRACKING and related subcommands.

use std::sync::atomic::Ordering;

use crate::commands::{Args, CallContext, Command, Ctx, Reply};
use crate::spec::{Arg, Arity, CmdError, CmdResult, CommandSpec, Flags, Group, Route};
use crate::state::ClientFlags;
use crate::state::clients::tracking::TrackingOptions;

/// The flags of all tracking subcommands.
const FLAGS: Flags = Flags::NO_SCRIPT.union(Flags::LOADING).union(Flags::STALE);

/// The option with which a gateway's router replaces REDIRECT to a client of any gateway.
pub const RELAY: &[u8] = b"GATEWAY-REDIRECT";
/// The router's option for a broadcast that should have begun earlier.
pub const AFTER_GAP: &[u8] = b"GATEWAY-GAP";
pub const NO_TARGET: CmdError =
    CmdError::text("ERR The client ID you want redirect to does not exist");
const SECOND_TARGET: CmdError =
    CmdError::text("ERR A client can only redirect to a single other client");

pub const CLIENT_TRACKING: Command = Command::new(
    CommandSpec {
        name: "client|tracking",
        summary: "Enable or disable server assisted client side caching support",
        since: "6.0.0",
        complexity: "O(1). Some options may introduce additional complexity.",
        group: Group::Connection,
        arity: Arity::AtLeast(3),
        flags: FLAGS,
        args: &[
            Arg::one_of("status", &[Arg::pure_token("on", "ON"), Arg::pure_token("off", "OFF")]),
            Arg::int("client-id").token("REDIRECT").optional(),
            Arg::string("prefix").token("PREFIX").optional().multiple_token(),
            Arg::pure_token("bcast", "BCAST").optional(),
            Arg::pure_token("optin", "OPTIN").optional(),
            Arg::pure_token("optout", "OPTOUT").optional(),
            Arg::pure_token("noloop", "NOLOOP").optional(),
        ],
        gateway: Some(Route::Tracking),
        differs: "A client with NOLOOP still gets invalidations after SWAPDB, when a key expires, \
                  and when the node drops a key from its tracking table, because the client could \
                  otherwise keep a stale value. With BCAST, a long pipeline's keys can arrive in \
                  more messages. `tracking-redir-broken` is sent only once, as soon as the \
                  REDIRECT connection closes.",
        ..CommandSpec::BASE
    },
    client_tracking,
);

fn client_tracking(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let status = args.bytes()?.to_ascii_uppercase();
    let mut options = TrackingOptions::default();
    let is_gateway = cx.client.flags.contains(ClientFlags::GATEWAY);
    while let Some(arg) = args.token() {
        match arg.upper() {
            b"REDIRECT" if args.left() > 0 && options.redirect != 0 => return Err(SECOND_TARGET),
            b"REDIRECT" if args.left() > 0 => {
                let id = u64::try_from(args.int()?).unwrap_or(0);
                options.redirect = cx.server.clients.named(id).ok_or(NO_TARGET)?.id;
            }
            RELAY if is_gateway => {
                options.redirect = args.int()?.unsigned_abs();
                options.is_relayed = true;
            }
            AFTER_GAP if is_gateway => options.ends_gap = true,
            b"PREFIX" if args.left() > 0 => options.prefixes.push(args.bytes()?.into()),
            b"BCAST" => options.flags |= ClientFlags::BROADCAST,
            b"OPTIN" => options.flags |= ClientFlags::OPT_IN,
            b"OPTOUT" => options.flags |= ClientFlags::OPT_OUT,
            b"NOLOOP" => options.flags |= ClientFlags::NO_LOOP,
            _ => return Err(CmdError::Syntax),
        }
    }
    match status.as_slice() {
        b"ON" => {
            check(cx, &options)?;
            if options.flags.contains(ClientFlags::BROADCAST) && options.prefixes.is_empty() {
                options.prefixes.push(Box::default());
            }
            // A running write may have found no listener. The client must not miss its invalidation
            // and then read the old value on a replica, so this waits until the log has that write.
            let must_follow_writes = options.flags.contains(ClientFlags::BROADCAST)
                && cx.within == CallContext::TopLevel
                && (cx.settings.uses_read_leases() || cx.server.leases.is_active());
            if must_follow_writes && cx.retries_exclusively() {
                return Ok(Reply::Written);
            }
            cx.server.tracking.start(&cx.server.clients, cx.client, options);
        }
        b"OFF" => cx.server.tracking.turn_off(cx.client),
        _ => return Err(CmdError::Syntax),
    }
    Ok(Reply::Ok)
}

/// Checks that the options are valid and compatible with the connection's current tracking mode.
fn check(cx: &Ctx<'_>, options: &TrackingOptions) -> CmdResult<()> {
    let now = cx.client.flags;
    let is = options.flags;
    let broadcasts = is.contains(ClientFlags::BROADCAST);
    let opts = ClientFlags::OPT_IN.union(ClientFlags::OPT_OUT);
    let tracks = now.contains(ClientFlags::TRACKING);
    let refusal = if !broadcasts && !options.prefixes.is_empty() {
        "ERR PREFIX option requires BCAST mode to be enabled"
    } else if tracks && broadcasts != now.contains(ClientFlags::BROADCAST) {
        "ERR You can't switch BCAST mode on/off before disabling tracking for this client, and \
         then re-enabling it with a different mode."
    } else if broadcasts && is.intersects(opts) {
        "ERR OPTIN and OPTOUT are not compatible with BCAST"
    } else if is.contains(opts) {
        "ERR You can't specify both OPTIN mode and OPTOUT mode"
    } else if is.intersects(opts) && now.intersects(opts) && is.union(now).contains(opts) {
        "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and \
         then re-enabling it with a different mode."
    } else {
        return check_prefixes(cx, options);
    };
    Err(CmdError::text(refusal))
}

fn check_prefixes(cx: &Ctx<'_>, options: &TrackingOptions) -> CmdResult<()> {
    let overlap = |one: &[u8], other: &[u8]| one.starts_with(other) || other.starts_with(one);
    let refused = |prefix: &[u8], with: &str, other: &[u8]| {
        let prefix = String::from_utf8_lossy(prefix);
        let other = String::from_utf8_lossy(other);
        Err(CmdError::owned(format!(
            "ERR Prefix '{prefix}' overlaps with {with} prefix '{other}'. Prefixes for a single \
             client must not overlap."
        )))
    };
    for (index, prefix) in options.prefixes.iter().enumerate() {
        if let Some(other) = cx.client.prefixes.iter().find(|other| overlap(prefix, other)) {
            return refused(prefix, "an existing", other);
        }
        if let Some(other) =
            options.prefixes[index + 1..].iter().find(|other| overlap(prefix, other))
        {
            return refused(prefix, "another provided", other);
        }
    }
    Ok(())
}

pub const CLIENT_CACHING: Command = Command::new(
    CommandSpec {
        name: "client|caching",
        summary: "Instruct the server about tracking or not keys in the next request",
        since: "6.0.0",
        complexity: "O(1)",
        group: Group::Connection,
        arity: Arity::Exact(3),
        flags: FLAGS,
        args: &[Arg::one_of("mode", &[Arg::pure_token("yes", "YES"), Arg::pure_token("no", "NO")])],
        gateway: Some(Route::Caching),
        ..CommandSpec::BASE
    },
    client_caching,
);

fn client_caching(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let flags = cx.client.flags;
    if !flags.contains(ClientFlags::TRACKING) {
        return Err(CmdError::text(
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN \
             or OPTOUT mode enabled",
        ));
    }
    let (mode, refusal) = match args.bytes()?.to_ascii_uppercase().as_slice() {
        b"YES" => (
            ClientFlags::OPT_IN,
            "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.",
        ),
        b"NO" => (
            ClientFlags::OPT_OUT,
            "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.",
        ),
        _ => return Err(CmdError::Syntax),
    };
    if !flags.contains(mode) {
        return Err(CmdError::text(refusal));
    }
    cx.client.set(ClientFlags::CACHING, true);
    Ok(Reply::Ok)
}

pub const CLIENT_GETREDIR: Command = Command::new(
    CommandSpec {
        name: "client|getredir",
        summary: "Get tracking notifications redirection client ID if any",
        since: "6.0.0",
        complexity: "O(1)",
        group: Group::Connection,
        arity: Arity::Exact(2),
        flags: FLAGS,
        gateway: Some(Route::TrackingState),
        ..CommandSpec::BASE
    },
    client_getredir,
);

fn client_getredir(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> CmdResult<Reply> {
    Ok(Reply::Int(cx.client.shared.redirects_to()))
}

pub const CLIENT_TRACKINGINFO: Command = Command::new(
    CommandSpec {
        name: "client|trackinginfo",
        summary: "Return information about server assisted client side caching for the \
            current connection",
        since: "6.2.0",
        complexity: "O(1)",
        group: Group::Connection,
        arity: Arity::Exact(2),
        flags: FLAGS,
        gateway: Some(Route::TrackingState),
        ..CommandSpec::BASE
    },
    client_trackinginfo,
);

fn client_trackinginfo(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> CmdResult<Reply> {
    let flags = cx.client.flags;
    let has = |flag: ClientFlags, name: &'static str| flags.contains(flag).then_some(name);
    let tracks = flags.contains(ClientFlags::TRACKING);
    let chosen = |mode: ClientFlags, name| has(mode.union(ClientFlags::CACHING), name);
    let broken = cx.client.shared.redirect_broken.load(Ordering::Relaxed);
    let args = [
        Some(if tracks { "on" } else { "off" }),
        has(ClientFlags::BROADCAST, "bcast"),
        has(ClientFlags::OPT_IN, "optin"),
        chosen(ClientFlags::OPT_IN, "caching-yes"),
        has(ClientFlags::OPT_OUT, "optout"),
        chosen(ClientFlags::OPT_OUT, "caching-no"),
        has(ClientFlags::NO_LOOP, "noloop"),
        broken.then_some("broken_redirect"),
    ];
    let out = &mut *cx.out;
    out.map(3);
    out.bulk(b"flags");
    out.set(args.iter().flatten().count());
    args.iter().flatten().for_each(|arg| out.bulk(arg.as_bytes()));
    out.bulk(b"redirect");
    out.int(cx.client.shared.redirects_to());
    out.bulk(b"prefixes");
    out.array(cx.client.prefixes.len());
    cx.client.prefixes.iter().for_each(|prefix| out.bulk(prefix));
    Ok(Reply::Written)
}
