//! Entries: one key with its value, in a single heap block behind a thin pointer.
//!
//! `block.rs` has the layout, `out_of_line.rs` the strings with their own block, and `word.rs` the
//! tagged pointer that buckets store. This file has the handles that all other code uses: an owner
//! ([`Entry`]), a shared borrow ([`EntryRef`]) and a mutable one ([`EntryMut`]). All unsafe code
//! about blocks is in these files.
#![expect(unsafe_code, reason = "one block behind a thin pointer: 96 bytes instead of 160 per key")]

mod block;
mod defrag;
mod out_of_line;
mod word;

use std::marker::PhantomData;
use std::mem::ManuallyDrop;
use std::ptr;
use std::sync::Arc;

pub use block::LRU_BITS;
use block::*;
use out_of_line::{OutOfLine, is_better_out_of_line};
pub(super) use word::{Payload, Word};

use super::compression::{Compressed, Compressor};
use super::hash::StoredHash;
use super::shape::Shape;
use super::string::{EMBSTR_MAX, INLINE_MAX, NewStr, Stored, StrRef, TextBuffer};
use crate::base::Millis;
use crate::types::blocks::rounded;
use crate::types::{Collection, Kind};

/// An owned entry, outside any table. Invariant: the machine word is not empty.
pub struct Entry(Word);

impl Entry {
    #[must_use]
    pub fn string(key: &[u8], value: NewStr<'_>, expiry: Option<Millis>, lru: u32) -> Entry {
        value.encode(|stored| {
            let stored = stored.placed(key.len(), expiry.is_some());
            Entry::of(Block::string(key, stored, expiry, lru))
        })
    }

    #[must_use]
    pub fn collection<T: Collection>(
        key: &[u8],
        value: T,
        expiry: Option<Millis>,
        lru: u32,
    ) -> Entry {
        const { assert!(size_of::<T>() == 8 && align_of::<T>() <= 8) };
        Shape::register::<T>();
        let expiry_len = if expiry.is_some() { EXPIRY_LEN } else { 0 };
        let block = Block::allocate(BOXED_FIXED + expiry_len + key.len());
        block.write_front(Head::new(code::<T>(), expiry.is_some(), lru), key, expiry);
        // SAFETY: the word is aligned and uninitialised; `T` fits it by the assertion above.
        unsafe { block.at(PAYLOAD_AT).cast::<T>().write(value) };
        Entry::of(block)
    }

    fn of(block: Block) -> Entry {
        Entry(Word(block.0.as_ptr()))
    }

    /// Moves the value, expiry and LRU/LFU metadata to an entry with another key. O(key + inline
    /// value).
    #[must_use]
    pub fn with_key(mut self, key: &[u8]) -> Entry {
        let old = std::mem::replace(&mut self.0, Word::EMPTY);
        let old = ManuallyDrop::new(old).block().expect("an entry's word is not empty");
        let head = old.head();
        let used = old.used();
        let value_at = old.value_at();
        let new = if head.is_boxed() {
            let new = Block::allocate(head.key_at() + key.len());
            // SAFETY: moves the word bitwise, provenance included; the old block is freed without
            // dropping it.
            unsafe { ptr::copy_nonoverlapping(old.at(PAYLOAD_AT), new.at(PAYLOAD_AT), 8) };
            new.write_front(head, key, old.expiry());
            new
        } else {
            let front = head.key_at() + prefix_len(key.len()) + key.len();
            let new = Block::allocate(front + (used - value_at));
            new.write_front(head, key, old.expiry());
            // SAFETY: the new block was sized for the front and the value's bytes.
            unsafe { ptr::copy_nonoverlapping(old.at(value_at), new.at(front), used - value_at) };
            new
        };
        old.free(used);
        Entry::of(new)
    }

    #[must_use]
    pub fn view(&self) -> EntryRef<'_> {
        self.0.entry().expect("an entry's word is not empty")
    }

    pub fn edit(&mut self) -> EntryMut<'_> {
        EntryMut(&mut self.0)
    }
}

