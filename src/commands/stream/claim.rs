//! XCLAIM and XAUTOCLAIM: transferring pending entries to another consumer.

use super::group::{self, CREATE_CONSUMER_EVENT};
use super::propagate::{Position, Reader, is_logged, position};
use super::reply::{write_entry, write_id};
use super::{ids, is_replayed};
use crate::base::Millis;
use crate::commands::{Args, Command, Ctx, Reply};
use crate::keyspace::Key;
use crate::resp::Encoder;
use crate::spec::{
    Arg, ArgKind, Arity, CmdError, CmdResult, CommandSpec, Flags, Group, KeyFlags, KeySpec, Plan,
};
use crate::types::stream::Delivery;
use crate::types::{Stream, StreamId};

const BAD_COUNT: CmdError = CmdError::text("ERR COUNT must be > 0");
/// The default COUNT of XAUTOCLAIM.
const COUNT: usize = 100;
/// The largest COUNT: this many IDs still fit in the address space.
const COUNT_MAX: i64 = i64::MAX / 16;
/// XAUTOCLAIM scans at most this many entries per unit of COUNT.
const LOOKED_AT_PER_CLAIM: usize = 10;

pub const XCLAIM: Command = Command::new(
    CommandSpec {
        name: "xclaim",
        summary: "Changes (or acquires) ownership of a message in a consumer group, as if the \
            message was delivered to the specified consumer.",
        since: "5.0.0",
        complexity: "O(log N) with N being the number of messages in the PEL of the consumer \
            group.",
        group: Group::Stream,
        arity: Arity::AtLeast(6),
        flags: Flags::WRITE.union(Flags::FAST),
        keys: &[KeySpec::one(1, KeyFlags::RW.union(KeyFlags::UPDATE))],
        args: &[
            Arg::key("key"),
            Arg::string("group"),
            Arg::string("consumer"),
            Arg::string("min-idle-time"),
            Arg::string("id").multiple(),
            Arg::int("ms").token("IDLE").optional(),
            Arg::new("unix-time-milliseconds", ArgKind::UnixTime).token("TIME").optional(),
            Arg::int("count").token("RETRYCOUNT").optional(),
            Arg::pure_token("force", "FORCE").optional(),
            Arg::pure_token("justid", "JUSTID").optional(),
            Arg::string("id").token("LASTID").optional(),
        ],
        tips: &["nondeterministic_output"],
        plan: Plan::Batch,
        ..CommandSpec::BASE
    },
    xclaim,
);

/// The options and the results of one claim command.
struct Claim<'a> {
    group: &'a [u8],
    consumer: &'a [u8],
    /// In milliseconds.
    min_idle: u64,
    now: Millis,
    /// When the entry counts as delivered.
    delivered: Millis,
    /// RETRYCOUNT: the new delivery count. By default the count is incremented, except with JUSTID.
    retries: Option<u64>,
    /// FORCE: also claim entries that are not pending.
    force: bool,
    just_id: bool,
    last_id: Option<StreamId>,
    /// Whether the consumer was created.
    created: bool,
    /// The claimed entries. `gone` has those that were found deleted.
    claimed: Vec<(StreamId, Delivery)>,
    gone: Vec<StreamId>,
}

