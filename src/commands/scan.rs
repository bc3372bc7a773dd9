//! Shared parts of SCAN, HSCAN, SSCAN and ZSCAN: the cursor, the options and the reply.

use crate::base::number::parse_i64;
use crate::base::{Slot, glob};
use crate::commands::{Args, Ctx, Reply};
use crate::resp::Encoder;
use crate::spec::{Arg, ArgKind, Arity, CmdError, CmdResult, CommandSpec, Flags, Plan};
use crate::state::Server;
use crate::types::table::Table;
use crate::types::{Collection, Kind};

/// The bits of a process's tag.
pub const PROCESS_BITS: u32 = 12;

/// The tag of this process in a cursor: a short hash of its run ID. Each process hashes keys
/// differently, so no other can continue from the cursor's position. The low 11 bits are never all
/// zero, on which [a gateway's cursor](super::gateway::cursor) relies.
#[must_use]
pub fn process_of(server: &Server) -> u64 {
    let hash = u64::from(Slot::of(&server.identity.run_id.to_text()).number());
    (hash % (1 << PROCESS_BITS)) | u64::from(hash.trailing_zeros() >= PROCESS_BITS - 1)
}

/// Reverses the order of the low `bits` of a number, which has no others. A position with few
/// significant bits thereby becomes a small number.
#[must_use]
pub fn reversed(number: u64, bits: u32) -> u64 {
    number.reverse_bits() >> (u64::BITS - bits)
}

/// The cursor of a collection: the reversed position, and the tag of the process.
fn collection_cursor(position: u64, process: u64) -> u64 {
    reversed(position, Table::POSITION_BITS) << PROCESS_BITS | process
}

/// The position and the tag in such a cursor. The larger cursors of release 0.7.0 have position 0.
fn split_collection_cursor(cursor: u64) -> (u64, u64) {
    let digits = Some(cursor >> PROCESS_BITS).filter(|it| it >> Table::ROUND_BITS_MAX == 0);
    (reversed(digits.unwrap_or(0), Table::POSITION_BITS), cursor % (1 << PROCESS_BITS))
}

const ARGS: [Arg; 4] = [
    Arg::key("key"),
    Arg::int("cursor"),
    Arg::new("pattern", ArgKind::Pattern).token("MATCH").optional(),
    Arg::int("count").token("COUNT").optional(),
];

/// The arguments of [`COLLECTION`], followed by an optional one.
#[must_use]
pub const fn args_with(option: Arg) -> [Arg; 5] {
    let [key, cursor, pattern, count] = ARGS;
    [key, cursor, pattern, count, option.optional()]
}

/// The common part of the declarations of HSCAN, SSCAN and ZSCAN.
pub const COLLECTION: CommandSpec = CommandSpec {
    since: "2.8.0",
    complexity: "O(1) for every call. O(N) for a complete iteration, including enough command \
        calls for the cursor to return back to 0. N is the number of elements inside the \
        collection..",
    arity: Arity::AtLeast(3),
    flags: Flags::READONLY,
    args: &ARGS,
    tips: &["nondeterministic_output"],
    plan: Plan::ByData,
    ..CommandSpec::BASE
};

