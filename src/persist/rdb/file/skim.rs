//! Skimming: finding the end of a key and its value without decoding them.
//!
//! [`length`] measures a record that is completely in a buffer, so that another thread can do the
//! expensive decoding. [`pass`] skips any record. Neither validates: the only guarantee is that
//! [`crate::persist::rdb::read_object`] consumes the same number of bytes or fails.

use std::io::Read;

use super::modules::item;
use crate::persist::rdb::object::ValueType;
use crate::persist::rdb::stream::Layout;
use crate::persist::rdb::{Dialect, Fault, RdbError, Reader, module, special};

/// The sizes of a stream entry ID and of a timestamp.
const ID_BYTES: u64 = 16;
const TIME_BYTES: u64 = 8;

/// The bytes that a key and its value of this type take at the beginning of `bytes`; `None` if they
/// extend past its end, or the type is unknown.
pub(in crate::persist::rdb) fn length(
    value_type: u8,
    dialect: Dialect,
    bytes: &[u8],
) -> Option<usize> {
    let value_type = ValueType::from_byte(value_type, dialect)?;
    let mut skim = Skim { source: bytes };
    skim.string()?;
    skim.value(value_type)?;
    Some(bytes.len() - skim.source.len())
}

/// Skips a key and its value, which must be of a known type.
///
/// # Errors
/// If it cannot be read, or is truncated.
pub(super) fn pass<R: Read>(value_type: u8, reader: &mut Reader<R>) -> Result<(), RdbError> {
    let value_type = ValueType::from_byte(value_type, reader.dialect);
    let value_type = value_type.ok_or_else(|| reader.error(Fault::Malformed("value")))?;
    let mut skim = Skim { source: Passing { reader, error: None } };
    if skim.string().and_then(|()| skim.value(value_type)).is_some() {
        return Ok(());
    }
    let Passing { reader, error } = skim.source;
    Err(error.unwrap_or_else(|| reader.error(Fault::Malformed("value"))))
}

/// The input to skim. Its methods return `None` if the bytes cannot be read.
trait Source {
    fn skip(&mut self, count: u64) -> Option<()>;
    fn array<const N: usize>(&mut self) -> Option<[u8; N]>;
}

impl Source for &[u8] {
    #[inline]
    fn skip(&mut self, count: u64) -> Option<()> {
        *self = self.get(usize::try_from(count).ok()?..)?;
        Some(())
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (bytes, rest) = self.split_first_chunk()?;
        *self = rest;
        Some(*bytes)
    }
}

struct Passing<'r, R> {
    reader: &'r mut Reader<R>,
    error: Option<RdbError>,
}

impl<R: Read> Source for Passing<'_, R> {
    fn skip(&mut self, count: u64) -> Option<()> {
        self.reader.skip(count).map_err(|error| self.error = Some(error)).ok()
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.reader.array().map_err(|error| self.error = Some(error)).ok()
    }
}

struct Skim<S> {
    source: S,
}

impl<S: Source> Skim<S> {
    fn value(&mut self, value_type: ValueType) -> Option<()> {
        match value_type {
            ValueType::String
            | ValueType::HashZipmap
            | ValueType::ListZiplist
            | ValueType::SetIntset
            | ValueType::ZsetZiplist
            | ValueType::HashZiplist
            | ValueType::HashListpack
            | ValueType::ZsetListpack
            | ValueType::SetListpack => self.string(),
            ValueType::List | ValueType::Set | ValueType::ListQuicklist => {
                self.each(|skim| skim.string())
            }
            ValueType::ListQuicklist2 => self.each(|skim| {
                skim.length()?;
                skim.string()
            }),
            ValueType::Zset => self.each(|skim| {
                skim.string()?;
                skim.skip(size_of::<f64>() as u64)
            }),
            ValueType::ZsetText => self.each(|skim| {
                skim.string()?;
                let digits = skim.byte()?;
                // From 253 on, the byte itself is the score: NaN or an infinity.
                skim.skip(if digits < 253 { u64::from(digits) } else { 0 })
            }),
            ValueType::Hash => self.each(|skim| {
                skim.string()?;
                skim.string()
            }),
            ValueType::HashTimedValkey => self.each(|skim| {
                skim.string()?;
                skim.string()?;
                skim.skip(TIME_BYTES)
            }),
            ValueType::HashTimed => {
                self.skip(TIME_BYTES)?;
                self.each(|skim| {
                    skim.length()?;
                    skim.string()?;
                    skim.string()
                })
            }
            ValueType::HashListpackTimed => {
                self.skip(TIME_BYTES)?;
                self.string()
            }
            ValueType::Stream1 => self.stream(Layout::One),
            ValueType::Stream2 => self.stream(Layout::Two),
            ValueType::Stream3 => self.stream(Layout::Three),
            ValueType::Stream4 => self.stream(Layout::Four),
            ValueType::Stream5 => self.stream(Layout::Five),
            ValueType::Module => self.module(),
        }
    }

