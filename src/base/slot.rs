//! Hash slots: which of the 16384 parts of the keyspace a key belongs to, and sets of them.

use std::fmt;
use std::ops::Range;
use std::sync::{Arc, LazyLock};

/// A hash slot. Invariant: below [`Slot::COUNT`], so it indexes any slot table without a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slot(u16);

impl Slot {
    pub const COUNT: usize = 16384;
    /// The slot of the whole databases. Its owner is the home shard.
    pub const HOME: Slot = Slot(0);

    /// `None` unless `number` is below [`Slot::COUNT`].
    #[must_use]
    pub const fn new(number: u16) -> Option<Slot> {
        if (number as usize) < Slot::COUNT { Some(Slot(number)) } else { None }
    }

    /// The slot of a key: CRC16/XMODEM of its hash tag (the text between the first `{` and the
    /// next `}`, unless that is empty) or of the whole key. O(length), about 10 ns for 16 bytes.
    #[inline]
    #[must_use]
    pub fn of(key: &[u8]) -> Slot {
        Slot(crc16(hash_tag(key).unwrap_or(key)) % Slot::COUNT as u16)
    }

    /// Whether a key has a hash tag.
    #[must_use]
    pub fn has_hash_tag(key: &[u8]) -> bool {
        hash_tag(key).is_some()
    }

    /// The slot of every key that matches a glob pattern, if the pattern determines one: it has a
    /// hash tag before its first special character, or has no special character.
    #[must_use]
    pub fn of_pattern(pattern: &[u8]) -> Option<Slot> {
        match pattern.iter().position(|byte| b"*?[\\".contains(byte)) {
            Some(special) => hash_tag(&pattern[..special]).map(|_| Slot::of(pattern)),
            None => Some(Slot::of(pattern)),
        }
    }

    #[must_use]
    pub const fn number(self) -> u16 {
        self.0
    }

    #[must_use]
    pub const fn index(self) -> usize {
        self.0 as usize
    }

    /// Every slot in ascending order.
    pub fn all() -> impl DoubleEndedIterator<Item = Slot> + ExactSizeIterator {
        (0..Slot::COUNT as u16).map(Slot)
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The part of a key that decides its slot, if it has one.
#[inline]
fn hash_tag(key: &[u8]) -> Option<&[u8]> {
    if !has_brace(key) {
        return None;
    }
    let open = key.iter().position(|&byte| byte == b'{')?;
    let rest = &key[open + 1..];
    let close = rest.iter().position(|&byte| byte == b'}')?;
    (close > 0).then(|| &rest[..close])
}

/// Whether a key contains `{`. Most keys do not, so this checks eight bytes at a time.
#[inline]
fn has_brace(key: &[u8]) -> bool {
    const LOWEST: u64 = u64::from_le_bytes([1; 8]);
    const HIGHEST: u64 = LOWEST << 7;
    const BRACES: u64 = LOWEST * b'{' as u64;
    let (chunks, rest) = key.as_chunks::<8>();
    let found = chunks.iter().fold(0, |found, chunk| {
        // After the XOR a brace is a zero byte, and subtracting 1 from it sets its highest bit.
        let other = u64::from_le_bytes(*chunk) ^ BRACES;
        found | (other.wrapping_sub(LOWEST) & !other & HIGHEST)
    });
    found != 0 || rest.contains(&b'{')
}

/// Tables for eight bytes at a time: `TABLES[k][b]` is the CRC of byte `b` followed by `k` zero
/// bytes.
const TABLES: [[u16; 256]; 8] = build_tables();

const fn build_tables() -> [[u16; 256]; 8] {
    let mut tables = [[0u16; 256]; 8];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = (byte as u16) << 8;
        let mut bit = 0;
        while bit < 8 {
            crc = if crc & 0x8000 != 0 { (crc << 1) ^ 0x1021 } else { crc << 1 };
            bit += 1;
        }
        tables[0][byte] = crc;
        byte += 1;
    }
    let mut zeros = 1;
    while zeros < 8 {
        let mut byte = 0;
        while byte < 256 {
            let before = tables[zeros - 1][byte];
            tables[zeros][byte] = (before << 8) ^ tables[0][(before >> 8) as usize];
            byte += 1;
        }
        zeros += 1;
    }
    tables
}

/// CRC16/XMODEM by slicing eight bytes at a time: a 16-byte key takes 11 ns instead of the 48 ns of
/// a bytewise loop. For comparison, a whole GET of a cached key takes 30 ns.
#[inline]
fn crc16(bytes: &[u8]) -> u16 {
    let mut crc = 0u16;
    let (chunks, rest) = bytes.as_chunks::<8>();
    for chunk in chunks {
        let [high, low] = crc.to_be_bytes();
        crc = TABLES[7][usize::from(chunk[0] ^ high)]
            ^ TABLES[6][usize::from(chunk[1] ^ low)]
            ^ TABLES[5][usize::from(chunk[2])]
            ^ TABLES[4][usize::from(chunk[3])]
            ^ TABLES[3][usize::from(chunk[4])]
            ^ TABLES[2][usize::from(chunk[5])]
            ^ TABLES[1][usize::from(chunk[6])]
            ^ TABLES[0][usize::from(chunk[7])];
    }
    for &byte in rest {
        crc = (crc << 8) ^ TABLES[0][usize::from((crc >> 8) as u8 ^ byte)];
    }
    crc
}

/// A set of slots, in the cluster bus' bitmap format: slot n is bit n & 7 of byte n >> 3.
///
/// Clones share their bytes (copy-on-write), because most nodes own no slots and every message
/// carries a copy of its sender's slots.
#[derive(Clone, PartialEq, Eq)]
pub struct SlotSet(Arc<[u8; SlotSet::BYTES]>);

static EMPTY: LazyLock<SlotSet> = LazyLock::new(|| SlotSet::from_bytes(&[0; SlotSet::BYTES]));

impl SlotSet {
    pub const BYTES: usize = Slot::COUNT / 8;

