//! Pushes: the messages and invalidations of several nodes, merged as if they came from one server.

use super::remote::Remote;
use crate::resp::{Encoder, scanner};
use crate::state::clients::{monitors, tracking};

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
    /// The client gets the same message from the holder of its channels.
    Duplicate,
    Message,
    /// The node has changed the link's subscriptions, on request or because a slot has moved.
    Confirmation,
    /// An invalidation for a RESP3 client.
    Tracking,
    /// The connection to which the client redirects has closed.
    RedirectBroken,
    /// The gateway of that connection has closed it.
    TargetLost,
    /// An invalidation in the form of a message, from a node other than the holder.
    Redirected,
    /// A line of MONITOR.
    Line,
}

/// Classifies a pub/sub message by its start. `None` for another push, or if the start is too
/// short.
pub(super) fn read_message(start: &[u8], is_holder: bool) -> Option<Push> {
    let mut elements = scanner::elements(start).map(scanner::text);
    match elements.next()? {
        b"smessage" => Some(Push::Message),
        b"message" | b"pmessage" if is_holder => Some(Push::Message),
        kind @ (b"message" | b"pmessage") => {
            let channel = elements.nth(usize::from(kind == b"pmessage"))?;
            let push = if is_event(channel) { Push::Message } else { Push::Duplicate };
            (kind == b"pmessage" || channel != INVALIDATIONS).then_some(push)
        }
        _ => None,
    }
}

/// Classifies a push, and records the number of subscriptions that a confirmation reports.
pub(super) fn read(frame: &[u8], remote: &mut Remote, is_holder: bool) -> Push {
    if let Some(message) = read_message(frame, is_holder) {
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
            Push::Confirmation
        }
        b"ssubscribe" | b"sunsubscribe" => {
            remote.shard_channels = count(element(1));
            Push::Confirmation
        }
        monitors::PUSH_KIND => Push::Line,
        tracking::BROKEN_PUSH => Push::RedirectBroken,
        tracking::LOST_PUSH => Push::TargetLost,
        _ => Push::Tracking,
    }
}

/// The RESP2 form of a RESP3 push, for a subscriber that gets invalidations.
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
