//! Reading JSON.

use std::borrow::Cow;

use super::{ARRAY_MARK, number, setting};
use crate::script::lua::{Builder, Frame, Outcome, Pushed, Raise, SETTINGS};

pub(super) fn decode(frame: &mut Frame<'_>) -> Outcome {
    if frame.top() != 1 {
        return Err(Raise::argument(1, "expected 1 argument"));
    }
    let ([text], mut frame) = frame.split_texts()?;
    if text.len() >= 2 && (text[0] == 0 || text[1] == 0) {
        return Err(Raise::here("JSON parser does not support UTF-16 or UTF-32"));
    }
    let settings = frame.settings().get();
    let mut parser = Parser { text, at: 0, depth: 0, settings };
    let token = parser.next();
    parser.value(&mut frame, token)?;
    match parser.next() {
        (_, Token::End) => Ok(1),
        token => Err(unexpected("the end", &token)),
    }
}

enum Token<'a> {
    ObjectBegin,
    ObjectEnd,
    ArrayBegin,
    ArrayEnd,
    Colon,
    Comma,
    String(Cow<'a, [u8]>),
    Number(f64),
    Boolean(bool),
    Null,
    End,
    Error(&'static str),
}

/// A token and where it begins.
type Placed<'a> = (usize, Token<'a>);

/// The JSON parser. Like a C string, its input ends at the first NUL.
struct Parser<'a> {
    text: &'a [u8],
    at: usize,
    depth: i32,
    settings: [i32; SETTINGS],
}

fn unexpected(expected: &str, (at, token): &Placed<'_>) -> Raise {
    let found = match token {
        Token::ObjectBegin => "T_OBJ_BEGIN",
        Token::ObjectEnd => "T_OBJ_END",
        Token::ArrayBegin => "T_ARR_BEGIN",
        Token::ArrayEnd => "T_ARR_END",
        Token::Colon => "T_COLON",
        Token::Comma => "T_COMMA",
        Token::String(_) => "T_STRING",
        Token::Number(_) => "T_NUMBER",
        Token::Boolean(_) => "T_BOOLEAN",
        Token::Null => "T_NULL",
        Token::End => "T_END",
        Token::Error(what) => what,
    };
    Raise::here(format!("Expected {expected} but found {found} at character {}", at + 1))
}

impl<'a> Parser<'a> {
    /// The byte `ahead` positions after the next one, or zero past the end.
    fn peek(&self, ahead: usize) -> u8 {
        self.text.get(self.at + ahead).copied().unwrap_or(0)
    }

