use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;
use crate::base::{KeyHasher, Rng, SlotSet};
use crate::keyspace::string::INLINE_MAX;
use crate::keyspace::sweep::Removed;
use crate::keyspace::{
    Criteria, DefragPass, Eviction, Evictor, Garbage, HashBuffer, Key, Lifetime, LockedSlots,
    NewStr, Order, SideEffectKind, StoredHash, Sweeper,
};
use crate::types::{Defrag, Limits};

const NOW: Millis = Millis(1_000_000);
const DATABASES: u8 = 3;

/// A key's value: a string, or the fields of a hash.
type Content = (Vec<u8>, BTreeSet<Vec<u8>>);
type Dataset = BTreeMap<(u8, Vec<u8>), Content>;

fn keyspace() -> Keyspace {
    Keyspace::new(usize::from(DATABASES), KeyHasher::seeded(&mut Rng::from_seed(1)), 4)
}

fn limits() -> Limits {
    Limits::new(KeyHasher::seeded(&mut Rng::from_seed(2)))
}

/// A simple encoder: the key, the string, the number of fields and the fields, each with a length
/// prefix.
#[derive(Default)]
struct Plain(Vec<u8>);

impl Plain {
    fn put(&mut self, bytes: &[u8]) {
        self.0.extend((bytes.len() as u32).to_le_bytes());
        self.0.extend(bytes);
    }
}

impl Encode for Plain {
    fn encode(&mut self, entry: EntryRef<'_>, pause: &mut dyn FnMut(&mut Vec<u8>)) {
        self.put(entry.key());
        let text = entry.string().map(|text| text.to_cow().into_owned());
        self.put(&text.unwrap_or_default());
        let mut buffer = HashBuffer::new();
        let hash = entry.get::<StoredHash>().map(|hash| hash.read(&mut buffer));
        let fields = hash.map(|hash| hash.iter().map(|(f, _)| f.to_vec()));
        let fields: Vec<Vec<u8>> = fields.into_iter().flatten().collect();
        self.0.extend((fields.len() as u32).to_le_bytes());
        for field in fields {
            self.put(&field);
            if self.0.len() > 200 {
                pause(&mut self.0);
            }
        }
    }

    fn out(&mut self) -> &mut Vec<u8> {
        &mut self.0
    }
}

/// Concatenates chunks and decodes them.
#[derive(Default)]
struct Reader {
    streams: BTreeMap<u8, Vec<u8>>,
    keys: u64,
    /// The database of a record that is not complete yet.
    open: Option<u8>,
}

impl Reader {
    fn chunk(&mut self, chunk: &Chunk) {
        assert!(!chunk.bytes.is_empty());
        assert!(self.open.is_none_or(|db| db == chunk.db), "a record is in one piece");
        let stream = self.streams.entry(chunk.db).or_default();
        stream.extend(&chunk.bytes);
        self.keys += chunk.keys;
        let (_, complete) = records(stream);
        self.open = (complete < stream.len()).then_some(chunk.db);
    }

    fn dataset(&self) -> Dataset {
        let mut dataset = Dataset::new();
        for (&db, stream) in &self.streams {
            let (records, complete) = records(stream);
            assert_eq!(complete, stream.len());
            for (key, content) in records {
                assert!(dataset.insert((db, key), content).is_none(), "each key comes once");
            }
        }
        assert_eq!(dataset.len() as u64, self.keys);
        dataset
    }
}

/// The complete records of a stream, and where they end.
fn records(stream: &[u8]) -> (Vec<(Vec<u8>, Content)>, usize) {
    let mut found = Vec::new();
    let mut complete = 0;
    let mut rest = stream;
    while let Some(record) = record(&mut rest) {
        found.push(record);
        complete = stream.len() - rest.len();
    }
    (found, complete)
}

fn record(rest: &mut &[u8]) -> Option<(Vec<u8>, Content)> {
    let key = part(rest)?;
    let text = part(rest)?;
    let fields = (0..number(rest)?).map(|_| part(rest)).collect::<Option<_>>()?;
    Some((key, (text, fields)))
}

fn number(rest: &mut &[u8]) -> Option<u32> {
    let (number, after) = rest.split_first_chunk::<4>()?;
    *rest = after;
    Some(u32::from_le_bytes(*number))
}

fn part(rest: &mut &[u8]) -> Option<Vec<u8>> {
    let len = number(rest)? as usize;
    let (part, after) = rest.split_at_checked(len)?;
    *rest = after;
    Some(part.to_vec())
}

