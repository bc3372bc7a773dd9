//! Padding against false sharing.

use std::ops::Deref;

/// A value on cache lines of its own. It takes two, because the adjacent-line prefetcher would
/// otherwise cause false sharing.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct CachePadded<T>(pub T);

impl<T> Deref for CachePadded<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        &self.0
    }
}
