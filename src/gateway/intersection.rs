//! SINTER across slots, at a cost that follows its smallest set.
//!
//! Each slot gets an ordinary SINTER, so permissions, tracking and statistics need no rules of
//! their own. A *hint* ahead of it (PEER NARROW) keeps the reply short, in up to three *phases*:
//!
//! 1. A slot with a small set replies with its members, and any other with its smallest size.
//! 2. If no slot has sent members, the smallest one sends them all.
//! 3. The remaining slots get the common members so far, and reply with those that they have.
//!
//! Small sets therefore need one round trip. A node may reject a hint and send all members, because
//! the result is always the intersection of the last replies.

use super::merge;
use super::part::{END_OF_HINT, Narrowed, Payload};
use crate::config::Settings;
use crate::resp::{Encoder, encode_command};

/// The most members that a slot sends in the first phase. They cost less than a round trip.
const SMALL_MAX: &str = "256";
/// A member that goes to a node and back costs about as much as fetching this many.
const FETCHES_PER_CANDIDATE: usize = 4;

impl Narrowed {
    /// The payload of the first phase.
    pub fn first(request: Vec<u8>) -> Payload {
        let hint = encode_command(&["PEER", "NARROW", "SIZE", SMALL_MAX]);
        Payload::Narrowed(Box::new(Narrowed { hint, request }))
    }

    /// The payload of a later phase. Without a hint, the slot sends all its members.
    pub fn next(&self, hint: Option<Vec<u8>>) -> Payload {
        let request = self.request.clone();
        match hint {
            Some(hint) => Payload::Narrowed(Box::new(Narrowed { hint, request })),
            None => Payload::Encoded(request),
        }
    }
}

#[derive(Debug)]
pub(super) struct Intersection {
    /// A larger hint could exceed a node's limits, which would close the link.
    hint_bytes_max: u64,
    /// A phase has begun, and its parts have not been sent.
    pub has_new_phase: bool,
}

impl Intersection {
    pub fn new(settings: &Settings) -> Intersection {
        let hint_bytes_max =
            settings.proto_max_bulk_len.min(settings.client_query_buffer_limit / 2);
        Intersection { hint_bytes_max, has_new_phase: false }
    }

    /// Takes each part's latest reply. Returns the index and the hint of each part that must run
    /// again, or nothing if the replies give the result.
    pub fn next_phase(&self, replies: &[&[u8]]) -> Vec<(usize, Option<Vec<u8>>)> {
        let sizes =
            replies.iter().enumerate().filter_map(|(at, reply)| Some((at, size_in(reply)?)));
        let Some(smallest) = sizes.clone().map(|it| it.1).min() else { return Vec::new() };
        if replies.iter().any(|reply| reply[0] == b'-') {
            return Vec::new();
        }
        let is_cheaper_to_fetch = |size: usize, candidates: usize| {
            size < candidates.saturating_mul(FETCHES_PER_CANDIDATE)
        };
        let sets: Vec<_> = replies.iter().copied().filter(|it| size_in(it).is_none()).collect();
        if sets.is_empty() {
            let fetched = sizes.filter(|it| is_cheaper_to_fetch(it.1, smallest));
            return fetched.map(|(at, _)| (at, None)).collect();
        }
        let candidates = merge::common(sets);
        if candidates.is_empty() {
            return Vec::new();
        }
        let bytes: usize = candidates.iter().map(|member| member.len()).sum();
        let is_hinted = |size| {
            bytes as u64 <= self.hint_bytes_max && !is_cheaper_to_fetch(size, candidates.len())
        };
        sizes.map(|(at, size)| (at, is_hinted(size).then(|| hint_of(&candidates, bytes)))).collect()
    }
}

/// The size with which a node has replied instead of members.
fn size_in(reply: &[u8]) -> Option<usize> {
    usize::try_from(merge::number(reply)?).ok()
}

/// The hint for these encoded members, which have `bytes` together.
fn hint_of(members: &[&[u8]], bytes: usize) -> Vec<u8> {
    let mut hint = Encoder::with_capacity(bytes + 2 * END_OF_HINT.len());
    hint.array(3 + members.len());
    ["PEER", "NARROW", "AMONG"].iter().for_each(|arg| hint.bulk(arg.as_bytes()));
    members.iter().for_each(|member| hint.raw(member));
    hint.into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TWO: &[u8] = b"*2\r\n$1\r\na\r\n$1\r\nb\r\n";

    fn next_phase(hint_bytes_max: u64, replies: &[&[u8]]) -> Vec<(usize, Option<Vec<u8>>)> {
        Intersection { hint_bytes_max, has_new_phase: false }.next_phase(replies)
    }

    fn among(members: &[&str]) -> Option<Vec<u8>> {
        Some(encode_command(&[&["PEER", "NARROW", "AMONG"], members].concat()))
    }

    #[test]
    fn members_an_error_or_no_candidate_end_the_request() {
        let cases: [&[&[u8]]; 4] = [
            &[TWO, TWO],
            &[b":999\r\n", b"-WRONGTYPE\r\n", TWO],
            &[b":999\r\n", b"~0\r\n"],
            &[TWO, b":999\r\n", b"*1\r\n$1\r\nc\r\n"],
        ];
        cases.iter().for_each(|replies| assert_eq!(next_phase(u64::MAX, replies), []));
    }

    #[test]
    fn smallest_set_is_fetched_together_with_those_of_a_similar_size() {
        let replies: [&[u8]; 3] = [b":4000\r\n", b":1000\r\n", b":3999\r\n"];
        assert_eq!(next_phase(u64::MAX, &replies), [(1, None), (2, None)]);
    }

    #[test]
    fn larger_sets_get_the_common_members_if_those_fit_into_a_request() {
        let replies: [&[u8]; 3] = [b":8\r\n", TWO, b":7\r\n"];
        assert_eq!(next_phase(14, &replies), [(0, among(&["a", "b"])), (2, None)]);
        assert_eq!(next_phase(13, &replies), [(0, None), (2, None)]);
        let replies: [&[u8]; 3] = [TWO, b"*1\r\n$1\r\nb\r\n", b":999\r\n"];
        assert_eq!(next_phase(14, &replies), [(2, among(&["b"]))]);
    }
}
