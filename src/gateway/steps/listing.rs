//! A KEYS, or a script's SCAN, as a series of SCAN steps.
//!
//! A node's page ends with its range of slots, so one page need not have examined COUNT keys. And
//! a KEYS on each shard would miss the keys of a slot that moves between them, which SCAN does not.

use super::names::Names;
use crate::base::Slot;
use crate::base::number::parse_i64;
use crate::commands::gateway::cursor::{Cursor, Forms};
use crate::commands::scan::read_cursor;
use crate::resp::{Encoder, OwnedRequest, RawRequest, scanner};
use crate::spec::CmdResult;

/// The least COUNT of a script's SCAN. With the default of 10, a million keys would take 100,000
/// round trips.
const COUNT_MIN: usize = 1000;
/// The bounds of one page's COUNT. A page locks all slots of its node.
const PAGE_MIN: usize = 100;
const PAGE_MAX: usize = 10_000;

/// The request that a listing answers.
#[derive(Clone, Copy)]
enum Goal {
    /// A SCAN that has yet to examine so many keys.
    Scan {
        left: usize,
    },
    Keys,
    /// A KEYS whose pattern matches only in this slot. Its next page has this COUNT, which doubles,
    /// because the last page examines keys of later slots too.
    KeysOfSlot {
        slot: Slot,
        count: usize,
    },
}

pub(super) struct Listing {
    /// The name of SCAN, and the options.
    options: OwnedRequest,
    goal: Goal,
    cursor: Cursor,
    /// The forms of cursors that all nodes knew when the listing began.
    forms: Forms,
    names: Names,
}

impl Listing {
    /// An invalid option stays invalid.
    ///
    /// # Errors
    /// If the cursor is invalid.
    pub fn of_scan(scan: RawRequest<'_>, forms: Forms) -> CmdResult<Listing> {
        let mut options = OwnedRequest::from_args([scan.arg(0)]);
        scan.args().skip(2).for_each(|arg| options.push(arg));
        let is_count = |&at: &usize| scan.arg(at - 1).eq_ignore_ascii_case(b"COUNT");
        let count = (3..scan.len()).step_by(2).rfind(is_count);
        let count = count.and_then(|at| usize::try_from(parse_i64(scan.arg(at))?).ok());
        Ok(Listing {
            options,
            goal: Goal::Scan { left: count.unwrap_or(0).max(COUNT_MIN) },
            cursor: Cursor::read(read_cursor(scan.arg(1))?, forms),
            forms,
            names: Names::default(),
        })
    }

    /// `scan` is the name of SCAN.
    pub fn of_keys(scan: &[u8], pattern: &[u8], forms: Forms) -> Listing {
        let slot = Slot::of_pattern(pattern);
        Listing {
            options: OwnedRequest::from_args([scan, b"MATCH", pattern]),
            goal: slot.map_or(Goal::Keys, |slot| Goal::KeysOfSlot { slot, count: PAGE_MIN }),
            cursor: Cursor::from_number(slot.map_or(0, Cursor::start_of)),
            forms,
            names: Names::default(),
        }
    }

    fn page_count(&self) -> usize {
        match self.goal {
            Goal::Scan { left } => left.clamp(PAGE_MIN, PAGE_MAX),
            Goal::Keys => PAGE_MAX,
            Goal::KeysOfSlot { count, .. } => count,
        }
    }

    /// The request for the next page. Its last COUNT overrides the script's.
    pub fn request(&self) -> OwnedRequest {
        let options = self.options.as_raw();
        let cursor = self.cursor.write(Forms::Wide).to_string();
        let count = self.page_count().to_string();
        let start = [options.arg(0), cursor.as_bytes()].into_iter().chain(options.args().skip(1));
        OwnedRequest::from_args(start.chain([&b"COUNT"[..], count.as_bytes()]))
    }

    /// Takes a page. Returns the whole reply, once no further page is needed.
    pub fn add(&mut self, page: &[u8]) -> Option<Vec<u8>> {
        let number = scanner::elements(page).next().unwrap_or_default();
        let array = &scanner::body(page)[number.len()..];
        let number = read_cursor(scanner::text(number)).unwrap_or(0);
        let next = (number > 0).then(|| Cursor::from_number(number));
        self.drop_repeats(array, next);
        let Some(next) = next else {
            self.names.extend(array);
            return Some(self.reply(0));
        };
        match next.slot == self.cursor.slot {
            true => self.names.extend(array),
            false => self.names.extend_to(array, next.slot),
        }
        self.cursor = next;
        // Only a page that ends within a slot is known to be full.
        let examined = if next.is_within_slot() { self.page_count() } else { 0 };
        let is_done = match &mut self.goal {
            Goal::Scan { left } => {
                *left = left.saturating_sub(examined.max(scanner::len(array)));
                *left == 0
            }
            Goal::Keys => false,
            Goal::KeysOfSlot { slot, count } => {
                *count = PAGE_MAX.min(2 * *count);
                *slot != next.slot
            }
        };
        is_done.then(|| self.reply(next.write(self.forms)))
    }

    /// Forgets the names that this page or a later one lists again. `next` is the page's cursor.
    fn drop_repeats(&mut self, array: &[u8], next: Option<Cursor>) {
        match next {
            // Another process has started the slot again.
            Some(next) if next.process != self.cursor.process => self.names.drop_open(),
            // A page of release 0.7.0 can repeat the last names of the previous one.
            Some(_) if self.forms == Forms::Wide => self.names.drop_repeated(array, 1),
            Some(_) => {}
            // The last page does not name its process. If that is another one, the page has the
            // whole slot.
            None => self.names.drop_repeated(array, usize::MAX),
        }
    }