    /// The value of a supported module.
    fn module(&mut self) -> Option<()> {
        self.length().filter(|id| module::is_supported(*id))?;
        loop {
            match self.length()? {
                item::END => return Some(()),
                item::UNSIGNED => self.lengths(1)?,
                item::DOUBLE => self.skip(size_of::<f64>() as u64)?,
                item::STRING => self.string()?,
                _ => return None,
            }
        }
    }

    /// A stream; [`crate::persist::rdb::stream`] describes the layouts.
    fn stream(&mut self, layout: Layout) -> Option<()> {
        self.each(|node| {
            node.string()?;
            node.string()
        })?;
        self.lengths(if layout >= Layout::Two { 8 } else { 3 })?;
        self.each(|group| {
            group.string()?;
            group.lengths(if layout >= Layout::Two { 3 } else { 2 })?;
            group.each(|pending| {
                pending.skip(ID_BYTES + TIME_BYTES)?;
                pending.length().map(drop)
            })?;
            group.each(|consumer| {
                consumer.string()?;
                consumer.skip(if layout >= Layout::Three { 2 * TIME_BYTES } else { TIME_BYTES })?;
                consumer.ids()
            })?;
            if layout >= Layout::Five { group.ids() } else { Some(()) }
        })?;
        if layout >= Layout::Four { self.idempotency() } else { Some(()) }
    }

    fn ids(&mut self) -> Option<()> {
        let count = self.length()?;
        self.skip(count.checked_mul(ID_BYTES)?)
    }

    fn idempotency(&mut self) -> Option<()> {
        self.lengths(2)?;
        self.each(|producer| {
            producer.string()?;
            producer.each(|record| {
                record.string()?;
                record.lengths(2)
            })
        })?;
        self.lengths(2)
    }

    /// Reads a count, and calls `one` that many times.
    #[inline]
    fn each(&mut self, mut one: impl FnMut(&mut Self) -> Option<()>) -> Option<()> {
        for _ in 0..self.length()? {
            one(self)?;
        }
        Some(())
    }

    fn lengths(&mut self, count: u64) -> Option<()> {
        for _ in 0..count {
            self.length()?;
        }
        Some(())
    }

    #[inline]
    fn byte(&mut self) -> Option<u8> {
        self.source.array().map(|[byte]| byte)
    }

    #[inline]
    fn skip(&mut self, count: u64) -> Option<()> {
        self.source.skip(count)
    }

    #[inline]
    fn length(&mut self) -> Option<u64> {
        let first = self.byte()?;
        self.rest_of_length(first)
    }

    #[inline]
    fn rest_of_length(&mut self, first: u8) -> Option<u64> {
        let low = first & 0x3f;
        match first >> 6 {
            0 => Some(u64::from(low)),
            1 => Some(u64::from(u16::from_be_bytes([low, self.byte()?]))),
            2 if first == 0x80 => Some(u64::from(u32::from_be_bytes(self.source.array()?))),
            2 if first == 0x81 => Some(u64::from_be_bytes(self.source.array()?)),
            _ => None,
        }
    }

    #[inline]
    fn string(&mut self) -> Option<()> {
        let first = self.byte()?;
        if first >> 6 < 3 {
            let length = self.rest_of_length(first)?;
            return self.skip(length);
        }
        match first & 0x3f {
            special::INT8 => self.skip(1),
            special::INT16 => self.skip(2),
            special::INT32 => self.skip(4),
            special::LZF => {
                let packed = self.length()?;
                self.length()?;
                self.skip(packed)
            }
            _ => None,
        }
    }
}
