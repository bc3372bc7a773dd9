//! Hash table buckets: one cache line with seven entry words and a link to the rest of the chain.
//!
//! Further entries go into overflow nodes (*tails*) of half a cache line, because a bucket usually
//! overflows by only one to three entries.
//!
//! Invariant of a chain: the words are packed to the front, so only the last node has free ones,
//! and no tail is empty.

use std::{iter, ptr};

use super::super::entry::{Entry, EntryMut, EntryRef, Word};
use crate::base::same_bytes;
use crate::types::Defrag;
use crate::types::compact::prefetch;

pub(super) const WORDS: usize = 7;
const TAIL_WORDS: usize = 3;

/// The next tail of a chain.
type Link = Option<Box<Tail>>;

/// The head of a chain of entries. It fills one cache line.
#[repr(C, align(64))]
pub(super) struct Bucket {
    words: [Word; WORDS],
    link: Link,
}

const _: () = assert!(size_of::<Bucket>() == 64);

/// An overflow node of a full bucket.
#[repr(C, align(32))]
struct Tail {
    words: [Word; TAIL_WORDS],
    link: Link,
}

pub(super) const TAIL_BYTES: usize = size_of::<Tail>();

/// A position in a chain: the node (0 for the bucket, then its tails) and the word in it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in super::super) struct Spot {
    pub(in super::super) depth: usize,
    pub(in super::super) word: usize,
}

impl Spot {
    /// The position of the chain's word with this index.
    #[inline]
    pub(super) fn nth(index: usize) -> Spot {
        match index.checked_sub(WORDS) {
            None => Spot { depth: 0, word: index },
            Some(rest) => Spot { depth: 1 + rest / TAIL_WORDS, word: rest % TAIL_WORDS },
        }
    }
}

/// A bitmask of the words with this tag. All words are compared, because a loop with an early exit
/// would be mispredicted, and that would stop the CPU from fetching ahead for the next keys.
#[inline(always)]
fn matches<const N: usize>(words: &[Word; N], tag: u16) -> u32 {
    (0..N).fold(0, |bits, at| bits | u32::from(words[at].tag() == tag) << at)
}

#[inline(always)]
fn search<'w, const N: usize>(
    words: &'w [Word; N],
    tag: u16,
    key: &[u8],
) -> Option<(usize, EntryRef<'w>)> {
    let mut bits = matches(words, tag);
    loop {
        let at = bits.trailing_zeros() as usize;
        let entry = words.get(at)?.entry()?;
        if same_bytes(entry.key(), key) {
            return Some((at, entry));
        }
        bits &= bits - 1;
    }
}

#[inline(always)]
fn prefetch_match<const N: usize>(words: &[Word; N], tag: u16) -> bool {
    words.get(matches(words, tag).trailing_zeros() as usize).map(Word::prefetch).is_some()
}

fn used(words: &[Word]) -> usize {
    words.iter().filter(|word| !word.is_empty()).count()
}

fn drain(words: &mut [Word], each: &mut impl FnMut(u16, Entry)) {
    for word in words {
        let tag = word.tag();
        if let Some(entry) = word.take() {
            each(tag, entry);
        }
    }
}

impl Bucket {
    pub(super) const EMPTY: Bucket = Bucket { words: [const { Word::EMPTY }; WORDS], link: None };

    #[inline]
    fn tails(&self) -> impl Iterator<Item = &Tail> {
        iter::successors(self.link.as_deref(), |tail| tail.link.as_deref())
    }

    /// The number of tails in this chain.
    pub(super) fn tail_count(&self) -> usize {
        self.tails().count()
    }

    /// All words of the chain.
    fn words(&self) -> impl Iterator<Item = &Word> {
        self.words.iter().chain(self.tails().flat_map(|tail| &tail.words))
    }

    /// Finds a key in this chain, and returns its position and entry.
    #[inline(always)]
    pub(super) fn locate(&self, tag: u16, key: &[u8]) -> Option<(Spot, EntryRef<'_>)> {
        if let Some((word, entry)) = search(&self.words, tag, key) {
            return Some((Spot { depth: 0, word }, entry));
        }
        self.tails().zip(1..).find_map(|(tail, depth)| {
            let (word, entry) = search(&tail.words, tag, key)?;
            Some((Spot { depth, word }, entry))
        })
    }

