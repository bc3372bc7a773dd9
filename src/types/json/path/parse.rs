//! The parser of paths. Spaces may precede any token.
//!
//! ```text
//! segment  = ("." | "..") (name | "*") | ("." | "..")? "[" selector "]"
//! selector = "*" | string ("," string)* | int ("," int)* | int? ":" int? (":" int?)? | "?" or
//! or       = and ("||" and)*
//! and      = test ("&&" test)*
//! test     = "(" or ")" | operand (relation operand)?
//! operand  = ("@" | "$") segment* | string | decimal | "true" | "false" | "null"
//! ```

use super::filter::{Filter, Operand, Relation};
use super::{Segment, Selector};
use crate::types::json::string::escape;
use crate::types::json::{JsonError, Number};

/// The most levels of filters and parentheses.
const NESTING_MAX: usize = 32;

/// Longer tokens come first.
const RELATIONS: [(&str, Relation); 7] = [
    ("==", Relation::Equal),
    ("!=", Relation::NotEqual),
    ("<=", Relation::AtMost),
    (">=", Relation::AtLeast),
    ("=~", Relation::Matches),
    ("<", Relation::Less),
    (">", Relation::Greater),
];

/// The segments of a path other than the root.
pub(super) fn segments(text: &[u8], is_jsonpath: bool) -> Result<Vec<Segment>, JsonError> {
    std::str::from_utf8(text).map_err(|error| JsonError::Path(error.valid_up_to()))?;
    let mut parser = Parser { text, at: usize::from(is_jsonpath), nesting: 0 };
    let mut segments = Vec::new();
    if !is_jsonpath && !text.starts_with(b".") {
        segments.push(Segment { is_recursive: false, selector: parser.after_dot()? });
    }
    parser.segments(&mut segments)?;
    if parser.peek().is_some() { Err(parser.error()) } else { Ok(segments) }
}

struct Parser<'a> {
    text: &'a [u8],
    at: usize,
    nesting: usize,
}

impl<'a> Parser<'a> {
    fn error(&self) -> JsonError {
        JsonError::Path(self.at)
    }

