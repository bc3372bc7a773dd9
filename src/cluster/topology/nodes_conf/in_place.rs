//! In-place updates of `nodes.conf`: the changes since the file was last fully rewritten.
//!
//! Replacing a file durably takes several times as long as overwriting part of it. So the file ends
//! with a reserved tail that has space for two updates. Each is a `vars` line, in which Redis and
//! Valkey skip the variables that they do not know:
//!
//! ```text
//! vars redpoll-since <number>:<checksum> currentEpoch <n> lastVoteEpoch <n> …
//!      redpoll-node <id>:<config epoch>:<comma-separated slots> …
//! ```
//!
//! An update contains every difference from the lines above it, so only the update with the higher
//! number applies. A line torn by a crash fails its checksum and is ignored. The writer never
//! overwrites the latest durable update.

use super::{PLACEMENT, WHOLE_DATABASES};
use std::fmt::Write as _;

use crc_fast::{CrcAlgorithm, checksum};

use super::{ARRIVALS, BUS_PORT, GRANTS, HARD_STATE, LINEAGE, NODE_MAJORITIES};

/// The first variable of an update line.
pub(super) const SINCE: &str = "redpoll-since";
/// The variable that holds one node's config epoch and slots.
pub(super) const NODE: &str = "redpoll-node";
/// Bytes reserved in an update for the epochs and the shard member's hard state.
const VARS_LEN: usize = 512;
/// An update has space for this many lines of the file's longest length. Moving a slot changes two.
const LINES: usize = 3;
/// The most bytes reserved in an update for changed node lines. For a larger change the file is
/// replaced.
const LINES_LEN_MAX: usize = 256 * 1024;

/// One of the two update lines in the reserved tail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    First,
    Second,
}

impl Place {
    #[must_use]
    pub fn other(self) -> Place {
        match self {
            Place::First => Place::Second,
            Place::Second => Place::First,
        }
    }
}

/// The text of a fully written file, from which in-place updates are computed.
#[derive(Clone, Debug)]
pub struct BaseFile {
    text: String,
    /// The length of an update line, including its newline.
    line_len: usize,
}

impl BaseFile {
    #[must_use]
    pub fn new(text: String) -> BaseFile {
        let longest = text.lines().map(str::len).max().unwrap_or(0);
        BaseFile { text, line_len: VARS_LEN + (LINES * longest).min(LINES_LEN_MAX) }
    }

    /// The file's initial contents: the text, followed by two empty update lines.
    #[must_use]
    pub fn content(&self) -> String {
        let empty = self.line(&format!("vars {SINCE} -")).expect("an empty update fits");
        format!("{}{empty}{empty}", self.text)
    }

    /// The length of [`Self::content`].
    #[must_use]
    pub fn content_len(&self) -> u64 {
        (self.text.len() + 2 * self.line_len) as u64
    }

    /// The file offset and the update line that make the file equivalent to `text`. Returns `None`
    /// if the file must be rewritten: the change is too large, or affects more than variables,
    /// epochs and slots.
    #[must_use]
    pub fn update_in_place(&self, text: &str, number: u64, place: Place) -> Option<(u64, String)> {
        let changes = self.changes(text)?;
        let sum = sum(number, &changes);
        let line = self.line(&format!("vars {SINCE} {number}:{sum:08x} {changes}"))?;
        let before = if place == Place::First { 0 } else { self.line_len };
        Some(((self.text.len() + before) as u64, line))
    }

    fn line(&self, text: &str) -> Option<String> {
        // Not padded by a format width: that panics above 65,535.
        let padding = self.line_len.checked_sub(text.len() + 1)?;
        Some(format!("{text}{}\n", " ".repeat(padding)))
    }

    fn changes(&self, text: &str) -> Option<String> {
        let mut before = self.text.lines();
        let mut now = text.lines();
        let mut changes = String::new();
        loop {
            match (before.next(), now.next()) {
                (None, None) => return Some(changes.trim_start().to_owned()),
                (Some(before), Some(now)) => push_change(&mut changes, before, now)?,
                _ => return None,
            }
        }
    }
}

