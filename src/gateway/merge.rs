//! Merging of the replies that several nodes give to one request.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::BytesMut;

use super::element_set::ElementSet;
use crate::commands::gateway::is_internal;
use crate::resp::{Encoder, Mark, ReplyDecoder, Value, scanner};
use crate::spec::Merge;

pub(super) const UNEXPECTED: &[u8] =
    b"-ERR The shards changed during the request, or their replies differ\r\n";

/// The start of a NOACK that only keeps a library from sending its whole pipeline again.
pub(super) const NO_EFFECT: &str = "NOACK This request has had no effect";

/// What follows [`NO_EFFECT`], before the cause.
pub(super) const BURST_NOTICE: &str = ", but other requests on this connection may have run. ";

/// An encoded error without the claim that its request has had no effect.
pub(super) fn without_burst_notice(error: &[u8]) -> Vec<u8> {
    let notice = error[1..].strip_prefix(NO_EFFECT.as_bytes());
    let cause = notice.and_then(|rest| rest.strip_prefix(BURST_NOTICE.as_bytes()));
    [b"-", cause.unwrap_or(&error[1..])].concat()
}

/// Whether an error leaves open that its part has run.
pub(super) fn may_have_run(error: &[u8]) -> bool {
    error.starts_with(b"-NOACK") && !error[1..].starts_with(NO_EFFECT.as_bytes())
}

/// The error to report, if there is one: the first of a part that may have run, because any other
/// error implies that nothing has changed, or else the first NOACK or the first error.
pub(super) fn error(frames: &[Vec<u8>]) -> Option<&Vec<u8>> {
    let errors = frames.iter().filter(|frame| frame[0] == b'-');
    errors.min_by_key(|error| (!may_have_run(error), !error.starts_with(b"-NOACK")))
}

pub(super) fn merge(how: Merge, frames: &[Vec<u8>], out: &mut Encoder) {
    let is_nil = |frame: &&Vec<u8>| matches!(&frame[..], b"_\r\n" | b"$-1\r\n");
    let chosen = match (how, error(frames)) {
        // Prefer a success, then any error other than NOTBUSY. For SCRIPT KILL, such an error comes
        // from the node that is running a script.
        (Merge::OneSucceeded, _) => {
            frames.iter().min_by_key(|it| (it[0] == b'-', it.starts_with(b"-NOTBUSY")))
        }
        (_, Some(error)) => Some(error),
        (Merge::Any, None) => frames.iter().min_by_key(is_nil),
        (Merge::Sum, None) => return fold(frames.iter(), i64::saturating_add, out),
        (Merge::Min, None) => return fold(frames.iter(), i64::min, out),
        (Merge::Newest, None) => return newest(frames, usize::MAX, out),
        (Merge::Histograms, None) => return histograms(frames, out),
        // Two nodes may both report the keys of a slot that has just moved.
        (Merge::Elements, None) => return distinct(frames, Encoder::end_array, out),
        (Merge::Concatenation, None) => {
            out.array(frames.iter().map(|frame| scanner::len(frame)).sum());
            return frames.iter().for_each(|frame| out.raw(scanner::body(frame)));
        }
        (Merge::Union, None) => return distinct(frames, Encoder::end_set, out),
        (Merge::Intersection, None) => return intersection(frames, out),
    };
    match chosen {
        Some(frame) => out.raw(frame),
        None => out.raw(UNEXPECTED),
    }
}

/// Writes the distinct elements of frames that have no duplicates themselves. `end` writes their
/// number.
fn distinct(frames: &[Vec<u8>], end: fn(&mut Encoder, Mark, usize), out: &mut Encoder) {
    let mut frames: Vec<_> = frames.iter().map(Vec::as_slice).collect();
    frames.sort_by_key(|frame| frame.len());
    // No element is compared with those of the last frame, so the table can do without the largest.
    let largest = frames.pop();
    let mut seen = ElementSet::new(&frames, frames.iter().map(|frame| scanner::len(frame)).sum());
    let mark = out.begin_deferred();
    for (index, frame) in frames.iter().enumerate() {
        let new = scanner::elements(frame).filter(|element| seen.insert(index, element));
        new.for_each(|element| out.raw(element));
    }
    let mut count = seen.count();
    for element in largest.into_iter().flat_map(scanner::elements) {
        if !seen.contains(element) {
            out.raw(element);
            count += 1;
        }
    }
    end(out, mark, count);
}

