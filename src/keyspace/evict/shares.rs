//! The choice of the keys that are exposed to eviction when memory runs out: a pure function of the
//! sizes of the databases and their categories, and of `maxmemory-databases`.

use crate::config::Settings;
use crate::config::kind::{DatabasePolicy, Shares};
use crate::keyspace::kept::{Categories, Category, KeptRules, Size};
use crate::keyspace::keyspace::Keyspace;

/// By default, a database is small while it uses less than `1 / SMALL` of the memory.
const SMALL: u64 = 10;
/// The groups that the default spares hold at most `1 / SPARED` of the memory that is neither
/// reserved nor kept. Many abandoned databases would otherwise starve the one in use.
const SPARED: u64 = 4;

/// The rules by which databases share the memory. The default value treats all databases alike.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sharing {
    pub maxmemory: u64,
    pub shares: Shares,
    /// Queues are kept, and small groups are spared without a reserve.
    pub is_adaptive: bool,
    /// Only this database loses keys, because it needs room within its own limit.
    pub only: Option<u8>,
}

/// A *group* of one database's keys that may be evicted. Under an adaptive policy each category is
/// a group, and otherwise each database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Evictable {
    pub db: u8,
    pub categories: Categories,
    pub size: Size,
    /// The size of the whole database.
    pub database_bytes: u64,
    /// The database also has a kept queue.
    pub is_beside_queue: bool,
    pub standing: Standing,
}

/// A group's place in the order of eviction. The first standing that any group has loses keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    OverLimit,
    Exposed,
    /// The default spares it.
    Small,
    WithinReserve,
}

impl Sharing {
    #[must_use]
    pub fn of(settings: &Settings) -> Sharing {
        Sharing {
            maxmemory: settings.maxmemory,
            shares: settings.maxmemory_databases.clone(),
            is_adaptive: settings.maxmemory_policy.is_adaptive(),
            only: None,
        }
    }

    /// Whether [`Sharing::of`] these settings has the same rules. It writes to no shared memory.
    #[inline]
    #[must_use]
    pub fn follows(&self, settings: &Settings) -> bool {
        self.maxmemory == settings.maxmemory
            && self.shares == settings.maxmemory_databases
            && self.is_adaptive == settings.maxmemory_policy.is_adaptive()
    }

    pub(super) fn kept_rules(&self) -> KeptRules<'_> {
        KeptRules {
            maxmemory: self.maxmemory,
            shares: &self.shares,
            keeps_queues: self.is_adaptive,
        }
    }

    /// Whether a database's own policy lets a key with or without a TTL be evicted.
    #[inline]
    pub(super) fn allows(&self, db: u8, has_ttl: bool) -> bool {
        DatabasePolicy::lets_evict(self.shares.of(db).policy, has_ttl)
    }

    /// Replaces `groups` by those of the keyspace, in any order. With `expiring`, the node's policy
    /// evicts only keys with an expiry.
    pub fn list_evictable(&self, keyspace: &Keyspace, expiring: bool, groups: &mut Vec<Evictable>) {
        groups.clear();
        let mut unavailable = self.shares.reserved().of(self.maxmemory);
        for db in keyspace.allocated_numbers().filter(|db| self.only.is_none_or(|it| it == *db)) {
            let kept_bytes = self.list_groups(keyspace, db, expiring, groups);
            let reserve = self.shares.of(db).reserve.unwrap_or_default().of(self.maxmemory);
            unavailable += kept_bytes.saturating_sub(reserve);
        }
        self.rank(groups, self.maxmemory.saturating_sub(unavailable) / SPARED);
    }

    /// Adds the groups of one database, and returns the bytes of its kept keys.
    fn list_groups(
        &self,
        keyspace: &Keyspace,
        db: u8,
        expiring: bool,
        groups: &mut Vec<Evictable>,
    ) -> u64 {
        let database_bytes = keyspace.counted_bytes(db);
        if !self.allows(db, true) {
            return database_bytes;
        }
        let kept = (self.is_adaptive && keyspace.has_categories(db))
            .then(|| self.kept_rules().kept(keyspace, db));
        let is_beside_queue = kept.as_ref().is_some_and(|it| it.has_queue());
        let mut add = |categories, size: Size| {
            let standing = Standing::Exposed;
            let group =
                Evictable { db, categories, size, database_bytes, is_beside_queue, standing };
            groups.extend((size.keys > 0).then_some(group));
        };
        let is_volatile = expiring || !self.allows(db, false);
        // A volatile policy leaves the keys of hidden slots alone.
        let keys = if is_volatile { keyspace.visible_counts(db).1 } else { keyspace.counts(db).0 };
        let all = Size { keys: keys as u64, bytes: database_bytes };
        let Some(kept) = &kept else {
            add(if self.is_adaptive { OTHER } else { Categories::ALL }, all);
            return 0;
        };
        match is_volatile {
            true if kept.queues == Categories::NONE => add(Categories::ALL, all),
            true => {
                let keys = all.without(kept.sizes[Category::ExpiringJob]).keys;
                add(OTHER, Size { keys, ..kept.sizes[Category::Other] });
            }
            false => {
                let evictable = Category::ALL.into_iter().filter(|it| !kept.queues.contains(*it));
                evictable.for_each(|it| add(Categories::NONE.with(it), kept.sizes[it]));
            }
        }
        kept.size.bytes
    }

    /// Sets each group's standing. The spared ones take at most `room`. Small databases go first,
    /// because the manual promises to spare them whole.
    fn rank(&self, groups: &mut [Evictable], mut room: u64) {
        let small = self.maxmemory / SMALL;
        groups.sort_unstable_by_key(|it| (it.database_bytes.min(small), it.size.bytes));
        for Evictable { db, categories, size, database_bytes, standing, .. } in groups {
            let share = self.shares.of(*db);
            let is_lasting = !categories.contains(Category::Other);
            let is_over = share.limit.is_some_and(|it| *database_bytes > it.of(self.maxmemory));
            let may_spare = is_lasting || (size.bytes < small && !is_over);
            *standing = match share.reserve {
                None if self.is_adaptive && may_spare && size.bytes <= room => {
                    room -= size.bytes;
                    Standing::Small
                }
                _ if is_over => Standing::OverLimit,
                Some(it) if *database_bytes < it.of(self.maxmemory) => Standing::WithinReserve,
                _ => Standing::Exposed,
            };
        }
    }
}

