//! Pushes: the messages, confirmations and invalidations of several nodes, merged as if they came
//! from one server.
//!
//! Channels and patterns are subscribed on the first primary. Keyspace events stay on the node that
//! has the key, so a subscription that can match one is also made on the other primaries.

use super::link::Remote;
use crate::resp::scanner;

/// The channel prefixes of keyspace events.
const EVENTS: [&[u8]; 2] = [b"__keyspace@", b"__keyevent@"];
/// The invalidation of everything that a RESP3 client has cached.
pub(super) const INVALIDATE_ALL: &[u8] = b">2\r\n$10\r\ninvalidate\r\n_\r\n";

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
        is_end: bool,
    },
    Tracking,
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
            Some(if is_event(channel) { Push::Event } else { Push::Duplicate })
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
        b"subscribe" | b"psubscribe" | b"unsubscribe" | b"punsubscribe" => {
            remote.channels = count(element(1));
            if is_first { Push::Message } else { Push::Duplicate }
        }
        b"ssubscribe" | b"sunsubscribe" => {
            let last = element(1);
            remote.shard_channels = count(last);
            Push::ShardChange { count_len: last.len(), is_end: kind == b"sunsubscribe" }
        }
        _ => Push::Tracking,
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