impl<'a> Claim<'a> {
    fn new(group: &'a [u8], consumer: &'a [u8], min_idle: u64, now: Millis) -> Claim<'a> {
        Claim {
            group,
            consumer,
            min_idle,
            now,
            delivered: now,
            retries: None,
            force: false,
            just_id: false,
            last_id: None,
            created: false,
            claimed: Vec::new(),
            gone: Vec::new(),
        }
    }

    /// Reads the options that follow XCLAIM's ids.
    fn read_options(&mut self, args: &mut Args<'_>) -> CmdResult<()> {
        let invalid = |option: &str| {
            CmdError::owned(format!("ERR Invalid {option} option argument for XCLAIM"))
        };
        let mut delivered = None;
        while let Some(token) = args.token() {
            match token.upper() {
                b"FORCE" => self.force = true,
                b"JUSTID" => self.just_id = true,
                b"IDLE" if args.left() > 0 => {
                    let idle = args.int().map_err(|_| invalid("IDLE"))?;
                    delivered = Some(i128::from(self.now.0) - i128::from(idle));
                }
                b"TIME" if args.left() > 0 => {
                    delivered = Some(i128::from(args.int().map_err(|_| invalid("TIME"))?));
                }
                b"RETRYCOUNT" if args.left() > 0 => {
                    let retries = args.int().map_err(|_| invalid("RETRYCOUNT"))?;
                    self.retries = u64::try_from(retries).ok();
                }
                b"LASTID" if args.left() > 0 => self.last_id = Some(ids::read(args.bytes()?)?),
                _ => {
                    let text = b"ERR Unrecognized XCLAIM option '";
                    return Err(CmdError::echoing(&[text, token.raw(), b"'"]).unsupported());
                }
            }
        }
        // A negative or future time means now.
        let delivered = delivered.and_then(|at| u64::try_from(at).ok()).map(Millis);
        self.delivered = delivered.filter(|&at| at <= self.now).unwrap_or(self.now);
        Ok(())
    }

    /// Creates the consumer, or updates its seen time.
    fn see_consumer(&mut self, stream: &mut Stream) {
        self.created |= group::see(stream, self.group, self.consumer, self.now);
    }

    /// Claims one entry, if it may be claimed, and writes it.
    fn take(&mut self, stream: &mut Stream, id: StreamId, out: &mut Encoder) {
        let group = stream.group(self.group).expect("the group was looked up");
        let pending = group.pending_entry(id);
        // An entry that XNACK has released has no consumer, and can be claimed at once.
        let is_busy = pending.is_some_and(|pending| {
            pending.consumer.is_some() && pending.delivery.idle(self.now) < self.min_idle
        });
        let pending = pending.map(|pending| pending.delivery);
        let Some(entry) = stream.get(id) else {
            if stream.change_group(self.group, |group| group.acknowledge(id)) == Some(true) {
                self.gone.push(id);
            }
            return;
        };
        let old = match pending {
            Some(_) if is_busy => return,
            Some(old) => old,
            None if self.force => Delivery { at: self.now, count: 1 },
            None => return,
        };
        let once_more = if self.just_id { old.count } else { old.repeated(self.now).count };
        let count = self.retries.unwrap_or(once_more);
        if self.just_id {
            write_id(out, id)
        } else {
            write_entry(out, &entry)
        }
        let is_first = self.claimed.is_empty();
        if is_first {
            self.see_consumer(stream);
        }
        let delivery = Delivery { at: self.delivered, count };
        stream.change_group(self.group, |group| {
            group.assign(id, self.consumer, delivery);
            if is_first {
                group.note_active(self.consumer, self.now);
            }
        });
        self.claimed.push((id, delivery));
    }

    /// Reports and propagates the changes. `moved` is set if the group's last delivered ID
    /// advanced.
    fn report(&self, cx: &mut Ctx<'_>, key: &Key<'_>, group: Position, moved: bool) {
        let reader = Reader { key: key.bytes, group: self.group, consumer: self.consumer };
        cx.propagate_nothing();
        if self.created {
            cx.metadata_changed(key, Some(CREATE_CONSUMER_EVENT));
            reader.created(cx);
        }
        if moved || !self.claimed.is_empty() || !self.gone.is_empty() {
            let touched = self.claimed.len() + self.gone.len();
            cx.metadata_changed_by(key, None, touched.max(1));
        }
        if !self.claimed.is_empty() && (self.force || self.delivered < self.now) {
            // Wake blocked XREADGROUP CLAIM clients: these entries may become claimable before
            // their next scheduled retry.
            cx.wake(key);
        }
        if !is_logged(cx) {
            return;
        }
        let (last, entries_read) = group;
        self.gone.iter().for_each(|&id| reader.lost(cx, id));
        for &(id, delivery) in &self.claimed {
            reader.was_given(cx, id, delivery, last);
        }
        if moved && self.claimed.is_empty() {
            reader.moved(cx, last, entries_read);
        }
    }
}

/// Reads how long an entry must have been idle, in milliseconds.
fn read_min_idle(args: &mut Args<'_>) -> CmdResult<u64> {
    let command = args.command().spec.name.to_ascii_uppercase();
    let text = || CmdError::owned(format!("ERR Invalid min-idle-time argument for {command}"));
    Ok(u64::try_from(args.int().map_err(|_| text())?).unwrap_or(0))
}

