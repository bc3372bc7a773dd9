//! Background shrinking of databases that have more cells than they need, for example after a
//! flush.

use std::time::Duration;

use crate::base::Slot;
use crate::keyspace::keyspace::Keyspace;

/// The timeout for each lane of the exclusive lock. The threads whose lanes are already taken wait
/// meanwhile, so a slow command postpones the shrinking instead of stalling them.
const LANE_TIMEOUT: Duration = Duration::from_micros(500);
/// The number of ticks that are skipped after an attempt, so that a database that is flushed and
/// filled in a loop is not rebuilt each time.
const PAUSE_TICKS: u8 = 10;
/// The number of slots and databases that are moved under one exclusive lock: about 0.2 ms.
const SLOTS_PER_LOCK: usize = 2048;
/// Freeing a database's array takes as long as moving this many slots.
const SLOTS_PER_DATABASE: usize = 256;

/// The periodic task that frees unneeded cells.
#[derive(Debug, Default)]
pub struct Shrinker {
    pause: u8,
}

impl Shrinker {
    /// Shrinks some oversized databases. Call it about ten times a second, without the keyspace
    /// lock. It takes the exclusive lock only if there is work.
    pub fn tick(&mut self, keyspace: &Keyspace) {
        keyspace.expect_shrinking();
        if self.pause > 0 {
            self.pause -= 1;
            return;
        }
        let databases = || (0..keyspace.databases()).filter_map(|index| keyspace.by_index(index));
        let pin = keyspace.pin_cells();
        if !databases().any(|database| database.is_oversized()) {
            return;
        }
        drop(pin);
        self.pause = PAUSE_TICKS;
        let Some(_exclusive) = keyspace.keyspace_lock().try_exclusive(LANE_TIMEOUT) else { return };
        let Some(_unpinned) = keyspace.unpinned_cells() else { return };
        let mut moved = 0;
        for database in databases().filter(|database| database.is_oversized()) {
            if moved >= SLOTS_PER_LOCK {
                self.pause = 0;
                break;
            }
            let occupied: Vec<Slot> = database.occupancy(false).iter().collect();
            moved += occupied.len() + SLOTS_PER_DATABASE;
            // SAFETY: a thread accesses cells only while it holds a lane of the keyspace lock or
            // has pinned the cells, and this thread has excluded both. In debug builds,
            // `Keyspace::slot` checks that rule.
            unsafe { database.cells.shrink(&occupied) };
        }
    }
}
