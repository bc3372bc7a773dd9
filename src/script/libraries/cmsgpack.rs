//! `cmsgpack`: values as MessagePack.

use crate::script::arguments::truncated;
use crate::script::lua::{Buffer, Builder, Frame, Kind, Outcome, Pushed, Raise};

/// Pushes the library's table.
pub fn push(frame: &mut Frame<'_>) -> Pushed {
    frame.push_table(0, 8)?;
    let table = frame.top();
    frame.define(table, "pack", pack)?;
    frame.define(table, "unpack", |frame| unpack(frame, 0, 0))?;
    frame.define(table, "unpack_one", |frame| {
        let offset = frame.integer_or(2, 0)?;
        unpack(frame, 1, offset)
    })?;
    frame.define(table, "unpack_limit", |frame| {
        let limit = frame.integer_argument(2)?;
        let offset = frame.integer_or(3, 0)?;
        unpack(frame, limit, offset)
    })?;
    frame.describe(
        table,
        &[
            ("_NAME", "cmsgpack"),
            ("_VERSION", "lua-cmsgpack 0.4.0"),
            ("_COPYRIGHT", "Copyright (C) 2012, Salvatore Sanfilippo"),
            ("_DESCRIPTION", "MessagePack C implementation for Lua"),
        ],
    )
}

/// Tables that are nested deeper become nil, which also ends the recursion for cyclic tables.
const DEPTH_MAX: usize = 16;
/// The maximum size of a MessagePack type byte together with the number or length that follows it.
const HEADER_MAX: usize = 9;

fn pack(frame: &mut Frame<'_>) -> Outcome {
    let values = frame.top();
    if values == 0 {
        return Err(Raise::argument(0, "MessagePack pack needs input."));
    }
    let mut out = frame.buffer();
    for index in 1..=values {
        frame.push_copy(index)?;
        pack_value(frame, &mut out, 0)?;
    }
    frame.push_buffer(out)?;
    Ok(1)
}

/// Pops the top value and packs it.
fn pack_value(frame: &mut Frame<'_>, out: &mut Buffer<'_>, depth: usize) -> Result<(), Raise> {
    let value = frame.top();
    match frame.kind(value) {
        Kind::String => {
            let text = frame.text(value);
            pack_bytes(out.room(HEADER_MAX + text.len())?, text);
        }
        Kind::Boolean => out.room(1)?.push(if frame.truth(value) { 0xc3 } else { 0xc2 }),
        Kind::Number => pack_number(out.room(HEADER_MAX)?, frame.number(value).unwrap_or_default()),
        Kind::Table if depth < DEPTH_MAX => pack_table(frame, out, depth + 1)?,
        _ => out.room(1)?.push(0xc0),
    }
    frame.truncate(value - 1);
    Ok(())
}

/// Writes a length with the first marker whose length field (1, 2 or 4 bytes) is wide enough.
fn pack_length(out: &mut Vec<u8>, markers: [Option<u8>; 3], len: usize) {
    let [one, two, four] = markers;
    match (one, two) {
        (Some(marker), _) if len <= 0xff => out.extend([marker, len as u8]),
        (_, Some(marker)) if len <= 0xffff => {
            out.push(marker);
            out.extend((len as u16).to_be_bytes());
        }
        _ => {
            out.extend(four);
            out.extend((len as u32).to_be_bytes());
        }
    }
}

fn pack_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    match bytes.len() {
        len @ 0..32 => out.push(0xa0 | len as u8),
        len => pack_length(out, [Some(0xd9), Some(0xda), Some(0xdb)], len),
    }
    out.extend_from_slice(bytes);
}

fn pack_number(out: &mut Vec<u8>, number: f64) {
    let whole = truncated(number);
    if whole as f64 == number && (whole != i64::MAX) {
        pack_integer(out, whole);
    } else if f64::from(number as f32) == number {
        out.push(0xca);
        out.extend((number as f32).to_be_bytes());
    } else {
        out.push(0xcb);
        out.extend(number.to_be_bytes());
    }
}

fn pack_integer(out: &mut Vec<u8>, value: i64) {
    let (marker, bytes) = match value {
        -32..=127 => return out.push(value as u8),
        128..=0xff => (0xcc, 1),
        0x100..=0xffff => (0xcd, 2),
        0x1_0000..=0xffff_ffff => (0xce, 4),
        0x1_0000_0000.. => (0xcf, 8),
        -0x80..-32 => (0xd0, 1),
        -0x8000..-0x80 => (0xd1, 2),
        -0x8000_0000..-0x8000 => (0xd2, 4),
        _ => (0xd3, 8),
    };
    out.push(marker);
    out.extend_from_slice(&value.to_be_bytes()[8 - bytes..]);
}

/// Packs the table on top: as an array if its keys are the numbers from 1 on.
fn pack_table(frame: &mut Frame<'_>, out: &mut Buffer<'_>, depth: usize) -> Result<(), Raise> {
    let table = frame.top();
    frame.ensure_stack(4, "in function mp_encode_lua_table")?;
    let mut count = 0_usize;
    let mut largest = 0.0_f64;
    let mut is_array = true;
    frame.push_nil()?;
    while frame.next(table)? {
        count += 1;
        let key = table + 1;
        let number = frame.strict_number(key);
        let index = number.filter(|&number| f64::from(number as i32) == number && number > 0.0);
        is_array &= index.is_some();
        largest = largest.max(index.unwrap_or_default());
        frame.truncate(key);
    }
    let header = out.room(HEADER_MAX)?;
    if is_array && largest == count as f64 {
        match count {
            0..16 => header.push(0x90 | count as u8),
            _ => pack_length(header, [None, Some(0xdc), Some(0xdd)], count),
        }
        for index in 1..=count {
            frame.push_element(table, index)?;
            pack_value(frame, out, depth)?;
        }
        return Ok(());
    }
    match count {
        0..16 => header.push(0x80 | count as u8),
        _ => pack_length(header, [None, Some(0xde), Some(0xdf)], count),
    }
    frame.push_nil()?;
    while frame.next(table)? {
        frame.push_copy(table + 1)?;
        pack_value(frame, out, depth)?;
        pack_value(frame, out, depth)?;
    }
    Ok(())
}

