//! XTRIM, and the trimming options that it shares with XADD.

use super::propagate::ExactTrim;
use super::references::{REFERENCES_ARG, References, Removals};
use super::{ids, propagate};
use crate::commands::{Args, Command, Ctx, Reply};
use crate::spec::{
    Arg, Arity, CmdError, CmdResult, CommandSpec, Event, Flags, Group, KeyFlags, KeySpec, Plan,
};
use crate::types::Stream;
use crate::types::stream::{self, Keep};

/// The keyspace event of every trim.
pub const XTRIM_EVENT: Event = Event::stream("xtrim");

const TWO_STRATEGIES: CmdError = CmdError::text(
    "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
);
const LIMIT_ALONE: CmdError =
    CmdError::text("ERR syntax error, LIMIT cannot be used without specifying a trimming strategy");
const LIMIT_EXACT: CmdError =
    CmdError::text("ERR syntax error, LIMIT cannot be used without the special ~ option");
const NEGATIVE_LENGTH: CmdError = CmdError::text("ERR The MAXLEN argument must be >= 0.");
const NEGATIVE_LIMIT: CmdError = CmdError::text("ERR The LIMIT argument must be >= 0.");

/// The default LIMIT of an approximate trim, as a number of full nodes.
const NODES_MAX: usize = 100;
/// The default LIMIT, in entries, if `stream-node-max-entries` is 0.
const ENTRIES_UNBOUNDED: usize = 10_000;
/// The cap on the default LIMIT, in entries.
const ENTRIES_MAX: usize = 1_000_000;

pub const TRIM_ARGS: &[Arg] = &[
    Arg::one_of(
        "strategy",
        &[Arg::pure_token("maxlen", "MAXLEN"), Arg::pure_token("minid", "MINID").since("6.2.0")],
    ),
    Arg::one_of(
        "operator",
        &[Arg::pure_token("equal", "="), Arg::pure_token("approximately", "~")],
    )
    .optional(),
    Arg::string("threshold"),
    Arg::int("count").token("LIMIT").since("6.2.0").optional(),
];

/// A trim that was asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trim {
    /// The threshold. An approximate trim removes only whole nodes.
    pub how: stream::Trim,
    /// KEEPREF, DELREF or ACKED, if given. Older versions cannot parse a command that has one.
    references: Option<References>,
    /// Whether another node has already run the command.
    is_replayed: bool,
}

/// The result of a trim.
pub struct Trimmed {
    /// The number of entries removed.
    pub count: usize,
    /// The form to propagate to replicas and the AOF.
    pub exact: ExactTrim,
    /// Whether `exact` is the requested trim.
    pub as_asked: bool,
    /// The removals in addition to the oldest entries.
    pub losses: Removals,
}

impl Trim {
    pub fn apply(self, stream: &mut Stream) -> Trimmed {
        let mut losses = Removals::default();
        let oldest = match self.references.unwrap_or_default() {
            References::Keep => stream.trim(self.how),
            References::Drop => {
                let mut gone = Vec::new();
                let count = stream.trim_with(self.how, &mut |id| gone.push(id));
                gone.into_iter().for_each(|id| losses.forget(stream, id));
                count
            }
            References::Acked => {
                let before = stream.ids();
                let (count, others) = stream.trim_acknowledged(self.how);
                if self.is_replayed {
                    // Only Redis propagates ACKED. Its trims do not change the highest deleted ID,
                    // so restore that ID to stay equal to the primary.
                    stream.set_ids(before.last, None, Some(before.max_deleted));
                }
                losses.deleted = others;
                count
            }
        };
        let as_asked = !self.how.whole_nodes && self.references.is_none();
        let exact = match as_asked {
            true => ExactTrim::of(self.how.keep),
            false => ExactTrim::done(self.how.keep, stream, losses.deleted.len()),
        };
        Trimmed { count: oldest + losses.deleted.len(), exact, as_asked, losses }
    }
}

/// Trimming options while they are parsed.
#[derive(Default)]
pub struct TrimOptions {
    keep: Option<Keep>,
    approximate: bool,
    limit: Option<usize>,
    references: Option<References>,
}

impl TrimOptions {
    /// Whether an option was given that older versions do not support.
    #[inline]
    pub fn are_newer(&self) -> bool {
        self.references.is_some()
    }