    /// Takes the bytes that satisfy `is_part`, which may be none.
    fn run(&mut self, is_part: impl Fn(u8) -> bool) -> &'a [u8] {
        let rest = &self.text[self.at..];
        let len = rest.iter().take_while(|byte| is_part(**byte)).count();
        self.at += len;
        &rest[..len]
    }

    fn peek(&mut self) -> Option<u8> {
        self.run(|byte| byte == b' ');
        self.text.get(self.at).copied()
    }

    fn takes(&mut self, token: &str) -> bool {
        self.peek();
        let next = self.text.get(self.at..self.at + token.len());
        let is_next = next.is_some_and(|next| next.eq_ignore_ascii_case(token.as_bytes()));
        self.at += if is_next { token.len() } else { 0 };
        is_next
    }

    fn expect(&mut self, token: &str) -> Result<(), JsonError> {
        if self.takes(token) { Ok(()) } else { Err(self.error()) }
    }

    /// One or more items with `separator` between them.
    fn list<T>(
        &mut self,
        separator: &str,
        item: impl Fn(&mut Self) -> Result<T, JsonError>,
    ) -> Result<Vec<T>, JsonError> {
        let mut items = vec![item(self)?];
        while self.takes(separator) {
            items.push(item(self)?);
        }
        Ok(items)
    }

    fn segments(&mut self, segments: &mut Vec<Segment>) -> Result<(), JsonError> {
        loop {
            let is_recursive = self.takes("..");
            if !is_recursive && !self.takes(".") && self.peek() != Some(b'[') {
                return Ok(());
            }
            segments.push(Segment { is_recursive, selector: self.after_dot()? });
        }
    }

    fn after_dot(&mut self) -> Result<Selector, JsonError> {
        if self.takes("*") {
            return Ok(Selector::All);
        }
        if self.takes("[") {
            let selector = self.in_brackets()?;
            return self.expect("]").map(|()| selector);
        }
        match self.run(|byte| byte.is_ascii_alphanumeric() || b"-_`~+#%$^/:".contains(&byte)) {
            [] => Err(self.error()),
            name => Ok(Selector::Names(vec![name.to_vec()])),
        }
    }

    fn in_brackets(&mut self) -> Result<Selector, JsonError> {
        if self.takes("*") {
            return Ok(Selector::All);
        }
        if self.takes("?") {
            return Ok(Selector::Filter(Box::new(self.filter()?)));
        }
        if matches!(self.peek(), Some(b'"' | b'\'')) {
            return self.list(",", Parser::string).map(Selector::Names);
        }
        let first = self.at;
        let start = self.optional_int()?;
        if !self.takes(":") {
            self.at = first;
            return self.list(",", Parser::int).map(Selector::Indexes);
        }
        let stop = self.optional_int()?;
        let step = if self.takes(":") { self.optional_int()? } else { None };
        let step = usize::try_from(step.unwrap_or(1)).ok().filter(|step| *step > 0);
        Ok(Selector::Slice { start, stop, step: step.ok_or(self.error())? })
    }

    /// The content of a quoted string, escaped as in minimal text.
    fn string(&mut self) -> Result<Vec<u8>, JsonError> {
        let quote = self.peek().filter(|it| matches!(it, b'"' | b'\'')).ok_or(self.error())?;
        self.at += 1;
        let mut content = Vec::new();
        loop {
            escape(self.run(|byte| byte != quote && byte != b'\\'), &mut content);
            match self.text[self.at..] {
                [b'\\', byte @ (b'\\' | b'"' | b'\''), ..] => escape(&[byte], &mut content),
                [] | [b'\\', ..] => return Err(self.error()),
                _ => break,
            }
            self.at += 2;
        }
        self.at += 1;
        Ok(content)
    }

    fn optional_int(&mut self) -> Result<Option<i64>, JsonError> {
        matches!(self.peek(), Some(b'-' | b'0'..=b'9')).then(|| self.int()).transpose()
    }

    fn int(&mut self) -> Result<i64, JsonError> {
        match self.decimal()? {
            Number::Int(value) => Ok(value),
            _ => Err(self.error()),
        }
    }

    fn decimal(&mut self) -> Result<Number, JsonError> {
        self.peek();
        let text = self.run(|byte| matches!(byte, b'-' | b'.' | b'0'..=b'9'));
        match text.strip_prefix(b"-").unwrap_or(text) {
            [b'0', b'0'..=b'9', ..] | [b'.', ..] | [.., b'.'] => None,
            _ => Number::parse(text),
        }
        .ok_or(self.error())
    }

    fn filter(&mut self) -> Result<Filter, JsonError> {
        self.nesting += 1;
        if self.nesting > NESTING_MAX {
            return Err(JsonError::PathTooLarge);
        }
        let alternatives = self.list("||", |parser| parser.list("&&", Parser::test))?;
        self.nesting -= 1;
        Ok(Filter::AnyOf(alternatives))
    }

    fn test(&mut self) -> Result<Filter, JsonError> {
        if self.takes("(") {
            let filter = self.filter()?;
            return self.expect(")").map(|()| filter);
        }
        let left = self.operand()?;
        Ok(match RELATIONS.into_iter().find(|(token, _)| self.takes(token)) {
            Some((_, relation)) => Filter::Compare(left, relation, self.operand()?),
            None => Filter::Exists(left),
        })
    }

    fn operand(&mut self) -> Result<Operand, JsonError> {
        if let Some(keyword) = ["true", "false", "null"].into_iter().find(|it| self.takes(it)) {
            return Ok(Operand::Literal(keyword.into()));
        }
        Ok(match self.peek() {
            Some(first @ (b'@' | b'$')) => {
                self.at += 1;
                let mut segments = Vec::new();
                self.segments(&mut segments)?;
                Operand::Path { is_from_root: first == b'$', segments }
            }
            Some(b'"' | b'\'') => Operand::Literal([b"\"", &self.string()?[..], b"\""].concat()),
            _ => {
                let mut text = Vec::new();
                self.decimal()?.write(&mut text);
                Operand::Literal(text)
            }
        })
    }
}
