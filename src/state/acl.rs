//! The active ACL user table, and the ACL log of denied operations.
//!
//! Each connection holds its own user and only polls a version number, which changes with the
//! table. Only the control plane replaces the table.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use crate::acl::{Catalog, NewUsers, User, Users};
use crate::base::Millis;
use crate::config::Settings;
use crate::config::table::PubsubDefault;

/// The active ACL user table and the ACL log.
#[derive(Debug)]
pub struct Acl {
    pub catalog: &'static Catalog,
    pub log: AclLog,
    users: ArcSwap<Users>,
    version: AtomicU64,
}

impl Acl {
    /// Creates a table with only the default user, whose password is `requirepass`.
    #[must_use]
    pub fn new(catalog: &'static Catalog, settings: &Settings) -> Acl {
        let mut users = Users::new(catalog);
        if let Some(password) = &settings.requirepass {
            users = users.with_default_password(Some(password), new_users(catalog, settings));
        }
        Acl {
            catalog,
            log: AclLog::default(),
            users: ArcSwap::from_pointee(users),
            version: AtomicU64::default(),
        }
    }

    /// The table's version. It changes whenever an existing user may have changed.
    #[inline]
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    #[must_use]
    pub fn users(&self) -> Arc<Users> {
        self.users.load_full()
    }

    /// The current version of the user `own` in `users`. A deleted user has no permissions.
    #[must_use]
    pub fn current(&self, users: &Users, own: &User) -> Arc<User> {
        let user = users.get(&own.name).filter(|user| user.id == own.id);
        user.map_or_else(|| Arc::new(User::new(self.catalog, own.id, &own.name, false)), Arc::clone)
    }

    /// The defaults for users created under these settings.
    #[must_use]
    pub fn new_users(&self, settings: &Settings) -> NewUsers<'static> {
        new_users(self.catalog, settings)
    }

    /// Replaces the table with one that only adds users, so the version stays the same.
    pub(super) fn add(&self, users: Users) {
        self.users.store(Arc::new(users));
    }

    /// Replaces the table and returns the previous one.
    pub(super) fn put(&self, users: Arc<Users>) -> Arc<Users> {
        let before = self.users.swap(users);
        self.version.fetch_add(1, Ordering::AcqRel);
        before
    }
}

fn new_users(catalog: &'static Catalog, settings: &Settings) -> NewUsers<'static> {
    let all_channels = settings.acl_pubsub_default == PubsubDefault::AllChannels;
    NewUsers { catalog, all_channels }
}

/// The kind of operation that was denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    Command,
    Key,
    Channel,
    Database,
    /// Authentication.
    Auth,
    /// A client certificate that names no enabled user.
    Certificate,
}

impl Reason {
    /// As ACL LOG shows it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Reason::Command => "command",
            Reason::Key => "key",
            Reason::Channel => "channel",
            Reason::Database => "database",
            Reason::Auth => "auth",
            Reason::Certificate => "tls-cert",
        }
    }
}

/// An ACL LOG entry: one denial, or several similar ones.
#[derive(Clone, Debug)]
pub struct AclEntry {
    pub count: u64,
    pub reason: Reason,
    /// Where the denial happened: `toplevel` or `multi`, for example.
    pub context: &'static str,
    /// The command, key or channel.
    pub object: Vec<u8>,
    pub user: Vec<u8>,
    /// The monotonic time of the latest denial.
    pub at: Millis,
    /// The client of the latest denial, as CLIENT LIST shows it.
    pub client: Vec<u8>,
}

impl AclEntry {
    /// Similar denials within this time share an entry.
    const SAME_WITHIN: Millis = Millis(60_000);

    fn is_like(&self, other: &AclEntry) -> bool {
        self.reason == other.reason
            && self.context == other.context
            && self.object == other.object
            && self.user == other.user
            && other.at.since(self.at) <= AclEntry::SAME_WITHIN
    }
}

/// An entry of the ACL log, with the fields that identify it while its count grows.
#[derive(Clone, Debug)]
pub struct LoggedDenial {
    pub id: u64,
    /// The monotonic time of the first denial.
    pub created: Millis,
    pub entry: AclEntry,
}

/// The latest denials, newest first, bounded by `acllog-max-len`.
#[derive(Debug, Default)]
pub struct AclLog {
    entries: Mutex<VecDeque<LoggedDenial>>,
    next_id: AtomicU64,
}

impl AclLog {
    /// The number of recent entries that are searched for a similar denial.
    const LOOKED_AT: usize = 10;

    /// Adds a denial and drops the oldest entries beyond `max_len`.
    pub fn add(&self, mut entry: AclEntry, max_len: usize) {
        let mut entries = self.entries.lock();
        let known = entries.iter().take(AclLog::LOOKED_AT).position(|it| it.entry.is_like(&entry));
        let (id, created) = match known.and_then(|index| entries.remove(index)) {
            Some(known) => {
                entry.count += known.entry.count;
                (known.id, known.created)
            }
            None => (self.next_id.fetch_add(1, Ordering::Relaxed), entry.at),
        };
        entries.push_front(LoggedDenial { id, created, entry });
        entries.truncate(max_len);
    }

    /// The newest `count` entries, newest first.
    #[must_use]
    pub fn newest(&self, count: usize) -> Vec<LoggedDenial> {
        self.entries.lock().iter().take(count).cloned().collect()
    }

    pub fn reset(&self) {
        self.entries.lock().clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_denials_share_an_entry_for_a_minute_and_old_ones_are_dropped() {
        let log = AclLog::default();
        let refuse = |object: &str, at: u64| {
            let entry = AclEntry {
                count: 1,
                reason: Reason::Key,
                context: "toplevel",
                object: object.into(),
                user: b"u".to_vec(),
                at: Millis(at),
                client: Vec::new(),
            };
            log.add(entry, 2);
        };
        let shown = || {
            let entries = log.newest(9);
            let show = |e: &AclEntry| format!("{} {}", String::from_utf8_lossy(&e.object), e.count);
            entries.iter().map(|it| show(&it.entry)).collect::<Vec<_>>().join(", ")
        };
        refuse("a", 0);
        refuse("b", 1);
        refuse("a", 60_000);
        assert_eq!(shown(), "a 2, b 1");
        refuse("a", 120_001);
        assert_eq!(shown(), "a 1, a 2");
        log.reset();
        assert_eq!(shown(), "");
    }
}
