//! The report of an import: its result, or what a failure has changed.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Value, json};

use super::copier::quoted;
use super::fence::{FINAL_PAUSE, Fence, Writes};
use super::finish::Ending;
use super::follower::Follower;
use super::ledger::Origin;
use crate::engine::unix_millis;
use crate::tools::cluster::error::ToolError;
use crate::tools::cluster::show;

/// The most names in one message.
const NAMES_SHOWN: usize = 10;
pub(super) const HOW_TO_CONTINUE: &str = "to continue, run the import again with --replace \
    --delete-extra, unless applications have written to the cluster";

/// The JSON result.
#[derive(Serialize)]
struct Imported {
    /// The keys in the cluster.
    keys: u64,
    /// The keys that were found equal on both sides.
    verified: u64,
    /// The changes found while waiting in vain for the source to become quiet.
    restless: u64,
    libraries: usize,
    sources: usize,
    deleted: u64,
    changed_in_cluster: u64,
    conflicts: u64,
    conflicting_keys: Vec<Value>,
    conflicting_libraries: Vec<Value>,
    skipped: Vec<Value>,
    /// The number of keys in each database of the source that was not imported.
    other_databases: BTreeMap<u32, u64>,
    source_writes: Writes,
}

impl Imported {
    fn new(follower: &Follower<'_>, ending: &Ending) -> Imported {
        let (copier, now) = (&follower.copier, unix_millis());
        let mut other_databases = copier.source.topology.databases();
        other_databases.remove(&copier.source.database());
        let libraries = follower.libraries.conflicts.iter();
        let skipped = copier.skipped.iter();
        Imported {
            keys: copier.target.keys(),
            verified: copier.ledger.count(Origin::Copied, now),
            restless: ending.restless,
            libraries: follower.libraries.count(),
            sources: copier.source.topology.primaries.len(),
            deleted: copier.deleted,
            changed_in_cluster: copier.ledger.count(Origin::Changed, now),
            conflicts: copier.ledger.count(Origin::Conflict, now),
            conflicting_keys: copier.kept(Origin::Conflict).map(show::json_bytes).collect(),
            conflicting_libraries: libraries.map(|name| show::json_bytes(name)).collect(),
            skipped: skipped
                .map(|(key, kind)| json!({ "key": show::json_bytes(key), "type": kind }))
                .collect(),
            other_databases,
            source_writes: ending.source_writes,
        }
    }
}

/// Reports a finished import. `expects_writers` says whether applications may use the target.
///
/// # Errors
/// If the target lacks a value of the source for another reason than a later write there.
pub(super) fn finished(
    follower: &Follower<'_>,
    ending: &Ending,
    expects_writers: bool,
) -> Result<(), ToolError> {
    let (result, show) = (Imported::new(follower, ending), follower.show);
    let warn = |text: String| show.say(show::warning(&text));
    for (key, kind) in &follower.copier.skipped {
        warn(format!("skipped key {} of type {}", quoted(key), show::escaped(kind.as_bytes())));
    }
    if !ending.is_replicated {
        warn("some replicas of the cluster have not confirmed the imported keys".to_owned());
    }
    let problem = problem(follower, &result, expects_writers);
    if problem.is_none() {
        if result.changed_in_cluster > 0 {
            warn(format!(
                "{} keys were changed in the cluster after they were copied, and were kept: {}",
                result.changed_in_cluster,
                names(follower.copier.kept(Origin::Changed))
            ));
        }
        let Imported { keys, verified, .. } = result;
        let text = format!("{keys} keys are in the cluster, {verified} compared with the source");
        match ending.restless {
            0 => show.say(show::good(&text)),
            _ => warn(format!(
                "{text}, but the source is still being written to, and the cluster lacks its \
                 latest writes: --cut-over stops them first"
            )),
        }
    }
    if let Some(fence) = &follower.fence {
        show.say(fence_state(fence, ending.source_writes));
    }
    for (database, keys) in &result.other_databases {
        warn(format!("database {database} of the source has {keys} keys that were not imported"));
    }
    show.result(&result)?;
    problem.map_or(Ok(()), |text| Err(ToolError::Failed(text)))
}

fn problem(follower: &Follower<'_>, result: &Imported, expects_writers: bool) -> Option<String> {
    let copier = &follower.copier;
    let differing = result.changed_in_cluster + result.conflicts;
    let all_names = || names(copier.kept(Origin::Conflict).chain(copier.kept(Origin::Changed)));
    if let Some(loss) = follower.health.possible_loss.as_ref().filter(|_| differing > 0) {
        return Some(format!(
            "{differing} keys differ from the source and may have been lost, because {loss}: {}; \
             {HOW_TO_CONTINUE}",
            all_names()
        ));
    }
    if result.conflicts > 0 {
        return Some(format!(
            "{} keys were written both in the source and in the cluster, which keeps its own \
             values: {}; all other keys were imported",
            result.conflicts,
            names(copier.kept(Origin::Conflict))
        ));
    }
    if differing > 0 && !expects_writers {
        return Some(format!(
            "{differing} keys were changed in the cluster during the import, and differ from the \
             source: {}; all other keys were imported",
            all_names()
        ));
    }
    let libraries = &follower.libraries.conflicts;
    (!libraries.is_empty()).then(|| {
        format!(
            "function libraries were changed both in the source and in the cluster, which keeps \
             its own versions: {}; all keys were imported",
            names(libraries.iter().map(Vec::as_slice))
        )
    })
}

fn names<'k>(names: impl Iterator<Item = &'k [u8]>) -> String {
    let mut names: Vec<String> = names.take(NAMES_SHOWN + 1).map(quoted).collect();
    if let Some(last) = names.get_mut(NAMES_SHOWN) {
        *last = "...".to_owned();
    }
    names.join(", ")
}

fn fence_state(fence: &Fence, writes: Writes) -> String {
    let undo = format!("To go back, run {} on each of its nodes.", fence.undo_commands());
    match writes {
        Writes::Rejected => {
            format!("The source now rejects writes: point the applications to the cluster. {undo}")
        }
        Writes::Paused => show::warning(&format!(
            "writes to the source are paused for {} minutes. Point the applications to the cluster \
             and shut the source down before then, or it will run the paused writes. {undo}",
            FINAL_PAUSE.as_secs() / 60
        )),
        Writes::Accepted => show::warning(
            "the source was quiet but still accepts writes, which are no longer copied: point the \
             applications to the cluster",
        ),
    }
}

/// Releases the fence, and adds to an error what the import has changed and how to continue.
pub(super) fn failed(follower: &mut Follower<'_>, error: ToolError) -> ToolError {
    let mut state = match follower.copier.sent + follower.libraries.sent {
        0 => "the cluster was not changed".to_owned(),
        writes => format!(
            "the cluster holds an incomplete copy (up to {writes} writes were made); \
             {HOW_TO_CONTINUE}"
        ),
    };
    if let Some(fence) = &follower.fence {
        let fenced = fence.release(&mut follower.copier.source);
        let fenced: Vec<String> = fenced.iter().map(ToString::to_string).collect();
        state += &match fenced.is_empty() {
            true => "; the source accepts writes again".to_owned(),
            false => format!("; run {} on {}", fence.undo_commands(), fenced.join(", ")),
        };
    }
    match error {
        ToolError::Interrupted(_) => ToolError::Interrupted(state),
        error => error.after(state),
    }
}
