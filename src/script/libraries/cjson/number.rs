//! Numbers as C's `strtod` reads them, a superset of JSON's, and as `%g` writes them.

use crate::base::float::parse_double;
use crate::base::number::format_significant;

/// The most bytes that [`write`] appends.
pub(super) const TEXT_MAX: usize = 32;
/// Integers with at most this many digits are exact as doubles.
const EXACT_DIGITS: usize = 15;

/// Appends a finite number with `precision` significant digits, at most [`EXACT_DIGITS`].
pub(super) fn write(out: &mut Vec<u8>, value: f64, precision: usize) {
    // A fast path for amounts and times, which have up to three decimals. Division rounds
    // correctly, so the comparison shows that `value` is the double nearest to that decimal number.
    let thousandths = (value.abs() * 1000.0 + 0.5) as u64;
    let whole = thousandths / 1000;
    let part = thousandths % 1000;
    let is_short = thousandths < 10_u64.pow(precision as u32);
    if part == 0 || !is_short || thousandths as f64 / 1000.0 != value.abs() {
        return out.extend_from_slice(&format_significant(value, precision));
    }
    out.extend((value < 0.0).then_some(b'-'));
    out.extend_from_slice(itoa::Buffer::new().format(whole).as_bytes());
    out.push(b'.');
    out.extend([part / 100, part / 10 % 10, part % 10].map(|digit| b'0' + digit as u8));
    while out.pop_if(|digit| *digit == b'0').is_some() {}
}

/// A fast path of [`read`] for a short unsigned integer that a delimiter of JSON follows.
#[inline]
fn read_integer(text: &[u8]) -> Option<(f64, usize)> {
    let mut value = 0;
    for (len, &byte) in text.iter().enumerate().take(EXACT_DIGITS + 1) {
        match byte {
            b'0'..=b'9' => value = value * 10 + i64::from(byte - b'0'),
            b',' | b']' | b'}' if len > 0 => return Some((value as f64, len)),
            _ => break,
        }
    }
    None
}

/// Parses the number at the start of a text. Returns it with its length in bytes.
#[inline]
pub(super) fn read(text: &[u8]) -> Option<(f64, usize)> {
    read_integer(text).or_else(|| read_any(text))
}

fn read_any(text: &[u8]) -> Option<(f64, usize)> {
    let sign = usize::from(matches!(text.first(), Some(b'-' | b'+')));
    let body = &text[sign..];
    let begins =
        |word: &[u8]| body.get(..word.len()).is_some_and(|at| at.eq_ignore_ascii_case(word));
    let (value, len) = if begins(b"infinity") {
        (f64::INFINITY, 8)
    } else if begins(b"inf") {
        (f64::INFINITY, 3)
    } else if begins(b"nan") {
        (f64::NAN, 3 + remark(&body[3..]))
    } else if begins(b"0x") && hexadecimal(&body[2..]) > 0 {
        let len = 2 + hexadecimal(&body[2..]);
        (parse_double(&body[..len]).unwrap_or(f64::INFINITY), len)
    } else {
        let len = decimal(body)?;
        let text = std::str::from_utf8(&body[..len]).ok()?;
        (text.parse().ok()?, len)
    };
    Some((if text.first() == Some(&b'-') { -value } else { value }, sign + len))
}

/// The length of the optional parenthesized payload after `nan`.
fn remark(text: &[u8]) -> usize {
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    match text.strip_prefix(b"(") {
        Some(rest) => {
            let len = rest.iter().take_while(|byte| is_word(byte)).count();
            if rest.get(len) == Some(&b')') { len + 2 } else { 0 }
        }
        None => 0,
    }
}

fn digits(text: &[u8], is_digit: fn(&u8) -> bool) -> usize {
    text.iter().take_while(|byte| is_digit(byte)).count()
}

/// Length of `digits[.digits]`; `None` if there is no digit.
fn mantissa(text: &[u8], is_digit: fn(&u8) -> bool) -> Option<usize> {
    let whole = digits(text, is_digit);
    match text.get(whole) {
        Some(b'.') => {
            let part = digits(&text[whole + 1..], is_digit);
            (whole + part > 0).then_some(whole + 1 + part)
        }
        _ => (whole > 0).then_some(whole),
    }
}

/// Length of an exponent that begins with `letter`, 0 if there is none.
fn exponent(text: &[u8], letter: u8) -> usize {
    if !text.first().is_some_and(|byte| byte.eq_ignore_ascii_case(&letter)) {
        return 0;
    }
    let sign = usize::from(matches!(text.get(1), Some(b'-' | b'+')));
    match digits(&text[1 + sign..], u8::is_ascii_digit) {
        0 => 0,
        len => 1 + sign + len,
    }
}

fn decimal(text: &[u8]) -> Option<usize> {
    let len = mantissa(text, u8::is_ascii_digit)?;
    Some(len + exponent(&text[len..], b'e'))
}

/// Length of what follows `0x`.
fn hexadecimal(text: &[u8]) -> usize {
    mantissa(text, u8::is_ascii_hexdigit).map_or(0, |len| len + exponent(&text[len..], b'p'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fast_paths_agree_with_the_general_ones() {
        let around = |it: u64| (it.saturating_sub(300)..it + 300).chain([it * 7 / 3]);
        for number in (0..18).flat_map(|power| around(10_u64.pow(power))) {
            let text = format!("{number},");
            assert_eq!(read(text.as_bytes()), read_any(text.as_bytes()));
            for divisor in [1.0, -10.0, 1000.0, -1000.0, 10_000.0] {
                for precision in [1, 3, 13, 14] {
                    let mut out = Vec::new();
                    let value = number as f64 / divisor;
                    write(&mut out, value, precision);
                    assert_eq!(out, &format_significant(value, precision)[..], "{value}");
                }
            }
        }
    }

    #[test]
    fn parsing_stops_at_the_first_invalid_byte() {
        for (text, value, len) in [
            ("12,", 12.0, 2),
            ("-1.5e3]", -1500.0, 6),
            ("1e+", 1.0, 1),
            ("1.", 1.0, 2),
            ("0x10", 16.0, 4),
            ("0x", 0.0, 1),
            ("1e999", f64::INFINITY, 5),
            ("-Infinity", f64::NEG_INFINITY, 9),
            ("01", 1.0, 2),
        ] {
            assert_eq!(read(text.as_bytes()), Some((value, len)), "{text}");
        }
        assert_eq!(read(b"-"), None);
        assert_eq!(read(b"."), None);
        assert!(read(b"nan(1)").is_some_and(|(value, len)| value.is_nan() && len == 6));
    }
}
