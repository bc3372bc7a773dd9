//! Parsing and formatting of numbers, compatible with Redis.

use std::io::Write;
use std::ops::Deref;

use super::{copy_bytes, fixed};

/// Reads a signed integer the way Redis does: optional `-`, no leading zeros, no blanks, no `+`.
#[inline]
#[must_use]
pub fn parse_i64(text: &[u8]) -> Option<i64> {
    let (negative, digits) = match text {
        [b'-', rest @ ..] => (true, rest),
        _ => (false, text),
    };
    match digits {
        [] => return None,
        [b'0'] => return (!negative).then_some(0),
        [b'0', ..] => return None,
        _ if digits.len() > 19 => return None,
        _ => {}
    }
    let mut value: u64 = 0;
    for &digit in digits {
        let digit = digit.wrapping_sub(b'0');
        if digit > 9 {
            return None;
        }
        value = value * 10 + u64::from(digit); // 19 digits stay below 2^64
    }
    if negative {
        (value <= i64::MIN.unsigned_abs()).then(|| (value as i64).wrapping_neg())
    } else {
        i64::try_from(value).ok()
    }
}

/// Decodes a signed little-endian integer of 1 to 8 bytes.
#[inline]
#[must_use]
pub fn signed_le(bytes: &[u8]) -> i64 {
    let is_negative = bytes[bytes.len() - 1] & 0x80 != 0;
    let mut extended = [if is_negative { 0xff } else { 0 }; 8];
    extended[..bytes.len()].copy_from_slice(bytes);
    i64::from_le_bytes(extended)
}

/// The significant digits of a printed double, enough to distinguish any two.
const DOUBLE_DIGITS: usize = 17;

/// A printed double, on the stack.
#[derive(Clone, Copy)]
pub struct DoubleText {
    bytes: [u8; 32],
    len: u8,
}

impl DoubleText {
    fn of(text: &[u8]) -> DoubleText {
        let mut bytes = [0; 32];
        copy_bytes(&mut bytes[..text.len()], text);
        DoubleText { bytes, len: text.len() as u8 }
    }

    /// An integer in full, however large.
    #[must_use]
    pub fn of_int(value: i64) -> DoubleText {
        DoubleText::of(itoa::Buffer::new().format(value).as_bytes())
    }

    fn push(&mut self, text: &[u8]) {
        let len = usize::from(self.len);
        copy_bytes(&mut self.bytes[len..len + text.len()], text);
        self.len += text.len() as u8;
    }

    /// Drops the trailing zeros after the decimal point, and then a trailing point.
    fn trimmed(mut self) -> DoubleText {
        let last = self.iter().rposition(|&byte| byte != b'0').expect("there is a point");
        self.len = last as u8 + u8::from(self[last] != b'.');
        self
    }
}

impl Deref for DoubleText {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        &self.bytes[..usize::from(self.len)]
    }
}

/// Prints a double for a reply, as Redis does since 7.2: with the fewest digits that parse back to
/// the same value.
#[must_use]
pub fn format_shortest(value: f64) -> DoubleText {
    let integer = value as i64;
    if (integer as f64).to_bits() == value.to_bits() && integer.unsigned_abs() <= 1 << 62 {
        return DoubleText::of_int(integer);
    }
    if !value.is_finite() {
        return format_double(value);
    }
    let mut scientific = [0; 32];
    let mut unused = &mut scientific[..];
    write!(unused, "{value:e}").expect("24 bytes at most");
    let len = 32 - unused.len();
    let decimal = Decimal::of(&scientific[..len]);
    // The power of ten of the last digit.
    let scale = decimal.exponent + 1 - decimal.len as i64;
    if (-6..8).contains(&scale) || scale < 0 && decimal.exponent.abs() < 4 {
        decimal.plain()
    } else {
        decimal.with_exponent(1)
    }
}

/// Prints a double like C's `%.17g`, as Redis 7.0 does. Used for files and digests.
#[must_use]
pub fn format_double(value: f64) -> DoubleText {
    if value.is_nan() {
        return DoubleText::of(b"nan");
    }
    if value.is_infinite() {
        return DoubleText::of(if value > 0.0 { b"inf" } else { b"-inf" });
    }
    format_significant(value, DOUBLE_DIGITS)
}

/// Formats a finite double like C's `%.*g`, with `digits` significant digits (at most 17).
#[must_use]
pub fn format_significant(value: f64, digits: usize) -> DoubleText {
    // An integer that has at most `digits` digits is printed in full. The comparison of bits
    // leaves -0 to the slow path.
    let integer = value as i64;
    if (integer as f64).to_bits() == value.to_bits()
        && integer.unsigned_abs() < 10_u64.pow(digits as u32)
    {
        return DoubleText::of_int(integer);
    }
    if let Some(text) = decimals_for(value, digits).and_then(|count| format_fixed(value, count)) {
        return text.trimmed();
    }
    format_by_exponent(value, digits)
}

