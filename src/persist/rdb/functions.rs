//! The payload of FUNCTION DUMP and RESTORE: each library as in a snapshot, and the footer of a
//! value's payload.
//!
//! ```text
//! (F5 | string)… | version (2 bytes LE) | CRC-64 of everything before it (8 bytes LE)
//! ```

use std::sync::Arc;

use super::dump::checksum;
use super::{RdbError, Reader, Version, Writer};

const LIBRARY: u8 = 0xf5;
/// The first RDB version with functions.
const VERSION: u16 = 10;

/// Why a payload is refused.
#[derive(Debug, thiserror::Error)]
pub enum PayloadError {
    #[error("the version is too new or the checksum does not match")]
    Footer,
    #[error("it holds something that is no library")]
    Kind,
    #[error("a library cannot be read")]
    Source(#[source] RdbError),
}

/// The payload of libraries, given by their texts.
#[must_use]
pub fn write(sources: &[Arc<[u8]>], compress: bool) -> Vec<u8> {
    let mut writer = Writer::new(compress);
    for source in sources {
        writer.byte(LIBRARY);
        writer.string(source);
    }
    writer.out.extend(VERSION.to_le_bytes());
    let checksum = checksum(&writer.out);
    writer.out.extend(checksum.to_le_bytes());
    writer.out
}

/// The texts of the libraries in a payload.
///
/// # Errors
/// If the footer is wrong, or the rest malformed.
pub fn read(payload: &[u8]) -> Result<Vec<Vec<u8>>, PayloadError> {
    let (signed, stored) = payload.split_last_chunk::<8>().ok_or(PayloadError::Footer)?;
    let (libraries, version) = signed.split_last_chunk::<2>().ok_or(PayloadError::Footer)?;
    if Version::of_payload(*version).is_newer() || u64::from_le_bytes(*stored) != checksum(signed) {
        return Err(PayloadError::Footer);
    }
    let mut reader = Reader::new(libraries);
    let mut sources = Vec::new();
    while reader.position() < libraries.len() as u64 {
        if reader.byte().map_err(PayloadError::Source)? != LIBRARY {
            return Err(PayloadError::Kind);
        }
        sources.push(reader.string().map_err(PayloadError::Source)?);
    }
    Ok(sources)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn payloads_are_those_of_redis() {
        let none = [0x0a, 0x00, 0x5d, 0x9b, 0x5c, 0x40, 0x0f, 0x7f, 0xa2, 0xda];
        assert_eq!(write(&[], true), none);
        let sources: Vec<Arc<[u8]>> = vec![Arc::from(&b"#!lua name=a\nx"[..]), Arc::from([7; 90])];
        let payload = write(&sources, true);
        let read = read(&payload).expect("our own");
        assert!(read.iter().map(Vec::as_slice).eq(sources.iter().map(|source| &**source)));
    }

    #[test]
    fn damaged_payloads_are_refused() {
        let payload = write(&[Arc::from(&b"#!lua name=a\nx"[..])], false);
        for at in 0..payload.len() {
            let mut damaged = payload.clone();
            damaged[at] ^= 0x40;
            assert_matches!(read(&damaged), Err(PayloadError::Footer), "byte {at}");
        }
        assert_matches!(read(&payload[..5]), Err(PayloadError::Footer));
    }
}
