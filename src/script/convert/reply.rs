//! Conversion of a command's reply to a Lua value.

use crate::base::number::parse_i64;
use crate::resp::Proto;
use crate::script::lua::{Frame, Pushed, Raise};

/// Pushes the Lua value of a reply that this server has encoded.
///
/// # Errors
/// If it is nested too deep or too large for the interpreter, or the command gave no reply that a
/// script can use.
#[inline]
pub fn push_reply(frame: &mut Frame<'_>, encoded: &[u8]) -> Result<(), Raise> {
    Reader { rest: encoded }.push_value(frame)
}

struct Reader<'a> {
    rest: &'a [u8],
}

#[cold]
fn unreadable() -> Raise {
    Raise::here("the reply of this command is not available to scripts")
}

impl<'a> Reader<'a> {
    fn line(&mut self) -> Result<&'a [u8], Raise> {
        self.string(self.rest.iter().position(|&byte| byte == b'\r').ok_or_else(unreadable)?)
    }

    fn int(&mut self) -> Result<i64, Raise> {
        parse_i64(self.line()?).ok_or_else(unreadable)
    }

    /// The next `len` bytes, which a line break follows.
    fn string(&mut self, len: usize) -> Result<&'a [u8], Raise> {
        let (text, rest) = self.rest.split_at_checked(len).ok_or_else(unreadable)?;
        self.rest = rest.get(2..).ok_or_else(unreadable)?;
        Ok(text)
    }

    fn push_value(&mut self, frame: &mut Frame<'_>) -> Result<(), Raise> {
        let (&sigil, rest) = self.rest.split_first().ok_or_else(unreadable)?;
        self.rest = rest;
        match sigil {
            b':' => {
                let value = self.int()?;
                frame.push_number(value as f64)?;
            }
            b'$' | b'*' => match self.int()? {
                -1 => frame.push_bool(false)?,
                len if sigil == b'$' => frame.push_bytes(self.string(len as usize)?)?,
                len => self.push_array(frame, len as usize)?,
            },
            b'_' => {
                self.line()?;
                frame.push_nil()?;
            }
            b'#' => frame.push_bool(self.line()? == b"t")?,
            b'+' => self.push_wrapped(frame, "ok")?,
            b'-' => self.push_wrapped(frame, "err")?,
            b'(' => self.push_wrapped(frame, "big_number")?,
            b',' => {
                let text = std::str::from_utf8(self.line()?).unwrap_or_default();
                let value = text.parse().unwrap_or(f64::NAN);
                frame.push_table(0, 1)?;
                frame.push_number(value)?;
                frame.set_field(frame.top() - 1, "double")?;
            }
            b'=' => {
                let len = self.int()? as usize;
                push_verbatim(frame, self.string(len)?)?;
            }
            b'%' => self.push_map(frame)?,
            b'~' => self.push_set(frame)?,
            _ => return Err(unreadable()),
        }
        Ok(())
    }

    /// Pushes a string wrapped in a table with one field.
    fn push_wrapped(&mut self, frame: &mut Frame<'_>, field: &str) -> Pushed {
        frame.push_table(0, 1)?;
        frame.push_bytes(field.as_bytes())?;
        frame.push_bytes(self.line()?)?;
        frame.set(frame.top() - 2)
    }

    fn push_array(&mut self, frame: &mut Frame<'_>, len: usize) -> Result<(), Raise> {
        frame.ensure_stack(4, "in a reply")?;
        // A RESP3 array may contain nils, so its table is not presized: the length that Lua reports
        // for a table with nils depends on how the table grew.
        frame.push_table(if frame.proto() == Proto::Resp2 { len } else { 0 }, 0)?;
        let table = frame.top();
        for index in 1..=len {
            self.push_value(frame)?;
            frame.set_element(table, index)?;
        }
        Ok(())
    }

    fn push_map(&mut self, frame: &mut Frame<'_>) -> Result<(), Raise> {
        let pairs = self.int()? as usize;
        self.push_keyed(frame, "map", pairs, |reader, frame| reader.push_value(frame))
    }

    fn push_set(&mut self, frame: &mut Frame<'_>) -> Result<(), Raise> {
        let len = self.int()? as usize;
        self.push_keyed(frame, "set", len, |_, frame| {
            frame.push_bool(true)?;
            Ok(())
        })
    }

    /// Pushes a map or set as a table, wrapped in a table with one field.
    fn push_keyed(
        &mut self,
        frame: &mut Frame<'_>,
        field: &str,
        len: usize,
        mut push_value: impl FnMut(&mut Self, &mut Frame<'_>) -> Result<(), Raise>,
    ) -> Result<(), Raise> {
        frame.ensure_stack(6, "in a reply")?;
        frame.push_table(0, 1)?;
        frame.push_table(0, len)?;
        let table = frame.top();
        for _ in 0..len {
            self.push_value(frame)?;
            push_value(self, frame)?;
            frame.set(table)?;
        }
        frame.set_field(table - 1, field)?;
        Ok(())
    }
}

/// Pushes a verbatim string, whose encoding is its format, a colon and the text.
fn push_verbatim(frame: &mut Frame<'_>, text: &[u8]) -> Pushed {
    let (format, text) = text.get(..3).zip(text.get(4..)).ok_or_else(unreadable)?;
    frame.push_table(0, 1)?;
    frame.push_table(0, 2)?;
    let table = frame.top();
    frame.push_bytes(format)?;
    frame.set_field(table, "format")?;
    frame.push_bytes(text)?;
    frame.set_field(table, "string")?;
    frame.set_field(table - 1, "verbatim_string")
}
