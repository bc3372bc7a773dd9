//! Values of every type, and the checks of a value that a parser has accepted.

use redpoll::base::{KeyHasher, Rng};
use redpoll::config::Settings;
use redpoll::engine::testing::Local;
use redpoll::persist::rdb::{Loaded, Object, dump};
use redpoll::types::Limits;

/// Commands that create one key of each type, named as in `tests/persistence/newer/writes.txt`.
pub const EXAMPLES: [&str; 17] = [
    "SET @str aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaab",
    "SET @num 1234",
    "RPUSH @list a 1 b 70000 c",
    "SADD @set a b 1",
    "SADD @ints 1 -2 70000",
    "ZADD @zset 1 a 2.5 b -inf c",
    "ZADD @lex 0 a 0 b 0 c",
    "HSET @hash a 1 b x c 2.5",
    "HPEXPIREAT @hash 4102444800000 FIELDS 1 c",
    "GEOADD @geo 13.4 52.5 a 2.3 48.8 b",
    "PFADD @hll a b c",
    "XADD @stream 1-1 a 1",
    "XADD @stream 2-0 b 2",
    "XGROUP CREATE @stream g 0",
    "XREADGROUP GROUP g c COUNT 1 STREAMS @stream >",
    r#"JSON.SET @json $ {"a":[1,2.5,"s",null]}"#,
    "BF.ADD @bloom a",
];

/// Commands that read and change the key `k`. Those for other types get WRONGTYPE.
const USES: [&str; 31] = [
    "PFCOUNT k",
    "PFADD k x",
    "INCRBYFLOAT k 1",
    "APPEND k x",
    "LRANGE k 0 -1",
    "LINSERT k BEFORE a x",
    "RPOP k 2",
    "SMEMBERS k",
    "SADD k x",
    "SPOP k",
    "ZRANGE k 0 -1 WITHSCORES",
    "ZADD k 1 x",
    "GEOPOS k a",
    "ZPOPMIN k 2",
    "HGETALL k",
    "HPTTL k FIELDS 1 a",
    "HSET k x 1",
    "HDEL k a",
    "XINFO STREAM k FULL",
    "XREVRANGE k + -",
    "XADD k * a 1",
    "XREADGROUP GROUP g c STREAMS k >",
    "XAUTOCLAIM k g d 0 0",
    "XINFO GROUPS k",
    "XDEL k 1-1",
    "XTRIM k MAXLEN 1",
    "JSON.GET k",
    "JSON.DEL k $..a",
    "BF.EXISTS k a",
    "BF.INFO k",
    "MEMORY USAGE k",
];

/// The default limits, or such small ones that a few elements take the encodings of large values.
pub fn limits(is_small: bool) -> Limits {
    let mut limits = Limits::new(KeyHasher::seeded(&mut Rng::from_seed(1)));
    if is_small {
        limits.hash.entries = 2;
        limits.set.entries = 2;
        limits.zset.entries = 2;
        limits.set_intset_entries = 2;
        limits.list_node = 2;
    }
    limits
}

/// A server on which no single value is large.
pub fn server(is_small: bool) -> Local {
    let mut settings = Settings::default();
    settings.proto_max_bulk_len = 1 << 20;
    settings.databases = 1;
    settings.save.clear();
    if is_small {
        settings.hash_max_listpack_entries = 2;
        settings.set_max_listpack_entries = 2;
        settings.zset_max_listpack_entries = 2;
        settings.set_max_intset_entries = 2;
        settings.list_max_listpack_size = 2;
        settings.stream_node_max_entries = 2;
    }
    Local::with_settings(settings)
}

pub fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// The DUMP payloads of the examples, in both kinds of encodings.
pub fn payloads() -> Vec<Vec<u8>> {
    let mut payloads = Vec::new();
    for mut local in [false, true].map(server) {
        for example in EXAMPLES.map(words) {
            assert_eq!(local.run(&example).error(), None);
            let key = example.iter().find(|word| word.starts_with('@')).expect("a key");
            payloads.push(local.run(&["DUMP", key]).text().expect("a payload").to_vec());
        }
    }
    payloads
}

fn check_invariants(value: &Loaded) {
    match value {
        Loaded::String(_) | Loaded::Json(_) => {}
        Loaded::List(list) => list.check(),
        Loaded::Set(set) => set.check(),
        Loaded::Zset(zset) => zset.check(),
        Loaded::Hash(hash) => hash.check(),
        Loaded::Stream(stream) => stream.check(),
        Loaded::Bloom(filter) => filter.check(),
    }
}

fn write(value: Loaded) -> Vec<u8> {
    dump::write(Object::of(value.into_entry(b"k", None, 0).view()), false)
}

/// Checks a value's invariants, and that it is written and read again unchanged. Returns its
/// payload.
pub fn check(value: Loaded, limits: &Limits) -> Vec<u8> {
    check_invariants(&value);
    let payload = write(value);
    let again = dump::read(&payload, limits).expect("a value's own payload");
    check_invariants(&again);
    // A hash table may list its elements in another order, so compare the sorted bytes.
    let sorted = |payload: &[u8]| {
        let mut bytes = payload[..payload.len() - size_of::<u64>()].to_vec();
        bytes.sort_unstable();
        bytes
    };
    assert_eq!(sorted(&write(again)), sorted(&payload));
    payload
}

/// Checks the value of a key, if it has one, and deletes the key.
pub fn check_and_delete(local: &mut Local, key: &[u8], limits: &Limits) {
    if let Some(payload) = local.run(&[b"DUMP", key]).text() {
        check(dump::read(payload, limits).expect("a key's own payload"), limits);
        local.run(&[b"DEL", key]);
    }
}

/// Restores a valid payload, and runs commands on it.
pub fn use_in_commands(local: &mut Local, payload: &[u8], limits: &Limits) {
    assert_eq!(local.run(&[&b"RESTORE"[..], b"k", b"0", payload]).error(), None);
    for line in USES {
        local.run(&words(line));
    }
    check_and_delete(local, b"k", limits);
}
