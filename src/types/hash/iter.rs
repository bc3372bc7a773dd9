//! Iterators over a hash.

use super::Field;
use super::timed::{self, Timed};
use crate::base::Millis;
use crate::types::packed::listpack;
use crate::types::{ValueRef, table};

/// The entries of a listpack, in pairs.
#[derive(Clone)]
pub struct Pairs<'a>(pub(super) listpack::Iter<'a>);

impl<'a> Iterator for Pairs<'a> {
    type Item = (ValueRef<'a>, ValueRef<'a>);

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        Some((self.0.next()?, self.0.next()?))
    }
}

/// The fields of a big hash with expiring fields, without the hidden ones.
#[derive(Clone)]
pub struct TimedIter<'a> {
    lasting: table::Iter<'a>,
    expiring: table::Iter<'a>,
    horizon: Millis,
}

impl<'a> TimedIter<'a> {
    pub(super) fn new(timed: &'a Timed) -> TimedIter<'a> {
        let lasting = timed.lasting.iter();
        let expiring = timed.expiring.iter();
        TimedIter { lasting, expiring, horizon: timed.horizon }
    }
}

impl<'a> Iterator for TimedIter<'a> {
    type Item = Field<'a>;

    fn next(&mut self) -> Option<Field<'a>> {
        if let Some((field, value)) = self.lasting.next() {
            return Some((ValueRef::Bytes(field), ValueRef::Bytes(value), None));
        }
        self.expiring.find_map(|(field, stored)| {
            let (at, value) = timed::split(stored);
            let entry = (ValueRef::Bytes(field), ValueRef::Bytes(value), Some(at));
            (!at.is_over(self.horizon)).then_some(entry)
        })
    }
}

/// Fields of a [`Hash`] with their values.
#[derive(Clone)]
pub enum Iter<'a> {
    Pack(Pairs<'a>),
    Table(table::Iter<'a>),
    Timed(Box<TimedIter<'a>>),
}

impl<'a> Iterator for Iter<'a> {
    type Item = (ValueRef<'a>, ValueRef<'a>);

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        match self {
            Iter::Pack(pairs) => pairs.next(),
            Iter::Table(elements) => {
                let (field, value) = elements.next()?;
                Some((ValueRef::Bytes(field), ValueRef::Bytes(value)))
            }
            Iter::Timed(fields) => fields.next().map(|(field, value, _)| (field, value)),
        }
    }
}
