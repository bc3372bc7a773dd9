//! AOF preallocation, and checksum records (seals) that mark how much of it is used.
//!
//! Appending changes a file's length, so every fsync also waits for the file system's journal. With
//! preallocated space, an fsync writes only the commands. The space is padding: lines of `#`, which
//! Redis skips like any annotation.
//!
//! After a machine crash, unwritten blocks still contain padding, even in the middle of a command.
//! So each write into the space ends with a seal: an annotation with the length and CRC-64 of the
//! bytes since the previous seal. Seals of length zero begin and end the checksummed region:
//!
//! ```text
//! #SEAL:0:0000000000000000 CRLF
//! *3 CRLF $3 CRLF SET CRLF ... #SEAL:62:85d59c3ab0f1f1f5 CRLF
//! ############################################################### LF
//!
//! #SEAL:0:ffffffffffffffff CRLF, where the space was given back
//! ```
//!
//! Each seal is synced before anything is written after it. So in a file that ends with padding,
//! only an interrupted write can follow the latest seal, unless that seal ends the region.
//! [`ending`] finds the valid part of such a file.

use std::io::{self, Read, Seek, SeekFrom};

use crc_fast::{CrcAlgorithm, Digest};

use super::scan::{Item, ScanError, Scanner};

/// The length of a padding line. Lines end at file offsets that are multiples of it.
pub const LINE_BYTES: u64 = 64;
/// The maximum length of a seal.
pub const SEAL_MAX: u64 = 64;
const MARK: &[u8] = b"#SEAL:";
/// The most bytes after the latest valid seal that can be padding or a torn write: just over twice
/// the largest preallocation.
const LOOK_BYTES: u64 = 129 * 1024 * 1024;

/// A checksum record: the length and CRC-64 of the bytes since the previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seal {
    pub len: u64,
    pub crc: u64,
}

impl Seal {
    /// Marks the start of checksummed writes.
    pub const BEGIN: Seal = Seal { len: 0, crc: 0 };
    /// Marks the end of checksummed writes.
    pub const END: Seal = Seal { len: 0, crc: u64::MAX };

    /// The seal of these bytes, which must not be empty.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Seal {
        let crc = crc_fast::checksum(CrcAlgorithm::Crc64Redis, bytes);
        Seal { len: bytes.len() as u64, crc }
    }

    /// Appends the seal to `out`, which starts at file offset `start`. The seal ends at a position
    /// where the rest of the padding line is still a valid annotation.
    pub fn write(self, start: u64, out: &mut Vec<u8>) {
        out.extend_from_slice(MARK);
        out.extend_from_slice(self.text().as_bytes());
        if (start + out.len() as u64 + 2) % LINE_BYTES == LINE_BYTES - 1 {
            out.push(b' ');
        }
        out.extend_from_slice(b"\r\n");
    }

    fn text(self) -> String {
        format!("{}:{:016x}", self.len, self.crc)
    }

    /// Parses an annotation, with or without its line end, as a seal. Flipping a single bit never
    /// gives another spelling of the same seal.
    #[must_use]
    pub fn parse(line: &[u8]) -> Option<Seal> {
        let text = line.strip_prefix(MARK)?;
        let text = text.strip_suffix(b"\r\n").unwrap_or(text);
        let text = std::str::from_utf8(text.strip_suffix(b" ").unwrap_or(text)).ok()?;
        let (len, crc) = text.split_once(':')?;
        let seal = Seal { len: len.parse().ok()?, crc: u64::from_str_radix(crc, 16).ok()? };
        (seal.text() == text).then_some(seal)
    }
}

/// The padding between two file offsets.
#[must_use]
pub fn space(from: u64, to: u64) -> Vec<u8> {
    let mut bytes = vec![b'#'; (to - from) as usize];
    let first = LINE_BYTES - 1 - from % LINE_BYTES;
    for end in bytes.iter_mut().skip(first as usize).step_by(LINE_BYTES as usize) {
        *end = b'\n';
    }
    if let Some(last) = bytes.last_mut() {
        *last = b'\n';
    }
    bytes
}

/// Whether an annotation is padding.
fn is_space(line: &[u8]) -> bool {
    line.iter().all(|&byte| byte == b'#')
}

/// Checks seals while a file is read.
#[derive(Default)]
pub(super) struct Checker {
    /// The checksum and length of the bytes since the latest seal.
    since: Option<(Digest, u64)>,
    /// The offset where those bytes begin.
    start: u64,
}

impl Checker {
    /// Adds bytes that are not a seal.
    pub(super) fn pass(&mut self, bytes: &[u8]) {
        if let Some((digest, len)) = &mut self.since {
            digest.update(bytes);
            *len += bytes.len() as u64;
        }
    }

