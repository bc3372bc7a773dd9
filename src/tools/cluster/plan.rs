//! A plan of slot moves: as a table, and as a file from which a rebalance resumes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::Session;
use super::balance::{Move, Reason, by_pair};
use super::show;
use crate::base::{NodeId, SlotSet};
use crate::server::{Durable, Replacement};
use crate::tools::client::{ToolError, Topology, ranges};

/// Slots that move from one node to another.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Line {
    pub from: String,
    pub to: String,
    pub slots: String,
    pub count: usize,
    /// The total size of the slots, in the unit being balanced: slots, keys, bytes or microseconds.
    pub size: u64,
    pub reason: Reason,
    /// Only for display; the ids identify the nodes.
    #[serde(default)]
    pub addresses: [String; 2],
}

/// The options of `rebalance` that determine a plan.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Request {
    pub by: String,
    /// The weights other than one, by node id. Numbers are text, so that they compare exactly.
    pub weights: BTreeMap<String, String>,
    pub threshold: String,
}

/// The contents of a plan file.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct File {
    version: u32,
    /// Files of older versions of the tool lack this.
    pub request: Option<Request>,
    moves: Vec<Line>,
}

const VERSION: u32 = 1;

/// Collects the moves by reason, source and target.
pub(super) fn lines(topology: &Topology, moves: &[Move]) -> Vec<Line> {
    let reasons: BTreeSet<Reason> = moves.iter().map(|one| one.reason).collect();
    let for_reason = |reason| -> Vec<Line> {
        let moves: Vec<Move> = moves.iter().filter(|one| one.reason == reason).copied().collect();
        lines_for(topology, &moves, reason)
    };
    reasons.into_iter().flat_map(for_reason).collect()
}

fn lines_for(topology: &Topology, moves: &[Move], reason: Reason) -> Vec<Line> {
    let pairs = by_pair(moves).into_iter();
    let line = |(from, to, slots): (NodeId, NodeId, SlotSet)| {
        let own = moves.iter().filter(|one| (one.from, one.to) == (from, to));
        let size = own.map(|one| one.size).sum();
        Line {
            from: from.to_string(),
            to: to.to_string(),
            slots: ranges::show(&slots),
            count: slots.len(),
            size,
            reason,
            addresses: [topology.name(from), topology.name(to)],
        }
    };
    pairs.map(line).collect()
}

/// Prints the moves as a table. `what` is the unit of their sizes.
pub(super) fn print_plan(session: &Session, topology: &Topology, moves: &[Move], what: &str) {
    let lines = lines(topology, moves);
    let row = |line: &Line| {
        let [from, to] = line.addresses.clone();
        let slots = ranges::parse(&line.slots).unwrap_or_default();
        let reason = match line.reason {
            Reason::Begun | Reason::Travels => "already started",
            Reason::Asked => "requested",
            Reason::Drain => "the node is being emptied",
            Reason::Balance => "more than its share",
        };
        let count = line.count.to_string();
        let size = line.size.to_string();
        vec![from, to, count, size, reason.to_owned(), ranges::show_short(&slots)]
    };
    let mut rows: Vec<Vec<String>> = lines.iter().map(row).collect();
    let mut head = vec!["from", "to", "slots", what, "reason", "ranges"];
    if what == "slots" {
        head.remove(3);
        rows.iter_mut().for_each(|row| drop(row.remove(3)));
    }
    session.show.say(show::table(&head, rows));
    super::expansion::warn(session, topology, moves);
}

/// Writes a plan file atomically, and deletes the finished plan that had its name.
///
/// # Errors
/// If the file cannot be written.
pub(super) fn write(
    path: &Path,
    topology: &Topology,
    request: &Request,
    moves: &[Move],
) -> Result<(), ToolError> {
    let file =
        File { version: VERSION, request: Some(request.clone()), moves: lines(topology, moves) };
    let temporary = with_suffix(path, ".new");
    let written = fs::File::create(&temporary).and_then(|out| {
        let mut new = Replacement { file: out, path: temporary };
        new.file.write_all((serde_json::to_string_pretty(&file)? + "\n").as_bytes())?;
        new.commit(path, Durable::Either)
    });
    written.map_err(|cause| failed("write", path, cause))?;
    remove(&finished(path))
}

