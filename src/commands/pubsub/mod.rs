//! Pub/sub commands for channels, patterns and shard channels.
//!
//! A connection's own subscriptions are in its `Client`, and the global index is in
//! `state::clients::pubsub`. Messages reach subscribers through their mailboxes. In a cluster, the
//! bus carries them to other nodes.

mod inspect;
pub(super) mod publish;
mod subscribe;

pub use subscribe::{kind_of, write_change};

use super::Command;

pub const COMMANDS: &[&Command] = &[
    &subscribe::SUBSCRIBE,
    &subscribe::UNSUBSCRIBE,
    &subscribe::PSUBSCRIBE,
    &subscribe::PUNSUBSCRIBE,
    &subscribe::SSUBSCRIBE,
    &subscribe::SUNSUBSCRIBE,
    &publish::PUBLISH,
    &publish::SPUBLISH,
    &inspect::PUBSUB,
    &inspect::PUBSUB_CHANNELS,
    &inspect::PUBSUB_HELP,
    &inspect::PUBSUB_NUMPAT,
    &inspect::PUBSUB_NUMSUB,
    &inspect::PUBSUB_SHARDCHANNELS,
    &inspect::PUBSUB_SHARDNUMSUB,
];

/// The subset that a process without keys, such as a sentinel, also accepts.
pub const WITHOUT_KEYS: &[&Command] = &[
    &subscribe::SUBSCRIBE,
    &subscribe::UNSUBSCRIBE,
    &subscribe::PSUBSCRIBE,
    &subscribe::PUNSUBSCRIBE,
];