    /// Verifies a seal that ends at offset `end` against the bytes before it. If the start of those
    /// bytes is unknown, the seal is accepted.
    pub(super) fn meet(&mut self, seal: Seal, end: u64) -> bool {
        if seal == Seal::END {
            *self = Checker::default();
            return true;
        }
        let since = self.since.take().map(|(digest, len)| Seal { len, crc: digest.finalize() });
        let holds = seal.len == 0 || since.is_none_or(|since| since == seal);
        if holds {
            self.since = Some((Digest::new(CrcAlgorithm::Crc64Redis), 0));
            self.start = end;
        }
        holds
    }

    /// The end of the latest valid seal; 0 if there is none, or if it is [`Seal::END`].
    pub(super) fn sealed(&self) -> u64 {
        self.start
    }
}

/// The state of a file that ends with preallocated space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ending {
    /// Bytes up to the latest seal.
    pub sealed: u64,
    /// An incomplete (torn) write follows the seal.
    pub is_torn: bool,
}

/// Finds the end of the valid data in a preallocated file. `None` if the file has no padding at its
/// end, or the data before it is not sealed.
///
/// # Errors
/// If the file cannot be read, or is corrupt before its latest seal.
pub fn ending<F: Read + Seek>(file: &mut F, size: u64) -> Result<Option<Ending>, ScanError> {
    let failed = |offset: u64| move |cause: io::Error| ScanError::Read { offset, cause };
    let last = read_from(file, size.saturating_sub(LINE_BYTES)).map_err(failed(size))?;
    let ends_with_space = last == space(size.saturating_sub(LINE_BYTES), size);
    let is_unwritten = last.iter().all(|&byte| byte == 0);
    if size < LINE_BYTES || !(ends_with_space || is_unwritten) {
        return Ok(None);
    }
    file.rewind().map_err(failed(0))?;
    let mut scanner = Scanner::new(&mut *file, 0, size);
    let mut is_torn = false;
    let error = loop {
        match scanner.next_item() {
            Ok(None) => break None,
            Ok(Some(Item::Annotation(line))) if is_space(line) => {}
            Ok(Some(Item::Annotation(line))) if Seal::parse(line).is_some() => is_torn = false,
            Ok(Some(_)) => is_torn = true,
            Err(error @ ScanError::Read { .. }) => return Err(error),
            Err(error) => break Some(error),
        }
    };
    let sealed = scanner.sealed();
    if sealed == 0 {
        return Ok(None);
    }
    let Some(error) = error else { return Ok(Some(Ending { sealed, is_torn })) };
    if size.saturating_sub(sealed) > LOOK_BYTES {
        // Trailing zeros without a padding line are not redpoll's preallocation.
        return if ends_with_space { Err(error) } else { Ok(None) };
    }
    let tail = read_from(file, sealed).map_err(failed(sealed))?;
    // Padding may be partly unwritten if the machine crashed before it was used.
    let is_blank = tail.iter().all(|byte| b"#\n\0".contains(byte));
    match (is_blank, ends_with_space) {
        (true, _) => Ok(Some(Ending { sealed, is_torn: false })),
        (false, false) => Ok(None),
        // Only the last write can be torn. A valid seal after the damage means that synced data is
        // corrupt.
        (false, true) if has_seal(&tail) => Err(error),
        (false, true) => Ok(Some(Ending { sealed, is_torn: true })),
    }
}

/// Reads a file from `start` to its end, but at most `LOOK_BYTES`.
fn read_from<F: Read + Seek>(file: &mut F, start: u64) -> io::Result<Vec<u8>> {
    file.seek(SeekFrom::Start(start))?;
    let mut bytes = Vec::new();
    file.take(LOOK_BYTES).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Whether these bytes contain a seal that matches the bytes before it. Returns true if the search
/// would take too long.
fn has_seal(bytes: &[u8]) -> bool {
    let mut left = 4 * bytes.len() as u64;
    let mut from = 0;
    while let Some(found) = bytes[from..].windows(MARK.len()).position(|some| some == MARK) {
        let at = from + found;
        from = at + MARK.len();
        let line = &bytes[at..bytes.len().min(at + SEAL_MAX as usize)];
        let line = line.split(|&byte| byte == b'\r').next().unwrap_or_default();
        let Some(seal) = Seal::parse(line).filter(|seal| (1..=at as u64).contains(&seal.len))
        else {
            continue;
        };
        if left < seal.len || Seal::of(&bytes[at - seal.len as usize..at]) == seal {
            return true;
        }
        left -= seal.len;
    }
    false
}

#[cfg(test)]
mod tests;
