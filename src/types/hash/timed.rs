//! Hash field expiry times, indexed by field and by time.

use std::sync::Arc;

use super::Hash;
use crate::base::Millis;
use crate::types::sorted::SortedMap;

/// The approximate overhead of an expiring field besides its name: an entry in both maps, and the
/// name's reference counts.
const FIELD_BYTES: usize = 80;

/// A hash with expiring fields. The inner hash knows nothing about expiry.
#[derive(Clone, Default)]
pub(super) struct Timed {
    pub plain: Hash,
    pub times: Times,
}

/// The expiry times of a hash's fields.
///
/// Removing a field takes about a microsecond. Fields that expire together are therefore first
/// hidden, which only requires counting them, and then removed a few at a time.
///
/// # Invariants (asserted by [`Times::check`])
/// - Both maps have the same fields with the same times.
/// - `hidden` counts the fields that have expired by `horizon`.
#[derive(Clone, Default)]
pub(super) struct Times {
    by_field: SortedMap<Arc<[u8]>, Millis>,
    by_time: SortedMap<(Millis, Arc<[u8]>), ()>,
    name_bytes: usize,
    horizon: Millis,
    hidden: usize,
}

impl Times {
    pub fn is_empty(&self) -> bool {
        self.by_field.first().is_none()
    }

    /// A field's expiry time, unless the field is hidden.
    pub fn get(&self, field: &[u8]) -> Option<Millis> {
        self.by_field.get(field).copied().filter(|at| !at.is_over(self.horizon))
    }

    /// How many fields are hidden.
    #[inline]
    pub fn hidden(&self) -> usize {
        self.hidden
    }

    #[inline]
    pub fn hides(&self, field: &[u8]) -> bool {
        self.hidden > 0 && self.by_field.get(field).is_some_and(|at| at.is_over(self.horizon))
    }

    /// Hides exactly the fields that have expired by `now`.
    pub fn hide(&mut self, now: Millis) {
        // An empty name comes first.
        let bound = |at: Millis| (at, Arc::from(&b""[..]));
        if now < self.horizon {
            (self.horizon, self.hidden) = (Millis(0), 0);
        }
        self.hidden += self.by_time.count(&bound(self.horizon), &bound(now));
        self.horizon = now;
    }

    /// Sets or clears a field's expiry time.
    pub fn set(&mut self, field: &[u8], at: Option<Millis>) {
        if let Some((name, old)) = self.by_field.remove(field) {
            self.name_bytes -= name.len();
            self.hidden -= usize::from(old.is_over(self.horizon));
            self.by_time.remove(&(old, name));
        }
        if let Some(at) = at {
            let name: Arc<[u8]> = field.into();
            self.name_bytes += name.len();
            self.hidden += usize::from(at.is_over(self.horizon));
            self.by_time.insert((at, Arc::clone(&name)), ());
            self.by_field.insert(name, at);
        }
    }

    /// The field with the earliest expiry time, even if it is hidden.
    pub fn first(&self) -> Option<(Millis, &Arc<[u8]>)> {
        self.by_time.first().map(|((at, name), ())| (*at, name))
    }

    /// The fields that are not hidden, in order of expiry time.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], Millis)> {
        let all = self.by_time.iter().map(|((at, name), ())| (&**name, *at));
        all.skip(self.hidden)
    }

    pub fn heap_bytes(&self) -> usize {
        self.name_bytes + self.by_field.len() * FIELD_BYTES
    }

    /// Asserts the invariants.
    pub fn check(&self) {
        assert_eq!(self.by_field.len(), self.by_time.len());
        for ((at, name), ()) in self.by_time.iter() {
            assert_eq!(self.by_field.get(name), Some(at));
        }
        self.by_field.check();
        self.by_time.check();
        let hidden = self.by_time.iter().filter(|((at, _), ())| at.is_over(self.horizon));
        assert_eq!(self.hidden, hidden.count());
        assert_eq!(
            self.name_bytes,
            self.by_field.iter().map(|(name, _)| name.len()).sum::<usize>()
        );
    }
}
