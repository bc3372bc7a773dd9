use super::model::Model;
use super::stamp::{AGE_MAX, BANDS, band, band_start};
use super::*;
use crate::base::{KeyHasher, Slot};
use crate::keyspace::{
    Criteria, Eviction, Evictor, Key, Lifetime, LockedSlots, LruMode, NewStr, Order,
};
use crate::types::{End, Limits, List};

/// The size of an ordinary value.
const VALUE: usize = 4000;

/// A cache whose client stores each key that it misses.
struct Cache {
    keyspace: Keyspace,
    evictor: Evictor,
    rng: Rng,
    limit: u64,
    now: Millis,
}

impl Cache {
    /// A cache with room for about `keys` ordinary keys.
    fn new(keys: u64) -> Cache {
        let mut rng = Rng::from_seed(1);
        let limit = keys * 4110;
        let keyspace = Keyspace::new(2, KeyHasher::seeded(&mut rng), 1);
        keyspace.accounting().set_on(true);
        keyspace.set_lru_mode(LruMode::Adaptive);
        keyspace.adaptive().configure(limit, false);
        Cache { keyspace, evictor: Evictor::default(), rng, limit, now: Millis(1 << 40) }
    }

    fn run<R>(&mut self, key: u64, work: impl FnOnce(&mut LockedSlots<'_>, &Key<'_>) -> R) -> R {
        let Cache { keyspace, rng, .. } = self;
        keyspace.adaptive().maintain(keyspace, 0, rng);
        let criteria = Criteria { order: Order::LowestDensity, volatile_only: false, samples: 5 };
        while keyspace.accounting().used() > self.limit {
            let eviction = self.evictor.evict(keyspace, criteria, self.now, rng, |_, _| {});
            assert!(matches!(eviction, Eviction::Done(_)));
        }
        let name = key.to_be_bytes();
        let mut keys = [Key::new(&name, keyspace.hash(&name), Slot::new(key as u16 % 8).unwrap())];
        work(&mut LockedSlots::lock(keyspace, 0, &mut keys, self.now), &keys[0])
    }

    fn set(&mut self, key: u64, bytes: usize, lifetime: Lifetime) {
        self.run(key, |locked, key| {
            locked.set_string(key, NewStr::Owned(vec![0; bytes]), lifetime)
        });
    }

    fn get(&mut self, key: u64, bytes: usize) -> bool {
        let is_hit = self.run(key, |locked, key| locked.read(key).is_some());
        if !is_hit {
            self.set(key, bytes, Lifetime::Forever);
        }
        is_hit
    }

    fn count(&mut self, keys: std::ops::Range<u64>) -> usize {
        keys.filter(|key| self.run(*key, |locked, key| locked.exists(key))).count()
    }

    /// Reads random keys below `keys`, and returns the ratios of the last `reads`.
    fn read_uniformly(&mut self, keys: u64, reads: usize) -> HitRatios {
        self.keyspace.adaptive().reset_hit_ratios();
        for _ in 0..reads {
            let key = self.rng.below(keys);
            self.get(key, VALUE);
        }
        self.keyspace.adaptive().hit_ratios().unwrap()
    }

    fn end_tick(&mut self) {
        self.keyspace.adaptive().state().as_ref().unwrap().ticker.is_due.store(true, Relaxed);
    }
}

#[test]
fn bands_cover_all_ages() {
    for age in 1..=AGE_MAX {
        let (band, position) = band(age);
        let (start, end) = (band_start(band), band_start(band + 1));
        assert!(band < BANDS && start + position * (end - start) == f32::from(age), "{age}");
    }
}

#[test]
fn scores_without_observations_grow_with_age_and_size() {
    let ranking = Ranking::default();
    let score = |age: u16, bytes| ranking.score(Stamp::new(age.wrapping_neg(), 0, bytes), bytes);
    assert!((0..=AGE_MAX).all(|age| score(age, 100) < score(age + 1, 100)));
    assert!(score(50, 100) < score(20, 1000));
    assert!(score(1, 1 << 30) < score(2, KEY_OVERHEAD), "a new key is protected");
}

#[test]
fn extreme_observations_give_valid_densities() {
    let mut rng = Rng::from_seed(1);
    let mut model = Model::default();
    for _ in 0..50 {
        model.add_hits(rng.index(64), rng.index(BANDS), u32::MAX);
        model.expose(Stamp::of(rng.next_u64() as u32), 0, 1e15);
        model.densities(|_, all| assert!(all.iter().all(|it| it.is_normal() && *it > 0.0)));
    }
}

#[test]
fn tick_needs_accesses_and_insertions_or_many_of_either() {
    for (accesses, bytes) in [(100_u64, 256_u64), (1 << 16, 0), (0, 1 << 16)] {
        let is_due = |accesses, bytes| {
            let ticker = Ticker::default();
            ticker.limit.store(1 << 20, Relaxed);
            ticker.restart(6400);
            ticker.add(accesses, bytes);
            ticker.is_due.into_inner()
        };
        assert!(is_due(accesses, bytes));
        assert!(accesses == 0 || !is_due(accesses - 1, bytes));
        assert!(bytes == 0 || !is_due(accesses, bytes - 1));
    }
}

