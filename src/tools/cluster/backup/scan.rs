//! Reads a whole RDB file as a node would, and summarizes it.

use std::io::{self, Read};
use std::path::Path;

use sha2::{Digest, Sha256};

use super::{failed, open};
use crate::base::DatabaseSet;
use crate::base::{Slot, SlotSet};
use crate::cluster::placement::Placement;
use crate::persist::rdb::Fault;
use crate::persist::rdb::file::{AUX_COPIED_SLOTS, AUX_PLACEMENT, Record, Sink};
use crate::tools::client::{ToolError, ranges};
use crate::tools::cluster::snapshot;

/// The summary of a valid RDB file.
#[derive(Default)]
pub(super) struct Scan {
    pub keys: u64,
    /// The keys outside the file's slots.
    pub outside: u64,
    pub bytes: u64,
    pub sha256: String,
    /// The replication offset at which the snapshot was taken.
    pub offset: Option<u64>,
    /// The source code of the function libraries.
    pub libraries: Vec<Vec<u8>>,
    /// The placement that the node knew at the time.
    pub placement: Placement,
}

/// What [`Scan::of`] reports about a key.
#[derive(Clone, Copy)]
pub(super) struct KeyInfo<'a> {
    pub is_in_slots: bool,
    /// Its routing slot.
    pub slot: Slot,
    /// Whether the file marks it as a copy that an atomic migration, or a move of its database, has
    /// made or left behind.
    pub is_copy: bool,
    /// The name of its type, if redpoll cannot hold it.
    pub unsupported: Option<&'a str>,
}

impl Scan {
    /// Calls `visit` with the database and name of each key.
    ///
    /// # Errors
    /// If the file cannot be read or is corrupt.
    pub(super) fn of(
        path: &Path,
        slots: &SlotSet,
        visit: impl FnMut(u8, &[u8], KeyInfo<'_>),
    ) -> Result<Scan, ToolError> {
        let mut file = Hashing { file: open(path)?, hash: Sha256::new(), bytes: 0 };
        let mut scanner = Scanner {
            scan: Scan::default(),
            slots,
            copied: SlotSet::empty(),
            whole: DatabaseSet::EMPTY,
            moved: DatabaseSet::EMPTY,
            visit,
        };
        snapshot::read(&mut file, path.display(), &mut scanner)?;
        io::copy(&mut file, &mut io::sink()).map_err(|cause| failed("read", path, cause))?;
        Ok(Scan {
            bytes: file.bytes,
            sha256: data_encoding::HEXLOWER.encode(&file.hash.finalize()),
            ..scanner.scan
        })
    }
}

struct Hashing {
    file: std::fs::File,
    hash: Sha256,
    bytes: u64,
}

impl Read for Hashing {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(buffer)?;
        self.hash.update(&buffer[..count]);
        self.bytes += count as u64;
        Ok(count)
    }
}

struct Scanner<'a, F> {
    scan: Scan,
    slots: &'a SlotSet,
    copied: SlotSet,
    whole: DatabaseSet,
    /// The databases whose foreign keys come from a move.
    moved: DatabaseSet,
    visit: F,
}

impl<F: FnMut(u8, &[u8], KeyInfo<'_>)> Scanner<'_, F> {
    fn count(&mut self, database: u8, key: &[u8], unsupported: Option<&str>) {
        let slot = self.whole.routing_slot(database, Slot::of(key));
        let is_in_slots = self.slots.contains(slot);
        let is_copy = self.copied.contains(slot) || self.moved.contains(database);
        self.scan.keys += 1;
        self.scan.outside += u64::from(!is_in_slots);
        (self.visit)(database, key, KeyInfo { is_in_slots, slot, is_copy, unsupported });
    }
}

impl<F: FnMut(u8, &[u8], KeyInfo<'_>)> Sink for Scanner<'_, F> {
    fn key(&mut self, record: Record) -> Result<(), Fault> {
        self.count(record.db, &record.key, None);
        Ok(())
    }

    fn unsupported(&mut self, database: u8, key: &[u8], type_name: &str) -> Result<(), Fault> {
        self.count(database, key, Some(type_name));
        Ok(())
    }

    fn slot_import(&mut self, _job: &[u8], slots: SlotSet) {
        self.copied = self.copied.union(&slots);
    }

    fn function(&mut self, source: Vec<u8>) -> Result<(), Fault> {
        self.scan.libraries.push(source);
        Ok(())
    }

    fn aux(&mut self, name: &[u8], value: &[u8]) {
        let Ok(text) = str::from_utf8(value) else { return };
        if name == b"repl-offset" {
            self.scan.offset = text.parse().ok();
        } else if name == AUX_COPIED_SLOTS.as_bytes() {
            self.copied = self.copied.union(&ranges::parse(text).unwrap_or_default());
        } else if let Some(placement) = placement_in(name, value) {
            self.whole = placement.whole();
            self.moved = placement.moved().iter().chain(placement.moving()).collect();
            self.scan.placement = placement;
        }
    }
}

/// The placement in an auxiliary field of a snapshot, if this field has it.
fn placement_in(name: &[u8], value: &[u8]) -> Option<Placement> {
    (name == AUX_PLACEMENT.as_bytes()).then(|| Placement::from_json(value))?
}
