//! XREADGROUP: a group's new entries, with CLAIM also its idle pending entries, or a consumer's
//! own pending entries.

use super::group::{self, CREATE_CONSUMER_EVENT};
use super::ids;
use super::propagate::{Reader, position};
use super::read::{Reading, STREAMS_ARG, find_keys, has_new_entries, read_keys};
use super::reply::{ByStream, write_claimed, write_entry, write_id};
use crate::base::Millis;
use crate::commands::{Args, Command, Ctx, Observers, Reply};
use crate::keyspace::Key;
use crate::resp::Encoder;
use crate::spec::{Arg, Arity, CmdError, CmdResult, CommandSpec, Flags, Group};
use crate::types::stream::{Delivery, Pending};
use crate::types::{Stream, StreamId};

const NO_LAST_ID: CmdError = CmdError::text(
    "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of \
    this consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID would \
    just return an empty result set.",
);

const NO_NEWEST: CmdError = CmdError::text(
    "ERR The + ID is meaningless in the context of XREADGROUP: you want to read the history of \
    this consumer by specifying a proper ID, or use the > ID to get new messages. The + ID would \
    just return an empty result set.",
);

/// A blocked CLAIM rescans once per minimum idle time, to find deliveries that did not wake it.
/// This is the shortest interval, in milliseconds.
const RESCAN_INTERVAL_MIN: u64 = 1000;

/// The entries to deliver from one stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum From {
    /// `>`: entries not yet delivered to the group.
    New,
    /// The consumer's pending entries after this ID.
    History(StreamId),
}

pub const XREADGROUP: Command = Command::new(
    CommandSpec {
        name: "xreadgroup",
        summary: "Return new entries from a stream using a consumer group, or access the \
            history of the pending entries for a given consumer. Can block.",
        since: "5.0.0",
        complexity: "For each stream mentioned: O(M) with M being the number of elements \
            returned. If M is constant (e.g. always asking for the first 10 elements \
            with COUNT), you can consider it O(1). On the other side when XREADGROUP \
            blocks, XADD will pay the O(N) time in order to serve the N clients blocked \
            on the stream getting new data.",
        group: Group::Stream,
        arity: Arity::AtLeast(7),
        flags: Flags::WRITE.union(Flags::BLOCKING),
        keys: &[read_keys(4)],
        args: &[
            Arg::block("group_consumer", &[Arg::string("group"), Arg::string("consumer")])
                .token("GROUP"),
            Arg::int("count").token("COUNT").optional(),
            Arg::int("milliseconds").token("BLOCK").optional(),
            Arg::int("min-idle-time").token("CLAIM").since("8.4.0").optional(),
            Arg::pure_token("noack", "NOACK").optional(),
            STREAMS_ARG,
        ],
        ..CommandSpec::BASE
    },
    xreadgroup,
)
.with_keys(find_keys);

fn xreadgroup(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let reading = Reading::read(args, cx.now, true)?;
    let (name, _) = reading.reader.expect("reading by group names one");
    let mut wanted = Vec::with_capacity(reading.streams.len());
    cx.propagate_nothing();
    for (key, id) in &reading.streams {
        let stream = cx.db.get::<Stream>(key)?;
        if stream.and_then(|stream| stream.group(name)).is_none() {
            return Err(group::missing(key, name, " in XREADGROUP with GROUP option"));
        }
        wanted.push(match *id {
            b"$" => return Err(NO_LAST_ID),
            b"+" => return Err(NO_NEWEST),
            b">" => From::New,
            id => match ids::read(id)? {
                StreamId::MAX => From::New,
                id => From::History(id),
            },
        });
    }
    let mut reply = ByStream::begin(cx.out);
    let mut retry_at = None;
    for ((key, _), &from) in reading.streams.iter().zip(&wanted) {
        let mut idle = Vec::new();
        if let Some(min_idle) = reading.min_idle.filter(|_| from == From::New) {
            let next = find_idle(cx, &reading, key, min_idle, &mut idle)?;
            retry_at = Some(next.min(retry_at.unwrap_or(next)));
        }
        let stream = cx.db.get::<Stream>(key)?;
        let position = stream.and_then(|stream| stream.group(name));
        let position = position.map_or(StreamId::MAX, |group| group.last_delivered);
        let has_news = |stream| has_new_entries(stream, position);
        let has_entries = from != From::New || !idle.is_empty() || stream.is_some_and(has_news);
        if has_entries {
            reply.push(cx.out, key.bytes);
            serve(cx, &reading, key, from, idle)?;
        } else if cx.woken_by.is_none() {
            see_consumer(cx, &reading, key)?;
        }
    }
    if reply.count == 0 {
        return reading.wait(cx, None, retry_at);
    }
    reply.end(cx.out);
    Ok(Reply::Written)
}

/// Puts the entries that CLAIM can take from one stream into `idle`, longest idle first. Returns
/// when to look again if there are none.
fn find_idle(
    cx: &mut Ctx<'_>,
    reading: &Reading<'_>,
    key: &Key<'_>,
    min_idle: u64,
    idle: &mut Vec<(StreamId, Delivery)>,
) -> CmdResult<Millis> {
    let (name, _) = reading.reader.expect("reading by group names one");
    let now = cx.now;
    let after = |at: Millis, millis: u64| Millis(at.0.saturating_add(millis));
    let mut stream = cx.db.get_mut::<Stream>(key)?.expect("the stream was looked up");
    stream.change_group(name, |group| group.index_deliveries());
    let mut next = after(now, min_idle.max(RESCAN_INTERVAL_MIN));
    let pending = stream.group(name).expect("the group was looked up").longest_idle();
    // Deleted entries stay pending. The first comparison rejects trimmed ones cheaply.
    let exists = |id| id >= stream.ids().first && stream.get(id).is_some();
    for Pending { id, delivery, .. } in
        pending.filter(|pending| exists(pending.id)).take(reading.count)
    {
        if delivery.idle(now) < min_idle {
            next = next.min(after(delivery.at, min_idle));
            break;
        }
        idle.push((id, delivery));
    }
    Ok(next)
}

