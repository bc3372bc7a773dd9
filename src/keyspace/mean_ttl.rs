//! The estimate of the mean TTL of a database's keys, which INFO reports as `avg_ttl`.
//!
//! The reader samples the keys, so writes and an idle node pay nothing. The sample has no
//! randomness of its own, because hashing has already shuffled the keys. Unchanged keys therefore
//! give a steady estimate.

use super::keyspace::{Keyspace, Place};
use super::slot_store::SlotStore;
use crate::base::{Millis, Slot};

/// The most crowded slots in a sample, and also the most other slots.
const SLOTS_MAX: usize = 64;
/// The most buckets in a sample. A bucket has about six keys.
const BUCKETS_MAX: usize = 2 * SLOTS_MAX;

/// A weighted mean.
#[derive(Default)]
struct Mean {
    sum: f64,
    weight: f64,
}

impl Mean {
    /// Adds the time from `now` until `at`, unless that has passed.
    fn add_ttl(&mut self, at: Millis, now: Millis, weight: usize) {
        if !at.is_over(now) {
            self.add(at.since(now).0 as f64, weight);
        }
    }

    fn add(&mut self, value: f64, weight: usize) {
        self.sum += value * weight as f64;
        self.weight += weight as f64;
    }

    fn value(&self) -> Option<f64> {
        (self.weight > 0.0).then(|| self.sum / self.weight)
    }
}

impl Keyspace {
    /// The estimated mean TTL of the keys that have one, or zero without such keys. It skips locked
    /// slots instead of waiting, so any thread may call it.
    #[must_use]
    pub fn mean_ttl(&self, db: u8, now: Millis) -> Millis {
        let Some(database) = self.allocated(db).filter(|it| it.slot_count(true) > 0) else {
            return Millis::ZERO;
        };
        let _pin = self.pin_cells();
        let crowded = &self.crowded_slots(db, self.mean_of_slots(db, false)).slots;
        let expiring = database.occupancy(true);
        let large = || crowded.iter().filter(|slot| expiring.contains(*slot));
        let others = expiring.iter().filter(|slot| !crowded.contains(*slot));
        let large_count = large().count();
        let other_count = database.slot_count(true).saturating_sub(large_count);
        let slots: Vec<_> =
            spaced(large(), large_count).chain(spaced(others, other_count)).collect();
        let buckets = (BUCKETS_MAX / slots.len().max(1)).max(1);
        let mut sampled = Mean::default();
        // If few keys have a TTL, the buckets may have none. Each slot's earliest expiry is known.
        let mut earliest = Mean::default();
        for (slot, step) in
            slots.into_iter().filter(|&(slot, _)| !self.is_hidden(Place { db, slot }))
        {
            let Some(store) = self.slot(Place { db, slot }).try_lock() else { continue };
            let weight = store.expires() * step;
            earliest.add_ttl(store.next_expiry(), now, weight);
            if let Some(ttl) = sample_ttl(&store, buckets, now) {
                sampled.add(ttl, weight);
            }
        }
        Millis(sampled.value().or(earliest.value()).unwrap_or(0.0).round() as u64)
    }
}

/// Evenly spaced ones of `count` slots, each with the number of slots that it stands for.
fn spaced(slots: impl Iterator<Item = Slot>, count: usize) -> impl Iterator<Item = (Slot, usize)> {
    let step = count.div_ceil(SLOTS_MAX).max(1);
    slots.step_by(step).map(move |slot| (slot, step))
}

/// The mean TTL in the first `buckets` buckets of a slot, if a key there has one.
fn sample_ttl(store: &SlotStore, buckets: usize, now: Millis) -> Option<f64> {
    let mut mean = Mean::default();
    let mut position = 0;
    for _ in 0..buckets {
        let next = store.table().scan(position, |entry| {
            if let Some(at) = entry.expiry() {
                mean.add_ttl(at, now, 1);
            }
        });
        let Some(next) = next else { break };
        position = next;
    }
    mean.value()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{KeyHasher, Rng};
    use crate::keyspace::{Key, Lifetime, LockedSlots, NewStr};

    const NOW: Millis = Millis(1_000_000);

    /// A keyspace with groups of keys, each with a prefix, a count and a TTL.
    fn with_keys(groups: &[(&str, usize, Option<u64>)]) -> Keyspace {
        let keyspace = Keyspace::new(2, KeyHasher::seeded(&mut Rng::from_seed(1)), 1);
        for &(prefix, count, ttl) in groups {
            let lifetime = ttl.map_or(Lifetime::Forever, |ttl| Lifetime::Until(NOW + Millis(ttl)));
            for name in (0..count).map(|number| format!("{prefix}{number}").into_bytes()) {
                let mut keys = [Key::new(&name, keyspace.hash(&name), Slot::of(&name))];
                let mut locked = LockedSlots::lock(&keyspace, 0, &mut keys, NOW);
                locked.set_string(&keys[0], NewStr::Bytes(b"v"), lifetime);
            }
        }
        keyspace
    }

    #[test]
    fn mean_of_few_keys_is_exact_and_omits_lasting_and_expired_ones() {
        let keyspace = with_keys(&[("a", 3, Some(100)), ("b", 1, Some(500)), ("c", 9, None)]);
        let means = [0, 50, 101, 501].map(|later| keyspace.mean_ttl(0, NOW + Millis(later)).0);
        assert_eq!(means, [200, 150, 399, 0]);
        assert_eq!(keyspace.mean_ttl(1, NOW), Millis::ZERO);
    }

    #[test]
    fn crowded_slot_counts_with_all_its_keys() {
        let keyspace = with_keys(&[("plain", 2000, Some(1000)), ("{tag}", 2000, Some(9000))]);
        let mean = keyspace.mean_ttl(0, NOW).0;
        assert!((4500..5500).contains(&mean), "{mean}");
    }

    #[test]
    fn lone_ttl_among_many_keys_is_found() {
        let keyspace = with_keys(&[("{tag}", 10_000, None), ("{tag}lone", 1, Some(700))]);
        assert_eq!(keyspace.mean_ttl(0, NOW), Millis(700));
    }
}
