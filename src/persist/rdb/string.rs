//! Strings: one RDB string each.

use std::io::Read;

use super::object::Pause;
use super::{RdbError, Reader, Writer};
use crate::keyspace::StrRef;
use crate::types::ValueRef;

pub(super) fn write(writer: &mut Writer, text: StrRef<'_>, pause: &mut Pause<'_>) {
    match text {
        StrRef::Int(number) => writer.value_in_pieces(ValueRef::Int(number), pause),
        StrRef::Bytes(bytes) => writer.value_in_pieces(ValueRef::Bytes(bytes), pause),
        StrRef::Big(bytes) => writer.value_in_pieces(ValueRef::Bytes(bytes), pause),
        StrRef::Compressed(value) => {
            value.with_text(|bytes| writer.value_in_pieces(ValueRef::Bytes(bytes), pause));
        }
    }
}

pub(super) fn read<R: Read>(reader: &mut Reader<R>) -> Result<Vec<u8>, RdbError> {
    reader.string()
}