    fn reply(&mut self, cursor: u64) -> Vec<u8> {
        let mut start = Encoder::default();
        if matches!(self.goal, Goal::Scan { .. }) {
            start.array(2);
            start.bulk(cursor.to_string().as_bytes());
        }
        std::mem::take(&mut self.names).into_array(start)
    }

    /// The memory of its copy of the request.
    pub fn request_bytes(&self) -> usize {
        self.options.heap_bytes()
    }

    /// The memory of the names so far.
    pub fn listed_bytes(&self) -> usize {
        self.names.heap_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(request: &OwnedRequest) -> String {
        String::from_utf8_lossy(&request.as_raw().args().collect::<Vec<_>>().join(&b' ')).into()
    }

    fn scan(options: &str) -> Listing {
        let request = OwnedRequest::from_args(format!("SCAN 7{options}").split(' '));
        Listing::of_scan(request.as_raw(), Forms::Wide).unwrap()
    }

    fn page(cursor: u64, keys: std::ops::Range<usize>) -> Vec<u8> {
        page_of(cursor, &keys.map(|key| key.to_string()).collect::<Vec<_>>())
    }

    fn page_of(cursor: u64, keys: &[impl AsRef<[u8]>]) -> Vec<u8> {
        let mut out = Encoder::default();
        out.array(2);
        out.bulk(cursor.to_string().as_bytes());
        out.array(keys.len());
        keys.iter().for_each(|key| out.bulk(key.as_ref()));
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
        let page = |cursor, keys: std::ops::Range<usize>| {
            page_of(cursor, &keys.map(|key| format!("{{b}}{key}")).collect::<Vec<_>>())
        };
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

    /// A cursor of this process in the middle of the slot of `key`.
    fn within(key: &str, process: u64) -> u64 {
        Cursor::new(Slot::of(key.as_bytes()), 1 << 38, process).write(Forms::Wide)
    }

    /// The reply to KEYS after these pages. The slots of `b`, `c` and `a` ascend.
    fn keys_after(forms: Forms, pages: &[(u64, &str)]) -> String {
        let mut listing = Listing::of_keys(b"scan", b"*", forms);
        let add = |&(cursor, names): &(u64, &str)| {
            listing.add(&page_of(cursor, &names.split_whitespace().collect::<Vec<_>>()))
        };
        let [reply] = &pages.iter().filter_map(add).collect::<Vec<_>>()[..] else { panic!() };
        let names: Vec<_> = scanner::elements(reply).map(scanner::text).collect();
        assert_eq!(scanner::len(reply), names.len());
        String::from_utf8(names.join(&b' ')).unwrap()
    }

    #[test]
    fn keys_drops_the_names_of_a_slot_that_another_process_starts_again() {
        let pages = [
            (within("c", 1), "b {c}9"),
            (within("c", 1), "{c}8"),
            (within("c", 2), "{c}7"),
            (within("a", 2), "{c}8 {c}9 {a}2"),
            (within("a", 2), ""),
            (within("a", 2), "{a}1"),
            (0, "{a}3 {a}2 {a}1"),
        ];
        assert_eq!(keys_after(Forms::Both, &pages), "b {c}7 {c}8 {c}9 {a}3 {a}2 {a}1");
        let pages = [(within("c", 1), "b {c}2"), (within("a", 1), "{c}1 {a}2"), (0, "{a}1")];
        assert_eq!(keys_after(Forms::Both, &pages), "b {c}2 {c}1 {a}2 {a}1");
    }

    #[test]
    fn keys_lists_a_name_once_that_two_pages_of_release_0_7_share() {
        let pages = [(within("c", 1), "{c}1 {c}2"), (within("a", 1), "{c}2 {c}3"), (0, "a")];
        assert_eq!(keys_after(Forms::Wide, &pages), "{c}1 {c}2 {c}3 a");
    }

    #[test]
    fn script_gets_a_compact_cursor_and_continues_from_it() {
        let compact = Cursor::from_number(within("c", 1)).write(Forms::Both);
        let request = OwnedRequest::from_args(["SCAN", &compact.to_string()]);
        let mut listing = Listing::of_scan(request.as_raw(), Forms::Both).unwrap();
        assert_eq!(text(&listing.request()), format!("SCAN {} COUNT 1000", within("c", 1)));
        assert_eq!(listing.add(&page(within("c", 1), 0..1)), Some(page(compact, 0..1)));
    }

    #[test]
    fn keys_scans_only_the_slot_of_its_pattern_in_growing_pages() {
        let slot = Slot::of(b"a").number();
        let mut listing = Listing::of_keys(b"scan", b"{a}*", Forms::Both);
        let request = |cursor, count| format!("scan {cursor} MATCH {{a}}* COUNT {count}");
        assert_eq!(text(&listing.request()), request(start_of(slot), 100));
        assert_eq!(listing.add(&page(within("a", 1), 0..1)), None);
        assert_eq!(text(&listing.request()), request(within("a", 1), 200));
        assert!(listing.add(&page(start_of(slot + 1), 1..2)).is_some());
    }
}