/// Unpacks `limit` values from `offset`, or all values if both are zero. Otherwise the first result
/// is the offset of the next value, or -1 at the end.
fn unpack(frame: &mut Frame<'_>, limit: i64, offset: i64) -> Outcome {
    frame.truncate(1);
    let ([input], mut results) = frame.split_texts()?;
    let len = input.len();
    if limit < 0 || offset < 0 {
        return Err(Raise::here(format!(
            "Invalid request to unpack with offset of {offset} and limit of {len}."
        )));
    }
    let Some(rest) = input.get(offset as usize..) else {
        return Err(Raise::here(format!("Start offset {offset} greater than input length {len}.")));
    };
    let is_all = limit == 0 && offset == 0;
    let mut reader = Reader { rest };
    let mut values = 0;
    while !reader.rest.is_empty() && (is_all || values < limit as usize) {
        reader.push_value(&mut results).map_err(Broken::raise)?;
        values += 1;
    }
    if is_all {
        return Ok(values);
    }
    let next = if reader.rest.is_empty() { -1.0 } else { (len - reader.rest.len()) as f64 };
    frame.ensure_stack(1, "in function mp_unpack_full")?;
    frame.push_number(next)?;
    frame.insert(2);
    Ok(values + 1)
}

struct Reader<'a> {
    rest: &'a [u8],
}

/// The reason why the input cannot be unpacked.
enum Broken {
    Short,
    Format,
    Other(Raise),
}

impl Broken {
    fn raise(self) -> Raise {
        match self {
            Broken::Short => Raise::here("Missing bytes in input."),
            Broken::Format => Raise::here("Bad data format in input."),
            Broken::Other(raise) => raise,
        }
    }
}

impl From<Raise> for Broken {
    fn from(raise: Raise) -> Broken {
        Broken::Other(raise)
    }
}

impl<'a> Reader<'a> {
    fn take(&mut self, bytes: usize) -> Result<&'a [u8], Broken> {
        let (taken, rest) = self.rest.split_at_checked(bytes).ok_or(Broken::Short)?;
        self.rest = rest;
        Ok(taken)
    }

    /// Reads an unsigned integer of up to eight bytes.
    fn number(&mut self, bytes: usize) -> Result<u64, Broken> {
        Ok(self.take(bytes)?.iter().fold(0, |sum, &byte| sum << 8 | u64::from(byte)))
    }

    /// Reads a signed integer of up to eight bytes.
    fn signed(&mut self, bytes: usize) -> Result<f64, Broken> {
        let unused = 64 - 8 * bytes as u32;
        Ok((self.number(bytes)?.cast_signed() << unused >> unused) as f64)
    }

    /// Pushes the next value.
    fn push_value(&mut self, frame: &mut Builder<'_, '_>) -> Result<(), Broken> {
        frame.ensure_stack(
            1,
            "too many return values at once; use unpack_one or unpack_limit instead.",
        )?;
        let marker = self.take(1)?[0];
        let len = match marker {
            0xa0..=0xbf => usize::from(marker & 0x1f),
            0x80..=0x9f => usize::from(marker & 0x0f),
            0xd9 => self.number(1)? as usize,
            0xda | 0xdc | 0xde => self.number(2)? as usize,
            0xdb | 0xdd | 0xdf => self.number(4)? as usize,
            _ => 0,
        };
        match marker {
            0x00..=0x7f | 0xe0..=0xff => frame.push_number(f64::from(marker.cast_signed()))?,
            0xc0 => frame.push_nil()?,
            0xc2 | 0xc3 => frame.push_bool(marker == 0xc3)?,
            0xca => frame.push_number(f64::from(f32::from_bits(self.number(4)? as u32)))?,
            0xcb => frame.push_number(f64::from_bits(self.number(8)?))?,
            0xcc..=0xce => frame.push_number(self.number(1 << (marker - 0xcc))? as f64)?,
            0xcf => frame.push_number(self.signed(8)?)?,
            0xd0..=0xd3 => frame.push_number(self.signed(1 << (marker - 0xd0))?)?,
            0xa0..=0xbf | 0xd9..=0xdb => frame.push_bytes(self.take(len)?)?,
            0x90..=0x9f | 0xdc | 0xdd => self.push_array(frame, len)?,
            0x80..=0x8f | 0xde | 0xdf => self.push_map(frame, len)?,
            _ => return Err(Broken::Format),
        }
        Ok(())
    }

    fn push_array(&mut self, frame: &mut Builder<'_, '_>, len: usize) -> Result<(), Broken> {
        frame.push_table(0, 0)?;
        let table = frame.top();
        frame.ensure_stack(1, "in function mp_decode_to_lua_array")?;
        for index in 1..=len {
            self.push_value(frame)?;
            frame.set_element(table, index)?;
        }
        Ok(())
    }

    fn push_map(&mut self, frame: &mut Builder<'_, '_>, len: usize) -> Result<(), Broken> {
        frame.push_table(0, 0)?;
        let table = frame.top();
        for _ in 0..len {
            self.push_value(frame)?;
            self.push_value(frame)?;
            frame.set(table)?;
        }
        Ok(())
    }
}
