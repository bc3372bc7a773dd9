//! The payload of DUMP and RESTORE: a value, the format's version, a checksum over both.
//!
//! ```text
//! type (1) | value | version (2 bytes LE) | CRC-64 of everything before it (8 bytes LE)
//! ```

use crc_fast::CrcAlgorithm;

use super::object::ValueType;
use super::{
    Dialect, Fault, Loaded, Object, RdbError, Reader, VERSION, VERSION_MAX, VERSION_VALKEY, Writer,
    read_object, write_object,
};
use crate::types::Limits;

const TYPE_BYTES: usize = 1;
const VERSION_BYTES: usize = 2;
const CHECKSUM_BYTES: usize = 8;

/// The checksum of RDB files and payloads.
#[must_use]
pub fn checksum(bytes: &[u8]) -> u64 {
    crc_fast::checksum(CrcAlgorithm::Crc64Redis, bytes)
}

/// Why a payload is refused.
#[derive(Debug, thiserror::Error)]
pub enum DumpError {
    #[error("the version is too new or the checksum does not match")]
    Footer,
    #[error("the value cannot be read")]
    Value(#[source] RdbError),
}

/// The initial capacity of a payload, enough for most values.
const USUAL_BYTES: usize = 128;

/// The payload of a value.
#[must_use]
pub fn write(object: Object<'_>, compress: bool) -> Vec<u8> {
    let mut writer = Writer::new(compress);
    writer.out.reserve(USUAL_BYTES);
    write_object(&mut writer, None, object, &mut |_| {});
    let version = ValueType::version(writer.out[0]);
    writer.out.extend(version.to_le_bytes());
    let checksum = checksum(&writer.out);
    writer.out.extend(checksum.to_le_bytes());
    writer.out
}

/// Bytes of a value's serialized form.
#[must_use]
pub fn value_len(object: Object<'_>, compress: bool) -> usize {
    let mut writer = Writer::new(compress);
    write_object(&mut writer, None, object, &mut |_| {});
    writer.out.len() - TYPE_BYTES
}

/// The value a payload holds. Bytes between the value and the footer are not looked at, as in
/// Redis.
///
/// # Errors
/// If the footer is wrong, or the value malformed.
pub fn read(payload: &[u8], limits: &Limits) -> Result<Loaded, DumpError> {
    let (signed, stored) = payload.split_last_chunk::<CHECKSUM_BYTES>().ok_or(DumpError::Footer)?;
    if u64::from_le_bytes(*stored) != checksum(signed) {
        return Err(DumpError::Footer);
    }
    read_unchecked(payload, limits)
}

/// Like [`read`], without verifying the checksum.
///
/// # Errors
/// If the version is too new, or the value malformed.
pub fn read_unchecked(payload: &[u8], limits: &Limits) -> Result<Loaded, DumpError> {
    let (value, dialect) = open(payload).ok_or(DumpError::Footer)?;
    let mut reader = Reader::new(value);
    reader.dialect = dialect;
    let loaded = reader.byte().and_then(|kind| read_object(&mut reader, kind, limits));
    loaded.map_err(|error| match error.fault {
        // Corrupt bytes can look like the start of an unsupported value. Report that type only if
        // the value ends where the payload does.
        Fault::UnsupportedType(_) if error.at < value.len() as u64 => {
            DumpError::Value(reader.error(Fault::Malformed("value")))
        }
        _ => DumpError::Value(error),
    })
}

/// A copy of the payload with the correct checksum, if its checksum field is zero. Redis 8.8 writes
/// such payloads during its slot migration.
#[must_use]
pub fn with_missing_checksum(payload: &[u8]) -> Option<Vec<u8>> {
    let signed = payload.strip_suffix(&[0; CHECKSUM_BYTES])?;
    Some([signed, &checksum(signed).to_le_bytes()].concat())
}

/// Whether the payload holds a module's value, such as a JSON document.
#[must_use]
pub fn has_module_type(payload: &[u8]) -> bool {
    payload.first() == Some(&(ValueType::Module as u8))
}

/// Whether the payload has a footer with a supported RDB version.
#[must_use]
pub fn has_supported_version(payload: &[u8]) -> bool {
    open(payload).is_some()
}

/// Whether every server since Redis 7.0 accepts the payload's RDB version.
#[must_use]
pub fn has_portable_version(payload: &[u8]) -> bool {
    let signed = payload.split_last_chunk::<CHECKSUM_BYTES>().map(|(signed, _)| signed);
    let version = signed.and_then(<[u8]>::last_chunk::<VERSION_BYTES>);
    version.is_some_and(|version| u16::from_le_bytes(*version) <= VERSION)
}

/// The value's bytes and dialect, if the payload's version is supported.
fn open(payload: &[u8]) -> Option<(&[u8], Dialect)> {
    let (signed, _) = payload.split_last_chunk::<CHECKSUM_BYTES>()?;
    let (value, version) = signed.split_last_chunk::<VERSION_BYTES>()?;
    let dialect = match u16::from_le_bytes(*version) {
        ..=VERSION_MAX => Dialect::Redis,
        VERSION_VALKEY => Dialect::Valkey,
        _ => return None,
    };
    Some((value, dialect))
}

#[cfg(test)]
mod tests;