/// The elements that all frames have. A frame that is no aggregate has none.
pub(super) fn common(mut frames: Vec<&[u8]>) -> Vec<&[u8]> {
    frames.sort_by_key(|frame| frame.len());
    let mut common: Vec<_> = frames.iter().take(1).flat_map(|it| scanner::elements(it)).collect();
    for [previous, frame] in frames.array_windows() {
        if common.is_empty() {
            break;
        }
        // The common elements so far are parts of the previous frame.
        let mut candidates = ElementSet::new(std::slice::from_ref(previous), common.len());
        common.drain(..).for_each(|element| _ = candidates.insert(0, element));
        common.extend(scanner::elements(frame).filter(|element| candidates.contains(element)));
    }
    common
}

fn intersection(frames: &[Vec<u8>], out: &mut Encoder) {
    let members = common(frames.iter().map(Vec::as_slice).collect());
    out.set(members.len());
    members.iter().for_each(|member| out.raw(member));
}

/// Writes the newest `count` entries of several slow logs. An entry's time is in seconds, and its
/// ID gives the order within a second.
pub(super) fn newest(frames: &[Vec<u8>], count: usize, out: &mut Encoder) {
    let number = |entry, at| scanner::elements(entry).nth(at).and_then(scanner::integer);
    let mut all: Vec<_> = frames.iter().flat_map(|frame| scanner::elements(frame)).collect();
    all.sort_by_cached_key(|entry| Reverse((number(entry, 1), number(entry, 0))));
    all.truncate(count);
    out.array(all.len());
    all.iter().for_each(|entry| out.raw(entry));
}

/// Adds up replies to LATENCY HISTOGRAM. Their counts are cumulative, and omit empty buckets.
fn histograms(frames: &[Vec<u8>], out: &mut Encoder) {
    let is_shown = |name: &[u8]| !is_internal(scanner::text(name));
    if let [only] = frames
        && pairs(only).all(|(name, _)| is_shown(name))
    {
        return out.raw(only);
    }
    let mut commands = BTreeMap::<&[u8], BTreeMap<i64, i64>>::new();
    // A node repeats a command that the request has named twice.
    for (name, fields) in frames.iter().flat_map(|it| pairs(it).collect::<BTreeMap<_, _>>()) {
        let buckets = commands.entry(name).or_default();
        let mut below = 0;
        for (limit, count) in pairs(scanner::elements(fields).nth(3).unwrap_or_default()) {
            let [limit, count] = [limit, count].map(|it| scanner::integer(it).unwrap_or(0));
            let sum = buckets.entry(limit).or_default();
            *sum = sum.saturating_add(count.saturating_sub(below));
            below = count;
        }
    }
    commands.retain(|name, _| is_shown(name));
    out.map(commands.len());
    for (name, buckets) in commands {
        out.raw(name);
        out.map(2);
        out.bulk(b"calls");
        out.int(buckets.values().copied().fold(0, i64::saturating_add));
        out.bulk(b"histogram_usec");
        out.map(buckets.len());
        let mut total = 0_i64;
        for (limit, count) in buckets {
            total = total.saturating_add(count);
            out.int(limit);
            out.int(total);
        }
    }
}

/// The entries of a map, in either protocol.
fn pairs(frame: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let mut elements = scanner::elements(frame);
    std::iter::from_fn(move || elements.next().zip(elements.next()))
}

/// Writes an array that takes each element from the frame with the index in `order`.
pub(super) fn by_key(order: &[usize], frames: &[Vec<u8>], out: &mut Encoder) {
    if let Some(error) = error(frames) {
        return out.raw(error);
    }
    let mut parts: Vec<_> = frames.iter().map(|frame| scanner::elements(frame)).collect();
    out.array(order.len());
    for &part in order {
        match parts.get_mut(part).and_then(Iterator::next) {
            Some(element) => out.raw(element),
            None => out.raw(UNEXPECTED),
        }
    }
}