fn code<T: Collection>() -> u32 {
    COLLECTION + T::KIND as u32
}

/// An entry's encoding, and whether it has a TTL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Form(u32);

impl Form {
    /// The form of a collection or text without a TTL.
    pub(super) fn new(kind: Kind) -> Form {
        Form(if kind == Kind::String { TEXT } else { COLLECTION + kind as u32 })
    }

    /// Whether the value is a string that is not stored as an integer.
    #[inline(always)]
    pub(super) fn is_text(self) -> bool {
        const TEXTS: u32 = 1 << TEXT | 1 << RAW | 1 << COMPRESSED | 1 << BIG | 1 << OUT_OF_LINE;
        TEXTS >> Head(self.0).code() & 1 == 1
    }

    #[inline]
    pub(super) fn kind(self) -> Kind {
        Head(self.0).kind()
    }

    #[inline]
    pub(super) fn has_ttl(self) -> bool {
        Head(self.0).has_expiry()
    }
}

/// A shared view of an entry.
#[derive(Clone, Copy)]
pub struct EntryRef<'a>(Block, PhantomData<&'a Word>);

impl<'a> EntryRef<'a> {
    #[inline]
    #[must_use]
    pub fn key(self) -> &'a [u8] {
        let (at, len) = self.0.key_span();
        // SAFETY: the key's bytes are initialised and live as long as the borrow.
        unsafe { std::slice::from_raw_parts(self.0.at(at), len) }
    }

    #[inline]
    #[must_use]
    pub fn expiry(self) -> Option<Millis> {
        self.0.expiry()
    }

    #[must_use]
    pub fn kind(self) -> Kind {
        self.0.head().kind()
    }

    #[inline(always)]
    pub(super) fn form(self) -> Form {
        Form(self.0.head().0 & (CODE_BITS | HAS_EXPIRY))
    }

    /// The 24 bits of LRU/LFU metadata; see [`super::lru`].
    #[must_use]
    pub fn lru(self) -> u32 {
        self.0.head().lru()
    }

    /// The encoding that OBJECT ENCODING reports.
    #[must_use]
    pub fn encoding(self) -> &'static str {
        match self.string() {
            Some(StrRef::Int(_)) => "int",
            Some(StrRef::Bytes(bytes)) => {
                let modified = self.0.head().code() == RAW;
                if modified || bytes.len() > EMBSTR_MAX { "raw" } else { "embstr" }
            }
            Some(StrRef::Compressed(value)) if value.original_len() <= EMBSTR_MAX => "embstr",
            Some(StrRef::Big(_) | StrRef::Compressed(_)) => "raw",
            None => (Shape::of(self.kind()).encoding)(self),
        }
    }

    /// The value, if it is a string.
    #[inline(always)]
    #[must_use]
    pub fn string(self) -> Option<StrRef<'a>> {
        let code = self.0.head().code();
        if code == TEXT || code == RAW {
            let (at, len) = self.0.read_prefix(self.0.value_at());
            // SAFETY: the value's bytes are initialised and live as long as the borrow.
            return Some(StrRef::Bytes(unsafe { std::slice::from_raw_parts(self.0.at(at), len) }));
        }
        match code {
            INT => Some(StrRef::Int(self.0.read_u64(self.0.value_at()) as i64)),
            COMPRESSED => {
                let (at, len) = self.0.read_prefix(self.0.value_at());
                // SAFETY: as for `TEXT`.
                let stored = unsafe { std::slice::from_raw_parts(self.0.at(at), len) };
                Some(StrRef::Compressed(Compressed::of_entry(stored)))
            }
            // SAFETY: the payload of a BIG block is an initialised, aligned Arc.
            BIG => Some(StrRef::Big(unsafe { &*self.0.at(PAYLOAD_AT).cast::<Arc<Vec<u8>>>() })),
            OUT_OF_LINE => self.out_of_line().map(|value| StrRef::Bytes(value.bytes())),
            _ => None,
        }
    }

    fn out_of_line(self) -> Option<&'a OutOfLine> {
        let is_out_of_line = self.0.head().code() == OUT_OF_LINE;
        // SAFETY: the payload of such a block is an initialised, aligned `OutOfLine`.
        is_out_of_line.then(|| unsafe { &*self.0.at(PAYLOAD_AT).cast::<OutOfLine>() })
    }

    /// The value, if it is a `T`.
    #[inline]
    #[must_use]
    pub fn get<T: Collection>(self) -> Option<&'a T> {
        if self.0.head().code() != code::<T>() {
            return None;
        }
        Shape::assert_is::<T>(T::KIND);
        // SAFETY: the code and the shape check say that the aligned payload is a `T`.
        Some(unsafe { &*self.0.at(PAYLOAD_AT).cast::<T>() })
    }

    /// The number of elements of a collection, or 1 for a string.
    #[must_use]
    pub fn elements(self) -> usize {
        match self.kind() {
            Kind::String => 1,
            kind => (Shape::of(kind).len)(self),
        }
    }

    /// When the first element of a collection expires; [`Millis::MAX`] if none does.
    #[inline]
    #[must_use]
    pub fn next_element_expiry(self) -> Millis {
        match self.kind() {
            // Only hashes have expiring elements, so the other kinds skip the indirect call.
            Kind::Hash => (Shape::of(Kind::Hash).next_expiry)(self),
            _ => Millis::MAX,
        }
    }

    /// Prefetches the memory that lookups of the collection's elements will read; see
    /// [`Collection::prefetch`].
    #[inline]
    #[must_use]
    pub fn prefetch_elements(self, step: usize, hashes: &[u64]) -> bool {
        let kind = self.kind();
        kind != Kind::String && (Shape::of(kind).prefetch)(self, step, hashes)
    }

    /// The size of the block, rounded up to its size class.
    #[inline]
    #[must_use]
    pub fn block_bytes(self) -> usize {
        rounded(self.0.used())
    }

    /// The memory that the payload owns, rounded up to size classes.
    #[inline]
    #[must_use]
    pub fn heap_bytes(self) -> usize {
        if self.0.head().is_boxed() { self.payload_bytes() } else { 0 }
    }

    fn payload_bytes(self) -> usize {
        match (self.0.head().code(), self.string()) {
            (BIG, Some(StrRef::Big(bytes))) => big_bytes(bytes),
            (OUT_OF_LINE, Some(StrRef::Bytes(bytes))) => rounded(bytes.len()),
            _ => (Shape::of(self.kind()).heap_bytes)(self),
        }
    }

    /// The entry's total memory.
    #[inline]
    #[must_use]
    pub fn total_bytes(self) -> usize {
        self.block_bytes() + self.heap_bytes()
    }

    /// The bytes that a command may have to process: the original length of a compressed string,
    /// and otherwise the entry's memory, with a compressed hash at its original length.
    #[inline]
    #[must_use]
    pub fn original_bytes(self) -> usize {
        match self.string() {
            Some(StrRef::Compressed(value)) => value.original_len(),
            Some(_) => self.total_bytes(),
            None => self.block_bytes() + (Shape::of(self.kind()).original_bytes)(self),
        }
    }

    /// The number of bytes that `value-compression` may compress. `None` if the value's type is not
    /// compressible, the value is compressed already, or it is a hash that is not eligible.
    #[must_use]
    pub fn compressible_len(self, compressor: &Compressor) -> Option<usize> {
        match self.get::<StoredHash>() {
            Some(hash) => hash.compressible_len(compressor),
            None => self.compressible_text().map(<[u8]>::len),
        }
    }

    /// The bytes that `value-compression` may compress. `None` if the value's type is not
    /// compressible, or the value is not stored as plain text.
    #[must_use]
    pub fn compressible_text(self) -> Option<&'a [u8]> {
        match self.string() {
            Some(StrRef::Bytes(bytes)) => Some(bytes),
            Some(StrRef::Big(bytes)) => Some(bytes.as_slice()),
            Some(StrRef::Int(_) | StrRef::Compressed(_)) => None,
            None => (Shape::of(self.kind()).compressible_text)(self),
        }
    }

    /// A deep copy under another key (COPY). Big strings are shared until one side is edited.
    #[must_use]
    pub fn duplicate(self, key: &[u8]) -> Entry {
        match self.string() {
            Some(StrRef::Int(value)) => {
                Entry::string(key, NewStr::Int(value), self.expiry(), self.lru())
            }
            Some(StrRef::Bytes(bytes)) => {
                let raw = self.0.head().code() == RAW;
                let value = if raw { NewStr::Raw(bytes) } else { NewStr::Text(bytes) };
                Entry::string(key, value, self.expiry(), self.lru())
            }
            Some(StrRef::Big(bytes)) => {
                Entry::string(key, NewStr::Shared(Arc::clone(bytes)), self.expiry(), self.lru())
            }
            Some(StrRef::Compressed(value)) => {
                Entry::string(key, NewStr::Compressed(value), self.expiry(), self.lru())
            }
            None => (Shape::of(self.kind()).duplicate)(self, key),
        }
    }
}

