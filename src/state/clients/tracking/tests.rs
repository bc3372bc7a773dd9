//! Test of the prefix lookup for broadcasting mode.

use std::collections::BTreeMap;

use proptest::collection::{btree_set, vec};
use proptest::prelude::*;

use super::prefixes_of;

proptest! {
    #[test]
    fn the_prefixes_of_a_key_are_found_among_all(
        all in btree_set(vec(b'a'..b'd', 0..5), 0..40),
        key in vec(b'a'..b'd', 0..6),
    ) {
        let table: BTreeMap<Box<[u8]>, ()> =
            all.iter().map(|prefix| (prefix.as_slice().into(), ())).collect();
        let found: Vec<&[u8]> = prefixes_of(&table, &key).map(|(prefix, ())| prefix).collect();
        let longest_first = all.iter().rev().filter(|prefix| key.starts_with(prefix));
        prop_assert_eq!(found, longest_first.map(Vec::as_slice).collect::<Vec<_>>());
    }
}
