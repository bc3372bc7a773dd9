//! The count of the process's JSON documents and Bloom filters.
//!
//! Earlier releases cannot load these types, so a primary must know whether it has any.

use std::sync::atomic::{AtomicUsize, Ordering};

static TOTAL: AtomicUsize = AtomicUsize::new(0);

/// A field without size that counts the value of which it is a part.
#[derive(Debug)]
pub struct Counted(());

impl Counted {
    /// Whether any value exists, including those that wait to be freed.
    #[inline]
    #[must_use]
    pub fn any() -> bool {
        TOTAL.load(Ordering::Relaxed) > 0
    }
}

impl Default for Counted {
    fn default() -> Counted {
        TOTAL.fetch_add(1, Ordering::Relaxed);
        Counted(())
    }
}

impl Clone for Counted {
    fn clone(&self) -> Counted {
        Counted::default()
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        TOTAL.fetch_sub(1, Ordering::Relaxed);
    }
}
