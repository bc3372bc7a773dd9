//! The model of caches that flush their entries with a script, while other clients store those
//! entries again. A writer stores an entry first, and then adds its name to the index.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::cluster::TAGS;
use super::world::Flaw;
use crate::base::{Rng, Slot};
use crate::commands::gateway::cursor::Cursor;
use crate::commands::scan::read_cursor;
use crate::resp::{Encoder, Value};

/// A part of each key and pattern, which the flush's number follows.
const MARK: &str = "flush:";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    /// It deletes each declared key, and removes its name from the index.
    ByName,
    /// The same, but it needs the replies of its deletions.
    Counting,
    ByOneScan,
    ByKeys,
}

impl Shape {
    fn script(self) -> &'static str {
        match self {
            Shape::ByName => {
                "for _, name in ipairs(KEYS) do
                    redis.call('DEL', name)
                    redis.call('ZREM', ARGV[1], name)
                end"
            }
            Shape::Counting => {
                "for _, name in ipairs(KEYS) do
                    if redis.call('DEL', name) >= 0 then redis.call('ZREM', ARGV[1], name) end
                end"
            }
            Shape::ByOneScan => {
                "for _, name in ipairs(redis.call('SCAN', 0, 'MATCH', ARGV[1], 'COUNT', 50)[2]) do
                    redis.call('DEL', name)
                end"
            }
            Shape::ByKeys => {
                "for _, name in ipairs(redis.call('KEYS', ARGV[1])) do redis.pcall('DEL', name) end"
            }
        }
    }

    fn has_index(self) -> bool {
        matches!(self, Shape::ByName | Shape::Counting)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Writer {
    Waiting,
    HasStored,
    Done,
}

#[derive(Debug)]
struct Entry {
    key: String,
    exists: bool,
    is_named: bool,
    deletions: usize,
    writer: Writer,
}

impl Entry {
    fn advance_writer(&mut self) {
        match self.writer {
            Writer::Waiting => (self.exists, self.writer) = (true, Writer::HasStored),
            Writer::HasStored => (self.is_named, self.writer) = (true, Writer::Done),
            Writer::Done => {}
        }
    }

    fn delete(&mut self) -> bool {
        self.deletions += 1;
        std::mem::take(&mut self.exists)
    }
}

#[derive(Debug)]
struct Flush {
    shape: Shape,
    entries: Vec<Entry>,
    /// The entries and the index share a slot.
    is_in_one_slot: bool,
}

#[derive(Debug, Default)]
pub struct Flushes {
    /// The policy may evict any key.
    pub may_evict: bool,
    /// The number of entries that a flush has deleted, and that were then stored again in its run.
    pub races: usize,
    all: BTreeMap<usize, Flush>,
}

/// The number of the flush that a request belongs to.
pub fn number_in(args: &[Bytes]) -> Option<usize> {
    args.iter().find_map(|arg| {
        let (_, rest) = std::str::from_utf8(arg).ok()?.split_once(MARK)?;
        rest.split(':').next()?.parse().ok()
    })
}

/// The tag that such a request needs.
pub fn tag_of(args: &[Bytes]) -> usize {
    let slot = match &args[0][..] {
        b"SCAN" => Cursor::from_number(read_cursor(&args[1]).expect("a cursor")).slot,
        b"EVAL" => Slot::of(&args[3]),
        _ => Slot::of(&args[1]),
    };
    TAGS.iter().rposition(|tag| Slot::of(tag.as_bytes()) <= slot).unwrap_or(0)
}

/// The cursor that follows the page with the slots of one tag.
pub fn cursor_after(tag: usize) -> u64 {
    TAGS.get(tag + 1).map_or(0, |it| Cursor::start_of(Slot::of(it.as_bytes())))
}

impl Flushes {
    /// Stores some entries. Returns the number of their flush, and its request.
    pub fn create(&mut self, rng: &mut Rng) -> (usize, Vec<String>) {
        let number = self.all.len();
        let shape = [Shape::ByName, Shape::Counting, Shape::ByOneScan, Shape::ByKeys][rng.index(4)];
        let common = rng.chance(0.4).then(|| rng.index(TAGS.len()));
        let tags = [(); 3].map(|()| common.unwrap_or_else(|| rng.index(TAGS.len())));
        let index_tag = common.filter(|_| rng.chance(0.5)).unwrap_or_else(|| rng.index(TAGS.len()));
        let name = |tag: usize, name: &str| format!("{}{MARK}{number}:{name}", TAGS[tag]);
        let keys = tags.iter().enumerate().map(|(at, &tag)| name(tag, &at.to_string()));
        let mut request = vec!["EVAL".to_owned(), shape.script().to_owned()];
        if shape.has_index() {
            request.push(tags.len().to_string());
            request.extend(keys.clone().chain([name(index_tag, "index")]));
        } else {
            request.extend(["0".to_owned(), format!("*{MARK}{number}:*")]);
        }
        let writer = Writer::Waiting;
        let entry = |key| Entry { key, exists: true, is_named: true, deletions: 0, writer };
        let is_in_one_slot = shape.has_index() && tags.iter().all(|&tag| tag == index_tag);
        self.all
            .insert(number, Flush { shape, entries: keys.map(entry).collect(), is_in_one_slot });
        (number, request)
    }

    /// Runs a request of a flush, after some steps of the writers.
    pub fn run(&mut self, args: &[Bytes], flaw: Option<Flaw>, rng: &mut Rng, out: &mut Encoder) {
        let number = number_in(args).expect("it belongs to a flush");
        let flush = self.all.get_mut(&number).expect("the flush exists");
        for entry in flush.entries.iter_mut().filter(|_| rng.chance(0.4)) {
            self.races += usize::from(entry.writer == Writer::Waiting && !entry.exists);
            entry.advance_writer();
        }
        let is_whole = args[0] == "EVAL" && flaw != Some(Flaw::AtomicScriptsAreSplit);
        assert!(is_whole || !flush.is_in_one_slot, "flush {number} is no longer atomic");
        assert!(!is_whole || flush.is_in_one_slot, "flush {number} would leave its slot");
        let is_argument = |entry: &&mut Entry| args.iter().any(|arg| *arg == entry.key);
        let named = flush.entries.iter_mut().filter(is_argument);
        let count = match &args[0][..] {
            b"SCAN" => return flush.scan(tag_of(args), flaw, out),
            b"EVAL" => {
                for entry in named {
                    entry.delete();
                    entry.is_named = false;
                }
                return out.null();
            }
            b"ZREM" => named.map(|it| usize::from(std::mem::take(&mut it.is_named))).sum(),
            b"EXISTS" if flaw != Some(Flaw::ProbesDelete) => named.filter(|it| it.exists).count(),
            _ => {
                let ignores_repeats = flaw == Some(Flaw::RepeatsAreIgnored);
                let deleted = named.filter(|it| !(ignores_repeats && it.deletions > 0));
                deleted.map(|it| usize::from(it.delete())).sum()
            }
        };
        out.int(count as i64);
        let is_repeated = flush.entries.iter().any(|entry| entry.deletions > 1);
        assert!(self.may_evict || !is_repeated, "flush {number} has deleted a protected key twice");
        if args[0] == "DEL" && flaw == Some(Flaw::RemovalsComeFirst) {
            let missed = flush.entries.iter_mut().filter(|entry| entry.deletions == 0);
            missed.for_each(|entry| entry.is_named = false);
        }
    }

    /// Checks the data when a flush has its reply. `errors` are the codes that failures may cause.
    pub fn on_reply(&mut self, number: usize, reply: &Value, errors: &[&str]) {
        let flush = self.all.get_mut(&number).expect("the flush exists");
        let is_orphan = |entry: &Entry| entry.exists && !entry.is_named;
        if let Some(error) = reply.error().map(String::from_utf8_lossy) {
            let is_refused =
                flush.shape == Shape::Counting && !self.may_evict && error.contains("CROSSSLOT");
            let is_late = !errors.is_empty() && error.contains("for gateway-timeout");
            let is_allowed = errors.iter().any(|code| error.starts_with(code));
            assert!(is_refused || is_late || is_allowed, "unexpected error: {error}");
            let is_missed = flush.entries.iter().any(|it| is_orphan(it) && it.deletions == 0);
            return assert!(!(self.may_evict && is_missed), "flush {number} cannot be repeated");
        }
        assert!(*reply == Value::Null, "flush {number} has got another request's reply: {reply:?}");
        for entry in &mut flush.entries {
            assert!(entry.deletions > 0, "flush {number} has missed {}", entry.key);
            if entry.writer == Writer::HasStored {
                entry.advance_writer();
            }
            assert!(!is_orphan(entry), "{} has outlived its name", entry.key);
        }
    }
}

impl Flush {
    /// Writes the page with the slots of one tag.
    fn scan(&self, tag: usize, flaw: Option<Flaw>, out: &mut Encoder) {
        let next = cursor_after(tag);
        let seems_full = next > 0 && flaw == Some(Flaw::PagesSeemFull);
        let found = self.entries.iter().filter(|it| it.exists && it.key.starts_with(TAGS[tag]));
        let keys = found.map(|entry| Value::bulk(entry.key.as_bytes())).collect();
        let cursor = (next + u64::from(seems_full)).to_string();
        out.value(&Value::Array(vec![Value::bulk(cursor.as_bytes()), Value::Array(keys)]));
    }
}
