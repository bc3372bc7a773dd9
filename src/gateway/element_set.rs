//! A set of the encoded elements of replies that are being merged.
//!
//! The grant of a merged reply covers three copies of its parts: the parts, the output, and this
//! set. A table of slices would take up to 39 bytes for an element of about 13, so this one stores
//! offsets, and takes at most 14.

use std::hash::BuildHasher;

use hashbrown::hash_table::Entry;
use hashbrown::{DefaultHashBuilder, HashTable};

use crate::resp::scanner;

/// An offset into the frames, as if they followed each other. Five bytes reach a terabyte.
type Offset = [u8; 5];

/// The frames that the elements are parts of, each with the offset of its start.
struct Frames<'f>(Vec<(u64, &'f [u8])>);

impl<'f> Frames<'f> {
    /// The offset of a part of the frame with this index.
    fn offset_of(&self, index: usize, element: &[u8]) -> Offset {
        let (start, frame) = self.0[index];
        let within = frame.element_offset(&element[0]).expect("the element is in that frame");
        let [a, b, c, d, e, ..] = (start + within as u64).to_le_bytes();
        [a, b, c, d, e]
    }

    /// The rest of a frame, from an offset on.
    fn rest_at(&self, &[a, b, c, d, e]: &Offset) -> &'f [u8] {
        let offset = u64::from_le_bytes([a, b, c, d, e, 0, 0, 0]);
        let (start, frame) = self.0[self.0.partition_point(|it| it.0 <= offset) - 1];
        &frame[(offset - start) as usize..]
    }
}

pub(super) struct ElementSet<'f> {
    frames: Frames<'f>,
    table: HashTable<Offset>,
    hasher: DefaultHashBuilder,
}

impl<'f> ElementSet<'f> {
    /// An empty set with room for `capacity` elements of these frames.
    pub fn new(frames: &[&'f [u8]], capacity: usize) -> ElementSet<'f> {
        let mut end = 0;
        let place = |&frame: &&'f [u8]| {
            end += frame.len() as u64;
            (end - frame.len() as u64, frame)
        };
        ElementSet {
            frames: Frames(frames.iter().map(place).collect()),
            table: HashTable::with_capacity(capacity),
            hasher: DefaultHashBuilder::default(),
        }
    }

    pub fn count(&self) -> usize {
        self.table.len()
    }

    /// Adds an element of the frame with this index. Returns false if the set has an equal one.
    pub fn insert(&mut self, index: usize, element: &'f [u8]) -> bool {
        let ElementSet { frames, table, hasher } = self;
        let is_equal = |at: &Offset| frames.rest_at(at).starts_with(element);
        let hash_at = |at: &Offset| {
            hasher.hash_one(scanner::frames(frames.rest_at(at)).next().unwrap_or_default())
        };
        let Entry::Vacant(entry) = table.entry(hasher.hash_one(element), is_equal, hash_at) else {
            return false;
        };
        entry.insert(frames.offset_of(index, element));
        true
    }

    /// An encoded element announces its length, so no other one begins with it.
    pub fn contains(&self, element: &[u8]) -> bool {
        let is_equal = |at: &Offset| self.frames.rest_at(at).starts_with(element);
        self.table.find(self.hasher.hash_one(element), is_equal).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::encode_command;

    #[test]
    fn set_of_short_elements_is_no_larger_than_their_frames() {
        // This number leaves the table as empty as it can be.
        let members: Vec<_> = (0..7169).map(|number| format!("m{number:07}")).collect();
        let members: Vec<_> = members.iter().map(String::as_str).collect();
        let frames = [&members[..5000], &members[4990..]].map(encode_command);
        let frames = frames.each_ref().map(Vec::as_slice);
        let mut set = ElementSet::new(&frames, 0);
        let added = [0, 1].map(|index| {
            scanner::elements(frames[index]).filter(|element| set.insert(index, element)).count()
        });
        assert_eq!((added, set.count()), ([5000, 2169], 7169));
        assert!(set.contains(b"$8\r\nm0007168\r\n") && !set.contains(b"$8\r\nm0007169\r\n"));
        assert!(set.table.allocation_size() <= frames.concat().len());
    }
}
