//! The client side of RESP: encoding commands for peers and decoding their replies.
//!
//! The `redis-protocol` crate decodes scalar frames only. Its aggregate decoding recurses (8,000
//! nested arrays overflow the stack), restarts after every read, and loses the order of maps. This
//! module therefore collects aggregates on a bounded stack, reads each byte once, and checks every
//! length before the crate sees it.

use bytes::{Bytes, BytesMut};
use redis_protocol::error::RedisProtocolError;
use redis_protocol::resp3::decode::complete::decode_range;
use redis_protocol::resp3::types::RangeFrame;
use thiserror::Error;

use super::encoder::{Encoder, SHARED_MIN};
use super::value::Value;
use crate::base::number::parse_i64;

/// The maximum nesting depth of a reply. Servers' built-in replies nest to a depth of 5.
pub const DEPTH_MAX: usize = 64;
/// The maximum number of elements in one reply, including nested ones.
pub const ELEMENTS_MAX: usize = 1 << 24;
/// The maximum length of a string.
pub const STRING_MAX: usize = 512 * 1024 * 1024;
/// The maximum length of a status, an error or a number.
const LINE_MAX: usize = 64 * 1024;
/// The bytes to reserve for a string's length prefix and line endings.
const FRAMING: usize = 16;
/// The maximum number of elements to preallocate before they have arrived.
const RESERVED_MAX: usize = 64;

/// The reason why a peer's reply cannot be decoded. The rest of the stream is unusable too.
#[derive(Debug, Error)]
pub enum ReplyError {
    #[error("a reply begins with byte {0:#04x}")]
    UnknownKind(u8),
    #[error("a reply nests deeper than {DEPTH_MAX}")]
    TooDeep,
    #[error("a reply has more than {ELEMENTS_MAX} elements")]
    TooManyElements,
    #[error("a reply holds a line without an end")]
    TooLongLine,
    #[error("a reply announces an unacceptable length")]
    BadLength,
    #[error("a reply holds a malformed frame")]
    Malformed(#[source] RedisProtocolError),
}

/// An aggregate, such as an array or map, whose elements are still arriving.
#[derive(Debug)]
struct Open {
    kind: Kind,
    /// The number of missing elements. A map's keys and values count separately.
    left: usize,
    items: Vec<Value>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Array,
    Set,
    Push,
    Map,
    /// A RESP3 attribute: metadata for the next value, which is discarded.
    Attribute,
}

/// Decodes the replies of one connection, in whatever pieces they arrive.
#[derive(Debug, Default)]
pub struct ReplyDecoder {
    open: Vec<Open>,
    elements: usize,
    /// Bytes at the front of the input known to hold no line end.
    searched: usize,
}

impl ReplyDecoder {
    #[must_use]
    pub fn new() -> ReplyDecoder {
        ReplyDecoder::default()
    }

    /// Decodes the next reply from `input`, or returns `None` if it is incomplete. The complete
    /// parts of a partial reply are consumed too, so one decoder must see all of a connection's
    /// bytes.
    ///
    /// # Errors
    /// If the stream is invalid. The connection must be closed.
    pub fn decode(&mut self, input: &mut BytesMut) -> Result<Option<Value>, ReplyError> {
        while let Some(line) = self.line_len(input)? {
            let value = match input[0] {
                b'*' | b'~' | b'>' | b'%' | b'|' => {
                    let value = self.begin(&input[..line])?;
                    let _ = input.split_to(line + 2);
                    value
                }
                b'$' | b'=' | b'!' => match string_len(&input[..line])? {
                    Some(len) if input.len() < line + 2 + len + 2 => return Ok(None),
                    Some(len) => Some(scalar(input, line + 2 + len + 2)?),
                    None => {
                        let _ = input.split_to(line + 2);
                        Some(Value::Null)
                    }
                },
                b'-' => {
                    let frame = input.split_to(line + 2);
                    Some(Value::Error(Bytes::copy_from_slice(&frame[1..line])))
                }
                b'+' | b':' | b',' | b'#' | b'(' | b'_' => Some(scalar(input, line + 2)?),
                other => return Err(ReplyError::UnknownKind(other)),
            };
            self.searched = 0;
            if let Some(done) = value.and_then(|value| self.close(value)) {
                self.elements = 0;
                return Ok(Some(done));
            }
        }
        Ok(None)
    }

    /// The length of the first line without its CRLF, or `None` if it is incomplete.
    fn line_len(&mut self, input: &[u8]) -> Result<Option<usize>, ReplyError> {
        let from = self.searched.saturating_sub(1); // A read may end between CR and LF.
        let found = input[from.min(input.len())..].array_windows().position(|pair| pair == b"\r\n");
        self.searched = found.map_or(input.len(), |offset| from + offset);
        match found {
            _ if self.searched > LINE_MAX => Err(ReplyError::TooLongLine),
            Some(_) => Ok(Some(self.searched)),
            None => Ok(None),
        }
    }