/// Reads a plan file; `None` if it does not exist.
///
/// # Errors
/// If it cannot be read, or is not a plan of a known version.
pub(super) fn read(path: &Path) -> Result<Option<File>, ToolError> {
    let text = match fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(cause) => return Err(failed("read", path, cause)),
    };
    let parsed: Result<File, _> = serde_json::from_str(&text);
    let file = parsed.map_err(|error| failed("read", path, io::Error::other(error)))?;
    if file.version != VERSION {
        let path = path.display();
        let version = file.version;
        return Err(ToolError::Usage(format!("{path}: plan version {version} is not supported")));
    }
    Ok(Some(file))
}

impl File {
    /// The moves that are still to be done.
    ///
    /// # Errors
    /// If the plan is invalid, has a target that is not in the cluster, or is outdated: one of its
    /// slots belongs to neither its source nor its target.
    pub(super) fn remaining(
        &self,
        path: &Path,
        topology: &Topology,
    ) -> Result<Vec<Move>, ToolError> {
        let invalid = |what: String| {
            ToolError::Usage(format!("{}: {what}; delete the file to plan again", path.display()))
        };
        let owners = topology.owners();
        let mut moves = Vec::new();
        let mut seen = SlotSet::empty();
        for line in &self.moves {
            let to: NodeId =
                line.to.parse().map_err(|_| invalid(format!("{} is not a node id", line.to)))?;
            let primary = topology.primary_of(to);
            let to = primary.ok_or_else(|| invalid(format!("{to} is not in the cluster")))?.id;
            // After a failover, the source is the new primary of its shard. A source that is down
            // or was removed does not name its successor, so the current owner is accepted instead.
            let source = line.from.parse().ok().and_then(|id| topology.primary_of(id));
            let source = source.filter(|source| topology.is_reached(source.id));
            // A move that had started when the plan was made may have been cancelled since, so it
            // is planned as an ordinary move.
            let reason = if line.reason < Reason::Asked { Reason::Balance } else { line.reason };
            for slot in ranges::parse(&line.slots).map_err(invalid)?.iter() {
                if seen.contains(slot) {
                    return Err(invalid(format!("slot {slot} is listed twice")));
                }
                seen.insert(slot);
                let Some(from) = owners[slot.index()].filter(|from| *from != to) else { continue };
                if source.is_some_and(|source| source.id != from) {
                    return Err(invalid(format!(
                        "the plan is outdated: slot {slot} now belongs to {}, which is neither its \
                         source nor its target",
                        topology.name(from)
                    )));
                }
                moves.push(Move { slot, from, to, size: 1, reason });
            }
        }
        Ok(moves)
    }
}

/// The name that a plan file gets when all its slots have moved.
pub(super) fn finished(path: &Path) -> PathBuf {
    with_suffix(path, ".done")
}

/// Renames a plan that is done, so that a repeated call knows what it was for.
///
/// # Errors
/// If it cannot be renamed.
pub(super) fn finish(path: &Path) -> Result<(), ToolError> {
    match fs::rename(path, finished(path)) {
        Err(cause) if cause.kind() != ErrorKind::NotFound => Err(failed("rename", path, cause)),
        _ => Ok(()),
    }
}

/// Deletes a plan file, if it exists.
fn remove(path: &Path) -> Result<(), ToolError> {
    match fs::remove_file(path) {
        Err(cause) if cause.kind() != ErrorKind::NotFound => Err(failed("delete", path, cause)),
        _ => Ok(()),
    }
}

/// Renames a saved plan that the user has declined, so that no later call resumes it.
///
/// # Errors
/// If it cannot be renamed.
pub(super) fn set_aside(path: &Path) -> Result<(), ToolError> {
    let declined = with_suffix(path, ".declined");
    fs::rename(path, &declined).map_err(|cause| failed("rename", path, cause))?;
    show::notice(&format!("The declined plan was renamed to {}.", declined.display()));
    Ok(())
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    [path.as_os_str(), suffix.as_ref()].join("".as_ref()).into()
}

/// The error for a file operation such as "read".
pub(super) fn failed(what: &str, path: &Path, cause: io::Error) -> ToolError {
    ToolError::File { what: format!("{what} {}", path.display()), cause }
}
