//! The first copy with `--as-replica`: the keys of each primary's snapshot.

use indicatif::ProgressBar;

use super::driver::ImportDriver;
use super::endpoint::{BATCH_KEYS, is_transient};
use super::fingerprint::Fingerprint;
use super::primaries::Primary;
use super::replica;
use super::selection::KeyName;
use super::values::{BATCH_BYTES, Reading, encode};
use crate::base::Slot;
use crate::persist::rdb::file::{Record, Sink};
use crate::persist::rdb::{Fault, Loaded, Version};
use crate::tools::client::ToolError;
use crate::tools::cluster::snapshot;

/// Copies the snapshots. After a broken connection or a failover, a scan copies the rest.
///
/// # Errors
/// If a node refuses, or a snapshot cannot be decoded.
pub(super) fn copy(driver: &mut ImportDriver<'_>) -> Result<(), ToolError> {
    let keys = driver.copier.source.keys(&driver.copier.selection.sources());
    let bar = driver.show.progress("copying", keys);
    for primary in driver.copier.source.primaries.all.clone() {
        match copy_one(driver, &primary, &bar) {
            Err(error) if is_transient(&error) => driver.compare_all_again(),
            result => result?,
        }
    }
    Ok(())
}

fn copy_one(
    driver: &mut ImportDriver<'_>,
    primary: &Primary,
    bar: &ProgressBar,
) -> Result<(), ToolError> {
    let (listener, bytes) =
        replica::start(&primary.address, driver.copier.source.router.links().login())?;
    let keys = Vec::new();
    let readings = Vec::new();
    let mut sink = Batcher {
        driver,
        primary,
        bar,
        database: 0,
        keys,
        readings,
        bytes: 0,
        only_validates: false,
        failure: None,
    };
    let read = snapshot::read(bytes, format!("the snapshot of {}", primary.address), &mut sink);
    // Prefer the sink's or the listener's error to the "truncated snapshot" error that it causes.
    let result = match sink.failure.take() {
        Some(failure) => Err(failure),
        None => {
            read.map_err(|it| listener.take_failure().unwrap_or(it)).and_then(|()| sink.flush())
        }
    };
    driver.listeners.insert(primary.id.clone(), listener);
    result
}

/// Collects the keys of a snapshot into batches, and writes those.
struct Batcher<'a, 's> {
    driver: &'a mut ImportDriver<'s>,
    primary: &'a Primary,
    bar: &'a ProgressBar,
    /// The database of `keys`.
    database: u32,
    keys: Vec<Vec<u8>>,
    readings: Vec<Reading>,
    bytes: u64,
    /// The snapshot has a newer version, so none of it may be written before its end is verified.
    /// A scan then copies the keys.
    only_validates: bool,
    failure: Option<ToolError>,
}

impl Batcher<'_, '_> {
    /// Keeps an error for the caller, and makes the snapshot's reader stop.
    fn end_on_error(&mut self, result: Result<(), ToolError>) -> Result<(), Fault> {
        result.map_err(|error| {
            self.failure = Some(error);
            Fault::Truncated
        })
    }

    fn flush(&mut self) -> Result<(), ToolError> {
        self.driver.stop_if_interrupted()?;
        if self.keys.is_empty() {
            return Ok(());
        }
        self.driver.copier.apply(self.database, &self.keys, &self.readings)?;
        self.bar.inc(self.keys.len() as u64);
        self.keys.clear();
        self.readings.clear();
        self.bytes = 0;
        Ok(())
    }
}

impl Sink for Batcher<'_, '_> {
    fn version(&mut self, version: Version) {
        self.only_validates = version.is_newer();
    }

    fn key(&mut self, record: Record) -> Result<(), Fault> {
        let database = u32::from(record.db);
        // If all databases are imported, a later scan copies one that the source has just begun.
        if !self.driver.copier.selection.contains(database) {
            return Ok(());
        }
        if database != self.database {
            let flushed = self.flush();
            self.end_on_error(flushed)?;
            self.database = database;
        }
        let source = &self.driver.copier.source;
        let slot = source.router.routing_slot(database, Slot::of(&record.key));
        // In a slot that is being migrated, this may not be the current value.
        if self.only_validates || !self.primary.slots.contains(slot) {
            self.driver.stale.insert(Slot::of(&record.key));
            let running = self.driver.stop_if_interrupted();
            return self.end_on_error(running);
        }
        let fingerprint =
            Fingerprint::of(&record.value, record.expiry.map(|at| source.to_local(at)));
        let is_stream = matches!(record.value, Loaded::Stream(_));
        let payload = encode(record.value);
        self.bytes += (payload.len() + record.key.len()) as u64;
        self.keys.push(record.key);
        self.readings.push(Reading { payload, fingerprint, is_stream, ..Reading::absent() });
        if self.keys.len() < BATCH_KEYS && self.bytes < BATCH_BYTES {
            return Ok(());
        }
        let flushed = self.flush();
        self.end_on_error(flushed)
    }

    fn unsupported(&mut self, db: u8, key: &[u8], type_name: &str) -> Result<(), Fault> {
        if !self.driver.copier.selection.contains(db.into()) {
            return Ok(());
        }
        let skipped = self.driver.copier.skip(KeyName::new(db.into(), key), type_name.to_owned());
        self.end_on_error(skipped)
    }

    /// Ignores the library: `LibraryCopier` reads the libraries with FUNCTION LIST.
    fn function(&mut self, _: Vec<u8>) -> Result<(), Fault> {
        Ok(())
    }
}
