//! `estimate-compression`: the gain of `value-compression`, from a sample of one node's keys.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use xxhash_rust::xxh3::xxh3_64;

use super::{Session, show};
use crate::base::{KeyHasher, Rng};
use crate::keyspace::compression::{COMPRESSED_MAX, Estimator, Sample, is_eligible};
use crate::keyspace::{COMPRESSED_FIELDS_MAX, Document, Entry, INLINE_MAX, NewStr, StoredHash};
use crate::persist::rdb::{Loaded, dump};
use crate::resp::Value;
use crate::tools::client::{Address, Argv, Info, Link, ToolError, reply};
use crate::types::json::JsonRef;
use crate::types::{Kind, Limits, PackLimits};

/// The names that one SCAN asks for.
const SCAN_COUNT: &[u8] = b"1000";
/// The keys that one pipeline reads.
const PAGE: usize = 100;
/// The sample ends at this many bytes of values, in all databases together.
const BYTES_MAX: u64 = 64 << 20;
/// A key with more memory is too large for compression, so the tool does not read it. A document in
/// Redis takes several times the size of its text.
const READ_MEMORY_MAX: u64 = 512 << 10;
/// A key's share of its hash table, and its expiry.
const KEY_OVERHEAD: u64 = 20;
/// The errors for a key that has moved or changed its type during the sample.
const GONE: &[&str] = &["MOVED", "ASK", "TRYAGAIN", "WRONGTYPE"];

const NO_DOCUMENTS: &str =
    "the node refuses JSON.GET, so the estimate assumes that documents do not shrink";
const NO_HASHES: &str = "the node refuses DUMP, so the estimate assumes that hashes do not shrink";

#[derive(clap::Args)]
pub(super) struct Options {
    /// A node or standalone server of redpoll, Redis or Valkey, as HOST:PORT.
    node: Option<Address>,
    /// About how many keys are sampled. Some of them only serve to train the dictionary.
    #[arg(long, default_value_t = 20_000, value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
}

/// A compressible type that is one text, as a client sees it.
struct Compressible {
    kind: Kind,
    /// The longest text that a node compresses.
    len_max: usize,
    /// The command that reads a key's text.
    read: fn(&[u8]) -> Argv,
    /// An entry of a key with a text of up to `len_max` bytes. Only its size is used.
    entry: fn(&[u8], &[u8]) -> Entry,
}

static COMPRESSIBLE: [Compressible; 2] = [
    Compressible {
        kind: Kind::String,
        len_max: COMPRESSED_MAX,
        // One byte more than the longest eligible string shows that a string is too long.
        read: |key| command(&[b"GETRANGE", key, b"0", COMPRESSED_MAX.to_string().as_bytes()]),
        entry: |key, text| Entry::string(key, NewStr::Bytes(text), None, 0),
    },
    Compressible {
        kind: Kind::Json,
        len_max: INLINE_MAX,
        read: |key| command(&[b"JSON.GET", key]),
        entry: |key, text| Entry::collection(key, Document::new(JsonRef::Text(text)), None, 0),
    },
];

fn command(args: &[&[u8]]) -> Argv {
    args.iter().map(|arg| arg.to_vec()).collect()
}

/// A sampled key.
struct Key {
    name: Vec<u8>,
    value: Sampled,
    /// The bytes of the value that the server has sent.
    bytes_read: usize,
}

