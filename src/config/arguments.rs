//! The command line of a server: `[file] [--directive value …] …`, as redis-server takes it.

use super::Setting;
use super::file::{Origin, Part};
use crate::base::tokens;

/// The parsed command line of a server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Arguments {
    /// The configuration file.
    pub file: Option<Vec<u8>>,
    /// More settings come from the standard input.
    pub stdin: bool,
    /// `--sentinel` was given, alone or with a sentinel directive.
    pub sentinel: bool,
    /// Directives that override the file's, one per line.
    overrides: Vec<u8>,
    /// The positions of secrets: the argument's index, and the offset in it where the secret
    /// starts.
    pub secrets: Vec<(usize, usize)>,
}

impl Arguments {
    /// Parses the arguments after the program's name.
    ///
    /// A first argument that does not begin with `-` is the configuration file; `-` as the first or
    /// last argument is the standard input. `--name` begins a directive, whose values extend to the
    /// next `--`. The argument right after `--name` is always a value, so that a password may begin
    /// with dashes. The exceptions are `--save` and `--sentinel`, which need no value.
    /// `--name=value` is the same as `--name value`.
    #[must_use]
    pub fn parse<A: AsRef<[u8]>>(arguments: &[A]) -> Arguments {
        let mut rest: Vec<&[u8]> = arguments.iter().map(AsRef::as_ref).collect();
        let count = rest.len();
        let mut sorted = Arguments::default();
        if rest.first() == Some(&b"--sentinel".as_slice()) {
            sorted.sentinel = true; // the file may follow
            rest.remove(0);
        }
        match rest.first().copied() {
            Some(first) if !first.starts_with(b"-") => sorted.file = Some(rest.remove(0).to_vec()),
            Some(b"-") => {
                sorted.stdin = true;
                rest.remove(0);
            }
            _ => {}
        }
        let first = count - rest.len();
        if rest.last() == Some(&b"-".as_slice()) {
            sorted.stdin = true;
            rest.pop();
        }
        let mut needs_value = false;
        let mut is_secret = false;
        let mut is_sentinel = false;
        for (index, whole) in rest.into_iter().enumerate() {
            let (name, value) = match whole.strip_prefix(b"--") {
                Some(directive) if !needs_value => split_at_equals(directive),
                _ => (None, Some(whole)),
            };
            if let Some(name) = name {
                sorted.overrides.push(b'\n');
                sorted.overrides.extend_from_slice(name);
                let is_bare = !name.is_empty() && !name.iter().any(u8::is_ascii_whitespace);
                let end = name.iter().position(u8::is_ascii_whitespace).unwrap_or(name.len());
                is_sentinel = name[..end].eq_ignore_ascii_case(b"sentinel");
                sorted.sentinel |= is_sentinel;
                needs_value = is_bare && !is_sentinel && !name.eq_ignore_ascii_case(b"save");
                is_secret = Setting::find(&name[..end]).is_some_and(Setting::is_secret)
                    || (is_sentinel && name.split(u8::is_ascii_whitespace).any(is_password));
                if is_secret && end < name.len() {
                    sorted.secrets.push((first + index, b"-- ".len() + end));
                }
            }
            if let Some(arg) = value {
                sorted.overrides.push(b' ');
                // Quote a sentinel's arguments only if needed: it recognizes a password line only
                // if the directive, such as `auth-pass`, is unquoted.
                let quote = if is_sentinel { tokens::quote_if_needed } else { tokens::quote };
                sorted.overrides.extend(quote(arg));
                if is_secret {
                    sorted.secrets.push((first + index, whole.len() - arg.len()));
                }
                is_secret |= is_sentinel && is_password(arg);
                needs_value = false;
            }
        }
        sorted
    }

    /// The directives given on the command line; they are read after the file and the standard
    /// input.
    #[must_use]
    pub fn overrides(&self) -> Part {
        Part { origin: Origin::CommandLine, text: self.overrides.clone() }
    }
}

/// Splits `name=value`. In `name a=b`, the equals sign is part of the value.
fn split_at_equals(directive: &[u8]) -> (Option<&[u8]>, Option<&[u8]>) {
    match directive.iter().position(|byte| *byte == b'=' || byte.is_ascii_whitespace()) {
        Some(at) if directive[at] == b'=' => (Some(&directive[..at]), Some(&directive[at + 1..])),
        _ => (Some(directive), None),
    }
}

/// Whether a sentinel directive sets a password.
fn is_password(directive: &[u8]) -> bool {
    directive.to_ascii_lowercase().ends_with(b"-pass")
}
