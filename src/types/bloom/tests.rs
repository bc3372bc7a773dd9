use proptest::prelude::*;

use super::*;
use crate::base::{KeyHasher, Rng};
use crate::keyspace::Entry;
use crate::persist::rdb::{Loaded, Object, dump};
use crate::types::Limits;

fn item(number: u64) -> Item {
    Item::new(&number.to_le_bytes())
}

fn add(filter: &mut Bloom, number: u64) -> Result<bool, BloomError> {
    filter.add(item(number), |_, _| Ok(()))
}

fn filter(error_rate: f64, capacity: u64, expansion: u32) -> Result<Bloom, BloomError> {
    Header::new(Parameters { error_rate, capacity, expansion, is_scaling: true }).map(Bloom::zeroed)
}

fn limits() -> Limits {
    Limits::new(KeyHasher::seeded(&mut Rng::from_seed(1)))
}

fn payload(filter: Bloom) -> Vec<u8> {
    dump::write(Object::of(Entry::collection(b"", filter, None, 0).view()), false)
}

proptest! {
    #[test]
    fn copy_by_chunks_or_by_payload_has_every_item(
        (capacity, expansion, count) in (1..50_u64, 1..4_u32, 0..200_u64),
        len_max in 1..99_usize,
    ) {
        let mut original = filter(0.01, capacity, expansion).unwrap();
        (0..count).for_each(|number| _ = add(&mut original, number).unwrap());
        original.defragment(0, &mut Defrag::moving_everything(1));
        original.check();
        let mut copy = None;
        original.each_chunk(len_max, |cursor, chunk| match &mut copy {
            None => copy = Some(Bloom::zeroed(Header::from_chunk(chunk).unwrap())),
            Some(copy) => copy.load_chunk(cursor, chunk).unwrap(),
        });
        let bytes = payload(original);
        prop_assert_eq!(&payload(copy.unwrap()), &bytes);
        let Ok(Loaded::Bloom(read)) = dump::read(&bytes, &limits()) else { panic!("a filter") };
        prop_assert!((0..count).all(|number| read.contains(item(number))));
    }

    #[test]
    fn damaged_header_or_payload_is_refused_or_gives_a_working_filter(
        at: prop::sample::Index,
        byte: u8,
    ) {
        let original = filter(0.1, 2, 2).unwrap();
        let mut chunk = original.header().to_chunk();
        let mut bytes = payload(original);
        *at.get_mut(&mut chunk) = byte;
        *at.get_mut(&mut bytes) = byte;
        let mut filters = Vec::from_iter(Header::from_chunk(&chunk).map(Bloom::zeroed));
        if let Ok(Loaded::Bloom(filter)) = dump::read_unchecked(&bytes, &limits()) {
            filters.push(filter);
        }
        for mut filter in filters {
            let allow = |total, _| if total < 1 << 20 { Ok(()) } else { Err(BloomError::TooLarge) };
            for number in 0..9 {
                let is_added = filter.add(item(number), allow).is_ok();
                prop_assert_eq!(is_added, filter.contains(item(number)));
            }
            filter.check();
        }
    }
}

#[test]
fn growth_ends_when_the_error_rate_or_the_size_is_out_of_range() {
    assert_eq!(filter(1e-9, Parameters::CAPACITY_MAX, 2).err(), Some(BloomError::TooLarge));
    let mut filter = filter(1e-320, 1, 1).unwrap();
    let refused = (0..99).find(|number| add(&mut filter, *number).is_err()).expect("an item");
    assert!(refused > 2 && !filter.contains(item(refused)));
    filter.check();
}
