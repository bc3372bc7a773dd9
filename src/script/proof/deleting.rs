//! The analysis of *deleting scripts*: those that only list keys and remove data.
//!
//! The analysis looks only at tokens, and a script can evade it, for example by computing the name
//! `call`. So the gateway checks each command again when the script calls it.

use std::collections::BTreeMap;

use super::CommandKeys;
use super::lexer::{Lexer, Token};

/// What a command of deleting scripts does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cleanup {
    /// SCAN or KEYS.
    Listing,
    /// DEL or UNLINK, which remove keys.
    Deletion,
    /// SREM, ZREM or HDEL, which remove members of one key.
    Removal,
}

/// The facts about a deleting script.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Deleting {
    /// The sorted call sites that need no reply, each as its line and its command's name.
    discarding: Box<[(u32, Box<[u8]>)]>,
    has_removal: bool,
}

/// A call in the source.
struct Site {
    cleanup: Cleanup,
    /// The call is a statement, and no other call of its command is on its line.
    is_discarded: bool,
    /// It is a `call`, whose error ends the script unless the script catches it.
    raises: bool,
}

impl Deleting {
    /// `None` unless the script has at least one `.call` or `.pcall`, and the first argument of
    /// each is a literal that names a command of deleting scripts.
    pub(super) fn of(body: &[u8], commands: &dyn CommandKeys) -> Option<Deleting> {
        let mut tokens = Lexer::new(body);
        let mut lines = Lines { body, offset: 0, line: 1 };
        let mut sites = BTreeMap::new();
        // The last one is the token before the current one.
        let mut before = [Token::End; 3];
        let mut open_tables = 0_usize;
        let mut catches_errors = false;
        while let Some(token) = tokens.next() {
            match (before[2], token) {
                (Token::Symbol("."), Token::Name(function @ (b"call" | b"pcall"))) => {
                    let (name, line) = read_call(tokens.clone(), &mut lines)?;
                    let site = Site {
                        cleanup: commands.cleanup_by(name)?,
                        is_discarded: matches!(before[1], Token::Name(_))
                            && precedes_statement(before[0], open_tables > 0)
                            && !sites.contains_key(&(line, name)),
                        raises: function == b"call",
                    };
                    sites.insert((line, name), site);
                }
                (_, Token::String(Some(b"call" | b"pcall"))) => return None,
                (_, Token::Name(b"pcall" | b"xpcall" | b"coroutine")) => catches_errors = true,
                (_, Token::Symbol("{")) => open_tables += 1,
                (_, Token::Symbol("}")) => open_tables = open_tables.saturating_sub(1),
                _ => {}
            }
            before = [before[1], before[2], token];
        }
        let has_lines = Lines::can_count(body);
        let needs_no_reply = |site: &Site| match site.cleanup {
            Cleanup::Listing => false,
            Cleanup::Deletion => site.is_discarded,
            // Only this kind has an error that a script may catch: WRONGTYPE.
            Cleanup::Removal => site.is_discarded && site.raises && !catches_errors,
        };
        let discarding = sites.iter().filter(|(_, site)| has_lines && needs_no_reply(site));
        (!sites.is_empty()).then(|| Deleting {
            discarding: discarding.map(|(&(line, name), _)| (line, name.into())).collect(),
            has_removal: sites.values().any(|site| site.cleanup == Cleanup::Removal),
        })
    }

    /// The number of the call site on this line, if the script does not need its reply.
    #[must_use]
    pub fn discarding_site(&self, line: u32, command: &[u8]) -> Option<usize> {
        self.discarding.binary_search_by(|it| (it.0, &it.1[..]).cmp(&(line, command))).ok()
    }

    /// Whether the script names a [`Cleanup::Removal`].
    #[must_use]
    pub fn has_removal(&self) -> bool {
        self.has_removal
    }
}

/// Reads the start of an argument list. Returns its first argument if that is a literal, and the
/// line of the parenthesis, which Lua takes for the line of the call.
fn read_call<'a>(mut tokens: Lexer<'a>, lines: &mut Lines<'_>) -> Option<(&'a [u8], u32)> {
    let opening = tokens.next()?;
    let line = lines.advance(tokens.bytes_left());
    match [opening, tokens.next()?, tokens.next()?] {
        [Token::Symbol("("), Token::String(name), Token::Symbol("," | ")")] => Some((name?, line)),
        _ => None,
    }
}

/// Whether a name behind this token begins a statement. Two operands in a row cannot belong to one
/// expression.
fn precedes_statement(token: Token<'_>, is_in_table: bool) -> bool {
    match token {
        Token::End | Token::Name(_) | Token::String(_) | Token::Number(_) => true,
        Token::Symbol("do" | "then" | "else" | "end" | "repeat") => true,
        Token::Symbol(")" | "]" | "}" | "nil" | "true" | "false" | "...") => true,
        Token::Symbol(";") => !is_in_table,
        Token::Symbol(_) | Token::Invalid => false,
    }
}

/// A counter of the lines up to ascending positions.
struct Lines<'a> {
    body: &'a [u8],
    offset: usize,
    line: u32,
}

impl Lines<'_> {
    /// Whether each line ends with a line feed. Lua also counts a lone carriage return.
    fn can_count(body: &[u8]) -> bool {
        body.windows(2).all(|pair| pair[0] != b'\r' || pair[1] == b'\n')
    }

    fn advance(&mut self, bytes_left: usize) -> u32 {
        let end = self.body.len() - bytes_left;
        let passed = &self.body[std::mem::replace(&mut self.offset, end)..end];
        self.line += passed.iter().map(|&byte| u32::from(byte == b'\n')).sum::<u32>();
        self.line
    }
}
