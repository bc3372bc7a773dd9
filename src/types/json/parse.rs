//! The validation of untrusted text, and its conversion to minimal text.
//!
//! Most input is minimal already, or nearly so. The parser therefore copies nothing until it has to
//! replace a part.

use std::borrow::Cow;

use indexmap::IndexMap;
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64;

use super::scan::plain_end;
use super::string::{escape, read_escape};
use super::{DEPTH_MAX, JsonError, JsonRef, JsonType, Number, STORED_DEPTH_MAX, Width, cbor};

/// A value as minimal text.
#[derive(Clone, Debug)]
pub struct Json<'a> {
    text: Cow<'a, [u8]>,
    /// At least the number of levels of arrays and objects.
    depth: usize,
    has_rounded_number: bool,
}

impl<'a> Json<'a> {
    /// Parses a client's value.
    ///
    /// # Errors
    /// If it is not JSON in UTF-8, or is nested too deeply.
    pub fn parse(text: &'a [u8]) -> Result<Json<'a>, JsonError> {
        std::str::from_utf8(text).map_err(|error| JsonError::Syntax(error.valid_up_to()))?;
        Parser::run(text, false)
    }

    /// Parses a value that a server has stored. Its numbers keep their text, and its strings need
    /// not be UTF-8, because Valkey allows both.
    ///
    /// # Errors
    /// If it is not JSON, or is nested too deeply.
    pub fn parse_stored(text: Vec<u8>) -> Result<Json<'static>, JsonError> {
        let Json { text: minimal, depth, .. } = Parser::run(&text, true)?;
        let text = match minimal {
            Cow::Owned(minimal) => minimal,
            Cow::Borrowed(_) => text,
        };
        Ok(Json { text: Cow::Owned(text), depth, has_rounded_number: false })
    }

    /// Decodes a value in the CBOR of Redis 8.8.
    #[must_use]
    pub fn from_cbor(bytes: &[u8]) -> Option<Json<'static>> {
        Json::parse_stored(cbor::to_text(bytes)?).ok()
    }

    #[must_use]
    pub fn text(&self) -> &[u8] {
        &self.text
    }

    #[must_use]
    pub fn value(&self) -> JsonRef<'_> {
        JsonRef::Text(&self.text)
    }

    #[must_use]
    pub fn depth(&self) -> usize {
        self.depth
    }

    /// Whether a number had more digits than a float keeps.
    #[must_use]
    pub fn has_rounded_number(&self) -> bool {
        self.has_rounded_number
    }

    /// Rounds each array that consists of floats to `width`.
    ///
    /// # Errors
    /// If a float is too large for that width.
    pub fn narrowed(self, width: Width) -> Result<Json<'a>, JsonError> {
        let mut text = Vec::with_capacity(self.text.len());
        write_narrowed(self.value(), width, &mut text)?;
        Ok(Json { text: Cow::Owned(text), ..self })
    }
}

fn write_narrowed(value: JsonRef<'_>, width: Width, out: &mut Vec<u8>) -> Result<(), JsonError> {
    let has_floats = value.kind() == JsonType::Array
        && value.children().all(|it| it.1.kind() == JsonType::Float);
    let mut result = Ok(());
    value.write_with(value.children(), out, |child, out| {
        result = result.and_then(|()| match child.number().filter(|_| has_floats) {
            Some(number) => {
                width.shorten(number.as_f64()).ok_or(JsonError::OutOfRange)?.write(out);
                Ok(())
            }
            None => write_narrowed(child, width, out),
        });
    });
    result
}

/// Writes a value in which a repeated name keeps its first position and its last value.
fn write_without_repeats(value: JsonRef<'_>, out: &mut Vec<u8>) {
    if value.kind() == JsonType::Object {
        let members: IndexMap<_, _> = value.children().collect();
        value.write_with(members.into_iter(), out, write_without_repeats);
    } else {
        value.write_with(value.children(), out, write_without_repeats);
    }
}