#[derive(Clone, Debug)]
enum Step {
    Set { db: u8, key: u16, size: usize, lives: Option<u64> },
    Append { db: u8, key: u16 },
    AddFields { db: u8, key: u16, count: u8 },
    Expire { db: u8, key: u16 },
    Rename { db: u8, key: u16, to: u16 },
    Remove { db: u8, key: u16 },
    Fill { db: u8, from: u16, count: u16 },
    Clear { db: u8, from: u16, count: u16 },
    Flush { db: u8 },
    Swap { one: u8, other: u8 },
    Replace { db: u8, count: u16 },
    Sweep { visits: usize },
    Defragment { budget: usize },
    Evict,
    Pass { millis: u64 },
    Begin,
    GiveUp,
    Walk { turns: u8 },
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let db = 0..DATABASES;
    let key = 0..400_u16;
    let at = move || (db.clone(), key.clone());
    let step = prop_oneof![
        8 => (at(), 0..6000_usize, prop::option::of(0..50_u64))
            .prop_map(|((db, key), size, lives)| Step::Set { db, key, size, lives }),
        4 => at().prop_map(|(db, key)| Step::Append { db, key }),
        4 => (at(), any::<u8>()).prop_map(|((db, key), count)| Step::AddFields { db, key, count }),
        2 => at().prop_map(|(db, key)| Step::Expire { db, key }),
        2 => (at(), 0..400_u16).prop_map(|((db, key), to)| Step::Rename { db, key, to }),
        4 => at().prop_map(|(db, key)| Step::Remove { db, key }),
        3 => (at(), 0..300_u16).prop_map(|((db, from), count)| Step::Fill { db, from, count }),
        2 => (at(), 0..300_u16).prop_map(|((db, from), count)| Step::Clear { db, from, count }),
        1 => (0..DATABASES).prop_map(|db| Step::Flush { db }),
        1 => (0..DATABASES, 0..DATABASES).prop_map(|(one, other)| Step::Swap { one, other }),
        1 => (0..DATABASES, 0..300_u16).prop_map(|(db, count)| Step::Replace { db, count }),
        2 => (0..300_usize).prop_map(|visits| Step::Sweep { visits }),
        6 => (0..2000_usize).prop_map(|budget| Step::Defragment { budget }),
        2 => Just(Step::Evict),
        2 => (0..30_u64).prop_map(|millis| Step::Pass { millis }),
        5 => Just(Step::Begin),
        1 => Just(Step::GiveUp),
        12 => (1..80_u8).prop_map(|turns| Step::Walk { turns }),
    ];
    prop::collection::vec(step, 1..120)
}

/// A keyspace, a model of its contents, and a snapshot with its expected result.
struct World {
    keyspace: Keyspace,
    now: Millis,
    model: Dataset,
    sweeper: Sweeper,
    defrag: DefragPass,
    rng: Rng,
    walk: Option<(SnapshotIter, Dataset, Reader)>,
    walks: usize,
}

/// Most keys share a slot, so that its table is a large one.
fn name(key: u16) -> Vec<u8> {
    if key < 300 { format!("{{a}}{key}").into_bytes() } else { key.to_string().into_bytes() }
}

/// Runs one step of a defragmentation pass that moves everything.
fn defragment(keyspace: &Keyspace, pass: &mut DefragPass, budget: usize) {
    let _lane = keyspace.keyspace_lock().enter(3, false);
    if pass.step(keyspace, &mut Defrag::moving_everything(budget)).is_finished {
        *pass = DefragPass::default();
    }
}

impl World {
    fn new() -> World {
        World {
            keyspace: keyspace(),
            now: NOW,
            model: Dataset::new(),
            sweeper: Sweeper::default(),
            defrag: DefragPass::default(),
            rng: Rng::from_seed(3),
            walk: None,
            walks: 0,
        }
    }

