//! The `sentinel` directives of a configuration file: the operator's options, and the state that a
//! sentinel saves in the same file.

mod id;
mod load;
mod rewrite;
#[cfg(test)]
mod tests;

pub(super) use self::id::{SentinelId, name_bytes, name_text};
pub(super) use self::load::new_group;
pub use self::rewrite::rewrite;
use super::address::Address;
use super::context::Context;
use super::group::Group;
use super::instance::Kind;
use super::machine::Machine;
use super::options::{GlobalOption, Globals, OPTIONS, Options};
use crate::base::tokens::{self, quote_if_needed};
use crate::config::table::LogLevel;

/// Where a directive comes from. If several sources monitor the same group, the first in this order
/// is used: only saved state has the address of the latest failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// The file that holds the state if the configuration file is read-only.
    StateFile,
    ConfigFile,
    Included,
    /// The arguments or the standard input.
    CommandLine,
}

/// One line, without the word `sentinel`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directive {
    /// The line number, starting at 1.
    pub line: usize,
    pub source: Source,
    pub args: Vec<Vec<u8>>,
}

/// The error in one directive.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DirectiveError {
    #[error("Unrecognized sentinel configuration statement.")]
    Unknown,
    #[error("Unbalanced quotes in configuration line")]
    Quotes,
    #[error("No such master with specified name.")]
    NoSuchPrimary,
    #[error("Duplicate master name.")]
    DuplicateName,
    #[error("A master's name has no blanks, commas or control characters.")]
    Name,
    #[error("Quorum must be 1 or greater.")]
    Quorum,
    #[error("Invalid port number.")]
    Port,
    #[error("Can't resolve instance hostname.")]
    Host,
    #[error("Malformed Sentinel id in myid option.")]
    Id,
    #[error("Invalid epoch.")]
    Epoch,
    #[error("Same command renamed multiple times with rename-command.")]
    RenamedTwice,
    #[error("{0} script seems non existing or non executable.")]
    Script(&'static str),
    #[error("Please specify yes or no for the {0} option.")]
    YesOrNo(&'static str),
    #[error("{0}")]
    Value(&'static str),
}

/// An invalid directive, with its line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{mistake}")]
pub struct ConfError {
    pub line: usize,
    pub mistake: DirectiveError,
}

/// Parses the directives in a file's text.
///
/// # Errors
/// If a directive has unbalanced quotes.
pub fn directives(text: &[u8]) -> Result<Vec<Directive>, ConfError> {
    let mut found = Vec::new();
    for (index, line) in text.split(|byte| *byte == b'\n').enumerate() {
        let line_number = index + 1;
        match split(line) {
            Some(Ok(args)) => {
                found.push(Directive { line: line_number, source: Source::ConfigFile, args });
            }
            Some(Err(mistake)) => return Err(ConfError { line: line_number, mistake }),
            None => {}
        }
    }
    Ok(found)
}

/// The arguments of a line after `sentinel`; `None` for any other line. A trailing comment is
/// allowed, except after secrets, which may contain any character.
fn split(line: &[u8]) -> Option<Result<Vec<Vec<u8>>, DirectiveError>> {
    let mut bare = line.trim_ascii().split(u8::is_ascii_whitespace).filter(|arg| !arg.is_empty());
    if !bare.next()?.eq_ignore_ascii_case(b"sentinel") {
        return None;
    }
    let is_secret = bare.next().is_some_and(|name| {
        let name = name.to_ascii_lowercase();
        name.ends_with(b"-pass") || name.ends_with(b"-user")
    });
    let comment = if is_secret { None } else { tokens::find_comment(line) };
    let args = tokens::split(&line[..comment.unwrap_or(line.len())]);
    Some(args.map(|args| args.into_iter().skip(1).collect()).map_err(|_| DirectiveError::Quotes))
}

fn text(arg: &[u8]) -> String {
    String::from_utf8_lossy(arg).into_owned()
}

impl Machine {
    /// The ID that SENTINEL MYID returns.
    #[must_use]
    pub fn id(&self) -> String {
        self.cx.my_id.to_string()
    }

    /// The `loglevel` that SENTINEL CONFIG shows and sets.
    #[must_use]
    pub fn log_level(&self) -> LogLevel {
        self.cx.globals.log_level
    }

    /// Records the `loglevel` that the process started with.
    pub fn set_log_level(&mut self, level: LogLevel) {
        self.cx.globals.log_level = level;
    }

    /// The sentinel's options and state, as lines of a configuration file.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let globals = &self.cx.globals;
        let mut lines = vec![format!("sentinel myid {}", self.cx.my_id)];
        let default = Globals::default();
        for option in GlobalOption::in_file() {
            let value = (option.show)(globals);
            if value != (option.show)(&default) {
                lines.push(line(&[option.name.as_bytes(), &value]));
            }
        }
        let epoch = self.cx.saves.epoch_to_write(self.cx.epoch);
        lines.push(format!("sentinel current-epoch {epoch}"));
        self.groups.values().for_each(|group| append_group(group, &self.cx, &mut lines));
        lines
    }
}

/// Joins arguments into a line, quoted so that it parses back to the same arguments.
fn line(args: &[&[u8]]) -> String {
    let mut line = String::from("sentinel");
    for arg in args {
        line.push(' ');
        line.push_str(&text(&quote_if_needed(arg)));
    }
    line
}

/// Appends the lines that restore the group after a restart.
fn append_group(group: &Group, cx: &Context, lines: &mut Vec<String>) {
    let name = &*name_bytes(&group.name);
    let primary = group.address();
    let number = |number: u64| number.to_string().into_bytes();
    let quorum = number(group.quorum.into());
    let place =
        |address: &Address| (address.host.clone().into_bytes(), number(address.port.into()));
    let (host, port) = place(primary);
    lines.push(line(&[b"monitor", name, &host, &port, &quorum]));
    let default = Options::default();
    for option in OPTIONS {
        let value = (option.show)(&group.options);
        if value != (option.show)(&default) {
            lines.push(line(&[option.name.as_bytes(), name, &value]));
        }
    }
    for (command, called) in &group.options.renamed {
        lines.push(line(&[b"rename-command", name, command.as_bytes(), called]));
    }
    lines.push(line(&[b"config-epoch", name, &number(group.config_epoch.0)]));
    let leader_epoch = cx.saves.epoch_to_write(group.election.leader_epoch());
    lines.push(line(&[b"leader-epoch", name, &number(leader_epoch.0)]));
    if group.needs_shard_votes {
        lines.push(line(&[b"needs-words", name, b"yes"]));
    }
    for member in group.members.values() {
        let (host, port) = place(&member.address);
        let run_id = member.run_id.as_deref().unwrap_or_default().as_bytes();
        match member.kind {
            Kind::Sentinel => {
                lines.push(line(&[b"known-sentinel", name, &host, &port, run_id]));
            }
            _ if cx.names.is_same(&member.address, primary) => {}
            _ => lines.push(line(&[b"known-replica", name, &host, &port])),
        }
    }
}
