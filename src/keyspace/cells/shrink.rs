//! Background shrinking of databases that have more cells than they need, for example after a
//! flush.

use std::time::Duration;

use crate::base::Slot;
use crate::keyspace::database::Database;
use crate::keyspace::keyspace::Keyspace;

/// The timeout for each lane of the exclusive lock. The threads whose lanes are already taken wait
/// meanwhile, so a slow command postpones the shrinking instead of stalling them.
const LANE_TIMEOUT: Duration = Duration::from_micros(500);
/// The number of ticks that are skipped after an attempt, so that a database that is flushed and
/// filled in a loop is not rebuilt each time.
const PAUSE_TICKS: u8 = 10;
/// No further database is shrunk under an exclusive lock after this many slots: about 0.2 ms.
const SLOTS_PER_LOCK: usize = 2048;
/// Freeing a database's array takes as long as moving this many slots.
const SLOTS_PER_DATABASE: usize = 256;
/// Spare cells are exempt from `maxmemory`. Under a limit, shrinking is therefore urgent when it
/// can free this much: it does not pause, waits longer for a lane, and locks several times a tick.
const URGENT_BYTES: usize = 2 << 20;
const URGENT_LANE_TIMEOUT: Duration = Duration::from_millis(10);
const URGENT_LOCKS_PER_TICK: usize = 16;

/// The periodic task that frees unneeded cells.
#[derive(Debug, Default)]
pub struct Shrinker {
    pause: u8,
    prefers_arrays: bool,
}

impl Shrinker {
    /// A shrinker that treats every database as busy.
    #[must_use]
    pub fn preferring_arrays() -> Shrinker {
        Shrinker { pause: 0, prefers_arrays: true }
    }

    /// Whether a tick is needed. It waits for no lock.
    #[must_use]
    pub fn has_work(&self, keyspace: &Keyspace) -> bool {
        super::activity::has_work(keyspace, self.prefers_arrays)
            || keyspace.try_pin_cells().is_some_and(|_pin| oversized(keyspace).next().is_some())
    }

    /// Expands busy databases, and shrinks some oversized ones. Call it about ten times a second
    /// while it has work, without the keyspace lock. It takes the exclusive lock only to shrink.
    pub fn tick(&mut self, keyspace: &Keyspace) {
        keyspace.expect_shrinking();
        super::activity::expand_busy(keyspace, self.prefers_arrays);
        for _ in 0..URGENT_LOCKS_PER_TICK {
            if !is_urgent(keyspace) {
                break;
            }
            if shrink_some(keyspace, URGENT_LANE_TIMEOUT).is_none() {
                return;
            }
            std::thread::yield_now();
        }
        if self.pause > 0 {
            self.pause -= 1;
            return;
        }
        let pin = keyspace.pin_cells();
        if oversized(keyspace).next().is_none() {
            return;
        }
        drop(pin);
        if shrink_some(keyspace, LANE_TIMEOUT) != Some(true) {
            self.pause = PAUSE_TICKS;
        }
    }
}

/// The databases that have far more cells than they need. The caller holds the keyspace lock or has
/// pinned the cells.
fn oversized(keyspace: &Keyspace) -> impl Iterator<Item = &Database> {
    keyspace.allocated_databases().filter(|database| database.is_oversized())
}

/// Whether so much can be freed that the memory limit is at risk.
fn is_urgent(keyspace: &Keyspace) -> bool {
    keyspace.accounting().is_on() && {
        let _pin = keyspace.pin_cells();
        oversized(keyspace).map(Database::spare_bytes).sum::<usize>() >= URGENT_BYTES
    }
}

/// Shrinks databases under one exclusive lock. Returns whether work remains, or `None` if the lock
/// was not granted.
fn shrink_some(keyspace: &Keyspace, timeout: Duration) -> Option<bool> {
    let _exclusive = keyspace.keyspace_lock().try_exclusive(timeout)?;
    let _unpinned = keyspace.unpinned_cells()?;
    let mut moved = 0;
    for database in oversized(keyspace) {
        if moved >= SLOTS_PER_LOCK {
            return Some(true);
        }
        let occupied: Vec<Slot> = database.occupancy(false).iter().collect();
        moved += occupied.len() + SLOTS_PER_DATABASE;
        // SAFETY: a thread accesses cells only while it holds a lane of the keyspace lock or has
        // pinned the cells, and this thread has excluded both. In debug builds, `Keyspace::slot`
        // checks that rule.
        unsafe { database.cells.shrink(&occupied) };
    }
    Some(false)
}
