//! One pass over the keys of a verified backup: writes them, or checks that they exist.

use std::collections::BTreeSet;

use indicatif::ProgressBar;

use super::offsets::{Unwritten, WriteOffsets};
use crate::base::DatabaseSet;
use crate::base::{Millis, Slot, SlotSet};
use crate::engine::unix_millis;
use crate::persist::rdb::file::{Record, Sink};
use crate::persist::rdb::{Fault, Loaded, Object, dump};
use crate::tools::client::ToolError;
use crate::tools::cluster::backup::open;
use crate::tools::cluster::backup::verify::{Verified, fingerprint};
use crate::tools::cluster::deliver::{KeyWrite, KeyWriter, payload};
use crate::tools::cluster::interrupt::Interrupt;
use crate::tools::cluster::snapshot;

/// Keys whose existence is checked together.
const CHECKS_TOGETHER: usize = 1024;

/// The keys of a backup that are restored.
#[derive(Clone, Copy)]
pub(super) struct Selection {
    /// The one database that is restored, into `target_database`. `None` restores each database
    /// into the one with its number.
    pub database: Option<u8>,
    pub target_database: u8,
    pub strays: bool,
}

impl Selection {
    pub(super) fn target_of(self, database: u8) -> u8 {
        self.database.map_or(database, |_| self.target_database)
    }

    pub(super) fn has_database(self, database: u8) -> bool {
        self.database.is_none_or(|selected| selected == database)
    }
}

/// The counts of keys that a pass skipped or found missing. `KeyWriter` counts the others.
#[derive(Clone, Copy, Default)]
pub(super) struct Counts {
    /// Keys that have expired, and hashes whose fields have all expired.
    pub expired: u64,
    pub other_databases: u64,
    /// Stray keys that were left out.
    pub strays: u64,
    /// Keys that a check did not find.
    pub missing: u64,
}

pub(super) enum Mode<'a> {
    /// Writes these keys, and records the offsets of the writes.
    Write(&'a Unwritten, &'a mut WriteOffsets),
    Check,
}

pub(super) struct Pass<'a> {
    writer: &'a mut KeyWriter,
    interrupt: &'a Interrupt,
    bar: ProgressBar,
    mode: Mode<'a>,
    selection: Selection,
    /// The slots of the current file, and those in which it may have stray keys.
    slots: SlotSet,
    stray_slots: SlotSet,
    /// The databases that were whole in the backup's cluster.
    whole: DatabaseSet,
    /// The position of the current key, and of the key at which the last batch was written.
    position: u64,
    batch_start: u64,
    /// The stray keys (see `verify::Strays`) that this pass has not met yet.
    strays: BTreeSet<u128>,
    /// The database that the writer has selected.
    database: Option<u8>,
    /// Keys to check, each with the time at which it disappears by itself.
    checks: Vec<KeyWrite>,
    counts: Counts,
    failure: Option<ToolError>,
}

