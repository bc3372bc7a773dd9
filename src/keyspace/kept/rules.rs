//! The rules for which keys are kept, and for how much memory those may take.

use super::category::{Categories, Category, Size, Sizes};
use super::counts::round_to_step;
use crate::config::Settings;
use crate::config::kind::{DatabasePolicy, Shares};
use crate::config::table::MaxmemoryPolicy;
use crate::keyspace::entry::EntryRef;
use crate::keyspace::keyspace::Keyspace;

/// A key is large from about `1 / LARGE` of `maxmemory` on.
const LARGE: u64 = 100;
/// A database with more lasting lists and streams than this caches them, as timelines.
const QUEUES_MAX: u64 = 100;
/// The percentages of the unreserved memory at which backlogs stop, and at which all kept keys do.
const BACKLOG_PERCENT: u64 = 50;
const FULL_PERCENT: u64 = 75;
/// The backlog of a database with a limit stops at this percentage of its limit instead, but at
/// [`LIMITED_BACKLOG_PERCENT`] of the unreserved memory at the latest, so that workers can start.
const PERCENT_OF_LIMIT: u64 = 75;
const LIMITED_BACKLOG_PERCENT: u64 = 70;

/// The settings that decide which keys are kept.
#[derive(Clone, Copy)]
pub struct KeptRules<'a> {
    pub maxmemory: u64,
    pub shares: &'a Shares,
    /// Queues are kept without a database's policy, as under the adaptive policies.
    pub keeps_queues: bool,
}

/// The kept keys of one database at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Kept {
    pub sizes: Sizes,
    /// The categories that are kept as queues, whatever the database's policy adds.
    pub queues: Categories,
    /// The size from which a key is large.
    pub large: u64,
    /// All kept keys. Under `policy=volatile`, the bytes of texts without a TTL are an estimate.
    pub size: Size,
    policy: Option<DatabasePolicy>,
    /// The number of keys with a TTL.
    expiring: u64,
}

/// The sizes at which a database's kept keys stop growing, given those of the other databases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// No large key grows, and no job is added to many others. Workers can still start and drain.
    pub backlog: u64,
    /// No queue grows, not even by the jobs that workers put back.
    pub returns: u64,
    /// No kept key grows.
    pub full: u64,
}

impl Kept {
    /// Whether a key of this category is kept.
    #[inline]
    #[must_use]
    pub fn covers(&self, category: Category, has_ttl: bool) -> bool {
        self.queues.contains(category) || !DatabasePolicy::lets_evict(self.policy, has_ttl)
    }

    #[must_use]
    pub fn includes(&self, entry: EntryRef<'_>) -> bool {
        self.covers(Category::of(entry, self.large), entry.expiry().is_some())
    }

    /// Whether a key belongs to a queue, or has no TTL under a database's own policy. An outdated
    /// node keeps such keys. It deletes the others, so that no old session or lock returns.
    #[must_use]
    pub fn outlasts_outage(&self, entry: EntryRef<'_>) -> bool {
        self.queues.contains(Category::of(entry, self.large))
            || (self.policy == Some(DatabasePolicy::NoEviction) && entry.expiry().is_none())
    }

    /// The keys that the node cannot evict under its own policy.
    #[must_use]
    pub fn unevictable(&self, node_policy: MaxmemoryPolicy) -> Size {
        let all = self.sizes.sum(Categories::ALL);
        match (node_policy.may_evict(false), node_policy.may_evict(true)) {
            (true, _) => self.size,
            (false, true) if self.policy != Some(DatabasePolicy::NoEviction) => {
                all.without(volatile(&self.sizes, self.expiring, self.queues))
            }
            (false, _) => all,
        }
    }

    /// Whether the database has a queue that is kept without a policy.
    #[must_use]
    pub fn has_queue(&self) -> bool {
        self.sizes.sum(self.queues).keys > 0
    }

    /// Whether the database's jobs and queues together are large.
    #[must_use]
    pub fn has_backlog(&self) -> bool {
        self.sizes.sum(Categories::QUEUES).bytes >= self.large
    }
}

