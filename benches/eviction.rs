//! Hit ratios of the eviction policies, using the keyspace's own sampling and queues.
//!
//! `cargo bench --bench eviction -- [keys] [requests]` replays synthetic traces against a cache
//! that holds a fraction of their bytes. A miss stores the key, and the policy chooses the keys to
//! evict. One request arrives per simulated millisecond, so that LRU clocks and LFU decay run at a
//! realistic pace. The results cover the second half of the trace, and are deterministic.

use redpoll::base::{KeyHasher, Millis, Rng, Slot};
use redpoll::keyspace::{
    Criteria, Evictor, Key, Keyspace, Lifetime, LockedSlots, LruMode, NewStr, Order,
};
use redpoll::types::{End, Limits, List};

const START: Millis = Millis(1_700_000_000_000);
const PERCENTS: [u64; 3] = [1, 10, 30];
/// The mean size of a value.
const VALUE_BYTES: usize = 1000;

/// A policy as the keyspace sees it.
type Policy = (&'static str, Order, LruMode);

const POLICIES: [Policy; 5] = [
    ("random", Order::Random, LruMode::LastUse),
    ("lru", Order::LeastRecent, LruMode::LastUse),
    ("lfu", Order::LeastFrequent, LruMode::Frequency { log_factor: 10, decay_minutes: 1 }),
    ("s3fifo", Order::Queued, LruMode::Uses),
    ("adaptive", Order::LowestDensity, LruMode::Adaptive),
];

/// The kind of values and writes in a trace.
#[derive(Clone, Copy, PartialEq)]
enum Values {
    Strings,
    /// Strings with TTLs from one second to two minutes.
    Expiring,
    /// Each request also overwrites the key of a request that comes up to five seconds later, or
    /// a key that is never read.
    Overwritten,
    /// Lists of 1 to 19 elements, which are built one element at a time.
    Lists,
}

/// Ranks with probabilities proportional to `1 / rank^skew`.
struct Zipf(Vec<f64>);

impl Zipf {
    fn new(keys: u64, skew: f64) -> Zipf {
        let mut sum = 0.0;
        let mut cumulated = Vec::with_capacity(keys as usize);
        for rank in 1..=keys {
            sum += (rank as f64).powf(-skew);
            cumulated.push(sum);
        }
        Zipf(cumulated)
    }

    fn draw(&self, rng: &mut Rng) -> u64 {
        let total = self.0.last().expect("there are keys");
        let point = rng.below(1 << 53) as f64 / (1_u64 << 53) as f64 * total;
        self.0.partition_point(|&sum| sum <= point) as u64
    }
}

/// A trace's name and its requested keys, in order.
type Trace = (String, Vec<u64>);

fn traces(keys: u64, requests: usize) -> Vec<Trace> {
    let mut traces = Vec::new();
    for skew in [0.7, 0.9, 1.1] {
        let zipf = Zipf::new(keys, skew);
        let mut rng = Rng::from_seed(5);
        let requested = (0..requests).map(|_| zipf.draw(&mut rng)).collect();
        traces.push((format!("Zipf {skew}"), requested));
    }
    // A third of the requests scan new keys once each, in runs as long as a tenth of the key count.
    let zipf = Zipf::new(keys, 0.9);
    let mut rng = Rng::from_seed(6);
    let stretch = keys as usize / 10;
    let mut scanned = keys;
    let mut requested = Vec::with_capacity(requests);
    while requested.len() < requests {
        requested.extend((0..2 * stretch).map(|_| zipf.draw(&mut rng)));
        requested.extend(scanned..scanned + stretch as u64);
        scanned += stretch as u64;
    }
    requested.truncate(requests);
    traces.push(("Zipf 0.9 with scans".into(), requested));
    // The popular keys drift through the key range.
    let mut rng = Rng::from_seed(7);
    let drift = |n: usize| n as u64 * keys / requests as u64;
    let requested = (0..requests).map(|n| (zipf.draw(&mut rng) + drift(n)) % keys).collect();
    traces.push(("Zipf 0.9 moving".into(), requested));
    // A loop over a fifth of the keys.
    let around = keys / 5;
    traces.push(("loop".into(), (0..requests as u64).map(|n| n % around).collect()));
    traces
}

/// A cache of `limit` bytes under one eviction policy.
struct Cache {
    keyspace: Keyspace,
    criteria: Criteria,
    evictor: Evictor,
    rng: Rng,
    limit: u64,
    now: Millis,
}

impl Cache {
    fn new((_, order, mode): Policy, limit: u64) -> Cache {
        let mut rng = Rng::from_seed(1);
        let keyspace = Keyspace::new(1, KeyHasher::seeded(&mut rng), 1);
        keyspace.accounting().set_on(true);
        keyspace.set_lru_mode(mode);
        keyspace.set_queues(order == Order::Queued);
        keyspace.adaptive().configure(if mode == LruMode::Adaptive { limit } else { 0 }, false);
        let criteria = Criteria { order, volatile_only: false, samples: 5 };
        Cache { keyspace, criteria, evictor: Evictor::default(), rng, limit, now: START }
    }

    /// Runs a command on a key, after the evictions that are due.
    fn run<R>(&mut self, key: u64, work: impl FnOnce(&mut LockedSlots<'_>, &Key<'_>) -> R) -> R {
        let Cache { keyspace, rng, .. } = self;
        keyspace.adaptive().maintain(keyspace, 0, rng);
        let (tables, estimator) = keyspace.adaptive().bytes();
        while keyspace.accounting().used() > self.limit.saturating_sub((tables + estimator) as u64)
        {
            self.evictor.evict(keyspace, self.criteria, self.now, rng, |_, _| {});
        }
        let name = key.to_be_bytes();
        let mut keys = [Key::new(&name, keyspace.hash(&name), Slot::of(&name))];
        work(&mut LockedSlots::lock(keyspace, 0, &mut keys, self.now), &keys[0])
    }

    fn store(&mut self, number: u64, values: Values) {
        let lifetime = match values {
            Values::Expiring => Lifetime::Until(Millis(self.now.0 + (1000 << (number % 8)))),
            _ => Lifetime::Forever,
        };
        self.run(number, |locked, key| {
            if values != Values::Lists {
                locked.set_string(key, NewStr::Bytes(&[b'v'; VALUE_BYTES]), lifetime);
                return;
            }
            let limits = Limits::new(locked.keyspace().hasher().clone());
            for _ in 0..=number % 19 {
                let mut list = locked.get_or_create::<List>(key).expect("all keys are lists");
                list.push(End::Back, &[b'v'; VALUE_BYTES / 10], &limits);
            }
        });
    }

    /// The percentage of requests in the second half that found their key.
    fn replay(&mut self, trace: &[u64], values: Values) -> f64 {
        let warm = trace.len() / 2;
        let mut hits = 0;
        let mut rng = Rng::from_seed(2);
        for (number, &key) in trace.iter().enumerate() {
            self.now.0 += 1;
            if self.run(key, |locked, key| locked.read(key).is_some()) {
                hits += usize::from(number >= warm);
            } else {
                self.store(key, values);
            }
            if values == Values::Overwritten {
                let later = trace[(number + rng.index(5000)) % trace.len()];
                self.store(if rng.chance(0.5) { later } else { !later }, values);
            }
        }
        100.0 * hits as f64 / (trace.len() - warm) as f64
    }
}

fn main() {
    let mut numbers = std::env::args().filter_map(|arg| arg.parse().ok());
    let keys = numbers.next().unwrap_or(100_000);
    let requests = numbers.next().unwrap_or(500_000) as usize;
    println!("| trace | cache | {} |", POLICIES.map(|policy| policy.0).join(" | "));
    println!("|---|---|{}", "---|".repeat(POLICIES.len()));
    let traces = traces(keys, requests);
    let plain = traces.iter().map(|trace| (trace, "", Values::Strings));
    let variants = [
        (&traces[1], " with TTLs", Values::Expiring),
        (&traces[1], " with overwrites", Values::Overwritten),
        (&traces[1], " of lists", Values::Lists),
    ];
    for ((name, trace), suffix, values) in plain.chain(variants) {
        for percent in PERCENTS {
            let limit = keys * VALUE_BYTES as u64 * percent / 100;
            let ratios = POLICIES.map(|policy| Cache::new(policy, limit).replay(trace, values));
            let cells = ratios.map(|ratio| format!("{ratio:.1}"));
            println!("| {name}{suffix} | {percent} % | {} |", cells.join(" | "));
        }
    }
}
