//! The frames of a trunk: their encoding, and the decoder that splits a byte stream into them.
//!
//! A frame has a kind (one byte), a link ID (eight bytes), a length (four bytes) and, for some
//! kinds, a payload of that length. Numbers are big-endian.

pub const HEADER_LEN: usize = 13;
/// The most bytes in a frame's payload.
pub const PAYLOAD_MAX: usize = 64 * 1024;

/// The number of a link on its trunk. The gateway counts from 1, and never reuses a number.
pub type LinkId = u64;

/// A peer has broken this rule of the protocol, so the trunk must close.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Violation(pub &'static str);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The gateway opens a link. The payload is the client's login.
    Open = 1,
    Data,
    /// The link's sender may send as many further bytes as the length says.
    Credit,
    /// Ends a link, after its data.
    Close,
    /// The node has not opened a link, and has run none of its requests. The payload is the error
    /// for the client. Without a payload, the node takes no further links on this trunk.
    Refuse,
    /// The link's connection is ending, so the node must close the link if a request blocks.
    Abandon,
    /// In place of a link ID, it has the window that its sender asks for, or zero for the full one.
    Ping,
    /// The node's answer to a `Ping`, or its own request for a window, in the same form.
    Pong,
}

impl Kind {
    pub const ALL: [Kind; 8] = [
        Kind::Open,
        Kind::Data,
        Kind::Credit,
        Kind::Close,
        Kind::Refuse,
        Kind::Abandon,
        Kind::Ping,
        Kind::Pong,
    ];

    pub fn has_payload(self) -> bool {
        matches!(self, Kind::Open | Kind::Data | Kind::Refuse)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    pub kind: Kind,
    pub link: LinkId,
    pub len: usize,
}

impl Header {
    #[inline]
    pub fn encode(self, out: &mut Vec<u8>) {
        let mut bytes = [self.kind as u8; HEADER_LEN];
        bytes[1..9].copy_from_slice(&self.link.to_be_bytes());
        bytes[9..].copy_from_slice(&(self.len as u32).to_be_bytes());
        out.extend_from_slice(&bytes);
    }

    /// The header at the start of `bytes`, or `None` if it is incomplete.
    #[inline]
    fn decode(bytes: &[u8]) -> Result<Option<Header>, Violation> {
        let Some(&[kind, link @ .., a, b, c, d]) = bytes.first_chunk::<HEADER_LEN>() else {
            return Ok(None);
        };
        let kind = Kind::ALL.get(usize::from(kind).wrapping_sub(1));
        let kind = *kind.ok_or(Violation("unknown kind of frame"))?;
        let len = u32::from_be_bytes([a, b, c, d]) as usize;
        let len_max = match kind {
            Kind::Credit => usize::MAX,
            _ if kind.has_payload() => PAYLOAD_MAX,
            _ => 0,
        };
        if len > len_max {
            return Err(Violation("frame is too long"));
        }
        Ok(Some(Header { kind, link: u64::from_be_bytes(link), len }))
    }

    #[inline]
    fn frame_len(self) -> usize {
        HEADER_LEN + if self.kind.has_payload() { self.len } else { 0 }
    }
}

/// Splits a byte stream into frames. It buffers at most one incomplete frame.
#[derive(Debug, Default)]
pub struct Decoder {
    partial: Vec<u8>,
}

impl Decoder {
    /// Passes the header and the payload of each frame that `bytes` complete to `each`.
    ///
    /// # Errors
    /// If a header is invalid, or `each` fails.
    #[inline]
    pub fn feed(
        &mut self,
        mut bytes: &[u8],
        mut each: impl FnMut(Header, &[u8]) -> Result<(), Violation>,
    ) -> Result<(), Violation> {
        while !bytes.is_empty() {
            if self.partial.is_empty()
                && let Some(header) = Header::decode(bytes)?
                && let Some(frame) = bytes.split_off(..header.frame_len())
            {
                each(header, &frame[HEADER_LEN..])?;
                continue;
            }
            let wanted = Header::decode(&self.partial)?.map_or(HEADER_LEN, Header::frame_len);
            let (now, later) = bytes.split_at(bytes.len().min(wanted - self.partial.len()));
            self.partial.extend_from_slice(now);
            bytes = later;
            let header = Header::decode(&self.partial)?;
            if let Some(header) = header.filter(|it| it.frame_len() == self.partial.len()) {
                each(header, &std::mem::take(&mut self.partial)[HEADER_LEN..])?;
            }
        }
        Ok(())
    }
}
