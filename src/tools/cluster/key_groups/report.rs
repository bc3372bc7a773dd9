//! The tables of key groups, from the samples of all nodes. No I/O.
//!
//! The traffic of primaries and replicas is added, so a group's history survives a failover.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::grouping::{self, COLUMNS, Sample};
use super::model::{KeyGroups, Note, Row, Stored, Table, Traffic, Windows};
use super::samples::{BYTES_WITH_TTL, BYTES_WITHOUT_TTL, KEYS, NodeSamples, column_of};
use super::text::duration;
use crate::base::Millis;
use crate::keyspace::samples::{KeyEvent, Window};

/// The most groups in a table.
const ROWS_MAX: usize = 20;
/// Nodes that began to sample within this time have started together.
const START_SPREAD: Duration = Duration::from_secs(60);
/// With fewer samples of reads, a group's misses per 100 reads can be wrong by more than 15.
const READ_SAMPLES_MIN: usize = 30;

const _: () = assert!(column_of(KeyEvent::Eviction, Window::Day) + 1 == COLUMNS);

/// A node that was asked for its samples.
pub(in crate::tools::cluster) struct Source<'a> {
    pub address: String,
    /// Whether its stored keys count. A replica's are copies.
    pub has_own_keys: bool,
    /// The samples, or why there are none.
    pub samples: Result<&'a NodeSamples, String>,
}

/// The sums of a group's samples.
#[derive(Clone, Copy, Default)]
struct Sums([f64; COLUMNS]);