impl<'a> Pass<'a> {
    pub(super) fn new(
        writer: &'a mut KeyWriter,
        interrupt: &'a Interrupt,
        bar: ProgressBar,
        mode: Mode<'a>,
        selection: Selection,
    ) -> Pass<'a> {
        Pass {
            writer,
            interrupt,
            bar,
            mode,
            selection,
            slots: SlotSet::empty(),
            stray_slots: SlotSet::empty(),
            whole: DatabaseSet::EMPTY,
            position: 0,
            batch_start: 0,
            strays: BTreeSet::new(),
            database: None,
            checks: Vec::new(),
            counts: Counts::default(),
            failure: None,
        }
    }

    /// # Errors
    /// If a file cannot be read, the key writer fails, or the user interrupts.
    pub(super) fn run(mut self, backup: &Verified) -> Result<Counts, ToolError> {
        self.strays = backup.strays.keys.clone();
        self.whole = backup.placement.whole();
        for file in &backup.files {
            self.slots = file.slots.clone();
            self.stray_slots = file.stray_slots.clone();
            let read = snapshot::read(open(&file.path)?, file.path.display(), &mut self);
            self.failure.take().map_or(read, Err)?;
        }
        self.flush()?;
        self.record_checkpoints();
        self.bar.finish_and_clear();
        Ok(self.counts)
    }

    fn take(&mut self, record: Record) -> Result<(), ToolError> {
        let Record { db, key, value, expiry, .. } = record;
        if self.interrupt.is_set() {
            return Err(ToolError::Interrupted("the restore is incomplete".to_owned()));
        }
        self.position += 1;
        let slot = self.whole.routing_slot(db, Slot::of(&key));
        let target = self.selection.target_of(db);
        let target_slot = self.writer.router.routing_slot(target.into(), Slot::of(&key));
        let is_stray = !self.slots.contains(slot);
        if is_stray
            && !(self.stray_slots.contains(slot) && self.strays.remove(&fingerprint(db, &key)))
        {
            return Ok(());
        }
        self.bar.inc(1);
        let now = unix_millis();
        let value = payload::without_expired_fields(value, now);
        match value.filter(|_| !expiry.is_some_and(|at| at.is_over(now))) {
            None => self.counts.expired += 1,
            Some(_) if !self.selection.has_database(db) => self.counts.other_databases += 1,
            Some(_) if is_stray && !self.selection.strays => self.counts.strays += 1,
            Some(_) if self.is_written(target_slot) => {}
            Some(value) => {
                self.select(target)?;
                self.queue(key, value, expiry)?;
                self.record_checkpoints();
            }
        }
        Ok(())
    }

    /// Whether an earlier pass has written the current key, and the write has not been lost.
    fn is_written(&self, slot: Slot) -> bool {
        matches!(&self.mode, Mode::Write(unwritten, _) if !unwritten.contains(slot, self.position))
    }

    fn record_checkpoints(&mut self) {
        let checkpoints = self.writer.router.take_checkpoints();
        if let Mode::Write(_, offsets) = &mut self.mode
            && !checkpoints.is_empty()
        {
            let positions = (self.batch_start, self.position);
            checkpoints.iter().for_each(|checkpoint| offsets.record(positions, checkpoint));
            self.batch_start = self.position;
        }
    }

    fn select(&mut self, database: u8) -> Result<(), ToolError> {
        if self.database.replace(database) != Some(database) {
            self.flush()?;
            self.writer.select(u32::from(database))?;
        }
        Ok(())
    }

    fn queue(
        &mut self,
        key: Vec<u8>,
        value: Loaded,
        expiry: Option<Millis>,
    ) -> Result<(), ToolError> {
        if matches!(self.mode, Mode::Write(..)) {
            let entry = value.into_entry(b"", None, 0);
            let payload = Some(dump::write(Object::of(entry.view()), true));
            drop(entry);
            return self.writer.send(KeyWrite { key, payload, expiry, expected: None });
        }
        let expiry = expiry.into_iter().chain(last_field_expiry(&value)).min();
        self.checks.push(KeyWrite { key, payload: None, expiry, expected: None });
        if self.checks.len() >= CHECKS_TOGETHER { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<(), ToolError> {
        let checks = std::mem::take(&mut self.checks);
        let found = self.writer.exist(&checks)?;
        let now = unix_millis();
        for (check, exists) in checks.iter().zip(found) {
            let is_expired = check.expiry.is_some_and(|at| at.is_over(now));
            self.counts.missing += u64::from(!exists && !is_expired);
        }
        self.writer.flush()
    }
}

/// When a hash disappears because all its fields have expired.
fn last_field_expiry(value: &Loaded) -> Option<Millis> {
    let Loaded::Hash(hash) = value else { return None };
    hash.expiring().map(|(_, at)| at).max().filter(|_| hash.expiring().count() == hash.len())
}

impl Sink for Pass<'_> {
    fn key(&mut self, record: Record) -> Result<(), Fault> {
        self.take(record).map_err(|error| {
            self.failure = Some(error);
            Fault::Refused("the pass has failed".to_owned())
        })
    }

    /// Skips the key. `Restore::new` has already refused the backup if skipping is not allowed.
    fn unsupported(&mut self, _: u8, _: &[u8], _: &str) -> Result<(), Fault> {
        Ok(())
    }

    fn function(&mut self, _: Vec<u8>) -> Result<(), Fault> {
        Ok(())
    }
}