    fn next(&mut self) -> Placed<'a> {
        while matches!(self.peek(0), b' ' | b'\t' | b'\n' | b'\r') {
            self.at += 1;
        }
        let start = self.at;
        let token = match self.peek(0) {
            0 => return (start, Token::End),
            b'{' => Token::ObjectBegin,
            b'}' => Token::ObjectEnd,
            b'[' => Token::ArrayBegin,
            b']' => Token::ArrayEnd,
            b':' => Token::Colon,
            b',' => Token::Comma,
            b'"' => return self.string(start),
            b'-' | b'0'..=b'9' => return self.number(start),
            _ => return self.word(start),
        };
        self.at += 1;
        (start, token)
    }

    fn word(&mut self, start: usize) -> Placed<'a> {
        let rest = &self.text[start..];
        for (word, token) in [
            ("true", Token::Boolean(true)),
            ("false", Token::Boolean(false)),
            ("null", Token::Null),
        ] {
            if rest.starts_with(word.as_bytes()) {
                self.at += word.len();
                return (start, token);
            }
        }
        match self.settings[setting::DECODE_INVALID] != 0 && self.is_invalid_number() {
            true => self.number(start),
            false => (start, Token::Error("invalid token")),
        }
    }

    /// Whether a number starts in a way that JSON forbids: with a plus sign, leading zeros, a
    /// hexadecimal prefix, infinity or NaN.
    fn is_invalid_number(&self) -> bool {
        let rest = &self.text[self.at..];
        let rest = rest.strip_prefix(b"-").unwrap_or(rest);
        let begins =
            |word: &[u8]| rest.get(..3).is_some_and(|start| start.eq_ignore_ascii_case(word));
        match rest {
            [b'0', next, ..] => matches!(next, b'x' | b'X' | b'0'..=b'9'),
            _ => self.peek(0) == b'+' || begins(b"inf") || begins(b"nan"),
        }
    }

    fn number(&mut self, start: usize) -> Placed<'a> {
        let is_refused = self.settings[setting::DECODE_INVALID] == 0 && self.is_invalid_number();
        match number::read(&self.text[start..]).filter(|_| !is_refused) {
            Some((value, len)) => {
                self.at += len;
                (start, Token::Number(value))
            }
            None => (start, Token::Error("invalid number")),
        }
    }

    fn string(&mut self, start: usize) -> Placed<'a> {
        self.at += 1;
        let rest = &self.text[self.at..];
        let plain = rest.iter().take_while(|byte| !matches!(byte, b'"' | b'\\' | 0)).count();
        self.at += plain;
        if self.peek(0) == b'"' {
            self.at += 1;
            return (start, Token::String(Cow::Borrowed(&rest[..plain])));
        }
        self.escaped_string(start, rest[..plain].to_vec())
    }

    /// Reads the rest of a string that starts with `text`.
    fn escaped_string(&mut self, start: usize, mut text: Vec<u8>) -> Placed<'a> {
        loop {
            let byte = self.peek(0);
            match byte {
                b'"' => break,
                0 => return (self.at, Token::Error("unexpected end of string")),
                b'\\' if self.peek(1) == b'u' => match self.unicode(&mut text) {
                    Some(len) => self.at += len,
                    None => return (self.at, Token::Error("invalid unicode escape code")),
                },
                b'\\' => {
                    text.push(match self.peek(1) {
                        byte @ (b'"' | b'\\' | b'/') => byte,
                        b'b' => 0x08,
                        b't' => b'\t',
                        b'n' => b'\n',
                        b'f' => 0x0c,
                        b'r' => b'\r',
                        _ => return (self.at, Token::Error("invalid escape code")),
                    });
                    self.at += 2;
                }
                _ => {
                    text.push(byte);
                    self.at += 1;
                }
            }
        }
        self.at += 1;
        (start, Token::String(Cow::Owned(text)))
    }

    /// Appends the character of a `\uXXXX` escape or surrogate pair as UTF-8, and returns the
    /// length of the escape.
    fn unicode(&self, text: &mut Vec<u8>) -> Option<usize> {
        let half = |at: usize| {
            let digits = self.text.get(self.at + at..self.at + at + 4)?;
            let mut digits = digits.iter().map(|&digit| char::from(digit).to_digit(16));
            digits.try_fold(0, |sum, digit| Some(sum << 4 | digit?))
        };
        let first = half(2)?;
        let (code, len) = match first {
            0xd800..0xdc00 => {
                let is_escape = self.peek(6) == b'\\' && self.peek(7) == b'u';
                let second = half(8).filter(|half| is_escape && (0xdc00..0xe000).contains(half))?;
                (0x1_0000 + ((first & 0x3ff) << 10 | second & 0x3ff), 12)
            }
            _ => (first, 6),
        };
        let mut utf8 = [0; 4];
        text.extend_from_slice(char::from_u32(code)?.encode_utf8(&mut utf8).as_bytes());
        Some(len)
    }

    /// Pushes the value that begins with a token.
    ///
    /// This function, `object` and `array` recurse. They leave all other work to functions that do
    /// not, so that 1,000 levels fit the thread's stack in unoptimized builds, too.
    fn value(&mut self, frame: &mut Builder<'_, '_>, token: Placed<'a>) -> Pushed {
        match &token.1 {
            Token::String(text) => frame.push_bytes(text),
            Token::Number(value) => frame.push_number(*value),
            Token::Boolean(value) => frame.push_bool(*value),
            Token::Null => frame.push_null(),
            Token::ObjectBegin => self.object(frame),
            Token::ArrayBegin => self.array(frame),
            _ => Err(unexpected("value", &token)),
        }
    }

    /// Pushes the table for an object or array.
    fn descend(&mut self, frame: &Frame<'_>) -> Pushed {
        self.depth += 1;
        let fits = self.depth <= self.settings[setting::DECODE_DEPTH];
        if fits && frame.reserve(4) && !frame.is_deep() {
            return frame.push_table(0, 0);
        }
        Err(Raise::here(format!(
            "Found too many nested data structures ({}) at character {}",
            self.depth, self.at
        )))
    }

    fn object(&mut self, frame: &mut Builder<'_, '_>) -> Pushed {
        self.descend(frame)?;
        let table = frame.top();
        let mut is_first = true;
        while let Some(token) = self.next_field(frame, std::mem::take(&mut is_first))? {
            self.value(frame, token).and_then(|()| frame.set(table))?;
        }
        self.depth -= 1;
        Ok(())
    }

    /// Pushes the next key of an object, and returns the first token of its value.
    fn next_field(
        &mut self,
        frame: &Frame<'_>,
        is_first: bool,
    ) -> Result<Option<Placed<'a>>, Raise> {
        let token = match self.next() {
            (_, Token::ObjectEnd) => return Ok(None),
            token if is_first => token,
            (_, Token::Comma) => self.next(),
            token => return Err(unexpected("comma or object end", &token)),
        };
        let Token::String(key) = &token.1 else {
            return Err(unexpected("object key string", &token));
        };
        frame.push_bytes(key)?;
        match self.next() {
            (_, Token::Colon) => Ok(Some(self.next())),
            token => Err(unexpected("colon", &token)),
        }
    }

    fn array(&mut self, frame: &mut Builder<'_, '_>) -> Pushed {
        self.descend(frame)?;
        let table = frame.top();
        let mut len = 0;
        if self.settings[setting::MARK_ARRAYS] != 0 {
            frame.mark(table, ARRAY_MARK)?;
        }
        while let Some(token) = self.next_element(len == 0)? {
            len += 1;
            self.value(frame, token).and_then(|()| frame.set_element(table, len))?;
        }
        self.depth -= 1;
        Ok(())
    }

    /// The first token of the next element of an array.
    #[inline]
    fn next_element(&mut self, is_first: bool) -> Result<Option<Placed<'a>>, Raise> {
        match self.next() {
            (_, Token::ArrayEnd) => Ok(None),
            token if is_first => Ok(Some(token)),
            (_, Token::Comma) => Ok(Some(self.next())),
            token => Err(unexpected("comma or array end", &token)),
        }
    }
}
