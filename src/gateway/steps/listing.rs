//! A KEYS, or a script's SCAN, as a series of SCAN steps.
//!
//! A node's page ends with its range of slots, so one page need not have examined COUNT keys. And
//! a KEYS on each shard would miss the keys of a slot that moves between them, which SCAN does not.

use crate::base::Slot;
use crate::base::number::parse_i64;
use crate::commands::gateway::scan::Cursor;
use crate::commands::scan::read_cursor;
use crate::resp::{Encoder, OwnedRequest, RawRequest, scanner};

/// The least COUNT of a script's SCAN. With the default of 10, a million keys would take 100,000
/// round trips.
const COUNT_MIN: usize = 1000;
/// The bounds of one page's COUNT. A page locks all slots of its node.
const PAGE_MIN: usize = 100;
const PAGE_MAX: usize = 10_000;

pub(super) struct Listing {
    /// The name of SCAN, and the options.
    options: OwnedRequest,
    cursor: Vec<u8>,
    /// The number of keys that it has yet to examine. `None` for KEYS.
    left: Option<usize>,
    /// The only slot in which the pattern of KEYS can match.
    slot: Option<Slot>,
    /// The encoded keys so far, and their number.
    keys: Vec<u8>,
    count: usize,
}

impl Listing {
    /// An invalid option stays invalid.
    pub fn of_scan(scan: RawRequest<'_>) -> Listing {
        let mut options = OwnedRequest::from_args([scan.arg(0)]);
        scan.args().skip(2).for_each(|arg| options.push(arg));
        let is_count = |&at: &usize| scan.arg(at - 1).eq_ignore_ascii_case(b"COUNT");
        let count = (3..scan.len()).step_by(2).rfind(is_count);
        let count = count.and_then(|at| usize::try_from(parse_i64(scan.arg(at))?).ok());
        Listing {
            options,
            cursor: scan.arg(1).to_vec(),
            left: Some(count.unwrap_or(0).max(COUNT_MIN)),
            slot: None,
            keys: Vec::new(),
            count: 0,
        }
    }

    /// `scan` is the name of SCAN.
    pub fn of_keys(scan: &[u8], pattern: &[u8]) -> Listing {
        let slot = Slot::of_pattern(pattern);
        Listing {
            options: OwnedRequest::from_args([scan, b"MATCH", pattern]),
            cursor: slot.map_or(0, Cursor::start_of).to_string().into_bytes(),
            left: None,
            slot,
            keys: Vec::new(),
            count: 0,
        }
    }

    fn page_count(&self) -> usize {
        let unlimited = if self.slot.is_some() { PAGE_MIN } else { PAGE_MAX };
        self.left.unwrap_or(unlimited).clamp(PAGE_MIN, PAGE_MAX)
    }

    /// The request for the next page. Its last COUNT overrides the script's.
    pub fn request(&self) -> OwnedRequest {
        let options = self.options.as_raw();
        let count = self.page_count().to_string();
        let start = [options.arg(0), &self.cursor].into_iter().chain(options.args().skip(1));
        OwnedRequest::from_args(start.chain([&b"COUNT"[..], count.as_bytes()]))
    }

    /// Takes a page. Returns the whole reply, once no further page is needed.
    pub fn add(&mut self, page: &[u8]) -> Option<Vec<u8>> {
        let mut fields = scanner::elements(page);
        self.cursor = scanner::text(fields.next().unwrap_or_default()).to_vec();
        let before = self.count;
        for key in fields.flat_map(scanner::elements) {
            self.keys.extend_from_slice(key);
            self.count += 1;
        }
        let number = read_cursor(&self.cursor).unwrap_or(0);
        let cursor = Cursor::from_number(number);
        // Only a page that ends within a slot is known to be full.
        let examined = if cursor.is_within_slot() { self.page_count() } else { 0 };
        self.left = self.left.map(|left| left.saturating_sub(examined.max(self.count - before)));
        let is_past_slot = self.slot.is_some_and(|slot| slot != cursor.slot);
        (number == 0 || self.left == Some(0) || is_past_slot).then(|| self.reply())
    }