/// Whether `number` cannot have all digits of its text. `mantissa` is that text without an
/// exponent.
fn is_rounded(mantissa: &[u8], number: Number) -> bool {
    const FLOAT_DIGITS: usize = 17;
    let digits = || mantissa.iter().skip_while(|byte| !matches!(byte, b'1'..=b'9'));
    mantissa.len() > FLOAT_DIGITS
        && matches!(number, Number::Float(_))
        && digits().filter(|byte| byte.is_ascii_digit()).count() > FLOAT_DIGITS
}

/// The hashes of an object's names.
#[derive(Default)]
struct Names {
    hashes: SmallVec<u64, { Names::FEW }>,
    /// One bit for each hash. It spares most searches.
    filter: u128,
    has_repeat: bool,
}

impl Names {
    /// Up to this many names are compared as they arrive. More are sorted at the end.
    const FEW: usize = 32;

    #[inline]
    fn add(&mut self, name: &[u8]) {
        let hash = xxh3_64(name);
        let bit = 1 << (hash % 128);
        if self.filter & bit != 0 && self.hashes.len() < Names::FEW {
            self.has_repeat |= self.hashes.contains(&hash);
        }
        self.filter |= bit;
        self.hashes.push(hash);
    }

    fn may_repeat(&mut self) -> bool {
        if self.hashes.len() <= Names::FEW {
            return self.has_repeat;
        }
        self.hashes.sort_unstable();
        self.hashes.array_windows().any(|[one, next]| one == next)
    }
}

struct Parser<'a> {
    input: &'a [u8],
    at: usize,
    /// The minimal text of `input[..copied]`.
    out: Vec<u8>,
    copied: usize,
    is_stored: bool,
    depth: usize,
    has_rounded_number: bool,
    may_repeat_names: bool,
}

