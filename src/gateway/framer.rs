//! The framer: splits a node's byte stream into frames.

use crate::resp::scanner::{Malformed, Scanner, StreamScanner};

/// A frame that the router passes on or discards as it arrives.
#[derive(Debug)]
pub(super) struct Unbuffered {
    pub scanner: StreamScanner,
    /// The frame answers the link's oldest request, and is no push.
    pub is_reply: bool,
}

/// The state of a link's incomplete frame, which is normally buffered until its rest arrives.
#[derive(Debug, Default)]
pub(super) struct Framer {
    partial: Vec<u8>,
    scanner: Scanner,
    pub unbuffered: Option<Box<Unbuffered>>,
}

impl Framer {
    pub fn buffered(&self) -> usize {
        self.partial.len()
    }

    pub fn partial(&self) -> &[u8] {
        &self.partial
    }

    /// Stops buffering the incomplete frame, and returns the bytes that have arrived.
    ///
    /// # Errors
    /// If these bytes are not RESP.
    pub fn release(&mut self) -> Result<Vec<u8>, Malformed> {
        let mut scanner = StreamScanner::default();
        scanner.frame_end(&self.partial)?;
        let start = std::mem::take(self).partial;
        self.unbuffered =
            Some(Box::new(Unbuffered { scanner, is_reply: !start.starts_with(b">") }));
        Ok(start)
    }

    /// Passes each frame that `bytes` complete to `each`.
    ///
    /// # Errors
    /// If the bytes are not RESP, or `each` fails.
    #[inline]
    pub fn feed(
        &mut self,
        bytes: &[u8],
        mut each: impl FnMut(&[u8]) -> Result<(), Malformed>,
    ) -> Result<(), Malformed> {
        let mut rest = bytes;
        if !self.partial.is_empty() {
            self.partial.extend_from_slice(bytes);
            rest = &self.partial;
        }
        while let Some(len) = self.scanner.frame_len(rest)? {
            each(&rest[..len])?;
            rest = &rest[len..];
        }
        if rest.len() != self.partial.len() {
            self.partial = rest.to_vec();
        }
        Ok(())
    }
}
