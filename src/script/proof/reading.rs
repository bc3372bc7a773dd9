//! The analysis of scripts that visibly only read.

use super::CommandKeys;
use super::lexer::{Lexer, Token};

/// Whether the script uses `redis.call` and `redis.pcall` only with the literal name of a command
/// that does not write. They may be arguments, as in `pcall(redis.call, 'GET', key)`.
pub(super) fn only_reads(body: &[u8], commands: &dyn CommandKeys) -> bool {
    use Token::{Name, Symbol};
    let mut tokens = Lexer::new(body);
    let mut previous = Token::End;
    while let Some(token) = tokens.next() {
        let is_harmless = match (previous, token) {
            (Symbol("."), Name(b"call" | b"pcall")) => {
                let mut rest = tokens.clone();
                match [(); 3].map(|()| rest.next().unwrap_or(Token::End)) {
                    [Symbol("(" | ","), Token::String(Some(name)), Symbol("," | ")")] => {
                        !commands.is_write(name)
                    }
                    _ => false,
                }
            }
            // Generated code, the global table, an alias or an index could hide a call.
            (_, Name(b"load" | b"loadstring" | b"_G" | b"getfenv")) => false,
            (Name(b"redis" | b"server"), next) => next == Symbol("."),
            _ => true,
        };
        if !is_harmless {
            return false;
        }
        previous = token;
    }
    true
}