fn xclaim(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let key = args.key()?;
    let name = args.bytes()?;
    let consumer = args.bytes()?;
    let stream = cx.db.get::<Stream>(&key)?;
    if stream.and_then(|stream| stream.group(name)).is_none() {
        return Err(group::missing(&key, name, ""));
    }
    let min_idle = read_min_idle(args)?;
    let mut wanted = Vec::new();
    while let Some(token) = args.peek()
        && let Ok(id) = ids::read(token.raw())
    {
        args.token();
        wanted.push(id);
    }
    let mut claim = Claim::new(name, consumer, min_idle, cx.now);
    claim.read_options(args)?;
    // A replayed XCLAIM creates its consumer only if it claims an entry, because Redis 7.0 also
    // propagates the removal of a deleted entry as an XCLAIM.
    let is_from_client = !is_replayed(cx);
    let mut stream = cx.db.get_mut::<Stream>(&key)?.expect("it was looked up");
    if is_from_client {
        claim.see_consumer(&mut stream);
    }
    let last = stream.group(name).expect("it was looked up").last_delivered;
    let further = claim.last_id.filter(|&id| id > last);
    if let Some(id) = further {
        stream.change_group(name, |group| group.last_delivered = id);
    }
    let mark = cx.out.begin_deferred();
    for id in wanted {
        claim.take(&mut stream, id, cx.out);
    }
    cx.out.end_array(mark, claim.claimed.len());
    let group = stream.group(name).map(position).expect("it was looked up");
    drop(stream);
    claim.report(cx, &key, group, further.is_some());
    Ok(Reply::Written)
}

pub const XAUTOCLAIM: Command = Command::new(
    CommandSpec {
        name: "xautoclaim",
        summary: "Changes (or acquires) ownership of messages in a consumer group, as if the \
            messages were delivered to the specified consumer.",
        since: "6.2.0",
        complexity: "O(1) if COUNT is small.",
        group: Group::Stream,
        arity: Arity::AtLeast(6),
        flags: Flags::WRITE.union(Flags::FAST),
        keys: &[KeySpec::one(1, KeyFlags::RW.union(KeyFlags::DELETE))],
        args: &[
            Arg::key("key"),
            Arg::string("group"),
            Arg::string("consumer"),
            Arg::string("min-idle-time"),
            Arg::string("start"),
            Arg::int("count").token("COUNT").optional(),
            Arg::pure_token("justid", "JUSTID").optional(),
        ],
        tips: &["nondeterministic_output"],
        history: &[(
            "7.0.0",
            "Added an element to the reply array, containing deleted entries the command \
            cleared from the PEL",
        )],
        plan: Plan::ByData,
        ..CommandSpec::BASE
    },
    xautoclaim,
);

fn xautoclaim(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let key = args.key()?;
    let name = args.bytes()?;
    let consumer = args.bytes()?;
    cx.db.read(&key); // Record the access even if an argument is invalid.
    let min_idle = read_min_idle(args)?;
    let mut next = Some(ids::read_start(args.bytes()?)?);
    let mut claim = Claim::new(name, consumer, min_idle, cx.now);
    let mut count = COUNT;
    while let Some(token) = args.token() {
        match token.upper() {
            b"COUNT" if args.left() > 0 => {
                let wanted = args.int().ok().filter(|count| (1..=COUNT_MAX).contains(count));
                count = wanted.ok_or(BAD_COUNT)? as usize;
            }
            b"JUSTID" => claim.just_id = true,
            _ => return Err(CmdError::Syntax),
        }
    }
    let Some(mut stream) = cx.db.get_mut::<Stream>(&key)? else {
        return Err(group::missing(&key, name, ""));
    };
    if stream.group(name).is_none() {
        return Err(group::missing(&key, name, ""));
    }
    claim.see_consumer(&mut stream);
    cx.out.array(3);
    let mut claimed = Encoder::new(cx.out.proto());
    let mut looked_at = 0;
    let after = loop {
        let group = stream.group(name).expect("it was looked up");
        let upcoming = next.and_then(|next| group.pending_in(next..=StreamId::MAX).next());
        let Some(id) = upcoming.map(|pending| pending.id) else { break StreamId::MIN };
        let enough = claim.claimed.len() + claim.gone.len() == count;
        if enough || looked_at == count.saturating_mul(LOOKED_AT_PER_CLAIM) {
            break id;
        }
        looked_at += 1;
        next = id.next();
        claim.take(&mut stream, id, &mut claimed);
    };
    let group = stream.group(name).map(position).expect("it was looked up");
    drop(stream);
    write_id(cx.out, after);
    cx.out.array(claim.claimed.len());
    cx.out.raw(&claimed.into_bytes());
    cx.out.array(claim.gone.len());
    claim.gone.iter().for_each(|&id| write_id(cx.out, id));
    claim.report(cx, &key, group, false);
    Ok(Reply::Written)
}
