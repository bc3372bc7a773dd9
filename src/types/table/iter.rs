//! The iterator over all elements of a table.

use std::sync::Arc;

use super::Table;
use super::segment::{Elements, Segment};

/// Elements of a [`Table`].
#[derive(Clone)]
pub struct Iter<'a> {
    elements: Elements<'a>,
    /// The directory entries after the current segment's.
    segments: std::slice::Iter<'a, Option<Arc<Segment>>>,
    left: usize,
}

impl Table {
    /// All elements, in an order that stays the same until the table changes.
    #[must_use]
    pub fn iter(&self) -> Iter<'_> {
        let elements = self.segment(0).elements();
        let segments = self.segments[1..].iter();
        Iter { elements, segments, left: self.len }
    }
}

impl<'a> Iterator for Iter<'a> {
    type Item = (&'a [u8], &'a [u8]);

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1)?;
        loop {
            if let Some(element) = self.elements.next() {
                return Some(element);
            }
            self.elements = self.segments.find_map(Option::as_deref)?.elements();
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for Iter<'_> {}
