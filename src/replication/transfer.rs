//! Framing of the snapshot in a full sync: a length prefix, or an EOF mark.
//!
//! ```text
//! $<length>\r\n <length bytes>            a file
//! $EOF:<40 bytes>\r\n <bytes> <the same 40 bytes>
//! ```

use crate::base::Rng;

/// Length of the EOF mark.
pub const MARK_LEN: usize = 40;

/// The EOF mark, which ends a snapshot of unknown length.
pub type Mark = [u8; MARK_LEN];

/// A random EOF mark, which a snapshot is extremely unlikely to contain.
#[must_use]
pub fn random_mark(rng: &mut Rng) -> Mark {
    crate::base::ReplId::random(rng).to_text()
}

/// The reason why a snapshot transfer failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    #[error("the primary aborted the full sync: {0}")]
    Refused(String),
    #[error("the primary sent an invalid full sync header")]
    NoHeader,
}

/// How the end of a snapshot is detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Framing {
    Length(u64),
    Mark(Mark),
}

impl Framing {
    /// Parses the header line before a snapshot. Returns `None` for a keepalive (an empty line).
    ///
    /// # Errors
    /// If the line is an error reply or not a header.
    pub fn parse(line: &[u8]) -> Result<Option<Framing>, TransferError> {
        if line.is_empty() {
            return Ok(None);
        }
        if line[0] == b'-' {
            let text = String::from_utf8_lossy(&line[1..]).into_owned();
            return Err(TransferError::Refused(text));
        }
        let rest = line.strip_prefix(b"$").ok_or(TransferError::NoHeader)?;
        if let Some(mark) = rest.strip_prefix(b"EOF:") {
            let mark = mark.get(..MARK_LEN).and_then(|mark| mark.try_into().ok());
            return mark.map(|mark| Some(Framing::Mark(mark))).ok_or(TransferError::NoHeader);
        }
        let length = std::str::from_utf8(rest).ok().and_then(|digits| digits.parse().ok());
        length.map(|length| Some(Framing::Length(length))).ok_or(TransferError::NoHeader)
    }

    /// The header line that precedes the snapshot.
    #[must_use]
    pub fn header(&self) -> Vec<u8> {
        match self {
            Framing::Length(length) => format!("${length}\r\n").into_bytes(),
            Framing::Mark(mark) => [b"$EOF:", mark.as_slice(), b"\r\n"].concat(),
        }
    }
}

/// The decoder for a snapshot that is being received.
#[derive(Clone, Debug)]
pub struct Body {
    framing: Framing,
    received: u64,
    /// The last bytes received, held back because they may be part of the EOF mark.
    held: Vec<u8>,
}

/// The result of [`Body::take`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Taken {
    /// The number of input bytes that belong to the snapshot or its framing.
    pub used: usize,
    pub is_complete: bool,
}

impl Body {
    #[must_use]
    pub fn new(framing: Framing) -> Body {
        Body { framing, received: 0, held: Vec::new() }
    }

    /// Bytes received so far, including the EOF mark.
    #[must_use]
    pub fn received(&self) -> u64 {
        self.received
    }

    /// The snapshot's size, if it is known.
    #[must_use]
    pub fn total(&self) -> Option<u64> {
        match self.framing {
            Framing::Length(length) => Some(length),
            Framing::Mark(_) => None,
        }
    }

    /// Consumes received bytes, and appends to `content` those that certainly belong to the
    /// snapshot.
    ///
    /// The EOF mark is looked for only at the end of the input, because the primary sends nothing
    /// after it until the replica has acknowledged the snapshot.
    pub fn take(&mut self, bytes: &[u8], content: &mut Vec<u8>) -> Taken {
        match self.framing {
            Framing::Length(length) => {
                let left = length - self.received;
                let used = bytes.len().min(usize::try_from(left).unwrap_or(usize::MAX));
                content.extend_from_slice(&bytes[..used]);
                self.received += used as u64;
                Taken { used, is_complete: self.received == length }
            }
            Framing::Mark(mark) => {
                self.received += bytes.len() as u64;
                self.held.extend_from_slice(bytes);
                let is_complete = self.held.ends_with(&mark);
                let sure = self.held.len().saturating_sub(MARK_LEN);
                content.extend(self.held.drain(..sure));
                Taken { used: bytes.len(), is_complete }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::base::Rng;

    #[test]
    fn headers_are_read_as_they_are_written() {
        let mark = random_mark(&mut Rng::from_seed(5));
        for framing in [Framing::Length(0), Framing::Length(u64::MAX), Framing::Mark(mark)] {
            let line = framing.header();
            let line = line.strip_suffix(b"\r\n").expect("a line");
            assert_eq!(Framing::parse(line), Ok(Some(framing)));
        }
        assert_eq!(Framing::parse(b""), Ok(None));
        let refused = TransferError::Refused("ERR no".into());
        assert_eq!(Framing::parse(b"-ERR no"), Err(refused));
        for bad in [&b"+OK"[..], b"$", b"$-1", b"$EOF:abc", b"$12x"] {
            assert_eq!(Framing::parse(bad), Err(TransferError::NoHeader));
        }
    }

    proptest! {
        #[test]
        fn snapshot_is_decoded_however_the_input_is_split(
            copy in proptest::collection::vec(any::<u8>(), 0..300),
            after in proptest::collection::vec(any::<u8>(), 0..20),
            cuts in proptest::collection::vec(1..60_usize, 1..40),
            marked: bool,
        ) {
            let mark = random_mark(&mut Rng::from_seed(copy.len() as u64));
            let (framing, mut wire) = if marked {
                (Framing::Mark(mark), [copy.as_slice(), &mark].concat())
            } else {
                (Framing::Length(copy.len() as u64), copy.clone())
            };
            if !marked {
                wire.extend(&after);
            }
            let mut body = Body::new(framing);
            let mut content = Vec::new();
            let mut at = 0;
            let mut cuts = cuts.iter().cycle();
            loop {
                let cut = (at + cuts.next().expect("it repeats")).min(wire.len());
                let taken = body.take(&wire[at..cut], &mut content);
                at += taken.used;
                if taken.is_complete {
                    break;
                }
                prop_assert!(at < wire.len(), "the end was missed");
            }
            prop_assert_eq!(content, copy);
            prop_assert_eq!(at, wire.len() - if marked { 0 } else { after.len() });
        }
    }
}
