//! The registry of keys watched with WATCH.
//!
//! A key is watched and touched under its slot's lock, so a writer that starts after WATCH has
//! replied finds the watch. Without watches, a writer pays one atomic load.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use dashmap::DashMap;
use parking_lot::Mutex;
use smallvec::SmallVec;

use crate::base::{Places, Slot};
use crate::state::leaks::{Leaks, Resource};

/// A key of a database.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name {
    pub db: u8,
    pub key: Box<[u8]>,
}

impl Name {
    #[must_use]
    pub fn new(db: u8, key: &[u8]) -> Name {
        Name { db, key: key.into() }
    }
}

/// The flag through which writers tell a connection that a watched key has changed.
#[derive(Debug)]
struct Flag {
    is_touched: AtomicBool,
    /// The ID of the gateway client for which the connection acts.
    client: Option<u64>,
}

type Touched = Arc<Flag>;

/// A connection's flag that a watched key has changed. EXEC checks it. It is allocated with the
/// first watched key.
#[derive(Debug, Default)]
pub struct Watcher(Option<Touched>);

impl Watcher {
    #[must_use]
    pub fn is_touched(&self) -> bool {
        self.0.as_ref().is_some_and(|flag| flag.is_touched.load(Ordering::Acquire))
    }

    fn touch_if(&self, is_touched: bool) {
        self.0.iter().for_each(|flag| _ = flag.is_touched.fetch_or(is_touched, Ordering::AcqRel));
    }
}

/// The keys a connection watches.
#[derive(Debug, Default)]
pub struct Watching {
    pub watcher: Watcher,
    /// The watched keys, each with whether it existed when WATCH ran.
    pub keys: BTreeMap<Name, bool>,
    /// The client's watches have not arrived with their database, so its EXEC must not run.
    pub is_incomplete: bool,
}

/// A gateway client's watch on a key that moves to another shard with its database.
#[derive(Debug)]
pub struct MovedWatch {
    pub client: u64,
    pub name: Name,
    pub existed: bool,
    pub is_touched: bool,
}

/// Every watched key with its watchers.
#[derive(Debug, Default)]
#[repr(align(128))]
pub struct Watches {
    count: AtomicUsize,
    /// The watchers of each key, sorted by address for binary search. Each has whether the key
    /// existed.
    watchers: DashMap<Name, SmallVec<(Touched, bool), 2>>,
    /// The watches that have arrived with a database, by client, until that client's link adopts
    /// them.
    arrived: Mutex<BTreeMap<u64, Arrived>>,
}

#[derive(Debug)]
struct Arrived {
    /// The version of the placement that has opened their move.
    version: u64,
    watching: Watching,
}

fn place(watchers: &[(Touched, bool)], watcher: &Touched) -> Result<usize, usize> {
    watchers.binary_search_by_key(&Arc::as_ptr(watcher), |(flag, _)| Arc::as_ptr(flag))
}