/// Writes the reply of WAIT or WAITAOF, if only `acks` replicas are known to have some writes.
/// WAITAOF reports zero, because an acknowledgement is no fsync.
pub(super) fn at_most(acks: u32, frames: &[Vec<u8>], out: &mut Encoder) {
    let limit = format!(":{acks}\r\n").into_bytes();
    match (error(frames), frames.first()) {
        (Some(error), _) => out.raw(error),
        (None, Some(frame)) if frame[0] == b':' => {
            fold(frames.iter().chain([&limit]), i64::min, out);
        }
        (None, _) => fold(frames.iter().cycle().take(2), |_, _| 0, out),
    }
}

pub(super) fn decode(frame: &[u8]) -> Option<Value> {
    ReplyDecoder::new().decode(&mut BytesMut::from(frame)).ok()?
}

/// Combines integers, or flat arrays position by position.
fn fold<'a>(
    frames: impl Iterator<Item = &'a Vec<u8>>,
    with: fn(i64, i64) -> i64,
    out: &mut Encoder,
) {
    let mut frames = frames.map(Vec::as_slice);
    match frames.next() {
        None => out.raw(UNEXPECTED),
        Some(first) if first[0] == b'*' => {
            let mut others: Vec<_> = frames.map(scanner::elements).collect();
            out.array(scanner::len(first));
            for element in scanner::elements(first) {
                combine(element, others.iter_mut().filter_map(Iterator::next), with, out);
            }
        }
        Some(first) => combine(first, frames, with, out),
    }
}

/// Writes the combination of integers, or else `first`. Consumes `others` in either case.
fn combine<'a>(
    first: &[u8],
    others: impl Iterator<Item = &'a [u8]>,
    with: fn(i64, i64) -> i64,
    out: &mut Encoder,
) {
    let numbers = others.filter_map(number);
    match numbers.fold(number(first), |all, next| Some(with(all?, next))) {
        Some(all) => out.int(all),
        None => out.raw(first),
    }
}

/// The value of an integer frame.
pub(super) fn number(frame: &[u8]) -> Option<i64> {
    frame.starts_with(b":").then(|| scanner::integer(frame))?
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(lines: &str) -> Vec<u8> {
        format!("{}\r\n", lines.replace(' ', "\r\n")).into_bytes()
    }

    #[test]
    fn logs_merge_by_time_and_by_id_within_a_second() {
        let logs = ["*3 *2 :3 :50 *2 :2 :50 *2 :1 :10", "*2 *2 :9 :60 *2 :8 :50"].map(frame);
        let mut out = Encoder::default();
        newest(&logs, 3, &mut out);
        assert_eq!(out.into_bytes(), frame("*3 *2 :9 :60 *2 :8 :50 *2 :3 :50"));
    }

    #[test]
    fn histograms_with_different_buckets_add_up() {
        let get = |calls: u32, buckets: &str| {
            frame(&format!("*2 $3 get *4 $5 calls :{calls} $14 histogram_usec {buckets}"))
        };
        let mut out = Encoder::default();
        histograms(&[get(5, "*4 :1 :2 :8 :5"), frame("*0"), get(1, "*2 :4 :1")], &mut out);
        assert_eq!(out.into_bytes(), get(6, "*6 :1 :2 :4 :3 :8 :6"));
    }

    #[test]
    fn counts_add_up_alone_and_between_names() {
        let cases = [
            ([":1", ":0", ":4"], ":5"),
            (
                ["*4 $1 7 :1 $1 b :0", "*4 $1 7 :0 $1 b :2", "*4 $1 7 :3 $1 b :0"],
                "*4 $1 7 :4 $1 b :2",
            ),
        ];
        for (replies, expected) in cases {
            let mut out = Encoder::default();
            merge(Merge::Sum, &replies.map(frame), &mut out);
            assert_eq!(out.into_bytes(), frame(expected));
        }
    }

    #[test]
    fn key_that_two_nodes_have_is_listed_once() {
        let both = b"*2\r\n$1\r\na\r\n$1\r\nb\r\n".to_vec();
        let mut out = Encoder::default();
        merge(Merge::Elements, &[both.clone(), b"*1\r\n$1\r\na\r\n".to_vec()], &mut out);
        assert_eq!(out.into_bytes(), both);
    }
}
