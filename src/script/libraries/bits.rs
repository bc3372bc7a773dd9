//! `bit`: operations on 32 bits.

use crate::script::lua::{Frame, Outcome, Pushed, Raise};

/// Pushes the library's table.
pub fn push(frame: &mut Frame<'_>) -> Pushed {
    frame.push_table(0, 12)?;
    let table = frame.top();
    frame.define(table, "tobit", |frame| give(frame, |bits| bits))?;
    frame.define(table, "bnot", |frame| give(frame, |bits| !bits))?;
    frame.define(table, "bswap", |frame| give(frame, u32::swap_bytes))?;
    frame.define(table, "band", |frame| fold(frame, |a, b| a & b))?;
    frame.define(table, "bor", |frame| fold(frame, |a, b| a | b))?;
    frame.define(table, "bxor", |frame| fold(frame, |a, b| a ^ b))?;
    frame.define(table, "lshift", |frame| shift(frame, |bits, by| bits << by))?;
    frame.define(table, "rshift", |frame| shift(frame, |bits, by| bits >> by))?;
    frame.define(table, "arshift", |frame| {
        shift(frame, |bits, by| (bits.cast_signed() >> by).cast_unsigned())
    })?;
    frame.define(table, "rol", |frame| shift(frame, u32::rotate_left))?;
    frame.define(table, "ror", |frame| shift(frame, u32::rotate_right))?;
    frame.define(table, "tohex", to_hex)
}

/// Adding this to a number rounds it to even and moves the low bits of its integer part to the low
/// bits of the mantissa.
const SHIFTER: f64 = 6_755_399_441_055_744.0;

fn bits(frame: &Frame<'_>, index: usize) -> Result<u32, Raise> {
    Ok((frame.number_argument(index)? + SHIFTER).to_bits() as u32)
}

fn push_bits(frame: &Frame<'_>, bits: u32) -> Outcome {
    frame.push_number(f64::from(bits.cast_signed()))?;
    Ok(1)
}

fn give(frame: &Frame<'_>, of: fn(u32) -> u32) -> Outcome {
    push_bits(frame, of(bits(frame, 1)?))
}

fn fold(frame: &Frame<'_>, of: fn(u32, u32) -> u32) -> Outcome {
    let mut result = bits(frame, 1)?;
    for index in (2..=frame.top()).rev() {
        result = of(result, bits(frame, index)?);
    }
    push_bits(frame, result)
}

fn shift(frame: &Frame<'_>, of: fn(u32, u32) -> u32) -> Outcome {
    push_bits(frame, of(bits(frame, 1)?, bits(frame, 2)? & 31))
}

/// `tohex`: the lowest hexadecimal digits. A negative digit count selects upper case.
fn to_hex(frame: &mut Frame<'_>) -> Outcome {
    let value = bits(frame, 1)?;
    let digits = if frame.top() < 2 { 8 } else { bits(frame, 2)?.cast_signed() };
    let mut text = format!("{value:08x}");
    if digits < 0 {
        text.make_ascii_uppercase();
    }
    let kept = digits.unsigned_abs().min(8) as usize;
    frame.push_bytes(&text.as_bytes()[8 - kept..])?;
    Ok(1)
}
