//! Saves slots as part of a primary's snapshot.

use std::io::Write;

use indicatif::ProgressBar;

use super::directory::Directory;
use super::failed;
use super::manifest::Snapshot;
use super::observation::{Interval, Observation};
use super::plan::Obstacle;
use super::scan::Scan;
use crate::base::{Slot, SlotSet};
use crate::resp::client::encode_command;
use crate::tools::client::{Member, ToolError, ranges};
use crate::tools::cluster::{Session, snapshot};

/// The result of one read: files, and the slots that they hold completely.
#[derive(Default)]
pub(super) struct Saved {
    pub snapshots: Vec<Snapshot>,
    pub slots: SlotSet,
    /// Why other slots of the read were not saved.
    pub obstacle: Option<Obstacle>,
}

impl Saved {
    pub(super) fn nothing(reason: String) -> Saved {
        Saved { obstacle: Some(Obstacle::temporary(reason)), ..Saved::default() }
    }
}

/// Saves a snapshot of `primary` as the file `name`, for those of `slots` that did not move.
///
/// # Errors
/// If the node fails or refuses, or the file cannot be written or is invalid.
pub(super) fn save_snapshot(
    (session, directory, bar): (&Session, &Directory, &ProgressBar),
    primary: &Member,
    name: &str,
    slots: &SlotSet,
) -> Result<Saved, ToolError> {
    let node = &primary.address;
    let mut link = session.link(node)?;
    // A server that does not know this option also sends its replication stream, which is ignored.
    link.call(&["REPLCONF", "rdb-only", "1"])?;
    let before = Observation::before(session, node)?;
    // Unlike SYNC, PSYNC replies as soon as the snapshot's moment is fixed. That keeps the time
    // between the two observations short. A user may have the permission for SYNC only.
    link.send(&encode_command(&["PSYNC", "?", "-1"]))?;
    let observe = |before| Ok(Interval { before, after: Observation::after(session, node)? });
    let early: Option<Result<Interval, ToolError>> =
        link.line()?.starts_with("+FULLRESYNC").then(|| observe(before.clone()));
    let stable = |interval: &Interval| interval.stable(slots, true, None);
    let early = early.transpose()?;
    let moved = || Ok(Saved::nothing(format!("the slots of {node} keep changing")));
    match &early {
        Some(interval) if stable(interval).is_empty() => return moved(),
        Some(_) => {}
        None => link.send(&encode_command(&["SYNC"]))?,
    }
    let (mut file, path) = (directory.create(name)?, directory.partial(name));
    let unwritable = |cause| failed("write", &path, cause);
    snapshot::fetch(&mut link, bar, |part| file.write_all(part).map_err(unwritable))?;
    drop(link);
    let offset = before.offset;
    let interval = early.map_or_else(|| observe(before), Ok)?;
    let slots = stable(&interval);
    if slots.is_empty() {
        return moved();
    }
    file.sync_all().map_err(unwritable)?;
    let mut strays = SlotSet::empty();
    let scan = Scan::of(&path, &slots, |_, key, info| {
        if !info.is_in_slots && !info.is_copy && interval.is_foreign(Slot::of(key)) {
            strays.insert(Slot::of(key));
        }
    })?;
    // Reject a snapshot that predates the first observation. Redis can send one, because it lets a
    // replica share a snapshot that was started for another replica.
    if scan.offset.is_some_and(|own| own < offset) {
        return Ok(Saved::nothing(format!("{node} sent a snapshot from before the backup")));
    }
    let stray_slots = (!strays.is_empty()).then(|| ranges::show(&strays));
    let snapshot = Snapshot { stray_slots, ..describe(primary, name, &slots, scan) };
    Ok(Saved { snapshots: vec![snapshot], slots, obstacle: None })
}

/// The manifest's entry for a file.
pub(super) fn describe(node: &Member, name: &str, slots: &SlotSet, scan: Scan) -> Snapshot {
    Snapshot {
        file: name.to_owned(),
        node: node.address.to_string(),
        id: node.id.to_string(),
        slots: ranges::show(slots),
        keys: scan.keys,
        left_out: Some(scan.outside),
        stray_slots: None,
        bytes: scan.bytes,
        sha256: Some(scan.sha256),
    }
}
