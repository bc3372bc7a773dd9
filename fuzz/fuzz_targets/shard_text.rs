//! The texts of the shard protocol: messages, log entries and saved states.

#![no_main]

use std::fmt::Display;
use std::str::FromStr;

use redpoll::fuzzing::TransferMessage;
use redpoll::fuzzing::shard::{
    HardState, LogState, MemberStatus, MembershipEntry, SentinelRequest, ShardMessage, SlotEntry,
    Stamp,
};
use redpoll::protocols::SlotState;
use redpoll_fuzz::seeds;

/// If the text is a `T`, then so is that value's own text.
fn round_trip<T: FromStr + Display>(text: &str) {
    let Ok(value) = text.parse::<T>() else { return };
    let written = value.to_string();
    assert_eq!(written.parse::<T>().ok().map(|it| it.to_string()), Some(written));
}

libfuzzer_sys::fuzz_target!(
    init: seeds::plant("shard_text", seeds::shard_texts().into_iter().map(String::into_bytes)),
    |bytes: &[u8]| {
        // In a file, a name precedes the text.
        let text = String::from_utf8_lossy(bytes);
        for text in [&*text, text.split_once(' ').map_or("", |it| it.1)] {
            round_trip::<HardState>(text);
            round_trip::<LogState>(text);
            round_trip::<MemberStatus>(text);
            round_trip::<MembershipEntry>(text);
            round_trip::<SentinelRequest>(text);
            round_trip::<ShardMessage>(text);
            round_trip::<SlotEntry>(text);
            round_trip::<SlotState>(text);
            round_trip::<Stamp>(text);
            round_trip::<TransferMessage>(text);
        }
    }
);
