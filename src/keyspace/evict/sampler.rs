//! Random samples of keys, in whole buckets.
//!
//! The keys of a bucket have nothing in common but their hash, so a bucket is as good a sample as
//! independent keys. Reading one takes dependent cache misses on its cell, on itself and on its
//! entries, so the sampler reads several at a time and overlaps their misses. It waits for a slot
//! only while it holds no other.

use smallvec::SmallVec;

use super::oversized::OversizedSlots;
use super::shares::Sharing;
use super::weights::{DILUTION_MAX, DatabaseWeights};
use crate::base::{Rng, Slot};
use crate::keyspace::entry::EntryRef;
use crate::keyspace::keyspace::{Keyspace, Place};
use crate::keyspace::table::{POSITION_BITS, Table};

/// The number of buckets that are read at a time.
const WINDOW: usize = 32;
/// Maximum number of buckets read in one slot before another is tried. Keys with an expiry may be
/// rare in a slot.
const BUCKETS_MAX: usize = 64;
/// How often a slot is drawn again if it is hidden.
const HIDDEN_TRIES: usize = 32;
/// A sample is capped at this multiple of its database's key count, which covers 95% of the keys.
const DRAWS_PER_KEY: usize = 3;
/// [`Sampler::census`] draws a new database after about this many keys.
const KEYS_PER_DATABASE: usize = 64;

/// The keys to sample from, and the source of randomness. The thread holds the keyspace lock.
pub(in crate::keyspace) struct Draw<'a> {
    pub keyspace: &'a Keyspace,
    /// Only keys with an expiry are eligible.
    pub expiring: bool,
    pub sharing: &'a Sharing,
    pub rng: &'a mut Rng,
}

impl Draw<'_> {
    /// Whether only keys with an expiry are eligible in a database.
    #[inline]
    pub(super) fn is_expiring(&self, db: u8) -> bool {
        self.expiring || !self.sharing.allows(db, false)
    }

    /// Limits the size of a sample in a small database. Copies of the best few keys would fill the
    /// pool, so that each large sample yielded only a few victims.
    fn useful(&self, db: u8, expiring: bool, wanted: usize) -> usize {
        match self.keyspace.allocated(db) {
            Some(database) if (1..wanted).contains(&database.slot_count(expiring)) => {
                let (keys, expires) = database.counts();
                wanted.min(DRAWS_PER_KEY * if expiring { expires } else { keys }.max(1))
            }
            _ => wanted,
        }
    }
}

/// One thread's sampling state, with its estimates of how keys are spread over databases and slots.
#[derive(Default)]
pub(in crate::keyspace) struct Sampler {
    /// A slot that has eligible keys, and the hash up to which it was searched without finding one.
    unfinished: Option<(Place, u64)>,
    oversized: OversizedSlots,
    ignores_oversized: bool,
    pub(super) weights: DatabaseWeights,
    /// The recent number of eligible keys in a bucket, or zero.
    keys_per_bucket: usize,
}

