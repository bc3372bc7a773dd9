//! Removed values that are too large to free while slots are locked.

use crate::keyspace::entry::Entry;
use crate::keyspace::string::StrRef;
use crate::keyspace::table::Table;
use crate::types::{Collection, Kind, List};

/// A collection with more elements than this is freed lazily, by the owner of the garbage list.
/// A list must also have more nodes than this, or more bytes than [`LIGHT_STRING_MAX`].
const LIGHT_ELEMENTS_MAX: usize = 64;

/// A longer string, document or filter is freed lazily. Freeing a shorter one costs less than
/// waking another thread.
pub(super) const LIGHT_STRING_MAX: usize = 1 << 20;

/// A large removed value or table, to be freed where that delays no client (lazy free).
pub enum Garbage {
    Entry(Entry),
    /// A table, with the number of bytes that its entries use.
    Table(Table, u64),
}

impl Garbage {
    /// The number of bytes that freeing it releases.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match self {
            Garbage::Entry(entry) => entry.view().total_bytes(),
            Garbage::Table(_, bytes) => *bytes as usize,
        }
    }

    /// Wraps a large entry as garbage. A small one is freed at once.
    pub(in crate::keyspace) fn if_heavy(entry: Entry) -> Option<Garbage> {
        let view = entry.view();
        let heavy = match view.string() {
            Some(text) => matches!(text, StrRef::Big(it) if it.capacity() > LIGHT_STRING_MAX),
            None if matches!(view.kind(), Kind::Json | Kind::Bloom) => {
                view.heap_bytes() > LIGHT_STRING_MAX
            }
            None if view.elements() <= LIGHT_ELEMENTS_MAX => false,
            None => view.get::<List>().is_none_or(|list| {
                list.listpacks().len() > LIGHT_ELEMENTS_MAX || list.heap_bytes() > LIGHT_STRING_MAX
            }),
        };
        heavy.then_some(Garbage::Entry(entry))
    }
}
