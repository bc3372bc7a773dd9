//! A Bloom filter's payload and chunks. The input is applied to those of a valid filter with XOR,
//! because random bytes rarely pass the first checks.

#![no_main]

use redpoll::base::{KeyHasher, Rng};
use redpoll::keyspace::Entry;
use redpoll::persist::rdb::{Loaded, Object, dump};
use redpoll::types::Limits;
use redpoll::types::bloom::{Bloom, BloomError, Header, Item, Parameters};

const BYTES_MAX: usize = 1 << 16;

fn add_items(filter: &mut Bloom, count: u8) {
    let allow = |total, _| if total < BYTES_MAX { Ok(()) } else { Err(BloomError::TooLarge) };
    for item in (0..count).map(|number| Item::new(&[number])) {
        assert_eq!(filter.add(item, allow).is_ok(), filter.contains(item));
    }
}

fn payload(filter: Bloom) -> Vec<u8> {
    dump::write(Object::of(Entry::collection(b"", filter, None, 0).view()), false)
}

fn read(payload: &[u8]) -> Option<Bloom> {
    let limits = Limits::new(KeyHasher::seeded(&mut Rng::from_seed(1)));
    match dump::read_unchecked(payload, &limits) {
        Ok(Loaded::Bloom(filter)) => Some(filter),
        _ => None,
    }
}

fn damaged(mut original: Vec<u8>, mask: &[u8]) -> Vec<u8> {
    original.iter_mut().zip(mask).for_each(|(byte, mask)| *byte ^= mask);
    original
}

fn check(mut filter: Bloom) {
    filter.check();
    add_items(&mut filter, 20);
    filter.check();
    let written = payload(filter);
    assert_eq!(payload(read(&written).expect("a filter's own payload")), written);
}

libfuzzer_sys::fuzz_target!(|input: (u8, u64, &[u8])| {
    let (items, cursor, mask) = input;
    let parameters = Parameters { error_rate: 0.1, capacity: 2, expansion: 2, is_scaling: true };
    let mut original = Bloom::zeroed(Header::new(parameters).expect("valid parameters"));
    add_items(&mut original, items % 8);
    for chunk in [&damaged(original.header().to_chunk(), mask), mask] {
        let header = Header::from_chunk(chunk).ok().filter(|it| it.bytes() < BYTES_MAX);
        if let Some(mut filter) = header.map(Bloom::zeroed) {
            _ = filter.load_chunk(cursor, &mask[..mask.len() % 17]);
            _ = filter.chunk_after(cursor, 9);
            check(filter);
        }
    }
    read(&damaged(payload(original), mask)).into_iter().for_each(check);
});
