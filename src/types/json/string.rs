//! The escapes in strings. Minimal text escapes only what JSON requires, in the shortest way.

use std::borrow::Cow;

/// The characters that have an escape of one letter, each with that letter.
const SHORT: [(u8, u8); 7] = [
    (b'"', b'"'),
    (b'\\', b'\\'),
    (8, b'b'),
    (12, b'f'),
    (b'\n', b'n'),
    (b'\r', b'r'),
    (b'\t', b't'),
];

/// Appends the escaped form of `bytes`, without quotes.
pub(super) fn escape(bytes: &[u8], out: &mut Vec<u8>) {
    for &byte in bytes {
        if !matches!(byte, b'"' | b'\\' | ..0x20) {
            out.push(byte);
        } else if let Some(&(_, letter)) = SHORT.iter().find(|it| it.0 == byte) {
            out.extend([b'\\', letter]);
        } else {
            out.extend(format!("\\u{byte:04x}").bytes());
        }
    }
}

/// Appends `bytes` as a JSON string.
pub fn write_string(bytes: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    escape(bytes, out);
    out.push(b'"');
}

/// The character of the escape at the start of `text`, and the escape's length.
pub(super) fn read_escape(text: &[u8]) -> Option<(char, usize)> {
    let unit = |at: usize| {
        let digits = text.get(at..at + 6)?.strip_prefix(b"\\u")?;
        digits.iter().try_fold(0, |sum, digit| Some(sum * 16 + char::from(*digit).to_digit(16)?))
    };
    match *text.get(1)? {
        b'/' => Some(('/', 2)),
        b'u' => match unit(0)? {
            high @ 0xd800..0xdc00 => {
                let low = unit(6).filter(|low| (0xdc00..0xe000).contains(low))?;
                Some((char::from_u32(0x1_0000 + ((high - 0xd800) << 10) + (low - 0xdc00))?, 12))
            }
            single => Some((char::from_u32(single)?, 6)),
        },
        letter => SHORT.iter().find(|it| it.1 == letter).map(|it| (char::from(it.0), 2)),
    }
}

/// The bytes that a name or a string's content in minimal text stands for.
pub(super) fn unescape(mut text: &[u8]) -> Cow<'_, [u8]> {
    if !text.contains(&b'\\') {
        return Cow::Borrowed(text);
    }
    let mut bytes = Vec::with_capacity(text.len());
    while let Some(at) = text.iter().position(|byte| *byte == b'\\') {
        let (character, len) = read_escape(&text[at..]).expect("minimal text is valid");
        bytes.extend_from_slice(&text[..at]);
        bytes.push(character as u8); // minimal text escapes only ASCII
        text = &text[at + len..];
    }
    bytes.extend_from_slice(text);
    Cow::Owned(bytes)
}
