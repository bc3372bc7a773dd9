//! XADD.

use smallvec::SmallVec;

use super::idempotency::{self, EXPLICIT_ID, IDMP_ARG, Message};
use super::ids::{self, Wanted};
use super::propagate;
use super::references::REFERENCES_ARG;
use super::reply::write_id;
use super::trim::{TRIM_ARGS, Trim, TrimOptions, XTRIM_EVENT};
use crate::commands::{Args, Command, Ctx, Reply};
use crate::keyspace::Key;
use crate::spec::{
    Arg, Arity, CmdError, CmdResult, CommandSpec, Event, Flags, Group, KeyFlags, KeySpec, Plan,
    Properties,
};
use crate::types::packed::listpack;
use crate::types::{Stream, StreamId};

const ZERO_ID: CmdError = CmdError::text("ERR The ID specified in XADD must be greater than 0-0");
const NOT_GREATER: CmdError = CmdError::text(
    "ERR The ID specified in XADD is equal or smaller than the target stream top item",
);
const EXHAUSTED: CmdError =
    CmdError::text("ERR The stream has exhausted the last possible ID, unable to add more items");
const TOO_LARGE: CmdError = CmdError::text("ERR Elements are too large to be stored");

/// Entries with more fields keep them on the heap while they are added.
const INLINE_FIELDS: usize = 8;

pub const XADD: Command = Command::new(
    CommandSpec {
        name: "xadd",
        summary: "Appends a new entry to a stream",
        since: "5.0.0",
        complexity: "O(1) when adding a new entry, O(N) when trimming where N being the number of \
            entries evicted.",
        group: Group::Stream,
        arity: Arity::AtLeast(5),
        flags: Flags::WRITE.union(Flags::DENY_OOM).union(Flags::FAST),
        keys: &[KeySpec::one(1, KeyFlags::RW.union(KeyFlags::UPDATE))
            .notes("UPDATE instead of INSERT because of the optional trimming feature")],
        args: &[
            Arg::key("key"),
            Arg::pure_token("nomkstream", "NOMKSTREAM").since("6.2.0").optional(),
            REFERENCES_ARG,
            IDMP_ARG,
            Arg::block("trim", TRIM_ARGS).optional(),
            Arg::one_of("id_or_auto", &[Arg::pure_token("auto_id", "*"), Arg::string("id")]),
            Arg::block("field_value", &[Arg::string("field"), Arg::string("value")]).multiple(),
        ],
        tips: &["nondeterministic_output"],
        history: &[
            (
                "6.2.0",
                "Added the `NOMKSTREAM` option, `MINID` trimming strategy and the `LIMIT` \
            option.",
            ),
            ("7.0.0", "Added support for the `<ms>-*` explicit ID form."),
        ],
        plan: Plan::Batch,
        differs: "With ACKED, it can remove an acknowledged entry while an older entry stays. Such \
                  a removal updates `max-deleted-entry-id`, as XDEL does.",
        properties: Properties::PUSHES,
        ..CommandSpec::BASE
    },
    xadd,
);

/// The options that precede an entry's fields.
struct Options<'a> {
    message: Option<Message<'a>>,
    may_create: bool,
    trim: Option<Trim>,
    id: Wanted,
    /// Whether the request can be propagated unchanged, provided that its trim is exact.
    is_plain: bool,
}

impl<'a> Options<'a> {
    #[inline]
    fn read(args: &mut Args<'a>, cx: &Ctx<'_>) -> CmdResult<Options<'a>> {
        let mut trim = TrimOptions::default();
        let mut may_create = true;
        let mut message = None;
        let id = loop {
            if args.take_word("NOMKSTREAM") {
                may_create = false;
            } else if !trim.take(args)? && !Message::take(args, &mut message)? {
                break ids::read_wanted(args.bytes()?)?;
            }
        };
        if message.is_some() && id != Wanted::Next && !super::is_replayed(cx) {
            return Err(EXPLICIT_ID);
        }
        let is_plain = matches!(id, Wanted::Exactly(_)) && !trim.are_newer() && message.is_none();
        let trim = trim.finish(cx)?;
        if args.left() == 0 || !args.left().is_multiple_of(2) {
            return Err(args.wrong_arity());
        }
        if id == Wanted::Exactly(StreamId::MIN) {
            return Err(ZERO_ID);
        }
        Ok(Options { message, may_create, trim, id, is_plain })
    }
}

