//! Argument parsing: a cursor that reads a command's arguments from left to right.

use std::sync::Arc;

use super::Registered;
use crate::base::number::parse_i64;
use crate::keyspace::Key;
use crate::resp::RawRequest;
use crate::spec::{CmdError, CmdResult, Plan};

/// The separate buffer in which a big argument was received.
pub type Block<'a> = &'a Arc<Vec<u8>>;

/// A cursor over the arguments after the command and subcommand names.
///
/// The arity has already been checked. Reading past the end is a syntax error, which is how Redis
/// reports a missing option value.
#[derive(Clone, Copy)]
pub struct Args<'a> {
    request: RawRequest<'a>,
    keys: &'a [Key<'a>],
    command: &'static Registered,
    position: usize,
}

impl<'a> Args<'a> {
    /// `keys` are the request's keys in the order of its arguments.
    #[inline]
    #[must_use]
    pub fn new(
        request: RawRequest<'a>,
        keys: &'a [Key<'a>],
        command: &'static Registered,
    ) -> Args<'a> {
        let position = if command.is_subcommand { 2 } else { 1 };
        Args { request, keys, command, position }
    }

    /// The command that these arguments belong to.
    #[inline]
    #[must_use]
    pub fn command(&self) -> &'static Registered {
        self.command
    }

    /// The command's declared plan, which [`crate::keyspace::LockedSlots::all_slots`] requires.
    #[must_use]
    pub fn plan(&self) -> Plan {
        self.command.spec.plan
    }

    /// All arguments, the command's name included.
    #[inline]
    #[must_use]
    pub fn request(&self) -> RawRequest<'a> {
        self.request
    }

    /// The number of unread arguments.
    #[inline]
    #[must_use]
    pub fn left(&self) -> usize {
        self.request.len() - self.position
    }

    /// The next argument, which the command's key specs name as a key.
    ///
    /// # Panics
    /// If it is not one of the command's keys: the declaration and the handler disagree.
    // Always inlined: returning the key through memory would cause a store-forwarding stall.
    #[inline(always)]
    pub fn key(&mut self) -> CmdResult<Key<'a>> {
        let bytes = self.bytes()?;
        let (key, rest) = self.keys.split_first().expect("key specs name every key");
        assert!(std::ptr::eq(key.bytes, bytes), "keys are read in the order of the arguments");
        self.keys = rest;
        Ok(*key)
    }

    /// The next argument.
    #[inline]
    pub fn bytes(&mut self) -> CmdResult<&'a [u8]> {
        let arg = self.request.get(self.position).ok_or(CmdError::Syntax)?;
        self.position += 1;
        Ok(arg)
    }

    /// The next argument and, if it is big, the buffer in which it was received.
    #[inline]
    pub fn value(&mut self) -> CmdResult<(&'a [u8], Option<Block<'a>>)> {
        let bytes = self.bytes()?;
        Ok((bytes, self.request.big(self.position - 1)))
    }

    /// The next argument as a signed integer.
    #[inline]
    pub fn int(&mut self) -> CmdResult<i64> {
        parse_i64(self.bytes()?).ok_or(CmdError::NotInteger)
    }

    /// The next argument as a signed integer that fits 32 bits.
    pub fn int32(&mut self) -> CmdResult<i32> {
        const OUT_OF_RANGE: CmdError = CmdError::text(
            "ERR value is out of range, value must between -2147483648 and 2147483647",
        );
        i32::try_from(self.int()?).map_err(|_| OUT_OF_RANGE)
    }

    /// The next argument as an integer whose sign selects a direction.
    ///
    /// # Errors
    /// If it is not an integer, or cannot be negated.
    pub fn negatable_int(&mut self) -> CmdResult<i64> {
        const OUT_OF_RANGE: CmdError = CmdError::text(
            "ERR value is out of range, value must between -9223372036854775807 and \
             9223372036854775807",
        );
        Some(self.int()?).filter(|&value| value != i64::MIN).ok_or(OUT_OF_RANGE)
    }

    /// The next argument as an option token, if there is one.
    #[inline]
    pub fn token(&mut self) -> Option<Token<'a>> {
        let token = self.peek()?;
        self.position += 1;
        Some(token)
    }

    /// The next argument as an option token, without advancing.
    #[inline]
    #[must_use]
    pub fn peek(&self) -> Option<Token<'a>> {
        self.request.get(self.position).map(Token::new)
    }

    /// Consumes the next argument if it equals `keyword`, ignoring case.
    #[inline]
    pub fn take_word(&mut self, keyword: &str) -> bool {
        let next = self.request.get(self.position);
        let found = next.is_some_and(|arg| arg.eq_ignore_ascii_case(keyword.as_bytes()));
        self.position += usize::from(found);
        found
    }

    /// Goes back by one argument.
    #[inline]
    pub fn step_back(&mut self) {
        self.position -= 1;
    }

    /// # Errors
    /// A syntax error if arguments are left.
    #[inline]
    pub fn finish(&self) -> CmdResult<()> {
        if self.left() == 0 { Ok(()) } else { Err(CmdError::Syntax) }
    }

    /// The error for an invalid combination of a subcommand's arguments.
    #[must_use]
    pub fn unknown_form(&self) -> CmdError {
        CmdError::unknown_form(self.command.spec.container(), self.request.arg(1))
    }

    /// The arity error, for argument counts that only the handler can validate.
    #[must_use]
    pub fn wrong_arity(&self) -> CmdError {
        CmdError::WrongArity { command: self.command.spec.name }
    }
}

/// An argument that is matched against option names, ignoring case.
#[derive(Clone, Copy)]
pub struct Token<'a> {
    raw: &'a [u8],
    upper: [u8; Token::LEN_MAX],
}

impl<'a> Token<'a> {
    /// An upper bound on the length of an option name.
    const LEN_MAX: usize = 24;

    #[inline]
    fn new(raw: &'a [u8]) -> Token<'a> {
        let mut upper = [0; Token::LEN_MAX];
        if raw.len() <= Token::LEN_MAX {
            upper[..raw.len()].copy_from_slice(raw);
            upper[..raw.len()].make_ascii_uppercase();
        }
        Token { raw, upper }
    }

    /// The token in upper case, for matching. Empty if it is too long to be an option.
    #[inline]
    #[must_use]
    pub fn upper(&self) -> &[u8] {
        if self.raw.len() <= Token::LEN_MAX { &self.upper[..self.raw.len()] } else { b"" }
    }

    /// The token as the client sent it.
    #[must_use]
    pub fn raw(&self) -> &'a [u8] {
        self.raw
    }
}

/// An option that may be given once. Mutually exclusive options share one `Once`, so that the
/// second is a syntax error.
#[derive(Debug)]
pub struct Once<T>(Option<T>);

impl<T> Default for Once<T> {
    fn default() -> Once<T> {
        Once(None)
    }
}

impl<T> Once<T> {
    /// # Errors A syntax error if the option was already set.
    #[inline]
    pub fn set(&mut self, value: T) -> CmdResult<()> {
        match self.0.replace(value) {
            None => Ok(()),
            Some(_) => Err(CmdError::Syntax),
        }
    }

    #[inline]
    #[must_use]
    pub fn get(&self) -> Option<&T> {
        self.0.as_ref()
    }

    #[inline]
    #[must_use]
    pub fn into_inner(self) -> Option<T> {
        self.0
    }
}
