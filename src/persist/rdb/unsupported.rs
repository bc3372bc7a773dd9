//! The arrays of Redis 8.8, which redpoll can name and skip but not hold.
//!
//! ```text
//! array   = count | 0, or 1 and the insert position | (index | tag | element), each
//! element = a string (tags 0 and 3), or 8 bytes (1: integer, 2: double)
//! ```

use std::io::Read;

use super::{Dialect, Fault, RdbError, Reader};

/// The name that TYPE gives an array.
pub(super) const ARRAY: &str = "array";

pub(super) fn is_array(value_type: u8, dialect: Dialect) -> bool {
    (value_type, dialect) == (28, Dialect::Redis)
}

pub(super) fn skip_array<R: Read>(reader: &mut Reader<R>) -> Result<(), RdbError> {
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
