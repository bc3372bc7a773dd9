//! The `struct` library: packs numbers and strings by a format string, in C's layout.

use crate::script::arguments::truncated;
use crate::script::lua::{Frame, Outcome, Pushed, Raise};

/// Pushes the library's table.
pub fn push(frame: &mut Frame<'_>) -> Pushed {
    frame.push_table(0, 3)?;
    let table = frame.top();
    frame.define(table, "pack", pack)?;
    frame.define(table, "unpack", unpack)?;
    frame.define(table, "size", size)
}

/// The largest integer size. Bytes beyond the eighth are zero.
const INT_BYTES_MAX: usize = 32;
/// The alignment of `!` without a number.
const NATURAL_ALIGN: usize = 8;

/// A format that is being read.
struct Format<'a> {
    rest: &'a [u8],
    big_endian: bool,
    align: usize,
}

/// One option of a format, with its size.
struct Item {
    letter: u8,
    size: usize,
}

impl<'a> Format<'a> {
    fn new(text: &'a [u8]) -> Format<'a> {
        let end = text.iter().position(|&byte| byte == 0).unwrap_or(text.len());
        Format { rest: &text[..end], big_endian: false, align: 1 }
    }

    fn next(&mut self) -> Result<Option<Item>, Raise> {
        let Some((&letter, rest)) = self.rest.split_first() else { return Ok(None) };
        self.rest = rest;
        let size = match letter {
            b'b' | b'B' | b'x' => 1,
            b'h' | b'H' => 2,
            b'f' => 4,
            b'l' | b'L' | b'T' | b'd' => 8,
            b'c' => self.digits(1)?,
            b'i' | b'I' => match self.digits(4)? {
                size if size > INT_BYTES_MAX => {
                    return Err(Raise::here(format!(
                        "integral size {size} is larger than limit of {INT_BYTES_MAX}"
                    )));
                }
                size => size,
            },
            _ => 0,
        };
        Ok(Some(Item { letter, size }))
    }

    /// The number that comes next, or `default`.
    fn digits(&mut self, default: usize) -> Result<usize, Raise> {
        let len = self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        if len == 0 {
            return Ok(default);
        }
        let (digits, rest) = self.rest.split_at(len);
        self.rest = rest;
        let add = |sum: i32, &digit: &u8| sum.checked_mul(10)?.checked_add(i32::from(digit - b'0'));
        let sum = digits.iter().try_fold(0, add);
        sum.map(|sum| sum as usize).ok_or_else(|| Raise::here("integral size overflow"))
    }

    /// The padding before an item at offset `at`.
    fn padding(&self, at: usize, item: &Item) -> usize {
        if item.size == 0 || item.letter == b'c' {
            return 0;
        }
        let size = item.size.min(self.align);
        size.wrapping_sub(at & (size - 1)) & (size - 1)
    }

    /// Applies a control option, such as byte order or alignment.
    fn control(&mut self, letter: u8) -> Result<(), Raise> {
        match letter {
            b' ' => {}
            b'>' => self.big_endian = true,
            b'<' => self.big_endian = false,
            b'!' => {
                let align = self.digits(NATURAL_ALIGN)?;
                if !align.is_power_of_two() {
                    return Err(Raise::here(format!("alignment {align} is not a power of 2")));
                }
                self.align = align;
            }
            _ => {
                let letter = char::from(letter);
                return Err(Raise::argument(1, format!("invalid format option '{letter}'")));
            }
        }
        Ok(())
    }

    /// Writes the low `size` bytes of `value` in the current byte order, padded with zeros.
    fn put(&self, out: &mut Vec<u8>, value: u64, size: usize) {
        let start = out.len();
        out.extend((0..size).map(|at| value.checked_shr(8 * at as u32).unwrap_or(0) as u8));
        if self.big_endian {
            out[start..].reverse();
        }
    }

    fn get(&self, bytes: &[u8]) -> u64 {
        let add = |sum: u64, &byte: &u8| sum << 8 | u64::from(byte);
        if self.big_endian { bytes.iter().fold(0, add) } else { bytes.iter().rev().fold(0, add) }
    }
}

/// Converts a number to an unsigned 64-bit integer as the C cast does.
fn unsigned(number: f64) -> u64 {
    const TWO_TO_63: f64 = 9_223_372_036_854_775_808.0;
    if number >= TWO_TO_63 {
        truncated(number - TWO_TO_63).cast_unsigned() ^ 1 << 63
    } else {
        truncated(number).cast_unsigned()
    }
}

fn pack(frame: &mut Frame<'_>) -> Outcome {
    frame.check_string(1)?;
    // Errors report the first missing argument as nil.
    frame.push_nil()?;
    let mut format = Format::new(frame.text(1));
    let mut packed = frame.buffer();
    let mut argument = 1;
    while let Some(item) = format.next()? {
        // Reserve space for the padding and one number, or for the NUL that ends a string.
        let out = packed.room(2 * INT_BYTES_MAX)?;
        out.resize(out.len() + format.padding(out.len(), &item), 0);
        match item.letter {
            b'b' | b'B' | b'h' | b'H' | b'l' | b'L' | b'T' | b'i' | b'I' => {
                argument += 1;
                let value = unsigned(frame.number_argument(argument)?);
                format.put(out, value, item.size);
            }
            b'x' => out.push(0),
            b'f' => {
                argument += 1;
                let bits = (frame.number_argument(argument)? as f32).to_bits();
                format.put(out, u64::from(bits), 4);
            }
            b'd' => {
                argument += 1;
                format.put(out, frame.number_argument(argument)?.to_bits(), 8);
            }
            b'c' | b's' => {
                argument += 1;
                frame.check_string(argument)?;
                let bytes = frame.text(argument);
                let size = if item.size == 0 { bytes.len() } else { item.size };
                let Some(bytes) = bytes.get(..size) else {
                    return Err(Raise::argument(argument + 1, "string too short"));
                };
                let out = packed.room(bytes.len() + 1)?;
                out.extend_from_slice(bytes);
                out.extend((item.letter == b's').then_some(0));
            }
            letter => format.control(letter)?,
        }
    }
    frame.push_buffer(packed)?;
    Ok(1)
}

fn unpack(frame: &mut Frame<'_>) -> Outcome {
    frame.check_string(1)?;
    frame.check_string(2)?;
    let from = frame.integer_or(3, 1)?;
    if from < 1 {
        return Err(Raise::argument(3, "offset must be 1 or greater"));
    }
    let ([text, data], mut frame) = frame.split_texts()?;
    let mut format = Format::new(text);
    let mut at = from as usize - 1;
    let mut results = 0;
    let too_short = || Raise::argument(2, "data string too short");
    while let Some(item) = format.next()? {
        at += format.padding(at, &item);
        let end = at.checked_add(item.size).ok_or_else(too_short)?;
        let bytes = data.get(at..end).ok_or_else(too_short)?;
        frame.ensure_stack(2, "too many results")?;
        at = end;
        match item.letter {
            b'B' | b'H' | b'L' | b'T' | b'I' => frame.push_number(format.get(bytes) as f64)?,
            b'b' | b'h' | b'l' | b'i' => {
                frame.push_number(signed(format.get(bytes), item.size) as f64)?;
            }
            b'f' => {
                frame.push_number(f64::from(f32::from_bits(format.get(bytes) as u32)))?;
            }
            b'd' => frame.push_number(f64::from_bits(format.get(bytes)))?,
            b'c' if item.size == 0 => {
                let size = frame.pop_number();
                let size = size.ok_or_else(|| Raise::here("format 'c0' needs a previous size"))?;
                results -= 1;
                let end = at.checked_add(unsigned(size) as usize).ok_or_else(too_short)?;
                frame.push_bytes(data.get(at..end).ok_or_else(too_short)?)?;
                at = end;
            }
            b'c' => frame.push_bytes(bytes)?,
            b's' => {
                let len = data[at..].iter().position(|&byte| byte == 0);
                let len = len.ok_or_else(|| Raise::here("unfinished string in data"))?;
                frame.push_bytes(&data[at..at + len])?;
                at += len + 1;
            }
            b'x' => continue,
            letter => {
                format.control(letter)?;
                continue;
            }
        }
        results += 1;
    }
    frame.push_number(at as f64 + 1.0)?;
    Ok(results + 1)
}

/// The value of an integer of `size` bytes whose top bit is its sign.
fn signed(value: u64, size: usize) -> i64 {
    let sign = u64::MAX.wrapping_shl((size as u32 * 8).wrapping_sub(1));
    (if value & sign != 0 { value | sign } else { value }).cast_signed()
}

fn size(frame: &mut Frame<'_>) -> Outcome {
    frame.check_string(1)?;
    let mut format = Format::new(frame.text(1));
    let mut total = 0;
    while let Some(item) = format.next()? {
        total += format.padding(total, &item);
        match item.letter {
            b's' => return Err(Raise::argument(1, "option 's' has no fixed size")),
            b'c' if item.size == 0 => {
                return Err(Raise::argument(1, "option 'c0' has no fixed size"));
            }
            letter if !letter.is_ascii_alphanumeric() => format.control(letter)?,
            _ => {}
        }
        total += item.size;
    }
    frame.push_number(total as f64)?;
    Ok(1)
}
