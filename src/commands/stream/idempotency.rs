//! Idempotent production: the IDMP and IDMPAUTO options of XADD, XCFGSET and XIDMPRECORD.
//!
//! Each node expires records by its own clock, so only the primary decides whether a message is a
//! duplicate. A new message is propagated as a plain XADD and an XIDMPRECORD: a replica whose
//! earlier record has not expired yet cannot mistake it for a duplicate.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use super::ids::{self, Wanted};
use crate::base::Millis;
use crate::commands::{Args, Command, Ctx, Reply};
use crate::keyspace::Key;
use crate::spec::{
    Arg, Arity, CmdError, CmdResult, CommandSpec, Flags, Group, KeyFlags, KeySpec, Plan,
};
use crate::types::stream::{Added, Idempotency, IdmpLimits, content_id};
use crate::types::{Stream, StreamId};

const REPEATED: CmdError =
    CmdError::text("ERR syntax error, IDMP/IDMPAUTO specified multiple times");
pub const EXPLICIT_ID: CmdError =
    CmdError::text("ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs");
const NO_PARAMETER: CmdError = CmdError::text("ERR At least one parameter must be specified");
const NO_ENTRY: CmdError = CmdError::text("ERR No such message in stream");
const CONFLICT: CmdError =
    CmdError::text("ERR IID already exists for this producer with a different stream ID");

pub const IDMP_ARG: Arg = Arg::one_of(
    "idmp",
    &[
        Arg::string("pid").token("IDMPAUTO"),
        Arg::block("idmp", &[Arg::string("pid"), Arg::string("iid")]).token("IDMP"),
    ],
)
.since("8.6.0")
.optional();

/// The identity of a producer's message.
pub struct Message<'a> {
    producer: &'a [u8],
    /// The idempotent ID. For IDMPAUTO it is empty until [`Message::derive_id`].
    iid: Cow<'a, [u8]>,
}

impl<'a> Message<'a> {
    /// Reads IDMP or IDMPAUTO into `found` if one of them is next; returns whether it was.
    #[inline]
    pub fn take(args: &mut Args<'a>, found: &mut Option<Message<'a>>) -> CmdResult<bool> {
        let option = if args.left() > 2 && args.take_word("IDMP") {
            "IDMP"
        } else if args.left() > 1 && args.take_word("IDMPAUTO") {
            "IDMPAUTO"
        } else {
            return Ok(false);
        };
        if found.is_some() {
            return Err(REPEATED);
        }
        let mut read = |what: &str| match args.bytes()? {
            b"" => {
                let text = format!("ERR syntax error, {option} requires a non-empty {what} ID");
                Err(CmdError::owned(text))
            }
            name => Ok(name),
        };
        let producer = read("producer")?;
        let iid = if option == "IDMP" { read("idempotent")? } else { &[] };
        *found = Some(Message { producer, iid: Cow::Borrowed(iid) });
        Ok(true)
    }

    pub fn derive_id(&mut self, fields: Added<'_>) {
        if self.iid.is_empty() {
            self.iid = Cow::Owned(content_id(fields).to_vec());
        }
    }

    /// The ID of the entry that was already added for this message, if any.
    pub fn original(
        &self,
        stream: &Stream,
        wanted: Wanted,
        is_replayed: bool,
        now: Millis,
    ) -> Option<StreamId> {
        let last = stream.ids().last;
        let recorded = || stream.idempotency()?.find(self.producer, &self.iid, now);
        match wanted {
            _ if !is_replayed => recorded(),
            // A new message is replayed with its ID. Redis 8.8 propagates a duplicate with `*`;
            // later versions and redpoll propagate it with the original's ID.
            Wanted::Exactly(id) => (id <= last).then_some(id),
            Wanted::Next | Wanted::At(_) => Some(recorded().unwrap_or(last)),
        }
    }

    pub fn record(&self, stream: &mut Stream, id: StreamId, limits: IdmpLimits) {
        stream.change_idempotency(limits, |state| state.record(self.producer, &self.iid, id));
    }

    pub fn propagate_record(&self, cx: &mut Ctx<'_>, key: &Key<'_>, id: StreamId) {
        cx.propagate(&[b"XIDMPRECORD", key.bytes, self.producer, &self.iid, &id.text()]);
    }

    /// Makes replicas count a duplicate of the entry `id`, which must not be past the last ID.
    pub fn propagate_duplicate(&self, cx: &mut Ctx<'_>, key: &Key<'_>, id: StreamId) {
        let id = id.text();
        cx.propagate(&[b"XADD", key.bytes, b"IDMP", self.producer, &self.iid, &id, b"", b""]);
    }
}

/// Propagates a stream's limits, so that they do not depend on a replica's settings.
pub fn propagate_limits(cx: &mut Ctx<'_>, key: &Key<'_>, limits: IdmpLimits) {
    let duration = limits.duration_secs.to_string();
    let size = limits.max_size.to_string();
    let duration = duration.as_bytes();
    let size = size.as_bytes();
    cx.propagate(&[b"XCFGSET", key.bytes, b"IDMP-DURATION", duration, b"IDMP-MAXSIZE", size]);
}

