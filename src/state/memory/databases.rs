//! The state of a database with regard to `maxmemory-databases`.

use crate::config::Settings;
use crate::keyspace::EntryRef;
use crate::keyspace::kept::{Categories, KeptRules};
use crate::state::Server;

/// One command, transaction or script may exceed a limit by `1 / LIMIT_MARGIN` of it.
pub const LIMIT_MARGIN: u64 = 10;

#[must_use]
pub fn with_margin(limit: u64) -> u64 {
    limit.saturating_add(limit / LIMIT_MARGIN)
}

impl Server {
    /// Whether a database takes more than `limit` bytes. It takes no lock.
    #[inline]
    #[must_use]
    pub fn exceeds(&self, db: u8, limit: u64) -> bool {
        let keyspace = &self.keyspace;
        usize::from(db) < keyspace.databases()
            && keyspace.rough_bytes(db) > limit
            && keyspace.counted_bytes(db) > limit
    }

    /// Whether a database has a key that its policy may evict. It waits for no slot's lock.
    #[must_use]
    pub fn has_evictable_key(&self, settings: &Settings, db: u8) -> bool {
        let kept = KeptRules::of(settings).kept(&self.keyspace, db);
        let hidden = self.keyspace.counts(db).0.saturating_sub(self.keyspace.visible_counts(db).0);
        let all = kept.sizes.sum(Categories::ALL).keys;
        all > kept.unevictable(settings.maxmemory_policy).keys + hidden as u64
    }

    /// Whether the policy of its database may evict a key.
    #[must_use]
    pub fn may_evict(&self, settings: &Settings, db: u8, entry: EntryRef<'_>) -> bool {
        settings.policy_of(db).may_evict(entry.expiry().is_some())
            && !KeptRules::of(settings).kept(&self.keyspace, db).includes(entry)
    }

    /// The bytes of a database that its policy may not evict.
    #[must_use]
    pub fn unevictable_bytes(&self, settings: &Settings, db: u8) -> u64 {
        self.unevictable_bytes_as(settings, db, db)
    }

    /// The same for the keys of `source`, if they were those of database `db`.
    #[must_use]
    pub fn unevictable_bytes_as(&self, settings: &Settings, source: u8, db: u8) -> u64 {
        let kept = KeptRules::of(settings).kept_as(&self.keyspace, source, db);
        kept.unevictable(settings.maxmemory_policy).bytes
    }
}