impl<'a> Parser<'a> {
    fn run(input: &'a [u8], is_stored: bool) -> Result<Json<'a>, JsonError> {
        let mut parser = Parser {
            input,
            at: 0,
            out: Vec::new(),
            copied: 0,
            is_stored,
            depth: 0,
            has_rounded_number: false,
            may_repeat_names: false,
        };
        parser.value(0)?;
        parser.peek();
        if parser.at < input.len() {
            return Err(parser.error());
        }
        let mut text = Cow::Borrowed(input);
        if parser.copied > 0 {
            parser.replace(parser.at);
            text = Cow::Owned(parser.out);
        }
        if parser.may_repeat_names {
            let mut unique = Vec::with_capacity(text.len());
            write_without_repeats(JsonRef::Text(&text), &mut unique);
            text = Cow::Owned(unique);
        }
        Ok(Json { text, depth: parser.depth, has_rounded_number: parser.has_rounded_number })
    }

    fn error(&self) -> JsonError {
        JsonError::Syntax(self.at)
    }

    /// Drops the input from `start` to the current position. Returns the output, to which the
    /// caller may append a replacement.
    fn replace(&mut self, start: usize) -> &mut Vec<u8> {
        if self.copied == 0 {
            self.out.reserve(self.input.len());
        }
        self.out.extend_from_slice(&self.input[self.copied..start]);
        self.copied = self.at;
        &mut self.out
    }

    #[inline]
    fn byte(&self) -> u8 {
        self.input.get(self.at).copied().unwrap_or(0)
    }

    /// Skips spaces. Returns the next byte, or zero at the end.
    #[inline]
    fn peek(&mut self) -> u8 {
        let start = self.at;
        if self.byte() <= b' ' {
            while matches!(self.byte(), b' ' | b'\n' | b'\r' | b'\t') {
                self.at += 1;
            }
            if self.at > start {
                self.replace(start);
            }
        }
        self.byte()
    }

    #[inline]
    fn takes(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == byte;
        self.at += usize::from(is_next);
        is_next
    }

    #[inline]
    fn expect(&mut self, byte: u8) -> Result<(), JsonError> {
        if self.takes(byte) { Ok(()) } else { Err(self.error()) }
    }

    #[inline(always)]
    fn value(&mut self, depth: usize) -> Result<(), JsonError> {
        match self.peek() {
            b'"' => self.string(),
            b'[' => self.array(depth + 1),
            b'{' => self.object(depth + 1),
            b't' => self.keyword(b"true"),
            b'f' => self.keyword(b"false"),
            b'n' => self.keyword(b"null"),
            _ => self.number(),
        }
    }

    #[inline]
    fn keyword<const LEN: usize>(&mut self, keyword: &[u8; LEN]) -> Result<(), JsonError> {
        if self.input[self.at..].first_chunk() != Some(keyword) {
            return Err(self.error());
        }
        self.at += LEN;
        Ok(())
    }

    fn open(&mut self, depth: usize) -> Result<(), JsonError> {
        self.at += 1;
        self.depth = self.depth.max(depth);
        let depth_max = if self.is_stored { STORED_DEPTH_MAX } else { DEPTH_MAX };
        if depth > depth_max { Err(JsonError::TooDeep) } else { Ok(()) }
    }

    fn array(&mut self, depth: usize) -> Result<(), JsonError> {
        self.open(depth)?;
        let mut has_more = self.peek() != b']';
        while has_more {
            self.value(depth)?;
            has_more = self.takes(b',');
        }
        self.expect(b']')
    }

    fn object(&mut self, depth: usize) -> Result<(), JsonError> {
        self.open(depth)?;
        let mut names = Names::default();
        let mut has_more = self.peek() != b'}';
        while has_more {
            names.add(self.name()?);
            self.expect(b':')?;
            self.value(depth)?;
            has_more = self.takes(b',');
        }
        self.may_repeat_names |= names.may_repeat();
        self.expect(b'}')
    }

    /// Parses a member's name, and returns its minimal text.
    #[inline]
    fn name(&mut self) -> Result<&[u8], JsonError> {
        if self.peek() != b'"' {
            return Err(self.error());
        }
        let start = self.at;
        let out_start = self.out.len() + (start - self.copied);
        self.string()?;
        Ok(match self.copied <= start {
            true => &self.input[start..self.at],
            false => &self.replace(self.at)[out_start..],
        })
    }

    #[inline]
    fn string(&mut self) -> Result<(), JsonError> {
        self.at = plain_end(self.input, self.at + 1);
        while self.byte() != b'"' {
            self.escape()?;
            self.at = plain_end(self.input, self.at);
        }
        self.at += 1;
        Ok(())
    }

    fn escape(&mut self) -> Result<(), JsonError> {
        let start = self.at;
        let read = read_escape(&self.input[start..]).filter(|_| self.byte() == b'\\');
        let (character, len) = read.ok_or(self.error())?;
        self.at += len;
        if len > 2 || character == '/' {
            escape(character.encode_utf8(&mut [0; 4]).as_bytes(), self.replace(start));
        }
        Ok(())
    }

    /// Skips at least one digit, and returns the digits.
    #[inline]
    fn digits(&mut self) -> Result<&'a [u8], JsonError> {
        let rest = &self.input[self.at..];
        let count = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        self.at += count;
        if count == 0 { Err(self.error()) } else { Ok(&rest[..count]) }
    }

    fn number(&mut self) -> Result<(), JsonError> {
        let start = self.at;
        let is_negative = self.byte() == b'-';
        self.at += usize::from(is_negative);
        let whole = self.digits()?;
        if whole[0] == b'0' && whole.len() > 1 {
            return Err(JsonError::Syntax(start));
        }
        let mut is_shortest = whole.len() <= 18 && !(is_negative && whole == b"0");
        if self.byte() == b'.' {
            self.at += 1;
            let fraction = self.digits()?;
            // No two numbers of 15 digits have the same float. Tiny ones get an exponent.
            is_shortest = whole.len() + fraction.len() <= 15
                && (fraction.len() == 1 || !fraction.ends_with(b"0"))
                && !(whole == b"0" && fraction.starts_with(b"00000"));
        }
        let mantissa = &self.input[start..self.at];
        if matches!(self.byte(), b'e' | b'E') {
            self.at += 1;
            self.at += usize::from(matches!(self.byte(), b'+' | b'-'));
            self.digits()?;
            is_shortest = false;
        }
        if !is_shortest {
            let number = Number::parse(&self.input[start..self.at]);
            let number = number.ok_or(JsonError::Syntax(start))?;
            if !self.is_stored {
                self.has_rounded_number |= is_rounded(mantissa, number);
                number.write(self.replace(start));
            }
        }
        Ok(())
    }
}
