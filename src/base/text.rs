//! Normalization of the encoding and line endings of text files.

use std::io::{self, ErrorKind};

/// The text as UTF-8 without a byte-order mark, its lines ended by `\n` or `\r\n`.
///
/// UTF-16 is detected by its byte-order mark, or by the zero byte in an ASCII character. Bytes in
/// any other encoding stay as they are: names, paths and passwords are bytes. A text without a
/// single `\n` that has `\r` has classic Mac OS line endings.
///
/// # Errors
/// If it is invalid UTF-16.
pub fn decode(bytes: Vec<u8>) -> io::Result<Vec<u8>> {
    let mut text = match bytes.as_slice() {
        [0xEF, 0xBB, 0xBF, rest @ ..] => rest.to_vec(),
        [0xFF, 0xFE, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xFE, 0xFF, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        [first, 0, ..] if *first != 0 => utf16(&bytes, u16::from_le_bytes)?,
        [0, second, ..] if *second != 0 => utf16(&bytes, u16::from_be_bytes)?,
        _ => bytes,
    };
    if !text.contains(&b'\n') {
        text.iter_mut().filter(|byte| **byte == b'\r').for_each(|byte| *byte = b'\n');
    }
    Ok(text)
}

fn utf16(bytes: &[u8], read: fn([u8; 2]) -> u16) -> io::Result<Vec<u8>> {
    let (units, rest) = bytes.as_chunks::<2>();
    let text = char::decode_utf16(units.iter().copied().map(read)).collect::<Result<String, _>>();
    match text {
        Ok(text) if rest.is_empty() => Ok(text.into_bytes()),
        _ => Err(io::Error::new(ErrorKind::InvalidData, "the file is not valid UTF-16")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_the_same_however_they_were_saved() {
        let text = "# café 🐟\r\nmaxmemory 1mb\r\n";
        let units = || text.encode_utf16();
        let le: Vec<u8> = units().flat_map(u16::to_le_bytes).collect();
        let be: Vec<u8> = units().flat_map(u16::to_be_bytes).collect();
        let saved = [
            text.as_bytes().to_vec(),
            [b"\xEF\xBB\xBF", text.as_bytes()].concat(),
            [b"\xFF\xFE", le.as_slice()].concat(),
            [b"\xFE\xFF", be.as_slice()].concat(),
            le,
            be,
        ];
        for bytes in saved {
            assert_eq!(decode(bytes).expect("text"), text.as_bytes());
        }
        assert_eq!(decode(b"hz 1\rport 2\r".to_vec()).expect("text"), b"hz 1\nport 2\n");
        assert_eq!(decode(b"caf\xE9 \"\r\"\n".to_vec()).expect("text"), b"caf\xE9 \"\r\"\n");
        assert_eq!(decode(Vec::new()).expect("text"), b"");
        for broken in [b"\xFF\xFEa\0b".as_slice(), b"\xFF\xFE\x00\xD8a\0", b"a\0b"] {
            decode(broken.to_vec()).expect_err("broken UTF-16");
        }
    }
}