impl<'a> KeptRules<'a> {
    #[inline]
    #[must_use]
    pub fn of(settings: &'a Settings) -> KeptRules<'a> {
        KeptRules {
            maxmemory: settings.maxmemory,
            shares: &settings.maxmemory_databases,
            keeps_queues: settings.maxmemory_policy.is_adaptive(),
        }
    }

    /// The size from which a key is large. Without `maxmemory`, none is.
    #[must_use]
    pub fn large(self) -> u64 {
        round_to_step(if self.maxmemory == 0 { u64::MAX } else { self.maxmemory / LARGE })
    }

    /// The kept keys of a database. It takes no lock.
    #[must_use]
    pub fn kept(self, keyspace: &Keyspace, db: u8) -> Kept {
        self.kept_as(keyspace, db, db)
    }

    /// The keys of `source` that would be kept if they were those of database `db`.
    #[must_use]
    pub fn kept_as(self, keyspace: &Keyspace, source: u8, db: u8) -> Kept {
        self.apply(db, keyspace.sizes(source, self.large()), keyspace.counts(source).1 as u64)
    }

    fn apply(self, db: u8, sizes: Sizes, expiring: u64) -> Kept {
        let policy = self.shares.of(db).policy;
        let lists = sizes[Category::SmallQueue].keys + sizes[Category::LargeQueue].keys;
        let queues = match policy {
            Some(DatabasePolicy::AllKeys) => Categories::NONE,
            _ if !self.keeps_queues => Categories::NONE,
            _ if lists <= QUEUES_MAX => Categories::QUEUES,
            _ => Categories::ALWAYS_KEPT,
        };
        let all = sizes.sum(Categories::ALL);
        let size = match policy {
            Some(DatabasePolicy::NoEviction) => all,
            Some(DatabasePolicy::Volatile) => all.without(volatile(&sizes, expiring, queues)),
            _ => sizes.sum(queues),
        };
        Kept { sizes, queues, large: self.large(), size, policy, expiring }
    }

    /// The bytes by which the kept keys of each database exceed its reserve.
    fn excess(self, keyspace: &Keyspace) -> impl Iterator<Item = (u8, u64)> {
        keyspace.allocated_numbers().map(move |db| {
            (db, self.kept(keyspace, db).size.bytes.saturating_sub(self.reserve(db)))
        })
    }

    fn reserve(self, db: u8) -> u64 {
        self.shares.of(db).reserve.map_or(0, |reserve| reserve.of(self.maxmemory))
    }

    fn percent_of_unreserved(self, percent: u64) -> u64 {
        self.maxmemory.saturating_sub(self.shares.reserved().of(self.maxmemory)) / 100 * percent
    }

    /// The bounds of a database. It takes no lock.
    #[must_use]
    pub fn bounds(self, keyspace: &Keyspace, db: u8) -> Bounds {
        let others = self.excess(keyspace).filter(|it| it.0 != db).map(|it| it.1);
        self.bounds_beside(db, others.sum())
    }

    /// The bounds of a database, while the kept keys of all others exceed their reserves by
    /// `others`.
    fn bounds_beside(self, db: u8, others: u64) -> Bounds {
        let at = |it| self.reserve(db) + self.percent_of_unreserved(it).saturating_sub(others);
        let limit = self.shares.of(db).limit.map(|limit| limit.of(self.maxmemory));
        let of_limit =
            |limit: u64| (limit / 100 * PERCENT_OF_LIMIT).min(at(LIMITED_BACKLOG_PERCENT));
        let backlog = limit.map_or(at(BACKLOG_PERCENT), of_limit);
        let full = at(FULL_PERCENT);
        Bounds { backlog, returns: backlog.midpoint(full.min(limit.unwrap_or(full))), full }
    }

    /// The bytes that can be added to any kept key before its database reaches a bound.
    #[must_use]
    pub fn headroom(self, keyspace: &Keyspace) -> u64 {
        let total: u64 = self.excess(keyspace).map(|it| it.1).sum();
        let limited = self.shares.iter().filter(|(_, share)| share.limit.is_some());
        let limited = limited.filter(|(db, _)| usize::from(*db) < keyspace.databases());
        let own = limited.map(|(db, _)| {
            let bytes = self.kept(keyspace, db).size.bytes;
            let others = total.saturating_sub(bytes.saturating_sub(self.reserve(db)));
            self.bounds_beside(db, others).backlog.saturating_sub(bytes)
        });
        own.fold(self.percent_of_unreserved(BACKLOG_PERCENT).saturating_sub(total), u64::min)
    }

    /// The most kept bytes that a node without reserves can take over from others.
    #[must_use]
    pub fn capacity_without_reserves(maxmemory: u64) -> u64 {
        maxmemory / 100 * LIMITED_BACKLOG_PERCENT
    }

    /// The bytes of all kept keys, and the most that a node can take over from others.
    #[must_use]
    pub fn total_and_capacity(self, keyspace: &Keyspace) -> (u64, u64) {
        let sizes = keyspace.allocated_numbers().map(|db| self.kept(keyspace, db).size.bytes);
        let total: u64 = sizes.sum();
        let within_reserves = total.saturating_sub(self.excess(keyspace).map(|it| it.1).sum());
        (total, within_reserves + self.percent_of_unreserved(LIMITED_BACKLOG_PERCENT))
    }
}

/// The keys with a TTL that are not kept as `queues`. Texts are taken to be of equal size.
fn volatile(sizes: &Sizes, expiring: u64, queues: Categories) -> Size {
    let (jobs, other) = (sizes[Category::ExpiringJob], sizes[Category::Other]);
    let keys = expiring.saturating_sub(jobs.keys).min(other.keys);
    let bytes = u128::from(other.bytes) * u128::from(keys) / u128::from(other.keys.max(1));
    let mut size = Size { keys, bytes: bytes as u64 };
    if !queues.contains(Category::ExpiringJob) {
        size += jobs;
    }
    size
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_rules<R>(shares: &str, work: impl FnOnce(KeptRules<'_>) -> R) -> R {
        work(KeptRules { maxmemory: 1000, shares: &shares.parse().unwrap(), keeps_queues: true })
    }

    #[test]
    fn bounds_follow_the_reserves_the_limit_and_the_other_databases() {
        let cases = [
            ("", 0, (500, 625, 750)),
            ("", 200, (300, 425, 550)),
            ("", 800, (0, 0, 0)),
            ("1 reserve=20%", 0, (400, 500, 600)),
            ("0 reserve=20%", 0, (600, 700, 800)),
            ("0 reserve=20%", 800, (200, 200, 200)),
            ("0 limit=20%", 0, (150, 175, 750)),
            ("0 limit=20%", 600, (100, 125, 150)),
            ("0 limit=100%", 0, (700, 725, 750)),
        ];
        for (shares, others, (backlog, returns, full)) in cases {
            let bounds = with_rules(shares, |rules| rules.bounds_beside(0, others));
            assert_eq!(bounds, Bounds { backlog, returns, full }, "{shares} beside {others}");
        }
    }

    #[test]
    fn policy_and_the_number_of_lists_decide_what_is_kept() {
        let kept_bytes = |shares, lists: u64| {
            let mut sizes = Sizes::default();
            sizes[Category::Other] = Size { keys: 10, bytes: 10_000 };
            sizes[Category::ExpiringJob] = Size { keys: 1, bytes: 1 };
            sizes[Category::LargeQueue] = Size { keys: 1, bytes: 10 };
            sizes[Category::SmallQueue] = Size { keys: lists - 1, bytes: 100 };
            with_rules(shares, |rules| rules.apply(0, sizes, 8).size.bytes)
        };
        assert_eq!([100, 101].map(|lists| kept_bytes("", lists)), [111, 11]);
        assert_eq!(kept_bytes("0 policy=allkeys", 100), 0);
        assert_eq!(kept_bytes("0 policy=volatile", 101), 3111);
        assert_eq!(kept_bytes("0 policy=noeviction", 101), 10_111);
    }
}