    fn reply(&mut self) -> Vec<u8> {
        let mut all = Encoder::default();
        all.array(self.count);
        all.raw(&std::mem::take(&mut self.keys));
        let all = all.into_bytes();
        let mut out = Encoder::default();
        if self.left.is_some() {
            out.array(2);
            out.bulk(&self.cursor);
            out.raw(&all);
        } else {
            // A slot whose owner has changed is scanned again.
            let mut keys: Vec<_> = scanner::elements(&all).collect();
            keys.sort_unstable();
            keys.dedup();
            out.array(keys.len());
            keys.into_iter().for_each(|key| out.raw(key));
        }
        out.into_bytes()
    }

    pub fn heap_bytes(&self) -> usize {
        self.options.heap_bytes() + self.keys.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(request: &OwnedRequest) -> String {
        String::from_utf8_lossy(&request.as_raw().args().collect::<Vec<_>>().join(&b' ')).into()
    }

    fn scan(options: &str) -> Listing {
        Listing::of_scan(OwnedRequest::from_args(format!("SCAN 7{options}").split(' ')).as_raw())
    }

    fn page(cursor: u64, keys: std::ops::Range<usize>) -> Vec<u8> {
        let mut out = Encoder::default();
        out.array(2);
        out.bulk(cursor.to_string().as_bytes());
        out.array(keys.len());
        keys.for_each(|key| out.bulk(key.to_string().as_bytes()));
        out.into_bytes()
    }

    fn start_of(slot: u16) -> u64 {
        Cursor::start_of(Slot::new(slot).unwrap())
    }

    #[test]
    fn scan_asks_for_many_keys_and_keeps_its_other_options() {
        for (options, count) in [
            ("", 1000),
            (" MATCH count TYPE 5000", 1000),
            (" MATCH 5 count 999", 1000),
            (" COUNT 9 COUNT 1001", 1001),
            (" COUNT 10001", 10_000),
            (" COUNT 0", 1000),
        ] {
            assert_eq!(text(&scan(options).request()), format!("SCAN 7{options} COUNT {count}"));
        }
    }

    #[test]
    fn scan_continues_until_it_is_known_to_have_examined_its_count() {
        let mut listing = scan("");
        assert_eq!(listing.add(&page(start_of(5000), 0..600)), None);
        assert_eq!(text(&listing.request()), format!("SCAN {} COUNT 400", start_of(5000)));
        assert_eq!(listing.add(&page(start_of(9000), 600..999)), None);
        assert_eq!(
            listing.add(&page(start_of(9900), 999..1000)),
            Some(page(start_of(9900), 0..1000))
        );

        let mut listing = scan(" COUNT 10001");
        assert_eq!(listing.add(&page(start_of(1) + 1, 0..1)), None);
        assert_eq!(listing.add(&page(start_of(1) + 2, 1..1)), Some(page(start_of(1) + 2, 0..1)));
    }

    #[test]
    fn keys_lists_each_key_once_and_scans_only_the_slot_of_its_pattern() {
        let mut listing = Listing::of_keys(b"scan", b"*");
        assert_eq!(listing.add(&page(1, 0..2)), None);
        let reply = listing.add(&page(0, 1..3)).unwrap();
        assert_eq!(
            scanner::elements(&reply).map(scanner::text).collect::<Vec<_>>(),
            [b"0", b"1", b"2"]
        );

        let slot = Slot::of(b"a").number();
        let mut listing = Listing::of_keys(b"scan", b"{a}*");
        assert_eq!(
            text(&listing.request()),
            format!("scan {} MATCH {{a}}* COUNT 100", start_of(slot))
        );
        assert_eq!(listing.add(&page(start_of(slot) + 1, 0..1)), None);
        assert!(listing.add(&page(start_of(slot + 1), 1..2)).is_some());
    }
}