const OTHER: Categories = Categories::of(&[Category::Other]);

/// Keeps the groups that lose keys now, in the order of their databases. If all are spared, only
/// the largest gives way, so that sparing never causes OOM, and costs as few groups as possible any
/// key.
pub(super) fn keep_exposed(groups: &mut Vec<Evictable>) {
    let Some(first) = groups.iter().map(|it| it.standing).min() else { return };
    groups.retain(|it| it.standing == first);
    if first > Standing::Exposed {
        let largest = groups.iter().max_by_key(|it| it.size.bytes).copied();
        groups.retain(|it| Some(*it) == largest);
    }
    groups.sort_unstable_by_key(|it| it.db);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The exposed ones of these groups, on a node with 1000 bytes.
    fn exposed_groups(
        is_adaptive: bool,
        shares: &str,
        sizes: &[(u8, Category, u64)],
    ) -> Vec<Evictable> {
        let shares = shares.parse().unwrap();
        let sharing = Sharing { maxmemory: 1000, shares, is_adaptive, only: None };
        let group = |&(db, category, bytes): &(u8, Category, u64)| Evictable {
            db,
            categories: Categories::of(&[category]),
            size: Size { keys: 1, bytes },
            database_bytes: sizes.iter().filter(|it| it.0 == db).map(|it| it.2).sum(),
            is_beside_queue: false,
            standing: Standing::Exposed,
        };
        let mut groups: Vec<_> = sizes.iter().map(group).collect();
        sharing.rank(&mut groups, (1000 - sharing.shares.reserved().of(1000)) / SPARED);
        keep_exposed(&mut groups);
        groups
    }

    /// The exposed ones of databases with these sizes.
    fn exposed(is_adaptive: bool, shares: &str, sizes: &[u64]) -> Vec<u8> {
        let sizes: Vec<_> = (0..).zip(sizes).map(|(db, it)| (db, Category::Other, *it)).collect();
        exposed_groups(is_adaptive, shares, &sizes).iter().map(|it| it.db).collect()
    }

    #[test]
    fn lasting_keys_are_spared_beside_a_cache_but_after_the_small_databases() {
        let exposed = |hashes, small| {
            let sizes = [
                (0, Category::Other, 600),
                (0, Category::Hash, hashes),
                (1, Category::Other, small),
            ];
            let groups = exposed_groups(true, "", &sizes);
            let mut bytes: Vec<_> = groups.iter().map(|it| it.size.bytes).collect();
            bytes.sort_unstable();
            bytes
        };
        assert_eq!(exposed(249, 1), [600]);
        assert_eq!(exposed(250, 1), [250, 600]);
        assert_eq!(exposed(160, 99), [160, 600]);
    }

    #[test]
    fn only_an_adaptive_policy_spares_a_database_below_a_tenth() {
        assert_eq!(exposed(true, "", &[99, 800, 100]), [1, 2]);
        assert_eq!(exposed(false, "", &[99, 800, 100]), [0, 1, 2]);
        assert_eq!(exposed(true, "0 reserve=0%", &[99, 800]), [0, 1]);
    }

    #[test]
    fn smallest_databases_are_spared_up_to_a_quarter_of_what_is_not_reserved() {
        assert_eq!(exposed(true, "", &[90, 70, 700, 89, 1]), [2]);
        assert_eq!(exposed(true, "", &[90, 70, 700, 89, 2]), [0, 2]);
        assert_eq!(exposed(true, "9 reserve=60%", &[60, 40, 700]), [2]);
        assert_eq!(exposed(true, "9 reserve=60%", &[61, 40, 700]), [0, 2]);
    }

    #[test]
    fn limits_give_way_first_and_reserves_last() {
        let shares = "0 limit=30% 1 reserve=40% 2 reserve=20%";
        assert_eq!(exposed(true, shares, &[301, 400, 199, 10]), [0]);
        assert_eq!(exposed(true, shares, &[300, 400, 199, 10]), [0, 1]);
        assert_eq!(exposed(true, shares, &[20, 399, 199, 10]), [0]);
        assert_eq!(exposed(false, "0-1 reserve=30%", &[100, 200]), [1]);
        assert_eq!(exposed(true, "", &[5]), [0]);
    }
}