impl Watches {
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.count.load(Ordering::Relaxed) == 0
    }

    /// The number of different watched keys.
    #[must_use]
    pub fn key_count(&self) -> usize {
        if self.is_empty() { 0 } else { self.watchers.len() }
    }

    /// Watches a key. Call it with the key's slot locked. `client` is the ID of a gateway's client.
    pub fn add(&self, watching: &mut Watching, client: Option<u64>, name: Name, existed: bool) {
        if watching.keys.contains_key(&name) {
            return;
        }
        self.count.fetch_add(1, Ordering::Relaxed);
        let mut watchers = self.watchers.entry(name.clone()).or_default();
        let watcher = watching
            .watcher
            .0
            .get_or_insert_with(|| Arc::new(Flag { is_touched: AtomicBool::new(false), client }));
        if let Err(place) = place(&watchers, watcher) {
            watchers.insert(place, (Arc::clone(watcher), existed));
        }
        drop(watchers);
        watching.keys.insert(name, existed);
    }

    /// Forgets everything that one connection watches.
    pub fn remove(&self, watching: &Watching) {
        // Every batch reads the count, so a transaction without WATCH must not write to it.
        let Some(watcher) = &watching.watcher.0 else { return };
        for name in watching.keys.keys() {
            self.watchers.remove_if_mut(name, |_, watchers| {
                if let Ok(place) = place(watchers, watcher) {
                    watchers.remove(place);
                }
                watchers.is_empty()
            });
        }
        self.count.fetch_sub(watching.keys.len(), Ordering::Relaxed);
    }

    /// Marks a key's watchers as touched.
    pub fn touch(&self, db: u8, key: &[u8]) {
        if let Some(watchers) = self.watchers.get(&Name::new(db, key)) {
            watchers.iter().for_each(|(flag, _)| flag.is_touched.store(true, Ordering::Release));
        }
    }

    /// The watches of gateway clients on some keys. O(watched keys).
    #[must_use]
    pub fn export(&self, places: &Places) -> Vec<MovedWatch> {
        let mut watches = Vec::new();
        for entry in
            self.watchers.iter().filter(|it| places.contains(it.key().db, Slot::of(&it.key().key)))
        {
            watches.extend(entry.value().iter().filter_map(|(flag, existed)| {
                let is_touched = flag.is_touched.load(Ordering::Acquire);
                Some(MovedWatch {
                    client: flag.client?,
                    name: entry.key().clone(),
                    existed: *existed,
                    is_touched,
                })
            }));
        }
        watches
    }

    /// Takes over a watch of the move that this version of the placement has opened.
    pub fn import(&self, version: u64, watch: MovedWatch) {
        let mut all = self.arrived.lock();
        let arrived =
            all.entry(watch.client).or_insert(Arrived { version, watching: Watching::default() });
        if std::mem::replace(&mut arrived.version, version) != version {
            self.remove(&std::mem::take(&mut arrived.watching));
        }
        self.add(&mut arrived.watching, None, watch.name, watch.existed);
        arrived.watching.watcher.touch_if(watch.is_touched);
    }

    /// Gives a connection without watches those that have arrived for its client. They stay for a
    /// further attempt.
    pub fn adopt(&self, watching: &mut Watching, client: u64) {
        let all = self.arrived.lock();
        let Some(Arrived { watching: arrived, .. }) = all.get(&client) else {
            return watching.is_incomplete = true;
        };
        for (name, existed) in &arrived.keys {
            self.add(watching, Some(client), name.clone(), *existed);
        }
        // A write before the keys were added has touched the watches that have arrived.
        watching.watcher.touch_if(arrived.watcher.is_touched());
    }

    /// Forgets the watches that have arrived with moves up to this version.
    pub fn forget_arrived(&self, version: u64) {
        for (_, arrived) in self.arrived.lock().extract_if(.., |_, it| it.version <= version) {
            self.remove(&arrived.watching);
        }
    }

    /// Compares the table and its counter with the number of keys that open connections watch.
    pub(in crate::state) fn find_leaks(&self, watched: u64, leaks: &mut Leaks) {
        let arrived: usize = self.arrived.lock().values().map(|it| it.watching.keys.len()).sum();
        let watched = watched + arrived as u64;
        let listed: usize = self.watchers.iter().map(|entry| entry.value().len().max(1)).sum();
        leaks.expect_equal(Resource::Clients, "watches of closed clients", listed, watched);
        let counter = self.count.load(Ordering::Relaxed);
        leaks.expect_equal(Resource::Clients, "excess in the count of watches", counter, watched);
    }

    /// Every watched key of a database. O(watched keys).
    #[must_use]
    pub fn names(&self, db: u8) -> Vec<Box<[u8]>> {
        let of_db = self.watchers.iter().filter(|entry| entry.key().db == db);
        of_db.map(|entry| entry.key().key.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(key: &[u8]) -> Name {
        Name::new(0, key)
    }

    #[test]
    fn only_the_keys_watchers_are_touched_and_none_is_leaked() {
        let watches = Watches::default();
        let (mut one, mut other) = (Watching::default(), Watching::default());
        watches.add(&mut one, None, name(b"a"), true);
        watches.add(&mut one, None, name(b"a"), true);
        watches.add(&mut other, None, name(b"b"), false);
        watches.touch(0, b"a");
        watches.touch(1, b"b");
        assert!(one.watcher.is_touched() && !other.watcher.is_touched());
        watches.remove(&one);
        assert!(!watches.is_empty());
        watches.remove(&other);
        assert!(watches.is_empty() && watches.watchers.is_empty());
    }
}
