//! Static analysis of the commands that a script calls.
//!
//! One pass parses the source and gives each expression an abstract [`value::Value`], such as "an
//! element of KEYS" or "`redis.call`". Its result is the list of the script's [call sites](sites),
//! from which the facts of a [`Proof`] follow. The script is *closed* if:
//!
//! - it has no hidden call: `redis.call` and `redis.pcall` are only called, directly or by `pcall`,
//!   under these names or local aliases, and the script reaches neither the globals table nor the
//!   compiler;
//! - each command name is a literal, or `ARGV[n]`, which [`Proof::is_closed`] checks per call;
//! - each key position holds an element of KEYS, or a variable or parameter that is only ever given
//!   such elements;
//! - KEYS is not modified or passed to unknown code, and neither is ARGV if it names a command.
//!
//! The analysis ignores the order of statements: an assignment anywhere counts everywhere. Whatever
//! it does not understand leaves the script unproved, which is always safe.

mod calls;
mod closed;
mod conditions;
mod deleting;
mod expressions;
mod lexer;
mod sites;
mod statements;
mod value;

pub use self::deleting::{Cleanup, Deleting};
use self::statements::Analysis;
use crate::resp::RawRequest;

/// The commands that a script may name through ARGV and still be closed.
const PUBLISHING: [&[u8]; 2] = [b"publish", b"spublish"];

/// A larger script is not analyzed, and is assumed to need the whole keyspace. This bounds the time
/// and memory of the analysis, which `script-memory-max` does not cover.
const SOURCE_BYTES_MAX: usize = 1 << 20;

/// A command as it appears in a script's source.
#[derive(Clone, Copy, Debug)]
pub struct CallSite<'a> {
    /// The name and the arguments. `None` is an argument whose value is not known.
    pub args: &'a [Option<&'a [u8]>],
    /// The last argument stands for any number of values, as `unpack(list)` does.
    pub is_variadic: bool,
}

/// The facts about commands that the analysis needs.
pub trait CommandKeys {
    /// The indexes of all arguments that may be keys, or `None` if the command may access keys that
    /// it does not name. An index beyond the arguments refers to the values of a variadic one.
    fn key_positions(&self, call: CallSite<'_>) -> Option<Vec<usize>>;

    /// Whether a script can call a command of this name that may need the whole keyspace.
    fn needs_whole_keyspace(&self, name: &[u8]) -> bool;

    /// What the command of this name does, if a deleting script may call it.
    fn cleanup_by(&self, name: &[u8]) -> Option<Cleanup>;
}

/// The result of the analysis. The default proves nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proof {
    /// `None` if the script is not proved. Otherwise the indexes of the arguments (from 0) that it
    /// uses as command names.
    command_args: Option<Box<[usize]>>,
    names_whole_keyspace_command: bool,

    deleting: Option<Box<Deleting>>,
}

impl Proof {
    /// Analyzes a script's body. The body may be any bytes; if it does not compile, the results
    /// mean nothing.
    #[must_use]
    pub fn of(body: &[u8], commands: &dyn CommandKeys) -> Proof {
        let calls = (body.len() <= SOURCE_BYTES_MAX).then(|| Analysis::run(body, commands));
        let Some(calls) = calls.flatten() else {
            return Proof { names_whole_keyspace_command: true, ..Proof::default() };
        };
        Proof {
            command_args: closed::command_args(&calls, commands),
            names_whole_keyspace_command: calls.names_whole_keyspace_command,

            deleting: Deleting::of(&calls, commands).map(Box::new),
        }
    }

    /// Whether the script uses only its declared keys when it is called with `args` as ARGV.
    #[inline]
    #[must_use]
    pub fn is_closed(&self, args: RawRequest<'_>) -> bool {
        let publishes = |name: &[u8]| PUBLISHING.iter().any(|it| it.eq_ignore_ascii_case(name));
        // A missing argument is nil, which `redis.call` rejects.
        let is_allowed = |&index: &usize| args.get(index).is_none_or(publishes);
        self.command_args.as_ref().is_some_and(|indexes| indexes.iter().all(is_allowed))
    }

    /// Whether a string literal is the name of a command that may need the whole keyspace.
    #[must_use]
    pub fn names_whole_keyspace_command(&self) -> bool {
        self.names_whole_keyspace_command
    }

    /// Whether the script calls commands, and each call visibly lists keys or removes data.
    #[inline]
    #[must_use]
    pub fn only_deletes(&self) -> bool {
        self.deleting.is_some()
    }

    /// The facts about a script that [only deletes](Proof::only_deletes).
    #[must_use]
    pub fn deleting(&self) -> Option<&Deleting> {
        self.deleting.as_deref()
    }
}

#[cfg(test)]
mod tests;