    /// Runs `work` on some keys, as a batch does.
    fn batch<R>(
        &mut self,
        db: u8,
        names: &[Vec<u8>],
        work: impl FnOnce(&mut LockedSlots<'_>, &[Key<'_>], &mut Dataset) -> R,
    ) -> R {
        let key = |name: &Vec<u8>| (self.keyspace.hash(name), Slot::of(name));
        let hashes: Vec<_> = names.iter().map(key).collect();
        let keys = names.iter().zip(hashes);
        let mut keys: Vec<Key<'_>> =
            keys.map(|(name, (hash, slot))| Key::new(name, hash, slot)).collect();
        let mut locked = LockedSlots::lock(&self.keyspace, db, &mut keys, self.now);
        // Keys that the lookups expire are removed from the model first.
        for key in &keys {
            locked.exists(key);
        }
        for side_effect in locked.side_effects.drain(..) {
            assert_eq!(side_effect.kind, SideEffectKind::Expired);
            self.model.remove(&(side_effect.place.db, side_effect.key.to_vec()));
        }
        work(&mut locked, &keys, &mut self.model)
    }

    fn set(&mut self, db: u8, key: u16, size: usize, lives: Option<u64>) {
        let until = lives
            .map_or(Lifetime::Forever, |lives| Lifetime::Until(Millis(self.now.0 + 1 + lives)));
        let text = b"t".repeat(size);
        self.batch(db, &[name(key)], |locked, keys, model| {
            locked.set_string(&keys[0], NewStr::Text(&text), until);
            model.insert((db, name(key)), (text.clone(), BTreeSet::new()));
        });
    }

    /// Replaces the whole dataset with `count` keys in one database.
    fn replace(&mut self, db: u8, count: u16) {
        let former = std::mem::replace(&mut self.keyspace, keyspace());
        let other = former.new_temporary();
        self.keyspace = other;
        self.model.clear();
        (0..count).for_each(|key| self.set(db, key, 20, None));
        let other = std::mem::replace(&mut self.keyspace, former);
        drop(self.keyspace.replace(&self.keyspace.keyspace_lock().exclusive(), other));
    }

    fn remove(&mut self, db: u8, key: u16) {
        self.batch(db, &[name(key)], |locked, keys, model| {
            let was_there = model.remove(&(db, name(key))).is_some();
            assert_eq!(locked.remove(&keys[0]), was_there);
        });
    }

    fn append(&mut self, db: u8, key: u16) {
        self.batch(db, &[name(key)], |locked, keys, model| {
            let Ok(_) = locked.append(&keys[0], b"more") else { return };
            model.entry((db, name(key))).or_default().0.extend(b"more");
        });
    }

    fn add_fields(&mut self, db: u8, key: u16, count: u8) {
        self.batch(db, &[name(key)], |locked, keys, model| {
            let Ok(mut hash) = locked.edit_or_create_hash(&keys[0]) else { return };
            for number in 0..=count {
                let field = format!("field {number}").into_bytes();
                hash.insert(&field, b"value", &limits());
                model.entry((db, name(key))).or_default().1.insert(field);
            }
        });
    }

    fn rename(&mut self, db: u8, key: u16, to: u16) {
        self.batch(db, &[name(key), name(to)], |locked, keys, model| {
            let Some(entry) = locked.take(&keys[0]) else { return };
            locked.put(&keys[1], entry);
            let content = model.remove(&(db, name(key))).expect("it was there");
            model.insert((db, name(to)), content);
        });
    }

    fn whole(&mut self, work: impl FnOnce(&mut LockedSlots<'_>)) {
        let _alone = self.keyspace.keyspace_lock().exclusive();
        work(&mut LockedSlots::exclusive(&self.keyspace, 0, &mut [], self.now));
    }

    fn swap(&mut self, one: u8, other: u8) {
        self.whole(|locked| locked.swap(one, other));
        let swapped = |db| match db {
            db if db == one => other,
            db if db == other => one,
            db => db,
        };
        let model = std::mem::take(&mut self.model).into_iter();
        self.model = model.map(|((db, key), content)| ((swapped(db), key), content)).collect();
    }

    fn sweep(&mut self, visits: usize) {
        let mut garbage: Vec<Garbage> = Vec::new();
        let model = &mut self.model;
        self.sweeper.run(&self.keyspace, self.now, visits, &mut garbage, |place, removed| {
            let Removed::Key(key) = removed else { panic!("no field expires") };
            assert!(model.remove(&(place.db, key.to_vec())).is_some());
        });
    }

    fn evict(&mut self) {
        let criteria = Criteria { order: Order::Random, volatile_only: false, samples: 5 };
        let model = &mut self.model;
        let mut evictor = Evictor::default();
        let gone = |place: Place, key: &[u8]| {
            assert!(model.remove(&(place.db, key.to_vec())).is_some());
        };
        let eviction = evictor.evict(&self.keyspace, criteria, self.now, &mut self.rng, gone);
        assert!(!matches!(eviction, Eviction::NotFound));
    }

    /// Some snapshots cover only some slots, or none.
    fn slots(&self) -> Option<SlotSet> {
        let crowded = Slot::of(&name(0));
        match self.walks % 5 {
            1 => Some([crowded].into_iter().collect()),
            3 => Some(Slot::all().filter(|slot| *slot != crowded).collect()),
            4 => Some(SlotSet::empty()),
            _ => None,
        }
    }

    fn begin(&mut self) {
        let guard = self.keyspace.keyspace_lock().exclusive();
        let slots = self.slots();
        let begin = || {
            self.keyspace
                .begin_snapshot(&guard, slots.clone().map(Into::into), || Box::<Plain>::default())
        };
        let mut walk = begin();
        assert_eq!(walk.is_some(), self.walk.is_none(), "one at a time");
        if walk.is_none() && self.walks.is_multiple_of(2) {
            return;
        }
        if let Some((mut former, ..)) = self.walk.take() {
            self.keyspace.preempt_snapshot(&guard);
            walk = begin();
            drop(guard);
            let end = former.advance(&self.keyspace, Some(0), &mut |_| panic!("it is over"));
            assert_eq!(end, Err(Preempted));
            former.stop(&self.keyspace);
            assert!(self.keyspace.has_snapshot(), "the new one goes on");
        }
        let walk = walk.expect("none is under way");
        self.walks += 1;
        let is_walked =
            |key: &[u8]| slots.as_ref().is_none_or(|slots| slots.contains(Slot::of(key)));
        let mut expected = self.model.clone();
        expected.retain(|(_, key), _| is_walked(key));
        let mut counts = BTreeMap::<u8, u64>::new();
        expected.keys().for_each(|(db, _)| *counts.entry(*db).or_default() += 1);
        let noted = walk.counts().iter().map(|count| (count.db, count.keys));
        assert!(noted.eq(counts), "counts are those of the moment");
        self.walk = Some((walk, expected, Reader::default()));
    }

    fn advance(&mut self, turns: usize) {
        let Some((walk, _, reader)) = &mut self.walk else { return };
        for _ in 0..turns {
            if !walk.advance(&self.keyspace, Some(0), &mut |chunk| reader.chunk(&chunk)).unwrap() {
                let (walk, expected, reader) = self.walk.take().expect("just seen");
                assert_eq!(reader.dataset(), expected);
                assert_eq!(walk.keys_done(), expected.len() as u64);
                return;
            }
        }
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Set { db, key, size, lives } => self.set(db, key, size, lives),
            Step::Append { db, key } => self.append(db, key),
            Step::AddFields { db, key, count } => self.add_fields(db, key, count),
            Step::Expire { db, key } => {
                let at = Some(Millis(self.now.0 + 10));
                self.batch(db, &[name(key)], |locked, keys, _| locked.set_expiry(&keys[0], at));
            }
            Step::Rename { db, key, to } => self.rename(db, key, to),
            Step::Remove { db, key } => self.remove(db, key),
            Step::Fill { db, from, count } => {
                (0..count).for_each(|n| self.set(db, (from + n) % 300, 10, None));
            }
            Step::Clear { db, from, count } => {
                (0..count).for_each(|n| self.remove(db, (from + n) % 300));
            }
            Step::Flush { db } => {
                self.whole(|locked| _ = locked.flush(db));
                self.model.retain(|(of, _), _| *of != db);
            }
            Step::Swap { one, other } => self.swap(one, other),
            Step::Replace { db, count } => self.replace(db, count),
            Step::Sweep { visits } => self.sweep(visits),
            Step::Defragment { budget } => defragment(&self.keyspace, &mut self.defrag, budget),
            Step::Evict => self.evict(),
            Step::Pass { millis } => self.now = Millis(self.now.0 + millis),
            Step::Begin => self.begin(),
            Step::GiveUp => {
                if let Some((walk, _, _)) = self.walk.take() {
                    walk.stop(&self.keyspace);
                }
            }
            Step::Walk { turns } => self.advance(usize::from(turns)),
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases / 3))]
    #[test]
    fn snapshot_yields_the_dataset_at_its_start(steps in steps()) {
        let mut world = World::new();
        for step in steps {
            world.take(step);
        }
        world.advance(usize::MAX);
        world.begin();
        world.advance(usize::MAX);
        for db in 0..DATABASES {
            for slot in Slot::all().filter(|_| world.keyspace.is_allocated(db)) {
                world.keyspace.slot(Place { db, slot }).lock().check(world.keyspace.hasher());
            }
        }
    }
}

