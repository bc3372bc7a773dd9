//! Slots that somebody works on for long: a script that runs for seconds.
//!
//! Threads that have more to do must not wait for the locks of such slots. So these are claimed
//! before they are locked. Whoever looks for claims does so inside its gate lane and before it
//! locks anything; who claims passes those lanes once when the claim can be seen. Then everybody
//! who had not seen it has left, and all others see it and do something else.
//!
//! Threads that do not look for claims wait for the locks, with none in their hands.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use super::keyspace::Place;
use crate::base::Millis;

/// How long a new claim leaves precedence to those whom the end of another has woken.
const COURTESY: Duration = Duration::from_millis(5);
/// So often it does so for threads that wait until there are no claims: these may wait for long.
const COURTESIES_MAX: u32 = 50;
/// How often a claim that cannot be had yet is looked at.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// What is claimed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Extent {
    Places(Vec<Place>),
    /// Every slot of every database.
    All,
}

impl Extent {
    #[must_use]
    pub fn has(&self, place: Place) -> bool {
        match self {
            Extent::Places(places) => places.contains(&place),
            Extent::All => true,
        }
    }

    fn meets(&self, other: &Extent) -> bool {
        match (self, other) {
            (Extent::Places(places), other) => places.iter().any(|&place| other.has(place)),
            (Extent::All, Extent::Places(places)) => !places.is_empty(),
            (Extent::All, Extent::All) => true,
        }
    }
}

/// What takes so long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    Scripts,
    /// These have one interpreter, which is taken then.
    Functions,
    /// Keys go to another node. That has a timeout of its own, so others wait for its end.
    Transfer,
}

/// A claim, as those see it who meet it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    id: u64,
    /// When it began.
    pub since: Millis,
    pub work: Work,
}

/// What somebody wants to work on for long.
pub struct Wish<'w> {
    pub extent: Extent,
    pub work: Work,
    pub now: &'w dyn Fn() -> Millis,
    /// Whether it is not worth waiting for a claim that began then.
    pub is_too_long: &'w dyn Fn(Millis) -> bool,
}

type Word = Box<dyn FnOnce() + Send>;

struct Entry {
    claim: Claim,
    extent: Extent,
    /// Whom to tell of its end.
    waiting: Vec<Word>,
}

#[derive(Default)]
struct Inner {
    entries: Vec<Entry>,
    latest: u64,
    /// Threads that wait until there are no claims.
    patient: usize,
    /// Those who were told of an end and have not come back yet.
    returning: usize,
}

/// See the module's head.
#[derive(Default)]
pub struct Claims {
    count: AtomicUsize,
    inner: Mutex<Inner>,
    changed: Condvar,
}

impl Claims {
    /// Whether there are any: one load.
    #[inline]
    #[must_use]
    pub fn are_there(&self) -> bool {
        self.count.load(Ordering::Relaxed) > 0
    }

    /// The claim that has one of these places.
    #[cold]
    #[must_use]
    pub fn on(&self, mut places: impl Iterator<Item = Place>) -> Option<Claim> {
        let inner = self.inner.lock();
        let has = |place| inner.entries.iter().find(|entry| entry.extent.has(place));
        places.find_map(has).map(|entry| entry.claim)
    }

    /// Whether a place is claimed.
    #[inline]
    #[must_use]
    pub fn has(&self, place: Place) -> bool {
        self.are_there() && self.on(std::iter::once(place)).is_some()
    }

    /// The first claim there is.
    #[must_use]
    pub fn first(&self) -> Option<Claim> {
        self.find(|_, _| true)
    }

    /// The claim of whoever has the interpreter of all functions.
    #[must_use]
    pub fn on_functions(&self) -> Option<Claim> {
        // Who has everything may call them, too.
        self.find(|claim, extent| claim.work == Work::Functions || *extent == Extent::All)
    }

    fn find(&self, wanted: impl Fn(&Claim, &Extent) -> bool) -> Option<Claim> {
        if !self.are_there() {
            return None;
        }
        let inner = self.inner.lock();
        let found = inner.entries.iter().find(|entry| wanted(&entry.claim, &entry.extent));
        found.map(|entry| entry.claim)
    }

    /// Has `word` called when a claim ends; false if it has ended.
    #[must_use]
    pub fn tell_of_end(&self, claim: &Claim, word: Word) -> bool {
        let mut inner = self.inner.lock();
        let entry = inner.entries.iter_mut().find(|entry| entry.claim.id == claim.id);
        entry.map(|entry| entry.waiting.push(word)).is_some()
    }

    /// Somebody who was told of an end has come back.
    pub fn note_return(&self) {
        let mut inner = self.inner.lock();
        inner.returning = inner.returning.saturating_sub(1);
        if inner.returning == 0 {
            self.changed.notify_all();
        }
    }

    /// Waits until nobody else has any of these slots, and claims them.
    ///
    /// # Errors
    /// If somebody has some of them for longer than the wish has patience.
    pub(super) fn take(&self, wish: &Wish<'_>) -> Result<Claim, Claim> {
        let (mut inner, mut courtesies) = (self.inner.lock(), 0);
        loop {
            let taken = inner.entries.iter().find(|entry| entry.extent.meets(&wish.extent));
            if let Some(claim) = taken.map(|entry| entry.claim) {
                if claim.work != Work::Transfer && (wish.is_too_long)(claim.since) {
                    return Err(claim);
                }
                self.changed.wait_for(&mut inner, LOOK_EVERY);
            } else if inner.patient > 0 && courtesies < COURTESIES_MAX {
                self.changed.wait_for(&mut inner, COURTESY);
                courtesies += 1;
            } else if inner.returning > 0 {
                if self.changed.wait_for(&mut inner, COURTESY).timed_out() {
                    inner.returning = 0; // they had other things to do
                }
            } else {
                break;
            }
        }
        inner.latest += 1;
        let since = (wish.now)();
        let claim = Claim { id: inner.latest, since, work: wish.work };
        let extent = wish.extent.clone();
        inner.entries.push(Entry { claim, extent, waiting: Vec::new() });
        self.count.store(inner.entries.len(), Ordering::Relaxed);
        Ok(claim)
    }

    pub(super) fn give_up(&self, claim: &Claim) {
        let mut inner = self.inner.lock();
        let at = inner.entries.iter().position(|entry| entry.claim.id == claim.id);
        let entry = inner.entries.remove(at.expect("a claim ends once"));
        self.count.store(inner.entries.len(), Ordering::Relaxed);
        inner.returning += entry.waiting.len();
        self.changed.notify_all();
        drop(inner);
        entry.waiting.into_iter().for_each(|word| word());
    }

    /// Keeps others from claiming anything for a while, as long as it is kept.
    pub(super) fn keep_out(&self) -> Patience<'_> {
        self.inner.lock().patient += 1;
        Patience(self)
    }
}

/// See [`Claims::keep_out`].
pub(super) struct Patience<'c>(&'c Claims);

impl Patience<'_> {
    /// Waits until there are no claims.
    pub(super) fn wait(&self) {
        let mut inner = self.0.inner.lock();
        while !inner.entries.is_empty() {
            self.0.changed.wait(&mut inner);
        }
    }
}

impl Drop for Patience<'_> {
    fn drop(&mut self) {
        self.0.inner.lock().patient -= 1;
        self.0.changed.notify_all();
    }
}
