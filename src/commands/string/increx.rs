//! INCREX: a counter with bounds and an expiry, as in Redis 8.8.

use std::cmp::Ordering;

use super::set::propagate_set;
use crate::base::LongDouble;
use crate::base::number::parse_i64;
use crate::commands::expiry::ExpiryOption;
use crate::commands::{Args, Command, Ctx, Reply};
use crate::keyspace::{Key, Lifetime, NewStr, StrRef, TextBuffer};
use crate::resp::Encoder;
use crate::spec::{
    Arg, ArgKind, Arity, CmdError, CmdResult, CommandSpec, Event, Flags, Group, KeyFlags, KeySpec,
    Plan,
};

pub const INCREX: Command = Command::new(
    CommandSpec {
        name: "increx",
        summary: "Increment the number at a key within bounds, and optionally set its expiration",
        since: "8.8.0",
        complexity: "O(1)",
        group: Group::String,
        arity: Arity::AtLeast(2),
        flags: Flags::WRITE.union(Flags::DENY_OOM).union(Flags::FAST),
        keys: &[KeySpec::one(1, KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::UPDATE))],
        args: &[
            Arg::key("key"),
            Arg::one_of(
                "increment",
                &[
                    Arg::new("float", ArgKind::Double).token("BYFLOAT"),
                    Arg::int("integer").token("BYINT"),
                ],
            )
            .optional(),
            Arg::pure_token("saturate", "SATURATE").optional(),
            Arg::string("lowerbound").token("LBOUND").optional(),
            Arg::string("upperbound").token("UBOUND").optional(),
            Arg::one_of(
                "expiration",
                &[
                    Arg::int("seconds").token("EX"),
                    Arg::int("milliseconds").token("PX"),
                    Arg::new("unix-time-seconds", ArgKind::UnixTime).token("EXAT"),
                    Arg::new("unix-time-milliseconds", ArgKind::UnixTime).token("PXAT"),
                    Arg::pure_token("persist", "PERSIST"),
                ],
            )
            .optional(),
            Arg::pure_token("enx", "ENX").optional(),
        ],
        plan: Plan::Batch,
        ..CommandSpec::BASE
    },
    increx,
);

fn increx(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let key = args.key()?;
    let (increment, options) = read_options(args)?;
    match increment {
        Increment::Integer(by) => increment_by(cx, &key, by, &options),
        Increment::Float(by) => increment_by(cx, &key, by, &options),
    }
}

enum Increment {
    Integer(i64),
    Float(LongDouble),
}

/// The options besides the increment. The bounds are parsed once its type is known.
#[derive(Default)]
struct Options<'a> {
    lower: Option<&'a [u8]>,
    upper: Option<&'a [u8]>,
    saturate: bool,
    expiry: ExpiryOption<'a>,
    /// ENX: the expiry applies only to a key that has none.
    keeps_expiry: bool,
}

/// Reads the options, each of which may appear once.
fn read_options<'a>(args: &mut Args<'a>) -> CmdResult<(Increment, Options<'a>)> {
    let mut increment = None;
    let mut options = Options::default();
    while let Some(token) = args.token() {
        let has_expiry = options.expiry != ExpiryOption::Unspecified;
        match token.upper() {
            b"BYINT" if increment.is_none() => {
                increment = Some(Increment::Integer(parse("Increment", args.bytes()?)?));
            }
            b"BYFLOAT" if increment.is_none() => {
                let by: LongDouble = parse("Increment", args.bytes()?)?;
                if by.is_infinite() {
                    return Err(CmdError::text("ERR BYFLOAT increment cannot be Infinity"));
                }
                increment = Some(Increment::Float(by));
            }
            b"LBOUND" if options.lower.is_none() => options.lower = Some(args.bytes()?),
            b"UBOUND" if options.upper.is_none() => options.upper = Some(args.bytes()?),
            b"SATURATE" if !options.saturate => options.saturate = true,
            b"ENX" if !options.keeps_expiry && options.expiry != ExpiryOption::Persist => {
                options.keeps_expiry = true;
            }
            b"PERSIST" if !has_expiry && !options.keeps_expiry => {
                options.expiry = ExpiryOption::Persist;
            }
            arg if !has_expiry && options.expiry.take(arg, args)? => {}
            _ => return Err(CmdError::Syntax),
        }
    }
    Ok((increment.unwrap_or(Increment::Integer(1)), options))
}

fn parse<N: Number>(what: &str, text: &[u8]) -> CmdResult<N> {
    N::from_text(text).ok_or_else(|| CmdError::owned(format!("ERR {what} is not {}", N::EXPECTED)))
}

