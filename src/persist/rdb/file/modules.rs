//! Skipping of module data in RDB files, which needs no knowledge of the module.

use std::io::Read;

use crate::persist::rdb::{Fault, RdbError, Reader};

/// The type tags of module items.
pub(in super::super) mod item {
    pub const END: u64 = 0;
    pub const SIGNED: u64 = 1;
    pub const UNSIGNED: u64 = 2;
    pub const FLOAT: u64 = 3;
    pub const DOUBLE: u64 = 4;
    pub const STRING: u64 = 5;
}

/// Skips a module's auxiliary data after the opcode, and returns the module's name.
pub(super) fn skip_aux<R: Read>(reader: &mut Reader<R>) -> Result<String, RdbError> {
    let id = reader.length()?;
    if reader.length()? != item::UNSIGNED {
        return Err(reader.error(Fault::Malformed("module data")));
    }
    reader.length()?;
    skip_items(reader)?;
    Ok(name(id))
}

/// Skips a key's module metadata after the opcode. Each part starts with a four-byte class ID.
pub(super) fn skip_of_key<R: Read>(reader: &mut Reader<R>) -> Result<(), RdbError> {
    for _ in 0..reader.length()? {
        reader.array::<4>()?;
        skip_items(reader)?;
    }
    Ok(())
}

/// Skips tagged items up to their end marker.
pub(in super::super) fn skip_items<R: Read>(reader: &mut Reader<R>) -> Result<(), RdbError> {
    loop {
        match reader.length()? {
            item::END => return Ok(()),
            item::SIGNED | item::UNSIGNED => drop(reader.length()?),
            item::FLOAT => drop(reader.array::<4>()?),
            item::DOUBLE => drop(reader.array::<8>()?),
            item::STRING => drop(reader.string()?),
            _ => return Err(reader.error(Fault::Malformed("module data"))),
        }
    }
}

/// The name in a module ID: nine 6-bit characters from the top bit down, above a 10-bit version.
pub(in super::super) fn name(id: u64) -> String {
    const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let letter = |index: u32| {
        let bits = id >> (64 - 6 * (index + 1));
        char::from(LETTERS[(bits & 63) as usize])
    };
    (0..9).map(letter).collect()
}
