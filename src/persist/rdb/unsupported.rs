//! Value types that redpoll can name and skip but not hold: arrays, and module types such as vector
//! sets.
//!
//! ```text
//! array   = count | 0, or 1 and the insert position | (index | tag | element), each
//! element = a string (tags 0 and 3), or 8 bytes (1: integer, 2: double)
//! module  = id | tagged items | 0
//! ```

use std::io::Read;

use super::file::modules;
use super::{Dialect, Fault, RdbError, Reader};

/// An unsupported value type.
#[derive(Clone, Copy, Debug)]
pub(super) enum Unsupported {
    Array,
    Module,
}

impl Unsupported {
    #[inline]
    pub(super) fn from_byte(byte: u8, dialect: Dialect) -> Option<Unsupported> {
        match (byte, dialect) {
            (7, _) => Some(Unsupported::Module),
            (28, Dialect::Redis) => Some(Unsupported::Array),
            _ => None,
        }
    }

    /// Reads the start of the value. Returns the name that TYPE gives it on its own server.
    pub(super) fn read_name<R: Read>(self, reader: &mut Reader<R>) -> Result<String, RdbError> {
        match self {
            Unsupported::Array => Ok("array".to_owned()),
            Unsupported::Module => reader.length().map(modules::name),
        }
    }

    /// Skips what follows [`Unsupported::read_name`].
    pub(super) fn skip<R: Read>(self, reader: &mut Reader<R>) -> Result<(), RdbError> {
        match self {
            Unsupported::Array => skip_array(reader),
            Unsupported::Module => modules::skip_items(reader),
        }
    }
}

fn skip_array<R: Read>(reader: &mut Reader<R>) -> Result<(), RdbError> {
    let count = reader.length()?;
    match reader.length()? {
        0 => {}
        1 => drop(reader.length()?),
        _ => return Err(reader.error(Fault::Malformed("array"))),
    }
    for _ in 0..count {
        reader.length()?;
        match reader.length()? {
            0 | 3 => drop(reader.string()?),
            1 | 2 => drop(reader.array::<8>()?),
            _ => return Err(reader.error(Fault::Malformed("array element"))),
        }
    }
    Ok(())
}