fn xadd(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let key = args.key()?;
    let Options { mut message, may_create, trim, id, is_plain } = Options::read(args, cx)?;
    let mut fields: SmallVec<(&[u8], &[u8]), INLINE_FIELDS> = SmallVec::new();
    let mut bytes = 0;
    while args.left() > 0 {
        let (name, value) = (args.bytes()?, args.bytes()?);
        bytes += name.len() + value.len();
        fields.push((name, value));
    }
    if bytes >= listpack::MAX_BYTES {
        return Err(TOO_LARGE);
    }
    if let Some(message) = &mut message {
        message.derive_id(&fields);
        if answer_duplicate(cx, &key, message, id)? {
            return Ok(Reply::Written);
        }
    }
    let limits = cx.limits();
    let now = cx.now;
    let mut stream = if may_create {
        cx.db.get_or_create::<Stream>(&key)?
    } else {
        match cx.db.get_mut::<Stream>(&key)? {
            Some(stream) => stream,
            None => return Ok(Reply::Nil),
        }
    };
    let id = choose_id(&stream, id, now.0)?;
    if !stream.append(id, &fields, &limits) {
        return Err(NOT_GREATER);
    }
    stream.expire_records(now);
    let is_first_message = message.is_some() && stream.idempotency().is_none();
    if let Some(message) = &message {
        message.record(&mut stream, id, limits.stream_idmp);
    }
    let trimmed = trim.map(|trim| trim.apply(&mut stream));
    drop(stream);
    cx.changed(&key, Event::stream("xadd"));
    if trimmed.as_ref().is_some_and(|trimmed| trimmed.count > 0) {
        cx.changed_by(&key, XTRIM_EVENT, 0);
    }
    let as_sent = is_plain && trimmed.as_ref().is_none_or(|trimmed| trimmed.as_asked);
    if !as_sent && propagate::is_logged(cx) {
        let exact = trimmed.as_ref().map(|trimmed| &trimmed.exact);
        propagate::add(cx, &key, id, exact.filter(|_| message.is_none()), &fields);
        if let Some(message) = &message {
            if is_first_message {
                idempotency::propagate_limits(cx, &key, limits.stream_idmp);
            }
            // Propagate the idempotency record before the trim: XIDMPRECORD needs the entry, which
            // the trim may remove.
            message.propagate_record(cx, &key, id);
            exact.into_iter().for_each(|exact| propagate::trim(cx, &key, exact));
        }
        trimmed.iter().for_each(|trimmed| trimmed.losses.propagate(cx, &key));
    }
    write_id(cx.out, id);
    Ok(Reply::Written)
}

/// Replies with the original entry's ID if the message is a duplicate; returns whether it is.
fn answer_duplicate(
    cx: &mut Ctx<'_>,
    key: &Key<'_>,
    message: &Message<'_>,
    wanted: Wanted,
) -> CmdResult<bool> {
    let limits = cx.limits().stream_idmp;
    let now = cx.now;
    let is_replayed = super::is_replayed(cx);
    let Some(mut stream) = cx.db.get_mut::<Stream>(key)? else { return Ok(false) };
    let Some(id) = message.original(&stream, wanted, is_replayed, now) else { return Ok(false) };
    stream
        .change_idempotency(limits, |state| state.duplicates = state.duplicates.saturating_add(1));
    // Do not propagate the duplicate if XSETID has lowered the last ID below the original's: a
    // replica would add it as a new entry.
    let is_past = id <= stream.ids().last && id != StreamId::MIN;
    drop(stream);
    cx.metadata_changed(key, None);
    cx.propagate_nothing();
    if is_past {
        message.propagate_duplicate(cx, key, id);
    }
    write_id(cx.out, id);
    Ok(true)
}

/// Chooses the entry's ID. The stream checks that it is greater than all others.
#[inline]
fn choose_id(stream: &Stream, wanted: Wanted, now: u64) -> CmdResult<StreamId> {
    let last = stream.ids().last;
    if last == StreamId::MAX {
        return Err(EXHAUSTED);
    }
    match wanted {
        Wanted::Exactly(id) => Ok(id),
        Wanted::Next => stream.next_id(now).ok_or(EXHAUSTED),
        // Redis returns this error when a millisecond's sequence numbers are exhausted.
        Wanted::At(ms) if ms == last.ms => {
            Ok(StreamId::new(ms, last.seq.checked_add(1).ok_or(TOO_LARGE)?))
        }
        Wanted::At(ms) => Ok(StreamId::new(ms, 0)),
    }
}