    /// The position of the first entry that has this tag and satisfies `wanted`.
    pub(super) fn locate_entry(
        &self,
        tag: u16,
        wanted: impl Fn(EntryRef<'_>) -> bool,
    ) -> Option<Spot> {
        let is_it = |word: &Word| word.tag() == tag && word.entry().is_some_and(&wanted);
        let first = matches(&self.words, tag).trailing_zeros() as usize;
        if self.words.get(first).is_some_and(is_it) {
            return Some(Spot::nth(first));
        }
        self.words().position(is_it).map(Spot::nth)
    }

    #[inline]
    pub(super) fn find(&self, tag: u16, key: &[u8]) -> Option<EntryRef<'_>> {
        self.locate(tag, key).map(|(_, entry)| entry)
    }

    /// Prefetches the bucket's first entry with this tag, or else the first tail. Returns whether
    /// it was the tail.
    #[inline]
    pub(super) fn prefetch_entry(&self, tag: u16) -> bool {
        !prefetch_match(&self.words, tag)
            && self.link.as_deref().map(|tail| prefetch(tail)).is_some()
    }

    /// Prefetches the first tail's first entry with this tag.
    #[inline]
    pub(super) fn prefetch_below(&self, tag: u16) {
        if let Some(tail) = self.link.as_deref() {
            prefetch_match(&tail.words, tag);
        }
    }

    /// The link that follows `depth` tails.
    fn link_mut(&mut self, depth: usize) -> &mut Link {
        let mut link = &mut self.link;
        for _ in 0..depth {
            link = &mut link.as_deref_mut().expect("a position lies within its chain").link;
        }
        link
    }

    #[inline]
    fn word_mut(&mut self, spot: Spot) -> &mut Word {
        if spot.depth == 0 {
            return &mut self.words[spot.word];
        }
        let tail = self.link_mut(spot.depth - 1).as_deref_mut();
        &mut tail.expect("a position lies within its chain").words[spot.word]
    }