/// Appends the difference between two versions of a line. `None` if an update cannot express it.
fn push_change(changes: &mut String, before: &str, now: &str) -> Option<()> {
    match (before.strip_prefix("vars "), now.strip_prefix("vars ")) {
        (Some(WHOLE_DATABASES), Some(WHOLE_DATABASES)) => return Some(()),
        (Some(before), Some(now)) => {
            // An update can replace these variables, but cannot remove them.
            let is_kept = |name: &&str| now.contains(name) || !before.contains(name);
            let is_expressible =
                [HARD_STATE, ARRIVALS, GRANTS, BUS_PORT, LINEAGE, NODE_MAJORITIES, PLACEMENT]
                    .iter()
                    .all(is_kept);
            return is_expressible.then(|| changes.extend([" ", now]));
        }
        (None, None) => {}
        _ => return None,
    }
    let (before, now): (Vec<&str>, Vec<&str>) =
        (before.split(' ').collect(), now.split(' ').collect());
    let is_same = |field: usize| before.get(field) == now.get(field);
    if !(0..4).all(is_same) || now.len() < 8 {
        return None;
    }
    let id = now[0];
    let primary = now[3];
    let epoch = now[6];
    let slots = &now[8..];
    // A replica's line has its primary's epoch.
    let is_same_epoch = primary != "-" || is_same(6);
    if !is_same_epoch || before.get(8..) != Some(slots) {
        let _ = write!(changes, " {NODE} {id}:{epoch}:{}", slots.join(","));
    }
    Some(())
}

fn sum(number: u64, changes: &str) -> u64 {
    checksum(CrcAlgorithm::Crc32IsoHdlc, format!("{number} {changes}").as_bytes())
}

/// A parsed in-place update.
#[derive(Debug)]
pub(super) struct InPlaceUpdate<'a> {
    /// Its line number in the file.
    pub line: usize,
    pub number: u64,
    /// Alternating variable names and values.
    pub pairs: Vec<&'a str>,
}

