//! Writing JSON.

use super::{ARRAY_MARK, number, setting};
use crate::script::lua::{Buffer, Frame, Kind, Outcome, Pushed, Raise, SETTINGS};

pub(super) fn encode(frame: &mut Frame<'_>) -> Outcome {
    if frame.top() != 1 {
        return Err(Raise::argument(1, "expected 1 argument"));
    }
    let settings = frame.settings().get();
    let mut writer = Writer { settings, out: frame.buffer() };
    writer.value(frame, 0)?;
    frame.push_buffer(writer.out)?;
    Ok(1)
}

struct Writer<'lua> {
    settings: [i32; SETTINGS],
    out: Buffer<'lua>,
}

fn unfit(type_name: &str, reason: &str) -> Raise {
    Raise::here(format!("Cannot serialise {type_name}: {reason}"))
}

impl Writer<'_> {
    /// Writes the top value without popping it.
    fn value(&mut self, frame: &mut Frame<'_>, depth: i32) -> Result<(), Raise> {
        let value = frame.top();
        match frame.kind(value) {
            Kind::String => self.string(frame.text(value)),
            Kind::Number => self.number(frame.number(value).unwrap_or_default()),
            Kind::Boolean => self.word(if frame.truth(value) { "true" } else { "false" }),
            Kind::Table => self.table(frame, depth + 1),
            Kind::Nil | Kind::Address => self.word("null"),
            _ => Err(unfit(frame.type_name(value), "type not supported")),
        }
    }

    fn word(&mut self, word: &str) -> Pushed {
        self.out.extend(word.as_bytes())
    }

    fn string(&mut self, text: &[u8]) -> Pushed {
        let out = self.out.room(text.len() + 2)?;
        out.reserve(text.len() + 2);
        out.push(b'"');
        // `fold` is used instead of `any`, because a loop without an early exit can be vectorized.
        if !text.iter().fold(false, |any, &byte| any | is_escaped(byte)) {
            out.extend_from_slice(text);
            out.push(b'"');
            return Ok(());
        }
        let mut rest = text;
        while let Some(at) = rest.iter().position(|&byte| is_escaped(byte)) {
            self.out.extend(&rest[..at])?;
            match rest[at] {
                byte @ (b'"' | b'\\' | b'/') => self.out.extend(&[b'\\', byte])?,
                b'\x08' => self.word("\\b")?,
                b'\t' => self.word("\\t")?,
                b'\n' => self.word("\\n")?,
                b'\x0c' => self.word("\\f")?,
                b'\r' => self.word("\\r")?,
                byte => self.word(&format!("\\u{byte:04x}"))?,
            }
            rest = &rest[at + 1..];
        }
        self.out.extend(rest)?;
        self.out.extend(b"\"")
    }

    fn number(&mut self, number: f64) -> Result<(), Raise> {
        let text = match (self.settings[setting::ENCODE_INVALID], number) {
            (_, number) if number.is_finite() => {
                let digits = self.settings[setting::PRECISION] as usize;
                number::write(self.out.room(number::TEXT_MAX)?, number, digits);
                return Ok(());
            }
            (0, _) => return Err(unfit("number", "must not be NaN or Inf")),
            (1, number) if number.is_nan() => "nan",
            (1, number) => {
                if number > 0.0 {
                    "inf"
                } else {
                    "-inf"
                }
            }
            _ => "null",
        };
        self.word(text)?;
        Ok(())
    }

    fn table(&mut self, frame: &mut Frame<'_>, depth: i32) -> Result<(), Raise> {
        if depth > self.settings[setting::ENCODE_DEPTH] || !frame.reserve(4) || frame.is_deep() {
            let text = format!("Cannot serialise, excessive nesting ({depth})");
            return Err(Raise::here(text));
        }
        match self.elements(frame)? {
            Some(elements) => self.array(frame, elements, depth),
            None => self.object(frame, depth),
        }
    }

    /// The length of the table on top if it is marked as an array, or its largest key if all keys
    /// are whole numbers from 1 on; `None` if it is to be an object.
    fn elements(&self, frame: &mut Frame<'_>) -> Result<Option<i64>, Raise> {
        let table = frame.top();
        if frame.is_marked(table, ARRAY_MARK)? {
            return Ok(Some(frame.table_len(table) as i64));
        }
        let mut count = 0_i64;
        let mut largest = 0_i64;
        frame.push_nil()?;
        while frame.next(table)? {
            let key = table + 1;
            let number = frame.strict_number(key);
            match number.filter(|number| *number >= 1.0 && is_whole(*number)) {
                Some(number) => largest = largest.max(number as i32 as i64),
                None => {
                    frame.truncate(table);
                    return Ok(None);
                }
            }
            count += 1;
            frame.truncate(key);
        }
        let ratio = i64::from(self.settings[setting::SPARSE_RATIO]);
        let safe = i64::from(self.settings[setting::SPARSE_SAFE]);
        if ratio > 0 && largest > count * ratio && largest > safe {
            return match self.settings[setting::SPARSE_CONVERT] {
                0 => Err(unfit("table", "excessively sparse array")),
                _ => Ok(None),
            };
        }
        Ok((largest > 0).then_some(largest))
    }

    fn array(&mut self, frame: &mut Frame<'_>, elements: i64, depth: i32) -> Result<(), Raise> {
        let table = frame.top();
        self.out.extend(b"[")?;
        for index in 1..=elements as usize {
            if index > 1 {
                self.out.extend(b",")?;
            }
            frame.push_element(table, index)?;
            self.value(frame, depth)?;
            frame.truncate(table);
        }
        self.out.extend(b"]")?;
        Ok(())
    }

    fn object(&mut self, frame: &mut Frame<'_>, depth: i32) -> Result<(), Raise> {
        let table = frame.top();
        self.out.extend(b"{")?;
        let mut is_first = true;
        frame.push_nil()?;
        while frame.next(table)? {
            if !std::mem::take(&mut is_first) {
                self.out.extend(b",")?;
            }
            let key = table + 1;
            match frame.kind(key) {
                Kind::String => self.string(frame.text(key))?,
                Kind::Number => {
                    self.out.extend(b"\"")?;
                    self.number(frame.number(key).unwrap_or_default())?;
                    self.out.extend(b"\"")?;
                }
                _ => {
                    let reason = "table key must be a number or string";
                    return Err(unfit(frame.type_name(key), reason));
                }
            }
            self.out.extend(b":")?;
            self.value(frame, depth)?;
            frame.truncate(key);
        }
        self.out.extend(b"}")?;
        Ok(())
    }
}

/// Whether `number` is an integer. The cast is tried first, because `floor` is a call to the C
/// library on baseline x86-64.
fn is_whole(number: f64) -> bool {
    number as i64 as f64 == number || number.floor() == number
}

fn is_escaped(byte: u8) -> bool {
    (byte < 0x20) | (byte == b'"') | (byte == b'\\') | (byte == b'/') | (byte == 0x7f)
}
