//! Bulk operations on sets: construction from many members, and lookups of another set's members.

use super::Set;
use crate::types::compact::{PackOr, Shape};
use crate::types::packed::intset::{self, Intset};
use crate::types::packed::{Form, Pack, admission, listpack};
use crate::types::table::Table;
use crate::types::{Limits, ValueRef};

impl Set {
    /// The set of these distinct members, in the encoding and order that inserting them one by one
    /// would give.
    #[must_use]
    pub fn from_distinct(members: &[ValueRef<'_>], limits: &Limits) -> Set {
        // Sort the leading integers: inserted one by one, they would start out in a sorted intset.
        let intset_max = limits.set_intset_entries.min(intset::MAX_COUNT);
        let leading = members.iter().take(intset_max + 1).map_while(ValueRef::as_i64);
        let mut integers: Vec<i64> = leading.take_while(|_| intset_max > 0).collect();
        if integers.len() > intset_max {
            return Set::table_of(members, limits);
        }
        integers.sort();
        if integers.len() == members.len() && !members.is_empty() {
            return Set(PackOr::pack(intset::from_sorted(&integers)));
        }
        let lengths = members.iter().map(ValueRef::len);
        let (longest, bytes) =
            lengths.fold((0, 0), |(max, sum), len| (len.max(max), sum + len + 1));
        let mut pack = Pack::empty_forward_listpack();
        let Some(form) = admission::admit(&pack, members.len(), longest, bytes, limits.set) else {
            return Set::table_of(members, limits);
        };
        let others = members[integers.len()..].iter();
        let others = others.map(|member| member.as_i64().map_or(*member, ValueRef::Int));
        let values: Vec<_> = integers.iter().copied().map(ValueRef::Int).chain(others).collect();
        pack.set_form(form);
        listpack::append(&mut pack, &values[..]);
        Set(PackOr::pack(pack))
    }

    fn table_of(members: &[ValueRef<'_>], limits: &Limits) -> Set {
        let bytes = members.iter().map(ValueRef::len).filter(|&len| len <= Table::INLINE_MAX).sum();
        let size = (members.len(), bytes);
        let mut table = Table::presized(limits.hasher.clone(), Table::INLINE_MAX, size);
        let mut digits = itoa::Buffer::new();
        for member in members {
            table.insert(member.text(&mut digits), b"");
        }
        Set(PackOr::big(Box::new(table)))
    }

    /// An empty table for `count` members, if that many cannot be packed. The count may be
    /// untrusted.
    #[must_use]
    pub fn presized(count: usize, limits: &Limits) -> Option<Set> {
        let table = || Table::presized(limits.hasher.clone(), Table::INLINE_MAX, (count, 0));
        (count > limits.set_intset_entries && admission::is_too_many(count, limits.set))
            .then(|| Set(PackOr::big(Box::new(table()))))
    }

    /// Prepares lookups of many members.
    #[must_use]
    pub fn lookup(&self) -> Lookup<'_> {
        let integers = match self.0.shape() {
            Shape::Pack(pack) if pack.form() == Form::Intset => Some(Intset::of(pack)),
            Shape::Pack(_) | Shape::Big(_) => None,
        };
        Lookup { set: self, integers, hint: 0 }
    }
}

/// A series of lookups in one set. If the set is an intset and the members ascend, as those of
/// another intset do, the series is a merge.
pub struct Lookup<'a> {
    set: &'a Set,
    integers: Option<Intset<'a>>,
    hint: usize,
}

impl Lookup<'_> {
    #[inline]
    pub fn contains(&mut self, member: ValueRef<'_>) -> bool {
        match (self.integers, member) {
            (Some(set), ValueRef::Int(value)) => set.contains_near(value, &mut self.hint),
            _ => self.set.contains(member.text(&mut itoa::Buffer::new())),
        }
    }
}
