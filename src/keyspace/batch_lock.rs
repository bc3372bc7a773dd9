//! A batch's hold on the keyspace lock and the script token, which it can exchange for a
//! reservation.
//!
//! Blocking acquisition follows one order: lanes, the token, slots ascending. A batch that needs
//! anything out of that order first calls [`BatchLock::suspend`], which leaves it with no lock.

use parking_lot::MutexGuard;

use super::access::{LockedSlots, UnlockedSlots};
use super::lock::{KeyspaceGuard, KeyspaceLock};
use super::reservations::{Reservation, Scope, Work};
use crate::base::Millis;

/// What a batch holds besides its slots. It must be dropped after the batch's [`LockedSlots`].
pub struct BatchLock<'k> {
    lock: &'k KeyspaceLock,
    lane: usize,
    /// `None` while the batch is suspended.
    guard: Option<KeyspaceGuard<'k>>,
    /// The guard of the script token. A suspension replaces it with a reservation.
    token: Option<MutexGuard<'k, ()>>,
    has_token: bool,
    is_whole: bool,
    /// The batch's reservation, and the number of slots that it covers.
    reserved: Option<(Reservation, usize)>,
}

impl<'k> BatchLock<'k> {
    /// Locks `lane` of the keyspace lock or, with `exclusive`, all lanes.
    ///
    /// # Errors
    /// If `exclusive` is set and a reservation exists, returns that reservation.
    #[inline(always)]
    pub fn enter(
        lock: &'k KeyspaceLock,
        lane: usize,
        exclusive: bool,
    ) -> Result<BatchLock<'k>, Reservation> {
        let guard =
            if exclusive { lock.exclusive_unless_reserved()? } else { lock.enter(lane, false) };
        let guard = Some(guard);
        let has_token = exclusive;
        let is_whole = exclusive;
        Ok(BatchLock { lock, lane, guard, token: None, has_token, is_whole, reserved: None })
    }

    /// Locks the node's script token, before any slot. Its holder may lock further slots late and
    /// is never chosen as the victim of a deadlock. As with a slot, the caller must then check for
    /// a reservation.
    pub fn take_token(&mut self) {
        if !self.has_token {
            self.token = Some(self.lock.token());
            self.has_token = true;
        }
    }

    /// Whether the batch holds the token. The exclusive lock includes it.
    #[must_use]
    pub fn has_token(&self) -> bool {
        self.has_token
    }

    /// Whether the batch has ever been suspended.
    #[inline]
    #[must_use]
    pub fn has_reserved(&self) -> bool {
        self.reserved.is_some()
    }

    /// Reserves everything that the batch holds, and releases all its locks. The reservation lasts
    /// until this value is dropped. `since` is when the batch began.
    pub fn suspend(
        &mut self,
        db: &mut LockedSlots<'k>,
        since: Millis,
        work: Work,
    ) -> (Reservation, UnlockedSlots) {
        let reservations = self.lock.reservations();
        let lane = self.lane;
        let (own, covered) =
            self.reserved.get_or_insert_with(|| (reservations.begin(lane, since, work), 0));
        own.work = work;
        let scope = match self.is_whole {
            true => Scope::WHOLE,
            false => Scope {
                places: db.places_from(*covered).collect(),
                token: self.has_token,
                whole: false,
            },
        };
        *covered = db.slot_count();
        reservations.extend(own, scope);
        reservations.record_bytes(own, db.locked_bytes());
        let own = *own;
        let unlocked = db.unlock_for_suspension();
        self.token = None;
        self.guard = None;
        (own, unlocked)
    }

    /// Takes the keyspace lock again after [`BatchLock::suspend`], but not yet the slots.
    pub fn resume(&mut self) {
        if self.guard.is_none() {
            let lock = self.lock;
            let shared = || lock.enter(self.lane, false);
            self.guard = Some(if self.is_whole { lock.all_lanes() } else { shared() });
        }
    }

    /// Takes the exclusive lock after [`BatchLock::suspend`] has returned `own`.
    ///
    /// # Errors
    /// If another reservation exists, returns it. The batch then stays suspended.
    pub fn resume_exclusively(&mut self, own: &Reservation) -> Result<(), Reservation> {
        let reservations = self.lock.reservations();
        reservations.first_except(own).map_or(Ok(()), Err)?;
        let guard = self.lock.all_lanes();
        reservations.first_except(own).map_or(Ok(()), Err)?;
        self.guard = Some(guard);
        self.has_token = true;
        self.is_whole = true;
        Ok(())
    }
}

impl Drop for BatchLock<'_> {
    #[inline]
    fn drop(&mut self) {
        self.token = None;
        if let Some((own, _)) = &self.reserved {
            self.lock.reservations().end(own);
        }
    }
}