#[test]
fn ghosts_are_allocated_gradually_and_follow_the_limit() {
    let ghosts = Ghosts::default().refitted(1 << 20, 4 << 20).unwrap();
    let mut rng = Rng::from_seed(1);
    let stamp = Stamp::new(7, 3, 500);
    let mut evict = |keys| (0..keys).for_each(|_| ghosts.insert(rng.next_u64(), stamp));
    evict(500);
    assert!(ghosts.bytes() < 40_000);
    evict(50_000);
    assert_eq!(ghosts.bytes(), 30 * 4096, "three percent");
    ghosts.insert(42, stamp);
    assert_eq!([43, 42, 42].map(|id| ghosts.take(id)), [None, Some(stamp), None]);
    assert!(ghosts.refitted(1 << 20, 7 << 19).is_none());
    assert!(ghosts.refitted(1 << 20, 2 << 20).is_some());
}

#[test]
fn reads_and_updates_raise_the_level_once_per_tick_and_overwrites_do_not() {
    let mut cache = Cache::new(100_000);
    let limits = Limits::new(cache.keyspace.hasher().clone());
    for _ in 0..3 {
        for _ in 0..5 {
            cache.get(0, 1);
            cache.set(1, 1, Lifetime::Forever);
            cache.run(2, |locked, key| locked.append(key, b"x").unwrap());
            cache.run(3, |it, key| {
                it.get_or_create::<List>(key).unwrap().push(End::Back, b"x", &limits)
            });
        }
        cache.end_tick();
    }
    let level = |key| cache.run(key, |it, key| Stamp::of(it.peek(key).unwrap().lru()).level());
    assert_eq!([0, 1, 2, 3].map(level), [2, 0, 2, 2]);
}

#[test]
fn part_of_a_loop_that_does_not_fit_is_kept() {
    let mut cache = Cache::new(300);
    let hits = (0..48_000).filter(|n| cache.get(n % 600, VALUE) && *n >= 45_000).count();
    assert!(hits > 1000, "LRU has no hits, and the optimum has 1500: {hits}");
}

#[test]
fn expired_keys_are_evicted_before_older_ones() {
    let mut cache = Cache::new(400);
    (0..100).for_each(|key| cache.set(key, VALUE, Lifetime::Forever));
    (100..390).for_each(|key| cache.set(key, VALUE, Lifetime::Until(cache.now)));
    cache.now.0 += 1000;
    (400..500).for_each(|key| cache.set(key, VALUE, Lifetime::Forever));
    assert_eq!(cache.count(0..100), 100);
}

#[test]
fn large_hot_key_stays_among_small_hot_keys() {
    let mut cache = Cache::new(100);
    let mut misses = 0;
    for round in 0..300 {
        misses += usize::from(!cache.get(u64::MAX, 150_000) && round >= 100);
        for _ in 0..100 {
            let key = cache.rng.below(2500);
            cache.get(key, 100);
        }
    }
    assert!(misses <= 2, "{misses} of 200 reads");
}

#[test]
fn large_key_that_is_read_eight_times_as_often_as_the_others_stays() {
    let mut cache = Cache::new(1000);
    let mut misses = 0;
    for round in 0..200 {
        misses += usize::from(!cache.get(u64::MAX, 64 * VALUE) && round >= 100);
        cache.read_uniformly(1600, 200);
    }
    assert!(misses <= 5, "{misses} of 100 reads");
}

#[test]
fn new_keys_get_their_first_read_after_a_period_in_which_none_was_read() {
    let mut cache = Cache::new(1000);
    for key in 10_000..20_000 {
        cache.set(key, VALUE, Lifetime::Forever);
        cache.read_uniformly(950, 1);
    }
    let hits = (20_000..20_500).filter(|key| {
        cache.set(*key, VALUE, Lifetime::Forever);
        cache.run(key - 40, |locked, key| locked.read(key).is_some())
    });
    let hits = hits.count();
    assert!(hits >= 480, "LRU has 500 hits: {hits}");
}

#[test]
fn keys_that_were_read_outlast_unread_ones_in_a_new_cache() {
    let mut cache = Cache::new(3500);
    (0..3000).for_each(|key| cache.set(key, VALUE, Lifetime::Forever));
    (0..1000).for_each(|key| assert!(cache.get(key, VALUE)));
    (3000..4500).for_each(|key| cache.set(key, VALUE, Lifetime::Forever));
    let kept = cache.count(0..1000);
    assert!(kept >= 980, "LRU keeps 1000: {kept}");
}

#[test]
fn tests_for_presence_count_as_reads() {
    let mut cache = Cache::new(100);
    cache.set(0, 1, Lifetime::Forever);
    assert_eq!([0, 1].map(|key| cache.run(key, |it, key| it.test_presence(key))), [true, false]);
    assert_eq!(cache.keyspace.adaptive().hit_ratios().unwrap().measured, Some(0.5));
}

