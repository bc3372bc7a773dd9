//! Saves slots as part of a primary's snapshot.

use std::fs::File;
use std::io::Write;

use indicatif::ProgressBar;

use super::directory::Directory;
use super::failed;
use super::manifest::Snapshot;
use super::observation::{Interval, Observation};
use super::plan::Obstacle;
use super::scan::Scan;
use super::strays::{self, ForeignKeys};
use crate::base::SlotSet;
use crate::cluster::placement::Placement;
use crate::resp::client::encode_command;
use crate::tools::client::{Address, Member, ToolError, ranges};
use crate::tools::cluster::{Session, snapshot};

/// The result of one read: files, and the slots that they hold completely.
#[derive(Default)]
pub(super) struct Saved {
    pub snapshots: Vec<Snapshot>,
    pub slots: SlotSet,
    /// Why other slots of the read were not saved.
    pub obstacle: Option<Obstacle>,
    /// The placement during the read.
    pub placement: Placement,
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
    let source = Source { session, directory, bar, node };
    let stable = |interval: &Interval| interval.stable(slots, true, None);
    let Some((file, interval)) = source.download(name, |it| !stable(it).is_empty())? else {
        return Ok(Saved::nothing(format!("the slots of {node} keep changing")));
    };
    file.sync_all().map_err(|cause| failed("write", &directory.partial(name), cause))?;
    let slots = stable(&interval);
    let Some((scan, foreign)) = source.scan(name, &slots, interval)? else {
        return Ok(Saved::nothing(format!("{node} sent a snapshot from before the backup")));
    };
    let look_again = || {
        std::thread::sleep(strays::RECHECK_DELAY);
        source.foreign_keys(&format!("{}-recheck.rdb", primary.id))
    };
    let Some(strays) = strays::kept_slots(&foreign, look_again)? else {
        return Ok(Saved::nothing(format!(
            "{node} has keys of other nodes' slots, and those keys keep changing; if a migration \
             is running, wait for its end or let the user list migrations"
        )));
    };
    let stray_slots = (!strays.is_empty()).then(|| ranges::show(&strays));
    let placement = scan.placement.clone();
    let snapshot = Snapshot { stray_slots, ..describe(primary, name, &slots, scan) };
    Ok(Saved { snapshots: vec![snapshot], slots, obstacle: None, placement })
}

/// A node whose snapshots are downloaded into the backup's directory.
struct Source<'a> {
    session: &'a Session,
    directory: &'a Directory,
    bar: &'a ProgressBar,
    node: &'a Address,
}

impl Source<'_> {
    /// Downloads a snapshot as the file `name`, and observes the node around the snapshot's moment.
    /// Returns `None` as soon as those observations show that the snapshot is of no use.
    fn download(
        &self,
        name: &str,
        is_useful: impl Fn(&Interval) -> bool,
    ) -> Result<Option<(File, Interval)>, ToolError> {
        let Source { session, directory, bar, node } = *self;
        let mut link = session.link(node)?;
        // A server that does not know this option also sends its replication stream, which is
        // ignored.
        link.call(&["REPLCONF", "rdb-only", "1"])?;
        let before = Observation::before(session, node)?;
        // Unlike SYNC, PSYNC replies as soon as the snapshot's moment is fixed. That keeps the time
        // between the two observations short. A user may have the permission for SYNC only.
        link.send(&encode_command(&["PSYNC", "?", "-1"]))?;
        let observe = |before| Ok(Interval { before, after: Observation::after(session, node)? });
        let early: Option<Result<Interval, ToolError>> =
            link.line()?.starts_with("+FULLRESYNC").then(|| observe(before.clone()));
        let early = early.transpose()?;
        match &early {
            Some(interval) if !is_useful(interval) => return Ok(None),
            Some(_) => {}
            None => link.send(&encode_command(&["SYNC"]))?,
        }
        let mut file = directory.create(name)?;
        let unwritable = |cause| failed("write", &directory.partial(name), cause);
        snapshot::fetch(&mut link, bar, |part| file.write_all(part).map_err(unwritable))?;
        drop(link);
        let interval = early.map_or_else(|| observe(before), Ok)?;
        Ok(is_useful(&interval).then_some((file, interval)))
    }

    /// Reads a downloaded snapshot. Returns `None` if it predates the first observation. Redis can
    /// send such a snapshot, because it lets a replica share one that was started for another.
    fn scan(
        &self,
        name: &str,
        slots: &SlotSet,
        interval: Interval,
    ) -> Result<Option<(Scan, ForeignKeys)>, ToolError> {
        let offset = interval.before.offset;
        let mut foreign = ForeignKeys::new(interval);
        let scan = Scan::of(&self.directory.partial(name), slots, |_, key, info| {
            if !info.is_in_slots && !info.is_copy {
                foreign.count(key);
            }
        })?;
        Ok(scan.offset.is_none_or(|own| own >= offset).then_some((scan, foreign)))
    }

    /// The foreign keys in a new snapshot, which is kept as the file `name` only while it is read.
    fn foreign_keys(&self, name: &str) -> Result<Option<ForeignKeys>, ToolError> {
        let scanned = self.download(name, |_| true).and_then(|downloaded| match downloaded {
            Some((_, interval)) => self.scan(name, &SlotSet::empty(), interval),
            None => Ok(None),
        });
        self.directory.discard(name);
        Ok(scanned?.map(|(_, foreign)| foreign))
    }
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