/// The general case of [`format_significant`].
fn format_by_exponent(value: f64, digits: usize) -> DoubleText {
    let mut scientific = [0; 32];
    let mut unused = &mut scientific[..];
    write!(unused, "{value:.*e}", digits - 1).expect("24 bytes at most");
    let len = 32 - unused.len();
    let decimal = Decimal::of(&scientific[..len]);
    if (-4..digits as i64).contains(&decimal.exponent) {
        decimal.plain()
    } else {
        decimal.with_exponent(2)
    }
}

/// The number of decimals that give `digits` significant digits, if `%g` is sure to print the value
/// without an exponent.
fn decimals_for(value: f64, digits: usize) -> Option<usize> {
    let magnitude = value.abs();
    match (magnitude as u64).checked_ilog10() {
        Some(exponent) => digits.checked_sub(exponent as usize + 1),
        // Each of these doubles is the smallest one that is not below its power of ten.
        None => Some(digits + [0.1, 0.01, 0.001, 0.0001].iter().position(|&it| magnitude >= it)?),
    }
    .filter(|&decimals| decimals > 1)
}

/// Formats a double like C's `%.*f`, with 1 to 20 decimals. `None` if its magnitude needs more than
/// 32 bits, or its decimals more than 64.
#[must_use]
pub fn format_fixed(value: f64, decimals: usize) -> Option<DoubleText> {
    let (whole, fraction) = fixed::round(value, decimals)?;
    let mut text = DoubleText { bytes: [b'0'; 32], len: 0 };
    let mut digits = itoa::Buffer::new();
    if value.is_sign_negative() {
        text.push(b"-");
    }
    text.push(digits.format(whole).as_bytes());
    text.push(b".");
    let fraction = digits.format(fraction).as_bytes();
    text.len += (decimals - fraction.len()) as u8;
    text.push(fraction);
    Some(text)
}

/// A finite number as its significant digits and the power of ten of the first one.
struct Decimal {
    sign: &'static [u8],
    digits: [u8; DOUBLE_DIGITS],
    /// The number of digits without trailing zeros, at least 1.
    len: usize,
    exponent: i64,
}

impl Decimal {
    /// Parses the standard library's `d.ddd…e-x`.
    fn of(scientific: &[u8]) -> Decimal {
        let (sign, rest) = match scientific {
            [b'-', rest @ ..] => (&b"-"[..], rest),
            _ => (&b""[..], scientific),
        };
        let e = rest.iter().position(|&byte| byte == b'e').expect("scientific notation has an e");
        let exponent = parse_i64(&rest[e + 1..]).expect("an integer follows the e");
        let mut digits = [b'0'; DOUBLE_DIGITS];
        digits[0] = rest[0];
        if e > 1 {
            digits[1..e - 1].copy_from_slice(&rest[2..e]);
        }
        let len = digits.iter().rposition(|&digit| digit != b'0').map_or(1, |last| last + 1);
        Decimal { sign, digits, len, exponent }
    }

    /// The text without an exponent. It must need at most 17 zeros.
    fn plain(&self) -> DoubleText {
        const ZEROS: [u8; DOUBLE_DIGITS] = [b'0'; DOUBLE_DIGITS];
        let mut text = DoubleText::of(self.sign);
        let digits = &self.digits[..self.len];
        if self.exponent < 0 {
            text.push(b"0.");
            text.push(&ZEROS[..(-self.exponent - 1) as usize]);
            text.push(digits);
            return text;
        }
        let whole = self.exponent as usize + 1;
        text.push(&digits[..whole.min(self.len)]);
        text.push(&ZEROS[..whole.saturating_sub(self.len)]);
        if whole < self.len {
            text.push(b".");
            text.push(&digits[whole..]);
        }
        text
    }

