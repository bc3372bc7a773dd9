//! Argument checks for functions that scripts call, with Lua's error texts.

use std::borrow::Cow;

use super::lua::{Frame, Kind, Raise};

/// Truncates a number to an integer as x86 does: a value out of range becomes `i64::MIN`.
#[must_use]
pub fn truncated(number: f64) -> i64 {
    const TWO_TO_63: f64 = 9_223_372_036_854_775_808.0;
    if (-TWO_TO_63..TWO_TO_63).contains(&number) { number as i64 } else { i64::MIN }
}

/// The maximum number of bytes of a script's string that an error message quotes.
const EXCERPT_MAX: usize = 4096;

/// The beginning of a script's string, for an error text.
#[must_use]
pub fn excerpt(text: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(&text[..text.len().min(EXCERPT_MAX)])
}

impl Frame<'_> {
    /// The error for an argument that is not of the `expected` type.
    #[must_use]
    pub fn wrong_type(&self, index: usize, expected: &str) -> Raise {
        Raise::argument(index, format!("{expected} expected, got {}", self.type_name(index)))
    }

    /// # Errors
    /// If the argument is neither a number nor a numeric string.
    #[inline]
    pub fn number_argument(&self, index: usize) -> Result<f64, Raise> {
        self.number(index).ok_or_else(|| self.wrong_type(index, "number"))
    }

    /// # Errors
    /// As [`Frame::number_argument`].
    #[inline]
    pub fn integer_argument(&self, index: usize) -> Result<i64, Raise> {
        self.number_argument(index).map(truncated)
    }

    /// The integer argument, or `default` if it is missing.
    ///
    /// # Errors
    /// As [`Frame::number_argument`].
    pub fn integer_or(&self, index: usize, default: i64) -> Result<i64, Raise> {
        match self.kind(index) {
            Kind::None | Kind::Nil => Ok(default),
            _ => self.integer_argument(index),
        }
    }

    /// Checks that the argument is a string. A number is converted in place.
    ///
    /// # Errors
    /// If it has another type.
    #[inline]
    pub fn check_string(&self, index: usize) -> Result<(), Raise> {
        if self.make_string(index) { Ok(()) } else { Err(self.wrong_type(index, "string")) }
    }

    /// The bytes of an argument that has passed [`Frame::check_string`].
    #[inline]
    #[must_use]
    pub fn text(&self, index: usize) -> &[u8] {
        self.bytes(index).expect("the argument is a string")
    }

    /// Ensures that `values` more values fit on the stack.
    ///
    /// # Errors
    /// A stack overflow error that names `what`.
    pub fn ensure_stack(&self, values: usize, what: &str) -> Result<(), Raise> {
        match self.reserve(values) && !self.is_deep() {
            true => Ok(()),
            false => Err(Raise::here(format!("stack overflow ({what})"))),
        }
    }
}
