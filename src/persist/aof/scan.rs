//! Sequential reading of the commands in an AOF.

use std::io::{self, ErrorKind, Read};
use std::ops::Range;

use super::grammar::{self, Fault, Piece};
use super::seal::{Checker, Seal};

/// Bytes read at once.
const CHUNK_BYTES: usize = 256 * 1024;

/// A command or annotation from a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Item<'a> {
    /// A command's raw bytes, and the positions of its arguments.
    Command(&'a [u8], &'a [Range<usize>]),
    /// An annotation without its line end.
    Annotation(&'a [u8]),
}

impl<'a> Item<'a> {
    /// The seconds of a `#TS:` annotation.
    #[must_use]
    pub fn timestamp(&self) -> Option<u64> {
        let Item::Annotation(text) = self else { return None };
        let digits = text.strip_prefix(b"#TS:")?;
        let count = digits.iter().take_while(|byte| byte.is_ascii_digit()).count();
        // As with C's `atol`, a non-numeric text is 0.
        Some(std::str::from_utf8(&digits[..count]).ok()?.parse().unwrap_or(0))
    }

    /// A command's name as it was sent.
    #[must_use]
    pub fn name(&self) -> Option<&'a [u8]> {
        match self {
            Item::Command(bytes, args) => Some(&bytes[args.first()?.clone()]),
            Item::Annotation(_) => None,
        }
    }
}

/// The reason why reading cannot continue.
#[derive(Debug, thiserror::Error)]
pub enum ScanError {
    #[error("could not read at byte {offset}")]
    Read {
        offset: u64,
        #[source]
        cause: io::Error,
    },
    #[error("at byte {offset}: {fault}")]
    Content {
        /// The offset of the error in the file.
        offset: u64,
        /// The number of lines before the error.
        lines: u64,
        fault: Fault,
        /// The file is truncated rather than corrupt.
        is_end: bool,
    },
}

/// A reader of a file's commands. It stops at the first error.
pub struct Scanner<R> {
    source: R,
    buffer: Vec<u8>,
    /// The index of the first unconsumed byte in the buffer.
    at: usize,
    /// The file offset of that byte.
    offset: u64,
    /// The file's size in bytes.
    size: u64,
    lines: u64,
    /// The offset of a MULTI whose EXEC has not been read.
    open: Option<u64>,
    ranges: Vec<Range<usize>>,
    seals: Checker,
}

impl<R: Read> Scanner<R> {
    /// Reads `source`, which starts at `offset` in a file of `size` bytes.
    pub fn new(source: R, offset: u64, size: u64) -> Scanner<R> {
        Scanner {
            source,
            buffer: Vec::new(),
            at: 0,
            offset,
            size,
            lines: 0,
            open: None,
            ranges: Vec::new(),
            seals: Checker::default(),
        }
    }

    /// The file offset up to which input is consumed.
    #[must_use]
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// The number of lines consumed.
    #[must_use]
    pub fn lines(&self) -> u64 {
        self.lines
    }

    /// The offset at which the file can be truncated without leaving anything incomplete: the start
    /// of an open transaction, or else the current position.
    #[must_use]
    pub fn truncation_point(&self) -> u64 {
        self.open.unwrap_or(self.offset)
    }

    /// The offset after the latest valid checksum record; 0 if there is none, or if that record
    /// ends the checksummed region.
    #[must_use]
    pub fn sealed(&self) -> u64 {
        self.seals.sealed()
    }

    /// Whether the current position is inside a transaction.
    #[must_use]
    pub fn is_in_transaction(&self) -> bool {
        self.open.is_some()
    }