/// A view of an entry without its collection, which may be borrowed mutably meanwhile.
#[derive(Clone, Copy)]
pub(super) struct Label<'a>(Block, PhantomData<&'a Word>);

impl<'a> Label<'a> {
    /// The name, the LRU/LFU metadata, the form and the size of the block. None is in the payload.
    #[inline]
    pub(super) fn read(self) -> (&'a [u8], u32, Form, usize) {
        let view = EntryRef(self.0, PhantomData);
        (view.key(), view.lru(), view.form(), view.block_bytes())
    }
}

/// A mutable borrow of an entry. A change that outgrows the block moves it and updates the word
/// that points to it.
pub struct EntryMut<'a>(&'a mut Word);

impl<'a> EntryMut<'a> {
    #[inline]
    fn block(&self) -> Block {
        self.0.block().expect("handles are made of occupied words")
    }

    #[inline]
    #[must_use]
    pub fn view(&self) -> EntryRef<'_> {
        EntryRef(self.block(), PhantomData)
    }

    /// Converts this into a shared view with the same lifetime.
    #[inline]
    #[must_use]
    pub fn into_view(self) -> EntryRef<'a> {
        EntryRef(self.block(), PhantomData)
    }

    #[inline]
    pub fn set_lru(&mut self, lru: u32) {
        let block = self.block();
        let head = block.head();
        if head.lru() != lru & LRU_BITS {
            block.set_head(Head::new(head.code(), head.has_expiry(), lru));
        }
    }

    /// The value, if it is a `T`.
    #[inline]
    #[must_use]
    pub fn get_mut<T: Collection>(self) -> Option<&'a mut T> {
        let block = self.block();
        if block.head().code() != code::<T>() {
            return None;
        }
        Shape::assert_is::<T>(T::KIND);
        // SAFETY: as in `EntryRef::get`; the borrow of the word is exclusive.
        Some(unsafe { &mut *block.at(PAYLOAD_AT).cast::<T>() })
    }

    /// Like [`EntryMut::get_mut`], together with the rest of the entry.
    #[inline]
    pub(super) fn split<T: Collection>(self) -> Option<(&'a mut T, Label<'a>)> {
        let label = Label(self.block(), PhantomData);
        Some((self.get_mut()?, label))
    }

    /// Removes up to `max` elements that have expired by `now`, and calls `gone` for each.
    pub fn expire_elements(self, now: Millis, max: usize, gone: &mut dyn FnMut(&[u8])) {
        let kind = self.view().kind();
        if kind != Kind::String {
            (Shape::of(kind).expire)(self, now, max, gone);
        }
    }

    /// Replaces the expiry. In place unless the block's size class changes.
    pub fn set_expiry(&mut self, expiry: Option<Millis>) {
        let block = self.block();
        let head = block.head();
        let at = head.expiry_at();
        if head.has_expiry() != expiry.is_some() {
            if let Some(value) = self.misplaced(expiry.is_some()) {
                drop(self.store(Stored::Inline { bytes: &value, raw: true }, expiry, head.lru()));
                return;
            }
            self.shift_tail(head, expiry.is_some());
        }
        if let Some(expiry) = expiry {
            self.block().write_u64(at, expiry.0);
        }
    }

    /// A copy of the string's bytes, if adding or removing the expiry changes whether it should be
    /// stored out of line. Such strings are so long that their encoding is `raw` in any case.
    fn misplaced(&self, has_expiry: bool) -> Option<Vec<u8>> {
        let view = self.view();
        let Some(StrRef::Bytes(bytes)) = view.string() else { return None };
        let is_better = is_better_out_of_line(view.key().len(), has_expiry, bytes.len());
        (is_better != view.out_of_line().is_some()).then(|| bytes.to_vec())
    }

    /// Inserts or removes the eight bytes of the expiry field.
    fn shift_tail(&mut self, head: Head, open: bool) {
        let block = self.block();
        let at = head.expiry_at();
        let used = block.used();
        let (from, to) = if open { (at, at + EXPIRY_LEN) } else { (at + EXPIRY_LEN, at) };
        let tail = used - from;
        let target = if rounded(to + tail) == rounded(used) {
            block
        } else {
            let target = Block::allocate(to + tail);
            // SAFETY: both blocks have at least `at` bytes, head and payload among them.
            unsafe { ptr::copy_nonoverlapping(block.at(0), target.at(0), at) };
            target
        };
        // SAFETY: `tail` bytes exist at `from`, and the target has room for them at `to`. The
        // ranges may overlap if the block is reused.
        unsafe { ptr::copy(block.at(from), target.at(to), tail) };
        target.set_head(Head::new(head.code(), open, head.lru()));
        if target.0 != block.0 {
            self.0.replace(target).free(used);
        }
    }

    /// Replaces the value, expiry and LRU/LFU metadata. If that needs a new block, the old entry is
    /// returned for the caller to free, at once or lazily.
    #[inline]
    pub fn set_string(
        &mut self,
        value: NewStr<'_>,
        expiry: Option<Millis>,
        lru: u32,
    ) -> Option<Entry> {
        value.encode(|stored| self.store(stored, expiry, lru))
    }

    #[inline]
    fn store(&mut self, value: Stored<'_>, expiry: Option<Millis>, lru: u32) -> Option<Entry> {
        let block = self.block();
        let old = block.head();
        let (key_at, key_len) = block.key_span();
        let value = value.placed(key_len, expiry.is_some());
        let head = Head::new(code_of(&value), expiry.is_some(), lru);
        if old.code() == OUT_OF_LINE
            && let Stored::OutOfLine(bytes) = value
            && old.has_expiry() == head.has_expiry()
        {
            self.replace_out_of_line(head, bytes, expiry);
            return None;
        }
        let needed = Block::needed(key_len, expiry.is_some(), &value);
        if old.is_boxed() || head.is_boxed() || rounded(needed) != rounded(block.used()) {
            // SAFETY: the key's bytes live as long as the old block, which is returned to the
            // caller.
            let key = unsafe { std::slice::from_raw_parts(block.at(key_at), key_len) };
            let new = Block::string(key, value, expiry, lru);
            let old = self.0.replace(new);
            return Some(Entry::of(old));
        }
        block.release_dictionary();
        let front = prefix_len(key_len);
        if old.has_expiry() != head.has_expiry() {
            // SAFETY: the key with its length fits at both places, which may overlap.
            unsafe { ptr::copy(block.at(old.key_at()), block.at(head.key_at()), front + key_len) };
        }
        block.set_head(head);
        if let Some(expiry) = expiry {
            block.write_u64(head.expiry_at(), expiry.0);
        }
        block.write_value(head.key_at() + front + key_len, value);
        None
    }

    /// Replaces an out-of-line value with another out-of-line value.
    fn replace_out_of_line(&mut self, head: Head, bytes: &[u8], expiry: Option<Millis>) {
        let block = self.block();
        block.set_head(head);
        if let Some(expiry) = expiry {
            block.write_u64(head.expiry_at(), expiry.0);
        }
        self.out_of_line_mut().expect("the value is out of line").set(bytes);
    }

    fn out_of_line_mut(&mut self) -> Option<&mut OutOfLine> {
        let block = self.block();
        // SAFETY: as in `EntryRef::out_of_line`; the borrow of the word is exclusive.
        (block.head().code() == OUT_OF_LINE)
            .then(|| unsafe { &mut *block.at(PAYLOAD_AT).cast::<OutOfLine>() })
    }

    /// Borrows the string's bytes mutably, after padding them with zeros to `len_min`. The encoding
    /// becomes `raw`. Returns `None` if the value is not a string. Amortised O(bytes added).
    #[must_use]
    pub fn string_mut(mut self, len_min: usize) -> Option<&'a mut [u8]> {
        if !matches!(self.view().string()?, StrRef::Big(_)) && !self.grow_in_place(len_min) {
            let mut buffer = TextBuffer::new();
            let text = self.view().string()?.text(&mut buffer);
            let mut bytes = Vec::with_capacity(text.len().max(len_min));
            bytes.extend_from_slice(text);
            bytes.resize(bytes.capacity(), 0);
            let expiry = self.view().expiry();
            let lru = self.view().lru();
            if bytes.len() > INLINE_MAX {
                self.store(Stored::Big(Arc::new(bytes)), expiry, lru);
            } else {
                self.store(Stored::Inline { bytes: &bytes, raw: true }, expiry, lru);
            }
        }
        let block = self.block();
        if block.head().code() == BIG {
            // SAFETY: the payload of a BIG block is an initialised, aligned Arc, borrowed
            // exclusively.
            let big = unsafe { &mut *block.at(PAYLOAD_AT).cast::<Arc<Vec<u8>>>() };
            return Some(super::string::big_mut(big, len_min));
        }
        if block.head().code() == OUT_OF_LINE {
            // SAFETY: as in `out_of_line_mut`.
            return Some(unsafe { &mut *block.at(PAYLOAD_AT).cast::<OutOfLine>() }.bytes_mut());
        }
        let (at, len) = block.read_prefix(block.value_at());
        // SAFETY: the value's bytes are initialised and exclusively borrowed with the word.
        Some(unsafe { std::slice::from_raw_parts_mut(block.at(at), len) })
    }

    /// Makes a string `raw` and at least `len_min` bytes long without moving the entry. Returns
    /// false if that is not possible.
    fn grow_in_place(&mut self, len_min: usize) -> bool {
        if let Some(value) = self.out_of_line_mut() {
            if len_min <= INLINE_MAX {
                value.extend(len_min);
            }
            return len_min <= INLINE_MAX;
        }
        let block = self.block();
        let head = block.head();
        if matches!(head.code(), INT | COMPRESSED) {
            return false;
        }
        let value_at = block.value_at();
        let (at, old_len) = block.read_prefix(value_at);
        let len = old_len.max(len_min);
        let fits = len <= INLINE_MAX
            && prefix_len(len) == at - value_at
            && rounded(at + len) == rounded(at + old_len);
        if fits {
            block.write_prefix(value_at, len);
            // SAFETY: the block's size class holds `at + len` bytes.
            unsafe { block.at(at + old_len).write_bytes(0, len - old_len) };
            block.set_head(Head::new(RAW, head.has_expiry(), head.lru()));
        }
        fits
    }
}

#[cfg(test)]
mod tests;
