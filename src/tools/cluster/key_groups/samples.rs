//! One node's reply to KEYSAMPLES. No I/O.

use std::time::Duration;

use super::grouping::Sample;
use crate::keyspace::samples::{COLUMN_MAX, KeyEvent, NAME_MAX, StoredColumns, Window};
use crate::resp::Value;
use crate::tools::client::reply::{field, number, unsigned};

/// The numbers of the columns of stored keys, in the order of [`StoredColumns::NAMES`].
pub(super) const KEYS: usize = 0;
pub(super) const BYTES_WITH_TTL: usize = 1;
pub(super) const BYTES_WITHOUT_TTL: usize = 2;

/// The number of a column of traffic.
pub(super) const fn column_of(event: KeyEvent, window: Window) -> usize {
    StoredColumns::NAMES.len() + event as usize * Window::ALL.len() + window as usize
}

/// The names to ask each node for, so that a column of the whole cluster has about [`COLUMN_MAX`].
/// The minimum lets one node of a large cluster show a group that only this node has.
pub(in crate::tools::cluster) fn names_per_node(primaries: usize) -> usize {
    (COLUMN_MAX / primaries.max(1)).max(32)
}

/// A node's samples.
pub(in crate::tools::cluster) struct NodeSamples {
    /// For how long the node has sampled its traffic; `None` if it does not.
    pub(super) sampled_for: Option<Duration>,
    /// The age of the columns of stored keys; `None` if there are none.
    pub(in crate::tools::cluster) walk_age: Option<Duration>,
    is_walking: bool,
    columns: Vec<Column>,
}

struct Column {
    number: usize,
    step: u64,
    /// Each name with its database.
    names: Vec<(u8, Box<[u8]>)>,
}

impl NodeSamples {
    /// `None` if the reply is malformed. Unknown fields and columns are ignored.
    pub(in crate::tools::cluster) fn parse(reply: &Value) -> Option<NodeSamples> {
        let stored = StoredColumns::NAMES.into_iter().map(str::to_owned).enumerate();
        let traffic = KeyEvent::ALL.into_iter().flat_map(|event| {
            Window::ALL.map(|window| (column_of(event, window), event.column_name(window)))
        });
        let all = field(reply, "columns")?;
        let mut columns = Vec::new();
        for (number, title) in stored.chain(traffic) {
            let Some(column) = field(all, &title) else { continue };
            let [step, names] = column.items()? else { return None };
            let names = names.items().filter(|names| names.len() <= COLUMN_MAX)?;
            let name = |it: &Value| it.text().filter(|it| it.len() <= NAME_MAX).map(Box::from);
            let names: Vec<_> = names.iter().map(name).collect::<Option<_>>()?;
            let names = databases(reply, &title, names.len())?.into_iter().zip(names).collect();
            columns.push(Column { number, step: unsigned(step)?, names });
        }
        Some(NodeSamples {
            sampled_for: number(reply, "sampled-ms").map(Duration::from_millis),
            walk_age: number(reply, "walk-age-ms").map(Duration::from_millis),
            is_walking: number(reply, "walk-running")? == 1,
            columns,
        })
    }

    /// Whether a running walk will replace stored keys that are missing or older than `age_max`.
    pub(in crate::tools::cluster) fn awaits_walk(&self, age_max: Duration) -> bool {
        self.is_walking && self.walk_age.is_none_or(|age| age > age_max)
    }

    /// Whether the reply has columns of stored keys.
    pub(in crate::tools::cluster) fn has_walk(&self) -> bool {
        self.walk_age.is_some()
    }

    /// The samples, each with its database.
    pub(super) fn samples(&self, with_stored: bool) -> impl Iterator<Item = (u8, Sample<'_>)> {
        let is_wanted = move |it: &&Column| with_stored || it.number >= StoredColumns::NAMES.len();
        self.columns.iter().filter(is_wanted).flat_map(|column| {
            let weight = column.step as f64;
            column
                .names
                .iter()
                .map(move |(db, name)| (*db, Sample { name, column: column.number, weight }))
        })
    }
}

/// The databases of the `count` names of a column. `None` if the reply is malformed.
fn databases(reply: &Value, column: &str, count: usize) -> Option<Vec<u8>> {
    // A node omits the numbers of a column whose names are all in database 0.
    let numbers = field(reply, "databases").and_then(|all| field(all, column));
    let Some(numbers) = numbers else { return Some(vec![0; count]) };
    let numbers = numbers.items().filter(|numbers| numbers.len() == count)?;
    numbers.iter().map(|number| u8::try_from(unsigned(number)?).ok()).collect()
}
