//! Differences from the reference that are accepted, with reasons: `known.txt` for Redis, and
//! `upgrade/corrections.txt` for the previous release.

use std::time::UNIX_EPOCH;

use support::Oracle;
use support::scenario::{Action, Line};
use support::script::Step;

/// The part of a command's behavior that may differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Everything,
    /// The text of the error, if both servers return one.
    ErrorText,
    /// `keymiss` events and `rdb_changes_since_last_save`.
    Statistics,
    EventOrder,
}

/// One accepted difference.
#[derive(Debug)]
pub struct Entry {
    /// How the command lines start, in capitals.
    pub differs: Vec<String>,
    pub part: Part,
    pub because: String,
    /// A script whose last command differs; an entry that no longer differs must go.
    pub shown_by: Vec<String>,
}

#[derive(Debug)]
pub struct Known {
    pub entries: Vec<Entry>,
}

impl Known {
    #[must_use]
    pub fn of(oracle: Oracle) -> Known {
        let text = match oracle {
            Oracle::Previous => include_str!("upgrade/corrections.txt"),
            Oracle::Redis70 | Oracle::Redis88 => include_str!("known.txt"),
        };
        Known::read(text, oracle)
    }

    /// The entries that apply to this oracle.
    ///
    /// # Panics
    /// If a block lacks one of its three mandatory lines.
    #[must_use]
    pub fn read(text: &str, oracle: Oracle) -> Known {
        let lines: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
        let blocks = lines.split(|line| line.trim().is_empty()).filter(|block| !block.is_empty());
        let applies =
            |block: &&[&str]| field(block, "from").is_none_or(|it| it == oracle.version());
        Known { entries: blocks.filter(applies).map(entry).collect() }
    }

    /// Whether anything about this step may differ.
    #[must_use]
    pub fn covers(&self, step: &Step) -> bool {
        self.covers_part(step, Part::Everything)
    }

    /// [`Known::covers`] for the arguments of a request.
    #[must_use]
    pub fn covers_request<A: AsRef<[u8]>>(&self, args: &[A]) -> bool {
        self.covers(&Step::once(&Vec::from_iter(args.iter().map(AsRef::as_ref))))
    }

    /// Removes the covered requests from a scenario.
    pub fn remove_from(&self, lines: &mut Vec<Line<'_>>) {
        lines
            .retain(|it| !matches!(&it.action, Action::Call(_, args) if self.covers_request(args)));
    }

    #[must_use]
    pub fn covers_part(&self, step: &Step, part: Part) -> bool {
        let line = step.show().to_ascii_uppercase();
        let entries = self.entries.iter().filter(|entry| entry.part == part);
        entries.flat_map(|entry| &entry.differs).any(|start| line.starts_with(start))
    }
}

fn number(step: &Step, at: usize) -> Option<i128> {
    str::from_utf8(step.args.get(at)?).ok()?.parse().ok()
}

/// Whether a step is not run, because the oracle mishandles its arguments.
pub fn is_left_out(oracle: Oracle, step: &Step) -> bool {
    oracle == Oracle::Redis88
        && match step.args[0].to_ascii_uppercase().as_slice() {
            // Redis 8.8 truncates the index to 32 bits.
            b"LSET" => number(step, 2).is_some_and(|index| i32::try_from(index).is_err()),
            // In a cluster, Redis 8.8 mistakes options for the missing keys.
            b"MSETEX" => number(step, 1).is_some_and(|keys| 2 + 2 * keys > step.args.len() as i128),
            _ => false,
        }
}

/// Whether a step is a SET with an absolute expiry time in the past.
pub fn sets_past_expiry(step: &Step) -> bool {
    let now = UNIX_EPOCH.elapsed().expect("after 1970").as_millis() as i128;
    let is_past = |at: usize| match step.args[at].to_ascii_uppercase().as_slice() {
        b"EXAT" => number(step, at + 1).is_some_and(|seconds| seconds * 1000 < now),
        b"PXAT" => number(step, at + 1).is_some_and(|millis| millis < now),
        _ => false,
    };
    step.args[0].eq_ignore_ascii_case(b"SET") && (0..step.args.len()).any(is_past)
}

fn field<'a>(block: &[&'a str], name: &str) -> Option<&'a str> {
    block.iter().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::trim)
}

fn entry(block: &[&str]) -> Entry {
    let value = |name: &str| {
        let value = field(block, name).filter(|value| !value.is_empty());
        value.unwrap_or_else(|| panic!("no `{name}:` in {block:?}"))
    };
    let list = |name: &str| value(name).split(';').map(|line| line.trim().to_string()).collect();
    let part = match field(block, "only in") {
        None => Part::Everything,
        Some("error text") => Part::ErrorText,
        Some("statistics") => Part::Statistics,
        Some("event order") => Part::EventOrder,
        Some(other) => panic!("unknown `only in: {other}` in {block:?}"),
    };
    let because = value("because").to_string();
    Entry { differs: list("differs"), part, because, shown_by: list("shown by") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_read_and_cover_by_prefix() {
        let known = Known::read(
            "# a comment\ndiffers: OBJECT FREQ\nbecause: x\nshown by: SET a 1; OBJECT FREQ a\n",
            Oracle::Redis88,
        );
        assert_eq!(known.entries[0].shown_by, ["SET a 1", "OBJECT FREQ a"]);
        assert!(known.covers(&Step::once(&[b"object", b"freq", b"k"])));
        assert!(!known.covers(&Step::once(&[b"object", b"encoding", b"k"])));
    }

    #[test]
    #[should_panic(expected = "no `because:`")]
    fn an_entry_without_a_reason_is_refused() {
        let _ = Known::read("differs: GET\nshown by: GET a\n", Oracle::Redis88);
    }

    #[test]
    #[should_panic(expected = "no `because:`")]
    fn an_entry_with_an_empty_reason_is_refused() {
        let _ = Known::read("differs: GET\nbecause:\nshown by: GET a\n", Oracle::Previous);
    }
}
