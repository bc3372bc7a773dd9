//! A peer's replies, for the decoder, for the gateway's scanner, and as INFO for a sentinel.

#![no_main]

use bytes::BytesMut;
use redpoll::fuzzing::sentinel::Info;
use redpoll::resp::ReplyDecoder;
use redpoll::resp::scanner::{self, Scanner};
use redpoll_fuzz::{seeds, values};

/// The replies as text, in which NaN equals itself.
fn decode(stream: &[u8], read_len: usize) -> Vec<String> {
    let mut decoder = ReplyDecoder::new();
    let mut input = BytesMut::new();
    let mut replies = Vec::new();
    for read in stream.chunks(read_len) {
        input.extend_from_slice(read);
        loop {
            match decoder.decode(&mut input) {
                Ok(Some(reply)) => replies.push(format!("{reply:?}")),
                Ok(None) => break,
                Err(_) => return replies,
            }
        }
    }
    replies
}

/// Reads all parts of a frame that the scanner has accepted, down to `depth` levels.
fn take_apart(frame: &[u8], depth: usize) {
    _ = (scanner::integer(frame), scanner::body(frame), scanner::text(frame));
    if depth > 0 {
        scanner::elements(frame).for_each(|element| take_apart(element, depth - 1));
    }
}

fn scan(stream: &[u8]) {
    let whole = Scanner::default().frame_len(stream);
    let mut scanner = Scanner::default();
    _ = scanner.frame_len(&stream[..stream.len() / 2]).map(|first| {
        assert_eq!(first.map_or_else(|| scanner.frame_len(stream), |len| Ok(Some(len))), whole);
    });
    if let Ok(Some(len)) = whole {
        take_apart(&stream[..len], 3);
    }
}

fn plant() {
    let info = values::server(false).run(&["INFO", "replication", "server"]);
    let info = info.text().expect("a text").to_vec();
    let literals = [seeds::literals("src/resp"), seeds::literals("src/sentinel/info.rs")];
    seeds::plant("reply", literals.concat().into_iter().chain([info]));
}

libfuzzer_sys::fuzz_target!(init: plant(), |stream: &[u8]| {
    assert_eq!(decode(stream, 1 + stream.len() % 7), decode(stream, usize::MAX));
    scan(stream);
    _ = Info::read(stream).primary();
});
