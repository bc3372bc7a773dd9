//! Number parsing as in C's `strtod`, a superset of JSON's numbers.

use crate::base::float::parse_double;

/// Parses the number at the start of a text. Returns it with its length in bytes.
pub(super) fn read(text: &[u8]) -> Option<(f64, usize)> {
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