/// Runs one scan step over a collection. `walk` pushes the elements from a cursor onward and
/// returns the next cursor.
pub fn collection<T: Collection>(
    cx: &mut Ctx<'_>,
    args: &mut Args<'_>,
    extra: Extra,
    walk: impl FnOnce(&T, u64, &Options<'_>, &mut Page) -> u64,
) -> CmdResult<Reply> {
    let key = args.key()?;
    let (mut position, process) = split_collection_cursor(read_cursor(args.bytes()?)?);
    // A gateway hides a failover or a migration from its client, so the scan starts again. Other
    // clients may alternate between replicas, and would never finish if it did.
    if position > 0 && cx.serves_gateway() && process != process_of(cx.server) {
        position = 0;
    }
    let mut page = Page::new(cx.out);
    let next = match cx.db.get::<T>(&key)? {
        Some(collection) => walk(collection, position, &Options::read(args, extra)?, &mut page),
        None => 0,
    };
    page.finish(if next == 0 { 0 } else { collection_cursor(next, process_of(cx.server)) }, cx.out);
    Ok(Reply::Written)
}

/// The default COUNT: roughly how many elements one call examines.
const COUNT: usize = 10;

/// Parses a decimal cursor. As in Redis, a sign is allowed and the empty string is 0.
///
/// # Errors
/// If it is not a 64-bit number.
pub fn read_cursor(text: &[u8]) -> CmdResult<u64> {
    let (negative, digits) = match text {
        [b'-', digits @ ..] => (true, digits),
        [b'+', digits @ ..] => (false, digits),
        digits => (false, digits),
    };
    if digits.is_empty() && !text.is_empty() {
        return Err(CmdError::InvalidCursor);
    }
    let mut value = 0_u64;
    for byte in digits {
        let digit = byte.wrapping_sub(b'0');
        if digit > 9 {
            return Err(CmdError::InvalidCursor);
        }
        value = value
            .checked_mul(10)
            .and_then(|value| value.checked_add(u64::from(digit)))
            .ok_or(CmdError::InvalidCursor)?;
    }
    Ok(if negative { value.wrapping_neg() } else { value })
}

/// The options that a command accepts besides MATCH and COUNT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extra {
    None,
    /// SCAN: `TYPE name`
    Type,
    /// CLUSTERSCAN: `TYPE name` and `SLOT number`
    TypeAndSlot,
    /// HSCAN: `NOVALUES`
    NoValues,
    /// ZSCAN: `NOSCORES`
    NoScores,
}

const NOT_FOR_NO_VALUES: CmdError = CmdError::text("ERR NOVALUES option can only be used in HSCAN");
const NOT_FOR_NO_SCORES: CmdError = CmdError::text("ERR NOSCORES option can only be used in ZSCAN");

const BAD_SLOT: CmdError = CmdError::text("ERR Invalid or out of range slot");
const SLOT_TWICE: CmdError = CmdError::text("ERR SLOT option can only be specified once");

/// The filter of SCAN's TYPE option.
#[derive(Clone, Copy, Debug)]
enum Kinds {
    All,
    Only(Kind),
    /// The given type name is unknown, so no key matches.
    None,
}

/// The options after the cursor.
#[derive(Debug)]
pub struct Options<'a> {
    /// The text of MATCH, and its prepared form.
    pattern: Option<(&'a [u8], glob::Pattern<'a>)>,
    pub count: usize,
    kinds: Kinds,
    /// Whether the values of a hash or the scores of a sorted set are wanted.
    pub values: bool,
    /// Restricts the scan to this slot.
    pub slot: Option<Slot>,
}

