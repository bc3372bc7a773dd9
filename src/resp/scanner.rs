//! The reply scanner: finds where a frame ends, without decoding it.
//!
//! Besides RESP it knows the frames that only a gateway's sessions send.

use crate::base::number::parse_i64;

/// The type byte of a refusal, an aggregate that replaces the reply of a request that has not run.
pub const REFUSAL: u8 = b'^';
/// The reply to a request that is answered with pushes, such as SUBSCRIBE.
pub const END_OF_PUSHES: &[u8] = b".\r\n";
/// The last frame of a session that another client has killed.
pub const KILLED: &[u8] = b"@\r\n";
/// Longer than any line that announces a length.
const HEADER_MAX: usize = 32;

/// The stream is not RESP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed;

/// The progress in one frame, so that its elements are not scanned again when more bytes arrive.
#[derive(Debug, Default)]
pub struct Scanner {
    /// The start of the next element.
    at: usize,
    /// The number of elements that remain after the one at `at`.
    later: usize,
}

impl Scanner {
    /// The length of the frame at the start of `input`. After `None`, the next call must pass the
    /// same frame with more bytes.
    ///
    /// # Errors
    /// If the bytes are not a valid frame.
    #[inline(always)]
    pub fn frame_len(&mut self, input: &[u8]) -> Result<Option<usize>, Malformed> {
        loop {
            let rest = &input[self.at..];
            let Some(line) = line_len(rest) else { return Ok(None) };
            let (body, elements) = announced(&rest[..line])?;
            if rest.len() - line < body {
                return Ok(None);
            }
            self.at += line + body;
            match self.later.checked_add(elements).ok_or(Malformed)? {
                0 => return Ok(Some(std::mem::take(&mut self.at))),
                left => self.later = left - 1,
            }
        }
    }
}

/// A scanner for a frame whose bytes the caller does not keep.
#[derive(Debug)]
pub struct StreamScanner {
    /// The start of the current line, up to [`HEADER_MAX`] bytes.
    line: Vec<u8>,
    /// The bytes that remain of the current string.
    body: usize,
    /// The number of elements whose lines have not ended.
    elements: usize,
}

impl Default for StreamScanner {
    fn default() -> StreamScanner {
        StreamScanner { line: Vec::new(), body: 0, elements: 1 }
    }
}

impl StreamScanner {
    /// Takes the frame's next bytes. If the frame ends in `input`, returns the offset of its end.
    ///
    /// # Errors
    /// If the bytes are not a valid frame.
    pub fn frame_end(&mut self, input: &[u8]) -> Result<Option<usize>, Malformed> {
        let mut rest = input;
        loop {
            let skipped = self.body.min(rest.len());
            self.body -= skipped;
            rest = &rest[skipped..];
            if self.body == 0 && self.elements == 0 {
                return Ok(Some(input.len() - rest.len()));
            }
            let line = line_len(rest);
            let kept = line.unwrap_or(rest.len()).min(HEADER_MAX - self.line.len());
            self.line.extend_from_slice(&rest[..kept]);
            let Some(line) = line else { return Ok(None) };
            let (body, elements) = announced(&self.line)?;
            self.line.clear();
            self.body = body;
            self.elements = (self.elements - 1).checked_add(elements).ok_or(Malformed)?;
            rest = &rest[line..];
        }
    }
}

/// The number of bytes and the number of elements that follow an element's first line.
#[inline(always)]
fn announced(line: &[u8]) -> Result<(usize, usize), Malformed> {
    Ok(match line[0] {
        b'+' | b'-' | b':' | b',' | b'#' | b'(' | b'_' | b'.' | b'@' => (0, 0),
        b'$' | b'=' | b'!' => (count(line)?.map_or(0, |len| len + 2), 0),
        b'*' | b'~' | b'>' | REFUSAL => (0, count(line)?.unwrap_or(0)),
        b'%' => (0, 2 * count(line)?.ok_or(Malformed)?),
        _ => return Err(Malformed),
    })
}

#[inline]
fn line_len(bytes: &[u8]) -> Option<usize> {
    bytes.iter().position(|&byte| byte == b'\n').map(|at| at + 1)
}

/// The length that a header announces, or `None` for null.
#[inline]
fn count(line: &[u8]) -> Result<Option<usize>, Malformed> {
    Ok(usize::try_from(integer(line).ok_or(Malformed)?).ok())
}

/// The number in an integer frame or in a header.
#[inline]
#[must_use]
pub fn integer(line: &[u8]) -> Option<i64> {
    parse_i64(line.get(1..)?.strip_suffix(b"\r\n")?)
}

/// What follows the header of a complete frame.
#[must_use]
pub fn body(frame: &[u8]) -> &[u8] {
    line_len(frame).map_or(&[], |line| &frame[line..])
}

/// The bytes of a complete bulk string.
#[must_use]
pub fn text(frame: &[u8]) -> &[u8] {
    body(frame).strip_suffix(b"\r\n").unwrap_or_default()
}

/// The number of frames inside a complete aggregate.
#[must_use]
pub fn len(frame: &[u8]) -> usize {
    line_len(frame).and_then(|line| announced(&frame[..line]).ok()).map_or(0, |it| it.1)
}

/// The frames inside a complete aggregate.
pub fn elements(frame: &[u8]) -> impl Iterator<Item = &[u8]> {
    frames(body(frame))
}

/// The complete frames that follow each other in `rest`.
pub fn frames(mut rest: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let len = Scanner::default().frame_len(rest).ok()??;
        rest.split_off(..len)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_ends_at_the_same_byte_however_it_arrives() {
        let frames = [
            "+OK\r\n",
            "+a status that is longer than any header\r\n",
            "$-1\r\n",
            "*-1\r\n",
            "*0\r\n",
            "$4\r\n\r\n^1\r\n",
            "*3\r\n%1\r\n,1.5\r\n~1\r\n_\r\n*0\r\n=5\r\ntxt:a\r\n",
        ];
        for frame in frames {
            let input = format!("{frame}:1\r\n").into_bytes();
            let mut scanner = Scanner::default();
            for len in 0..frame.len() {
                assert_eq!(scanner.frame_len(&input[..len]), Ok(None), "{frame:?}");
                let mut stream = StreamScanner::default();
                assert_eq!(stream.frame_end(&input[..len]), Ok(None), "{frame:?}");
                assert_eq!(stream.frame_end(&input[len..]), Ok(Some(frame.len() - len)));
            }
            assert_eq!(scanner.frame_len(&input), Ok(Some(frame.len())));
            assert_eq!(scanner.frame_len(&input), Ok(Some(frame.len())));
        }
    }

    #[test]
    fn invalid_headers_are_errors() {
        let huge = format!("%{}\r\n", i64::MAX).repeat(2);
        for input in ["\n", "$\n", "x\r\n", "*a\r\n", "%-1\r\n", &huge] {
            assert_eq!(Scanner::default().frame_len(input.as_bytes()), Err(Malformed), "{input}");
            assert_eq!(StreamScanner::default().frame_end(input.as_bytes()), Err(Malformed));
        }
    }
}
