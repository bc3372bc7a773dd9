//! Active expiry: deletes expired keys that no client accesses, with a bounded share of CPU time.

use std::time::Duration;

use crate::base::{Millis, Slot};
use crate::commands::observers;
use crate::engine::Clock;
use crate::keyspace::sweep::{Removed, Sweeper};
use crate::keyspace::{Expiry, Key, LockedSlots, Place};
use crate::spec::Event;
use crate::state::Server;
use crate::state::clients::watches::Name;
use crate::state::conditions::Condition;

/// The share of one core that active expiry may use, per unit of `active-expire-effort`.
const SHARE_PERCENT: u32 = 5;
/// The buckets and slots visited between two clock readings: about 10 microseconds of work. The
/// keyspace lock and a slot's lock are held for at most that long.
const VISITS: usize = 256;

/// The state of active expiry.
pub(super) struct ActiveExpiry {
    /// The thread's shard of the keyspace lock, which also indexes its counters.
    lane: usize,
    clock: Clock,
    sweeper: Sweeper,
}

impl ActiveExpiry {
    pub(super) fn new(lane: usize) -> ActiveExpiry {
        ActiveExpiry { lane, clock: Clock::new(), sweeper: Sweeper::default() }
    }

    /// The thread's clock.
    pub(super) fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Runs one cycle. It continues where the last one stopped, until it has visited every slot or
    /// used its share of `every`.
    pub(super) fn cycle(&mut self, server: &Server, every: Duration) {
        self.clock.resync();
        const RESTING: Condition =
            Condition::NO_ACTIVE_EXPIRE.union(Condition::CRON_PAUSED).union(Condition::LOADING);
        if server.conditions.load().intersects(RESTING) {
            return;
        }
        let effort = server.settings.load().active_expire_effort;
        let share = every * SHARE_PERCENT * effort / 100;
        let started = self.clock.read();
        let stats = server.stats.worker(self.lane);
        loop {
            let reading = self.clock.read();
            if reading - started > share {
                return;
            }
            let now = self.clock.unix(reading);
            let mut garbage = Vec::new();
            let guard = server.keyspace.keyspace_lock().enter(self.lane, false);
            let conditions = server.conditions.load();
            if conditions.contains(Condition::REPLICA) {
                // A replica deletes only keys with a replica-local expiry. Its primary expires the
                // others.
                match self.expire_local(server, now) {
                    true => continue,
                    false => return,
                }
            }
            // Check again under the lock: a load or a pause may have begun since this cycle
            // started.
            if conditions.intersects(Condition::FROZEN.union(Condition::LOADING)) {
                return;
            }
            let lapsed = |place: Place, removed: Removed<'_>| match removed {
                Removed::Key(key) => observers::removed(server, place, key, Event::EXPIRED),
                Removed::Elements { key, elements } => {
                    observers::elements_expired(server, place, key, elements);
                }
                Removed::Emptied(key) => observers::emptied(server, place, key),
            };
            let swept = self.sweeper.run(&server.keyspace, now, VISITS, &mut garbage, lapsed);
            drop(guard);
            stats.expired_keys.add(swept.removed as u64);
            drop(garbage);
            if swept.round_ended {
                return;
            }
        }
    }

    /// Checks one key with a replica-local expiry, and deletes it if it has expired. The deletion
    /// goes to the AOF but not to sub-replicas. Returns whether a key was checked. The caller holds
    /// the keyspace lock.
    fn expire_local(&self, server: &Server, now: Millis) -> bool {
        let Some(Name { db, key: name }) = server.own_expiries.take_due(now) else { return false };
        let keyspace = &server.keyspace;
        let mut keys = [Key::new(&name, keyspace.hash(&name), Slot::of(&name))];
        if keyspace.is_reserved(Place { db, slot: keys[0].slot }) {
            server.own_expiries.note(Name { db, key: name }, now);
            return false;
        }
        let mut locked = LockedSlots::lock(keyspace, db, &mut keys, now);
        let [key] = keys;
        locked.expiry = Expiry::Delete;
        match locked.expiry_of(&key) {
            None => {}
            Some(at) if !at.is_over(now) => server.own_expiries.note(Name::new(db, &name), at),
            Some(_) => {
                locked.exists(&key);
                observers::removed(server, locked.place(&key), &name, Event::EXPIRED);
            }
        }
        let garbage = std::mem::take(&mut locked.garbage);
        let counters = locked.release();
        server.garbage.enqueue(garbage);
        server.stats.worker(self.lane).expired_keys.add(counters.expired);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::testing::Local;
    use crate::engine::unix_time;

    #[test]
    fn active_expiry_stops_while_writes_are_paused() {
        let mut local = Local::default();
        local.check("SET k v PX 1 => +OK");
        let begun = unix_time();
        while unix_time() < begun + Duration::from_millis(5) {}
        let (mut sweep, long) = (ActiveExpiry::new(3), Duration::from_secs(60));
        for condition in
            [Condition::MANUAL_FAILOVER, Condition::SHUTTING_DOWN, Condition::PAUSE_ALL]
        {
            local.server.conditions.set(condition, true);
            sweep.cycle(&local.server, long);
            local.server.conditions.set(condition, false);
            local.check("DBSIZE => :1");
        }
        sweep.cycle(&local.server, long);
        local.check("DBSIZE => :0");
    }
}
