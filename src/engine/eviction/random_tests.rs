//! Random commands in six databases that share a full node, checked against four invariants:
//!
//! 1. A database's counted bytes are the sum over its slots, and so are its categories'.
//! 2. A database loses no key that its policy protects.
//! 3. A spared database loses no key to others while an exposed one has keys.
//! 4. One database's limit never refuses another's write.

use std::collections::BTreeSet;

use crate::base::rng::seeds;
use crate::base::{Millis, Rng, Slot};
use crate::commands::observers::{self, Observers};
use crate::config::Settings;
use crate::config::table::MaxmemoryPolicy;
use crate::engine::testing::{Local, show};
use crate::keyspace::{Key, Keyspace, Lifetime, LockedSlots, NewStr};
use crate::resp::Value;
use crate::resp::client::encode_command;

const PERCENT: u64 = 20_000;
const STEPS: usize = 2500;
const SHARES: &str =
    "0 policy=noeviction limit=6% 1 policy=volatile limit=6% 2 reserve=16% 3 limit=25%";
/// Each database's limit in percent, by [`SHARES`].
const LIMITS: [u64; DATABASES] = [6, 6, 100, 25, 100, 100];
const DATABASES: usize = 6;
const RESERVED: usize = 2;
/// These have no options. The second gets most writes.
const SMALL: usize = 4;
const LARGE: usize = 5;

/// A fault that the checks must find. Three of them make the node misread [`SHARES`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw {
    UncountedChange,
    IgnoredPolicy,
    IgnoredReserve,
    LimitOfNeighbour,
}

struct Run {
    local: Local,
    /// The connection of a slot migration's source.
    source: Local,
    rng: Rng,
    flaw: Option<Flaw>,
    /// The protected keys of the databases 0 and 1.
    protected: [BTreeSet<String>; 2],
    refusals: usize,
    /// The evictions during which a database had to be spared.
    sparing_evictions: usize,
}

impl Run {
    fn new(seed: u64, flaw: Option<Flaw>) -> Run {
        let shares = match flaw {
            Some(Flaw::IgnoredPolicy) => SHARES.replace("policy=volatile ", ""),
            Some(Flaw::IgnoredReserve) => SHARES.replace("reserve=16%", "reserve=0%"),
            Some(Flaw::LimitOfNeighbour) => format!("{SHARES} {LARGE} policy=noeviction limit=25%"),
            _ => SHARES.to_owned(),
        };
        let local = Local::with_settings(Settings {
            maxmemory: 100 * PERCENT,
            maxmemory_policy: MaxmemoryPolicy::AllkeysAdaptive,
            maxmemory_databases: shares.parse().unwrap(),
            ..Settings::default()
        });
        if seed.is_multiple_of(2) {
            local.server.keyspace.compressor().compress_everything();
        }
        local.server.keyspace.recount_bytes();
        let source = local.another(1);
        let rng = Rng::from_seed(seed);
        let protected = Default::default();
        Run { local, source, rng, flaw, protected, refusals: 0, sparing_evictions: 0 }
    }

    fn keyspace(&self) -> &Keyspace {
        &self.local.server.keyspace
    }

    fn sizes(&self) -> [u64; DATABASES] {
        std::array::from_fn(|db| self.keyspace().counted_bytes(db as u8))
    }

    fn evicted(&self) -> [u64; DATABASES] {
        let stats = &self.local.server.stats;
        std::array::from_fn(|db| stats.of_database(db as u8, |it| &it.evicted_keys))
    }

    fn run_in(&mut self, db: usize, line: &str) -> Value {
        self.local.check(&format!("SELECT {db} => +OK"));
        self.local.run(&line.split(' ').collect::<Vec<_>>())
    }

    fn value(&mut self) -> String {
        let len = if self.rng.chance(0.05) { 12_000 } else { 4000 };
        (0..=self.rng.index(len)).map(|_| char::from(b'!' + self.rng.below(64) as u8)).collect()
    }

