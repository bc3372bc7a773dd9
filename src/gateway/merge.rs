//! Merging of the replies that several nodes give to one request.

use bytes::BytesMut;

use crate::resp::scanner::{self, END_OF_PUSHES};
use crate::resp::{Encoder, ReplyDecoder, Value};
use crate::spec::Merge;

pub(super) const UNEXPECTED: &[u8] =
    b"-ERR The shards changed during the request, or their replies differ\r\n";

/// The error to report, if there is one: the first NOACK, because any other error implies that
/// nothing has changed, or else the first error.
pub(super) fn error(frames: &[Vec<u8>]) -> Option<&Vec<u8>> {
    let errors = frames.iter().filter(|frame| frame[0] == b'-');
    errors.min_by_key(|error| !error.starts_with(b"-NOACK"))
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
        (Merge::Elements, None) => {
            // Remove duplicates: two nodes may both report the keys of a slot that has just moved.
            let mut all: Vec<_> = frames.iter().flat_map(|it| scanner::elements(it)).collect();
            all.sort_unstable();
            all.dedup();
            out.array(all.len());
            return all.iter().for_each(|element| out.raw(element));
        }
    };
    match chosen {
        Some(frame) if frame == END_OF_PUSHES => {}
        Some(frame) => out.raw(frame),
        None => out.raw(UNEXPECTED),
    }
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

fn fold<'a>(
    frames: impl Iterator<Item = &'a Vec<u8>>,
    with: fn(i64, i64) -> i64,
    out: &mut Encoder,
) {
    let values = frames.map(|frame| decode(frame));
    match values.reduce(|all, next| Some(combine(all?, next?, with))).flatten() {
        Some(value) => out.value(&value),
        None => out.raw(UNEXPECTED),
    }
}

fn combine(left: Value, right: Value, with: fn(i64, i64) -> i64) -> Value {
    match (left, right) {
        (Value::Int(left), Value::Int(right)) => Value::Int(with(left, right)),
        (Value::Array(left), Value::Array(right)) => {
            let pairs = left.into_iter().zip(right);
            Value::Array(pairs.map(|(left, right)| combine(left, right, with)).collect())
        }
        (left, _) => left,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_that_two_nodes_have_is_listed_once() {
        let both = b"*2\r\n$1\r\na\r\n$1\r\nb\r\n".to_vec();
        let mut out = Encoder::default();
        merge(Merge::Elements, &[both.clone(), b"*1\r\n$1\r\na\r\n".to_vec()], &mut out);
        assert_eq!(out.into_bytes(), both);
    }
}
