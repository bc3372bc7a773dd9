//! The headroom below the limits of the process's control group and its ancestors.
//!
//! The statistics of a large group are slow to read. So a group is read again only when its
//! headroom could have been used up, and the growth of this process is subtracted meanwhile.

use super::group::Group;
use super::mounts;
use crate::base::Millis;
use crate::config::Settings;

/// The fastest growth of a group that the readings keep up with.
const GROWTH_BYTES_PER_MILLI: u64 = 10_000_000;
/// The longest interval between two readings of a group. A reading also stays valid for this long
/// after the files have become unreadable.
const INTERVAL_MAX: Millis = Millis(1000);

/// The bytes by which usage can grow until a group reaches a limit. A field is `None` if no group
/// with such a limit has a readable usage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::server) struct Headroom {
    /// Until the kernel kills a process.
    pub hard: Option<u64>,
    /// Until the kernel kills a process, or throttles it because of `memory.high`.
    pub any: Option<u64>,
}

/// A reader of the memory that the kernel charges to the process's groups and cannot reclaim.
pub(in crate::server) struct Usage {
    levels: Vec<Level>,
}

impl Usage {
    pub(in crate::server) fn open(settings: &Settings) -> Usage {
        Usage::of(mounts::groups(settings))
    }

    pub(super) fn of(groups: Vec<Group>) -> Usage {
        let level = |group| Level { group, latest: None, due_at: Millis::ZERO, failed_at: None };
        Usage { levels: groups.into_iter().map(level).collect() }
    }

    /// The headroom at the monotonic time `now`, given this process's resident bytes and its number
    /// of open sockets.
    pub(in crate::server) fn read(&mut self, now: Millis, resident: u64, sockets: u64) -> Headroom {
        for level in self.levels.iter_mut().filter(|level| level.due_at <= now) {
            level.read(now, resident, sockets);
        }
        let headrooms = || self.levels.iter().map(|level| level.headroom(resident));
        Headroom {
            hard: headrooms().filter_map(|headroom| headroom.hard).min(),
            any: headrooms().filter_map(|headroom| headroom.any).min(),
        }
    }
}

/// A group's usage, and this process's resident bytes at the same time.
#[derive(Clone, Copy)]
struct Reading {
    usage: u64,
    resident: u64,
}

/// A group, and the schedule of its readings.
struct Level {
    group: Group,
    latest: Option<Reading>,
    due_at: Millis,
    /// The time of the first reading that has failed since `latest`.
    failed_at: Option<Millis>,
}

impl Level {
    fn read(&mut self, now: Millis, resident: u64, sockets: u64) {
        self.group.read_limits();
        if self.group.lowest_limit().is_none() {
            self.group.read_inherited_limit();
        }
        if self.group.lowest_limit().is_none() {
            self.latest = None;
        } else if let Some(usage) = self.group.read_usage(resident, sockets) {
            self.latest = Some(Reading { usage, resident });
            self.failed_at = None;
        } else if now.since(*self.failed_at.get_or_insert(now)) >= INTERVAL_MAX {
            self.latest = None;
        }
        let bytes = self.headroom(resident).any.unwrap_or(u64::MAX);
        self.due_at = now + Millis(bytes / GROWTH_BYTES_PER_MILLI).min(INTERVAL_MAX);
    }

    fn headroom(&self, resident: u64) -> Headroom {
        let Some(latest) = self.latest else { return Headroom::default() };
        let usage = latest.usage.saturating_add(resident.saturating_sub(latest.resident));
        let below = |limit: Option<u64>| limit.map(|limit| limit.saturating_sub(usage));
        Headroom { hard: below(self.group.hard_limit()), any: below(self.group.lowest_limit()) }
    }
}
