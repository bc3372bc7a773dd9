//! Scheduling of saves. A save rewrites the whole file, so a sentinel with many groups cannot
//! afford one for each change.
//!
//! - Discovered replicas and sentinels can be discovered again, so their saves are rate-limited.
//! - A vote must be on disk before it is sent. During a *mass failure* (many primaries down at
//!   once), a save reserves a range of epochs: the file claims a vote in the last epoch of the
//!   range for every group. Votes within the range then need no save, because after a restart the
//!   sentinel refuses to vote in any of those epochs.

use std::collections::BTreeMap;

use super::context::{Context, EPOCH_MAX};
use super::group::Group;
use crate::base::{Epoch, Millis};

/// With fewer groups than this, every change is saved at once.
const MANY_GROUPS: u64 = 8;
/// The pause between deferred saves, in milliseconds for each group, up to `PAUSE_MAX`.
const PAUSE_PER_GROUP: u64 = 10;
const PAUSE_MAX: Millis = Millis::from_secs(3);
/// Primaries that go down within this time belong to one mass failure.
const MASS_FAILURE_WINDOW: Millis = Millis::from_secs(30);
/// Epochs reserved for each group.
const RESERVED_PER_GROUP: u64 = 8;

/// The save schedule: whether a deferred save is pending, and the epochs that the file reserves.
#[derive(Clone, Debug, Default)]
pub(super) struct Saves {
    is_deferred: bool,
    next_deferred: Millis,
    reserved: Epoch,
    mass_failure_until: Millis,
}

impl Saves {
    /// The state after the save that is about to be written.
    pub fn begin(now: Millis, epoch: Epoch, all: &BTreeMap<String, Group>) -> Saves {
        let groups = all.len() as u64;
        let has_failed = |group: &&Group| {
            group.primary().down_since.is_some_and(|at| now.since(at) < MASS_FAILURE_WINDOW)
        };
        let mut saves = Saves::default();
        if groups >= MANY_GROUPS {
            saves.next_deferred = now + Millis(groups * PAUSE_PER_GROUP).min(PAUSE_MAX);
        }
        if all.values().filter(has_failed).count() as u64 >= MANY_GROUPS {
            saves.reserved = Epoch(epoch.0 + groups * RESERVED_PER_GROUP).min(EPOCH_MAX);
            saves.mass_failure_until = now + MASS_FAILURE_WINDOW;
        }
        saves
    }

    pub fn is_due(&self, now: Millis) -> bool {
        self.is_deferred && now >= self.next_deferred
    }

    /// The value to write for the current epoch or the epoch of a vote.
    pub fn epoch_to_write(&self, epoch: Epoch) -> Epoch {
        epoch.max(self.reserved)
    }
}

impl Context {
    /// Schedules a save within a few seconds, for a change that is safe to lose in a restart.
    pub fn save_soon(&mut self) {
        self.saves.is_deferred = true;
    }

    /// Saves a new current epoch or a vote, unless the file already covers that epoch.
    pub fn save_epoch(&mut self, epoch: Epoch) {
        self.must_save |= epoch > self.saves.reserved;
    }

    /// Saves a group's new primary or config epoch: at once, except during a mass failure.
    pub fn save_config(&mut self) {
        self.save_soon();
        self.must_save |= self.now >= self.saves.mass_failure_until;
    }
}
