//! Value kinds: how each type of setting is parsed, bounded, printed and written back.
//!
//! A kind is a small constant in the setting's declaration (`Int(0..=65_535)`), not a wrapper
//! around its value, so that `Settings` holds plain numbers and enums. Texts and limits are those
//! of Redis 7.0.

mod choice;
mod kept;
mod lists;
mod notify;
mod number;
mod shares;
mod shutdown;
mod synonyms;
mod text;

pub(crate) use choice::choices;
pub use choice::{AnyOf, Choice, Choices};
pub use kept::{KeptLines, Lines};
pub use lists::{
    ArgList, BufferLimit, BufferLimits, BuiltInModules, OomScores, PerClass, Percentiles, Primary,
    PrimaryAddress, SavePoint, SavePoints,
};
pub use notify::Notify;
pub use number::{
    AtLeast, ClientsMemory, Int, KIB, MIB, Memory, MemoryOrPercent, Octal, OptionalInt,
    Probability, Rounded, parse_memory,
};
pub use shares::{Clauses, DatabasePolicy, Portion, Share, Shares};
pub use shutdown::{ShutdownKeywords, ShutdownOn};
pub use synonyms::WithSynonyms;
pub use text::{FileName, HostName, IpAddress, OptionalText, Text, TitleTemplate};

use crate::base::tokens::quote_if_needed;

/// The source of a value. It matters for settings that accumulate over the lines of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// CONFIG SET: the value is replaced.
    Runtime,
    /// The first line of the file (or of the command line) that names the setting.
    FirstLine,
    /// A line after it.
    LaterLine,
}

/// The error for an invalid value. `Display` is Redis' text, used by CONFIG SET and for files.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    #[error("wrong number of arguments")]
    ArgCount,
    #[error("argument must be 'yes' or 'no'")]
    NotYesNo,
    #[error("argument couldn't be parsed into an integer")]
    NotInteger,
    #[error("argument couldn't be parsed as an octal number")]
    NotOctal,
    #[error("argument must be between {low} and {high} inclusive")]
    OutOfRange { low: String, high: String },
    #[error("argument must be a memory value")]
    NotMemory,
    #[error("argument must be a memory or percent value")]
    NotMemoryOrPercent,
    #[error("percentage argument must be less or equal to 100")]
    PercentAbove100,
    #[error("argument(s) must be one of the following: {0}")]
    NotOneOf(String),
    #[error("Bad directive or wrong number of arguments")]
    BadDirective,
    /// An error specific to one setting.
    #[error("{0}")]
    Refused(&'static str),
    /// Like [`ValueError::Refused`], with a text that quotes the value.
    #[error("{0}")]
    Invalid(String),
}

/// A way to read and print values of type `T`.
pub trait Kind<T> {
    /// Parses the arguments of a directive. `current` is the value so far, for kinds that
    /// accumulate.
    ///
    /// # Errors
    /// [`ValueError`] with Redis' text.
    fn read(&self, args: &[&[u8]], current: &T, source: Source) -> Result<T, ValueError>;

    /// Parses the arguments into `value`, which is unchanged after an error.
    ///
    /// # Errors
    /// As [`Kind::read`].
    fn update(&self, args: &[&[u8]], value: &mut T, source: Source) -> Result<(), ValueError> {
        *value = self.read(args, value, source)?;
        Ok(())
    }

    /// The value as CONFIG GET returns it.
    fn show(&self, value: &T) -> Vec<u8>;

    /// What follows the directive in a file, one item per line of the file.
    fn lines(&self, value: &T) -> Vec<Vec<u8>> {
        vec![quote_if_needed(&self.show(value))]
    }

    /// A description of the allowed values, for the reference page.
    fn describe(&self) -> String;

    /// Whether the kind takes several arguments. If so, a single argument is split at spaces, as
    /// CONFIG SET requires.
    fn takes_many_args(&self) -> bool {
        false
    }
}

/// The argument of a setting that takes exactly one.
fn single<'a>(args: &[&'a [u8]]) -> Result<&'a [u8], ValueError> {
    match args {
        [arg] => Ok(arg),
        _ => Err(ValueError::ArgCount),
    }
}

/// `yes` or `no`.
#[derive(Clone, Copy, Debug)]
pub struct YesNo;

impl Kind<bool> for YesNo {
    fn read(&self, args: &[&[u8]], _: &bool, _: Source) -> Result<bool, ValueError> {
        let arg = single(args)?;
        match () {
            () if arg.eq_ignore_ascii_case(b"yes") => Ok(true),
            () if arg.eq_ignore_ascii_case(b"no") => Ok(false),
            () => Err(ValueError::NotYesNo),
        }
    }

    fn show(&self, value: &bool) -> Vec<u8> {
        if *value { b"yes".to_vec() } else { b"no".to_vec() }
    }

    fn describe(&self) -> String {
        "`yes` or `no`".to_owned()
    }
}

/// [`YesNo`], for a setting that may be absent. Its text is then empty.
#[derive(Clone, Copy, Debug)]
pub struct OptionalYesNo;

impl Kind<Option<bool>> for OptionalYesNo {
    fn read(
        &self,
        args: &[&[u8]],
        _: &Option<bool>,
        source: Source,
    ) -> Result<Option<bool>, ValueError> {
        match single(args)? {
            [] => Ok(None),
            _ => YesNo.read(args, &false, source).map(Some),
        }
    }

    fn show(&self, value: &Option<bool>) -> Vec<u8> {
        value.map(|value| YesNo.show(&value)).unwrap_or_default()
    }

    fn describe(&self) -> String {
        YesNo.describe()
    }
}
