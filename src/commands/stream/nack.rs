//! XNACK: releasing pending entries, so that another consumer can claim them at once.

use super::{group, idempotency, ids};
use crate::commands::{Args, Command, Ctx, Reply};
use crate::spec::{
    Arg, Arity, CmdError, CmdResult, CommandSpec, Flags, Group, KeyFlags, KeySpec, Plan,
};
use crate::types::Stream;
use crate::types::stream::{Delivery, IdmpLimits};

const BAD_MODE: CmdError = CmdError::text("ERR mode must be SILENT, FAIL, or FATAL");
const BAD_COUNT: CmdError = CmdError::text("ERR numids must be a positive integer");
const TOO_FEW: CmdError = CmdError::text("ERR number of IDs doesn't match numids");
const NO_IDS: CmdError = CmdError::text("ERR syntax error, expected IDS keyword");
const BAD_RETRIES: CmdError = CmdError::text("ERR Invalid RETRYCOUNT value, must be >= 0");

pub const XNACK: Command = Command::new(
    CommandSpec {
        name: "xnack",
        summary: "Releases pending entries from their consumers without acknowledging them",
        since: "8.8.0",
        complexity: "O(log N) for each ID, where N is the number of pending entries",
        group: Group::Stream,
        arity: Arity::AtLeast(7),
        flags: Flags::WRITE.union(Flags::FAST),
        keys: &[KeySpec::one(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
        args: &[
            Arg::key("key"),
            Arg::string("group"),
            Arg::one_of(
                "mode",
                &[
                    Arg::pure_token("silent", "SILENT"),
                    Arg::pure_token("fail", "FAIL"),
                    Arg::pure_token("fatal", "FATAL"),
                ],
            ),
            Arg::block("ids", &[Arg::int("numids"), Arg::string("id").multiple()]).token("IDS"),
            Arg::int("count").token("RETRYCOUNT").optional(),
            Arg::pure_token("force", "FORCE").optional(),
        ],
        plan: Plan::BySize,
        ..CommandSpec::BASE
    },
    xnack,
);

/// How a release changes the delivery count.
#[derive(Clone, Copy)]
enum Count {
    Decrement,
    Keep,
    Set(u64),
}

struct Options<'a> {
    count: Count,
    /// Also release entries that are in the stream but not pending.
    force: bool,
    ids: Vec<&'a [u8]>,
}

impl<'a> Options<'a> {
    fn read(args: &mut Args<'a>) -> CmdResult<Options<'a>> {
        let count = match args.token().ok_or(BAD_MODE)?.upper() {
            b"SILENT" => Count::Decrement,
            b"FAIL" => Count::Keep,
            b"FATAL" => Count::Set(Delivery::COUNT_MAX),
            _ => return Err(BAD_MODE),
        };
        let mut options = Options { count, force: false, ids: Vec::new() };
        while let Some(token) = args.token() {
            match token.upper() {
                b"FORCE" => options.force = true,
                b"RETRYCOUNT" if args.left() > 0 => {
                    options.count = Count::Set(args.int()?.try_into().map_err(|_| BAD_RETRIES)?);
                }
                b"IDS" if args.left() > 0 => {
                    let count = args.int32().ok().filter(|&count| count > 0).ok_or(BAD_COUNT)?;
                    if count as usize > args.left() {
                        return Err(TOO_FEW);
                    }
                    options.ids = (0..count).map(|_| args.bytes()).collect::<CmdResult<_>>()?;
                }
                _ => {
                    let text = b"ERR Unrecognized XNACK option '";
                    return Err(CmdError::echoing(&[text, token.raw(), b"'"]).unsupported());
                }
            }
        }
        if options.ids.is_empty() { Err(NO_IDS) } else { Ok(options) }
    }
}

fn xnack(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let key = args.key()?;
    let name = args.bytes()?;
    if cx.db.get_uncounted::<Stream>(&key)?.and_then(|stream| stream.group(name)).is_none() {
        return Err(group::missing(&key, name, ""));
    }
    let options = Options::read(args)?;
    let ids: Vec<_> = options.ids.iter().map(|id| ids::read(id)).collect::<CmdResult<_>>()?;
    let limits = cx.limits().stream_idmp;
    let mut stream = cx.db.get_mut::<Stream>(&key)?.expect("the stream was looked up");
    let mut released = 0;
    for id in ids {
        let old = match stream.group(name).and_then(|group| group.pending_entry(id)) {
            Some(pending) => pending.delivery.count,
            None if options.force && stream.get(id).is_some() => 0,
            None => continue,
        };
        let count = match options.count {
            Count::Decrement => old.saturating_sub(1),
            Count::Keep => old,
            Count::Set(count) => count,
        };
        stream.change_group(name, |group| group.release(id, count));
        released += 1;
    }
    if released == 0 {
        return Ok(Reply::Int(0));
    }
    // A snapshot stores IDMP limits for a stream with released entries, and uses the built-in
    // defaults if the stream has none. So copy the configured limits to the stream if they differ.
    let adopts_limits = limits != IdmpLimits::DEFAULT && stream.idempotency().is_none();
    if adopts_limits {
        stream.change_idempotency(limits, |_| {});
    }
    drop(stream);
    cx.metadata_changed_by(&key, None, released);
    if adopts_limits {
        idempotency::propagate_limits(cx, &key, limits);
        cx.propagate(&args.request().args().collect::<Vec<_>>());
    }
    cx.wake(&key);
    Ok(Reply::Int(released as i64))
}
