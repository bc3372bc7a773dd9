//! Ghost entries: the stamps of evicted keys, kept so that a later miss still counts as a reuse.
//!
//! The table is direct-mapped, and a word holds a tag and a stamp. A race or a tag collision only
//! loses or misattributes one observation.

use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicUsize};

use super::stamp::{AGE_MAX, Stamp};
use crate::types::compact::prefetch;

const CHUNK_WORDS: usize = 1024;
/// An eviction whose chunk is missing allocates it one time in this many: 32 bytes per eviction on
/// average. Allocating the whole table at once would exceed `maxmemory` and stall the writer.
const ALLOCATION_ODDS: u64 = 128;
const WORDS_PER_KEY: u64 = 2;
/// A new table takes at most this percentage of `maxmemory`. An existing table may take one
/// percentage point more.
const PERCENT_MAX: u64 = 3;

type Chunk = [AtomicU32; CHUNK_WORDS];

/// A table of fixed size, whose chunks are allocated gradually.
#[derive(Default)]
pub(super) struct Ghosts {
    chunks: Box<[OnceLock<Box<Chunk>>]>,
    allocated: AtomicUsize,
    /// The index of the word at which the next call of `census` starts.
    cursor: AtomicUsize,
}

/// The upper bits of a key's word. They are never zero, which marks a free word.
#[inline]
fn tag(id: u64) -> u32 {
    ((id as u32) << Stamp::BITS).max(1 << Stamp::BITS)
}

impl Ghosts {
    /// An empty table to replace this one, if its size no longer suits the key count and the limit.
    pub(super) fn refitted(&self, keys: u64, limit: u64) -> Option<Ghosts> {
        let share = |percent| limit / 100 * percent / size_of::<Chunk>() as u64;
        let wanted = (keys * WORDS_PER_KEY).div_ceil(CHUNK_WORDS as u64).min(share(PERCENT_MAX));
        let least = if self.bytes() == 0 { wanted - wanted / 8 } else { wanted.div_ceil(2) };
        let most = (2 * wanted).min(share(PERCENT_MAX + 1));
        (!(least..=most).contains(&(self.chunks.len() as u64))).then(|| Ghosts {
            chunks: (0..wanted).map(|_| OnceLock::new()).collect(),
            ..Ghosts::default()
        })
    }

    /// The memory of the allocated chunks.
    pub(super) fn bytes(&self) -> usize {
        self.allocated.load(Relaxed) * size_of::<Chunk>()
    }

    #[inline]
    fn index(&self, id: u64) -> usize {
        ((u128::from(id) * (self.chunks.len() * CHUNK_WORDS) as u128) >> 64) as usize
    }

    #[inline]
    fn word(&self, index: usize) -> Option<&AtomicU32> {
        Some(&self.chunks.get(index / CHUNK_WORDS)?.get()?[index % CHUNK_WORDS])
    }

    #[inline]
    pub(super) fn prefetch(&self, id: u64) {
        self.word(self.index(id)).inspect(|word| prefetch(*word));
    }

    pub(super) fn insert(&self, id: u64, stamp: Stamp) {
        let index = self.index(id);
        if let Some(word) = self.word(index) {
            word.store(tag(id) | stamp.bits(), Relaxed);
        } else if (id ^ u64::from(stamp.bits())).is_multiple_of(ALLOCATION_ODDS)
            && let Some(chunk) = self.chunks.get(index / CHUNK_WORDS)
            && chunk.set(Box::new([const { AtomicU32::new(0) }; CHUNK_WORDS])).is_ok()
        {
            self.allocated.fetch_add(1, Relaxed);
        }
    }

    #[inline]
    pub(super) fn take(&self, id: u64) -> Option<Stamp> {
        let word = self.word(self.index(id))?;
        let bits = word.load(Relaxed) ^ tag(id);
        (bits >> Stamp::BITS == 0).then(|| {
            word.store(0, Relaxed);
            Stamp::of(bits)
        })
    }

    /// Calls `each` for the next few ghosts, with the number of ghosts that each stands for. Called
    /// at every tick, it removes each ghost before its age wraps around.
    pub(super) fn census(&self, tick: u16, mut each: impl FnMut(Stamp, f32)) {
        let words = self.chunks.len() * CHUNK_WORDS;
        let count = (words / 32).min(256).max(words / usize::from(AGE_MAX / 2));
        let first = self.cursor.fetch_add(count, Relaxed);
        for word in (0..count).filter_map(|it| self.word(first.wrapping_add(it) % words)) {
            match word.load(Relaxed) {
                0 => {}
                bits if Stamp::of(bits).age(tick) > AGE_MAX => word.store(0, Relaxed),
                bits => each(Stamp::of(bits), words as f32 / count as f32),
            }
        }
    }
}
