//! A key-by-key description of a server's dataset, for comparisons.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::{Client, Value, encode};

/// A description of each key's value, indexed by `db/key`.
pub type Contents = BTreeMap<String, String>;

/// Consumer group fields that Redis 7.0 does not replicate.
const UNREPLICATED_FIELDS: [&str; 2] = ["entries-read", "lag"];

/// [`contents_without`] the fields that Redis does not replicate.
///
/// # Panics
/// If the server does not answer, or refuses DEBUG.
#[must_use]
#[track_caller]
pub fn contents(databases: Range<u8>, client: &mut Client) -> Contents {
    contents_without(&UNREPLICATED_FIELDS, databases, client)
}

/// Describes each key by its DEBUG DIGEST-VALUE, its expiry time and its XINFO STREAM FULL reply.
/// Timestamps and the fields named in `open` are left out of that reply.
///
/// # Panics
/// As [`contents`].
#[must_use]
#[track_caller]
pub fn contents_without(open: &[&str], databases: Range<u8>, client: &mut Client) -> Contents {
    let mut found = Contents::new();
    for db in databases.map(|db| db.to_string()) {
        let select = vec![&b"SELECT"[..], db.as_bytes()];
        let keys = call_pipelined(client, &[select, vec![b"KEYS", b"*"]]).remove(1).items();
        let keys = keys.iter().filter_map(|key| match key {
            Value::Bulk(key) => Some(key.as_slice()),
            _ => None,
        });
        let keys: Vec<&[u8]> = keys.collect();
        // Most of these commands return an error for most types.
        let questions = keys.iter().flat_map(|&key| {
            [
                vec![&b"DEBUG"[..], b"DIGEST-VALUE", key],
                vec![&b"PEXPIRETIME"[..], key],
                vec![&b"XINFO"[..], b"STREAM", key, b"FULL"],
                vec![&b"GETRANGE"[..], key, b"0", b"3"],
                vec![&b"HKEYS"[..], key],
                vec![&b"ZCOUNT"[..], key, b"0", b"0"],
            ]
        });
        let answers = call_pipelined(client, &questions.collect::<Vec<_>>());
        for (key, answers) in keys.iter().zip(answers.chunks(6)) {
            let [digest, until, stream, head, fields, zeros] = answers else {
                unreachable!("as asked")
            };
            let stream = without(open, &stream.without_times());
            let value = match head {
                Value::Bulk(head) if head == b"HYLL" => registers(client, key),
                _ if matches!(zeros, Value::Int(1..)) => scored_members(client, key),
                _ => digest.items()[0].text(),
            };
            let lifetimes = lifetimes(client, key, fields);
            let shown = format!("{value} until {until}, {stream}{lifetimes}");
            found.insert(format!("{db}/{}", key.escape_ascii()), shown);
        }
    }
    found
}

/// A HyperLogLog without its cached cardinality, which PFCOUNT changes on a Redis replica.
fn registers(client: &mut Client, key: &[u8]) -> String {
    let Value::Bulk(mut bytes) = client.call(&[b"GET".as_slice(), key]) else {
        return String::new();
    };
    bytes.iter_mut().take(16).skip(8).for_each(|byte| *byte = 0);
    bytes.escape_ascii().to_string()
}

/// The members of a sorted set, with their scores as numbers. A digest distinguishes -0 from 0, but
/// a listpack does not, so Redis too may lose that sign whenever it loads the set.
fn scored_members(client: &mut Client, key: &[u8]) -> String {
    let reply = client.call(&[b"ZRANGE".as_slice(), key, b"0", b"-1", b"WITHSCORES"]);
    let Value::Array(items) = reply else { return reply.to_string() };
    let describe = |pair: &[Value]| {
        let score: f64 = pair[1].text().parse().expect("a score");
        format!("{}={:?} ", pair[0], score + 0.0)
    };
    items.chunks(2).map(describe).collect()
}

/// The expiry times of hash fields, which digests do not cover.
fn lifetimes(client: &mut Client, key: &[u8], fields: &Value) -> String {
    let Value::Array(fields) = fields else { return String::new() };
    let fields = fields.iter().filter_map(|field| match field {
        Value::Bulk(field) => Some(field.as_slice()),
        _ => None,
    });
    let fields: Vec<&[u8]> = fields.collect();
    let count = fields.len().to_string();
    let question = [&[b"HPEXPIRETIME", key, b"FIELDS", count.as_bytes()], &fields[..]].concat();
    let Value::Array(times) = client.call(&question) else { return String::new() };
    let each = times.iter().zip(&fields).filter(|(time, _)| **time != Value::Int(-1));
    let mut each: Vec<String> =
        each.map(|(time, field)| format!("; {} until {time}", field.escape_ascii())).collect();
    each.sort();
    each.concat()
}

/// A reply in which the values of the named fields are replaced by null.
fn without(names: &[&str], value: &Value) -> Value {
    let is_named = |value: &Value| match value {
        Value::Bulk(name) => names.iter().any(|known| known.as_bytes() == name),
        _ => false,
    };
    let Value::Array(items) = value else { return value.clone() };
    let each = |(at, item): (usize, &Value)| {
        if at % 2 == 1 && is_named(&items[at - 1]) { Value::Null } else { without(names, item) }
    };
    Value::Array(items.iter().enumerate().map(each).collect())
}

/// Sends the commands as one pipeline and returns their replies.
///
/// # Panics
/// If the server does not answer all.
#[track_caller]
pub fn call_pipelined(client: &mut Client, commands: &[Vec<&[u8]>]) -> Vec<Value> {
    let bytes: Vec<u8> = commands.iter().flat_map(|command| encode(command)).collect();
    client.send(&bytes).expect("the request is sent");
    commands.iter().map(|_| client.read().expect("the server answers")).collect()
}

/// The first ten keys that differ.
#[must_use]
pub fn differences(one: &Contents, other: &Contents) -> Vec<String> {
    let names: BTreeSet<&String> = one.keys().chain(other.keys()).collect();
    let differing = names.into_iter().filter(|name| one.get(*name) != other.get(*name));
    differing
        .take(10)
        .map(|name| format!("{name}:\n    {:?}\n    {:?}", one.get(name), other.get(name)))
        .collect()
}