    #[inline]
    pub(super) fn entry(&self, spot: Spot) -> EntryRef<'_> {
        let word = match spot.depth {
            0 => Some(&self.words[spot.word]),
            depth => self.tails().nth(depth - 1).map(|tail| &tail.words[spot.word]),
        };
        word.and_then(Word::entry).expect("a position names an occupied word")
    }

    #[inline]
    pub(super) fn entry_mut(&mut self, spot: Spot) -> EntryMut<'_> {
        self.word_mut(spot).entry_mut().expect("a position names an occupied word")
    }

    /// Appends a word to the chain. Returns its position, and whether a tail was allocated.
    #[inline]
    pub(super) fn push(&mut self, word: Word) -> (Spot, bool) {
        if let Some(free) = self.words.iter().position(Word::is_empty) {
            self.words[free] = word;
            return (Spot { depth: 0, word: free }, false);
        }
        self.push_below(word)
    }

    fn push_below(&mut self, word: Word) -> (Spot, bool) {
        let mut depth = 1;
        let mut link = &mut self.link;
        while let Some(tail) = link {
            if let Some(free) = tail.words.iter().position(Word::is_empty) {
                tail.words[free] = word;
                return (Spot { depth, word: free }, false);
            }
            link = &mut tail.link;
            depth += 1;
        }
        let mut tail = Tail { words: [const { Word::EMPTY }; TAIL_WORDS], link: None };
        tail.words[0] = word;
        *link = Some(Box::new(tail));
        (Spot { depth, word: 0 }, true)
    }

    /// Removes the chain's last word. Also returns whether that freed a tail.
    fn pop(&mut self) -> (Spot, Word, bool) {
        let last = self.count().checked_sub(1).expect("only occupied chains are popped");
        let spot = Spot::nth(last);
        let word = std::mem::replace(self.word_mut(spot), Word::EMPTY);
        let freed = spot.word == 0 && spot.depth > 0;
        if freed {
            *self.link_mut(spot.depth - 1) = None;
        }
        (spot, word, freed)
    }

    /// Removes an entry and moves the last one into its place. Also returns whether that freed a
    /// tail.
    pub(super) fn remove(&mut self, spot: Spot) -> (Entry, bool) {
        let (last, mut word, freed) = self.pop();
        if last != spot {
            word = std::mem::replace(self.word_mut(spot), word);
        }
        (word.take().expect("a position names an occupied word"), freed)
    }

    /// Number of entries in the chain.
    pub(super) fn count(&self) -> usize {
        used(&self.words) + self.tails().map(|tail| used(&tail.words)).sum::<usize>()
    }

    /// The chain's entries with their tags.
    pub(super) fn entries(&self) -> impl Iterator<Item = (u16, EntryRef<'_>)> {
        self.words().filter_map(|word| Some((word.tag(), word.entry()?)))
    }

    /// Calls `each` for the chain's entries.
    #[inline]
    pub(super) fn each(&self, mut each: impl FnMut(EntryRef<'_>)) {
        let mut words = &self.words[..];
        let mut link = &self.link;
        loop {
            for word in words {
                let Some(entry) = word.entry() else { return };
                each(entry);
            }
            let Some(tail) = link.as_deref() else { return };
            words = &tail.words;
            link = &tail.link;
        }
    }

    /// Prefetches the start of the entries in a bucket that probably has at most two.
    #[inline]
    pub(super) fn prefetch_first(&self) {
        match self.words[2].is_empty() {
            true => self.words[..2].iter().for_each(Word::prefetch_head),
            false => self.prefetch_heads(0),
        }
    }

    /// See [`super::Table::prefetch_heads`].
    #[inline]
    pub(super) fn prefetch_heads(&self, depth: usize) {
        let node = |words: &[Word], link: &Link| {
            words.iter().for_each(Word::prefetch_head);
            prefetch(link.as_deref().map_or(ptr::from_ref(link).cast(), ptr::from_ref));
        };
        match depth.checked_sub(1).map(|index| self.tails().nth(index)) {
            None => node(&self.words, &self.link),
            Some(Some(tail)) => node(&tail.words, &tail.link),
            Some(None) => {}
        }
    }

    /// The entry at an index below [`Bucket::count`].
    pub(super) fn nth_entry(&self, index: usize) -> Option<EntryRef<'_>> {
        self.words().nth(index)?.entry()
    }

    /// Moves every entry out. Returns the number of tails freed.
    pub(super) fn drain(&mut self, mut each: impl FnMut(u16, Entry)) -> usize {
        #[cfg(test)]
        DRAINED.set(DRAINED.get() + 1);
        let mut freed = 0;
        drain(&mut self.words, &mut each);
        let mut below = self.link.take();
        while let Some(mut tail) = below {
            drain(&mut tail.words, &mut each);
            below = tail.link.take();
            freed += 1;
        }
        freed
    }

    /// Offers the chain's tails to `defrag`, and calls `each` for its entries.
    pub(super) fn defragment(
        &mut self,
        defrag: &mut Defrag,
        mut each: impl FnMut(EntryMut<'_>, &mut Defrag),
    ) {
        let mut words = &mut self.words[..];
        let mut link = &mut self.link;
        loop {
            words.iter_mut().filter_map(Word::entry_mut).for_each(|entry| each(entry, defrag));
            let Some(tail) = link else { return };
            tail.words.iter().for_each(Word::prefetch);
            defrag.boxed(tail);
            words = &mut tail.words[..];
            link = &mut tail.link;
        }
    }

    /// Prefetches the bucket's entries, without those of its tails.
    pub(super) fn prefetch_all(&self) {
        self.words.iter().take_while(|word| !word.is_empty()).for_each(Word::prefetch);
    }

    /// Asserts the invariants of the chain.
    pub(super) fn check(&self) {
        let count = self.count();
        assert!(self.words().take(count).all(|word| !word.is_empty()), "words are packed");
        let tails = count.saturating_sub(WORDS).div_ceil(TAIL_WORDS);
        assert_eq!(self.tail_count(), tails, "no tail is empty");
    }
}

#[cfg(test)]
thread_local! {
    static DRAINED: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// The number of chains that this thread has drained, as a measure of resize work.
#[cfg(test)]
pub(super) fn drained() -> usize {
    DRAINED.get()
}