    /// Begins an aggregate. Returns its value if it is empty or null, and so already complete.
    fn begin(&mut self, line: &[u8]) -> Result<Option<Value>, ReplyError> {
        let announced = parse_i64(&line[1..]).ok_or(ReplyError::BadLength)?;
        let kind = match line[0] {
            b'*' if announced == -1 => return Ok(Some(Value::NullArray)),
            b'*' => Kind::Array,
            b'~' => Kind::Set,
            b'>' => Kind::Push,
            b'%' => Kind::Map,
            _ => Kind::Attribute,
        };
        let len = usize::try_from(announced).map_err(|_| ReplyError::BadLength)?;
        let per_element = if matches!(kind, Kind::Map | Kind::Attribute) { 2 } else { 1 };
        let left = len.checked_mul(per_element).ok_or(ReplyError::TooManyElements)?;
        self.elements = self.elements.saturating_add(left);
        if self.elements > ELEMENTS_MAX {
            return Err(ReplyError::TooManyElements);
        }
        if left == 0 {
            return Ok(kind.value(Vec::new()));
        }
        if self.open.len() == DEPTH_MAX {
            return Err(ReplyError::TooDeep);
        }
        let items = Vec::with_capacity(left.min(RESERVED_MAX));
        self.open.push(Open { kind, left, items });
        Ok(None)
    }

    /// Adds a value to the innermost open aggregate. Returns the reply if that completes it.
    fn close(&mut self, mut value: Value) -> Option<Value> {
        while let Some(mut open) = self.open.pop() {
            open.items.push(value);
            open.left -= 1;
            if open.left > 0 {
                self.open.push(open);
                return None;
            }
            value = open.kind.value(open.items)?;
        }
        Some(value)
    }
}

impl Kind {
    /// The finished aggregate, or `None` for a discarded attribute.
    fn value(self, items: Vec<Value>) -> Option<Value> {
        match self {
            Kind::Array => Some(Value::Array(items)),
            Kind::Set => Some(Value::Set(items)),
            Kind::Push => Some(Value::Push(items)),
            Kind::Attribute => None,
            Kind::Map => {
                let mut items = items.into_iter();
                let pairs = std::iter::from_fn(|| Some((items.next()?, items.next()?)));
                Some(Value::Map(pairs.collect()))
            }
        }
    }
}

/// The announced length of a string; `None` for null.
fn string_len(line: &[u8]) -> Result<Option<usize>, ReplyError> {
    let announced = parse_i64(&line[1..]).ok_or(ReplyError::BadLength)?;
    if announced == -1 && line[0] == b'$' {
        return Ok(None);
    }
    match usize::try_from(announced) {
        Ok(len) if len <= STRING_MAX => Ok(Some(len)),
        _ => Err(ReplyError::BadLength),
    }
}

/// Decodes the scalar (non-aggregate) frame of `len` bytes at the front of `input`.
fn scalar(input: &mut BytesMut, len: usize) -> Result<Value, ReplyError> {
    let frame = input.split_to(len).freeze();
    let decoded = decode_range(&frame).map_err(ReplyError::Malformed)?;
    let Some((decoded, _)) = decoded.filter(|(_, used)| *used == len) else {
        return Err(ReplyError::BadLength);
    };
    // A slice would keep the whole input buffer alive, which is only worthwhile for a big string.
    let cut = |(from, to): (usize, usize)| match to - from {
        big if big >= SHARED_MIN => frame.slice(from..to),
        _ => Bytes::copy_from_slice(&frame[from..to]),
    };
    Ok(match decoded {
        RangeFrame::SimpleString { data, .. } => Value::Simple(cut(data)),
        RangeFrame::BlobString { data, .. } => Value::Bulk(cut(data)),
        RangeFrame::BlobError { data, .. } => Value::Error(cut(data)),
        RangeFrame::BigNumber { data, .. } => Value::BigNumber(cut(data)),
        RangeFrame::VerbatimString { data, .. } => {
            let mut format = [0; 3];
            format.copy_from_slice(&frame[data.0 - 4..data.0 - 1]);
            Value::Verbatim { format, text: cut(data) }
        }
        RangeFrame::Number { data, .. } => Value::Int(data),
        RangeFrame::Double { data, .. } => Value::Double(data),
        RangeFrame::Boolean { data, .. } => Value::Bool(data),
        _ => Value::Null,
    })
}

/// Encodes a command as an array of bulk strings.
#[must_use]
pub fn encode_command<A: AsRef<[u8]>>(args: &[A]) -> Vec<u8> {
    let mut encoder = Encoder::default();
    encoder.buf.reserve(args.iter().map(|arg| arg.as_ref().len() + FRAMING).sum());
    encoder.array(args.len());
    for arg in args {
        encoder.bulk(arg.as_ref());
    }
    encoder.into_bytes()
}

#[cfg(test)]
mod tests;