enum Sampled {
    /// A value that is not too long for compression.
    Text(&'static Compressible, Vec<u8>),
    /// An eligible hash, with its heap bytes without compression.
    Hash { listpack: Vec<u8>, heap_bytes: usize },
    /// A value that the user may not read, with the memory that the server reports for its key.
    Unreadable { memory: u64, warning: &'static str },
    /// Any other value, with the memory that the server reports for its key.
    Other { memory: u64 },
}

impl Key {
    fn unread(name: &[u8], value: Sampled) -> Key {
        Key { name: name.to_vec(), value, bytes_read: 0 }
    }

    fn eligible_text(&self) -> Option<&[u8]> {
        match &self.value {
            Sampled::Text(_, text) if is_eligible(text) => Some(text),
            Sampled::Hash { listpack, .. } => Some(listpack),
            _ => None,
        }
    }

    /// The key's memory in redpoll, if `stored_len` gives the stored size of an eligible text.
    fn memory(&self, stored_len: impl FnOnce(&[u8]) -> usize) -> u64 {
        match &self.value {
            Sampled::Text(of_type, text) => {
                let len = if is_eligible(text) { stored_len(text) } else { text.len() };
                let entry = (of_type.entry)(&self.name, &text[..len]);
                entry.view().total_bytes() as u64 + KEY_OVERHEAD
            }
            Sampled::Hash { listpack, heap_bytes } => {
                let heap_bytes = match stored_len(listpack) {
                    len if len < listpack.len() => StoredHash::compressed_heap_bytes(len),
                    _ => *heap_bytes,
                };
                let entry = Entry::collection(&self.name, StoredHash::default(), None, 0);
                (entry.view().block_bytes() + heap_bytes) as u64 + KEY_OVERHEAD
            }
            Sampled::Unreadable { memory, .. } | Sampled::Other { memory } => *memory,
        }
    }
}

/// The result, over the sampled keys that the dictionary was not trained on.
#[derive(Debug, Default, Serialize)]
struct Estimate {
    keys: u64,
    /// The values whose type and size allow compression, and their bytes.
    eligible_keys: u64,
    original_bytes: u64,
    stored_bytes: u64,
    /// The memory of all keys.
    memory_plain: u64,
    memory_compressed: u64,
    /// How many times as many keys fit in the same memory.
    gain: f64,
}

/// Shows the estimate.
///
/// # Errors
/// If the node does not answer, refuses a command, or has no keys.
pub(super) fn run(session: &Session, options: &Options) -> Result<(), ToolError> {
    let mut link = session.link(&session.entry(options.node.as_ref()))?;
    link.name_as_tool()?;
    let keys = sample(&mut link, options.keys)?;
    if keys.is_empty() {
        let hint = "on a cluster's replica, the user needs READONLY";
        return Err(ToolError::Failed(format!("{} has no keys to sample; {hint}", link.address())));
    }
    let warnings = keys.iter().filter_map(|key| match key.value {
        Sampled::Unreadable { warning, .. } => Some(warning),
        _ => None,
    });
    warnings.collect::<BTreeSet<_>>().iter().for_each(|it| show::notice(&show::warning(it)));
    let estimate = estimate(keys);
    let row = |what: &str, keys: u64, plain: u64, compressed: u64| {
        vec![what.to_owned(), keys.to_string(), show::bytes(plain), show::bytes(compressed)]
    };
    let Estimate { keys, eligible_keys, original_bytes, stored_bytes, gain, .. } = estimate;
    let rows = [
        row("eligible values", eligible_keys, original_bytes, stored_bytes),
        row("memory of the measured keys", keys, estimate.memory_plain, estimate.memory_compressed),
    ];
    session.show.say(show::table(&["sample", "keys", "plain", "compressed"], rows));
    session.show.say(format!(
        "\nWith value-compression, redpoll would hold about {gain:.2} times as many of these keys \
         as without it."
    ));
    session.show.result(&estimate)
}

/// Learns from some of the keys as a node would, and measures the others.
fn estimate(mut keys: Vec<Key>) -> Estimate {
    keys.sort_by_cached_key(|key| xxh3_64(&key.name)); // mixes the databases
    let eligible_bytes: usize = keys.iter().filter_map(Key::eligible_text).map(<[u8]>::len).sum();
    let mut wanted = eligible_bytes / 2;
    let mut sample = Sample::default();
    let mut keys = keys.iter().peekable();
    while !sample.is_complete()
        && let Some(key) = keys.next_if(|key| key.eligible_text().map_or(1, <[u8]>::len) <= wanted)
    {
        if let Some(text) = key.eligible_text() {
            sample.push(text);
            wanted -= text.len();
        }
    }
    let mut estimator = Estimator::new(&sample);
    let mut estimate = Estimate::default();
    for key in keys {
        estimate.keys += 1;
        estimate.memory_plain += key.memory(<[u8]>::len);
        estimate.memory_compressed += key.memory(|text| {
            let stored = estimator.stored_len(text);
            estimate.eligible_keys += 1;
            estimate.original_bytes += text.len() as u64;
            estimate.stored_bytes += stored as u64;
            stored
        });
    }
    let gain = estimate.memory_plain.max(1) as f64 / estimate.memory_compressed.max(1) as f64;
    Estimate { gain: (gain * 100.0).round() / 100.0, ..estimate }
}

/// Reads about `count` keys, from each database in proportion to its size.
fn sample(link: &mut Link, count: u64) -> Result<Vec<Key>, ToolError> {
    if link.call(&["CLIENT", "NO-TOUCH", "ON"])?.error().is_some() {
        show::notice(&show::warning(
            "the node refuses CLIENT NO-TOUCH, so its eviction counts the sampled values as used",
        ));
    }
    link.call(&["READONLY"])?; // only a cluster's replica needs it, and other servers may refuse it
    let databases = Info::parse(&link.text("INFO keyspace")?).databases();
    let total = databases.values().fold(1, |sum: u64, keys| sum.saturating_add(*keys));
    let mut keys = Vec::new();
    for (database, size) in databases {
        let share = |whole: u64| (whole as f64 * size as f64 / total as f64).ceil() as u64;
        link.select(database)?;
        sample_database(link, (share(count), share(BYTES_MAX)), &mut keys)?;
    }
    Ok(keys)
}

/// Adds up to `count` keys of the selected database, until their bytes reach a limit.
fn sample_database(
    link: &mut Link,
    (count, mut bytes_left): (u64, u64),
    keys: &mut Vec<Key>,
) -> Result<(), ToolError> {
    let names = sample_names(link, count)?;
    let names: Vec<&[u8]> = names.values().map(Vec::as_slice).collect();
    for part in names.chunks(PAGE) {
        for key in read(link, part)? {
            bytes_left = bytes_left.saturating_sub((key.name.len() + key.bytes_read) as u64);
            keys.push(key);
        }
        if bytes_left == 0 {
            break;
        }
    }
    Ok(())
}

/// A uniform sample of the key names, in random order: the `count` names with the lowest hashes.
/// It needs a complete SCAN, which returns the keys of one hash tag together.
fn sample_names(link: &mut Link, count: u64) -> Result<BTreeMap<u64, Vec<u8>>, ToolError> {
    let mut lowest = BTreeMap::new();
    let mut cursor = b"0".to_vec();
    loop {
        let page = link.ask(&[b"SCAN", &cursor[..], b"COUNT", SCAN_COUNT])?;
        let Some([next, names]) = page.items() else { return Err(link.strange("SCAN")) };
        for name in names.items().into_iter().flatten().filter_map(Value::text) {
            lowest.insert(xxh3_64(name), name.to_vec());
            if lowest.len() as u64 > count {
                lowest.pop_last();
            }
        }
        cursor = next.text().ok_or_else(|| link.strange("SCAN"))?.to_vec();
        if cursor == b"0" {
            return Ok(lowest);
        }
    }
}

/// Reads keys, without those that have vanished, moved or changed their type meanwhile.
fn read(link: &mut Link, names: &[&[u8]]) -> Result<Vec<Key>, ToolError> {
    let questions =
        |name: &&[u8]| [command(&[b"TYPE", name]), command(&[b"MEMORY", b"USAGE", name])];
    let facts = link.ask_all_except(&names.iter().flat_map(questions).collect::<Vec<_>>(), GONE)?;
    let mut keys = Vec::new();
    let mut unread = Vec::new();
    let mut hashes = Vec::new();
    for (name, facts) in names.iter().zip(facts.chunks(2)) {
        let Some(memory) = reply::unsigned(&facts[1]).map(|it| it.min(1 << 40)) else { continue };
        let kind = facts[0].text().and_then(Kind::from_name).filter(|_| memory <= READ_MEMORY_MAX);
        match COMPRESSIBLE.iter().find(|it| Some(it.kind) == kind) {
            Some(of_type) => unread.push((*name, of_type, memory)),
            None if kind == Some(Kind::Hash) => hashes.push((*name, memory)),
            None => keys.push(Key::unread(name, Sampled::Other { memory })),
        }
    }
    read_hashes(link, &hashes, &mut keys)?;
    let reads: Vec<Argv> = unread.iter().map(|(name, of_type, _)| (of_type.read)(name)).collect();
    for ((name, of_type, memory), reply) in unread.into_iter().zip(link.call_all(&reads)?) {
        let value = match (reply.text(), refusal(&reply)) {
            (Some(text), _) if text.len() <= of_type.len_max => {
                Sampled::Text(of_type, text.to_vec())
            }
            (Some(_), _) => Sampled::Other { memory },
            (None, Some(_)) if of_type.kind == Kind::Json => {
                Sampled::Unreadable { memory, warning: NO_DOCUMENTS }
            }
            (None, Some(error)) => return Err(link.refusal(&(of_type.read)(name), error)),
            (None, None) => continue,
        };
        let bytes_read = reply.text().map_or(0, <[u8]>::len);
        keys.push(Key { name: name.to_vec(), value, bytes_read });
    }
    Ok(keys)
}

/// The text of an error reply, unless it only says that the key is gone.
fn refusal(reply: &Value) -> Option<&[u8]> {
    reply.error().filter(|error| !GONE.iter().any(|it| error.starts_with(it.as_bytes())))
}

/// Adds the hashes, each given with its memory, to `keys`. It reads only those whose encoding and
/// number of fields allow compression.
fn read_hashes(
    link: &mut Link,
    hashes: &[(&[u8], u64)],
    keys: &mut Vec<Key>,
) -> Result<(), ToolError> {
    let questions = hashes.iter().flat_map(|(name, _)| {
        [command(&[b"OBJECT", b"ENCODING", name]), command(&[b"HLEN", name])]
    });
    let facts = link.call_all(&questions.collect::<Vec<_>>())?;
    let mut unread = Vec::new();
    for (&(name, memory), facts) in hashes.iter().zip(facts.chunks(2)) {
        // After a refusal of either question, the payload decides.
        let is_excluded = facts[0].text().is_some_and(|encoding| encoding != b"hashtable")
            || reply::unsigned(&facts[1]).is_some_and(|len| len > COMPRESSED_FIELDS_MAX as u64);
        if is_excluded {
            keys.push(Key::unread(name, Sampled::Other { memory }));
        } else {
            unread.push((name, memory, facts[0].text().is_some()));
        }
    }
    // Unlike HGETALL, DUMP also shows whether a field has an expiry.
    let reads: Vec<Argv> = unread.iter().map(|(name, ..)| command(&[b"DUMP", name])).collect();
    for ((name, memory, is_hashtable), reply) in unread.into_iter().zip(link.call_all(&reads)?) {
        if let Some(payload) = reply.text() {
            let value = eligible_hash(payload, is_hashtable).unwrap_or(Sampled::Other { memory });
            let bytes_read = match &value {
                Sampled::Hash { listpack, .. } => listpack.len(),
                _ => payload.len(),
            };
            keys.push(Key { name: name.to_vec(), value, bytes_read });
        } else if refusal(&reply).is_some() {
            keys.push(Key::unread(name, Sampled::Unreadable { memory, warning: NO_HASHES }));
        }
    }
    Ok(())
}

/// The hash in a payload, if a node would try to compress it. The default limits decide on its
/// encoding, unless the server has reported it as "hashtable".
fn eligible_hash(payload: &[u8], is_hashtable: bool) -> Option<Sampled> {
    let mut limits = Limits::new(KeyHasher::seeded(&mut Rng::from_entropy()));
    if is_hashtable {
        limits.hash = PackLimits { entries: 0, value_bytes: 0 };
    }
    let converted = dump::from_newer_version(payload, &limits);
    let Ok(Loaded::Hash(hash)) = dump::read(converted.as_deref().unwrap_or(payload), &limits)
    else {
        return None;
    };
    StoredHash::eligible_len(&hash)?;
    let listpack = hash.with_listpack(<[u8]>::to_vec);
    Some(Sampled::Hash { listpack, heap_bytes: hash.heap_bytes() })
}
