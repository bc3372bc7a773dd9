//! The iterator over one bucket of a segment.

use super::Segment;

/// The elements of one bucket.
#[derive(Clone)]
pub(in crate::types::table) struct Chain<'a> {
    pub(super) segment: &'a Segment,
    pub(super) link: u16,
}

impl<'a> Iterator for Chain<'a> {
    type Item = (&'a [u8], &'a [u8]);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.link == 0 {
            return None;
        }
        let element = self.segment.read(usize::from(self.link) - 1);
        self.link = element.next;
        Some((self.segment.resolve(element.key), self.segment.resolve(element.value)))
    }
}