pub const XCFGSET: Command = Command::new(
    CommandSpec {
        name: "xcfgset",
        summary: "Sets how long and how many idempotent IDs a stream remembers",
        since: "8.6.0",
        complexity: "O(N) where N is the number of idempotent IDs that a change drops",
        group: Group::Stream,
        arity: Arity::AtLeast(2),
        flags: Flags::WRITE.union(Flags::FAST),
        keys: &[KeySpec::one(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
        args: &[
            Arg::key("key"),
            Arg::int("idmp-duration").token("IDMP-DURATION").optional(),
            Arg::int("idmp-maxsize").token("IDMP-MAXSIZE").optional(),
        ],
        plan: Plan::ByData,
        ..CommandSpec::BASE
    },
    xcfgset,
);

fn xcfgset(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let key = args.key()?;
    let defaults = cx.limits().stream_idmp;
    let mut stream = cx.db.get_mut::<Stream>(&key)?.ok_or(CmdError::NoSuchKey)?;
    if args.left() == 0 {
        return Err(NO_PARAMETER);
    }
    let mut duration = None;
    let mut size = None;
    while args.left() > 0 {
        if !take_limit(args, "IDMP-DURATION", IdmpLimits::DURATION_SECS, "seconds", &mut duration)?
            && !take_limit(args, "IDMP-MAXSIZE", IdmpLimits::MAX_SIZE, "entries", &mut size)?
        {
            return Err(CmdError::Syntax);
        }
    }
    let own = stream.idempotency().map(Idempotency::limits);
    let old = own.unwrap_or(defaults);
    let limits = IdmpLimits {
        duration_secs: duration.unwrap_or(old.duration_secs),
        max_size: size.unwrap_or(old.max_size),
    };
    if own != Some(limits) {
        stream.change_idempotency(limits, |state| state.set_limits(limits));
        drop(stream);
        cx.metadata_changed(&key, None);
        propagate_limits(cx, &key, limits);
    }
    Ok(Reply::Ok)
}

/// Reads the option `name` into `found` if it is next; returns whether it was.
fn take_limit(
    args: &mut Args<'_>,
    name: &str,
    range: RangeInclusive<u32>,
    unit: &str,
    found: &mut Option<u32>,
) -> CmdResult<bool> {
    if args.left() < 2 || !args.take_word(name) {
        return Ok(false);
    }
    if found.is_some() {
        return Err(CmdError::owned(format!("ERR {name} specified multiple times")));
    }
    *found = u32::try_from(args.int()?).ok().filter(|limit| range.contains(limit));
    if found.is_none() {
        let (min, max) = range.into_inner();
        return Err(CmdError::owned(format!("ERR {name} must be between {min} and {max} {unit}")));
    }
    Ok(true)
}

pub const XIDMPRECORD: Command = Command::new(
    CommandSpec {
        name: "xidmprecord",
        summary: "An internal command that records the idempotent ID of an existing entry",
        since: "8.6.2",
        complexity: "O(log N) where N is the number of idempotent IDs",
        group: Group::Stream,
        arity: Arity::Exact(5),
        flags: Flags::WRITE.union(Flags::DENY_OOM).union(Flags::FAST),
        keys: &[KeySpec::one(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
        args: &[Arg::key("key"), Arg::string("pid"), Arg::string("iid"), Arg::string("stream-id")],
        plan: Plan::Batch,
        ..CommandSpec::BASE
    },
    xidmprecord,
);

fn xidmprecord(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let key = args.key()?;
    let producer = args.bytes()?;
    let iid = args.bytes()?;
    let id = ids::read(args.bytes()?)?;
    for (name, what) in [(producer, "producer"), (iid, "idempotent")] {
        if name.is_empty() {
            return Err(CmdError::owned(format!("ERR {what} ID must be non-empty")));
        }
    }
    let limits = cx.limits().stream_idmp;
    let now = cx.now;
    let is_replayed = super::is_replayed(cx);
    let mut stream = cx.db.get_mut::<Stream>(&key)?.ok_or(CmdError::NoSuchKey)?;
    if stream.get(id).is_none() {
        return Err(NO_ENTRY);
    }
    match stream.idempotency().and_then(|state| state.find(producer, iid, now)) {
        Some(known) if known == id => return Ok(Reply::Ok),
        Some(_) if !is_replayed => return Err(CONFLICT),
        _ => {}
    }
    let is_first_use = stream.idempotency().is_none();
    let message = Message { producer, iid: Cow::Borrowed(iid) };
    message.record(&mut stream, id, limits);
    drop(stream);
    cx.metadata_changed(&key, None);
    if is_first_use {
        propagate_limits(cx, &key, limits);
        message.propagate_record(cx, &key, id);
    }
    Ok(Reply::Ok)
}