    /// Reads the next argument, with its values, if it is a trimming option. Returns whether it
    /// was.
    ///
    /// # Errors
    /// If the option's value is invalid, or a second threshold is given.
    #[inline]
    pub fn take(&mut self, args: &mut Args<'_>) -> CmdResult<bool> {
        let Some(token) = args.peek() else { return Ok(false) };
        let by_id = match token.upper() {
            arg @ (b"KEEPREF" | b"DELREF" | b"ACKED") => {
                if self.references.is_some() {
                    return Err(CmdError::Syntax);
                }
                self.references = References::named(arg);
                args.token();
                return Ok(true);
            }
            _ if args.left() < 2 => return Ok(false),
            b"MAXLEN" => false,
            b"MINID" => true,
            b"LIMIT" => {
                args.token();
                self.limit = Some(usize::try_from(args.int()?).map_err(|_| NEGATIVE_LIMIT)?);
                return Ok(true);
            }
            _ => return Ok(false),
        };
        args.token();
        if self.keep.is_some() {
            return Err(TWO_STRATEGIES);
        }
        if args.left() >= 2 {
            self.approximate = args.take_word("~");
            let _ = self.approximate || args.take_word("=");
        }
        self.keep = Some(match by_id {
            true => Keep::From(ids::read(args.bytes()?)?),
            false => Keep::Newest(usize::try_from(args.int()?).map_err(|_| NEGATIVE_LENGTH)?),
        });
        Ok(true)
    }

    /// The trim that the options request, if any.
    ///
    /// # Errors
    /// If they contradict each other.
    #[inline]
    pub fn finish(self, cx: &Ctx<'_>) -> CmdResult<Option<Trim>> {
        let Some(keep) = self.keep else {
            return if self.limit.is_some() { Err(LIMIT_ALONE) } else { Ok(None) };
        };
        // Redis and Valkey propagate `~ n LIMIT m` as `= n LIMIT m`, and ignore that limit.
        let is_replayed = super::is_replayed(cx);
        if self.limit.is_some() && !self.approximate && !is_replayed {
            return Err(LIMIT_EXACT);
        }
        let by_nodes = match cx.settings.stream_node_max_entries {
            0 => ENTRIES_UNBOUNDED,
            entries => entries.saturating_mul(NODES_MAX).min(ENTRIES_MAX),
        };
        let limit = if self.approximate { self.limit.unwrap_or(by_nodes) } else { 0 };
        let how = stream::Trim { keep, whole_nodes: self.approximate, limit };
        Ok(Some(Trim { how, references: self.references, is_replayed }))
    }
}

pub const XTRIM: Command = Command::new(
    CommandSpec {
        name: "xtrim",
        summary: "Trims the stream to (approximately if '~' is passed) a certain size",
        since: "5.0.0",
        complexity: "O(N), with N being the number of evicted entries. Constant times are very \
            small however, since entries are organized in macro nodes containing \
            multiple entries that can be released with a single deallocation.",
        group: Group::Stream,
        arity: Arity::AtLeast(4),
        flags: Flags::WRITE,
        keys: &[KeySpec::one(1, KeyFlags::RW.union(KeyFlags::DELETE))],
        args: &[Arg::key("key"), Arg::block("trim", TRIM_ARGS), REFERENCES_ARG],
        tips: &["nondeterministic_output"],
        history: &[("6.2.0", "Added the `MINID` trimming strategy and the `LIMIT` option.")],
        plan: Plan::ByData,
        differs: "With ACKED, it can remove an acknowledged entry while an older entry stays. Such \
                  a removal updates `max-deleted-entry-id`, as XDEL does.",
        ..CommandSpec::BASE
    },
    xtrim,
);

fn xtrim(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> CmdResult<Reply> {
    let key = args.key()?;
    let mut options = TrimOptions::default();
    while args.left() > 0 {
        if !options.take(args)? {
            return Err(CmdError::Syntax);
        }
    }
    let trim = options.finish(cx)?.ok_or(CmdError::Syntax)?;
    let Some(mut stream) = cx.db.get_mut::<Stream>(&key)? else {
        return Ok(Reply::Int(0));
    };
    let Trimmed { count, exact, as_asked, losses } = trim.apply(&mut stream);
    drop(stream);
    if count > 0 {
        cx.changed_by(&key, XTRIM_EVENT, count);
        if !as_asked {
            propagate::trim(cx, &key, &exact);
            losses.propagate(cx, &key);
        }
    }
    Ok(Reply::Int(count as i64))
}