fn increment_by<N: Number>(
    cx: &mut Ctx<'_>,
    key: &Key<'_>,
    by: N,
    options: &Options<'_>,
) -> CmdResult<Reply> {
    let lower = options.lower.map_or(Ok(N::LOWEST), |text| parse("LBOUND", text))?;
    let upper = options.upper.map_or(Ok(N::HIGHEST), |text| parse("UBOUND", text))?;
    if lower.order(upper).is_gt() {
        return Err(CmdError::text("ERR LBOUND can't be greater than UBOUND"));
    }
    let deadline = options.expiry.deadline(cx.now, INCREX.spec.name)?;
    if options.keeps_expiry && deadline.is_none() {
        return Err(CmdError::text("ERR ENX flag requires an expiration"));
    }
    let entry = cx.db.write(key);
    let exists = entry.is_some();
    let expires = entry.is_some_and(|it| it.expiry().is_some());
    let zero = N::from(0);
    let old = cx.db.view_string(key)?.map_or(Ok(zero), N::from_value)?;
    let new = match bounded_sum(old, by, (lower, upper)) {
        Ok(sum) => sum,
        Err(bound) if options.saturate => bound,
        Err(_) => return Ok(reply(cx.out, old, zero)),
    };
    let applied = new.minus(old).ok_or(N::TOO_FAR)?;
    match deadline.filter(|_| !(options.keeps_expiry && expires)) {
        Some(at) if at <= cx.now => {
            cx.db.counters.expired += 1;
            if exists {
                cx.db.remove(key);
                cx.changed(key, Event::DEL);
                cx.propagate_removal(key);
            }
        }
        Some(at) => {
            store(cx, key, new, Lifetime::Until(at));
            cx.changed_by(key, Event::EXPIRE, 0);
        }
        None if options.expiry == ExpiryOption::Persist => {
            store(cx, key, new, Lifetime::Forever);
            if expires {
                cx.changed_by(key, Event::generic("persist"), 0);
            }
        }
        None => store(cx, key, new, Lifetime::Keep),
    }
    Ok(reply(cx.out, new, applied))
}

/// The sum if it is within the bounds, or else the bound that it exceeds.
fn bounded_sum<N: Number>(old: N, by: N, (lower, upper): (N, N)) -> Result<N, N> {
    match old.plus(by) {
        Some(sum) if sum.order(lower).is_lt() => Err(lower),
        Some(sum) if sum.order(upper).is_gt() => Err(upper),
        Some(sum) => Ok(sum),
        None if by.order(N::from(0)).is_lt() => Err(lower),
        None => Err(upper),
    }
}

/// Stores the new value. Replicas and the append-only file get a SET.
fn store<N: Number>(cx: &mut Ctx<'_>, key: &Key<'_>, value: N, lifetime: Lifetime) {
    value.with_stored(|stored, text| {
        cx.db.set_string(key, stored, lifetime);
        cx.changed(key, N::EVENT);
        propagate_set(cx, key, text, lifetime);
    });
}

fn reply<N: Number>(out: &mut Encoder, value: N, applied: N) -> Reply {
    out.array(2);
    value.write_to(out);
    applied.write_to(out);
    Reply::Written
}

/// The arithmetic of BYINT or of BYFLOAT.
trait Number: Copy + From<i64> {
    const LOWEST: Self;
    const HIGHEST: Self;
    /// The end of the error for an argument that is not a number of this type.
    const EXPECTED: &'static str;
    /// The error if the difference between the old value and a bound cannot be represented.
    const TOO_FAR: CmdError;
    const EVENT: Event;

    fn from_text(text: &[u8]) -> Option<Self>;
    fn from_value(value: StrRef<'_>) -> CmdResult<Self>;
    fn order(self, other: Self) -> Ordering;
    fn plus(self, other: Self) -> Option<Self>;
    fn minus(self, other: Self) -> Option<Self>;
    /// Passes the number as a value to store and as text.
    fn with_stored(self, work: impl FnOnce(NewStr<'_>, &[u8]));
    fn write_to(self, out: &mut Encoder);
}

impl Number for i64 {
    const LOWEST: i64 = i64::MIN;
    const HIGHEST: i64 = i64::MAX;
    const EXPECTED: &'static str = "an integer or out of range";
    const TOO_FAR: CmdError = CmdError::text("ERR applied increment would overflow");
    const EVENT: Event = Event::string("incrby");

    fn from_text(text: &[u8]) -> Option<i64> {
        parse_i64(text)
    }

    fn from_value(value: StrRef<'_>) -> CmdResult<i64> {
        value.as_i64().ok_or(CmdError::NotInteger)
    }

    fn order(self, other: i64) -> Ordering {
        self.cmp(&other)
    }

    fn plus(self, other: i64) -> Option<i64> {
        self.checked_add(other)
    }

    fn minus(self, other: i64) -> Option<i64> {
        self.checked_sub(other)
    }

    fn with_stored(self, work: impl FnOnce(NewStr<'_>, &[u8])) {
        work(NewStr::Int(self), itoa::Buffer::new().format(self).as_bytes());
    }

    fn write_to(self, out: &mut Encoder) {
        out.int(self);
    }
}

impl Number for LongDouble {
    const LOWEST: LongDouble = LongDouble::MAX.negated();
    const HIGHEST: LongDouble = LongDouble::MAX;
    const EXPECTED: &'static str = "a valid float";
    const TOO_FAR: CmdError = CmdError::text("ERR applied increment would be Infinity");
    const EVENT: Event = Event::string("incrbyfloat");

    fn from_text(text: &[u8]) -> Option<LongDouble> {
        LongDouble::parse(text)
    }

    fn from_value(value: StrRef<'_>) -> CmdResult<LongDouble> {
        match LongDouble::parse(value.text(&mut TextBuffer::new())) {
            None => Err(CmdError::NotFloat),
            Some(it) if it.is_infinite() => Err(CmdError::text("ERR value cannot be Infinity")),
            Some(it) => Ok(it),
        }
    }

    fn order(self, other: LongDouble) -> Ordering {
        self.compare(other)
    }

    fn plus(self, other: LongDouble) -> Option<LongDouble> {
        self.checked_add(other)
    }

    fn minus(self, other: LongDouble) -> Option<LongDouble> {
        self.checked_add(other.negated())
    }

    fn with_stored(self, work: impl FnOnce(NewStr<'_>, &[u8])) {
        let text = self.render();
        work(NewStr::Text(&text), &text);
    }

    fn write_to(self, out: &mut Encoder) {
        out.double_text(&self.render());
    }
}
