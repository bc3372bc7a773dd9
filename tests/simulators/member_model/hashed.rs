//! Immutable values that are shared between states, and hashed only once.

use std::fmt;
use std::hash::{BuildHasher, Hash, Hasher};
use std::ops::Deref;
use std::rc::Rc;

use foldhash::{fast, quality};

/// A table whose keys are the results of [`hash_of`].
pub type ByHash<T> = std::collections::HashMap<u64, T, fast::FixedState>;

/// Values with equal hashes count as equal. Among ten million states, the chance that a collision
/// hides one is about 1 in 400,000.
pub fn hash_of(value: &impl Hash) -> u64 {
    quality::FixedState::default().hash_one(value)
}

#[derive(Clone)]
pub struct Hashed<T> {
    hash: u64,
    value: Rc<T>,
}

impl<T: Hash> Hashed<T> {
    pub fn new(value: T) -> Hashed<T> {
        Hashed { hash: hash_of(&value), value: Rc::new(value) }
    }
}

impl<T> Deref for Hashed<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> Hash for Hashed<T> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(self.hash);
    }
}

impl<T> PartialEq for Hashed<T> {
    fn eq(&self, other: &Hashed<T>) -> bool {
        self.hash == other.hash
    }
}

impl<T: fmt::Debug> fmt::Debug for Hashed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(f)
    }
}