    #[must_use]
    pub fn empty() -> SlotSet {
        EMPTY.clone()
    }

    #[must_use]
    pub fn from_bytes(bytes: &[u8; SlotSet::BYTES]) -> SlotSet {
        SlotSet(Arc::new(*bytes))
    }

    /// The slots of ranges, each of which is given by its first and its last slot.
    #[must_use]
    pub fn from_ranges(ranges: impl IntoIterator<Item = (Slot, Slot)>) -> SlotSet {
        let mut bytes = [0; SlotSet::BYTES];
        for (first, last) in ranges.into_iter().filter(|(first, last)| first <= last) {
            let from_first = u8::MAX << (first.index() & 7);
            let to_last = u8::MAX >> (7 - (last.index() & 7));
            match &mut bytes[first.index() >> 3..=last.index() >> 3] {
                [head, middle @ .., tail] => {
                    *head |= from_first;
                    middle.fill(u8::MAX);
                    *tail |= to_last;
                }
                only => only[0] |= from_first & to_last,
            }
        }
        SlotSet::from_bytes(&bytes)
    }

    #[must_use]
    pub fn as_bytes(&self) -> &[u8; SlotSet::BYTES] {
        &self.0
    }

    #[must_use]
    pub fn contains(&self, slot: Slot) -> bool {
        self.0[slot.index() >> 3] & (1 << (slot.index() & 7)) != 0
    }

    pub fn insert(&mut self, slot: Slot) {
        Arc::make_mut(&mut self.0)[slot.index() >> 3] |= 1 << (slot.index() & 7);
    }

    pub fn remove(&mut self, slot: Slot) {
        if self.contains(slot) {
            Arc::make_mut(&mut self.0)[slot.index() >> 3] &= !(1 << (slot.index() & 7));
        }
    }

    pub fn clear(&mut self) {
        *self = SlotSet::empty();
    }

    /// The slots that are not in `other`.
    #[must_use]
    pub fn without(&self, other: &SlotSet) -> SlotSet {
        if self.is_empty() || self == other {
            return SlotSet::empty();
        }
        if other.is_empty() {
            return self.clone();
        }
        SlotSet::from_bytes(&std::array::from_fn(|at| self.0[at] & !other.0[at]))
    }

    /// The slots that are in either set.
    #[must_use]
    pub fn union(&self, other: &SlotSet) -> SlotSet {
        match (self.is_empty(), other.is_empty()) {
            (true, _) => other.clone(),
            (_, true) => self.clone(),
            _ => SlotSet::from_bytes(&std::array::from_fn(|at| self.0[at] | other.0[at])),
        }
    }

    /// The slots that are in both sets.
    #[must_use]
    pub fn intersection(&self, other: &SlotSet) -> SlotSet {
        if self.is_empty() || other.is_empty() {
            return SlotSet::empty();
        }
        SlotSet::from_bytes(&std::array::from_fn(|at| self.0[at] & other.0[at]))
    }

    /// The number of slots. Scans all 2048 bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.iter().map(|byte| byte.count_ones() as usize).sum()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == *EMPTY
    }

    /// The members in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = Slot> + '_ {
        self.ranges().flatten().map(|index| Slot(index as u16))
    }

    /// The indexes of the members, as maximal ranges in ascending order.
    pub fn ranges(&self) -> impl Iterator<Item = Range<usize>> + '_ {
        let mut end = 0;
        std::iter::from_fn(move || {
            let start = self.find(end, true)?;
            end = self.find(start, false).unwrap_or(Slot::COUNT);
            Some(start..end)
        })
    }

    /// The first index from `start` on whose slot is a member, or is none. Scans by words.
    fn find(&self, start: usize, is_member: bool) -> Option<usize> {
        let mut wanted = u64::MAX << (start % 64);
        for (at, word) in self.0.as_chunks::<8>().0.iter().enumerate().skip(start / 64) {
            let word = u64::from_le_bytes(*word);
            let found = wanted & if is_member { word } else { !word };
            if found != 0 {
                return Some(at * 64 + found.trailing_zeros() as usize);
            }
            wanted = u64::MAX;
        }
        None
    }
}

