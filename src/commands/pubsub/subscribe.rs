//! Subscribing and unsubscribing.

use bytes::Bytes;

use crate::commands::{Args, Command, Ctx, Reply};
use crate::resp::Encoder;
use crate::spec::{
    Arg, ArgKind, Arity, Channels, CmdError, CmdResult, CommandSpec, Flags, Group, KeyFlags,
    KeySpec, Properties, Route,
};
use crate::state::ClientFlags;
use crate::state::clients::pubsub::{SubscriptionKind, Subscriptions};

/// The flags of all subscription commands.
const FLAGS: Flags = Flags::PUBSUB
    .union(Flags::NO_SCRIPT)
    .union(Flags::LOADING)
    .union(Flags::STALE)
    .union(Flags::WHILE_SUBSCRIBED);
const SHARD_FLAGS: Flags = FLAGS.union(Flags::SHARD_CHANNELS);
const SHARD_CHANNELS: &[KeySpec] = &[KeySpec::range(1, -1, 1, KeyFlags::NOT_KEY)];

pub const SUBSCRIBE: Command = Command::new(
    CommandSpec {
        name: "subscribe",
        summary: "Listen for messages published to the given channels",
        since: "2.0.0",
        complexity: "O(N) where N is the number of channels to subscribe to.",
        group: Group::Pubsub,
        arity: Arity::AtLeast(2),
        flags: FLAGS,
        channels: Channels::All,
        args: &[Arg::string("channel").multiple()],
        gateway: Some(Route::Subscribe),
        differs: "A node above `maxmemory` still accepts it, where Redis replies OOM. The same \
                  holds for PSUBSCRIBE and SSUBSCRIBE.",
        ..CommandSpec::BASE
    },
    |cx, args| begin(cx, args, SubscriptionKind::Channel),
);

pub const UNSUBSCRIBE: Command = Command::new(
    CommandSpec {
        name: "unsubscribe",
        summary: "Stop listening for messages posted to the given channels",
        since: "2.0.0",
        complexity: "O(N) where N is the number of clients already subscribed to a channel.",
        group: Group::Pubsub,
        arity: Arity::AtLeast(1),
        flags: FLAGS,
        args: &[Arg::string("channel").optional().multiple()],
        gateway: Some(Route::Unsubscribe),
        ..CommandSpec::BASE
    },
    |cx, args| end(cx, args, SubscriptionKind::Channel),
);

pub const PSUBSCRIBE: Command = Command::new(
    CommandSpec {
        name: "psubscribe",
        summary: "Listen for messages published to channels matching the given patterns",
        since: "2.0.0",
        complexity: "O(N) where N is the number of patterns the client is already subscribed to.",
        group: Group::Pubsub,
        arity: Arity::AtLeast(2),
        flags: FLAGS,
        channels: Channels::Patterns,
        args: &[Arg::block("pattern", &[Arg::new("pattern", ArgKind::Pattern)]).multiple()],
        gateway: Some(Route::Subscribe),
        properties: Properties::CHANNEL_PATTERNS,
        ..CommandSpec::BASE
    },
    |cx, args| begin(cx, args, SubscriptionKind::Pattern),
);

pub const PUNSUBSCRIBE: Command = Command::new(
    CommandSpec {
        name: "punsubscribe",
        summary: "Stop listening for messages posted to channels matching the given patterns",
        since: "2.0.0",
        complexity: "O(N+M) where N is the number of patterns the client is already subscribed \
            and M is the number of total patterns subscribed in the system (by any client).",
        group: Group::Pubsub,
        arity: Arity::AtLeast(1),
        flags: FLAGS,
        args: &[Arg::new("pattern", ArgKind::Pattern).optional().multiple()],
        gateway: Some(Route::Unsubscribe),
        properties: Properties::CHANNEL_PATTERNS,
        ..CommandSpec::BASE
    },
    |cx, args| end(cx, args, SubscriptionKind::Pattern),
);

pub const SSUBSCRIBE: Command = Command::new(
    CommandSpec {
        name: "ssubscribe",
        summary: "Listen for messages published to the given shard channels",
        since: "7.0.0",
        complexity: "O(N) where N is the number of shard channels to subscribe to.",
        group: Group::Pubsub,
        arity: Arity::AtLeast(2),
        flags: SHARD_FLAGS,
        keys: SHARD_CHANNELS,
        channels: Channels::All,
        args: &[Arg::string("shardchannel").multiple()],
        gateway: Some(Route::Subscribe),
        ..CommandSpec::BASE
    },
    |cx, args| begin(cx, args, SubscriptionKind::ShardChannel),
);

