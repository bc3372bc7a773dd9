//! The packed form of a sorted set: one ordered listpack of alternating members and scores.

use crate::base::number::format_double;
use crate::types::packed::listpack::{self, Listpack};
use crate::types::packed::{Form, Pack};
use crate::types::{Needle, ValueRef};

/// Longest text of a score in a listpack.
pub(super) const SCORE_BYTES: usize = 24;

/// Decodes a score from a listpack entry.
#[inline]
pub(super) fn parse_score(value: ValueRef<'_>) -> Option<f64> {
    match value {
        ValueRef::Int(score) => Some(score as f64),
        ValueRef::Bytes(text) => {
            let score: f64 = std::str::from_utf8(text).ok()?.parse().ok()?;
            Some(score).filter(|score| !score.is_nan())
        }
    }
}

/// The integer that Redis would store for this score, if any. -0 becomes 0.
pub(super) fn whole(score: f64) -> Option<i64> {
    const LARGEST: f64 = (1_u64 << 62) as f64;
    Some(score as i64).filter(|&whole| score.abs() <= LARGEST && whole as f64 == score)
}

/// Where a member is in a listpack.
pub(super) struct Found {
    pub at: usize,
    pub rank: usize,
    pub score: f64,
}

pub(super) fn find(pack: &Pack, member: &[u8]) -> Option<Found> {
    let list = Listpack::of(pack);
    let needle = Needle::new(member);
    let mut at = list.start();
    let mut rank = 0;
    if !list.may_contain(at, &needle) {
        return None;
    }
    while let Some((here, score)) = list.entry(at) {
        let (value, next) = list.entry(score).expect("a score follows every member");
        if needle.is(here) {
            let score = parse_score(value).expect("a listpack's scores are numbers");
            return Some(Found { at, rank, score });
        }
        at = next;
        rank += 1;
    }
    None
}

pub(super) fn insert_packed(pack: &mut Pack, member: &[u8], score: f64) {
    let mut buffer = itoa::Buffer::new();
    let mut entries = Listpack::of(pack).iter();
    let mut at = entries.at();
    while let Some((other, other_score)) = next_pair(&mut entries) {
        if other_score > score || (other_score == score && other.text(&mut buffer) > member) {
            break;
        }
        at = entries.at();
    }
    with_stored(score, pack.form(), |score| {
        listpack::insert(pack, at, &[ValueRef::of(member), score]);
    });
}

/// Passes the score, as a pack of this form stores it, to `store`.
#[inline]
pub(super) fn with_stored(score: f64, form: Form, store: impl FnOnce(ValueRef<'_>)) {
    match whole(score) {
        Some(whole) if form == Form::Listpack => store(ValueRef::Int(whole)),
        _ => store(ValueRef::of(&format_double(score))),
    }
}

pub(super) fn pairs(pack: &Pack) -> impl Iterator<Item = (ValueRef<'_>, f64)> {
    let mut entries = Listpack::of(pack).iter();
    std::iter::from_fn(move || next_pair(&mut entries))
}

#[inline(always)]
pub(super) fn next_pair<'a>(entries: &mut listpack::Iter<'a>) -> Option<(ValueRef<'a>, f64)> {
    let member = entries.next()?;
    let score = entries.next().and_then(parse_score);
    Some((member, score.expect("a listpack's scores are numbers")))
}