    /// Runs a command on one key. Returns the database that it may grow, and its reply.
    fn command(&mut self, db: usize, key: &str) -> (usize, Value) {
        let value = self.value();
        let other = self.rng.index(DATABASES);
        let line = match self.rng.below(20) {
            0 => return (other, self.run_in(db, &format!("MOVE {key} {other}"))),
            1 => return (other, self.run_in(db, &format!("COPY {key} {key} DB {other} REPLACE"))),
            2 => {
                let script =
                    "redis.call('SELECT', ARGV[1]) return redis.call('SET', KEYS[1], ARGV[2])";
                self.run_in(other, "PING");
                return (db, self.local.run(&["EVAL", script, "1", key, &db.to_string(), &value]));
            }
            3 => {
                self.run_in(other, "MULTI");
                self.local.check(&format!("SELECT {db} => +QUEUED"));
                let queued = self.local.run(&["SET", key, &value]);
                let executed = self.local.run(&["EXEC"]);
                return (db, if queued.error().is_some() { queued } else { executed });
            }
            4 => {
                let select = encode_command(&["SELECT", &db.to_string()]);
                self.source.import(&[select, encode_command(&["SET", key, &value])].concat());
                self.source.collect();
                return (db, Value::ok());
            }
            5 => format!("DEL {key}"),
            6 => format!("RPUSH {key} {value}"),
            7 => format!("HSET {key} f{other} {value}"),
            8 => format!("APPEND {key} {value}"),
            9..14 => format!("SET {key} {value} EX 9999"),
            _ => format!("SET {key} {value}"),
        };
        (db, self.run_in(db, &line))
    }

    /// Changes many keys at once.
    fn upheaval(&mut self) {
        let [db, other] = [(); 2].map(|()| self.rng.index(DATABASES));
        let server = std::sync::Arc::clone(&self.local.server);
        let keyspace = &server.keyspace;
        match self.rng.below(8) {
            0 | 1 => drop(self.run_in(db, &format!("SWAPDB {db} {other}"))),
            2 | 3 => drop(self.run_in(db, "FLUSHDB")),
            4 => {
                let loaded = keyspace.new_temporary();
                for number in 0..60 {
                    let (name, value) = (format!("k{number}"), self.value());
                    put(&loaded, number % DATABASES, &name, &value);
                }
                drop(keyspace.replace(&keyspace.keyspace_lock().exclusive(), loaded));
            }
            // Slots that have moved to another node.
            _ => {
                let _exclusive = keyspace.keyspace_lock().exclusive();
                let followers = Observers::of(&server, &server.settings.load());
                for slot in
                    (0..20).map(|number| Slot::of(format!("k{}", number + 20 * db).as_bytes()))
                {
                    LockedSlots::in_background(keyspace, 0, |all| {
                        observers::delete_slot(
                            &server,
                            followers,
                            all,
                            (slot, Default::default()),
                            |table, _| drop(table),
                        )
                    });
                }
            }
        }
        for db in 0..2 {
            self.protected[db].clear();
            let names = self.run_in(db, "KEYS *");
            for name in names.items().unwrap() {
                self.track(db, show(name).trim_matches('"'));
            }
        }
    }

    /// Records whether a key exists and is protected.
    fn track(&mut self, db: usize, key: &str) {
        match self.run_in(db, &format!("TTL {key}")).as_int().unwrap() {
            ttl if ttl == -1 || (ttl >= 0 && db == 0) => self.protected[db].insert(key.to_owned()),
            _ => self.protected[db].remove(key),
        };
    }

    fn check_sizes(&self) -> Result<(), String> {
        let sums = std::array::from_fn(|db| self.keyspace().sum_unlocked_slots(db as u8));
        let counted = self.sizes();
        self.keyspace().check_categories(4096);
        (counted == sums).then_some(()).ok_or(format!("1: counted {counted:?}, stored {sums:?}"))
    }

    fn check_protected_keys(&mut self) -> Result<(), String> {
        for (db, keys) in self.protected.clone().into_iter().enumerate() {
            let is_lost = |key: &String| self.run_in(db, &format!("EXISTS {key}")) == Value::Int(0);
            if let Some(key) = keys.into_iter().find(is_lost) {
                return Err(format!("2: database {db} has lost {key}"));
            }
        }
        Ok(())
    }

