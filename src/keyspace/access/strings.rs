//! String operations: setting, replacing in place where the block allows it, and editing with
//! amortised growth.

use super::{Key, Lifetime, LockedSlots, WrongType};
use crate::keyspace::adaptive::Use;
use crate::keyspace::entry::Entry;
use crate::keyspace::prepared::Prepared;
use crate::keyspace::string::{NewStr, StrRef};
use crate::keyspace::table::Spot;

impl LockedSlots<'_> {
    /// Looks a string up for reading, like [`LockedSlots::read`].
    ///
    /// # Errors
    /// If the key holds another kind.
    #[inline]
    pub fn string(&mut self, key: &Key<'_>) -> Result<Option<StrRef<'_>>, WrongType> {
        match self.read(key) {
            None => Ok(None),
            Some(entry) => entry.string().map(Some).ok_or(WrongType),
        }
    }

    /// Like [`LockedSlots::string`], without side effects. Several strings may be borrowed at once.
    ///
    /// # Errors
    /// If the key holds another kind.
    #[inline]
    pub fn view_string(&self, key: &Key<'_>) -> Result<Option<StrRef<'_>>, WrongType> {
        match self.peek(key) {
            None => Ok(None),
            Some(entry) => entry.string().map(Some).ok_or(WrongType),
        }
    }

    /// Stores a string, replacing any existing value. Returns whether the key is new.
    #[inline]
    pub fn set_string(&mut self, key: &Key<'_>, value: NewStr<'_>, lifetime: Lifetime) -> bool {
        // Compressing before an entry exists saves a copy, and lets an overwrite reuse the block.
        let compressed = value.compress(self.keyspace.compressor());
        let value = value.or_compressed(compressed.as_ref());
        let Some(spot) = self.live(key) else {
            let expiry = match lifetime {
                Lifetime::Until(at) => Some(at),
                Lifetime::Keep | Lifetime::Forever => None,
            };
            let entry = Entry::string(key.bytes, value, expiry, self.clock().fresh());
            self.add(key, Prepared::unchanged(entry));
            return true;
        };
        self.overwrite(key, spot, value, lifetime, Use::Overwrite);
        false
    }

    /// Replaces a string with the result of `next`, in one lookup. `next` gets `None` if the key
    /// does not exist. The expiry is kept.
    ///
    /// # Errors
    /// If the key holds another kind, or `next` fails. The key is then unchanged.
    #[inline]
    pub fn update_string<E: From<WrongType>>(
        &mut self,
        key: &Key<'_>,
        next: impl FnOnce(Option<StrRef<'_>>) -> Result<NewStr<'static>, E>,
    ) -> Result<(), E> {
        let Some(spot) = self.needed(key, Use::Update) else {
            let entry = Entry::string(key.bytes, next(None)?, None, self.clock().fresh());
            self.add(key, Prepared::unchanged(entry));
            return Ok(());
        };
        let old = self.store(key).at(key.hash, spot).string().ok_or(WrongType)?;
        let value = next(Some(old))?;
        self.overwrite(key, spot, value, Lifetime::Keep, Use::Update);
        Ok(())
    }

    #[inline]
    fn overwrite(
        &mut self,
        key: &Key<'_>,
        spot: Spot,
        value: NewStr<'_>,
        lifetime: Lifetime,
        how: Use,
    ) {
        self.change(key);
        let keyspace = self.keyspace;
        let (store, usage, id) = self.parts(key);
        let replaced = store.edit(key.hash, spot, keyspace.categorizer(id.db), |mut entry| {
            let expiry = match lifetime {
                Lifetime::Keep => entry.view().expiry(),
                Lifetime::Forever => None,
                Lifetime::Until(at) => Some(at),
            };
            let lru = usage.used(id, entry.view(), how);
            entry.set_string(value, expiry, lru)
        });
        if let Some(old) = replaced {
            self.free_lazily(old);
        }
    }

    /// Edits a string's bytes in place. The string is first created if it is missing, and padded
    /// with zeros to `len_min` bytes. Amortised O(bytes added and edited).
    ///
    /// # Errors
    /// If the key holds another kind.
    pub fn edit_string<R>(
        &mut self,
        key: &Key<'_>,
        len_min: usize,
        edit: impl FnOnce(&mut [u8]) -> R,
    ) -> Result<R, WrongType> {
        let is_new = self.needed(key, Use::Update).is_none();
        if is_new {
            self.set_string(key, NewStr::Raw(b""), Lifetime::Forever);
        }
        let spot = self.live(key).ok_or(WrongType)?;
        self.change(key);
        let categorizer = self.categorizer(key);
        let (store, usage, id) = self.parts(key);
        store.edit(key.hash, spot, categorizer, |mut entry| {
            if !is_new {
                entry.set_lru(usage.used(id, entry.view(), Use::Update));
            }
            entry.string_mut(len_min).map(edit).ok_or(WrongType)
        })
    }

    /// Appends to a string, or creates it as SET would. Returns the new length.
    ///
    /// # Errors
    /// If the key holds another kind.
    pub fn append(&mut self, key: &Key<'_>, tail: &[u8]) -> Result<usize, WrongType> {
        let Some(spot) = self.needed(key, Use::Update) else {
            self.set_string(key, NewStr::Bytes(tail), Lifetime::Forever);
            return Ok(tail.len());
        };
        let old = self.store(key).at(key.hash, spot).string().ok_or(WrongType)?.len();
        let len = old + tail.len();
        self.edit_string(key, len, |bytes| bytes[old..].copy_from_slice(tail))?;
        Ok(len)
    }

    /// Overwrites a part of a string, padding with zeros up to `offset`. Returns the new length.
    ///
    /// # Errors
    /// If the key holds another kind.
    pub fn set_range(
        &mut self,
        key: &Key<'_>,
        offset: usize,
        part: &[u8],
    ) -> Result<usize, WrongType> {
        let end = offset + part.len();
        self.edit_string(key, end, |bytes| {
            bytes[offset..end].copy_from_slice(part);
            bytes.len()
        })
    }
}