    /// The next item; `None` at the end.
    ///
    /// # Errors
    /// If it cannot be read or is not a valid command.
    pub fn next_item(&mut self) -> Result<Option<Item<'_>>, ScanError> {
        let piece = loop {
            let rest = &self.buffer[self.at..];
            if rest.is_empty() {
                if self.fill(1)? == 0 {
                    return Ok(None);
                }
                continue;
            }
            match grammar::piece(rest) {
                Ok(piece) => break piece,
                Err(flaw) => {
                    let buffered = self.offset + rest.len() as u64;
                    let may_come = self.size.max(buffered) - buffered >= flaw.missing;
                    // Double the amount each time, so that a long command is not parsed over and
                    // over.
                    let wanted = flaw.missing.max(rest.len() as u64);
                    if flaw.is_end && may_come && self.fill(wanted)? > 0 {
                        continue;
                    }
                    if !flaw.is_end
                        && let Some(zeros) = self.unwritten_end()?
                    {
                        return Err(zeros);
                    }
                    return Err(ScanError::Content {
                        offset: self.offset + flaw.at as u64,
                        lines: self.lines + flaw.lines,
                        fault: self.completed(flaw.fault, flaw.at),
                        is_end: flaw.is_end,
                    });
                }
            }
        };
        self.check(&piece)?;
        Ok(Some(self.take(piece)))
    }

    /// Returns a truncation error if the rest of the file is only zeros, possibly after an
    /// incomplete item. A crash leaves such a file if the file system has recorded the new length
    /// but not yet written the data.
    fn unwritten_end(&mut self) -> Result<Option<ScanError>, ScanError> {
        let rest = &self.buffer[self.at..];
        let written = rest.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
        let without =
            || written == 0 || grammar::piece(&rest[..written]).is_err_and(|flaw| flaw.is_end);
        if written == rest.len() || !without() {
            return Ok(None);
        }
        let offset = self.offset + written as u64;
        let mut more = vec![0; CHUNK_BYTES];
        let mut read = offset;
        loop {
            match self.source.read(&mut more) {
                Ok(0) => break,
                Ok(count) if more[..count].iter().any(|&byte| byte != 0) => return Ok(None),
                Ok(count) => read += count as u64,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(cause) => return Err(ScanError::Read { offset: read, cause }),
            }
        }
        let lines = self.lines;
        let fault = Fault::Unwritten;
        Ok(Some(ScanError::Content { offset, lines, fault, is_end: true }))
    }

    /// Passes a piece to the verification of checksum records.
    fn check(&mut self, piece: &Piece) -> Result<(), ScanError> {
        let len = match piece {
            Piece::Annotation(len) => *len,
            Piece::Command(command) => command.len,
        };
        let bytes = &self.buffer[self.at..self.at + len];
        let seal = matches!(piece, Piece::Annotation(_)).then(|| Seal::parse(bytes)).flatten();
        match seal {
            None => self.seals.pass(bytes),
            Some(seal) if self.seals.meet(seal, self.offset + len as u64) => {}
            Some(_) => {
                let offset = self.offset;
                let lines = self.lines;
                return Err(ScanError::Content {
                    offset,
                    lines,
                    fault: Fault::Seal,
                    is_end: false,
                });
            }
        }
        Ok(())
    }

    /// The fault as it would be reported with the whole file in the buffer.
    fn completed(&self, fault: Fault, at: usize) -> Fault {
        match fault {
            Fault::Short { wanted, got } => {
                let got = self.size.saturating_sub(self.offset + at as u64).max(got);
                Fault::Short { wanted, got }
            }
            other => other,
        }
    }

    /// Consumes a parsed piece.
    fn take(&mut self, piece: Piece) -> Item<'_> {
        let start = self.at;
        match piece {
            Piece::Annotation(len) => {
                self.advance(len);
                let line = &self.buffer[start..start + len - 1];
                Item::Annotation(line.strip_suffix(b"\r").unwrap_or(line))
            }
            Piece::Command(command) => {
                let name = &self.buffer[start..][command.args[0].clone()];
                if name.eq_ignore_ascii_case(b"MULTI") {
                    self.open.get_or_insert(self.offset);
                } else if name.eq_ignore_ascii_case(b"EXEC") {
                    self.open = None;
                }
                self.lines += command.lines;
                self.advance(command.len);
                self.ranges.clear();
                self.ranges.extend_from_slice(&command.args);
                Item::Command(&self.buffer[start..start + command.len], &self.ranges)
            }
        }
    }

    fn advance(&mut self, len: usize) {
        self.at += len;
        self.offset += len as u64;
    }

    /// Reads about `wanted` more bytes. Returns the number read, which is 0 at the end.
    fn fill(&mut self, wanted: u64) -> Result<usize, ScanError> {
        self.buffer.drain(..self.at);
        self.at = 0;
        let buffered = self.buffer.len();
        let wanted = usize::try_from(wanted).unwrap_or(CHUNK_BYTES).max(CHUNK_BYTES);
        let mut limited = self.source.by_ref().take(wanted as u64);
        match limited.read_to_end(&mut self.buffer) {
            Ok(read) => Ok(read),
            // Return the bytes read before the error, which the next read will report again.
            Err(_) if self.buffer.len() > buffered => Ok(self.buffer.len() - buffered),
            Err(cause) if cause.kind() == ErrorKind::UnexpectedEof => Ok(0),
            Err(cause) => Err(ScanError::Read { offset: self.offset + buffered as u64, cause }),
        }
    }
}
