//! L2: configuration. Each setting is declared once in `table/`; everything else is derived here.
//!
//! `Settings` is a plain struct of typed fields. [`Settings::get`] implements CONFIG GET, and
//! [`Settings::set`] CONFIG SET (atomically, for several settings). `file` parses redis.conf files,
//! `arguments` parses command lines, `rewrite` writes changed values back into a file's text, and
//! `docs` generates the reference page and the commented configuration file. Names, limits and
//! error texts are those of Redis.
//!
//! Only `disk` does I/O. This module does not know what a setting does: the code that applies a
//! change receives the new `Settings` and the list of changed settings.

pub mod arguments;
mod declare;
pub mod deployment;
pub mod disk;
pub mod docs;
pub mod file;
pub mod kind;
mod maxmemory;
mod profile;
pub mod rewrite;
mod set;
pub mod shape;
pub mod shared;
pub mod table;
#[cfg(test)]
mod tests;

pub use maxmemory::MemoryBase;
pub use profile::Profile;
pub use set::{Caller, SetError};
pub use table::{Settings, TABLE};

use std::cmp::Ordering;
use std::sync::LazyLock;

use crate::spec::config::{ConfigFlags, ConfigSpec};
use kind::{Source, ValueError};

/// Parses arguments into one field of the settings.
type Read = fn(&mut Settings, &[&[u8]], Source) -> Result<(), ValueError>;

/// One row of the table: a setting's declaration and the accessors of its value.
pub struct Setting {
    pub spec: ConfigSpec,
    show: fn(&Settings) -> Vec<u8>,
    lines: fn(&Settings) -> Vec<Vec<u8>>,
    read: Read,
    describe: fn() -> String,
    takes_many_args: fn() -> bool,
}

fn has_control(arg: &[u8]) -> bool {
    arg.iter().any(u8::is_ascii_control)
}

/// The elements of a list that was given as one argument. CONFIG SET splits it at each space. In a
/// directive it may also contain quotes, as in a pod's `["--save", "''"]`, which no shell has read.
fn split_list(value: &[u8], source: Source) -> Vec<Vec<u8>> {
    let tokens = crate::base::tokens::split(value).ok().filter(|_| source != Source::Runtime);
    let at_spaces = || value.split(|byte| *byte == b' ').map(<[u8]>::to_vec).collect();
    let elements = tokens.unwrap_or_else(at_spaces);
    if matches!(&elements[..], [only] if only.is_empty()) { Vec::new() } else { elements }
}

impl Setting {
    /// Looks up a setting by name or alias, ignoring case.
    #[must_use]
    pub fn find(name: &[u8]) -> Option<&'static Setting> {
        static BY_NAME: LazyLock<Vec<(&str, &Setting)>> = LazyLock::new(|| {
            let named =
                |setting: &'static Setting| setting.spec.names().map(move |it| (it, setting));
            let mut all: Vec<_> = TABLE.iter().flat_map(named).collect();
            all.sort_by(|one, other| compare_names(one.0.as_bytes(), other.0.as_bytes()));
            all
        });
        let found = BY_NAME.binary_search_by(|(known, _)| compare_names(known.as_bytes(), name));
        found.ok().map(|index| BY_NAME[index].1)
    }

    /// Whether the value must never be logged.
    #[must_use]
    pub fn is_secret(&self) -> bool {
        self.spec.flags.contains(ConfigFlags::SENSITIVE)
    }

    /// Sets the value from the arguments of the directive.
    ///
    /// # Errors
    /// [`ValueError`]; `settings` is then unchanged.
    fn read(
        &self,
        settings: &mut Settings,
        args: &[&[u8]],
        source: Source,
    ) -> Result<(), ValueError> {
        let is_list = (self.takes_many_args)() && !self.spec.flags.contains(ConfigFlags::FILE_ONLY);
        let elements = match args {
            [value] if is_list && !has_control(value) => Some(split_list(value, source)),
            _ => None,
        };
        let elements = elements.as_ref().map(|it| Vec::from_iter(it.iter().map(Vec::as_slice)));
        let args = elements.as_deref().unwrap_or(args);
        if !self.is_secret() && args.iter().any(|arg| has_control(arg)) {
            // A control character would break lines of INFO, of logs and of other nodes' files.
            return Err(ValueError::Refused("control characters are not allowed"));
        }
        (self.read)(settings, args, source)
    }

    /// Whether this setting has the same value in `one` and `other`.
    #[must_use]
    pub fn is_same(&self, one: &Settings, other: &Settings) -> bool {
        (self.lines)(one) == (self.lines)(other)
    }

    /// The configuration file lines that give this setting its value in `settings`.
    #[must_use]
    pub fn file_lines(&self, settings: &Settings) -> Vec<Vec<u8>> {
        let with_name = |args: Vec<u8>| [self.spec.name.as_bytes(), &args].join(&b' ');
        (self.lines)(settings).into_iter().map(with_name).collect()
    }

    /// A description of the allowed values.
    #[must_use]
    pub fn describe(&self) -> String {
        (self.describe)()
    }

    /// The value as CONFIG GET returns it.
    #[must_use]
    pub fn show(&self, settings: &Settings) -> Vec<u8> {
        (self.show)(settings)
    }
}

/// An order of names that ignores case. It compares lengths first, which decides most comparisons.
fn compare_names(one: &[u8], other: &[u8]) -> Ordering {
    let lower = u8::to_ascii_lowercase;
    one.len().cmp(&other.len()).then_with(|| one.iter().map(lower).cmp(other.iter().map(lower)))
}

/// Two settings are equal if they are the same row.
impl PartialEq for Setting {
    fn eq(&self, other: &Setting) -> bool {
        std::ptr::eq(self, other)
    }
}

impl std::fmt::Debug for Setting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.spec.name)
    }
}