impl<'a> InPlaceUpdate<'a> {
    /// Parses the fields after [`SINCE`]; `None` if the update is empty or fails its checksum.
    pub fn read(line: usize, fields: &[&'a str]) -> Option<InPlaceUpdate<'a>> {
        let (head, pairs) = fields.split_first()?;
        let (number, found) = head.split_once(':')?;
        let number = number.parse().ok()?;
        let is_valid = u64::from_str_radix(found, 16) == Ok(sum(number, &pairs.join(" ")));
        // A fuzzer cannot compute checksums.
        (is_valid || cfg!(fuzzing)).then(|| InPlaceUpdate { line, number, pairs: pairs.to_vec() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{Epoch, Millis, NodeId, Rng, Slot};
    use crate::cluster::nodes_conf::{Saved, add_hard_state, parse, render};
    use crate::shard::HardState;

    const FILE: &str = "\
aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa 127.0.0.1:7000@17000,,tls-port=0 myself,master - 0 0 1 connected 0-99
bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb 127.0.0.1:7001@17001,,tls-port=0 master - 0 0 2 connected 100-16383
cccccccccccccccccccccccccccccccccccccccc 127.0.0.1:7002@17002,,tls-port=0 slave bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb 0 0 2 connected
vars currentEpoch 2 lastVoteEpoch 1
";

    fn read(text: &str) -> Saved {
        parse(text, Millis(5000), false).expect(text).expect("the file is not empty")
    }

    fn text(saved: &Saved) -> String {
        let mut text = render(&saved.table, saved.current_epoch, saved.last_vote_epoch);
        add_hard_state(&mut text, &saved.hard_state);
        text
    }

    /// Makes random changes to slots, migration states, epochs and hard state.
    fn change_randomly(saved: &mut Saved, rng: &mut Rng) {
        let [me, other]: [NodeId; 2] = [saved.table.ids()[0], saved.table.ids()[1]];
        for _ in 0..1 + rng.below(4) {
            let slot = Slot::new(rng.below(120) as u16).expect("a slot");
            match rng.below(6) {
                0 => saved.table.assign(&slot.into(), me),
                1 => saved.table.assign(&slot.into(), other),
                2 if saved.table.owner_id(slot) == Some(me) => {
                    saved.table.open.migrating.insert(slot, other);
                }
                3 if saved.table.owner_id(slot) == Some(other) => {
                    saved.table.open.importing.insert(slot, other);
                }
                4 => {
                    saved.hard_state = HardState {
                        requires_quorum: !saved.hard_state.requires_quorum,
                        ..HardState::default()
                    }
                }
                _ => {
                    saved.current_epoch = saved.current_epoch.next();
                    saved.last_vote_epoch = saved.current_epoch;
                    let epoch = saved.current_epoch.into();
                    saved.table.get_mut([me, other][rng.index(2)]).expect("known").config_epoch =
                        epoch;
                }
            }
        }
    }

    fn put(file: &mut [u8], (at, line): &(u64, String), len: usize) {
        let at = usize::try_from(*at).expect("in memory");
        file[at..at + len].copy_from_slice(&line.as_bytes()[..len]);
    }

    #[test]
    fn an_update_loads_as_the_new_state_and_a_torn_update_as_the_old_state() {
        let mut amended = 0;
        for seed in crate::base::rng::seeds(60) {
            let mut rng = Rng::from_seed(seed);
            let mut saved = read(FILE);
            let mut base = BaseFile::new(text(&saved));
            let mut file = base.content().into_bytes();
            assert_eq!(file.len() as u64, base.content_len());
            let mut place = Place::First;
            let mut before = text(&saved);
            for number in 1..20 {
                change_randomly(&mut saved, &mut rng);
                let now = text(&saved);
                let Some(line) = base.update_in_place(&now, number, place) else {
                    base = BaseFile::new(now.clone());
                    file = base.content().into_bytes();
                    before = now;
                    continue;
                };
                let mut torn = file.clone();
                put(&mut torn, &line, rng.index(line.1.trim_end().len()));
                put(&mut file, &line, line.1.len());
                // The old line may end like the new one, in which case the torn write is complete.
                let expected = if torn == file { &now } else { &before };
                let found = text(&read(&String::from_utf8(torn).expect("ASCII")));
                assert_eq!(found, *expected, "seed {seed}");
                let found = text(&read(&String::from_utf8(file.clone()).expect("ASCII")));
                assert_eq!(found, now, "seed {seed}");
                place = place.other();
                before = now;
                amended += 1;
            }
        }
        assert!(amended > 0);
    }

    #[test]
    fn changes_that_an_update_cannot_express_require_a_rewrite() {
        let base = BaseFile::new(FILE.to_owned());
        let update_in_place = |text: &str| base.update_in_place(text, 1, Place::First);
        assert!(update_in_place(FILE).is_some());
        assert!(
            update_in_place(&FILE.replace("connected", "disconnected").replace(" 0 0 ", " 7 9 "))
                .is_some()
        );
        let scattered: Vec<String> = (100..2000).step_by(2).map(|slot| slot.to_string()).collect();
        for (was, is) in [
            ("7001", "7003"),
            ("slave", "slave,fail"),
            (
                "vars",
                "dddddddddddddddddddddddddddddddddddddddd :0@0 master - 0 0 0 connected\nvars",
            ),
            ("100-16383", &scattered.join(" ")),
        ] {
            assert!(update_in_place(&FILE.replace(was, is)).is_none(), "{is}");
        }
        let noted = format!("{} {HARD_STATE} -;bound\n", FILE.trim_end());
        assert!(update_in_place(&noted).is_some());
        assert!(BaseFile::new(noted).update_in_place(FILE, 1, Place::First).is_none());
    }

    #[test]
    fn the_file_stays_valid_for_readers_that_do_not_know_updates() {
        let base = BaseFile::new(FILE.to_owned());
        let now = FILE
            .replace("currentEpoch 2", "currentEpoch 7")
            .replace("2 connected 100", "7 connected 100");
        let (_, line) = base.update_in_place(&now, 1, Place::First).expect("little has changed");
        // Redis expects name-value pairs, and skips the names that it does not know.
        for line in [base.content().lines().last().expect("a line"), &line] {
            let tokens: Vec<&str> = line.split_whitespace().collect();
            assert!(tokens[0] == "vars" && tokens.len() % 2 == 1, "{line}");
        }
        assert!(line.contains(" currentEpoch 7 lastVoteEpoch 1 "));
        let without: Vec<&str> =
            base.content().leak().lines().filter(|line| !line.contains(SINCE)).collect();
        assert_eq!(read(&without.join("\n")).current_epoch, Epoch(2));
    }
}
