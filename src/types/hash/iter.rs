//! Iterators over a hash.

use super::timed::Times;
use crate::types::packed::listpack;
use crate::types::{ValueRef, table};

/// The entries of a listpack, in pairs.
#[derive(Clone)]
pub struct Pairs<'a>(pub(super) listpack::Iter<'a>);

impl<'a> Iterator for Pairs<'a> {
    type Item = (ValueRef<'a>, ValueRef<'a>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        Some((self.0.next()?, self.0.next()?))
    }
}

/// Fields of a [`Hash`] with their values.
#[derive(Clone)]
pub enum Iter<'a> {
    Pack(Pairs<'a>),
    Table(table::Iter<'a>),
    /// Skips the expired fields that are hidden.
    #[expect(private_interfaces, reason = "nobody else makes one")]
    Timed(Box<Iter<'a>>, &'a Times),
}

impl<'a> Iterator for Iter<'a> {
    type Item = (ValueRef<'a>, ValueRef<'a>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        match self {
            Iter::Pack(pairs) => pairs.next(),
            Iter::Table(elements) => {
                let (field, value) = elements.next()?;
                Some((ValueRef::Bytes(field), ValueRef::Bytes(value)))
            }
            Iter::Timed(all, times) => {
                let mut digits = itoa::Buffer::new();
                all.find(|(field, _)| !times.hides(field.text(&mut digits)))
            }
        }
    }
}