impl From<Slot> for SlotSet {
    fn from(slot: Slot) -> SlotSet {
        SlotSet::from_ranges([(slot, slot)])
    }
}

impl Default for SlotSet {
    fn default() -> SlotSet {
        SlotSet::empty()
    }
}

/// The ranges, as in `0-5460,5463-5463`. An empty set has no text.
impl fmt::Display for SlotSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for range in self.ranges() {
            write!(f, "{separator}{}-{}", range.start, range.end - 1)?;
            separator = ",";
        }
        Ok(())
    }
}

impl fmt::Debug for SlotSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SlotSet({} slots)", self.len())
    }
}

impl FromIterator<Slot> for SlotSet {
    fn from_iter<I: IntoIterator<Item = Slot>>(slots: I) -> SlotSet {
        let mut bytes = [0; SlotSet::BYTES];
        slots.into_iter().for_each(|slot| bytes[slot.index() >> 3] |= 1 << (slot.index() & 7));
        SlotSet::from_bytes(&bytes)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn slots_are_those_that_a_running_cluster_reports() {
        let cases: &[(&[u8], u16)] = &[
            (b"123456789", 12739),
            (b"", 0),
            (b"a", 15495),
            (b"foo", 12182),
            (b"{user1000}.following", 3443),
            (b"{user1000}.followers", 3443),
            (b"foo{}{bar}", 8363),
            (b"foo{{bar}}zap", 4015),
            (b"foo{bar}{zap}", 5061),
            (b"{}", 15257),
            (b"foo{}", 5542),
            (b"{a", 10276),
            (b"a}", 5921),
            (b"{{bar", 16086),
            (b"{bar}", 5061),
            (b"\xff\x00\x01", 8002),
        ];
        for &(key, slot) in cases {
            assert_eq!(Slot::of(key).number(), slot, "{key:?}");
        }
    }

    #[test]
    fn pattern_has_a_slot_if_its_tag_precedes_all_special_characters() {
        for (pattern, key) in [("{a}*", "a"), ("x{a}?{b}", "a"), ("plain", "plain"), ("{}", "{}")] {
            assert_eq!(Slot::of_pattern(pattern.as_bytes()), Some(Slot::of(key.as_bytes())));
        }
        for pattern in ["*", "*{a}", "{a*}", "{a?}", "[{]a}", "{a\\}b}", "{}{a}*", "{a*", "\\{a}"] {
            assert_eq!(Slot::of_pattern(pattern.as_bytes()), None, "{pattern}");
        }
    }

    proptest! {
        #[test]
        fn the_sliced_crc_agrees_with_the_reference(
            key in prop::collection::vec(any::<u8>(), 0..100)
        ) {
            prop_assert_eq!(crc16(&key), crc16::State::<crc16::XMODEM>::calculate(&key));
        }

        #[test]
        fn braces_are_found_wherever_they_are(
            key in prop::collection::vec(prop_oneof![Just(b'{'), any::<u8>(), Just(b'z')], 0..40)
        ) {
            prop_assert_eq!(has_brace(&key), key.contains(&b'{'));
        }

        #[test]
        fn ranges_of_a_slot_set_are_maximal_and_have_its_members(
            bounds in prop::collection::vec((0..200u16, 0..200u16), 0..6),
            offset in prop_oneof![Just(0), Just(Slot::COUNT as u16 - 150)],
        ) {
            let slot = |number: u16| Slot((offset + number).min(Slot::COUNT as u16 - 1));
            let given: Vec<_> = bounds.iter().map(|it| (slot(it.0), slot(it.1))).collect();
            let set = SlotSet::from_ranges(given.clone());
            let is_member = |slot: &Slot| given.iter().any(|it| (it.0..=it.1).contains(slot));
            let members: Vec<_> = Slot::all().filter(is_member).map(Slot::index).collect();
            let runs = members.chunk_by(|one, next| one + 1 == *next);
            prop_assert!(set.ranges().eq(runs.map(|run| run[0]..run[0] + run.len())));
        }

        #[test]
        fn a_slot_set_agrees_with_a_sorted_set(
            history in prop::collection::vec((any::<bool>(), 0..Slot::COUNT as u16), 0..200)
        ) {
            let mut set = SlotSet::empty();
            let mut model = std::collections::BTreeSet::new();
            for (add, number) in history {
                let slot = Slot::new(number).expect("in range");
                if add {
                    set.insert(slot);
                    model.insert(slot);
                } else {
                    set.remove(slot);
                    model.remove(&slot);
                }
            }
            prop_assert_eq!(set.len(), model.len());
            prop_assert!(set.iter().eq(model.iter().copied()));
            prop_assert_eq!(SlotSet::from_bytes(set.as_bytes()), set);
        }
    }
}
