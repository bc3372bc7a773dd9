//! A key's category, which follows from its name, kind, TTL and size alone. So a replica, a
//! restarted node and the target of a migration all agree with the primary.

use std::ops::{AddAssign, Index, IndexMut};

use super::names::{Role, is_string_job, role_of};
use crate::keyspace::entry::{EntryRef, Form};
use crate::types::Kind;

/// A *lasting* key is a collection or an integer without a TTL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Category {
    /// A key that is neither lasting nor a job, as most of a cache's are.
    Other,
    Job,
    ExpiringJob,
    /// Another lasting key of a queue library.
    Named,
    /// A lasting list or stream without a library's name.
    SmallQueue,
    LargeQueue,
    // The other lasting keys, by their kinds.
    Integer,
    Set,
    Zset,
    Hash,
    Document,
}

/// The properties of an entry, besides its name, that decide its category.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::keyspace) struct Footprint {
    pub form: Form,
    pub bytes: usize,
}

impl Footprint {
    #[inline(always)]
    pub fn of(entry: EntryRef<'_>) -> Footprint {
        Footprint { form: entry.form(), bytes: entry.total_bytes() }
    }
}

impl Category {
    pub const ALL: [Category; 11] = [
        Category::Other,
        Category::Job,
        Category::ExpiringJob,
        Category::Named,
        Category::SmallQueue,
        Category::LargeQueue,
        Category::Integer,
        Category::Set,
        Category::Zset,
        Category::Hash,
        Category::Document,
    ];

    /// The category of an entry, if a list is large from `large` bytes on.
    #[inline]
    #[must_use]
    pub fn of(entry: EntryRef<'_>, large: u64) -> Category {
        Category::by_form(entry.key(), entry.form()).with_size(|| entry.total_bytes() as u64, large)
    }

    /// The category of a collection or text that a command creates with this size.
    #[must_use]
    pub fn of_new(name: &[u8], kind: Kind, bytes: u64, large: u64) -> Category {
        Category::by_form(name, Form::new(kind)).with_size(|| bytes, large)
    }

    #[inline]
    fn with_size(self, bytes: impl FnOnce() -> u64, large: u64) -> Category {
        if self == Category::SmallQueue && bytes() >= large { Category::LargeQueue } else { self }
    }

    /// The category, but [`Category::SmallQueue`] for a queue of any size.
    #[inline(always)]
    pub(super) fn by_form(name: &[u8], form: Form) -> Category {
        match form.is_text() && !is_string_job(name) {
            true => Category::Other,
            false => Category::by_name(name, form),
        }
    }

    fn by_name(name: &[u8], form: Form) -> Category {
        let kind = form.kind();
        if form.has_ttl() && !matches!(kind, Kind::String | Kind::Hash) {
            return Category::Other;
        }
        match (role_of(name, kind), kind) {
            (Some(Role::Job), _) if form.has_ttl() => Category::ExpiringJob,
            (Some(Role::Job), _) => Category::Job,
            _ if form.has_ttl() => Category::Other,
            (Some(_), _) => Category::Named,
            (None, Kind::List | Kind::Stream) => Category::SmallQueue,
            (None, Kind::String) => Category::Integer,
            (None, Kind::Set) => Category::Set,
            (None, Kind::Zset) => Category::Zset,
            (None, Kind::Hash) => Category::Hash,
            (None, Kind::Json | Kind::Bloom) => Category::Document,
        }
    }
}

/// A set of categories.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Categories(u16);

impl Categories {
    pub const NONE: Categories = Categories(0);
    pub const ALL: Categories = Categories::of(&Category::ALL);
    pub const JOBS: Categories = Categories::of(&[Category::Job, Category::ExpiringJob]);
    /// The categories that the adaptive policies keep however many keys they have.
    pub const ALWAYS_KEPT: Categories =
        Categories::JOBS.with(Category::Named).with(Category::LargeQueue);
    /// The categories that they may keep.
    pub const QUEUES: Categories = Categories::ALWAYS_KEPT.with(Category::SmallQueue);

    #[must_use]
    pub const fn of(categories: &[Category]) -> Categories {
        match categories {
            [] => Categories::NONE,
            [first, rest @ ..] => Categories::of(rest).with(*first),
        }
    }

    #[must_use]
    pub const fn with(self, category: Category) -> Categories {
        Categories(self.0 | 1 << category as u16)
    }

    #[must_use]
    pub const fn union(self, other: Categories) -> Categories {
        Categories(self.0 | other.0)
    }

    #[inline]
    #[must_use]
    pub const fn contains(self, category: Category) -> bool {
        self.0 >> category as u16 & 1 == 1
    }
}

/// A number of keys, and their bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    pub keys: u64,
    pub bytes: u64,
}

impl Size {
    #[must_use]
    pub fn without(self, part: Size) -> Size {
        Size {
            keys: self.keys.saturating_sub(part.keys),
            bytes: self.bytes.saturating_sub(part.bytes),
        }
    }
}

impl AddAssign for Size {
    fn add_assign(&mut self, other: Size) {
        self.keys += other.keys;
        self.bytes += other.bytes;
    }
}

/// The size of each category in one database. [`Category::Other`] includes the slots' tables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sizes([Size; Category::ALL.len()]);

impl Sizes {
    #[must_use]
    pub fn sum(&self, categories: Categories) -> Size {
        let mut sum = Size::default();
        for category in Category::ALL.into_iter().filter(|it| categories.contains(*it)) {
            sum += self[category];
        }
        sum
    }
}

impl Index<Category> for Sizes {
    type Output = Size;

    fn index(&self, category: Category) -> &Size {
        &self.0[category as usize]
    }
}

impl IndexMut<Category> for Sizes {
    fn index_mut(&mut self, category: Category) -> &mut Size {
        &mut self.0[category as usize]
    }
}