impl Sums {
    fn of(samples: &[Sample<'_>]) -> Sums {
        let mut sums = Sums::default();
        samples.iter().for_each(|sample| sums.0[sample.column] += sample.weight);
        sums
    }

    fn plus(self, other: Sums) -> Sums {
        Sums(std::array::from_fn(|column| self.0[column] + other.0[column]))
    }

    fn bytes(&self) -> f64 {
        self.0[BYTES_WITH_TTL] + self.0[BYTES_WITHOUT_TTL]
    }

    fn events(&self, event: KeyEvent, window: Window) -> f64 {
        self.0[column_of(event, window)]
    }

    fn misses_per_100_reads(&self, all: &Sums, window: Window) -> Option<f64> {
        let reads = all.events(KeyEvent::Hit, window) + all.events(KeyEvent::Miss, window);
        percent(self.events(KeyEvent::Miss, window), reads)
    }

    /// The rise of the misses over the lower of the earlier windows, so that a cause still leads
    /// after it has lasted for an hour.
    fn rise(&self, all: &Sums) -> f64 {
        let [recent, hour, day] = Window::ALL.map(|it| self.misses_per_100_reads(all, it));
        recent.unwrap_or(0.0) - hour.into_iter().chain(day).reduce(f64::min).unwrap_or(0.0)
    }

    /// The largest share of any column of traffic.
    fn activity(&self, all: &Sums) -> f64 {
        let columns = column_of(KeyEvent::Hit, Window::Recent)..COLUMNS;
        columns.filter_map(|column| percent(self.0[column], all.0[column])).fold(0.0, f64::max)
    }
}

/// A group's label, and its database if that must be shown.
struct Name {
    label: Vec<u8>,
    database: Option<u8>,
}

impl Name {
    fn row<L, T>(&self, label: fn(&[u8]) -> L, values: T) -> Row<L, T> {
        Row { group: label(&self.label), database: self.database, values }
    }
}

/// A group's name, or `None` for the keys of too small groups, with its sums.
type Group = (Option<Name>, Sums);

/// Groups each database's samples, because two applications may use the same names.
fn groups_by_database(samples: &[(u8, Sample<'_>)]) -> Vec<Group> {
    let mut databases: BTreeMap<u8, Vec<Sample<'_>>> = BTreeMap::new();
    samples.iter().for_each(|(db, sample)| databases.entry(*db).or_default().push(*sample));
    let has_several = databases.len() > 1;
    let mut groups = Vec::new();
    for (database, samples) in databases {
        let database = has_several.then_some(database);
        for (label, sums) in grouping::group(&samples).into_iter().map(summed) {
            groups.push((label.map(|label| Name { label, database }), sums));
        }
    }
    groups
}

/// Groups the nodes' samples. `recent` is the window for which the nodes were asked, and `label`
/// converts a label's bytes for the output.
pub(in crate::tools::cluster) fn report<L>(
    sources: &[Source<'_>],
    recent: Duration,
    label: fn(&[u8]) -> L,
) -> KeyGroups<L> {
    let answers = || sources.iter().filter_map(|it| Some((it, *it.samples.as_ref().ok()?)));
    let samples: Vec<_> =
        answers().flat_map(|(source, node)| node.samples(source.has_own_keys)).collect();
    let groups = groups_by_database(&samples);
    let samples: Vec<Sample<'_>> = samples.into_iter().map(|(_, sample)| sample).collect();
    let all = Sums::of(&samples);
    let walk_ages = answers().filter(|(it, _)| it.has_own_keys).filter_map(|(_, it)| it.walk_age);
    let walk_age = walk_ages.max();
    let sampled_for = answers().filter_map(|(_, node)| node.sampled_for).max();
    let seconds = Window::ALL.map(|window| {
        let ages = window.ages(Millis::from_secs(recent.as_secs()));
        let end = sampled_for.unwrap_or_default().min(ages.end.to_duration());
        end.saturating_sub(ages.start.to_duration()).as_secs_f64()
    });

    let mut notes = notes_on_nodes(sources, sampled_for.unwrap_or_default());
    notes.extend(sampled_for.and_then(|it| note_on_traffic(&samples, it, recent)));
    KeyGroups {
        stored: walk_age.map(|_| stored_table(&groups, all, label)),
        counted_seconds_ago: walk_age.map(|age| age.as_secs()),
        traffic: sampled_for.map(|_| traffic_table(&groups, all, seconds, label)),
        sampled_seconds: windows(seconds.map(|it| it.ceil() as u64)),
        notes,
    }
}

/// A group of a few large keys is rarely in the sample by number, but has at least the keys that
/// the sample by memory names. A label that is a whole name stands for one key.
fn summed((label, samples): (Option<Vec<u8>>, Vec<Sample<'_>>)) -> (Option<Vec<u8>>, Sums) {
    let mut sums = Sums::of(&samples);
    let by_memory = |it: &&Sample<'_>| [BYTES_WITH_TTL, BYTES_WITHOUT_TTL].contains(&it.column);
    let names: BTreeSet<&[u8]> = samples.iter().filter(by_memory).map(|it| it.name).collect();
    let is_one_key = names.len() == 1 && samples.iter().all(|it| Some(it.name) == label.as_deref());
    sums.0[KEYS] = if is_one_key { 1.0 } else { sums.0[KEYS].max(names.len() as f64) };
    (label, sums)
}

fn stored_table<L>(groups: &[Group], all: Sums, label: fn(&[u8]) -> L) -> Table<L, Stored> {
    let values = |sums: Sums| Stored {
        bytes: sums.bytes() as u64,
        percent: percent(sums.bytes(), all.bytes()).map_or(0.0, rounded),
        keys: sums.0[KEYS] as u64,
        no_ttl_percent: percent(sums.0[BYTES_WITHOUT_TTL], sums.bytes()).map(rounded),
    };
    let (shown, other) = select(groups, |sums| sums.bytes() + sums.0[KEYS]);
    let row = |(name, sums): (&Name, Sums)| name.row(label, values(sums));
    Table {
        groups: shown.into_iter().map(row).collect(),
        other: other.map(values),
        all: values(all),
    }
}

fn traffic_table<L>(
    groups: &[Group],
    all: Sums,
    seconds: [f64; 3],
    label: fn(&[u8]) -> L,
) -> Table<L, Windows<Option<Traffic>>> {
    let in_window = |sums: Sums, window: Window| {
        let seconds = seconds[window as usize];
        let rate = |event| rounded(sums.events(event, window) / seconds);
        (seconds > 0.0).then(|| Traffic {
            misses_per_100_reads: sums.misses_per_100_reads(&all, window).map(rounded),
            hits: rate(KeyEvent::Hit),
            misses: rate(KeyEvent::Miss),
            writes: rate(KeyEvent::Write),
            deleted: rate(KeyEvent::Deletion),
            expired: rate(KeyEvent::Expiry),
            evicted: rate(KeyEvent::Eviction),
        })
    };
    let values = |sums: Sums| windows(Window::ALL.map(|window| in_window(sums, window)));
    // Select by activity, so that a group whose traffic has ended is shown beside its successor.
    let (mut shown, other) = select(groups, |sums| sums.activity(&all));
    shown.sort_by(|one, other| other.1.rise(&all).total_cmp(&one.1.rise(&all)));
    let row = |(name, sums): (&Name, Sums)| name.row(label, values(sums));
    Table {
        groups: shown.into_iter().map(row).collect(),
        other: other.map(values),
        all: values(all),
    }
}

/// The labelled groups of the highest rank in that order, and the sum of the others. Groups of rank
/// 0 are left out.
fn select(groups: &[Group], rank: impl Fn(&Sums) -> f64) -> (Vec<(&Name, Sums)>, Option<Sums>) {
    let mut ranked: Vec<&Group> = groups.iter().filter(|(_, sums)| rank(sums) > 0.0).collect();
    ranked.sort_by(|one, other| rank(&other.1).total_cmp(&rank(&one.1)));
    let mut shown = Vec::new();
    let mut other: Option<Sums> = None;
    for (label, sums) in ranked {
        match label {
            Some(label) if shown.len() < ROWS_MAX => shown.push((label, *sums)),
            _ => other = Some(other.unwrap_or_default().plus(*sums)),
        }
    }
    (shown, other)
}

/// The nodes whose samples are missing or incomplete, with one note for each reason.
fn notes_on_nodes(sources: &[Source<'_>], longest: Duration) -> Vec<Note> {
    let day = Window::Day.ages(Millis::ZERO).end.to_duration();
    let mut nodes: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for source in sources {
        let mut note = |what: String| nodes.entry(what).or_default().push(source.address.clone());
        let node = match &source.samples {
            Ok(node) => node,
            Err(why) if source.has_own_keys => {
                note(format!("keys and traffic are missing: {why}"));
                continue;
            }
            Err(why) => {
                note(format!("traffic is missing: {why}"));
                continue;
            }
        };
        if source.has_own_keys && !node.has_walk() {
            note("keys are missing: they are still being counted".to_owned());
        }
        match node.sampled_for {
            None => note("traffic is missing: set `key-sampling yes`".to_owned()),
            Some(time) if time < day && time + START_SPREAD < longest => {
                let time = duration(time.as_secs());
                note(format!("traffic is missing before sampling began, {time} ago"));
            }
            Some(_) => {}
        }
    }
    nodes.into_iter().map(|(what, nodes)| Note { nodes, what }).collect()
}

/// Why the windows cannot be compared.
fn note_on_traffic(
    samples: &[Sample<'_>],
    sampled_for: Duration,
    recent: Duration,
) -> Option<Note> {
    let columns = [KeyEvent::Hit, KeyEvent::Miss].map(|event| column_of(event, Window::Recent));
    let reads = samples.iter().filter(|sample| columns.contains(&sample.column)).count();
    let what = if (1..READ_SAMPLES_MIN).contains(&reads) {
        format!("only {reads} recent reads were sampled, so the misses are imprecise")
    } else if sampled_for <= recent {
        "sampling began within the recent window, so there is nothing to compare with".to_owned()
    } else {
        return None;
    };
    Some(Note { nodes: Vec::new(), what })
}

fn windows<T>([recent, hour, day]: [T; 3]) -> Windows<T> {
    Windows { recent, hour, day }
}

fn percent(part: f64, whole: f64) -> Option<f64> {
    (whole > 0.0).then(|| 100.0 * part / whole)
}

/// Rounds to two decimals.
fn rounded(value: f64) -> f64 {
    (value * 100.0).round() / 100.0
}
