//! The CBOR (RFC 8949) in which Redis 8.8 stores a document, and its conversion to text.
//!
//! An array of numbers may be a *typed array* (RFC 8746): a tag around a string of little-endian
//! elements.

use super::string::write_string;
use super::{Number, STORED_DEPTH_MAX, Width};

/// The major types.
const UNSIGNED: u8 = 0;
const NEGATIVE: u8 = 1;
const BYTES: u8 = 2;
const TEXT: u8 = 3;
const ARRAY: u8 = 4;
const MAP: u8 = 5;
const TAG: u8 = 6;
const SIMPLE: u8 = 7;

/// `None` unless `bytes` are exactly one value that JSON can express. Names may still repeat.
pub(super) fn to_text(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut decoder = Decoder { input: bytes, out: Vec::new() };
    decoder.value(0)?;
    decoder.input.is_empty().then_some(decoder.out)
}

/// The start of an item.
struct Head {
    major: u8,
    /// The low five bits of the first byte.
    info: u8,
    argument: u64,
}

struct Decoder<'a> {
    input: &'a [u8],
    out: Vec<u8>,
}

impl<'a> Decoder<'a> {
    fn take(&mut self, len: u64) -> Option<&'a [u8]> {
        self.input.split_off(..usize::try_from(len).ok()?)
    }

    fn head(&mut self) -> Option<Head> {
        let first = *self.input.split_off_first()?;
        let info = first & 0x1f;
        let argument = match info {
            ..24 => u64::from(info),
            24..28 => {
                self.take(1 << (info - 24))?.iter().fold(0, |sum, it| sum << 8 | u64::from(*it))
            }
            _ => return None,
        };
        Some(Head { major: first >> 5, info, argument })
    }

    fn value(&mut self, depth: usize) -> Option<()> {
        let Head { major, info, argument } = self.head()?;
        match (major, info) {
            (UNSIGNED, _) => Number::Large(argument).write(&mut self.out),
            (NEGATIVE, _) => Number::Int(!i64::try_from(argument).ok()?).write(&mut self.out),
            (TEXT, _) => self.string(argument)?,
            (ARRAY | MAP, _) if depth < STORED_DEPTH_MAX => {
                self.container(major == MAP, argument, depth + 1)?;
            }
            (TAG, _) => self.typed_array(argument)?,
            (SIMPLE, 20) => self.out.extend(b"false"),
            (SIMPLE, 21) => self.out.extend(b"true"),
            (SIMPLE, 22) => self.out.extend(b"null"),
            (SIMPLE, 25..28) => {
                let width = [Width::Half, Width::Single, Width::Double][usize::from(info - 25)];
                Number::float(float(width, argument))?.write(&mut self.out);
            }
            _ => return None,
        }
        Some(())
    }

    fn string(&mut self, len: u64) -> Option<()> {
        write_string(self.take(len)?, &mut self.out);
        Some(())
    }

    fn container(&mut self, is_map: bool, count: u64, depth: usize) -> Option<()> {
        self.out.push(if is_map { b'{' } else { b'[' });
        for index in 0..count {
            self.out.extend((index > 0).then_some(b','));
            if is_map {
                let name = self.head().filter(|it| it.major == TEXT)?;
                self.string(name.argument)?;
                self.out.push(b':');
            }
            self.value(depth)?;
        }
        self.out.push(if is_map { b'}' } else { b']' });
        Some(())
    }

    fn typed_array(&mut self, tag: u64) -> Option<()> {
        let (size, width) = match tag {
            64 | 72 => (1, None),
            69 | 77 => (2, None),
            70 | 78 => (4, None),
            71 | 79 => (8, None),
            84 => (2, Some(Width::Half)),
            85 => (4, Some(Width::Single)),
            86 => (8, Some(Width::Double)),
            65536 => (2, Some(Width::Brain)),
            _ => return None,
        };
        let head = self.head().filter(|it| it.major == BYTES && it.argument % size == 0)?;
        let unused_bits = 64 - 8 * size;
        self.out.push(b'[');
        for (index, bytes) in self.take(head.argument)?.chunks(size as usize).enumerate() {
            self.out.extend((index > 0).then_some(b','));
            let bits = bytes.iter().rfold(0, |sum, it| sum << 8 | u64::from(*it));
            let number = match width {
                Some(width) => width.shorten(float(width, bits))?,
                None if tag < 72 => Number::Large(bits),
                None => Number::Int((bits << unused_bits) as i64 >> unused_bits),
            };
            number.write(&mut self.out);
        }
        self.out.push(b']');
        Some(())
    }
}

/// The float of this width that has these bits.
fn float(width: Width, bits: u64) -> f64 {
    match width {
        Width::Double => f64::from_bits(bits),
        Width::Single => f64::from(f32::from_bits(bits as u32)),
        Width::Brain => f64::from(f32::from_bits((bits as u32) << 16)),
        Width::Half => {
            let fraction = (bits & 0x3ff) as f64;
            let magnitude = match (bits >> 10 & 0x1f) as i32 {
                0 => fraction * 2_f64.powi(-24),
                31 => f64::INFINITY,
                exponent => (1024.0 + fraction) * 2_f64.powi(exponent - 25),
            };
            if bits >> 15 == 0 { magnitude } else { -magnitude }
        }
    }
}