impl Sampler {
    /// Runs `rounds` rounds, each of which samples `keys` keys of at most two exposed databases.
    /// One is drawn in proportion to its keys. The other is the next in turn, so that the old keys
    /// of a small database are found too. Returns false if there are no eligible keys.
    pub(super) fn sample(
        &mut self,
        draw: &mut Draw<'_>,
        (rounds, keys): (usize, usize),
        each: &mut impl FnMut(Place, EntryRef<'_>),
    ) -> bool {
        self.oversized.check_next(draw, rounds);
        let mut any = false;
        for left in (1..=rounds).rev() {
            let drawn = self.weights.draw(draw);
            let is_only = self.weights.databases() == 1;
            let wanted = if is_only { left * keys } else { keys };
            let found = drawn.is_some_and(|db| self.sample_database(draw, db, wanted, each));
            if found && is_only {
                return true;
            }
            any |= self.sample_next(draw, drawn, keys, each) || found;
        }
        any
    }

    /// Samples one bucket, from each database in turn. Returns false if there are no eligible keys.
    pub(super) fn pick(
        &mut self,
        draw: &mut Draw<'_>,
        each: &mut impl FnMut(Place, EntryRef<'_>),
    ) -> bool {
        self.oversized.check_next(draw, 1);
        self.sample_next(draw, None, 1, each)
    }

    /// Samples about `keys` keys, without a preference for small databases.
    pub(in crate::keyspace) fn census(
        &mut self,
        draw: &mut Draw<'_>,
        keys: usize,
        each: &mut impl FnMut(Place, EntryRef<'_>),
    ) {
        self.oversized.check_next(draw, keys.div_ceil(8));
        let parts = keys.div_ceil(KEYS_PER_DATABASE);
        self.weights.advance(draw, parts);
        for _ in 0..parts {
            if let Some(db) = self.weights.draw(draw) {
                self.sample_database(draw, db, keys / parts, each);
            }
        }
    }

    /// Samples the next database in turn that has eligible keys, other than `except`.
    fn sample_next(
        &mut self,
        draw: &mut Draw<'_>,
        except: Option<u8>,
        wanted: usize,
        each: &mut impl FnMut(Place, EntryRef<'_>),
    ) -> bool {
        (0..self.weights.databases()).any(|_| {
            let next = self.weights.next_in_turn().filter(|db| Some(*db) != except);
            next.is_some_and(|db| self.sample_database(draw, db, wanted, each))
        })
    }

    /// Samples about `wanted` selected keys. Returns false if the database has no eligible keys.
    fn sample_database(
        &mut self,
        draw: &mut Draw<'_>,
        db: u8,
        wanted: usize,
        each: &mut impl FnMut(Place, EntryRef<'_>),
    ) -> bool {
        let Some((selection, dilution)) = self.weights.filter(db) else {
            return self.sample_buckets(draw, db, wanted, each);
        };
        // A queue with a hash tag can fill a slot with so many jobs that no other would be drawn.
        self.ignores_oversized = dilution == DILUTION_MAX && draw.rng.chance(0.5);
        let mut selected = |place: Place, entry: EntryRef<'_>| {
            if selection.category_of(entry).is_some() {
                each(place, entry);
            }
        };
        let any = self.sample_buckets(draw, db, wanted * dilution, &mut selected);
        self.ignores_oversized = false;
        any
    }

    /// Reads buckets until it has seen `wanted` keys or `wanted` buckets. Returns false if the
    /// database has no eligible keys.
    fn sample_buckets(
        &mut self,
        draw: &mut Draw<'_>,
        db: u8,
        wanted: usize,
        each: &mut impl FnMut(Place, EntryRef<'_>),
    ) -> bool {
        let expiring = draw.is_expiring(db);
        let wanted = draw.useful(db, expiring, wanted);
        let mut seen = 0;
        let mut read = 0;
        while seen < wanted && read < wanted && draw.keyspace.is_allocated(db) {
            let count = (wanted - seen).div_ceil(self.keys_per_bucket.max(1)).min(WINDOW);
            let mut buckets = SmallVec::<_, WINDOW>::new();
            buckets.extend((0..count).map_while(|_| self.next_bucket(draw, db, expiring)));
            if buckets.is_empty() {
                break;
            }
            seen += self.read_all(draw, (&buckets, expiring), each);
            read += buckets.len();
            self.keys_per_bucket = seen.div_ceil(read);
        }
        read > 0
    }

    /// Picks a slot with eligible keys, and a hash that selects a bucket in it.
    fn next_bucket(&mut self, draw: &mut Draw<'_>, db: u8, expiring: bool) -> Option<(Place, u64)> {
        if let Some(unfinished) = self.unfinished.take_if(|(place, _)| place.db == db) {
            return Some(unfinished);
        }
        let keyspace = draw.keyspace;
        let mut next = || match self.oversized.draw(keyspace, db, expiring, draw.rng) {
            Some(slot) if !self.ignores_oversized => Some(slot),
            _ => keyspace.random_slot(db, expiring, draw.rng),
        };
        // An import may still remove a key's expiry, so a volatile policy leaves its keys alone.
        let is_shown = |slot: &Option<Slot>| {
            !(expiring && slot.is_some_and(|slot| keyspace.is_hidden(Place { db, slot })))
        };
        let slot = (0..HIDDEN_TRIES).map(|_| next()).find(is_shown).flatten()?;
        keyspace.prefetch_slot(Place { db, slot });
        Some((Place { db, slot }, draw.rng.next_u64()))
    }

    /// Calls `each` for the eligible keys of `buckets`. Returns the number of keys seen.
    fn read_all(
        &mut self,
        draw: &Draw<'_>,
        (buckets, expiring): (&[(Place, u64)], bool),
        each: &mut impl FnMut(Place, EntryRef<'_>),
    ) -> usize {
        let mut locked = SmallVec::<_, WINDOW>::new();
        let mut busy = SmallVec::<_, WINDOW>::new();
        for &(place, hash) in buckets.iter().filter(|it| !draw.keyspace.is_reserved(it.0)) {
            match draw.keyspace.slot(place).try_lock() {
                Some(store) => locked.push((place, hash, store)),
                None => busy.push((place, hash)),
            }
        }
        locked.iter().for_each(|(_, hash, store)| store.table().prefetch_bucket(*hash));
        for depth in 0..2 {
            locked.iter().for_each(|(_, hash, store)| store.table().prefetch_heads(*hash, depth));
        }
        let mut seen = 0;
        for (place, hash, store) in &locked {
            seen += self.read(store.table(), (*place, *hash), expiring, each);
        }
        locked.clear();
        for &bucket in &busy {
            let store = draw.keyspace.slot(bucket.0).lock();
            seen += self.read(store.table(), bucket, expiring, each);
        }
        seen
    }

    /// Reads the first bucket from `hash` on that has eligible keys. Returns their number.
    fn read(
        &mut self,
        table: &Table,
        (place, mut hash): (Place, u64),
        expiring: bool,
        each: &mut impl FnMut(Place, EntryRef<'_>),
    ) -> usize {
        const SHIFT: u32 = 64 - POSITION_BITS;
        let mut seen = 0;
        let mut wraps = 0;
        for _ in 0..BUCKETS_MAX {
            table.each_in_bucket(hash, |entry| {
                if !expiring || entry.expiry().is_some() {
                    seen += 1;
                    each(place, entry);
                }
            });
            if seen > 0 || wraps == 2 {
                return seen;
            }
            hash = table.after(hash >> SHIFT).unwrap_or(0) << SHIFT;
            wraps += usize::from(hash == 0);
        }
        self.unfinished = Some((place, hash));
        0
    }
}