pub const SUNSUBSCRIBE: Command = Command::new(
    CommandSpec {
        name: "sunsubscribe",
        summary: "Stop listening for messages posted to the given shard channels",
        since: "7.0.0",
        complexity: "O(N) where N is the number of clients already subscribed to a shard channel.",
        group: Group::Pubsub,
        arity: Arity::AtLeast(1),
        flags: SHARD_FLAGS,
        keys: SHARD_CHANNELS,
        args: &[Arg::string("shardchannel").optional().multiple()],
        gateway: Some(Route::Unsubscribe),
        ..CommandSpec::BASE
    },
    |cx, args| end(cx, args, SubscriptionKind::ShardChannel),
);

/// The kind of subscription that one of these commands begins or ends.
#[must_use]
pub fn kind_of(spec: &CommandSpec) -> SubscriptionKind {
    if spec.flags.contains(Flags::SHARD_CHANNELS) {
        SubscriptionKind::ShardChannel
    } else if spec.has(Properties::CHANNEL_PATTERNS) {
        SubscriptionKind::Pattern
    } else {
        SubscriptionKind::Channel
    }
}

/// The first element of a subscription confirmation.
fn confirmation_kind(kind: SubscriptionKind, begins: bool) -> &'static [u8] {
    match (kind, begins) {
        (SubscriptionKind::Channel, true) => b"subscribe",
        (SubscriptionKind::Channel, false) => b"unsubscribe",
        (SubscriptionKind::Pattern, true) => b"psubscribe",
        (SubscriptionKind::Pattern, false) => b"punsubscribe",
        (SubscriptionKind::ShardChannel, true) => b"ssubscribe",
        (SubscriptionKind::ShardChannel, false) => b"sunsubscribe",
    }
}

/// Writes the confirmation of a subscribe or unsubscribe. `name` is `None` if there was nothing to
/// unsubscribe from.
pub fn write_change(
    out: &mut Encoder,
    (kind, begins): (SubscriptionKind, bool),
    name: Option<&[u8]>,
    own: &Subscriptions,
) {
    out.push(3);
    out.bulk(confirmation_kind(kind, begins));
    match name {
        Some(name) => out.bulk(name),
        None => out.null(),
    }
    out.int(own.count(kind) as i64);
}

fn begin(cx: &mut Ctx<'_>, args: &mut Args<'_>, kind: SubscriptionKind) -> CmdResult<Reply> {
    if kind == SubscriptionKind::ShardChannel && !cx.may_block {
        return Err(CmdError::text("ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client"));
    }
    while args.left() > 0 {
        let name = Bytes::copy_from_slice(args.bytes()?);
        let client = &mut *cx.client;
        cx.server.pubsub.subscribe(kind, &name, &mut client.subscriptions, &client.shared);
        write_change(cx.out, (kind, true), Some(&name), &client.subscriptions);
    }
    cx.client.set(ClientFlags::SUBSCRIBED, true);
    cx.client.publish_subscriptions();
    cx.out.end_pushes();
    Ok(Reply::Written)
}

fn end(cx: &mut Ctx<'_>, args: &mut Args<'_>, kind: SubscriptionKind) -> CmdResult<Reply> {
    let client = &mut *cx.client;
    let names: Vec<Bytes> = if args.left() == 0 {
        client.subscriptions.of(kind).iter().cloned().collect()
    } else {
        let named = args.request().args().skip(1);
        named.map(Bytes::copy_from_slice).collect()
    };
    if names.is_empty() {
        write_change(cx.out, (kind, false), None, &client.subscriptions);
    }
    for name in names {
        let client = &mut *cx.client;
        cx.server.pubsub.unsubscribe(kind, &name, &mut client.subscriptions, &client.shared);
        if cx.may_block {
            cx.receive();
        }
        write_change(cx.out, (kind, false), Some(&name), &cx.client.subscriptions);
    }
    let client = &mut *cx.client;
    let listens = !client.subscriptions.is_empty();
    client.set(ClientFlags::SUBSCRIBED, listens);
    client.publish_subscriptions();
    cx.out.end_pushes();
    Ok(Reply::Written)
}

impl Ctx<'_> {
    /// Writes the pending messages, so that none arrives after its unsubscribe confirmation.
    pub fn receive(&mut self) {
        for message in self.client.shared.take_pushes() {
            self.out.value(&message);
        }
    }
}
