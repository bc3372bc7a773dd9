//! Fingerprints of values: equal for equal values, whichever server encoded them.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::base::Millis;
use crate::persist::rdb::Loaded;
use crate::types::{Hash, Stream, StreamId, ValueRef};

/// A digest of a key's value, with the times at which the key and its hash fields expire.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Fingerprint {
    /// Covers everything but the expiring fields. Zero only for [`Fingerprint::ABSENT`].
    digest: u64,
    /// [`Millis::MAX`] if the key does not expire.
    expiry: Millis,
    /// A hash's expiring fields. Boxed because few keys have any, and every key has a fingerprint.
    fields: Option<Box<ExpiringFields>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct ExpiringFields {
    /// The expiry time and the digest of each, in ascending order.
    sorted: Vec<(Millis, u64)>,
    /// Whether the hash has no other fields, and so disappears with the last of these.
    are_all: bool,
}

impl Fingerprint {
    /// The fingerprint of a key that does not exist.
    pub(super) const ABSENT: Fingerprint =
        Fingerprint { digest: 0, expiry: Millis::MAX, fields: None };

    pub(super) fn of(value: &Loaded, expiry: Option<Millis>) -> Fingerprint {
        let mut fields = None;
        let digest = match value {
            Loaded::String(text) => string_digest(text),
            Loaded::List(list) => list.iter().fold(2, mix_value),
            Loaded::Set(set) => unordered(3, set.iter().map(|member| mix_value(0, member))),
            Loaded::Zset(zset) => {
                // Adding zero turns -0 into 0, as a listpack does.
                let each =
                    zset.iter().map(|(name, score)| mix_value((score + 0.0).to_bits(), name));
                unordered(4, each)
            }
            Loaded::Hash(hash) => hash_digest(hash, &mut fields),
            Loaded::Stream(stream) => stream_digest(stream),
            Loaded::Json(json) => mix(8, json.text()),
            Loaded::Bloom(filter) => {
                let header = mix(9, &filter.header().to_chunk());
                filter.layers().fold(header, |digest, (_, bits)| mix(digest, bits))
            }
        };
        Fingerprint { digest: digest.max(1), expiry: expiry.unwrap_or(Millis::MAX), fields }
    }

    /// The fingerprint of a DUMP payload that cannot be decoded.
    pub(super) fn of_payload(payload: &[u8], expiry: Option<Millis>) -> Fingerprint {
        let digest = mix(7, payload).max(1);
        Fingerprint { digest, expiry: expiry.unwrap_or(Millis::MAX), fields: None }
    }

    pub(super) fn is_absent(&self) -> bool {
        self.digest == 0
    }

    pub(super) fn expiry(&self) -> Option<Millis> {
        Some(self.expiry).filter(|at| *at != Millis::MAX)
    }

    /// Whether this value turns into `later` by `now` through expiry alone, without a write. Times
    /// may be wrong by up to `slack`.
    pub(super) fn ages_into(&self, later: &Fingerprint, now: Millis, slack: Millis) -> bool {
        let is_due = |at: Millis| at <= now + slack;
        if later.is_absent() {
            let is_emptied = self.fields.as_ref().is_some_and(|fields| {
                fields.are_all && fields.sorted.last().is_some_and(|(at, _)| is_due(*at))
            });
            return self.is_absent() || is_due(self.expiry) || is_emptied;
        }
        let (before, after) = (self.expiring_fields(), later.expiring_fields());
        self.digest == later.digest
            && self.expiry.0.abs_diff(later.expiry.0) <= slack.0
            && after.iter().all(|field| before.binary_search(field).is_ok())
            && before.iter().all(|field| is_due(field.0) || after.binary_search(field).is_ok())
    }

    fn expiring_fields(&self) -> &[(Millis, u64)] {
        self.fields.as_ref().map_or(&[], |fields| &fields.sorted)
    }
}

fn mix(digest: u64, bytes: &[u8]) -> u64 {
    xxh3_64_with_seed(bytes, digest)
}

fn mix_value(digest: u64, value: ValueRef<'_>) -> u64 {
    mix(digest, value.text(&mut itoa::Buffer::new()))
}

fn mix_numbers(digest: u64, numbers: &[u64]) -> u64 {
    numbers.iter().fold(digest, |digest, number| mix(digest, &number.to_le_bytes()))
}

fn unordered(kind: u64, digests: impl Iterator<Item = u64>) -> u64 {
    mix_numbers(kind, &[digests.fold(0, u64::wrapping_add)])
}

/// Digests a string. Omits a HyperLogLog's cached count, which even a read by PFCOUNT changes.
fn string_digest(text: &[u8]) -> u64 {
    match text {
        [b'H', b'Y', b'L', b'L', 0 | 1, 0, 0, 0, rest @ ..] if rest.len() > 8 => {
            mix(mix(1, &text[..8]), &rest[8..])
        }
        _ => mix(1, text),
    }
}

fn hash_digest(hash: &Hash, fields: &mut Option<Box<ExpiringFields>>) -> u64 {
    let mut sum = 0_u64;
    let mut are_all = true;
    let mut sorted = Vec::new();
    let has_expiring = hash.expiring().next().is_some();
    for (field, value) in hash.iter() {
        let digest = mix_value(mix_value(0, field), value);
        let mut buffer = itoa::Buffer::new();
        match has_expiring.then(|| hash.expiry(field.text(&mut buffer))).flatten().flatten() {
            Some(at) => sorted.push((at, digest)),
            None => (sum, are_all) = (sum.wrapping_add(digest), false),
        }
    }
    sorted.sort_unstable();
    *fields = (!sorted.is_empty()).then(|| Box::new(ExpiringFields { sorted, are_all }));
    mix_numbers(5, &[sum])
}

/// Digests a stream. Omits the consumers' last-seen times, which change with every poll, and the
/// idempotency state, which depends on time and on each server's settings.
fn stream_digest(stream: &Stream) -> u64 {
    let last = stream.ids().last;
    let mut digest = mix_numbers(6, &[last.ms, last.seq, stream.ids().entries_added]);
    for entry in stream.range(StreamId::MIN, StreamId::MAX) {
        digest = mix_numbers(digest, &[entry.id.ms, entry.id.seq]);
        for (field, value) in entry.fields {
            digest = mix_value(mix_value(digest, field), value);
        }
    }
    for (name, group) in stream.groups() {
        let delivered = group.last_delivered;
        digest = mix_numbers(mix(digest, name), &[delivered.ms, delivered.seq]);
        digest = group.consumers().fold(digest, |digest, consumer| mix(digest, consumer.name()));
        for pending in group.pending_in(StreamId::MIN..=StreamId::MAX) {
            let id = pending.id;
            let delivery = pending.delivery;
            let numbers = [id.ms, id.seq, delivery.at.0, delivery.count];
            digest = mix_numbers(mix(digest, pending.consumer.unwrap_or_default()), &numbers);
        }
    }
    digest
}