#[test]
fn write_holds_only_the_old_value_of_its_own_key() {
    let mut world = World::new();
    (0..300).for_each(|key| world.set(0, key, 1000, None));
    world.begin();
    for _ in 0..3 {
        (100..110).for_each(|key| world.set(0, key, 500, None));
    }
    assert!((10_000..10_300).contains(&world.keyspace.snapshot_bytes()));
    world.advance(1);
    assert_eq!(world.keyspace.snapshot_bytes(), 0);
    world.advance(usize::MAX);
}

/// No budget counts what the iterator itself has captured, so that must stay small.
#[test]
fn step_captures_about_one_chunk_at_any_value_size() {
    const BUCKET_KEYS_MAX: usize = 20;
    let in_one_slot = 0..300;
    let in_many_slots = 300..600;
    for keys in [in_one_slot, in_many_slots] {
        for size in [LIGHT_BYTES_MAX, LIGHT_BYTES_MAX + 1, INLINE_MAX, INLINE_MAX + 1] {
            let mut world = World::new();
            keys.clone().for_each(|key| world.set(0, key, size, None));
            world.begin();
            let (walk, expected, reader) = world.walk.as_mut().expect("begun");
            let mut is_more = true;
            while is_more {
                let mut emitted = 0;
                let mut count = |chunk: Chunk| {
                    emitted += chunk.bytes.len();
                    reader.chunk(&chunk);
                };
                is_more = walk.advance(&world.keyspace, Some(0), &mut count).unwrap();
                assert!(emitted <= CHUNK_BYTES + BUCKET_KEYS_MAX * size, "{emitted} at {size}");
            }
            assert!(reader.dataset() == *expected);
        }
    }
}