/// Records a read that found no entries: creates the consumer, or updates its seen time.
fn see_consumer(cx: &mut Ctx<'_>, reading: &Reading<'_>, key: &Key<'_>) -> CmdResult<()> {
    let (name, consumer) = reading.reader.expect("reading by group names one");
    let now = cx.now;
    let mut stream = cx.db.get_mut::<Stream>(key)?.expect("the stream was looked up");
    let created = group::see(&mut stream, name, consumer, now);
    drop(stream);
    if created {
        cx.metadata_changed(key, Some(CREATE_CONSUMER_EVENT));
        Reader { key: key.bytes, group: name, consumer }.created(cx);
    }
    Ok(())
}

/// Gives the consumer entries of one stream. `idle` are those that it claims before new ones.
fn serve(
    cx: &mut Ctx<'_>,
    reading: &Reading<'_>,
    key: &Key<'_>,
    from: From,
    idle: Vec<(StreamId, Delivery)>,
) -> CmdResult<()> {
    let (name, consumer) = reading.reader.expect("reading by group names one");
    let now = cx.now;
    let mut stream = cx.db.get_mut::<Stream>(key)?.expect("the stream was looked up");
    let created = group::see(&mut stream, name, consumer, now);
    let mut given = Vec::new();
    let logged = cx.observers.contains(Observers::LOGGED);
    let mut again = idle;
    match from {
        From::New => {
            let position = stream.group(name).map_or(StreamId::MAX, |group| group.last_delivered);
            let owner = (!reading.no_ack).then_some(consumer);
            let out = &mut *cx.out;
            let mark = out.begin_deferred();
            claim(&mut stream, (name, consumer), &mut again, now, out);
            let room = reading.count - again.len();
            let count = stream.deliver(name, owner, position, room, now, |entry| {
                match reading.min_idle {
                    Some(_) => write_claimed(out, entry, 0, 0),
                    None => write_entry(out, entry),
                }
                if logged {
                    given.push(entry.id);
                }
            });
            out.end_array(mark, again.len() + count);
        }
        From::History(after) => {
            again = repeat(&mut stream, (name, consumer), after, reading.count, now, cx.out);
        }
    }
    let (last, read) = stream.group(name).map(position).expect("the group was looked up");
    drop(stream);
    let reader = Reader { key: key.bytes, group: name, consumer };
    if created {
        cx.metadata_changed(key, Some(CREATE_CONSUMER_EVENT));
        reader.created(cx);
    }
    cx.metadata_changed(key, None);
    if logged {
        again.iter().for_each(|&(id, delivery)| reader.was_given(cx, id, delivery, last));
    }
    if !given.is_empty() {
        if !reading.no_ack {
            let delivery = Delivery { at: now, count: 1 };
            given.iter().for_each(|&id| reader.was_given(cx, id, delivery, id));
        }
        reader.moved(cx, last, read);
    }
    Ok(())
}

/// Assigns idle entries to a consumer, writes them, and updates their deliveries in `idle`.
fn claim(
    stream: &mut Stream,
    (name, consumer): (&[u8], &[u8]),
    idle: &mut [(StreamId, Delivery)],
    now: Millis,
    out: &mut Encoder,
) {
    for (id, delivery) in idle {
        let entry = stream.get(*id).expect("only existing entries are claimed");
        write_claimed(out, &entry, delivery.idle(now), delivery.count);
        *delivery = delivery.repeated(now);
        stream.change_group(name, |group| {
            group.assign(*id, consumer, *delivery);
            group.note_active(consumer, now);
        });
    }
}

/// Delivers a consumer's pending entries again, and returns their updated deliveries. A deleted
/// entry is written as its ID only.
fn repeat(
    stream: &mut Stream,
    (name, consumer): (&[u8], &[u8]),
    after: StreamId,
    count: usize,
    now: Millis,
    out: &mut Encoder,
) -> Vec<(StreamId, Delivery)> {
    let start = after.next().unwrap_or(StreamId::MAX);
    let group = stream.group(name).expect("the group was looked up");
    let pending = group.consumer(consumer).expect("the consumer was just seen");
    let pending: Vec<StreamId> = pending.pending_in(start..=StreamId::MAX).take(count).collect();
    out.array(pending.len());
    let mut repeated = Vec::with_capacity(pending.len());
    for id in pending {
        let Some(entry) = stream.get(id) else {
            out.array(2);
            write_id(out, id);
            out.null_array();
            continue;
        };
        write_entry(out, &entry);
        let group = stream.group(name).expect("the group was looked up");
        let count = group.pending_entry(id).map_or(0, |pending| pending.delivery.count);
        let delivery = Delivery { at: now, count }.repeated(now);
        stream.change_group(name, |group| group.set_delivery(id, delivery));
        repeated.push((id, delivery));
    }
    repeated
}