#[test]
fn estimate_is_unknown_after_databases_were_swapped() {
    let mut cache = Cache::new(1000);
    assert!(cache.read_uniformly(3000, 8000).estimated.is_some());
    LockedSlots::exclusive(&cache.keyspace, 0, &mut [], cache.now).swap(0, 1);
    assert_eq!(cache.keyspace.adaptive().hit_ratios().unwrap().estimated, None);
}

#[test]
fn idle_times_of_lru_carry_over() {
    let mut cache = Cache::new(410);
    cache.keyspace.set_lru_mode(LruMode::LastUse);
    for key in 0..400 {
        cache.now.0 += 1000;
        cache.set(key, VALUE, Lifetime::Forever);
    }
    cache.keyspace.set_lru_mode(LruMode::Adaptive);
    (400..500).for_each(|key| cache.set(key, VALUE, Lifetime::Forever));
    assert_eq!(cache.count(200..500), 300);
}

#[test]
fn inherited_keys_are_evicted_alike_on_every_date() {
    let kept = |level: u64| {
        let mut cache = Cache::new(1000);
        cache.now = Millis::from_secs(1 << 30 | level << 16);
        cache.keyspace.set_lru_mode(LruMode::LastUse);
        (0..1000).for_each(|key| cache.set(key, VALUE, Lifetime::Forever));
        cache.keyspace.set_lru_mode(LruMode::Adaptive);
        (1000..3000).for_each(|key| cache.set(key, VALUE, Lifetime::Forever));
        cache.count(0..1000)
    };
    let counts = [0, 1, 7].map(kept);
    assert!(counts.iter().all(|count| *count < 50), "{counts:?}");
}

/// With uniform reads, the hit ratio of any policy is the share of the keys that fit.
#[test]
fn estimates_match_the_ratios_of_uniform_reads() {
    let mut cache = Cache::new(1000);
    assert_eq!(cache.read_uniformly(3000, 1000).estimated, None);
    (0..3000).for_each(|key| _ = cache.get(key, VALUE));
    let ratios = cache.read_uniformly(3000, 10_000);
    let found = ratios.measured.into_iter().chain(ratios.estimated.unwrap());
    for (found, expected) in found.zip([0.333, 0.167, 0.667, 1.0]) {
        assert!((found - expected).abs() < 0.04, "{ratios:?}");
    }
    for limit in [cache.limit, 600_000, 1, u64::MAX] {
        cache.keyspace.adaptive().configure(limit, false);
        let ratios = cache.keyspace.adaptive().hit_ratios().unwrap();
        assert!(limit == cache.limit || ratios.estimated.is_none());
        cache.read_uniformly(3000, 300);
        assert!(cache.keyspace.adaptive().bytes().1 as u64 <= limit / 100);
    }
}

#[test]
fn more_memory_does_not_help_with_deleted_expired_or_flushed_keys() {
    let mut cache = Cache::new(1000);
    for round in 0..3 {
        let lifetime = if round == 1 { Lifetime::Until(cache.now) } else { Lifetime::Forever };
        let keys = round * 2000..(round + 1) * 2000;
        keys.clone().for_each(|key| cache.set(key, VALUE, lifetime));
        match round {
            0 => keys.clone().for_each(|key| _ = cache.run(key, |it, key| it.remove(key))),
            1 => cache.now.0 += 1000,
            _ => _ = LockedSlots::exclusive(&cache.keyspace, 0, &mut [], cache.now).flush(0),
        }
        keys.for_each(|key| assert!(!cache.get(key, VALUE)));
    }
    assert_eq!(cache.keyspace.adaptive().hit_ratios().unwrap().estimated, Some([0.0; 3]));
}

#[test]
fn estimate_is_unknown_while_the_sample_lacks_the_existing_keys() {
    let mut cache = Cache::new(10_000);
    (0..6000).for_each(|key| cache.set(key, 1, Lifetime::Forever));
    cache.keyspace.adaptive().restart();
    for expected in [None, Some([1.0; 3])] {
        cache.end_tick();
        cache.now.0 += 1_000_000;
        (0..6000).for_each(|key| assert!(cache.get(key, 1)));
        assert_eq!(cache.keyspace.adaptive().hit_ratios().unwrap().estimated, expected);
    }
}

#[test]
fn first_tick_fits_the_sampling_rate_to_the_existing_keys() {
    // The table has 16,384 positions, and eight ranks halve the initial rate of a quarter.
    for (keys, ranks) in [(65_536, 240), (65_537, 239), (1 << 20, 208), (u64::MAX, 0)] {
        let mut estimator = Estimator::default();
        estimator.configure(1 << 30, false);
        estimator.end_tick([0; 2], keys, 0.0);
        assert_eq!(estimator.ranks(), ranks, "{keys}");
    }
}
