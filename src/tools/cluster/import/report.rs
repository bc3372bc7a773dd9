//! The report of an import: its result, or what a failure has changed.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Value, json};

use super::driver::ImportDriver;
use super::finish::Ending;
use super::merge_state::Origin;
use super::selection::{KeyName, listed, quoted};
use super::write_block::{FINAL_PAUSE, LEASE, WriteBlock, Writes};
use crate::engine::unix_millis;
use crate::tools::client::ToolError;
use crate::tools::cluster::show;

pub(super) const HOW_TO_CONTINUE: &str = "to continue, run the import again with --replace \
    --delete-extra, unless applications have written to the cluster";

/// The JSON result.
#[derive(Serialize)]
struct Imported {
    /// The keys in the cluster.
    keys: u64,
    /// The keys that were found equal on both sides.
    verified: u64,
    /// The writes detected while waiting for the source to become quiet; 0 if it became quiet.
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
    rewritten_keys: Vec<Value>,
    coinciding_keys: Vec<Value>,
    misplaced_keys: Vec<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

impl Imported {
    fn new(driver: &ImportDriver<'_>, ending: &Ending) -> Imported {
        let copier = &driver.copier;
        let now = unix_millis();
        let mut other_databases = copier.source.primaries.databases();
        other_databases.retain(|database, _| !copier.selection.contains(*database));
        let json = |key: &KeyName| copier.selection.json(key);
        let libraries = driver.libraries.conflicts.iter();
        let skipped = copier.skipped.iter();
        Imported {
            keys: copier.target.keys(&copier.selection.targets()),
            verified: copier.merge_state.count(Origin::Copied, now),
            restless: ending.restless,
            libraries: driver.libraries.count(),
            sources: copier.source.primaries.all.len(),
            deleted: copier.deleted,
            changed_in_cluster: copier.merge_state.count(Origin::Changed, now),
            conflicts: copier.merge_state.count(Origin::Conflict, now),
            conflicting_keys: copier.kept(Origin::Conflict).map(json).collect(),
            conflicting_libraries: libraries.map(|name| show::json_bytes(name)).collect(),
            skipped: skipped
                .map(|(key, kind)| {
                    let name = show::json_bytes(&key.name);
                    json!({ "database": key.database, "key": name, "type": kind })
                })
                .collect(),
            other_databases,
            source_writes: ending.source_writes,
            rewritten_keys: copier.rewritten.iter().map(json).collect(),
            coinciding_keys: copier.coinciding.iter().map(json).collect(),
            misplaced_keys: driver.misplaced.iter().map(json).collect(),
            error: None,
        }
    }
}

/// Reports a finished import. `expects_writers` says whether applications may use the target.
///
/// # Errors
/// If there is a [`problem`]. The source then accepts writes.
pub(super) fn finished(
    driver: &mut ImportDriver<'_>,
    ending: &Ending,
    expects_writers: bool,
) -> Result<(), ToolError> {
    let mut result = Imported::new(driver, ending);
    let show = driver.show;
    let warn = |text: String| show.say(show::warning(&text));
    warnings(driver, ending).into_iter().for_each(warn);
    if let Some(problem) = problem(driver, expects_writers) {
        let error = problem + &release_block(driver);
        result.error = Some(show::without_credentials(&error));
        show.result(&result)?;
        return Err(ToolError::Failed(error));
    }
    if result.changed_in_cluster > 0 {
        warn(format!(
            "{} keys were changed in the cluster after they were copied, and were kept: {}",
            result.changed_in_cluster,
            driver.copier.selection.listed(driver.copier.kept(Origin::Changed))
        ));
    }
    let Imported { keys, verified, .. } = result;
    let text = format!("{keys} keys are in the cluster, {verified} compared with the source");
    match ending.restless {
        0 => show.say(show::good(&text)),
        _ => warn(format!(
            "{text}, but the source is still being written to, and the cluster lacks its latest \
             writes: --cut-over stops them first"
        )),
    }
    if let Some(block) = &driver.write_block {
        show.say(block_state(block, ending.source_writes));
    }
    for (database, keys) in &result.other_databases {
        warn(format!("database {database} of the source has {keys} keys that were not imported"));
    }
    show.result(&result)
}

/// Warnings about keys that the import has left out, or whose values it cannot guarantee.
fn warnings(driver: &ImportDriver<'_>, ending: &Ending) -> Vec<String> {
    let copier = &driver.copier;
    let mut warnings = Vec::new();
    for (key, kind) in &copier.skipped {
        let kind = show::escaped(kind.as_bytes());
        warnings.push(format!("skipped key {} of type {kind}", copier.selection.quoted(key)));
    }
    let lists = [
        (
            &driver.misplaced,
            "keys were not imported, because they are on a node of the source that does not own \
             their slot",
        ),
        (
            &copier.rewritten,
            "keys were copied again, because they had an earlier value after a failover or restart \
             in the cluster; if an application had deleted or reset one, that is undone",
        ),
        (
            &copier.coinciding,
            "keys were changed to the same value in the source and in the cluster; if those were \
             different writes, such as two INCRs, one is lost",
        ),
    ];
    for (names, text) in lists.into_iter().filter(|(names, _)| names.iter().next().is_some()) {
        warnings.push(format!("these {text}: {}", copier.selection.listed(names.iter())));
    }
    if !copier.has_scripts {
        let text = "the cluster refuses EVAL, so a write of an application between the comparison \
            of a key and its copy may have been overwritten";
        warnings.push(text.to_owned());
    }
    if !ending.is_replicated {
        let text = "some replicas of the cluster have not confirmed the imported keys";
        warnings.push(text.to_owned());
    }
    warnings
}

/// The error text if applications have written to the target in a way that fails the import.
pub(super) fn problem(driver: &ImportDriver<'_>, expects_writers: bool) -> Option<String> {
    let copier = &driver.copier;
    // Count only if some key has differed: counting is slow, and the source may be paused.
    let count = |origin| match copier.merge_state.has_differed {
        true => copier.merge_state.count(origin, unix_millis()),
        false => 0,
    };
    if let conflicts @ 1.. = count(Origin::Conflict) {
        // The operator must settle each of them, and no later run can find them again.
        let names: Vec<String> =
            copier.kept(Origin::Conflict).map(|key| copier.selection.quoted(key)).collect();
        return Some(format!(
            "{conflicts} keys were written both in the source and in the cluster, which keeps its \
             own values: {}; all other keys were imported",
            names.join(", ")
        ));
    }
    if !expects_writers && let changed @ 1.. = count(Origin::Changed) {
        return Some(format!(
            "{changed} keys were changed in the cluster during the import, and differ from the \
             source: {}; all other keys were imported",
            copier.selection.listed(copier.kept(Origin::Changed))
        ));
    }
    let libraries = &driver.libraries.conflicts;
    (!libraries.is_empty()).then(|| {
        format!(
            "function libraries were changed both in the source and in the cluster, which keeps \
             its own versions: {}; all keys were imported",
            listed(libraries.iter().map(|name| quoted(name)))
        )
    })
}

fn block_state(block: &WriteBlock, writes: Writes) -> String {
    let undo = format!("To go back, run {} on each of its nodes.", block.undo_commands());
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

/// Releases the write block, and adds to an error what the import has changed and how to continue.
pub(super) fn failed(driver: &mut ImportDriver<'_>, error: ToolError) -> ToolError {
    let mut state = match driver.copier.sent + driver.libraries.sent {
        0 => "the cluster was not changed".to_owned(),
        writes => format!(
            "the cluster holds an incomplete copy (up to {writes} writes were made); \
             {HOW_TO_CONTINUE}"
        ),
    };
    state += &release_block(driver);
    match error {
        ToolError::Interrupted(_) => ToolError::Interrupted(state),
        error => error.after(state),
    }
}

/// Returns the end of an error message: the state of the source after a failed cut-over.
fn release_block(driver: &mut ImportDriver<'_>) -> String {
    let Some(block) = &driver.write_block else {
        let text = "; the cut-over was not made, and the source still accepts writes";
        return if driver.wants_cut_over { text.to_owned() } else { String::new() };
    };
    let (blocked, is_paused) = block.release(&mut driver.copier.source);
    let blocked: Vec<String> = blocked.iter().map(ToString::to_string).collect();
    match blocked.is_empty() {
        true if is_paused => format!(
            "; the cut-over was not made, and the source accepts writes again when its pause \
             expires, within {} s: CLIENT UNPAUSE has failed",
            LEASE.as_secs()
        ),
        true => "; the cut-over was not made, and the source accepts writes again".to_owned(),
        false => format!("; run {} on {}", block.undo_commands(), blocked.join(", ")),
    }
}