impl<'a> Options<'a> {
    /// Reads all arguments that are left.
    ///
    /// # Errors
    /// A syntax error, or a COUNT that is not an integer.
    pub fn read(args: &mut Args<'a>, extra: Extra) -> CmdResult<Options<'a>> {
        let mut options =
            Options { pattern: None, count: COUNT, kinds: Kinds::All, values: true, slot: None };
        while let Some(token) = args.token() {
            match token.upper() {
                b"MATCH" => {
                    let text = args.bytes()?;
                    options.pattern = (text != b"*").then(|| (text, glob::Pattern::new(text)));
                }
                b"COUNT" => {
                    let count = args.int()?;
                    if count < 1 {
                        return Err(CmdError::Syntax);
                    }
                    options.count = usize::try_from(count).unwrap_or(usize::MAX);
                }
                b"TYPE" if matches!(extra, Extra::Type | Extra::TypeAndSlot) => {
                    options.kinds = Kind::from_name(args.bytes()?).map_or(Kinds::None, Kinds::Only);
                }
                b"SLOT" if extra == Extra::TypeAndSlot => {
                    let number = parse_i64(args.bytes()?).and_then(|it| u16::try_from(it).ok());
                    let slot = number.and_then(Slot::new).ok_or(BAD_SLOT)?;
                    if options.slot.replace(slot).is_some() {
                        return Err(SLOT_TWICE);
                    }
                }
                b"NOVALUES" if extra == Extra::NoValues => options.values = false,
                b"NOVALUES" => return Err(NOT_FOR_NO_VALUES),
                b"NOSCORES" if extra == Extra::NoScores => options.values = false,
                b"NOSCORES" => return Err(NOT_FOR_NO_SCORES),
                _ => return Err(CmdError::Syntax),
            }
        }
        Ok(options)
    }

    /// The slot of all keys that match the MATCH pattern, if it determines one.
    #[must_use]
    pub fn pattern_slot(&self) -> Option<Slot> {
        self.pattern.and_then(|(text, _)| Slot::of_pattern(text))
    }

    /// Whether the element matches the MATCH pattern.
    #[inline]
    #[must_use]
    pub fn matches(&self, element: &[u8]) -> bool {
        self.pattern.is_none_or(|(_, pattern)| pattern.matches(element))
    }

    /// Whether a key of this type passes the TYPE filter.
    #[inline]
    #[must_use]
    pub fn wants(&self, kind: Kind) -> bool {
        match self.kinds {
            Kinds::All => true,
            Kinds::Only(wanted) => wanted == kind,
            Kinds::None => false,
        }
    }
}

/// The encoded elements of one scan step. They are buffered because the cursor precedes them in the
/// reply but is only known afterwards.
pub struct Page {
    elements: Encoder,
    count: usize,
}

impl Page {
    /// An empty page in the protocol version of `out`, and within its limit.
    #[must_use]
    pub fn new(out: &Encoder) -> Page {
        Page { elements: out.for_part(), count: 0 }
    }

    pub fn push(&mut self, element: &[u8]) {
        self.elements.bulk(element);
        self.count += 1;
    }

    /// Writes the reply.
    pub fn finish(self, cursor: u64, out: &mut Encoder) {
        self.finish_at(itoa::Buffer::new().format(cursor).as_bytes(), out);
    }

    /// As [`Page::finish`], with a non-numeric cursor.
    pub fn finish_at(self, cursor: &[u8], out: &mut Encoder) {
        out.array(2);
        out.bulk(cursor);
        out.array(self.count);
        if out.fits(self.elements.measured()) {
            out.raw(&self.elements.into_bytes());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn collection_cursor_grows_with_the_significant_bits_of_its_position() {
        for bits in [1, 19, Table::ROUND_BITS_MAX] {
            let position = ((1 << bits) - 1) << (Table::POSITION_BITS - bits);
            let cursor = collection_cursor(position, 4095);
            assert_eq!(cursor, (1 << (PROCESS_BITS + bits)) - 1);
            assert_eq!(split_collection_cursor(cursor), (position, 4095));
        }
        assert_eq!(split_collection_cursor(1 << 41 | 1 << 40).0, 0, "a cursor of 0.7.0");
    }

    #[test]
    fn page_beyond_the_limit_of_its_reply_is_only_measured() {
        for (count, is_over) in [(9, false), (1000, true)] {
            let mut out = Encoder::default();
            out.set_limit(1000);
            let mut page = Page::new(&out);
            (0..count).for_each(|_| page.push(&[b'x'; 100]));
            assert!(page.elements.len() <= 1100);
            page.finish(0, &mut out);
            assert!(out.is_over_limit() == is_over && out.measured() > count * 108);
        }
    }

    #[test]
    fn cursors_are_read_as_redis_reads_them() {
        let max = u64::MAX.to_string();
        for (text, expected) in
            [("0", 0), ("", 0), ("+7", 7), ("007", 7), ("-1", u64::MAX), (&max, u64::MAX)]
        {
            assert_eq!(read_cursor(text.as_bytes()), Ok(expected), "{text}");
        }
        for text in ["x", " 1", "1 ", "-", "+", "1.0", "18446744073709551616"] {
            assert_eq!(read_cursor(text.as_bytes()), Err(CmdError::InvalidCursor), "{text}");
        }
    }
}