    /// The text with an exponent of at least `width` digits, which is 1 or 2.
    fn with_exponent(&self, width: usize) -> DoubleText {
        let mut text = DoubleText::of(self.sign);
        text.push(&self.digits[..1]);
        if self.len > 1 {
            text.push(b".");
            text.push(&self.digits[1..self.len]);
        }
        text.push(if self.exponent < 0 { b"e-" } else { b"e+" });
        let magnitude = self.exponent.unsigned_abs();
        text.push(if magnitude < 10 && width > 1 { b"0" } else { b"" });
        text.push(itoa::Buffer::new().format(magnitude).as_bytes());
        text
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn integers_are_read_strictly() {
        for bad in [
            "",
            "-",
            "+1",
            "01",
            "-0",
            " 1",
            "1 ",
            "9223372036854775808",
            "1e3",
            "99999999999999999999",
        ] {
            assert_eq!(parse_i64(bad.as_bytes()), None, "{bad}");
        }
        assert_eq!(parse_i64(b"-9223372036854775808"), Some(i64::MIN));
        assert_eq!(parse_i64(b"0"), Some(0));
    }

    #[test]
    fn doubles_are_printed_as_c_prints_them() {
        let cases = [
            (0.0, "0"),
            (-0.0, "-0"),
            (3.0, "3"),
            (-100_000.0, "-100000"),
            (1e16, "10000000000000000"),
            (1e17, "1e+17"),
            (123_456_789_012_345_680.0, "1.2345678901234568e+17"),
            (1e21, "1e+21"),
            (0.1, "0.10000000000000001"),
            (-0.5, "-0.5"),
            (3.000_000_000_000_000_4, "3.0000000000000004"),
            (123.456, "123.456"),
            (0.0001, "0.0001"),
            (0.000_123, "0.00012300000000000001"),
            (1e-5, "1.0000000000000001e-05"),
            (5e-324, "4.9406564584124654e-324"),
            (f64::MAX, "1.7976931348623157e+308"),
            (f64::INFINITY, "inf"),
            (f64::NEG_INFINITY, "-inf"),
            (f64::NAN, "nan"),
        ];
        for (value, text) in cases {
            assert_eq!(format_double(value).escape_ascii().to_string(), text);
        }
    }

    #[test]
    fn integers_are_printed_in_full_only_up_to_the_precision() {
        for (value, digits, expected) in [
            (999.0, 3, "999"),
            (1000.0, 3, "1e+03"),
            (-1234.0, 3, "-1.23e+03"),
            (99_999_999_999_999.0, 14, "99999999999999"),
            (1e14, 14, "1e+14"),
            (-0.0, 14, "-0"),
            (1e19, 17, "1e+19"),
        ] {
            assert_eq!(&*format_significant(value, digits), expected.as_bytes(), "{value}");
        }
    }

    #[test]
    fn replies_have_the_shortest_form_of_a_double() {
        for text in "0 -0 0.1 -2.25 1e-7 0.000001 1.234e-5 0.0012345678 1234567.125 5e-324 1e+19 \
            4611686018427387904 4611686018427389000 123456789012345670000000 1.23456789e+28 \
            1.23456789012e+4 13.361389338970184 1.7976931348623157e+308 inf -inf nan"
            .split(' ')
        {
            assert_eq!(&*format_shortest(text.parse().expect("a number")), text.as_bytes());
        }
    }

    /// Doubles of all relevant magnitudes, exact ties, and the neighbours of powers of ten and two.
    fn double() -> impl Strategy<Value = f64> {
        let near = |centre: f64, ulps| f64::from_bits(centre.to_bits().wrapping_add_signed(ulps));
        let power = |exponent: i32| format!("1e{exponent}").parse().expect("a number");
        let magnitude = prop_oneof![
            (1.0..2.0, -90..40).prop_map(|(it, exponent): (f64, _)| it * 2_f64.powi(exponent)),
            (0..100_000, 0..24).prop_map(|(it, bits): (i32, _)| f64::from(it) / 2_f64.powi(bits)),
            (-6..12, -2..3_i64).prop_map(move |(exponent, ulps)| near(power(exponent), ulps)),
            (-2..3_i64).prop_map(move |ulps| near(f64::from(u32::MAX), ulps)),
        ];
        (magnitude, any::<bool>()).prop_map(|(it, is_negative)| if is_negative { -it } else { it })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(5000))]
        #[test]
        fn integer_arithmetic_prints_as_the_standard_library(value in double(), n in 1..=17_usize) {
            let fixed = format_fixed(value, n).map(|text| text.to_vec());
            let expected = format!("{value:.n$}").into_bytes();
            prop_assert_eq!(fixed, (value.abs() <= f64::from(u32::MAX)).then_some(expected));
            prop_assert_eq!(&*format_significant(value, n), &*format_by_exponent(value, n));
        }
    }

    proptest! {
        #[test]
        fn every_double_round_trips(value in any::<f64>()) {
            for text in [format_double(value), format_shortest(value)] {
                let text = std::str::from_utf8(&text).expect("ASCII");
                prop_assert_eq!(text.parse::<f64>().expect("a number"), value);
            }
        }

        #[test]
        fn every_integer_round_trips(value in any::<i64>()) {
            prop_assert_eq!(parse_i64(value.to_string().as_bytes()), Some(value));
        }
    }
}