    fn step(&mut self) -> Result<(), String> {
        let db = match self.rng.below(30) {
            0 => SMALL,
            1..14 => self.rng.index(SMALL),
            _ => LARGE,
        };
        let key = format!("k{}", self.rng.below(if db == LARGE { 2000 } else { 120 }));
        let (sizes, evicted) = (self.sizes(), self.evicted());
        let (written, reply) = self.command(db, &key);
        (0..2).filter(|it| [db, written].contains(it)).for_each(|db| self.track(db, &key));

        // The margins cover one command's growth, and the lag of a recount.
        let is_spared = |db: usize| match db {
            RESERVED => sizes[db] < 14 * PERCENT,
            _ => {
                sizes[db] < 8 * PERCENT && sizes[1] + sizes[3] + sizes[SMALL] < 13 * PERCENT
                    || sizes[db] < 4 * PERCENT
            }
        };
        let has_evicted = |db: usize| self.evicted()[db] > evicted[db];
        if self.sizes()[LARGE] > 12 * PERCENT && sizes[LARGE] > 12 * PERCENT {
            let spared = || [RESERVED, 3, SMALL].into_iter().filter(|db| is_spared(*db));
            if let Some(db) = spared().find(|db| has_evicted(*db)) {
                return Err(format!("3: database {db} has lost a key at the sizes {sizes:?}"));
            }
            self.sparing_evictions += usize::from(has_evicted(LARGE) && spared().count() > 0);
        }

        let reply = show(&reply);
        if reply.contains("over its limit") {
            self.refusals += 1;
            let is_full = sizes[written] + PERCENT > LIMITS[written] * PERCENT;
            if !is_full || !reply.contains(&format!("database {written} ")) {
                return Err(format!("4: {reply} for database {written} at the sizes {sizes:?}"));
            }
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<(), String> {
        for step in 1..=STEPS {
            self.step()?;
            self.local.advance_clock(Millis(5));
            if self.flaw == Some(Flaw::UncountedChange) && step == STEPS / 2 {
                self.keyspace().accounting().set_on(false);
                put(self.keyspace(), LARGE, "uncounted", "value");
            }
            if step % 50 == 0 {
                self.check_sizes()?;
                self.check_protected_keys()?;
                if self.rng.chance(0.15) {
                    self.upheaval();
                }
            }
        }
        self.check_sizes()
    }
}

fn put(keyspace: &Keyspace, db: usize, name: &str, value: &str) {
    let bytes = name.as_bytes();
    let mut keys = [Key::new(bytes, keyspace.hash(bytes), Slot::of(bytes))];
    let mut locked = LockedSlots::lock(keyspace, db as u8, &mut keys, Millis(1));
    locked.set_string(&keys[0], NewStr::Bytes(value.as_bytes()), Lifetime::Forever);
    locked.release();
}

#[test]
fn databases_keep_their_shares_under_random_commands() {
    let (mut refusals, mut sparing_evictions) = (0, 0);
    for seed in seeds(16) {
        let mut run = Run::new(seed, None);
        assert_eq!(run.finish(), Ok(()), "seed {seed}");
        refusals += run.refusals;
        sparing_evictions += run.sparing_evictions;
    }
    assert!(refusals > 0 && sparing_evictions > 0, "{refusals} {sparing_evictions}");
}

#[test]
fn each_invariant_finds_its_flaw() {
    let flaws =
        [Flaw::UncountedChange, Flaw::IgnoredPolicy, Flaw::IgnoredReserve, Flaw::LimitOfNeighbour];
    for (number, flaw) in (1..).zip(flaws) {
        let found = (1..8).find_map(|seed| Run::new(seed, Some(flaw)).finish().err());
        assert!(
            found.as_ref().is_some_and(|it| it.starts_with(&format!("{number}: "))),
            "{flaw:?}: {found:?}"
        );
    }
}
