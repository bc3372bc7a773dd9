//! The iterators over one bucket of a segment, and over all of its elements.

use super::Segment;

/// The elements of one bucket.
#[derive(Clone)]
pub(in crate::types::table) struct Chain<'a> {
    pub(super) segment: &'a Segment,
    pub(super) link: u16,
}

impl<'a> Iterator for Chain<'a> {
    type Item = (&'a [u8], &'a [u8]);

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        if self.link == 0 {
            return None;
        }
        let element = self.segment.read(usize::from(self.link) - 1);
        self.link = element.next;
        Some((self.segment.resolve(element.key), self.segment.resolve(element.value)))
    }
}

/// All elements of a segment. Without garbage, they are read in the order of the arena, which
/// avoids a mispredicted branch at the end of each chain.
#[derive(Clone)]
pub(in crate::types::table) struct Elements<'a> {
    /// The offset of the next element in the arena. It is the arena's end if there is garbage.
    at: usize,
    chain: Chain<'a>,
    /// The chains after `chain`. There are none if there is no garbage.
    heads: &'a [u16],
}

impl Segment {
    pub fn elements(&self) -> Elements<'_> {
        let chain = Chain { segment: self, link: 0 };
        match self.garbage {
            0 => Elements { at: 0, chain, heads: &[] },
            _ => Elements { at: self.arena.len(), chain, heads: &self.heads },
        }
    }
}

impl<'a> Iterator for Elements<'a> {
    type Item = (&'a [u8], &'a [u8]);

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        let segment = self.chain.segment;
        if self.at < segment.arena.len() {
            let element = segment.read(self.at);
            self.at += element.size;
            return Some((segment.resolve(element.key), segment.resolve(element.value)));
        }
        while self.chain.link == 0 {
            self.chain.link = *self.heads.split_off_first()?;
        }
        self.chain.next()
    }
}
