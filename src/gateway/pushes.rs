//! Pushes: the messages, confirmations and invalidations of several nodes, merged as if they came
//! from one server.
//!
//! Channels and patterns are subscribed on the first primary. Keyspace events stay on the node that
//! has the key, so a subscription that can match one is also made on the other primaries.

use super::link::Remote;
use crate::resp::{Encoder, scanner};

/// The channel prefixes of keyspace events.
const EVENTS: [&[u8]; 2] = [b"__keyspace@", b"__keyevent@"];
/// The invalidation of everything that a RESP3 client has cached.
pub(super) const INVALIDATE_ALL: &[u8] = b">2\r\n$10\r\ninvalidate\r\n_\r\n";
/// The channel on which a RESP2 client gets redirected invalidations.
const INVALIDATIONS: &[u8] = b"__redis__:invalidate";

/// Whether a subscription may get keyspace events.
pub(super) fn may_match_events(name: &[u8], is_pattern: bool) -> bool {
    let wildcard = name.iter().position(|byte| is_pattern && b"*?[\\".contains(byte));
    is_event(name) || wildcard.is_some_and(|at| EVENTS.iter().any(|it| it.starts_with(&name[..at])))
}

fn is_event(channel: &[u8]) -> bool {
    EVENTS.iter().any(|start| channel.starts_with(start))
}

pub(super) enum Push {
    /// The client gets the same push from the first primary.
    Duplicate,
    /// A message or confirmation that only this node sends.
    Message,
    /// A keyspace event from a node other than the first primary.
    Event,
    /// The confirmation of SSUBSCRIBE or, if `is_end`, SUNSUBSCRIBE. The frame's last `count_len`
    /// bytes are the number of shard channels on that node only.
    ShardChange {
        count_len: usize,
        /// The change of that number.
        change: i64,
        is_end: bool,
    },
    /// An invalidation or another notice for a RESP3 client.
    Tracking,
    /// An invalidation in the form of a message, from a node other than the first primary.
    Redirected,
}

/// Classifies a pub/sub message by its start. `None` for another push, or if the start is too
/// short.
pub(super) fn read_message(start: &[u8], is_first: bool) -> Option<Push> {
    let mut elements = scanner::elements(start).map(scanner::text);
    match elements.next()? {
        b"smessage" => Some(Push::Message),
        b"message" | b"pmessage" if is_first => Some(Push::Message),
        kind @ (b"message" | b"pmessage") => {
            let channel = elements.nth(usize::from(kind == b"pmessage"))?;
            let push = if is_event(channel) { Push::Event } else { Push::Duplicate };
            (kind == b"pmessage" || channel != INVALIDATIONS).then_some(push)
        }
        _ => None,
    }
}

/// Classifies a push, and records the number of subscriptions that a confirmation reports.
pub(super) fn read(frame: &[u8], remote: &mut Remote, is_first: bool) -> Push {
    if let Some(message) = read_message(frame, is_first) {
        return message;
    }
    let mut elements = scanner::elements(frame);
    let kind = scanner::text(elements.next().unwrap_or_default());
    let mut element = |index| elements.nth(index).unwrap_or_default();
    let count = |it| scanner::integer(it).and_then(|it| u32::try_from(it).ok()).unwrap_or(0);
    match kind {
        // PUBLISH can use the channel of invalidations too, but only for a string.
        b"message" => match element(1) {
            [b'$', b'0'..=b'9', ..] => Push::Duplicate,
            _ => Push::Redirected,
        },
        b"subscribe" | b"psubscribe" | b"unsubscribe" | b"punsubscribe" => {
            remote.channels = count(element(1));
            if is_first { Push::Message } else { Push::Duplicate }
        }
        b"ssubscribe" | b"sunsubscribe" => {
            let last = element(1);
            let before = std::mem::replace(&mut remote.shard_channels, count(last));
            let change = i64::from(remote.shard_channels) - i64::from(before);
            Push::ShardChange { count_len: last.len(), change, is_end: kind == b"sunsubscribe" }
        }
        _ => Push::Tracking,
    }
}

/// The RESP2 form of a RESP3 push, for a subscriber that gets its own invalidations.
pub(super) fn to_resp2(frame: &[u8]) -> Vec<u8> {
    let mut out = Encoder::default();
    let is_invalidation =
        scanner::elements(frame).next().is_some_and(|it| scanner::text(it) == b"invalidate");
    out.array(scanner::elements(frame).count() + usize::from(is_invalidation));
    if is_invalidation {
        out.bulk(b"message");
        out.bulk(INVALIDATIONS);
    }
    for element in scanner::elements(frame).skip(usize::from(is_invalidation)) {
        if element.starts_with(b"_") { out.null() } else { out.raw(element) }
    }
    out.into_bytes()
}

/// The pushes that wait until all nodes have changed the client's subscriptions.
#[derive(Debug, Default)]
pub(super) struct Deferred {
    early: Vec<u8>,
    shard_changes: Vec<ShardChange>,
    late: Vec<u8>,
    bytes: usize,
}

/// A confirmation of SSUBSCRIBE or SUNSUBSCRIBE.
#[derive(Debug)]
pub(super) struct ShardChange {
    /// The index of the part that it confirms.
    pub part: usize,
    /// The frame without its number of channels.
    pub start: Vec<u8>,
    /// The change of that number.
    pub change: i64,
}

impl Deferred {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a push so that it follows the confirmation that begins its subscription, and precedes
    /// the one that ends it. `is_foreign` means that the confirmation comes from another node.
    pub fn add(&mut self, pieces: &[&[u8]], is_subscribing: bool, is_foreign: bool) {
        let is_late = match is_subscribing {
            true => is_foreign || !self.shard_changes.is_empty(),
            false => !is_foreign,
        };
        let buffer = if is_late { &mut self.late } else { &mut self.early };
        for piece in pieces {
            self.bytes += piece.len();
            buffer.extend_from_slice(piece);
        }
    }

    pub fn add_shard_change(&mut self, confirmation: ShardChange) {
        self.bytes += confirmation.start.len();
        self.shard_changes.push(confirmation);
    }

    /// Writes all pushes, with the shard channels in the request's order. The client has
    /// `shard_channels` in the end.
    pub fn write(mut self, is_subscribing: bool, shard_channels: i64, out: &mut Encoder) {
        out.raw(&self.early);
        if !is_subscribing {
            out.raw(&std::mem::take(&mut self.late));
        }
        self.shard_changes.sort_by_key(|it| it.part);
        let mut count = shard_channels - self.shard_changes.iter().map(|it| it.change).sum::<i64>();
        for confirmation in &self.shard_changes {
            count += confirmation.change;
            out.raw(&confirmation.start);
            out.int(count);
        }
        out.raw(&self.late);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_subscriptions_that_can_match_an_event_need_all_shards() {
        for pattern in ["*", "__*", "_?key*", "[_]_keyspace*", "\\__key*", "__keyevent@0__:del"] {
            assert!(may_match_events(pattern.as_bytes(), true), "{pattern}");
        }
        for (name, is_pattern) in
            [("news.*", true), ("__keyboard*", true), ("", true), ("*", false)]
        {
            assert!(!may_match_events(name.as_bytes(), is_pattern), "{name}");
        }
    }
}
