//! String commands: values, counters and their expiry.

mod compare;
mod counter;
mod edit;
mod increx;
mod lcs;
mod many;
pub mod range;
mod read;
mod set;
mod subsequence;

use std::sync::Arc;

use super::{Command, Ctx};
use crate::keyspace::{NewStr, StrRef};
use crate::resp::Encoder;
use crate::spec::{CmdError, CmdResult};

pub const COMMANDS: &[&Command] = &[
    &edit::APPEND,
    &counter::DECR,
    &counter::DECRBY,
    &read::GET,
    &compare::DELEX,
    &compare::DELIFEQ,
    &compare::DIGEST,
    &set::GETDEL,
    &set::GETEX,
    &read::GETRANGE,
    &set::GETSET,
    &counter::INCR,
    &counter::INCRBY,
    &counter::INCRBYFLOAT,
    &increx::INCREX,
    &lcs::LCS,
    &read::MGET,
    &many::MSET,
    &many::MSETEX,
    &many::MSETNX,
    &set::PSETEX,
    &set::SET,
    &set::SETEX,
    &set::SETNX,
    &edit::SETRANGE,
    &read::STRLEN,
    &read::SUBSTR,
];

/// Writes a value as a bulk string; a big one by reference.
#[inline(always)]
pub fn write_value(out: &mut Encoder, value: StrRef<'_>) {
    match value {
        StrRef::Int(value) => out.bulk_int(value),
        StrRef::Bytes(bytes) => out.bulk(bytes),
        StrRef::Big(_) => out.bulk_shared(value.to_bytes()),
        StrRef::Compressed(value) => value.with_text(|bytes| out.bulk(bytes)),
    }
}

/// Writes a value, or null if there is none.
#[inline]
pub fn write_or_null(out: &mut Encoder, value: Option<StrRef<'_>>) {
    match value {
        Some(value) => write_value(out, value),
        None => out.null(),
    }
}

/// An argument as a value to store. A large one reuses the buffer that it was received in.
#[inline]
fn new_value<'a>((bytes, block): (&'a [u8], Option<&'a Arc<Vec<u8>>>)) -> NewStr<'a> {
    match block {
        None => NewStr::Bytes(bytes),
        Some(block) => NewStr::Shared(Arc::clone(block)),
    }
}

/// # Errors
/// If a string of `len + more` bytes would be too long.
pub fn check_len(cx: &Ctx<'_>, len: usize, more: usize) -> CmdResult<()> {
    match len.checked_add(more) {
        Some(sum) if sum as u64 <= cx.string_len_max() => Ok(()),
        _ => Err(CmdError::StringTooLong),
    }
}

#[cfg(test)]
mod tests;