#[test]
fn large_values_are_split_into_chunks() {
    let mut world = World::new();
    (0..20).for_each(|_| world.add_fields(1, 7, 255));
    world.begin();
    let (walk, _, reader) = world.walk.as_mut().expect("begun");
    let mut chunks = 0;
    let mut count = |chunk: Chunk| {
        chunks += 1;
        reader.chunk(&chunk);
    };
    while walk.advance(&world.keyspace, Some(0), &mut count).unwrap() {}
    assert!(chunks > 5, "{chunks}");
}

/// Pairs of counters that are only ever changed together are equal in every snapshot.
#[test]
fn snapshot_is_consistent_under_concurrent_writes() {
    let keyspace = keyspace();
    let done = AtomicBool::new(false);
    const PAIRS: u32 = 200;
    std::thread::scope(|scope| {
        for thread in 0..2_usize {
            let keyspace = &keyspace;
            let done = &done;
            scope.spawn(move || {
                let mut rng = Rng::from_seed(thread as u64);
                while !done.load(Ordering::Relaxed) {
                    let pair = rng.below(u64::from(PAIRS));
                    let names = [format!("a{pair}"), format!("b{pair}")];
                    let key = |name: &'_ String| {
                        (keyspace.hash(name.as_bytes()), Slot::of(name.as_bytes()))
                    };
                    let (one, other) = (key(&names[0]), key(&names[1]));
                    let mut keys = [
                        Key::new(names[0].as_bytes(), one.0, one.1),
                        Key::new(names[1].as_bytes(), other.0, other.1),
                    ];
                    let _pass = keyspace.keyspace_lock().enter(thread, false);
                    let mut locked = LockedSlots::lock(keyspace, 0, &mut keys, NOW);
                    for key in &keys {
                        locked.append(key, b"x").expect("a string");
                    }
                }
            });
        }
        scope.spawn(|| {
            let mut pass = DefragPass::default();
            while !done.load(Ordering::Relaxed) {
                defragment(&keyspace, &mut pass, 100);
            }
        });
        for _ in 0..60 {
            let guard = keyspace.keyspace_lock().exclusive();
            let mut walk =
                keyspace.begin_snapshot(&guard, None, || Box::<Plain>::default()).expect("one");
            drop(guard);
            let mut reader = Reader::default();
            while walk.advance(&keyspace, Some(2), &mut |chunk| reader.chunk(&chunk)).unwrap() {}
            let dataset = reader.dataset();
            for pair in 0..PAIRS {
                let of = |name: String| dataset.get(&(0, name.into_bytes()));
                assert_eq!(of(format!("a{pair}")), of(format!("b{pair}")), "pair {pair}");
            }
        }
        done.store(true, Ordering::Relaxed);
    });
}
